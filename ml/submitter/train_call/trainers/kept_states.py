"""`KeptStates`: which of a trainer's states stay on this machine, and how a repeated call does without the others.

A state stays while the trainer keeps a checkpoint of it, if a hook has read it, or if the run continues from it. Of any
other, only the results of its evaluations stay. A repeated call *skips* such a stop: it reports those results again,
and writes no checkpoint, which the trainer would delete anyway.

The evaluation is no part of what identifies a training. So the first evaluated state stays too, and is evaluated in
every call. If its rows, its metrics' code or its results differ, or the trainer keeps other checkpoints, the records do
not apply, and `deleted_states` gets the weights back. That can take days, so the records are kept for a user who undoes
the change.

All states stay if the user overrides a ``Trainer``'s logging, evaluating or saving, or has a hook for the evaluation's
batches. So they do if Lightning validates with the user's ``on_validation_epoch_end``, or the module's
``on_validation_end`` or ``on_train_epoch_end``.
"""

from __future__ import annotations

import copy
import json
import math
import re
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from solvent.ml.capture.frontends.trainers.stop_history import Evaluation, KeepPolicy, StopHistory
from solvent.ml.submitter import migrations
from solvent.ml.submitter.engine.collector import UNREAD_CHECKPOINTS
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.outputs.checkpoints import delete_checkpoint
from solvent.ml.submitter.plan import CheckpointStops, Finished
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import forget_end
from solvent.ml.submitter.train_call.model_origin import remember_deleted
from solvent.text.terminal import print_line

RECORDS_FILE = "stops.json"
"""The file in a run's folder with the records of its stops. To change them, add a step to `migrations.STOPS`."""
OF_THE_MACHINE = re.compile(r"(^|[_/-])((run)?time|sec(onds?)?|ms|latency|throughput|speed|mem(ory)?)($|[_/-])")
"""Finds the names of metrics that differ between two evaluations of the same weights."""
TOLERANCE = 1e-3
"""By how much, relatively, another device or thread count may change a metric."""
SKIPPING = (
    "The checkpoints that the trainer did not keep are deleted, and are not written again. From here on, an evaluation "
    "that an earlier call has made is not run again: its metrics are that call's."
)
OTHER_EVALUATION = "The evaluation may have other rows or metrics than in the earlier call, so later ones run again."
BEST_NOT_WRITTEN = (
    "the trainer now ends with {path} among its best checkpoints, but an earlier call found a better one, and deleted "
    "those weights. Repeat the call: it fetches or computes them, and nothing is paid twice"
)


@dataclass
class _Record:
    """What calls have done with the state at one stop. The fields' names are stored. Mutable."""

    root: bytes
    """The final state root of the proof that has the state."""
    settings: str
    """The `KeepPolicy.settings` of the trainer."""
    evaluations: list[Evaluation] = field(default_factory=list)
    checkpoints: set[str] = field(default_factory=set)
    is_read: bool = False
    deleted_at: bytes = b""
    """The final state root of the latest part when the state was deleted. If that is refuted, so is the reason."""
    variants: list[_Variant] = field(default_factory=list)


@dataclass(frozen=True)
class _Variant:
    """Another script's evaluation at a stop, and its records of the ``later`` stops. The fields' names are stored."""

    evaluation: Evaluation
    later: dict[int, _Record]


