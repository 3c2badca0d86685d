"""The backend interface, which the C, CUDA and NumPy kernels implement.

A *backend* is a way to compute (an instruction set or a GPU), and owns no tensors. It opens a *machine*: one placed
program with its memory, ready to run. `solvent.ml.exact.executor` uses only these two interfaces, and
`solvent.ml.exact.devices` chooses the backend. All backends compute the bits that the operator table defines
(`solvent.ml.exact.selftest`).
"""

from __future__ import annotations

import mmap
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Protocol, runtime_checkable

import numpy as np

from solvent.ml.exact.spilling import SPILL_FOLDER
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operator_base import Application
from solvent.runtime.vm.schedule import Schedule, aligned
from solvent.runtime.vm.types import TensorType

Array = np.ndarray
At = tuple[int, int]
"""A buffer, and a byte in it."""

FLOAT_OPCODES = {
    "add": Opcode.ADD_F32,
    "sub": Opcode.SUB_F32,
    "mul": Opcode.MUL_F32,
    "div": Opcode.DIV_F32,
    "maximum": Opcode.MAX_F32,
    "minimum": Opcode.MIN_F32,
    "equal": Opcode.EQUAL_F32,
    "less": Opcode.LESS_F32,
    "less_equal": Opcode.LESS_EQUAL_F32,
    "neg": Opcode.NEG_F32,
    "abs": Opcode.ABS_F32,
    "sqrt": Opcode.SQRT_F32,
    "exp": Opcode.EXP_F32,
    "log": Opcode.LOG_F32,
}
"""The operators that apply one opcode to each element of float32 tensors, by name."""

DTYPES: dict[str, np.dtype[Any]] = {
    "f32": np.dtype("<f4"),
    "i32": np.dtype("<i4"),
    "u32": np.dtype("<u4"),
    "u8": np.dtype("u1"),
}


class KernelMismatch(SolventError):
    """The self-test did not give the committed digest. A worker on this machine would be slashed."""


class KernelsMissing(SolventError):
    """The compiled kernels are missing, or this CPU lacks the requested instruction set."""


class DeviceError(SolventError):
    """A device failed, so the memory of its machines may be gone."""


class FpuModeError(SolventError):
    """The calling thread's FPU mode would change results."""

    def __init__(self, fault: str) -> None:
        super().__init__(
            f"this thread's floating-point unit {fault}; exact training needs the default mode "
            "(torch.set_flush_denormal(True) or a library built with -ffast-math changes it)"
        )


@dataclass(frozen=True, slots=True)
class Instruction:
    """One operator application before its buffers are placed. Fields as in ``struct solvent_instruction``.

    ``inputs`` and ``outputs`` are value numbers of the program. ``work`` estimates nanoseconds on one core.
    """

    op: str
    sizes: tuple[int, ...]
    inputs: tuple[int, ...]
    outputs: tuple[int, ...]
    scalars: tuple[int, ...] = ()
    strides: tuple[tuple[int, ...], ...] = ()
    work: int = 0
    in_place: tuple[tuple[int, int], ...] = ()
    """(output, input) positions that may share a buffer, since equal indices read before they write."""
    offsets: tuple[int, ...] = ()
    code: tuple[int, ...] = ()
    """A map's fused kernel, as ``ml/exact/csrc/map.h`` reads it, or the attributes of an ``elements.h`` operator."""
    application: Application | None = None
    """The node of an ``elements.h`` operator, which is interpreted if there is no kernel."""
    starts: tuple[int, ...] = ()
    """For a block of rows: the byte at which each input, and then each output, begins in its buffer."""

    def list_places(self) -> list[At]:
        """Return the buffer and the first byte of each input, and then of each output."""
        buffers = (*self.inputs, *self.outputs)
        return list(zip(buffers, self.starts or (0,) * len(buffers), strict=True))

    def at(self, places: Sequence[At], inputs: int) -> Instruction:
        """Return the instruction on these places, of which the first are its ``inputs``."""
        buffers, starts = zip(*places, strict=True)
        return replace(self, inputs=buffers[:inputs], outputs=buffers[inputs:], starts=starts)


class Shortcut(NamedTuple):
    """Faster ``instructions`` in place of first, ..., last - 1 of a placement's schedule.

    The step's results keep their bits, but values on the way may never be computed.
    """

    first: int
    last: int
    instructions: Sequence[Instruction]
    most_threads: int | None = None
    """With more, too many would be idle, and the plain instructions could be faster."""


