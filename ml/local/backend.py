"""`LocalCall`: a call of `solvent.train` that runs on this machine, as one task."""

from __future__ import annotations

import hashlib
import json
import secrets
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path

import torch
from torch import nn
from torch.optim import Optimizer

from solvent.certificates.records import verify_evidence
from solvent.formats.model_format import PLAIN
from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.inputs.embedded_tensors import require_no_rows
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_roots, read_optimizer_state
from solvent.ml.backend.objects.user_objects import UserObjects, digest_weight_roots
from solvent.ml.capture.model_folder.companions import find_processor
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.local.folders import LocalResult, write_local_folder
from solvent.ml.local.held_results import STATE_FILE, HeldResult, Workspace, find_held, move_to_disk, remember_held
from solvent.ml.local.run import DIGEST, LocalRun, show_digest
from solvent.ml.local.saved_states import states_folder
from solvent.ml.local.stored_runs import reopen_run, store_run
from solvent.ml.progress import stage
from solvent.ml.submitter.accounting.task_names import read_record
from solvent.ml.submitter.engine.cache_limit import prune_weights, read_limit
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.inputs.continued_format import compare_formats
from solvent.ml.submitter.inputs.start_state import FRESH, Start, fit_to_state, require_same_map
from solvent.ml.submitter.pricing.task_terms import cheapest_interval, usable_interval
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.train_call.call import Call
from solvent.ml.submitter.train_call.model_origin import (
    Origin,
    RecordingSeed,
    StateDigests,
    remember_advanced,
    was_trained_by_this_process,
)
from solvent.ml.submitter.train_call.reuse.fingerprint import FIRST_CALL
from solvent.ml.submitter.train_call.reuse.seeds import TASK_SEEDS, derive_script_seed, find_user_seed
from solvent.ml.train.compilation import CompiledTraining, compile_training
from solvent.ml.train.unsaved_changes import describe_unsaved_changes
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.saved_models.model_folder import explain_unfixed_files
from solvent.ml.training.saved_models.suggestion import describe_verification
from solvent.ml.training.tensors import layout_of
from solvent.runtime import codec
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.text.terminal import print_line

UNSEEDED = (
    "The script sets no seed, so each run trains another model, and an interrupted one starts again. Call "
    "torch.manual_seed before building the model."
)
OTHER_WEIGHTS = (
    "An earlier run had this program, data and seed, but other first weights, so it is not resumed. If the script "
    "draws them, such as a new head or adapter, set the seed before building the model."
)
TRAINED_LOCALLY = "The model is trained and loaded, after {updates:,} updates on this machine"
EARLIER_UPDATE = (
    "The model has the weights after {kept:,} of {total:,} updates, and the digest is of those. The trainer chose them "
    "in PyTorch, so with other callbacks or held-out rows, or on another CPU, it may choose others."
)
NOT_FROM_RUN = "no local run has its weights: a callback has changed them, or they are a checkpoint's"
STOP_SUFFIX = ".json"


@dataclass(frozen=True)
class Stop:
    """A state of a run that was loaded: the number of its ``updates``, and the digest of the ``optimizer``."""

    updates: int
    optimizer: str


