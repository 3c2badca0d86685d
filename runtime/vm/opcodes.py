"""The instruction set of the dispute machine: typed registers and one total function per opcode.

An opcode takes typed bit patterns and gives one; there are no jumps, traps or flags. `OPCODES` gives for each its
source kinds, its result kind, its gas and its function. Gas counts scalar operations; a division or a correctly
rounded function costs what it takes a kernel, in units of one addition.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from functools import cache, partial

from solvent.runtime.errors import VmHalt
from solvent.runtime.vm import approximations, quick_gelu
from solvent.runtime.vm import softfloat as sf
from solvent.runtime.vm.elementary import exponential, logarithm
from solvent.runtime.vm.philox import philox4x32
from solvent.runtime.vm.types import BITS_OF_KIND, EMPTY, ZERO, Kind, Scalar, signed

REGISTER_COUNT = 32
REGISTERS_BYTES = REGISTER_COUNT * 9


@dataclass(frozen=True, slots=True)
class Registers:
    """The whole state of the machine: 32 typed cells. Building one from impossible cells is a `VmHalt`."""

    cells: tuple[Scalar, ...]

    def __post_init__(self) -> None:
        if len(self.cells) != REGISTER_COUNT:
            raise VmHalt(f"{len(self.cells)} registers where the machine has {REGISTER_COUNT}")
        for number, cell in enumerate(self.cells):
            if cell is EMPTY or cell is ZERO:
                continue
            kind, bits = cell
            if not isinstance(kind, Kind) or type(bits) is not int or bits < 0 or bits >> BITS_OF_KIND[kind]:
                raise VmHalt(f"register {number} cannot hold kind {kind!r} with bits {bits!r}")

    @classmethod
    def of(cls, cells: Mapping[int, Scalar]) -> Registers:
        """Registers with the given cells, all others empty."""
        if not cells:
            return _blank()
        filled = [EMPTY] * REGISTER_COUNT
        for number, cell in cells.items():
            filled[number] = cell
        return cls(tuple(filled))

    def __getitem__(self, number: int) -> Scalar:
        return self.cells[number]

    def to_bytes(self) -> bytes:
        """Canonical bytes: per register one byte of kind and eight of little-endian bits."""
        return b"".join(bytes([kind]) + bits.to_bytes(8, "little") for kind, bits in self.cells)

    @classmethod
    def from_bytes(cls, data: bytes) -> Registers:
        """Return the registers behind a party's bytes; `VmHalt` unless they are exactly what `to_bytes` gives."""
        if len(data) != REGISTERS_BYTES:
            raise VmHalt(f"{len(data)} bytes of registers where {REGISTERS_BYTES} are needed")
        cells = []
        for start in range(0, REGISTERS_BYTES, 9):
            if data[start] not in BITS_OF_KIND:
                raise VmHalt(f"register {start // 9} has unknown kind {data[start]}")
            cells.append(Scalar(Kind(data[start]), int.from_bytes(data[start + 1 : start + 9], "little")))
        return cls(tuple(cells))


@cache
def _blank() -> Registers:
    return Registers((EMPTY,) * REGISTER_COUNT)


@dataclass(frozen=True, slots=True)
class Operation:
    """What an opcode does. ``sources`` is None for MOVE, which keeps the kind of its one source.

    A ``program`` is a function of `approximations` or `quick_gelu`; the kernels' own has the opcode's name. ``since``
    is the first runtime version that has it.
    """

    sources: tuple[Kind, ...] | None
    result: Kind
    function: Callable[..., int]
    gas: int = 1
    program: bool = False
    since: int = 1


def _select_f32(condition: int, chosen: int, other: int) -> int:
    return sf.canonical(sf.F32, chosen if condition else other)


def _f32_to_i32(a: int) -> int:
    return sf.to_integer(sf.F32, a, -(1 << 31), (1 << 31) - 1) & 0xFFFFFFFF


