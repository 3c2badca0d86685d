"""`LocalBackend`: a call of `solvent.train` on this machine, as one task.

The digest of a run's inputs and seed identifies it, so no earlier call has to be recognised.
"""

from __future__ import annotations

import secrets
from bisect import bisect_right
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from solvent.certificates.records import verify_evidence
from solvent.formats.model_format import PLAIN, ModelFormat
from solvent.ml.backend.call import Call
from solvent.ml.backend.folders.format_changes import compare_formats
from solvent.ml.backend.inputs.embedded_tensors import require_no_rows
from solvent.ml.backend.inputs.intervals import cheapest_interval, limit_interval
from solvent.ml.backend.inputs.start_state import FRESH, Start, fit_to_state, require_same_map
from solvent.ml.backend.objects.digests import digest_weight_roots
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_roots, read_optimizer_state
from solvent.ml.backend.objects.origin import Origin, StateDigests, remember_advanced, was_trained_by_this_process
from solvent.ml.backend.objects.seeds import FIRST_CALL, TASK_SEEDS, RecordingSeed, derive_script_seed, find_user_seed
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.training import (
    Backend,
    Checkpoint,
    CompiledTraining,
    Identified,
    Missing,
    Result,
    Resumed,
    Script,
)
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.local.folders import LocalResult, require_room_after, write_local_folder
from solvent.ml.local.held_results import STATE_FILE, HeldResult, Workspace, move_to_disk, remember_held
from solvent.ml.local.run import DIGEST, LocalRun, show_digest
from solvent.ml.local.saved_states import states_folder
from solvent.ml.local.stored_runs import STOP_SUFFIX, Stop, name_stop, read_stop, reopen_run
from solvent.ml.local.training import LocalTraining
from solvent.ml.progress import stage
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.tensors import layout_of
from solvent.runtime import codec
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.text.terminal import print_line

UNSEEDED = (
    "The script sets no seed, so each run trains another model, and an interrupted one starts again. Call "
    "torch.manual_seed before building the model."
)
OTHER_WEIGHTS = (
    "An earlier run had this program, data and seed, but other first weights, so it is not resumed. If the script "
    "draws them, such as a new head or adapter, set the seed before building the model."
)
EARLIER_UPDATE = (
    "The model has the weights after {kept:,} of {total:,} updates, and the digest is of those. The trainer chose them "
    "in PyTorch, so with other callbacks or held-out rows, or on another CPU, it may choose others."
)
NOT_FROM_RUN = "no local run has its weights: a callback has changed them, or they are a checkpoint's"
CONTINUED_RUN = "The checkpoint is from an earlier run on this machine. This call adds a task to that run's lineage."
NEW_RUN = (
    "No run that is saved on this machine has the checkpoint's state, so a new run starts from it. A replay will begin "
    "there, and the digest will not be that of an uninterrupted run."
)


