"""`solvent.train` from a trainer's checkpoint: finding the run that wrote it, so that this run continues.

A run continues if the checkpoint holds the weights and optimizer state at one of its stops, and the script still
describes its training. The script is identified by what it would train *without* the checkpoint. What it trains from
there cannot serve: a resumed loop shuffles and masks with other random numbers than the interrupted one.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import cache, partial
from operator import eq
from pathlib import Path
from typing import Any, NamedTuple

from solvent.keys import account_of
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.submitter.accounting.journal import Journal, list_runs, read_plan
from solvent.ml.submitter.plan import Stops
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.model_origin import has_optimizer_state, read_checkpoint_digests
from solvent.ml.submitter.train_call.open_run import reopen
from solvent.ml.submitter.train_call.optimizer_state import (
    digest_optimizer_roots,
    digest_optimizer_state,
    read_optimizer_state,
    without_state,
)
from solvent.ml.submitter.train_call.reuse.earlier_releases.earlier_calls import (
    REARRANGED,
    is_arranged_alike,
    rearrange,
)
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT, Fingerprint, take_fingerprint
from solvent.ml.submitter.train_call.reuse.stored_tasks import read_fingerprint, read_live_task
from solvent.ml.submitter.train_call.user_objects import UserObjects, build_placeholder_init
from solvent.runtime.errors import SolventError
from solvent.terminal import print_line

SCRIPT = "script"
"""The journal key of the digests of the script, in a run that began at a checkpoint."""
SCRIPT_SEED = "script_seed"
"""The journal key of the seed under which that script was recorded."""


@dataclass(frozen=True)
class Position:
    """Where a loop begins in a run: after this number of its ``parts`` and ``updates``."""

    run: Run
    parts: int = 0
    updates: int = 0
    earlier_faults: Sequence[str] | None = None
    """What is wrong with a resumed run that a release up to 0.5.0 compiled; None for any other run."""

    def list_stops(self) -> list[int]:
        """Return the updates that end the run's remaining parts, counted from here."""
        return [stop - self.updates for stop in _list_stops(self.run)[self.parts :]]


def _list_stops(run: Run) -> list[int]:
    """Return the updates that end the parts of a run."""
    update_ends = run.builder.bundle.update_ends
    if not isinstance(run.plan, Stops):
        return [len(update_ends)]
    return [bisect_right(update_ends, step) for step in run.plan.steps]


class _Script(NamedTuple):
    """The digests of what a loop trains without its checkpoint, and the faults of 0.5.0's way to compile that."""

    digests: set[str]
    earlier_faults: Sequence[str] | None = None


@dataclass(frozen=True)
class _Candidate:
    """A run whose first ``parts`` end in the checkpoint's weights."""

    folder: Path
    journal: Journal
    parts: int
    has_optimizer_state: Callable[[str], bool]
    """Whether the optimizer state at that point has a digest."""

    @property
    def script_seed(self) -> int:
        return int(self.journal.extras.get(SCRIPT_SEED, self.journal.extras["seed"]))

    @property
    def is_from_earlier_release(self) -> bool:
        return not read_fingerprint(self.journal.rounds[0].ranking[0].task).is_compiled_as_today

    def read_script(self) -> set[str]:
        """Return the digests of the run's script. A run that began without a checkpoint has its own fingerprint."""
        if SCRIPT in self.journal.extras:
            return set(self.journal.extras[SCRIPT].split())
        first_task = self.journal.rounds[0].ranking[0].task
        fingerprint = read_fingerprint(first_task)
        return set() if fingerprint is NO_FINGERPRINT else _digest_script(fingerprint)


