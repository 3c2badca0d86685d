"""`solvent.train` from a trainer's checkpoint: the run that wrote it continues, or else a new run starts from it.

A run continues if the checkpoint holds the weights and optimizer state after one of its parts, and the script still
describes its training. The script is identified by what it would train *without* the checkpoint. What it trains from
there cannot serve: a resumed loop shuffles and masks with other random numbers than the interrupted one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from solvent.keys import account_of
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.trace.wrappers import unwrap
from solvent.ml.submitter.engine.journal import Journal, list_runs
from solvent.ml.submitter.plan import Stops
from solvent.ml.submitter.run import Run, read_plan
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.deduplication import Fingerprint, read_fingerprint, reopen
from solvent.ml.submitter.train_call.model_origin import has_optimizer_state
from solvent.ml.submitter.train_call.optimizer_state import digest_carried, read_carried, without_state
from solvent.ml.submitter.train_call.user_objects import Setup, stand_ins
from solvent.runtime.errors import SolventError
from solvent.terminal import print_line

SCRIPT = "script"
SCRIPT_SEED = "script_seed"
"""Entries in the journal of a run that began at a checkpoint: the digests of its script, and their seed."""


@dataclass(frozen=True)
class Position:
    """Where a loop begins in a run: after so many of its ``parts`` and ``updates``."""

    run: Run
    parts: int = 0
    updates: int = 0


@dataclass(frozen=True)
class _Interrupted:
    """A run whose first ``parts`` end in the checkpoint's weights, which are the result of ``task_id``."""

    folder: Path
    journal: Journal
    parts: int
    task_id: bytes

    @property
    def script_seed(self) -> int:
        return int(self.journal.extras.get(SCRIPT_SEED, self.journal.extras["seed"]))

    def read_script(self) -> set[str]:
        """Return the digests of the run's script. A run that began without a checkpoint has its own fingerprint."""
        if SCRIPT in self.journal.extras:
            return set(self.journal.extras[SCRIPT].split())
        fingerprint = read_fingerprint(self.journal.rounds[0].ranking[0].task)
        return _digest_script(fingerprint) if fingerprint else set()


def open_resumed(
    call: TrainingCall, loop: LibraryLoop, optimizer_state: Mapping[str, Any], settings: Mapping[str, Any]
) -> Position:
    """Load the checkpoint's ``optimizer_state``, record the rest of the training, and return its run.

    The model already holds the checkpoint's weights. Raises as `TrainingCall.open`.
    """
    interrupted = list(_list_interrupted(call))
    seeds = [run.script_seed for run in interrupted] or [call.seed.first]
    scripts = {seed: _identify_script(call, loop, seed, settings) for seed in set(seeds)}

    loop.optimizer.load_state_dict(dict(optimizer_state))
    setup = Setup(loop.record(call.seed.first, call.seed.first, **settings))
    call.carried = read_carried(unwrap(call.model), loop.optimizer)
    state_digest = digest_carried(call.carried)
    for run in interrupted:
        is_same_script = not scripts[run.script_seed].isdisjoint(run.read_script())
        is_same_training = is_same_script and has_optimizer_state(run.task_id, state_digest)
        if is_same_training and (position := _continue(call, run, loop.stops)):
            return position
    extras = {SCRIPT: " ".join(sorted(scripts[seeds[0]])), SCRIPT_SEED: str(seeds[0])}
    return Position(call.open(setup, loop.label, loop.stops, **extras))


def _list_interrupted(call: TrainingCall) -> Iterator[_Interrupted]:
    """Yield the runs that have further parts after one that produced the model's weights, the latest first."""
    if call.seed.is_named:  # a name other than that of the weights' run asks for a new training
        return
    account = account_of(call.payer.seed)
    for folder, journal in list_runs().items():
        if journal.account != account or "seed" not in journal.extras:
            continue
        for parts, finished in enumerate(journal.rounds, 1):
            task_id = finished.ranking[0].task
            if task_id in call.origin.tasks and isinstance(plan := read_plan(journal), Stops) and plan.steps[parts:]:
                yield _Interrupted(folder, journal, parts, task_id)


def _identify_script(call: TrainingCall, loop: LibraryLoop, seed: int, settings: Mapping[str, Any]) -> set[str]:
    """Return the digests of what the loop trains without its checkpoint; none if that is a single task or refused."""
    checkpoint = loop.checkpoint
    loop.checkpoint = None
    try:
        with suppress(SolventError), without_state(loop.optimizer):
            config = loop.record(seed, call.seed.first, **settings)
            if len(loop.stops) > 1:
                setup = Setup(replace(config, initial=stand_ins(unwrap(call.model))))
                bundle = setup.compile_quietly(call.folder / f"script-{seed}")
                payer = call.payer
                return _digest_script(setup.take_fingerprint(account_of(payer.seed), payer.request, bundle, None))
        return set()
    finally:
        loop.checkpoint = checkpoint


def _digest_script(fingerprint: Fingerprint) -> set[str]:
    """Return the digests of a training, of which one suffices to recognise it, as in `Call.compare`."""
    digests = {fingerprint.compiled}
    if fingerprint.operations:
        observed = f"{fingerprint.settings} {fingerprint.operations}"
        digests.add(hashlib.blake2b(observed.encode(), digest_size=32).hexdigest())
    return digests


def _continue(call: TrainingCall, interrupted: _Interrupted, stops: Sequence[int]) -> Position | None:
    """Reopen a run, if its remaining parts end at the ``stops`` of the resumed loop."""
    run = Run.open(interrupted.folder, call.payer.seed, call.payer.client)
    assert isinstance(run.plan, Stops)
    ends = [run.builder.bundle.update_ends.index(step) + 1 for step in run.plan.steps]
    updates = ends[interrupted.parts - 1]
    if [end - updates for end in ends[interrupted.parts :]] != list(stops):
        return None
    call.certified.validate_owner([entry.task for entry in run.journal.entries], call.origin, call.advances)
    print_line(
        f"The checkpoint is from {run.name!r}, after {interrupted.parts:,} of {len(ends):,} parts. That run continues "
        "on the batches that it recorded."
    )
    return Position(reopen(run, call.payer.cap), interrupted.parts, updates)
