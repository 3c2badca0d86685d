"""Exact replay of a proof's segments, on which every verdict and challenge rests."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from solvent.ml.training.cancellation import ReplayCancelled
from solvent.ml.training.checkpoints.partial_checkpoints import pack_listing
from solvent.ml.training.checkpoints.store import CheckpointStore, checkpoint_name
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import ExactRunner, StepRunner, replay, replay_forward, replay_roots
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.workers.admission.audit_room import bound_states, measure_states
from solvent.ml.workers.admission.resuming import readmit
from solvent.ml.workers.audit.lost_states import StateLost, recompute_end
from solvent.ml.workers.audit.result_cache import ResultCache, roots_note
from solvent.ml.workers.audit.side_by_side import Replay, SideBySide
from solvent.ml.workers.audit.withheld_checkpoints import NOT_THERE, StateMissing, fetch_start
from solvent.ml.workers.inputs.kept_activations import KeptActivations
from solvent.ml.workers.inputs.private_tasks import require_real_proof
from solvent.ml.workers.inputs.task_inputs import TaskInputs, fetch_task_inputs
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.service.session import Session, read_options
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs import Audit, Proof
from solvent.runtime.pallets.tasks import TaskSpec, claim_of

T = TypeVar("T")
RunnerOf = Callable[[TaskInputs, int], StepRunner]
"""Returns the runner with which an auditor replays a segment of a task."""


def honest_runner(task_inputs: TaskInputs, segment: int) -> StepRunner:
    return task_inputs.runner(segment)


def find_difference(own: Sequence[bytes], claimed: Sequence[bytes]) -> int | None:
    """Return the first index at which two lists of roots differ, if there is one."""
    pairs = enumerate(zip(own, claimed, strict=True))
    return next((index for index, (own_root, claimed_root) in pairs if own_root != claimed_root), None)


class Replayer:
    """Replays segments, each once. Mutable: it keeps task inputs and runners, which can be rebuilt."""

    def __init__(self, session: Session, runner_of: RunnerOf = honest_runner) -> None:
        self.session = session
        self.runner_of = runner_of
        self.result_cache = ResultCache(session.folder)
        self._task_inputs: dict[bytes, TaskInputs] = {}
        self._runners: dict[tuple[bytes, int], StepRunner] = {}
        self._owed: set[bytes] = set()
        """The tasks in which this account has a stake or a bond. No limit refuses them."""
        self._irreproducible: set[tuple[bytes, bytes]] = set()
        """(task, root) of the states that an exact replay has failed to give."""

    def resume(self, task_id: bytes, spec: TaskSpec, segments: int = 0) -> None:
        """Reserve room for a job that this account owes, and the states of at least so many ``segments``, if this
        process has not. Nothing is downloaded."""
        if task_id not in self._owed and task_id not in self._task_inputs:
            task_inputs = readmit(self.session, task_id, spec, trains=False)
            self.session.reservations.keep(task_id, bound_states(self.session, task_inputs, segments), is_taken=True)
        self._owed.add(task_id)

    def prepare(self, task_id: bytes, spec: TaskSpec) -> None:
        """Fetch what a replay needs, before accepting the job. Raises `TaskRefused` if it does not fit."""
        self.inputs_of(task_id, spec)

    def run(self, task_id: bytes, function: Callable[..., T], *arguments: Any) -> T:
        """Compute something for a task on its allocation (`Compute.run`)."""
        return self.session.compute.run(task_id, function, *arguments)

    def side_by_side(self, proved: ProvedTask, segments: Sequence[int]) -> AbstractContextManager[SideBySide]:
        """Return the replays of these segments. Wait for each, and then ask whether it `holds`."""
        uncached = [segment for segment in segments if segment and not self.has_replayed(proved, segment)]
        prepare = partial(self._prepare_replay, proved)
        return closing(SideBySide(self.session, self.inputs_of(proved.id, proved.spec), uncached, prepare))

    def holds(self, proved: ProvedTask, segment: int) -> bool:
        """Return whether replaying a segment ends in the registered checkpoint."""
        return self._replay(proved, segment)[-1] == proved.proof.checkpoints[segment]

    def holds_forward(self, proved: ProvedTask, segment: int, activations: KeptActivations) -> bool:
        """Return whether a segment `holds`, and if so keep its end, so that the next one needs no state of the
        solver's. Raises `StateMissing`."""
        if not self.has_replayed(proved, segment):
            if segment == tasks.first_segment(proved.spec) == 1:  # the task continues a training
                with suppress(*NOT_THERE):
                    self.keep_state(proved, segment, self.inputs_of(proved.id, proved.spec).start())
            start = self.state_before(proved, segment, before_download=activations.close)
            own_runner = self.runner(proved.id, proved.spec, segment)
            is_trainer = segment > 0 and own_runner is self.inputs_of(proved.id, proved.spec).trainer
            runner = activations.borrow_runner() if is_trainer else own_runner
            self._replay_from(proved, segment, start, runner, keeps_end=True)
        return self.holds(proved, segment)

    def roots(self, proved: ProvedTask, segments: Sequence[int]) -> tuple[bytes, ...]:
        """Return the state roots behind the witness of these segments."""
        inner_roots: list[bytes] = []
        for segment in segments:
            inner_roots += self._replay(proved, segment)[:-1]
        return tuple(inner_roots)

    def has_replayed(self, proved: ProvedTask, segment: int) -> bool:
        """Return whether a segment's roots are cached."""
        return self._read_roots(proved, segment) is not None

    def list_checked(self, proved: ProvedTask, audit: Audit) -> tuple[int, ...]:
        """Return the segments that an audit's opened witness covers."""
        return proofs.checked_segments(proved.spec, read_options(self.session, proved.id), audit)

    def has_witness(self, proved: ProvedTask, audit: Audit) -> bool:
        """Return whether the roots behind an audit's opened witness are cached."""
        return all(self.has_replayed(proved, segment) for segment in self.list_checked(proved, audit))

    def _read_roots(self, proved: ProvedTask, segment: int) -> bytes | None:
        return self.result_cache.read(proved.id, roots_note(proved.proof, segment))

    def _state_path(self, proved: ProvedTask, segment: int) -> Path:
        name = checkpoint_name(checkpoint_steps(proved.spec)[segment - 1], proved.proof.checkpoints[segment - 1])
        return self.session.folder / proved.id.hex() / name

    def _replay(self, proved: ProvedTask, segment: int) -> list[bytes]:
        """Return the state roots at a segment's inner steps and at its end, computed once and noted."""
        packed_roots = self._read_roots(proved, segment)
        if packed_roots is None:
            replay_segment = self._prepare_replay(proved, segment, is_spare=False)
            replay_segment()
            packed_roots = self.result_cache.require(proved.id, roots_note(proved.proof, segment))
        return [packed_roots[offset : offset + 32] for offset in range(0, len(packed_roots), 32)]

    def _prepare_replay(self, proved: ProvedTask, segment: int, is_spare: bool) -> Replay:
        """Fetch a segment's start state, and return its replay. Raises `StateMissing`."""
        start = self.state_before(proved, segment)

        def replay_segment() -> bool:
            runner = (self.build_runner if is_spare else self.runner)(proved.id, proved.spec, segment)
            return self._replay_from(proved, segment, start, runner)

        return replay_segment

    def _replay_from(
        self, proved: ProvedTask, segment: int, start: Tensors, runner: ExactRunner, keeps_end: bool = False
    ) -> bool:
        """Replay a segment, keep its ``start`` and its roots, and return whether it holds."""
        job = claim_of(proved.spec, proved.proof.checkpoints, segment).job
        arguments = (runner, job, start, proofs.inner_steps(job.steps))
        end_state = None
        with ThreadPoolExecutor(1, "keeping") as pool:
            # Writing mostly waits for the disk. If it fails, the call below repeats it and reports the error.
            pool.submit(self.keep_state, proved, segment, start)
            if keeps_end:
                end, inner, end_state = self.run(proved.id, replay_forward, *arguments)
            else:
                end, inner = self.run(proved.id, replay_roots, *arguments)
        same = end == proved.proof.checkpoints[segment]
        if same and end_state is not None:  # before the roots, after which a restart does not repeat the segment
            self.keep_state(proved, segment + 1, end_state)
        self.note_roots(proved.id, proved.proof, segment, (*inner, end))
        self.keep_state(proved, segment, start, is_disputed=not same and proved.spec.mode == tasks.EXACT)
        self.session.log.event(
            "segment_replayed", task=proved.id.hex(), segment=segment, steps=job.steps, same=same, root=end.hex()
        )
        return same

    def derive_state(self, proved: ProvedTask, segment: int) -> None:
        """Compute the state before a segment by replaying the one before it, which must hold, and keep that state."""
        job = claim_of(proved.spec, proved.proof.checkpoints, segment - 1).job
        start = self.state_before(proved, segment - 1)
        state = self.run(proved.id, replay, self.runner(proved.id, proved.spec, segment - 1), job, start)
        self.keep_state(proved, segment, state)

    def secure_state(self, proved: ProvedTask, segment: int) -> bool:
        """Fetch and keep the state before a segment, and return whether it was absent. Raises `StateMissing`."""
        if not segment or self._state_path(proved, segment).exists():
            return False
        self.keep_state(proved, segment, self.state_before(proved, segment))
        return True

    def recompute_state(self, proved: ProvedTask, segment: int) -> None:
        """Compute the state before a segment from the nearest available one, and keep it. Raises `StateLost`."""
        key = (proved.id, proved.proof.checkpoints[segment - 1])
        if key in self._irreproducible:
            raise StateLost(segment)
        nearest, state = self._find_earlier_state(proved, segment)
        for earlier in range(nearest, segment):
            try:
                end = recompute_end(
                    self.session,
                    proved.spec,
                    proved.proof,
                    earlier,
                    self.runner(proved.id, proved.spec, earlier),
                    state,
                )
            except ReplayCancelled:  # the next try begins here
                self.keep_state(proved, earlier, state, is_disputed=True)
                raise
            if end is None:
                self._irreproducible.add(key)
                raise StateLost(segment)
            state = end
            with suppress(StateMissing):  # its solver may be back
                state = self.state_before(proved, segment)
                break
        self._state_path(proved, segment).unlink(missing_ok=True)  # if there is one, it is damaged
        self.keep_state(proved, segment, state, is_disputed=True)

    def _find_earlier_state(self, proved: ProvedTask, segment: int) -> tuple[int, Tensors]:
        """Return the last segment before this one whose start is available, and that state."""
        first = tasks.first_segment(proved.spec)
        for earlier in range(segment - 1, first, -1):
            with suppress(StateMissing):
                return earlier, self.state_before(proved, earlier)
        return first, self.state_before(proved, first)

    def reserve_states(self, task_id: bytes, spec: TaskSpec, is_taken: bool = False, least: int = 0) -> None:
        """Reserve the disk for all states that one audit keeps.

        :param least: a lower bound on the audit's number of segments.
        :raises TaskRefused: if they do not fit, unless the audit ``is_taken``.
        """
        states = measure_states(self.session, self.inputs_of(task_id, spec), least)
        self.session.reservations.keep(task_id, states, is_taken)

    def keep_state(self, proved: ProvedTask, segment: int, state: Tensors, is_disputed: bool = False) -> None:
        """Keep the state before a segment until the task is over. Raises `NoRoom`, unless it ``is_disputed`` or
        the job is owed.

        A dispute about the segment, a pass, a witness or a report needs it, and by then the solver may have stopped
        serving it. Frozen weights are not copied.
        """
        if not segment:
            return
        task_inputs = self.inputs_of(proved.id, proved.spec)
        step = checkpoint_steps(proved.spec)[segment - 1]
        root = proved.proof.checkpoints[segment - 1]
        if task_inputs.store.path(step, root).exists():
            return
        roots = hash_tensors({tensor.name: state[tensor.name] for tensor in task_inputs.left_out})
        frozen = {tensor.name: tensor for tensor in task_inputs.left_out if roots[tensor.name] == tensor.root}
        kept = {key: tensor for key, tensor in state.items() if key not in frozen}
        size = sum(tensor.nbytes for tensor in kept.values())
        is_owed = is_disputed or proved.id in self._owed
        self.session.reservations.keep(proved.id, _kept_bytes(task_inputs) + size, is_owed)
        task_inputs.store.save(step, kept | pack_listing(list(frozen.values())), root)

    def note_roots(self, task_id: bytes, proof: Proof, segment: int, roots: Sequence[bytes]) -> None:
        """Cache the state roots of an exact replay, at the inner steps and at the end."""
        self.result_cache.write(task_id, roots_note(proof, segment), b"".join(roots))

    def forget(self, task_ids: set[bytes]) -> None:
        """Drop the cached data of all tasks except these."""
        # Other tasks' jobs add entries meanwhile, so each loop is over a copy.
        for task_id in set(self._task_inputs) - task_ids:
            self._task_inputs.pop(task_id, None)
        for key in list(self._runners):
            if key[0] not in task_ids:
                self._runners.pop(key, None)
        self._owed &= task_ids
        self._irreproducible -= {key for key in list(self._irreproducible) if key[0] not in task_ids}

    def adopt(self, task_inputs: TaskInputs) -> None:
        """Use the inputs of a job that the worker has taken, instead of fetching them again."""
        self._task_inputs[task_inputs.task] = task_inputs
        self._owed.add(task_inputs.task)

    def inputs_of(self, task_id: bytes, spec: TaskSpec) -> TaskInputs:
        """Return a task's programs and data, fetched once."""
        if task_id not in self._task_inputs:
            self._task_inputs[task_id] = fetch_task_inputs(self.session, task_id, spec, is_taken=task_id in self._owed)
            bytes_before_restart = _kept_bytes(self._task_inputs[task_id])
            self.session.reservations.keep(task_id, bytes_before_restart, is_taken=True)
        return self._task_inputs[task_id]

    def runner(self, task_id: bytes, spec: TaskSpec, segment: int) -> StepRunner:
        """Return the runner that replays a segment exactly."""
        key = (task_id, min(segment, 1))  # all training segments share a runner
        if key not in self._runners:
            self._runners[key] = self.runner_of(self.inputs_of(task_id, spec), segment)
        return self._runners[key]

    def build_runner(self, task_id: bytes, spec: TaskSpec, segment: int) -> StepRunner:
        """Return another `runner`, with buffers of its own, which only the caller keeps."""
        without_runners = replace(self.inputs_of(task_id, spec))
        return self.runner_of(without_runners, segment)

    def state_before(
        self, proved: ProvedTask, segment: int, before_download: Callable[[], None] = lambda: None
    ) -> Tensors:
        """Return a segment's verified start state: a registered one, or the task's start for segment 0.

        One past the last segment gives the final state. Raises `StateMissing`.
        """
        task_inputs = self.inputs_of(proved.id, proved.spec)
        if segment == 0:
            return task_inputs.start()
        require_real_proof(self.session, proved.id, proved.proof)
        root = proved.proof.checkpoints[segment - 1]
        try:
            return task_inputs.store.load(checkpoint_steps(proved.spec)[segment - 1], root)
        except (ArtifactError, OSError):
            before_download()
            return fetch_start(self.session, task_inputs, proved.proof, segment)


class ReplayedStates(CheckpointStore):
    """The registered states of a proof, as its auditor has kept them."""

    def __init__(self, replayer: Replayer, proved: ProvedTask) -> None:
        task_inputs = replayer.inputs_of(proved.id, proved.spec)
        super().__init__(task_inputs.folder, task_inputs.layout)
        self._replayer = replayer
        self._proved = proved
        self._steps = checkpoint_steps(proved.spec)

    def roots(self) -> dict[int, bytes]:
        """Return the registered roots by step, whatever is on disk."""
        return dict(zip(self._steps, self._proved.proof.checkpoints, strict=True))

    def load(self, step: int, root: bytes) -> Tensors:
        """Read or fetch a state. Raises `StateMissing`."""
        return self._replayer.state_before(self._proved, self._steps.index(step) + 1)


def _kept_bytes(task_inputs: TaskInputs) -> int:
    return sum(path.stat().st_size for path in task_inputs.folder.glob("*.safetensors"))