def _f32_to_i8(a: int) -> int:
    clamped = sf.maximum(sf.F32, sf.minimum(sf.F32, a, 0x42FE0000), 0xC2FE0000)
    return sf.add(sf.F32, clamped, 0x4B400000) & 0xFF  # 1.5 * 2^23 leaves the rounded integer in the last bits


def _multiply_add_i8(a: int, b: int, total: int) -> int:
    return ((a & 0xFF ^ 0x80) - 0x80) * ((b & 0xFF ^ 0x80) - 0x80) + total & _MASK


def _dither(a: int, word: int, mask: int) -> int:
    """Away from zero with the probability of what is cut off; beyond the largest number lies infinity, which stays."""
    is_finite = a & sf.F32.infinity != sf.F32.infinity
    return sf.canonical(sf.F32, (a + (word & mask) & ~mask) & _MASK if is_finite else a)


def _philox_word(c0: int, c1: int, c2: int, c3: int, k0: int, k1: int, word: int) -> int:
    return philox4x32((c0, c1, c2, c3), (k0, k1))[word & 3]


def _float_operation(
    function: Callable[..., int], fmt: sf.Format, count: int, gas: int = 1, result: Kind | None = None
) -> Operation:
    kind = Kind.F32 if fmt is sf.F32 else Kind.F64
    return Operation((kind,) * count, result or kind, partial(function, fmt), gas)


def _program(function: Callable[[sf.Format, int], int], gas: int, since: int = 1) -> Operation:
    return Operation((Kind.F32,), Kind.F32, partial(function, sf.F32), gas, program=True, since=since)


def _widening(fmt: sf.Format) -> Operation:
    def widen(low: int, high: int) -> int:
        return sf.convert(fmt, sf.F32, (high & 0xFF) << 8 | low & 0xFF)

    return Operation((Kind.U32, Kind.U32), Kind.F32, widen, since=4)


def _comparison(function: Callable[[sf.Format, int, int], bool], fmt: sf.Format) -> Operation:
    return _float_operation(lambda f, a, b: int(function(f, a, b)), fmt, 2, result=Kind.I32)


_F32 = Kind.F32
_F64 = Kind.F64
_I32 = Kind.I32
_U32 = Kind.U32
_MASK = 0xFFFFFFFF


