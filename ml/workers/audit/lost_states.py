"""Recovering the states of a proof after their files were lost or damaged, as on a replaced machine.

A state is fetched if anybody serves it, and otherwise recomputed from the nearest earlier one. Either way it is checked
against its registered root. A state that PyTorch's kernels computed, or that follows a false segment, can only be
fetched.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from solvent.ml.training.cancellation import ReplayCancelled, cancelling_if
from solvent.ml.training.checkpoints.checkpoint_writer import CheckpointWriter
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import StepRunner, replay
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing, fetch_start
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.session import Session
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import TaskSpec, first_segment, segment_job


class StateLost(SolventError):
    """A state can be neither fetched nor recomputed."""

    def __init__(self, segment: int) -> None:
        super().__init__(
            f"nobody serves the state before segment {segment}, and an exact replay does not give it: "
            "copy this task's folder from the old work directory"
        )


def recompute_end(
    session: Session, spec: TaskSpec, proof: Proof, segment: int, runner: StepRunner, start: Tensors
) -> Tensors | None:
    """Replay a segment and return its final state; None if that is not the registered one."""
    end = session.compute.run(proof.task, replay, runner, segment_job(spec, proof.checkpoints, segment), start)
    if compute_state_root(end) != proof.checkpoints[segment]:
        return None
    session.log.event("state_recomputed", task=proof.task.hex(), segment=segment + 1)
    return end


class ProofStore(CheckpointStore):
    """The checkpoints of a solver's registered proof. Mutable; any job may `load`, and one calls `restore_next`.

    A state has the number of the segment that starts from it.
    """

    def __init__(self, session: Session, task_inputs: TaskInputs, proof: Proof) -> None:
        """Open the store. The ``task_inputs`` need no samples."""
        super().__init__(task_inputs.folder, task_inputs.layout)
        self.proof = proof
        self._session = session
        self._task_inputs = task_inputs
        self._steps = checkpoint_steps(task_inputs.spec)
        self._awaited: list[int] = []
        """The states that a demand or a dispute has asked for in vain, oldest first."""
        self._unreadable: set[int] = set()
        """Their files are not deleted: the error may pass, and a tolerant state cannot be recomputed."""
        self._unserved: set[int] = set()
        self._irreproducible: set[int] = set()

    def roots(self) -> dict[int, bytes]:
        """Return the registered roots by step, whatever is on disk."""
        return dict(zip(self._steps, self.proof.checkpoints, strict=True))

    def list_missing(self) -> list[int]:
        """Return the states that have no usable file, ascending."""
        return [
            segment
            for segment, (step, root) in enumerate(self.roots().items(), start=1)
            if segment in self._unreadable or not self.path(step, root).exists()
        ]

    def load(self, step: int, root: bytes) -> Tensors:
        """Read or fetch a state. If that raises `StateMissing`, it is restored before those that nobody needs."""
        segment = self._steps.index(step) + 1
        try:
            return self._read_or_fetch(segment)
        except StateMissing:
            if segment not in self._awaited:
                self._awaited.append(segment)
            raise

    def restore_next(self, fetch_inputs: Callable[[], TaskInputs]) -> bool:
        """Fetch or recompute one state, and return whether any was missing. Raises `StateLost`.

        All are restored without being asked for, since a demand leaves no time to repeat a long training.
        """
        missing = self.list_missing()
        if not missing:
            return False
        segment = self._choose(missing)
        while segment is not None and segment not in self._unserved:
            with suppress(StateMissing):
                self._read_or_fetch(segment)
                return True
            segment = self._choose(missing)
        if segment is None:
            self._unserved.clear()  # a node may have one by the next try
            raise StateLost(missing[0])
        with suppress(ReplayCancelled, StateMissing):  # another state comes first now
            self._recompute(segment, missing, fetch_inputs())
        return True

    def _choose(self, missing: list[int]) -> int | None:
        """Return the state to restore next: one that leads to an awaited state, or may be served, or else the first."""
        awaited = [segment for segment in self._awaited if segment in missing]
        untried = [segment for segment in missing if segment not in self._unserved]
        for target in (*awaited, *untried, *missing):
            segment = target
            while segment in self._unserved and segment not in self._irreproducible and segment - 1 in missing:
                segment -= 1
            if segment not in self._unserved or segment not in self._irreproducible:
                return segment
        return None

    def _read_or_fetch(self, segment: int) -> Tensors:
        step = self._steps[segment - 1]
        root = self.proof.checkpoints[segment - 1]
        try:
            state = self._task_inputs.store.load(step, root)
        except (ArtifactError, OSError):
            if self.path(step, root).exists():
                self._unreadable.add(segment)
        else:
            self._unreadable.discard(segment)
            return state
        try:
            state = fetch_start(self._session, self._task_inputs, self.proof, segment)
        except StateMissing:
            self._unserved.add(segment)
            raise
        self._write(segment, state)
        return state

    def _recompute(self, segment: int, missing: list[int], task_inputs: TaskInputs) -> None:
        """Compute a state from the one before it. Raises `ReplayCancelled` if a duty begins to wait for another."""
        if segment == first_segment(task_inputs.spec):  # the state that the task continues
            self._write(segment, task_inputs.start())
            return
        awaited_count = len(self._awaited)

        def is_in_the_way() -> bool:
            return len(self._awaited) > awaited_count and self._choose(missing) != segment

        earlier = segment - 1
        start = self._read_or_fetch(earlier) if earlier else task_inputs.start()
        runner = replace(task_inputs).runner(earlier)  # a copy has its own: a dispute may be using the task's runner
        with cancelling_if(is_in_the_way):
            state = recompute_end(self._session, task_inputs.spec, self.proof, earlier, runner, start)
        del runner, start  # writing takes another copy of the state
        if state is None:
            self._irreproducible.add(segment)
        else:
            self._write(segment, state)

    def _write(self, segment: int, state: Tensors) -> None:
        """Write a state as training does, so that its file is the blob which the proof's manifest names."""
        task_inputs = self._task_inputs
        with CheckpointWriter(task_inputs.store, find_untouched(task_inputs.program), task_inputs.left_out) as writer:
            writer.begin(state)
            writer.save(self._steps[segment - 1], lambda *_: None)
        self._unreadable.discard(segment)
        left = len(self.list_missing())
        self._session.log.event("state_restored", task=task_inputs.task.hex(), segment=segment, left=left)
