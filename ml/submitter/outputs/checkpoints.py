"""The states within an exact task: downloading them while its solver serves them, and reading them once it has settled.

A solver uploads such a checkpoint on request, and only until its proof settles. One that never arrives is computed on
this machine, which gives the same bits. So is the state after any other step.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from typing import NamedTuple

from solvent.client import Client
from solvent.formats.state_files import StoredState
from solvent.machine.atomic_files import delete_abandoned
from solvent.machine.resources import MAX_THREADS, count_cores
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.privacy.packs import fetch_omitted
from solvent.ml.progress import stage, transferring
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.inputs.start_state import fetch_start
from solvent.ml.submitter.retry import is_transient, log
from solvent.ml.submitter.tasks.private_tasks import readable_blobs
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.partial_checkpoints import PartialCheckpointStore, read_hashed, split_listing
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.hashing import compute_state_root, note_root
from solvent.ml.training.job import JobInputs, run_segment
from solvent.ml.training.local import local_job
from solvent.ml.training.proof import checkpoint_steps, fetch_manifest, state_layout
from solvent.ml.training.tensor_files import file_limit, view_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.transfers import save_state_file
from solvent.ml.training.uncached_files import map_uncached
from solvent.ml.training.weights.mapped_blobs import checked_in
from solvent.reads.proven import read_confirmed
from solvent.runtime import codec
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import proofs
from solvent.runtime.pallets.tasks.programs import check_bytes

COMPUTING = (
    "The network no longer serves the checkpoint after step {step:,}, so {steps:,} steps are computed on this machine. "
    "The final model needs none of them: `solvent task result 0x{task}` fetches it."
)
FALSE_CHECKPOINT = (
    "the proof of task 0x{task} has another checkpoint after step {step:,} than this machine computes. Do not use its "
    "model. Until it settles, `solvent task verify 0x{task}` disputes it; afterwards another `name` trains again"
)
NOT_KEPT = (
    "this machine no longer has the program and the batches of task 0x{task}, so it cannot compute the weights in the "
    "middle of it. Repeat the call without reading them there: nothing is paid twice"
)
PRIVATE_FOLDER = 0o700


class _Verified(NamedTuple):
    """What the check of a downloaded file has shown: the root of its state, and that of each tensor by name."""

    root: bytes
    tensor_roots: tuple[tuple[str, bytes], ...]


class TaskCheckpoints:
    """The checkpoints of a task's current proof, which ends in the state ``final``. Mutable.

    ``bundle`` has the init program with which the task was submitted, unless ``start`` is the state before its steps.
    """

    def __init__(
        self, client: Client, task_id: bytes, bundle: Bundle, final: Tensors, start: Tensors | None = None
    ) -> None:
        task = take_snapshot(client, task_id).task
        self._client = client
        self._task_id = task_id
        self._spec = task.spec
        self._bundle = bundle.matching(final).with_program(task.spec.program)
        self._start = start
        self._replayed_step: int | None = None
        """The step after which the executor has the state, once `replay` has given it one."""
        self._proof: proofs.Proof | None = read_confirmed(
            client, lambda chain: chain.read(proofs.PROOFS, task_id), "the checkpoints"
        )
        """None once the chain has pruned it."""
        # A checkpoint omits only tensors that no step changes, so the final state has them too.
        self._find_frozen = partial(fetch_omitted, client, (), lambda: final)
        layout = state_layout(self._bundle.programs.first)
        # The files of a refuted attempt are never read: the next one has another folder.
        folder = kept_folder() / task_id.hex() / f"attempt-{task.attempt}"
        self._store = PartialCheckpointStore(folder, layout, self._find_frozen)

    def download(self, steps: Collection[int]) -> bool:
        """Download the checkpoints after these steps, and return whether all are here. A failure is also a request."""
        missing = set(steps) - self._store.roots().keys()
        if missing and self._proof is not None:
            with _unless_unavailable():
                blobs = readable_blobs(self._client, self._task_id)
                manifest = fetch_manifest(
                    blobs, self._proof.manifest, self._task_id, self._spec, self._proof.checkpoints
                )
                for stored in manifest.states:
                    if stored.step in missing:
                        self._download_file(stored)
        return self._store.roots().keys() >= set(steps)

    def _download_file(self, stored: StoredState) -> None:
        """Store a checkpoint if it has the root that the proof has for it."""
        blobs = readable_blobs(self._client, self._task_id)
        path = self._store.path(stored.step, stored.root)
        tensor_roots: dict[str, bytes] = {}

        def verify(content: bytes | memoryview) -> None:
            # The omitted tensors are found, and checked, when the checkpoint is read.
            _, roots = read_hashed(content, stored.root, lambda _: {}, self._store.layout)
            tensor_roots.update(roots)

        delete_abandoned(path)
        with _unless_unavailable(), transferring("downloading a checkpoint"):
            save_state_file(blobs, stored.blob, path, file_limit(self._store.layout), verify)
            checked_in(path).add(_Verified(stored.root, tuple(tensor_roots.items())))

    def read(self, step: int) -> Tensors:
        """Return the state after a step. Raises `NoResult` if it has to be computed, and the proof has another."""
        self.download([step])
        return self._load(step) or self._compute(step)

    @property
    def first_step(self) -> int:
        """The number of the schedule's steps before the task."""
        return self._spec.first_step

    @property
    def last_step(self) -> int:
        """The number of the schedule's steps at the task's end."""
        return self._spec.first_step + self._spec.steps

    def replay(self, step: int) -> Tensors:
        """Compute the state after any step, from the nearest checkpoint or the state that the last call computed.

        The arrays are valid until the next call. Raises `NoResult` if the proof has another state after that step.
        """
        executor = self._executor
        if self._replayed_step is None or self._replayed_step > step:
            self._replay_from(*self._find_start(step + 1))
        assert self._replayed_step is not None
        inputs = self._replay_inputs
        checkpoint_step = max(earlier for earlier in checkpoint_steps(self._spec) if earlier <= step)
        first_step = self._replayed_step
        with stage("replaying for a hook", step - first_step, "steps") as advance:
            while self._replayed_step < step:
                number = self._replayed_step
                # The first download only asks the solver to upload. It is tried again after 1, 2, 4, ... steps.
                is_download_due = (number - first_step).bit_count() <= 1
                if is_download_due and checkpoint_step > number + 1 and self._skip_to(checkpoint_step):
                    continue
                executor.advance(inputs.job, number, inputs.batch(number), inputs.scalars(number))
                self._replayed_step = number + 1
                advance(self._replayed_step - first_step)

        state = executor.view_state()
        if step == checkpoint_step and self._has_other_root(step, compute_state_root(state)):
            raise NoResult(FALSE_CHECKPOINT.format(task=self._task_id.hex(), step=step))
        return state

    @cached_property
    def _executor(self) -> StepExecutor:
        bundle = self._bundle
        if (bundle.program_root, bundle.record.data_root) != (self._spec.program, self._spec.data.root):
            raise NoResult(NOT_KEPT.format(task=self._task_id.hex()))
        return StepExecutor(bundle.programs, min(count_cores(), MAX_THREADS))

    @cached_property
    def _replay_inputs(self) -> JobInputs:
        return self._build_inputs(self._spec.first_step)

    def _replay_from(self, step: int, state: Tensors) -> None:
        self._executor.load(state)
        self._replayed_step = step

    def _skip_to(self, step: int) -> bool:
        """Continue the replay from a checkpoint, and return whether that could be had."""
        was_here = step in self._store.roots()
        self.download([step])
        state = self._load(step)
        if state is None:
            return False
        self._replay_from(step, state)
        if not was_here:  # a hook that reads often would fill the disk
            self._store.path(step, self._store.roots()[step]).unlink()
        return True

    def _load(self, step: int) -> Tensors | None:
        """Return a checkpoint that is on this machine and matches the proof. Any other is deleted."""
        root = self._store.roots().get(step)
        if root is None:
            return None
        if not self._has_other_root(step, root):
            with suppress(ArtifactError):
                return self._load_file(step, root)
        self._store.path(step, root).unlink()
        return None

    def _load_file(self, step: int, root: bytes) -> Tensors:
        """Load a checkpoint's file. One that this process has downloaded is not hashed again, unless it has changed."""
        path = self._store.path(step, root)
        checks = [check for check in checked_in(path) if isinstance(check, _Verified) and check.root == root]
        if not checks:
            return self._store.load(step, root)
        tensor_roots = dict(checks[0].tensor_roots)
        mapped, left_out = split_listing(view_tensors(map_uncached(path)))
        own = {name: note_root(array, tensor_roots[name]) for name, array in mapped.items()}
        frozen = self._find_frozen(left_out) if left_out else {}
        return dict(sorted((own | frozen).items()))

    def _has_other_root(self, step: int, root: bytes) -> bool:
        """Return whether the chain still has the proof, and that has another root after a step."""
        return self._proof is not None and root != self._proof.checkpoints[checkpoint_steps(self._spec).index(step)]

    def _compute(self, step: int) -> Tensors:
        """Train up to a step from the latest earlier checkpoint that is here, and keep the result."""
        first_step, state = self._find_start(step)
        steps = step - first_step
        log(COMPUTING.format(step=step, steps=steps, task=self._task_id.hex()))
        executor = StepExecutor(self._bundle.programs)
        with stage("computing a checkpoint", steps, "steps") as advance:
            inputs = self._build_inputs(first_step)
            state = run_segment(executor, inputs, state, lambda done, _: advance(done + 1 - first_step), steps)

        root = compute_state_root(state)
        if self._has_other_root(step, root):
            raise NoResult(
                f"task 0x{self._task_id.hex()} has settled, but its checkpoint after step {step:,} is not what this "
                "machine computes. Do not use its model; another `name` trains again"
            )
        self._store.folder.mkdir(PRIVATE_FOLDER, parents=True, exist_ok=True)
        self._store.save(step, state, root)
        return state

    def _find_start(self, step: int) -> tuple[int, Tensors]:
        """Return the latest state before a step that needs no training, with its own step."""
        earlier_steps = [earlier for earlier in self._store.roots() if earlier < step]
        for earlier in reversed(earlier_steps):
            state = self._load(earlier)
            if state is not None:
                return earlier, state
        if self._start is not None:
            return self._spec.first_step, self._start
        state = fetch_start(self._client, self._bundle, self._spec)
        if self._spec.init_program:
            inputs = self._build_inputs(0)
            initializer = Executor(check_bytes(self._bundle.record.init))
            state = initializer.run_step(state, inputs.job, 0, {}, inputs.scalars(0)).state
        return self._spec.first_step, state

    def _build_inputs(self, first_step: int) -> JobInputs:
        job, inputs = local_job(self._bundle, self._bundle.programs, self._spec.seed)
        job = codec.replace(job, first_step=first_step, data=self._spec.data)
        return JobInputs(job, inputs.arrays, inputs.table)


def delete_checkpoint(task_id: bytes, step: int) -> None:
    """Delete what is kept of the state after one of a task's steps, from whichever attempt."""
    for folder in (kept_folder() / task_id.hex()).glob("attempt-*"):
        store = CheckpointStore(folder, layout={})
        root = store.roots().get(step)
        if root is not None:
            store.path(step, root).unlink(missing_ok=True)


@contextmanager
def _unless_unavailable() -> Iterator[None]:
    """Skip the rest of this block if a blob is missing or wrong. A node that is busy or down still raises."""
    try:
        yield
    except SolventError as error:
        if is_transient(error):
            raise