@dataclass(kw_only=True)
class LocalCall(Call):
    """A call that trains on a ``device`` of this machine. Mutable."""

    device: str
    workspace: Workspace
    """Has the call's folder."""
    held: HeldResult | None
    """The result of an earlier call that the model has at the start."""
    run: LocalRun | None = field(init=False, default=None)
    earlier_updates: int = field(init=False, default=0)
    """The updates of the run before the checkpoint that a trainer resumes from."""
    _stops: dict[str, Stop] = field(init=False, default_factory=dict)
    """By the digest of the model's weights there."""
    _user_seed: int | None = field(init=False)
    _has_saved: bool = field(init=False, default=False)
    """Whether the trainer has saved a checkpoint of the run."""

    def __post_init__(self) -> None:
        held_tasks = (self.held.lineage[-1].task.id,) if self.held else ()
        weights = self.held.digests.weights if self.held else ""
        self.origin = Origin(weights, held_tasks, is_trained=was_trained_by_this_process(self.model))
        self.trains_further = self.advances and (self.origin.is_trained or self.has_checkpoint)
        self._user_seed = find_user_seed(self.request, self.own_seed)
        start_weights = self.start_digest if self.trains_further else FIRST_CALL
        # Without a seed, `RecordingSeed` would take that of a paid run.
        first_seed = torch.initial_seed() if self._user_seed is None else self._user_seed
        self.seed = RecordingSeed.choose(self.model, start_weights, None, first_seed)

    # -- A trainer's checkpoint ----------------------------------------------------------------------------------------

    def open_interrupted_run(self, describe: Callable[[], UserObjects]) -> None:
        """Open the run that the script has without its checkpoint, if an earlier call may have saved from it."""
        if self._user_seed is None or not any(states_folder().glob(f"*/*{STOP_SUFFIX}")):
            return
        with suppress(SolventError):  # the rest of the training may still be supported
            objects = describe()
            self._create_run(objects, compile_training(self, objects))

    def note_checkpoint(self) -> None:
        """Start from the weights of a checkpoint, which the model has just got."""
        self.has_checkpoint = True
        vars(self).pop("start_digest", None)
        self.__post_init__()
        self.origin = replace(self.origin, tasks=())

    def count_updates_after_checkpoint(self, optimizer: Optimizer) -> int:
        """Return how many updates the run has left, if the model and the optimizer hold a state of it; else 0."""
        self.carried = read_optimizer_state(unwrap(self.model), optimizer)
        stop = self._find_stop(digest_weight_roots(self.model)) if self.run else None
        if self.run is None or stop is None or stop.optimizer != digest_optimizer_roots(self.carried):
            return 0
        return len(self.run.bundle.update_ends) - stop.updates

    def resume(self, updates_left: int) -> LocalRun:
        """Return the run, of which this call makes the last updates. Raises as `open_run`."""
        assert self.run is not None
        self._validate_folder()
        self.earlier_updates = len(self.run.bundle.update_ends) - updates_left
        return self.run

    def continue_lineage(self) -> bool:
        """Start from the result of the run that wrote the loaded checkpoint. Return whether this machine has that."""
        weights = digest_weight_roots(self.model)
        held = self.held if self.held and self.held.digests.weights == weights else self._recall(weights)
        if held is None:
            return False
        self.held = held
        self.__post_init__()
        return True

    def _recall(self, weights: str) -> HeldResult | None:
        """Return the result of any run whose trainer has saved the weights with a digest, and make that the run."""
        for path in sorted(states_folder().glob(f"*/{_name_stop(weights)}")):
            with suppress(SolventError, OSError):  # the cache has been pruned
                if stop := read_record(path, Stop):
                    self.run, ancestors, is_private = reopen_run(path.parent, self.device, self.workspace)
                    return self._finish_run(weights, stop, ancestors, is_private)
        return None

    # -- The earlier call's result ------------------------------------------------------------------------------------

    def find_task_with_weights(self) -> bytes | None:
        return self.origin.task

    def find_task_with_state(self) -> bytes | None:
        if self.held is None or not self.advances:
            return None
        return self.origin.task if self.held.digests.optimizer == digest_optimizer_roots(self.carried) else None

    def read_program(self, base_id: bytes) -> bytes:
        assert self.held is not None
        return self.held.lineage[-1].task.spec.program

    def list_outdated_files(self, bundle: Bundle, base_id: bytes) -> list[str]:
        assert self.held is not None
        own = bundle.model_format
        fixing = next(result for result in reversed(self.held.lineage) if result.task.spec.init_program)
        return [] if own == PLAIN else compare_formats(fixing.bundle.model_format, own)

    def fit(self, bundle: Bundle, start: Start) -> Bundle:
        assert self.held is not None
        base = self.held.lineage[-1].task
        require_same_map(bundle, base.id, base.spec)
        if start.continues is not None:
            bundle = bundle.with_program(base.spec.program)
        return fit_to_state(bundle, start, layout_of(self.held.state), "the result of the call before")

    # -- Running ------------------------------------------------------------------------------------------------------

    def refuse_foreign_folder(self, objects: UserObjects) -> None:
        """Before the slow comparison: raise as `open_run`, if no task in ``certify`` can be this training."""
        is_first_call = not (
            self.held or self.has_checkpoint or self.origin.is_trained or objects.trainer.optimizer.state
        )
        if not is_first_call or not objects.config.compare or not (lineage := self._read_folder_lineage()):
            return
        try:
            bundle = objects.compile_quietly(self.workspace.make_folder())
        except SolventError:  # the real compilation reports it
            return
        is_final = objects.config.fix_numbers is None  # or the comparison may lead to another program
        inputs = {(check_bytes(form.record.train).root, bundle.record.data_root) for form in bundle.forms}
        scalars_root = tensor_root(bundle.scalars)
        possible = [
            task_id
            for task_id, spec in lineage.items()
            if spec.scalars_root == scalars_root and (not is_final or (spec.program, spec.data.root) in inputs)
        ]
        self.certified.validate_owner(possible, self.origin, self.advances)

    def open_run(self, objects: UserObjects, compiled: CompiledTraining) -> LocalRun:
        """Return a run that has trained nothing yet. Raises `InvalidRequest` if ``certify`` holds another training."""
        run = self._create_run(objects, compiled)
        self._validate_folder()
        self.announce_continuation()
        self.certified.announce_replacement(self._list_own_tasks())
        if self._user_seed is None:
            print_line(UNSEEDED)
        elif run.saved and not run.saved.files and run.saved.has_sibling:
            print_line(OTHER_WEIGHTS)
        return run

    def _create_run(self, objects: UserObjects, compiled: CompiledTraining) -> LocalRun:
        bundle = compiled.bundle
        base = None
        if compiled.start != FRESH:
            assert self.held is not None
            bundle = self.fit(bundle, compiled.start)
            base = (self.held.lineage[-1].task, self.held.state)
        steps = bundle.record.steps
        interval = usable_interval(self.request, cheapest_interval(bundle, steps), steps)
        seed = self._choose_seed(objects, compiled)
        # No later run has a random seed again, but a trainer may return to its best checkpoint.
        resumes = self._user_seed is not None or self.is_trainer
        self.run = LocalRun(bundle, seed, interval, device=self.device, base=base, resumes=resumes)
        return self.run

    def _choose_seed(self, objects: UserObjects, compiled: CompiledTraining) -> int:
        """Return the seed that the call's task would have on a chain."""
        if self.request.seed is not None:
            return self.request.seed
        if self._user_seed is None:
            return secrets.randbelow(TASK_SEEDS)
        origin = f"{self.start_digest} {compiled.optimizer_digest}" if self.continues_training else FIRST_CALL
        return derive_script_seed(objects, self._user_seed, origin)

    def _validate_folder(self) -> None:
        start = replace(self.origin, tasks=tuple(result.task.id for result in (self.held.lineage if self.held else ())))
        self.certified.validate_owner(self._list_own_tasks(), start, self.advances)
        if self.certified.path is not None and self.run is not None:
            earlier = [result.bundle for result in self.held.lineage] if self.held and self.run.spec.base else []
            for bundle in (*earlier, self.run.bundle):
                require_no_rows(bundle, bool(self.request.readers), self.certified.include_data)

    def _list_own_tasks(self) -> list[bytes]:
        """Return the tasks in the folder ``certify`` that are this run, wherever they have stopped."""
        assert self.run is not None
        own = self.run.spec
        length = {"steps": own.steps, "checkpoint_interval": own.checkpoint_interval}
        lineage = self._read_folder_lineage()
        return [task_id for task_id, spec in lineage.items() if codec.replace(spec, **length) == own]

    def _read_folder_lineage(self) -> dict[bytes, TaskSpec]:
        """Return the tasks in the folder ``certify``; none if its evidence is damaged."""
        earlier = EarlierResult.read(self.certified.path) if self.certified.path else None
        if earlier is not None and earlier.evidence is not None:
            with suppress(SolventError):
                return {task_id: task.spec for task_id, task in verify_evidence(earlier.evidence).lineage.items()}
        return {}

    def count_steps(self, updates: int) -> int:
        """Return the steps of the run up to the end of an update of this call."""
        assert self.run is not None
        done = self.earlier_updates + updates
        return self.run.bundle.update_ends[done - 1] if done else 0

    @stage("loading the weights")
    def load(self, trained: Trained, optimizer: Optimizer, updates: int) -> None:
        """Load the state after ``updates`` of this call into the model and, if the call advances, the optimizer."""
        roots, optimizer_digest = self._load_state(trained, optimizer, updates)
        self._stops[digest_weight_roots(self.model, roots)] = Stop(self.earlier_updates + updates, optimizer_digest)

    def note_saving(self, updates: int, checkpoint: Path) -> None:
        """Let a later call resume this run from a checkpoint that the trainer saves after an update of this call."""
        assert self.run is not None
        self.run.keep(self.count_steps(updates), checkpoint)
        self._has_saved = True
        for weights, stop in self._stops.items():
            if stop.updates == self.earlier_updates + updates and (path := self._locate_stop(weights)):
                with suppress(OSError):  # `keep` has warned
                    write_atomically(path, json.dumps(asdict(stop)).encode())
                    store_run(self.run, self._ancestors, is_private=bool(self.request.readers))

    @property
    def _ancestors(self) -> tuple[LocalResult, ...]:
        """The tasks that the run continues."""
        return self.held.lineage if self.held and self.run and self.run.spec.base else ()

    def _find_stop(self, weights: str) -> Stop | None:
        """Return where the run had the weights with a digest, if this call or an interrupted one has loaded them."""
        if weights in self._stops:
            return self._stops[weights]
        path = self._locate_stop(weights)
        return read_record(path, Stop) if path else None

    def _locate_stop(self, weights: str) -> Path | None:
        if self.run is None or self.run.saved is None:
            return None
        return self.run.saved.folder / _name_stop(weights)

    # -- The end ------------------------------------------------------------------------------------------------------

    def finish(self) -> None:
        remember_advanced(self.model)

    def certify(self) -> None:
        """Write the certified folder, if the user named one, and print the digest.

        :raises NoResult: if the folder cannot be written.
        """
        path = self.certified.path
        held = self._hold_result()
        if held is None:
            if path is not None:
                raise NoResult(f"the model is loaded, but {path} was not written, since {NOT_FROM_RUN}")
            print_line(f"The model has no digest, since {NOT_FROM_RUN}.")
            return
        if path is not None:
            if not self._stops:  # the checkpoint was at the end, so nothing has checked the folder
                self._validate_folder()
            self._write_folder(held, path)
        task, bundle = held.lineage[-1]
        if task.spec.steps < bundle.record.steps:
            kept = bisect_right(bundle.update_ends, task.spec.steps)
            print_line(EARLIER_UPDATE.format(kept=kept, total=len(bundle.update_ends)))
        print_line(DIGEST.format(digest=show_digest(task.final_root)))

    def _hold_result(self) -> HeldResult | None:
        """Find and remember the task whose weights the model ends with. A trainer may have gone back to its best."""
        with stage("identifying the weights"):
            weights = digest_weight_roots(self.model)
        stop = self._find_stop(weights)
        if self.run is None or stop is None:
            held = self._recall(weights)  # the checkpoint of an earlier run is the last or the best
        else:
            held = self._finish_run(weights, stop, self._ancestors, is_private=bool(self.request.readers))
            if self._user_seed is None and self.run.saved and not self._has_saved:
                self.run.saved.delete_all()
        if held is None:
            return None
        remember_held(self.model, held)
        if self.held is not None:
            with suppress(OSError):
                (self.held.lineage[-1].bundle.folder / STATE_FILE).unlink()
        return held

    def _finish_run(self, weights: str, stop: Stop, ancestors: Sequence[LocalResult], is_private: bool) -> HeldResult:
        assert self.run is not None
        with self.run.showing_progress():
            result, state = self.run.finish(self.run.bundle.update_ends[stop.updates - 1], is_private)
        digests = StateDigests(weights, stop.optimizer)
        return HeldResult((*ancestors, result), move_to_disk(state, result.bundle.folder), digests, self.workspace)

    def _write_folder(self, held: HeldResult, path: Path) -> None:
        assert self.run is not None
        earlier = EarlierResult.read(path)
        ancestors = self.held.lineage if self.held else ()
        is_from_previous_call = earlier is not None and any(one.task.id == earlier.task_id for one in ancestors)
        last = held.lineage[-1]
        loss = self.run.metrics_of(last.task.spec.steps)["loss"].item()
        include_data = self.certified.include_data
        try:
            write_local_folder(held.lineage, held.state, path, include_data, is_from_previous_call, print_line, loss)
        except SolventError as error:
            raise NoResult(f"the model is trained and loaded, but {path} was not written: {error}") from error
        processor = find_processor(self.certified.trainer)
        changes = describe_unsaved_changes(
            lambda _: last.bundle.model_format, unwrap(self.model), processor, self.certified.tried_format
        )
        written = f"Wrote the model and its certificate. {describe_verification(path)}"
        for line in filter(None, (explain_unfixed_files(path), written, changes)):
            print_line(line)


def _name_stop(weights: str) -> str:
    """Return the name of the file that tells where a run had the weights with a digest."""
    return hashlib.blake2b(weights.encode(), digest_size=16).hexdigest() + STOP_SUFFIX


@contextmanager
def calling_locally(model: nn.Module, device: str) -> Iterator[Callable[..., LocalCall]]:
    """Yield what creates the `LocalCall` of a model. Afterwards, the cache of weights is pruned to its limit."""
    limit = read_limit()
    held = find_held(model)
    workspace = held.workspace if held else Workspace()
    try:
        yield partial(LocalCall, device=device, workspace=workspace, folder=workspace.make_folder(), held=held)
    finally:
        with suppress(OSError):
            prune_weights(limit)