class KeptStates(StopHistory):
    """The stops of a run with the plan `Stops`, by their index in that plan. Mutable."""

    def __init__(self, run: Run, policy: KeepPolicy) -> None:
        self._run = run
        self._policy = policy
        self._records = _read_records(run.folder)
        self._index = -1
        """The latest stop."""
        self._evaluation_count = 0
        """The evaluations that this call has reported there."""
        self._rows = ""
        self.lacks_rows = not policy.needs_every_state
        self._has_skipped = False
        self._deleted: set[int] = set()
        self._unwritten: dict[Path, int] = {}
        """The stop of each checkpoint that this call has left out."""
        self._unread = 0
        """The number of first stops whose states are not even downloaded."""
        if isinstance(run.plan, CheckpointStops):
            self._unread = policy.count_unread(len(run.plan.steps))
            if self._unread != int(run.journal.extras.get(UNREAD_CHECKPOINTS, 0)):
                with run.editing() as journal:
                    journal.extras[UNREAD_CHECKPOINTS] = str(self._unread)

    def _is_deleted(self, index: int) -> bool:
        """Return whether the state at a stop is gone, for a reason that still holds."""
        record = self._records.get(index)
        if record is None or record.settings != self._policy.settings or self._policy.needs_every_state:
            return False
        return any(done.ranking[0].root == record.deleted_at for done in self._run.journal.rounds)

    def begin(self, index: int) -> None:
        """Begin a stop whose task has its proof, and decide whether it `is_skipped`."""
        is_deleted = self._is_deleted(index)
        is_unread = index < self._unread
        self.is_skipped = is_deleted or is_unread
        if is_deleted and not is_unread and not self._has_skipped:
            self._has_skipped = True
            print_line(SKIPPING)

        self._index = index
        self._evaluation_count = 0
        root = self._find_task(index).root
        if index not in self._records or self._record.root != root:
            self._records[index] = _Record(root, self._policy.settings)
        self._record.settings = self._policy.settings

    def note_loaded(self) -> None:
        """Note that the state at the latest stop is on this machine, and that the trainer gets it."""
        self.is_skipped = False
        self._record.deleted_at = b""

    def note_replayed(self) -> None:
        """Note that a hook reads the weights within the latest part, which takes the states at both of its ends."""
        for index in self._records.keys() & {self._index - 1, self._index}:
            self._records[index].is_read = True

    def note_rows(self, digest: str) -> None:
        self._rows = digest
        self.lacks_rows = False

    def note_read(self) -> None:
        self._record.is_read = True

    def note_checkpoint(self, path: Path) -> None:
        path = path.absolute()
        if self.is_skipped:
            self._unwritten[path] = self._index
            return
        self._unwritten.pop(path, None)
        for record in self._records.values():  # a file such as last.ckpt is overwritten
            record.checkpoints.discard(str(path))
        self._record.checkpoints.add(str(path))
        self._save()  # a call that resumes from it does not come here again

    def note_evaluation(self, evaluation: Evaluation) -> None:
        try:
            evaluation = Evaluation(json.loads(json.dumps(evaluation.tables)), evaluation.draws, self._rows)
        except (TypeError, ValueError):  # a metric such as an image
            self.note_read()
            return
        number = self._evaluation_count
        self._evaluation_count += 1
        recorded = self._record.evaluations
        if number < len(recorded) and not _agree(evaluation, recorded[number]):
            self._switch_variant(recorded[number], evaluation)
        recorded[number : number + 1] = [evaluation]

    def _switch_variant(self, recorded: Evaluation, evaluation: Evaluation) -> None:
        """Set the records of the later stops aside, and take up those that belong to the new ``evaluation``, if any."""
        later = {index: record for index, record in self._records.items() if index > self._index}
        for index, record in later.items():  # the other script's checkpoints still keep their states
            self._records[index] = replace(record, evaluations=[], deleted_at=b"", variants=[])

        variants = self._record.variants
        if any(record.deleted_at for record in later.values()):
            variants.append(_Variant(recorded, later))
        known = next((variant for variant in variants if _agree(evaluation, variant.evaluation)), None)
        if known is not None:
            variants.remove(known)
            self._records |= known.later
        elif variants:
            print_line(OTHER_EVALUATION)

    def recall_evaluation(self) -> Evaluation | None:
        # Also where the weights are here: a random evaluation would give other metrics than those by which states were
        # deleted. The trainer might then choose one of those as the best, or pay for further parts.
        number = self._evaluation_count
        if not self._has_skipped or number >= len(self._record.evaluations):
            return None
        if not _may_be_same_rows(self._record.evaluations[number].rows, self._rows):
            return None
        self._evaluation_count += 1
        return copy.deepcopy(self._record.evaluations[number])

    def require_written(self, paths: Collection[Path]) -> None:
        missing = sorted(self._unwritten.keys() & {path.absolute() for path in paths})
        for path in missing:
            self._records[self._unwritten[path]].deleted_at = b""
        if missing:
            self._save()
            raise NoResult(BEST_NOT_WRITTEN.format(path=missing[0]))

    def prune(self) -> None:
        """Delete the unneeded states before the latest stop. Call it when the loop has left that stop."""
        if self._index < 0 or self._policy.needs_every_state:
            return
        earlier = sorted(index for index in self._records if index < self._index)
        kept = set([index for index in earlier if self._records[index].evaluations][:1])
        if not isinstance(self._run.plan, CheckpointStops):
            kept.add(0)  # a call that has lost the journal adopts the first task, and continues from its state
        unneeded = [index for index in set(earlier) - kept - self._deleted if not _is_needed(self._records[index])]
        for index in unneeded:
            record = self._records[index]
            record.deleted_at = record.deleted_at or self._record.root
        self._save()  # first, or a crash would leave neither a state nor its record
        for index in unneeded:
            self._delete(index)

    def _delete(self, index: int) -> None:
        finished = self._find_task(index)
        if finished.job.checkpoints:
            delete_checkpoint(finished.task, finished.job.checkpoints[index])
        else:
            remember_deleted(finished.task)
            forget_end(finished.task)
        self._deleted.add(index)

    @property
    def _record(self) -> _Record:
        return self._records[self._index]

    def _find_task(self, index: int) -> Finished:
        round_number = 0 if isinstance(self._run.plan, CheckpointStops) else index
        return self._run.journal.rounds[round_number].ranking[0]

    def _save(self) -> None:
        migrations.STOPS.write(self._run.folder / RECORDS_FILE, {"records": msgspec.to_builtins(self._records)})