class Opcode(IntEnum):
    """One scalar operation. Its line is its definition; everything else that has to know it reads this list.

    SELECT picks its second source where the first (i32) is not 0, else its third. MOVE copies raw bits of any kind.
    PHILOX takes four counter words, two key words and the number of the word wanted. DITHER takes a number, a random
    word and a mask of its lowest bits: it adds the word there, then clears them. BF16_TO_F32 and F16_TO_F32 take a
    number's low and high byte. F32_TO_I8 rounds to nearest even within -127..127, NaN to 0, and gives the byte in two's
    complement; MULTIPLY_ADD_I8 adds the product of two such bytes to an i32. An f32 result that is NaN is canonical,
    except MOVE's.
    """

    operation: Operation

    def __new__(cls, operation: Operation) -> Opcode:
        number = len(cls.__members__) + 1
        opcode = int.__new__(cls, number)
        opcode._value_ = number
        opcode.operation = operation
        return opcode

    MOVE = Operation(None, Kind.EMPTY, lambda a: a)
    CANONICAL_F32 = _float_operation(sf.canonical, sf.F32, 1)
    FMA_F32 = _float_operation(sf.fused_multiply_add, sf.F32, 3)
    ADD_F64 = _float_operation(sf.add, sf.F64, 2)
    SUB_F64 = _float_operation(sf.subtract, sf.F64, 2)
    MUL_F64 = _float_operation(sf.multiply, sf.F64, 2)
    DIV_F64 = _float_operation(sf.divide, sf.F64, 2, gas=4)
    FMA_F64 = _float_operation(sf.fused_multiply_add, sf.F64, 3)
    SQRT_F64 = _float_operation(sf.square_root, sf.F64, 1, gas=4)
    LESS_F64 = _comparison(sf.less, sf.F64)
    F32_TO_F64 = Operation((_F32,), _F64, partial(sf.convert, sf.F32, sf.F64))
    F64_TO_F32 = Operation((_F64,), _F32, partial(sf.convert, sf.F64, sf.F32))
    U32_TO_F32 = Operation((_U32,), _F32, partial(sf.from_integer, sf.F32))
    U32_TO_I32 = Operation((_U32,), _I32, lambda a: a)
    SHIFT_RIGHT_U32 = Operation((_U32, _U32), _U32, lambda a, count: a >> count if count < 32 else 0)
    PHILOX = Operation((_U32,) * 7, _U32, _philox_word, gas=16)
    DITHER_F32 = Operation((_F32, _U32, _U32), _F32, _dither)

    # From here on what a `map` can do, unless it uses u32. Programs hold places in this part: what is new comes last.
    ADD_F32 = _float_operation(sf.add, sf.F32, 2)
    SUB_F32 = _float_operation(sf.subtract, sf.F32, 2)
    MUL_F32 = _float_operation(sf.multiply, sf.F32, 2)
    DIV_F32 = _float_operation(sf.divide, sf.F32, 2, gas=4)
    MAX_F32 = _float_operation(sf.maximum, sf.F32, 2)
    MIN_F32 = _float_operation(sf.minimum, sf.F32, 2)
    EQUAL_F32 = _comparison(sf.equal, sf.F32)
    LESS_F32 = _comparison(sf.less, sf.F32)
    LESS_EQUAL_F32 = _comparison(sf.less_equal, sf.F32)
    NEG_F32 = _float_operation(sf.negate, sf.F32, 1)
    ABS_F32 = _float_operation(sf.absolute, sf.F32, 1)
    SQRT_F32 = _float_operation(sf.square_root, sf.F32, 1, gas=4)
    RSQRT_F32 = _program(approximations.reciprocal_root, gas=6)
    EXP_F32 = _float_operation(exponential, sf.F32, 1, gas=16)
    LOG_F32 = _float_operation(logarithm, sf.F32, 1, gas=16)
    TANH_F32 = _program(approximations.tanh, gas=16)
    SIGMOID_F32 = _program(approximations.sigmoid, gas=16)
    ERF_F32 = _program(approximations.erf, gas=24)
    GELU_F32 = _program(approximations.gelu, gas=24)
    GELU_SLOPE_F32 = _program(approximations.gelu_slope, gas=24)
    SELECT_F32 = Operation((_I32, _F32, _F32), _F32, _select_f32)
    SELECT_I32 = Operation((_I32, _I32, _I32), _I32, lambda c, a, b: a if c else b)
    I32_TO_F32 = Operation((_I32,), _F32, lambda a: sf.from_integer(sf.F32, signed(a)))
    F32_TO_I32 = Operation((_F32,), _I32, _f32_to_i32)
    ADD_I32 = Operation((_I32, _I32), _I32, lambda a, b: a + b & _MASK)
    SUB_I32 = Operation((_I32, _I32), _I32, lambda a, b: a - b & _MASK)
    MUL_I32 = Operation((_I32, _I32), _I32, lambda a, b: a * b & _MASK)
    EQUAL_I32 = Operation((_I32, _I32), _I32, lambda a, b: int(a == b))
    LESS_I32 = Operation((_I32, _I32), _I32, lambda a, b: int(signed(a) < signed(b)))
    SIN_F32 = _program(approximations.sine, gas=24)
    COS_F32 = _program(approximations.cosine, gas=24)
    QUICK_GELU_F32 = _program(quick_gelu.gelu, gas=12, since=2)
    QUICK_GELU_SLOPE_F32 = _program(quick_gelu.gelu_slope, gas=12, since=2)
    BF16_TO_F32 = _widening(sf.BF16)
    F16_TO_F32 = _widening(sf.F16)
    F32_TO_I8 = Operation((_F32,), _U32, _f32_to_i8, since=4)
    MULTIPLY_ADD_I8 = Operation((_U32, _U32, _I32), _I32, _multiply_add_i8, since=4)


OPCODES = {opcode: opcode.operation for opcode in Opcode}
