"""`solvent.train` from a trainer's checkpoint: finding the run that wrote it, so that this run continues.

A run continues if the checkpoint holds the weights and optimizer state at one of its stops, and the script still
describes its training. The script is identified by what it would train *without* the checkpoint. What it trains from
there cannot serve: a resumed loop shuffles and masks with other random numbers than the interrupted one.

If another `compiler_version` began the run, a script that differs may still be the same one, so the user decides.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from operator import eq
from pathlib import Path
from typing import Any, NamedTuple

from solvent.keys import account_of
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_roots, read_optimizer_state, without_state
from solvent.ml.backend.objects.user_objects import UserObjects, build_placeholder_init
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.submitter.accounting.journal import Journal, list_runs, read_plan
from solvent.ml.submitter.plan import Stops
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.model_origin import has_optimizer_state, read_checkpoint_digests
from solvent.ml.submitter.train_call.open_run import refuse_other_stops, reopen
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, Fingerprint, take_fingerprint
from solvent.ml.submitter.train_call.reuse.question import PaidTask, build_question
from solvent.ml.submitter.train_call.reuse.recorded_seeds import read_position
from solvent.ml.submitter.train_call.reuse.stored_tasks import read_fingerprint, read_live_task
from solvent.ml.training import compiler_version
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line

SCRIPT = "script"
"""The journal key of the digests of the script, in a run that began at a checkpoint."""
SCRIPT_SEED = "script_seed"
"""The journal key of the seed under which that script was recorded."""
SCRIPT_POSITION = "script_position"
"""The journal key of the position in that seed's stream."""


class _ScriptSeed(NamedTuple):
    value: int
    position: int


@dataclass(frozen=True)
class Position:
    """Where a loop begins in a run: after this number of its ``parts`` and ``updates``."""

    run: Run
    parts: int = 0
    updates: int = 0

    def list_stops(self) -> list[int]:
        """Return the updates that end the run's remaining parts, counted from here."""
        return [stop - self.updates for stop in _list_stops(self.run)[self.parts :]]


def _list_stops(run: Run) -> list[int]:
    """Return the updates that end the parts of a run."""
    update_ends = run.builder.bundle.update_ends
    if not isinstance(run.plan, Stops):
        return [len(update_ends)]
    return [bisect_right(update_ends, step) for step in run.plan.steps]


@dataclass(frozen=True)
class _Candidate:
    """A run whose first ``parts`` end in the checkpoint's weights."""

    folder: Path
    journal: Journal
    parts: int
    has_optimizer_state: Callable[[str], bool]
    """Whether the optimizer state at that point has a digest."""

    @property
    def script_seed(self) -> _ScriptSeed:
        extras = self.journal.extras
        if SCRIPT_SEED in extras:
            return _ScriptSeed(int(extras[SCRIPT_SEED]), int(extras.get(SCRIPT_POSITION, 0)))
        return _ScriptSeed(int(extras["seed"]), read_position(self.journal))

    @property
    def first_task(self) -> bytes:
        return self.journal.rounds[0].ranking[0].task

    @property
    def has_other_version(self) -> bool:
        return read_fingerprint(self.first_task).version != compiler_version.CURRENT

    def read_script(self) -> set[str]:
        """Return the digests of the run's script. A run that began without a checkpoint has its own fingerprint."""
        if SCRIPT in self.journal.extras:
            return set(self.journal.extras[SCRIPT].split())
        fingerprint = read_fingerprint(self.first_task)
        return set() if fingerprint is NO_FINGERPRINT else _digest_script(fingerprint)


class InterruptedRuns:
    """The runs that may have written a checkpoint.

    Create it once the model has the checkpoint's weights, and before the optimizer gets its state. It records the loop
    without the checkpoint, so record the rest of the training afterwards.
    """

    def __init__(self, call: PaidCall, loop: LibraryLoop, settings: Mapping[str, Any]) -> None:
        self._call = call
        self._loop = loop
        self._candidates = list(_list_candidates(call))
        self._seed = self._candidates[0].script_seed if self._candidates else _ScriptSeed(call.seed.first, 0)
        seeds = {self._seed, *(candidate.script_seed for candidate in self._candidates)}
        self.has_candidates = bool(self._candidates)
        self._scripts = {
            seed: _identify_script(call, loop, seed, settings, self.has_candidates) for seed in sorted(seeds)
        }
        """The digests of the script that is running now, by the seed of its recording."""

    def resume(self) -> Position | None:
        """Reopen the run that wrote the checkpoint, if any. The optimizer must have the checkpoint's state.

        :raises InvalidRequest: if the user has confirmed a run that this loop cannot continue.
        """
        call = self._call
        call.carried = read_optimizer_state(unwrap(call.model), self._loop.optimizer)
        optimizer_digest = digest_optimizer_roots(call.carried)
        for candidate in self._candidates:
            script = self._scripts[candidate.script_seed]
            is_confirmed = candidate.has_other_version and call.own_name == f"0x{candidate.first_task.hex()}"
            is_recognised = bool(script & candidate.read_script()) and candidate.has_optimizer_state(optimizer_digest)
            if not is_confirmed and not is_recognised:
                continue
            run = Run.open(candidate.folder, call.payer.secret_key, call.payer.client)
            position = _reopen_at_checkpoint(call, run, candidate.parts, self._loop.stops)
            if is_confirmed:
                if position is None:
                    raise refuse_other_stops(run)
                with run.editing() as journal:  # the next call needs no confirmation
                    journal.extras[SCRIPT] = " ".join(sorted(script))
            if position is not None:
                return position
        return None

    @property
    def question(self) -> str:
        """What to ask before a new run is paid, if `resume` has found none; empty if there is no doubt."""
        paid = dict.fromkeys(
            PaidTask(candidate.first_task, candidate.journal.name, candidate.journal.created)
            for candidate in self._candidates
            if candidate.has_other_version
        )
        outcome = "continues its run from the checkpoint, as it was compiled"
        return build_question("training", list(paid), outcome) if paid else ""

    @property
    def extras(self) -> dict[str, str]:
        """The journal entries by which a new run from this checkpoint is found when it is interrupted in turn."""
        digests = self._scripts[self._seed]
        seed, position = self._seed
        return {SCRIPT: " ".join(sorted(digests)), SCRIPT_SEED: str(seed), SCRIPT_POSITION: str(position)}