class LocalBackend(Backend):
    """Trains on a ``device`` of this machine. Mutable.

    :param workspace: has the call's folder.
    :param held: the result of an earlier call that the model has at the start.
    :param checkpoint_interval: the interval that the user has asked for.
    """

    def __init__(
        self, call: Call, device: str, workspace: Workspace, held: HeldResult | None, checkpoint_interval: int | None
    ) -> None:
        self.call = call
        self._device = device
        self._workspace = workspace
        self._held = held
        self._checkpoint_interval = checkpoint_interval
        self._run: LocalRun | None = None
        self._training: LocalTraining | None = None
        self._find_start()

    def _find_start(self) -> None:
        """Set the call's origin and seed."""
        call, held = self.call, self._held
        held_tasks = (held.lineage[-1].task.id,) if held else ()
        weights = held.digests.weights if held else ""
        call.origin = Origin(weights, held_tasks, is_trained=was_trained_by_this_process(call.model))
        self._user_seed = find_user_seed(call.requested_seed, call.own_seed)
        start_weights = call.start_digest if call.trains_further else FIRST_CALL
        call.seed = RecordingSeed.choose(call.model, start_weights, self._user_seed)

    # -- A trainer's checkpoint ----------------------------------------------------------------------------------------

    def prepare_resume(self, script: Script, checkpoint: Path | None) -> None:
        """Create the run that the script has without its checkpoint, if an earlier call may have saved from it."""
        if self._user_seed is None or not any(states_folder().glob(f"*/*{STOP_SUFFIX}")):
            return
        with suppress(SolventError):  # the rest of the training may still be supported
            objects = script.describe()
            self._create_run(objects, script.compile(objects))

    def note_checkpoint(self) -> None:
        self.call = replace(self.call, has_checkpoint=True)
        self._find_start()
        self.call.origin = replace(self.call.origin, tasks=())

    def resume(self, script: Script, checkpoint: Checkpoint) -> Resumed | None:
        call, loop, run = self.call, checkpoint.loop, self._run
        checkpoint.load_optimizer()
        call.carried = read_optimizer_state(unwrap(call.model), loop.optimizer)
        weights = digest_weight_roots(call.model)
        stop = self._find_stop(weights)
        if run is not None and stop is not None and stop.optimizer == digest_optimizer_roots(call.carried):
            updates_left = len(run.bundle.update_ends) - stop.updates
            # The run has its own batches and program, so this recording only prepares the replay.
            objects = script.describe() if updates_left else None
            if objects is not None and loop.stops[-1] == updates_left:
                self._validate_folder()
                self._training = LocalTraining(call, run, self._ancestors, stop.updates)
                return Resumed(self._training, objects)

        held = self._held if self._held and self._held.digests.weights == weights else self._recall(weights)
        if held is not None:
            self._held = held
            self._find_start()
        print_line(NEW_RUN if held is None else CONTINUED_RUN)
        return None

    def _recall(self, weights: str) -> HeldResult | None:
        """Return the result of any run whose trainer has saved the weights with a digest, and make that the run."""
        for path in sorted(states_folder().glob(f"*/{name_stop(weights)}")):
            with suppress(SolventError, OSError):  # the cache has been pruned
                if stop := read_stop(path.parent, weights):
                    self._run, ancestors, is_private = reopen_run(path.parent, self._device, self._workspace)
                    return self._finish_run(weights, stop, ancestors, is_private)
        return None

    def _find_stop(self, weights: str) -> Stop | None:
        """Return where the run had the weights with a digest, if this call or an interrupted one has loaded them."""
        if self._training is not None and weights in self._training.stops:
            return self._training.stops[weights]
        return read_stop(self._run.saved.folder, weights) if self._run and self._run.saved else None

    # -- The earlier call's result ------------------------------------------------------------------------------------

    def find_base(self, with_optimizer: bool) -> bytes | None:
        held, call = self._held, self.call
        if with_optimizer and (held is None or held.digests.optimizer != digest_optimizer_roots(call.carried)):
            return None
        return call.origin.task

    def fit_continuation(self, bundle: Bundle, start: Start) -> tuple[Bundle, bytes] | None:
        assert self._held is not None
        lineage = self._held.lineage
        fixing = next(result for result in reversed(lineage) if result.task.spec.init_program)
        if bundle.model_format != PLAIN and compare_formats(fixing.bundle.model_format, bundle.model_format):
            return None
        return _fit(bundle, start, self._held), lineage[-1].task.spec.program

    @property
    def _ancestors(self) -> tuple[LocalResult, ...]:
        """The tasks that the run continues."""
        return self._held.lineage if self._held and self._run and self._run.spec.base else ()

    @property
    def _held_tasks(self) -> tuple[bytes, ...]:
        return tuple(result.task.id for result in self._held.lineage) if self._held else ()

    # -- Opening a run ------------------------------------------------------------------------------------------------

    def identify(self, script: Script) -> Identified:
        objects = script.describe()
        self._refuse_foreign_folder(objects)
        compiled = script.compile(objects)
        return Identified(objects, compiled.bundle, is_committed=False, open=partial(self._open, objects, compiled))

    def _refuse_foreign_folder(self, objects: UserObjects) -> None:
        """Before the slow comparison: raise as `_open`, if no task in ``certify`` can be this training."""
        call = self.call
        is_first_call = not (
            self._held or call.has_checkpoint or call.origin.is_trained or objects.trainer.optimizer.state
        )
        if not is_first_call or not objects.config.compare or not (lineage := self._read_folder_lineage()):
            return
        try:
            bundle = objects.compile_quietly(self._workspace.make_folder())
        except SolventError:  # the real compilation reports it
            return
        is_final = objects.config.fix_numbers is None  # or the comparison may lead to another program
        inputs = {(form.program_root, bundle.record.data_root) for form in bundle.forms}
        scalars_root = tensor_root(bundle.scalars)
        possible = [
            task_id
            for task_id, spec in lineage.items()
            if spec.scalars_root == scalars_root and (not is_final or (spec.program, spec.data.root) in inputs)
        ]
        call.certified.validate_owner(possible, call.origin, call.advances)

    def _open(self, objects: UserObjects, compiled: CompiledTraining) -> LocalTraining:
        """Return a new training. Raises `InvalidRequest` if ``certify`` holds another."""
        run = self._create_run(objects, compiled)
        self._validate_folder()
        self.call.announce_continuation()
        self.call.certified.announce_replacement(self._list_own_tasks())
        if self._user_seed is None:
            print_line(UNSEEDED)
        elif run.saved and not run.saved.files and run.saved.has_sibling:
            print_line(OTHER_WEIGHTS)
        self._training = LocalTraining(self.call, run, self._ancestors)
        return self._training

    def _create_run(self, objects: UserObjects, compiled: CompiledTraining) -> LocalRun:
        bundle = compiled.bundle
        base = None
        if compiled.start != FRESH:
            assert self._held is not None
            bundle = _fit(bundle, compiled.start, self._held)
            base = (self._held.lineage[-1].task, self._held.state)
        steps = bundle.record.steps
        interval = limit_interval(self._checkpoint_interval or cheapest_interval(bundle, steps), steps)
        seed = self._choose_seed(objects, compiled)
        # No later run has a random seed again, but a trainer may return to its best checkpoint.
        resumes = self._user_seed is not None or self.call.is_trainer
        self._run = LocalRun(bundle, seed, interval, device=self._device, base=base, resumes=resumes)
        return self._run

    def _choose_seed(self, objects: UserObjects, compiled: CompiledTraining) -> int:
        """Return the seed that the call's task would have on a chain."""
        call = self.call
        if call.requested_seed is not None:
            return call.requested_seed
        if self._user_seed is None:
            return secrets.randbelow(TASK_SEEDS)
        origin = f"{call.start_digest} {compiled.optimizer_digest}" if call.continues_training else FIRST_CALL
        return derive_script_seed(objects, self._user_seed, origin)

    def _validate_folder(self) -> None:
        call = self.call
        start = replace(call.origin, tasks=self._held_tasks)
        call.certified.validate_owner(self._list_own_tasks(), start, call.advances)
        if call.certified.path is not None and self._run is not None:
            require_room_after(self._ancestors, self._run.bundle)
            for bundle in (*(result.bundle for result in self._ancestors), self._run.bundle):
                require_no_rows(bundle, call.is_private, call.certified.include_data)

    def _list_own_tasks(self) -> list[bytes]:
        """Return the tasks in the folder ``certify`` that are this run, wherever they have stopped."""
        assert self._run is not None
        own = self._run.spec
        length = {"steps": own.steps, "checkpoint_interval": own.checkpoint_interval}
        lineage = self._read_folder_lineage()
        return [task_id for task_id, spec in lineage.items() if codec.replace(spec, **length) == own]

    def _read_folder_lineage(self) -> dict[bytes, TaskSpec]:
        """Return the tasks in the folder ``certify``; none if its evidence is damaged."""
        path = self.call.certified.path
        earlier = EarlierResult.read(path) if path else None
        if earlier is not None and earlier.evidence is not None:
            with suppress(SolventError):
                return {task_id: task.spec for task_id, task in verify_evidence(earlier.evidence).lineage.items()}
        return {}

    # -- The end ------------------------------------------------------------------------------------------------------

    def finish(self) -> None:
        remember_advanced(self.call.model)

    def find_result(self) -> Result | Missing:
        held = self._hold_result()
        if held is None:
            return Missing(NOT_FROM_RUN, f"The model has no digest, since {NOT_FROM_RUN}.")
        assert self._run is not None
        if self.call.certified.path is not None and self._training is None:  # the checkpoint was at the end
            self._validate_folder()
        return _Result(self._run, held, self._held_tasks)

    def _hold_result(self) -> HeldResult | None:
        """Find and remember the task whose weights the model ends with. A trainer may have gone back to its best."""
        with stage("identifying the weights"):
            weights = digest_weight_roots(self.call.model)
        stop = self._find_stop(weights)
        if self._run is None or stop is None:
            held = self._recall(weights)  # the checkpoint of an earlier run is the last or the best
        else:
            held = self._finish_run(weights, stop, self._ancestors, self.call.is_private)
            has_saved = self._training is not None and self._training.has_saved
            if self._user_seed is None and self._run.saved and not has_saved:
                self._run.saved.delete_all()
        if held is None:
            return None
        remember_held(self.call.model, held)
        if self._held is not None:
            with suppress(OSError):
                (self._held.lineage[-1].bundle.folder / STATE_FILE).unlink()
        return held

    def _finish_run(self, weights: str, stop: Stop, ancestors: Sequence[LocalResult], is_private: bool) -> HeldResult:
        assert self._run is not None
        with self._run.showing_progress():
            result, state = self._run.finish(self._run.bundle.update_ends[stop.updates - 1], is_private)
        digests = StateDigests(weights, stop.optimizer)
        return HeldResult((*ancestors, result), move_to_disk(state, result.bundle.folder), digests, self._workspace)


