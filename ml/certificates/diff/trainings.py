"""A folder's lineage as a list of trainings, whichever tasks and segments each was divided into."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from graphlib import TopologicalSorter
from typing import NamedTuple

import numpy as np

from solvent.certificates import NotChecked, Verified
from solvent.certificates.records import SettledTask, list_bases
from solvent.certificates.standings import continues_training
from solvent.certificates.steps import accumulates
from solvent.certificates.validation import check_untrusted
from solvent.certificates.weights import Leaf
from solvent.ml.certificates.diff.samples import Sample, list_samples
from solvent.ml.certificates.diff.settings import Settings
from solvent.ml.certificates.parts import cut_inputs_of, is_cut
from solvent.ml.certificates.program_costs import count_read_rows
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import Inputs
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPlan


class Part(NamedTuple):
    """A task, and the ``steps`` of its training's schedule that it ran."""

    task: SettledTask
    steps: range


class Checkpoint(NamedTuple):
    """The root of a state, and the segment that ends in it. Segments count on through all parts."""

    root: bytes
    segment: int


@dataclass
class Training:
    """Tasks that ran consecutive steps of one schedule. Mutable: `list_trainings` adds its parts.

    An input is None if the folder lacks it. Reading one raises `InvalidCertificate` if it is not the certified one.
    """

    verified: Verified
    parts: list[Part]
    _settings: dict[bytes, Settings | None] = field(default_factory=dict, init=False)

    @property
    def spec(self) -> TaskSpec:
        """The first task's specification, which has the rows and the schedule of all parts."""
        return self.parts[0].task.spec

    @property
    def steps(self) -> range:
        """The rows of the schedule that it ran."""
        return range(self.parts[0].steps.start, self.parts[-1].steps.stop)

    @property
    def step_name(self) -> str:
        """What one run of its program is."""
        return "micro-batch" if accumulates(self.spec) else "step"

    @property
    def end(self) -> bytes:
        """The root of its last state."""
        return self.parts[-1].task.task.final_root

    @property
    def cut_parts(self) -> list[Part]:
        """The later parts that have rows and a schedule of their own, which should be cut out of the first's."""
        return [part for part in self.parts[1:] if part.task.origins]

    @property
    def plan(self) -> StepPlan:
        """The roots of its step programs, and which of them each step of the schedule runs."""
        return self.verified.certified.get_plan(self.spec)

    @cached_property
    def programs(self) -> dict[bytes, CheckedProgram | None]:
        """Its step programs, by root."""
        return {root: self._check(root) for root in self.plan.programs}

    @cached_property
    def settings(self) -> Settings | None:
        """What its first program shows of its user's choices."""
        return self.read_settings(self.plan.programs[0])

    def read_settings(self, root: bytes) -> Settings | None:
        """Return what one of its step programs shows of its user's choices."""
        if root not in self._settings:
            program = self.programs[root]
            self._settings[root] = None if program is None else Settings(program)
        return self._settings[root]

    @cached_property
    def init(self) -> CheckedProgram | None:
        """The init program; also None if it needs none."""
        return self._check(self.spec.init_program)

    @cached_property
    def rows(self) -> Tensors | None:
        """The rows, by field."""
        return input_files.read_samples(self.verified.folder, self.spec)

    @cached_property
    def samples(self) -> list[Sample] | None:
        """The user's samples in those rows."""
        if self.rows is None:
            return None
        size = self.spec.data.batch_size
        counts = [size if program is None else count_read_rows(program, size) for program in self.programs.values()]
        return list_samples(self.spec.data, self.rows, [counts[index] for index in self.plan.order])

    @cached_property
    def scalars(self) -> np.ndarray | None:
        """The step scalars: f32 of shape (rows, columns)."""
        spec = self.spec
        shape = (spec.scalar_rows, len(spec.scalar_names))
        for table in (input_files.read_scalars(self.verified.folder, spec), self.verified.scalars):
            if table is not None and len(table) == 4 * shape[0] * shape[1] and tensor_root(table) == spec.scalars_root:
                return np.frombuffer(table, "<f4").reshape(shape)
        return None

    @cached_property
    def start_leaves(self) -> dict[str, Leaf] | None:
        """The leaves of the state that the init program reads."""
        return input_files.read_start_leaves(self.verified.folder, self.spec)

    @cached_property
    def start_tensors(self) -> Tensors:
        """Those tensors of that state that the folder has."""
        return input_files.read_start_tensors(self.verified.folder, self.spec, self.start_leaves or {})

    def validate_inputs(self) -> None:
        """Read all inputs that the folder has, so that none contradicts a root which is compared in its place."""
        _ = self.rows, self.scalars, self.start_tensors

    def list_checkpoints(self) -> dict[int, Checkpoint]:
        """Return the states that the certificate has, by the steps of the schedule that precede them."""
        checkpoints: dict[int, Checkpoint] = {}
        segments_before = 0
        for task, steps in self.parts:
            last = task.segments[-1]
            if task.checkpoints:
                for segment, (step, root) in enumerate(zip(checkpoint_steps(task.spec), task.checkpoints, strict=True)):
                    place = steps.start + step - task.spec.first_step
                    checkpoints.setdefault(place, Checkpoint(root, segments_before + segment))
            checkpoints[steps.stop] = Checkpoint(task.task.final_root, segments_before + last)
            segments_before += last
        if not self.spec.init_program:
            checkpoints[self.steps.start] = Checkpoint(self.spec.start, 0)
        return checkpoints

    def find_next_steps(self, task: SettledTask) -> range | None:
        """Return the steps that a task runs as the next part; None if it begins another training."""
        certified = self.verified.certified
        last = self.parts[-1]
        steps = range(last.steps.stop, last.steps.stop + task.spec.steps)
        if continues_training(certified, task):
            return steps if task.spec.first_step == last.task.spec.first_step + last.task.spec.steps else None
        is_recording = self.spec.data.order_seed == RECORDED_ORDER
        if not is_recording or steps.stop > self.spec.scalar_rows or not is_cut(certified, task):
            return None
        if self.rows is None or self.scalars is None:
            return steps
        return steps if cut_inputs_of(task.spec, self.spec, Inputs(self.rows, self.scalars), steps) else None

    def _check(self, root: bytes) -> CheckedProgram | None:
        data = self.verified.certified.programs.get(root)
        with suppress(NotChecked):
            return None if data is None else check_untrusted(data)
        return None


def list_trainings(verified: Verified) -> list[Training]:
    """Return a folder's trainings, each after those that it starts from. A shard and a merge each count as one."""
    lineage = verified.certified.lineage
    bases = {name: [base for base, _ in list_bases(task.spec, task.origins)] for name, task in lineage.items()}
    trainings: list[Training] = []
    ending_in: dict[bytes, Training] = {}
    for name in TopologicalSorter(bases).static_order():
        task = lineage[name]
        training = ending_in.pop(bases[name][0], None) if bases[name] else None
        steps = training.find_next_steps(task) if training else None
        if training is None or steps is None:
            training = Training(verified, [])
            trainings.append(training)
            steps = range(task.spec.first_step, task.spec.first_step + task.spec.steps)
        training.parts.append(Part(task, steps))
        ending_in[name] = training
    return trainings
