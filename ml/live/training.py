"""`LiveRun`: a training that runs each exact step as its batch arrives, and ends as one ordinary task.

The `Catalog` has the program for a batch, the `Engine` runs it, and the `Journal` keeps what it has read.
"""

from __future__ import annotations

import math
import os
import secrets
import shutil
import tempfile
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import numpy as np

from solvent.machine.directories import expand_home
from solvent.ml.backend.folders.certified_folder import CertifiedFolder
from solvent.ml.backend.inputs.cache_holds import read_limit
from solvent.ml.backend.inputs.embedded_tensors import require_no_rows, require_no_rows_in
from solvent.ml.backend.objects.seeds import TASK_SEEDS, find_user_seed
from solvent.ml.capture.optim.optimizers import validate_definition
from solvent.ml.errors import InvalidRequest
from solvent.ml.live import finishing, ownership, resuming
from solvent.ml.live.catalog import Catalog
from solvent.ml.live.checkpoints import is_checkpoint
from solvent.ml.live.compiling import Compiled
from solvent.ml.live.engine import Engine
from solvent.ml.live.journal import Journal, Step
from solvent.ml.live.journal_folders import (
    MANIFEST_FILE,
    Lock,
    create_folder,
    delete_journal,
    list_saved,
    prune_journals,
)
from solvent.ml.live.limits import Disk, Length
from solvent.ml.live.mirrors import MODEL, Marker, list_mirrors
from solvent.ml.live.plan import LiveProgram, Plan, join_live_programs
from solvent.ml.live.terms import DiskTooSmall, LiveBatch, LiveSetup, StepRefused, TooManyPrograms
from solvent.ml.local.folders import write_local_folder, write_without_steps
from solvent.ml.local.run import SAVE_SECONDS, STOP_SECONDS, Finished
from solvent.ml.training.bundle import save_hyperparameters, save_seed
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import ENDS, SCALE, WEIGHT
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.plan import MAX_PROGRAMS
from solvent.text.terminal import print_line

BUNDLE_PREFIX = "task-"
KEPT_JOURNALS = 4
"""So many saved journals stay, however large they are."""
RESUMING = "Resuming: the model has the state of a saved recording after {updates:,} updates, so that continues."