def _fit(bundle: Bundle, start: Start, held: HeldResult) -> Bundle:
    """Return the bundle with the init program that starts from a held result. Raises `IncompatibleStart`."""
    base = held.lineage[-1].task
    require_same_map(bundle, base.id, base.spec)
    if start.continues is not None:
        bundle = bundle.with_program(base.spec.program)
    return fit_to_state(bundle, start, layout_of(held.state), "the result of the call before")


class _Result(Result):
    def __init__(self, run: LocalRun, held: HeldResult, predecessors: Sequence[bytes]) -> None:
        self.predecessors = predecessors
        self._run = run
        self._held = held
        self._task, self._bundle = held.lineage[-1]

    def write(self, folder: Path, include_data: bool, discards_earlier: bool) -> None:
        held = self._held
        loss = self._run.metrics_of(self._task.spec.steps)["loss"].item()
        write_local_folder(held.lineage, held.state, folder, include_data, discards_earlier, print_line, loss)

    def read_format(self, names: list[str]) -> ModelFormat:
        return self._bundle.model_format

    def describe(self) -> list[str]:
        digest = DIGEST.format(digest=show_digest(self._task.final_root))
        if self._task.spec.steps == self._bundle.record.steps:
            return [digest]
        update_ends = self._bundle.update_ends
        kept = bisect_right(update_ends, self._task.spec.steps)
        return [EARLIER_UPDATE.format(kept=kept, total=len(update_ends)), digest]