class InterruptedRuns:
    """The runs that may have written a checkpoint.

    Create it once the model has the checkpoint's weights, and before the optimizer gets its state. It records the loop
    without the checkpoint, so record the rest of the training afterwards.
    """

    def __init__(self, call: TrainingCall, loop: LibraryLoop, settings: Mapping[str, Any]) -> None:
        self._call = call
        self._loop = loop
        self._candidates = list(_list_candidates(call))
        self._seed = self._candidates[0].script_seed if self._candidates else call.seed.first
        readings = {(candidate.script_seed, candidate.is_from_earlier_release) for candidate in self._candidates}
        self._scripts = {
            (seed, as_earlier): _identify_script(call, loop, seed, as_earlier, settings, bool(self._candidates))
            for seed, as_earlier in sorted({(self._seed, False), *readings})
        }
        """The script that is running now, by the seed of its recording and by whether it was compiled as 0.5.0 did."""
        self.has_candidates = bool(self._candidates)
        self.has_earlier_release = any(as_earlier for _, as_earlier in readings)

    def resume(self) -> Position | None:
        """Reopen the run that wrote the checkpoint, if any. The optimizer must have the checkpoint's state."""
        call = self._call
        call.carried = read_optimizer_state(unwrap(call.model), self._loop.optimizer)
        digests = [  # releases up to 0.4.0 stored the second
            cache(partial(digest, call.carried)) for digest in (digest_optimizer_roots, digest_optimizer_state)
        ]
        for candidate in self._candidates:
            script = self._scripts[candidate.script_seed, candidate.is_from_earlier_release]
            if script.digests.isdisjoint(candidate.read_script()):
                continue
            if any(candidate.has_optimizer_state(digest()) for digest in digests):
                with compiling_as_0_5() if candidate.is_from_earlier_release else nullcontext():
                    stops = self._loop.stops
                position = _reopen_at_checkpoint(call, candidate, stops)
                if position is not None:
                    return replace(position, earlier_faults=script.earlier_faults)
        return None

    @property
    def extras(self) -> dict[str, str]:
        """The journal entries by which a new run from this checkpoint is found when it is interrupted in turn."""
        digests = self._scripts[self._seed, False].digests
        return {SCRIPT: " ".join(sorted(digests)), SCRIPT_SEED: str(self._seed)}


def _list_candidates(call: TrainingCall) -> Iterator[_Candidate]:
    """Yield the runs that have further parts after one that produced the model's weights, the latest first."""
    account = account_of(call.payer.secret_key)
    for folder, journal in list_runs().items():
        if journal.account != account or "seed" not in journal.extras:
            continue
        if call.own_name not in (None, journal.name):  # another name asks for a new training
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
    call: TrainingCall, loop: LibraryLoop, seed: int, as_earlier: bool, settings: Mapping[str, Any], has_parts: bool
) -> _Script:
    """Identify what the loop trains without its checkpoint. It has no digests if it has one part or is refused.

    :param has_parts: whether a run in parts ended one in the checkpoint, as a long loop does without stops of its own.
    """
    checkpoint = loop.checkpoint
    loop.checkpoint = None
    try:
        with without_state(loop.optimizer):
            with compiling_as_0_5() if as_earlier else nullcontext() as faults:
                config = loop.record(seed, call.seed.first, **settings)
                if len(loop.stops) <= 1 and not has_parts:
                    return _Script(set())
                objects = UserObjects(config).with_initial(build_placeholder_init(unwrap(call.model)))
                bundle = objects.compile_quietly(call.folder / f"script-{seed}")
                account = account_of(call.payer.secret_key)
                fingerprint = take_fingerprint(objects, account, call.payer.request, bundle, None, call.origin.weights)
            if faults is not None and not is_arranged_alike(config, rearrange(objects).config):
                faults.append(REARRANGED)
            return _Script(_digest_script(fingerprint), faults)
    except SolventError:
        return _Script(set())
    finally:
        loop.checkpoint = checkpoint


def _digest_script(fingerprint: Fingerprint) -> set[str]:
    """Return the digests of a training, of which one suffices to recognise it, as in `TrainingIdentity.compare`."""
    digests = {fingerprint.compiled}
    if fingerprint.operations:
        observed = f"{fingerprint.settings} {fingerprint.operations}"
        digests.add(hashlib.blake2b(observed.encode(), digest_size=32).hexdigest())
    return digests


def _reopen_at_checkpoint(call: TrainingCall, candidate: _Candidate, stops: Sequence[int]) -> Position | None:
    """Reopen a run, if it ends with the resumed loop, and one of its parts ends at each of that loop's ``stops``."""
    run = Run.open(candidate.folder, call.payer.secret_key, call.payer.client)
    run_stops = _list_stops(run)
    updates_done = run_stops[candidate.parts - 1]
    remaining_stops = [stop - updates_done for stop in run_stops[candidate.parts :]]
    if remaining_stops[-1] != stops[-1] or not set(stops).issubset(remaining_stops):
        return None
    call.certified.validate_owner([entry.task for entry in run.journal.entries], call.origin, call.advances)
    print_line(
        f"The checkpoint is from {run.name!r}, after {candidate.parts:,} of {len(run_stops):,} parts. That run "
        "continues on the batches that it recorded."
    )
    return Position(reopen(run, call.payer.budget), candidate.parts, updates_done)