class LiveRun:
    """A `solvent.ml.live.interface.LiveTraining` on this machine's CPU. Mutable.

    :param is_kept: whether it may be saved and resumed. If not, its journal is in a temporary folder.
    """

    def __init__(self, setup: LiveSetup, is_kept: bool = True) -> None:
        validate_definition(setup.optimizer)
        certify = CertifiedFolder.of(setup.certify, None, setup.include_data).path
        seed = find_user_seed(setup.seed, None)
        self.setup = replace(setup, certify=certify, seed=secrets.randbelow(TASK_SEEDS) if seed is None else seed)
        # The first weights are not known yet, and `resume` may bring another seed.
        ownership.validate_seed(certify, lambda: {self.setup.seed, *resuming.list_saved_seeds()})
        self.updates = 0
        self._is_kept = is_kept
        self._limit = read_limit()
        if is_kept:
            prune_journals(math.inf)  # the saved ones stay until `resume` has looked at them
            folder, lock = create_folder()
        else:
            folder = Path(tempfile.mkdtemp(prefix="solvent-"))
            lock = None
        self._leave = weakref.finalize(self, _leave, folder, lock, os.getpid())
        self._journal = Journal(folder)
        self._catalog = Catalog(self.setup, self._journal)
        self._engine: Engine | None = None
        self._position = 0
        """The steps of the present update that are done."""
        self._update_skippable: tuple[str, ...] = ()
        self._indices: dict[int, tuple[LiveProgram, int]] = {}
        """By identity, the programs that steps have run, each with its place in the plan."""
        self._marker: Marker | None = None
        self._length = Length()
        self._disk = Disk(self.setup)

    @property
    def steps(self) -> int:
        return len(self._journal)

    # -- Steps --------------------------------------------------------------------------------------------------------

    def prepare(self, batch: LiveBatch, count: int = 1) -> None:
        self._find(batch, count)

    def step(self, batch: LiveBatch, position: int = 0, count: int = 1) -> Tensors:
        if position != self._position or position >= count:
            raise InvalidRequest(f"step {position} of {count} cannot follow {self._position} steps of an update")
        compiled = self._find(batch, count)
        program = compiled.program
        is_last = position + 1 == count
        scalars = compiled.scalars.compute(self.setup.optimizer.param_groups, self.updates)
        scalars |= {WEIGHT: batch.weight, ENDS: float(is_last), SCALE: count / (position + 1)}
        fields, scalars = self._admit(dict(batch.fields), {name: scalars[name] for name in program.scalar_names})
        rows = [cut.to_rows(fields[cut.name]) for cut in program.cuts]
        if position and program.skippable != self._update_skippable:
            raise StepRefused("this batch gives other parameters a gradient than the earlier ones of its update")
        self._update_skippable = program.skippable

        index = self._make_room(program, rows)
        engine = self._reach(self.steps)
        numbers = [scalars[name] for name in program.scalar_names]
        metrics = engine.advance(index, rows, numbers)
        step = self.steps + 1
        if is_checkpoint(step):
            self._journal.add_roots(step, hash_tensors(engine.list_changing()))
        mark = self._marker.mark_state(engine.state) if is_last and self._marker else 0
        self._journal.add(Step(index, rows, numbers, metrics["loss"].item(), is_last, mark))
        self._position = 0 if is_last else position + 1
        self.updates += is_last
        if is_last and engine.unsaved_seconds >= SAVE_SECONDS:
            engine.save(SAVE_SECONDS, is_interim=True)
        return metrics

    def _admit(self, fields: Tensors, scalars: dict[str, float]) -> tuple[Tensors, dict[str, float]]:
        """Return the fields and scalars that the next step runs with. A reader's check takes those of a folder."""
        return fields, scalars

    def state(self) -> Tensors:
        return dict(self._reach(self.steps).state)

    def recorded(self, step: int) -> Tensors | None:
        if not 0 <= step < self.steps:
            return None
        (done,) = self._journal.read(range(step, step + 1))
        cuts = self._journal.programs[done.program].cuts
        return {cut.name: cut.from_rows(rows) for cut, rows in zip(cuts, done.rows, strict=True)}

    def _find(self, batch: LiveBatch, count: int) -> Compiled:
        if self._engine is None:
            _validate_kept(self.setup)
        compiled = self._catalog.find(batch, count, self.updates)
        if self._engine is None:
            with batch.compiling():
                self._begin(compiled.program)
        return compiled

    def _begin(self, program: LiveProgram) -> None:
        first = self._catalog.first
        assert first is not None
        assert self.setup.seed is not None
        ownership.validate_start(self.setup, first)
        self._prune()
        plan = join_live_programs([program], first.record.init)
        self._journal.facts |= {
            "seed": self.setup.seed,
            "objects": resuming.describe_objects(self.setup),
            "start": resuming.describe_start(first),
        }
        resuming.note_consent(self._journal, self.setup)
        self._marker = resuming.build_marker(self._journal, self.setup.model)
        self._engine = Engine(self._journal, first, self.setup.seed, plan)

    def _reach(self, step: int) -> Engine:
        engine = self._engine
        if engine is None:
            raise InvalidRequest("a live training has no state before its first program")
        if engine.step != step:
            engine.reach(step)
        return engine

    def _make_room(self, program: LiveProgram, rows: list[np.ndarray]) -> int:
        """Return a program's place in the plan, which gets it if necessary. Raises `StepRefused`."""
        journal = self._journal
        engine = self._engine
        assert engine is not None
        if journal.is_block_full:
            with _writing(journal):
                journal.flush()
            self._disk.validate(journal, engine.plan)
        if id(program) in self._indices:
            _, index = self._indices[id(program)]
            self._length.validate(journal, engine.plan, index)
            return index

        known = [(own.code, own.cuts) for own in journal.programs]
        index = known.index((program.code, program.cuts)) if (program.code, program.cuts) in known else len(known)
        plan = engine.plan if index < len(known) else self._extend_plan(program)
        self._length.validate(journal, plan, index)
        if self.setup.certify is not None and self.setup.publishes_only_programs:
            require_no_rows_in(program.checked, rows)
        if plan is not engine.plan:
            engine.adopt(plan)
        if index == len(known):
            with _writing(journal):
                journal.add_program(program)
        self._catalog.note_used(program.scalar_names)
        self._indices[id(program)] = (program, index)
        return index

    def _extend_plan(self, program: LiveProgram) -> Plan:
        engine = self._engine
        assert engine is not None
        programs = (*self._journal.programs, program)
        if len(programs) > MAX_PROGRAMS:
            shapes = ", ".join(f"{cut.name} {list(cut.shape)}" for cut in program.cuts)
            raise TooManyPrograms(
                f"a task has at most {MAX_PROGRAMS} programs, and this step, with {shapes}, needs another. Each shape "
                "of a batch needs one, and so does each change of the loss or of the optimizer's options. Pad the "
                "batches to a few lengths, and pass numbers that change to the model as tensors"
            )
        if programs == engine.plan.programs:
            return engine.plan
        kinds = {name: kind for name, _, kind in check_bytes(engine.plan.init).state}
        for name, _, kind in program.checked.state:
            if kinds.get(name, kind if name in program.constants else None) != kind:
                raise StepRefused(
                    f"this step keeps {name} {list(kind.shape)}, which the first did not. All steps of a task keep the "
                    "same tensors: certify each phase in a folder of its own"
                )
        return join_live_programs(programs, engine.first.record.init)

    # -- Saving and resuming ------------------------------------------------------------------------------------------

    def save(self) -> None:
        if not self._is_kept or not self.updates:
            return
        assert self._engine is not None
        if self._journal.facts.get("saved_updates") != self.updates:
            self._journal.facts["saved_updates"] = self.updates
            with _writing(self._journal):
                self._journal.save()
        if not self._position and self._engine.step == self.steps:
            self._engine.save(STOP_SECONDS, is_interim=False)

    def resume(self) -> bool:
        if self.steps:
            raise InvalidRequest("a live training can only resume before its first step")
        folders = list_saved() if self._is_kept else []
        objects = resuming.describe_objects(self.setup) if folders else ""
        found = (resuming.resume_journal(folder, self.setup, objects) for folder in folders)
        resumed = next(filter(None, found), None)
        if resumed is None:
            return False
        self.close()
        self._engine, lock, self.updates = resumed
        self._journal = resumed.engine.journal
        self._leave = weakref.finalize(self, _leave, self._journal.folder, lock, os.getpid())
        self.setup = replace(self.setup, seed=self._journal.facts["seed"])
        self._catalog = Catalog(self.setup, self._journal)
        self._marker = resuming.build_marker(self._journal, self.setup.model)
        ownership.validate_start(self.setup, resumed.engine.first)
        self._prune()
        print_line(RESUMING.format(updates=self.updates))
        return True

    def _prune(self) -> None:
        if self._is_kept:
            prune_journals(self._limit, KEPT_JOURNALS)

    def find_update(self) -> int | None:
        if self._engine is None or not self.updates:
            return None
        model = self.setup.model
        return resuming.find_update(self._engine, resuming.list_candidates(self._journal, model), list_mirrors(model))

    # -- The end ------------------------------------------------------------------------------------------------------

    def finish(self, update: int | None = None, folder: Path | None = None) -> Finished | None:
        update = self.updates if update is None else update
        if not 1 <= update <= self.updates:
            raise InvalidRequest(f"a task cannot end after {update:,} updates: the training has made {self.updates:,}")
        journal = self._journal
        with _writing(journal):
            steps = int(journal.list_update_ends()[update - 1])
            engine = self._reach(steps)
            first = engine.first
            programs = tuple(journal.programs[: max(journal.order[:steps]) + 1])
            plan = engine.plan if programs == engine.plan.programs else join_live_programs(programs, first.record.init)
            names = {name for name, _, _ in check_bytes(plan.init).state}
            state = note_roots({name: tensor for name, tensor in engine.copy_state().items() if name in names})
            engine.release()
            bundle_folder = Path(tempfile.mkdtemp(prefix=BUNDLE_PREFIX, dir=journal.folder))
            bundle = finishing.write_bundle(journal, steps, plan, first, bundle_folder)
            save_seed(bundle.folder, self.setup.seed)
            optimizer = type(self.setup.optimizer).__name__
            save_hyperparameters(bundle.folder, {"Optimizer": optimizer, "Optimizer updates": f"{update:,}"})
            result = finishing.build_result(journal, plan, first, bundle, state)
        if folder is not None:
            self._write_folder(Finished(result, state), folder)
        return Finished(result, state)

    def _write_folder(self, finished: Finished, folder: Path) -> None:
        journal = self._journal
        task, bundle = finished.result
        written = journal.facts.setdefault("written", [])
        if expand_home(folder).absolute() == self.setup.certify:
            ownership.validate_result(folder, {task.final_root, *map(bytes.fromhex, written)})
        if self.setup.publishes_only_programs:
            require_no_rows(bundle, is_private=False, include_data=False)
        written.append(task.final_root.hex())
        # An earlier end of these very steps needs no backup. Otherwise a block for each epoch would leave one each.
        ends = journal.facts.setdefault("ends", {})
        earlier = EarlierResult.read(folder)
        is_passed = earlier is not None and ends.get((earlier.task_id or b"").hex(), math.inf) < task.spec.steps
        ends[task.id.hex()] = task.spec.steps
        with _writing(journal):
            if (journal.folder / MANIFEST_FILE).exists():  # a training that resumes may replace this model
                journal.save()
            loss = float(journal.collect("loss")[task.spec.steps - 1])
        include_data = self.setup.include_data
        if self.setup.may_show_rows and not include_data:
            write_without_steps(finished.result, finished.state, folder, is_passed, print_line, loss)
        else:
            write_local_folder([finished.result], finished.state, folder, include_data, is_passed, print_line, loss)

    def close(self) -> None:
        if self._engine is not None:
            self._engine.release()
        self._leave()


def _leave(folder: Path, lock: Lock | None, owner: int) -> None:
    """Delete a journal's bundles, or all of it if it was never saved, and unlock it."""
    if os.getpid() == owner:  # and not in a loader's worker, which has a copy of the training
        for bundle_folder in folder.glob(f"{BUNDLE_PREFIX}*"):
            shutil.rmtree(bundle_folder, ignore_errors=True)
        if not (folder / MANIFEST_FILE).exists():
            delete_journal(folder)
    if lock is not None:
        lock.release()


@contextmanager
def _writing(journal: Journal) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise DiskTooSmall(f"the recording cannot be written to {journal.folder}: {error.strerror}") from None


def _validate_kept(setup: LiveSetup) -> None:
    for name in setup.kept:
        if name.startswith(MODEL):
            raise InvalidRequest(f"{name} is not the model's, so its name must not begin with {MODEL!r}")