class Machine(Protocol):
    """A placed program in some memory. Mutable; one caller at a time."""

    def write(self, value: int, array: Array) -> None:
        """Copy an array of the value's type into its buffer. A `Placement.read_only` input may stay in the array
        instead, if that is read-only too."""

    def read(self, value: int, room: Array | None = None) -> Array:
        """Copy a value out while its buffer still holds it, into ``room`` if given."""

    def read_bytes(self, value: int, start: int, stop: int) -> Array:
        """Return bytes of a buffer, which are valid until the next instruction runs."""

    def write_bytes(self, value: int, start: int, data: bytes) -> None:
        """Overwrite bytes of a buffer."""

    def run(self, first: int, last: int, step: int) -> None:
        """Execute instructions first, ..., last - 1 of the placement's schedule as those of a step.

        Only a run of exactly `Placement.step` may take shortcuts. A trace takes none: it stops after the step's first
        instruction, and a step of one has none.
        """


class Backend(Protocol):
    """A way to compute. ``name`` distinguishes backends that could compute different bits."""

    @property
    def name(self) -> str: ...

    def open(self, placement: Placement, types: Sequence[TensorType]) -> Machine:
        """Allocate a placement's memory and run its ``once`` instructions. Values beyond ``types`` are scratch."""

    def open_together(self, programs: Sequence[Placed]) -> Sequence[Machine]:
        """Open programs with the same inputs at the same offsets, in the memory that the largest of them needs.

        They share those inputs. To write or run one machine destroys all other values of the others, except for the
        results of ``once``, which each machine restores.
        """


@runtime_checkable
class GpuBackend(Backend, Protocol):
    """A backend that is faster with another schedule than the one that suits a CPU's caches."""

    def choose_schedule(self, checked: CheckedProgram, schedule: Schedule) -> Schedule | None:
        """Return a faster schedule with the same values, or None if there is no memory for one."""


def allocate(size: int) -> Array:
    """Return ``size`` zero bytes. Arenas, copies of states and a dispute's hashes all come from here."""
    if (folder := SPILL_FOLDER.get()) is None or not size:
        return np.zeros(size, np.uint8)
    with tempfile.TemporaryFile(dir=folder) as file:
        file.truncate(size)
        return np.frombuffer(mmap.mmap(file.fileno(), size), np.uint8)


def copy_array(array: Array, room: Array | None) -> Array:
    """Copy an array, into ``room`` if given."""
    if room is None:
        if array.nbytes < 1 << 16:
            return array.copy()
        room = allocate(array.nbytes).view(array.dtype).reshape(array.shape)
    np.copyto(room, array)
    return room


@dataclass
class Placement:
    """A memory plan. Mutable while it is built.

    ``offset[value]`` is an offset in an arena of ``size`` bytes. ``schedule`` runs at each step, and ``once`` when the
    executor is built. The first ``read_only`` bytes are for inputs that no instruction writes. The first ``setup``
    instructions of the schedule read only those, and their results stay valid from step to step. ``early_metrics``
    lie in buffers of the start state, so they must be read before the step.
    """

    offset: list[int]
    size: int = 0
    schedule: list[Instruction] = field(default_factory=list)
    once: list[Instruction] = field(default_factory=list)
    read_only: int = 0
    setup: int = 0
    early_metrics: list[int] = field(default_factory=list)
    shortcuts: list[Shortcut] = field(default_factory=list)
    inner: frozenset[int] = frozenset()
    """Buffers that are no result of the step and have no alias, so that the fast step need not fill them."""
    committed: frozenset[int] = frozenset()
    """Buffers of the next state that the step copies over the old state, and that nothing reads after it."""
    row_updates: dict[int, int] = field(default_factory=dict)
    """State input -> the buffer of its next value, which the fast step may leave in the input's place instead
    (`solvent.ml.exact.row_updates`)."""
    is_for_gpu: bool = False
    """Whether its `shortcuts` and its size were chosen for a GPU. The shortcuts of any other are for the C kernels."""

    @property
    def step(self) -> range:
        """The instructions of the schedule after the setup."""
        return range(self.setup, len(self.schedule))

    def extend(self, byte_count: int) -> int:
        """Allocate a buffer at the end of the arena."""
        offset = self.size
        self.size += aligned(byte_count)
        return offset


Placed = tuple[Placement, Sequence[TensorType]]
"""What `Backend.open` takes."""