def _read_records(folder: Path) -> dict[int, _Record]:
    """Return a run's records. Without them, no stop is skipped."""
    try:
        stored = migrations.STOPS.read(folder / RECORDS_FILE)
        return msgspec.convert(stored.get("records"), dict[int, _Record], str_keys=True)
    except (OSError, ValueError):
        return {}


def _is_needed(record: _Record) -> bool:
    return record.is_read or any(Path(path).exists() for path in record.checkpoints)


def _agree(first: Evaluation, second: Evaluation) -> bool:
    """Return whether two evaluations of the same weights can be of the same data and metrics."""
    ours = _select_comparable(first)
    theirs = _select_comparable(second)
    if ours.keys() != theirs.keys() or not _may_be_same_rows(first.rows, second.rows):
        return False
    if first.draws.sources != second.draws.sources:  # then the values prove nothing
        return True
    return all(_is_close(ours[key], theirs[key]) for key in ours)


def _may_be_same_rows(first: str, second: str) -> bool:
    """Compare two `Evaluation.rows`. A call that keeps every state does not read them."""
    return not first or not second or first == second


def _select_comparable(evaluation: Evaluation) -> dict[tuple[int, str], Any]:
    """Return the metrics that depend on the weights and the data, by table and name. Others even come and go."""
    return {
        (number, name): value
        for number, table in enumerate(evaluation.tables)
        for name, value in table.items()
        if not OF_THE_MACHINE.search(name)
    }


def _is_close(first: Any, second: Any) -> bool:
    """Compare two values of a metric, if that is a number."""
    if not isinstance(first, int | float) or not isinstance(second, int | float):
        return True
    return math.isclose(first, second, rel_tol=TOLERANCE) or (math.isnan(first) and math.isnan(second))
