"""`solvent.train` from a trainer's checkpoint: finding the run that wrote it, so that this run continues.

A run continues if the checkpoint holds the weights and optimizer state at one of its stops, and the script still
describes its training. The script is identified by what it would train *without* the checkpoint. What it trains from
there cannot serve: a resumed loop shuffles and masks with other random numbers than the interrupted one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from operator import eq
from pathlib import Path
from typing import Any

from solvent.keys import account_of
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.trace.wrappers import unwrap
from solvent.ml.submitter.engine.journal import Journal, list_runs, read_plan
from solvent.ml.submitter.plan import Stops
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.deduplication import read_live_task
from solvent.ml.submitter.train_call.fingerprint import Fingerprint, read_fingerprint, take_fingerprint
from solvent.ml.submitter.train_call.model_origin import has_optimizer_state, read_checkpoint_digests
from solvent.ml.submitter.train_call.open_run import reopen
from solvent.ml.submitter.train_call.optimizer_state import (
    digest_optimizer_roots,
    digest_optimizer_state,
    read_optimizer_state,
    without_state,
)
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

    def read_script(self) -> set[str]:
        """Return the digests of the run's script. A run that began without a checkpoint has its own fingerprint."""
        if SCRIPT in self.journal.extras:
            return set(self.journal.extras[SCRIPT].split())
        first_task = self.journal.rounds[0].ranking[0].task
        fingerprint = read_fingerprint(first_task)
        return _digest_script(fingerprint) if fingerprint else set()


class InterruptedRuns:
    """The runs that may have written a checkpoint.

    Create it once the model has the checkpoint's weights, and before the optimizer gets its state. It records the loop
    without the checkpoint, so record the rest of the training afterwards.
    """

    def __init__(self, call: TrainingCall, loop: LibraryLoop, settings: Mapping[str, Any]) -> None:
        self._call = call
        self._loop = loop
        self._candidates = list(_list_candidates(call))
        self._seeds = [candidate.script_seed for candidate in self._candidates] or [call.seed.first]
        self._scripts = {seed: _identify_script(call, loop, seed, settings) for seed in set(self._seeds)}
        """Seed -> the digests of the script that is running now, recorded under that seed."""

    def resume(self) -> Position | None:
        """Reopen the run that wrote the checkpoint, if any. The optimizer must have the checkpoint's state."""
        call = self._call
        call.carried = read_optimizer_state(unwrap(call.model), self._loop.optimizer)
        digests = [  # releases up to 0.4.0 stored the second
            cache(partial(digest, call.carried)) for digest in (digest_optimizer_roots, digest_optimizer_state)
        ]
        for candidate in self._candidates:
            is_same_script = not self._scripts[candidate.script_seed].isdisjoint(candidate.read_script())
            if not is_same_script:
                continue
            if any(candidate.has_optimizer_state(digest()) for digest in digests):
                position = _reopen_at_checkpoint(call, candidate, self._loop.stops)
                if position is not None:
                    return position
        return None

    @property
    def extras(self) -> dict[str, str]:
        """The journal entries by which a new run from this checkpoint is found when it is interrupted in turn."""
        seed = self._seeds[0]
        return {SCRIPT: " ".join(sorted(self._scripts[seed])), SCRIPT_SEED: str(seed)}


def _list_candidates(call: TrainingCall) -> Iterator[_Candidate]:
    """Yield the runs that have further parts after one that produced the model's weights, the latest first."""
    if call.seed.is_named:  # a name other than that of the weights' run asks for a new training
        return
    account = account_of(call.payer.seed)
    for folder, journal in list_runs().items():
        if journal.account != account or "seed" not in journal.extras:
            continue
        for parts, finished_round in enumerate(journal.rounds, 1):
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
            if isinstance(plan, Stops) and len(plan.steps) > parts:
                yield _Candidate(folder, journal, parts, partial(has_optimizer_state, task_id))


def _identify_script(call: TrainingCall, loop: LibraryLoop, seed: int, settings: Mapping[str, Any]) -> set[str]:
    """Return the digests of what the loop trains without its checkpoint; none if that has one part or is refused."""
    checkpoint = loop.checkpoint
    loop.checkpoint = None
    try:
        with without_state(loop.optimizer):
            config = loop.record(seed, call.seed.first, **settings)
            if len(loop.stops) <= 1:
                return set()
            objects = UserObjects(config).with_initial(build_placeholder_init(unwrap(call.model)))
            bundle = objects.compile_quietly(call.folder / f"script-{seed}")
            account = account_of(call.payer.seed)
            request = call.payer.request
            return _digest_script(take_fingerprint(objects, account, request, bundle, None, call.origin.weights))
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


def _reopen_at_checkpoint(call: TrainingCall, candidate: _Candidate, stops: Sequence[int]) -> Position | None:
    """Reopen a run, if its remaining parts end at the ``stops`` of the resumed loop."""
    run = Run.open(candidate.folder, call.payer.seed, call.payer.client)
    assert isinstance(run.plan, Stops)
    run_stops = [run.builder.bundle.update_ends.index(step) + 1 for step in run.plan.steps]  # in updates
    updates_done = run_stops[candidate.parts - 1]
    remaining_stops = [stop - updates_done for stop in run_stops[candidate.parts :]]
    if remaining_stops != list(stops):
        return None
    call.certified.validate_owner([entry.task for entry in run.journal.entries], call.origin, call.advances)
    print_line(
        f"The checkpoint is from {run.name!r}, after {candidate.parts:,} of {len(run_stops):,} parts. That run "
        "continues on the batches that it recorded."
    )
    return Position(reopen(run, call.payer.cap), candidate.parts, updates_done)
