"""Joining the programs that a live training has met into those of one task.

Each was compiled for its own fields, scalars and state. They get the union of all, and compute the same bits. So a
training joins them again at each new program, and finds out there if the task has become too large.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from solvent.certificates.evidence import NotChecked
from solvent.certificates.validation import check_untrusted
from solvent.formats.model_format import read_format, with_format
from solvent.formats.step_programs import pack_steps
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.capture.passes.joining import with_one_interface
from solvent.ml.capture.trace.program_size import validate_size
from solvent.ml.capture.trace.standard_step import KEY, batch_input
from solvent.ml.live.layout import Cut, Layout
from solvent.ml.live.rewiring import with_constants, with_inputs
from solvent.ml.live.terms import TaskTooLarge
from solvent.ml.training.updates import ENDS, RECORDED, SCALE, WEIGHT
from solvent.runtime.codec import encode
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import MAXIMUM_NAME
from solvent.runtime.parameters import DEV
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.program import Input

MAX_NAMES = DEV.market.maximum_blob_fields
"""The most fields of a task, and the most step scalars."""
WHOLE_UPDATE = (WEIGHT, ENDS, SCALE)
"""The columns that are 1 at a step whose program does not accumulate."""


@dataclass(frozen=True)
class LiveProgram:
    """A step program as it was compiled: it reads each field whole, as one sample."""

    code: bytes
    cuts: tuple[Cut, ...]
    constants: Mapping[str, float]
    """The first values of its accumulators and counters, which earlier programs may lack."""
    skippable: tuple[str, ...]
    """The parameters that it was told some updates may skip."""

    @cached_property
    def checked(self) -> CheckedProgram:
        """The checked program."""
        return check_bytes(self.code)

    @cached_property
    def scalar_names(self) -> tuple[str, ...]:
        """The step scalars that it reads."""
        return tuple(source.name for source in self.checked.program.inputs if source.kind == "scalar")


@dataclass(frozen=True)
class Plan:
    """Some programs with one interface, and their init program."""

    programs: tuple[LiveProgram, ...]
    layout: Layout
    scalar_names: tuple[str, ...]
    joined: tuple[bytes, ...]
    init: bytes
    constants: Mapping[str, tuple[float, Shape]]
    """The tensors that the first init program lacks, with the number that each holds until a later program runs."""

    def pack(self, order: bytes) -> bytes:
        """Return the step programs as a bundle stores them."""
        return pack_steps(self.joined, order)

    def list_columns(self, index: int) -> list[int]:
        """Return where the task's table has each step scalar of a program."""
        return [self.scalar_names.index(name) for name in self.programs[index].scalar_names]

    def allocate_scalars(self, steps: int) -> np.ndarray:
        """Return a table with the values of the step scalars that a program does not read."""
        return np.tile(np.array([name in WHOLE_UPDATE for name in self.scalar_names], "<f4"), (steps, 1))

    def make_constants(self) -> dict[str, np.ndarray]:
        """Return the first values of the tensors that the first init program lacks."""
        return {name: np.full(shape, number, np.float32) for name, (number, shape) in self.constants.items()}


def join_live_programs(programs: Sequence[LiveProgram], first_init: bytes) -> Plan:
    """Join programs. ``first_init`` may lack their accumulators and counters. Raises `TaskTooLarge`."""
    layout = Layout.of([program.cuts for program in programs])
    scalar_names = tuple(dict.fromkeys((*(name for own in programs for name in own.scalar_names), RECORDED)))
    _validate_names([field.name for field in layout.fields], scalar_names)

    plain_init = check_bytes(with_format(first_init, None))
    state = {name: kind for name, _, kind in plain_init.state}
    constants: dict[str, tuple[float, Shape]] = {}
    for program in programs:
        added = {name: kind for name, _, kind in program.checked.state if name not in state}
        constants |= {name: (program.constants[name], kind.shape) for name, kind in added.items()}
        state |= added
    batch = [batch_input(field, layout.batch_size) for field in layout.fields]
    inputs = [
        *(Input("state", name, *kind) for name, kind in sorted(state.items())),
        *batch,
        *(Input("scalar", name, "f32", ()) for name in scalar_names if name != RECORDED),
        *([KEY] if any(KEY in program.checked.program.inputs for program in programs) else []),
    ]
    try:
        widened = [
            with_inputs(program.checked, inputs, dict(zip(names, program.cuts, strict=True)))
            for program, names in zip(programs, layout.stored_names, strict=True)
        ]
        joined = with_one_interface(widened, {source.name: source.shape for source in batch})
        init = with_constants(plain_init, constants)
        for step in joined:
            validate_size(step, init)
        codes = (*map(encode, joined), with_format(encode(init), read_format(first_init)))
        for code in codes:
            check_untrusted(code)
    except (ProgramError, NotChecked) as error:
        raise TaskTooLarge(f"with this step's program, no reader would accept the task: {error}") from None
    return Plan(tuple(programs), layout, scalar_names, codes[:-1], codes[-1], constants)


def _validate_names(fields: Sequence[str], scalars: Sequence[str]) -> None:
    if len(fields) > MAX_NAMES:
        raise TaskTooLarge(
            f"the losses read {len(fields)} tensors and numbers from outside the model, but a task has at most "
            f"{MAX_NAMES} fields: stack some into one tensor, or make the constant ones buffers of the model"
        )
    if len(scalars) > MAX_NAMES:
        raise TaskTooLarge(
            f"the optimizer needs {len(scalars)} numbers at each step, but a task has at most {MAX_NAMES}: use fewer "
            "parameter groups"
        )
    for name in fields:
        if not 1 <= len(name) <= MAXIMUM_NAME:
            raise TaskTooLarge(f"the field {name!r} must have a name of 1 to {MAXIMUM_NAME} characters")