def _list_candidates(call: PaidCall) -> Iterator[_Candidate]:
    """Yield the runs that have further parts after one that produced the model's weights, the latest first."""
    account = account_of(call.payer.secret_key)
    for folder, journal in list_runs().items():
        if journal.account != account or "seed" not in journal.extras:
            continue
        ids = (f"0x{entry.task.hex()}" for entry in journal.entries)
        if call.own_name not in (None, journal.name, journal.former_name, *ids):  # another name asks for a new training
            continue
        for part_count, finished_round in enumerate(journal.rounds, 1):
            finished = finished_round.ranking[0]
            task_id = finished.task
            for stop, step in enumerate(finished.job.checkpoints, 1):
                digests = read_checkpoint_digests(task_id, step)
                if digests is None or digests.weights != call.origin.weights:
                    continue
                if read_live_task(call.payer.client, task_id):
                    yield _Candidate(folder, journal, stop, partial(eq, digests.optimizer))
            if finished.job.checkpoints or task_id not in call.origin.tasks:
                continue
            plan = read_plan(journal)
            if isinstance(plan, Stops) and len(plan.steps) > part_count:
                yield _Candidate(folder, journal, part_count, partial(has_optimizer_state, task_id))


def _identify_script(
    call: PaidCall, loop: LibraryLoop, seed: _ScriptSeed, settings: Mapping[str, Any], has_parts: bool
) -> set[str]:
    """Return the digests of what the loop trains without its checkpoint; none if it has one part or is refused.

    :param has_parts: whether a run in parts ended one in the checkpoint, as a long loop does without stops of its own.
    """
    checkpoint = loop.checkpoint
    loop.checkpoint = None
    try:
        with without_state(loop.optimizer):
            config = loop.record(seed.value, call.seed.first, seed.position, **settings)
            if len(loop.stops) <= 1 and not has_parts:
                return set()
            objects = UserObjects(config).with_initial(build_placeholder_init(unwrap(call.model)))
            bundle = objects.compile_quietly(call.folder / f"script-{seed.value}-{seed.position}")
            account = account_of(call.payer.secret_key)
            fingerprint = take_fingerprint(objects, account, call.payer.request, bundle, None, call.origin.weights)
            return _digest_script(fingerprint)
    except SolventError:
        return set()
    finally:
        loop.checkpoint = checkpoint


def _digest_script(fingerprint: Fingerprint) -> set[str]:
    """Return the digests of a training, of which one suffices to recognise it, as in `TrainingIdentity.compare`."""
    digests = {fingerprint.compiled}
    if fingerprint.operations:
        observed = f"{fingerprint.settings} {fingerprint.operations}"
        digests.add(hashlib.blake2b(observed.encode(), digest_size=32).hexdigest())
    return digests


def _reopen_at_checkpoint(call: PaidCall, run: Run, parts: int, stops: Sequence[int]) -> Position | None:
    """Reopen a run, if it ends with the resumed loop, and one of its parts ends at each of that loop's ``stops``."""
    run_stops = _list_stops(run)
    updates_done = run_stops[parts - 1]
    remaining_stops = [stop - updates_done for stop in run_stops[parts:]]
    if remaining_stops[-1] != stops[-1] or not set(stops).issubset(remaining_stops):
        return None
    call.certified.validate_owner([entry.task for entry in run.journal.entries], call.origin, call.advances)
    print_line(
        f"The checkpoint is from {run.name!r}, after {parts:,} of {len(run_stops):,} parts. That run "
        "continues on the batches that it recorded."
    )
    return Position(reopen(run, call.payer.budget), parts, updates_done)
