"""The kernels' self-test: every kernel on fixed inputs must give the committed digest before anything is trained.

It detects a CPU, compiler or emulator that is off by one bit before that loses a dispute. Inputs come from a small
integer generator and contain every special value.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b

import numpy as np

from solvent.ml.exact.attention_example import SOURCES, AttentionExample
from solvent.ml.exact.backend import DTYPES, Array, Backend, Instruction, KernelMismatch, Machine, Placement
from solvent.ml.exact.definition import apply_once, compute_outputs
from solvent.ml.exact.instructions import ELEMENT_OPERATORS, build_instruction
from solvent.ml.exact.placement import place_separately
from solvent.ml.exact.scheduling import unroll
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.opcodes import OPCODES
from solvent.runtime.vm.operator_base import Example
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.operators_map import CODES
from solvent.runtime.vm.schedule import compute_schedule
from solvent.runtime.vm.types import Kind, TensorType

DIGEST = "d4459535b0c02b655ef73a4256cb40c0"
"""blake2b-128 over the outputs of `CASES` in order; the same on every machine and instruction set."""
INT8_DIGEST = "fe0fbd948de759884c54e7bd05740234"
"""The same over `INT8_CASES`."""
CPU_DIGEST = "3d12fa465ae1469c5c96e348b7fb3c59"
"""The same over `CPU_CASES`."""
GPU_DIGEST = "96a65e0b0ba36f07acbc3a1874a23709"
"""The digest of `GPU_CASES`."""
NARROW_DIGEST = "a578e089b81fcf8f5fc06bf1d7907047"
"""blake2b-128 over the outputs of `NARROW_MATMULS`."""
COVERED = 31
"""The number of map operations that the digest covers.

Later ones, and the operators of ``ml/exact/csrc/elements.h``, are compared with their definition on a small example
(`check_examples`), so adding one does not change the digest.
"""

ELEMENTS = 9600
SPECIALS = np.array(
    [
        0x00000000, 0x80000000, 0x00000001, 0x80000001, 0x007FFFFF, 0x807FFFFF, 0x00800000, 0x7F7FFFFF, 0xFF7FFFFF,
        0x7F800000, 0xFF800000, 0x7FC00000, 0x7F800001, 0xFFC12345, 0x3F800000, 0xBF800000, 0x4F000000, 0xCF000000,
        0x42B17218, 0xC2CFF1B5, 0x33800000, 0x7EFFFFFF, 0x00FFFFFF, 0x3F317218,
    ],
    dtype=np.uint32,
)  # fmt: skip
HALF_SPECIALS = np.array([0x8000, 0x0001, 0x83FF, 0x0400, 0x7BFF, 0xFC00, 0x7C01, 0x7F7F, 0xFF80, 0x7F81], dtype="<u2")
"""Zero, subnormals, the largest number, infinity and a NaN, of float16 and of bfloat16."""


def words(count: int, seed: int) -> np.ndarray:
    """Fixed pseudo-random u32 words (the finaliser of MurmurHash3 over a counter)."""
    x = np.arange(count, dtype=np.uint32) * np.uint32(0x9E3779B9) + np.uint32(seed)
    for shift, factor in ((16, 0x85EBCA6B), (13, 0xC2B2AE35), (16, 1)):
        x = (x ^ (x >> np.uint32(shift))) * np.uint32(factor)
    return x


def ordinary_floats(count: int, seed: int) -> np.ndarray:
    """Finite floats of mixed sign with exponents of -12 to 3, as activations and gradients have."""
    raw = words(count, seed)
    exponent = (raw >> np.uint32(23) & np.uint32(15)) + np.uint32(115)
    return (raw & np.uint32(0x807FFFFF) | exponent << np.uint32(23)).view(np.float32)


def wild_floats(count: int, seed: int) -> np.ndarray:
    """Any bit pattern, every eighth a special value."""
    raw = words(count, seed)
    raw[::8] = SPECIALS[np.arange(len(raw[::8])) % len(SPECIALS)]
    return raw.view(np.float32)


TAME, TAMER, WILD, WILDER, LABELS, BYTES, KEY, RATE, BF16, OUT, OUT2, OUT3 = range(12)
ONE = ((1,), (1,))


def _flat(op: str, *inputs: int, strides: tuple[tuple[int, ...], ...] = ()) -> Instruction:
    return Instruction(op, (ELEMENTS,), inputs, (OUT,), strides=strides)


def _matmul(rows: int, columns: int, inner: int, ta: int, tb: int) -> Instruction:
    return Instruction("matmul", (rows, columns, inner), (TAME, TAMER), (OUT,), (ta, tb))


def _step(code: int, *inputs: int) -> Instruction:
    """A map of one operation; a choice takes labels as its condition, an operation on integers any words."""
    count = len(OPCODES[CODES[code]].sources or ())
    operands = (LABELS, *inputs)[:count] if count == 3 else inputs[:count]
    is_float = int(OPCODES[CODES[code]].result == Kind.F32)
    line = (count + 1, 0, 1, count, is_float, code, count, *range(count), *(0,) * (3 - count))
    return Instruction("map", (ELEMENTS,), operands, (OUT,), strides=((1,),) * count, code=line)


CASES: tuple[Instruction, ...] = (
    *(_matmul(*case) for case in ((7, 37, 257, 0, 0), (35, 9, 259, 0, 1), (64, 33, 100, 1, 0), (1, 70, 130, 1, 1))),
    _matmul(33, 2, 280, 0, 1),
    *(
        _flat(op, WILD, WILDER, strides=ONE)
        for op in ("add", "sub", "mul", "div", "maximum", "minimum", "equal", "less", "less_equal", "relu_backward")
    ),
    Instruction("mul", (80, 120), (WILD, WILDER), (OUT,), strides=((120, 1), (1, 0))),
    Instruction("sub", (80, 120), (WILD, WILDER), (OUT,), strides=((1, 0), (120, 1))),
    *(_flat(op, WILD) for op in ("neg", "abs", "sqrt", "exp", "log", "relu", "f32_to_i32", "i32_to_f32", "u32_to_f32")),
    *(_flat(op, TAME) for op in ("exp", "log")),
    *(_flat(op, BYTES) for op in ("u8_to_f32", "u8_to_i32")),
    *(_flat(op, LABELS, WILD, WILDER) for op in ("select", "select_word")),
    Instruction("row_sum", (60, 160), (TAME,), (OUT,)),
    Instruction("row_sum", (1371, 7), (WILD,), (OUT,)),
    Instruction("col_sum", (600, 16), (TAME,), (OUT,)),
    _flat("block_sum", TAME),
    Instruction("log_softmax", (600, 16), (TAME,), (OUT2, OUT3, OUT)),
    Instruction("log_softmax", (100, 70), (WILD,), (OUT2, OUT3, OUT)),
    Instruction("log_softmax_backward", (600, 16), (TAMER, TAME), (OUT2, OUT)),
    Instruction("nll_backward", (960, 10), (RATE, LABELS), (OUT,)),
    Instruction("sgd", (ELEMENTS,), (TAME, TAMER, WILD, RATE), (OUT2, OUT), (0x3F666666, 0x3A83126F, 1)),
    Instruction("sgd", (ELEMENTS,), (TAME, TAMER, WILD, RATE), (OUT2, OUT), (0x3F666666, 0, 0)),
    Instruction("uniform", (ELEMENTS - 1,), (KEY,), (OUT,), (5, 0xBD124925, 0x3D124925)),
    Instruction("dither", (ELEMENTS - 1,), (WILD, KEY), (OUT,), (6, 0x1FFF)),
    Instruction("fill", (ELEMENTS,), (), (OUT,), (0x12345678,)),
    Instruction("move_f32", (120, 80), (WILD,), (OUT,), strides=((1, 120),)),
    Instruction("move_word", (ELEMENTS,), (WILD,), (OUT,), strides=((1,),)),
    *(_step(code, WILD, WILDER, LABELS) for code in range(COVERED)),
    *(_step(code, TAME) for code in range(COVERED) if OPCODES[CODES[code]].sources == (Kind.F32,)),
    Instruction(
        "map",
        (80, 120),
        (TAME, RATE, TAMER),
        (OUT2, OUT),
        strides=((120, 1), (0, 0), (0, 1)),
        code=(7, 1, 3, 0x3F8CCCCD, 5, 1, 6, 1, 2, 4, 0, 1, 0, 0, 5, 4, 2, 0, 16, 6, 5, 0, 0),
    ),
    Instruction(
        "batch_matmul",
        (3, 2, 20, 17, 70),
        (TAME, TAMER),
        (OUT,),
        (1,),
        offsets=(3, 5),
        strides=((1400, 0, 70, 1), (1190, 17, 1, 70)),
    ),
    _flat("block_square_sum", TAME),
    Instruction("pad", (60, 70), (WILD,), (OUT,), (0x3F800000, 1), ((2, 3), (2, 1), (28, 60))),
    Instruction("concat", (60,), (WILD, WILDER), (OUT,), (1,), ((70,), (30,))),
    Instruction("take_rows", (900, 10, 11), (WILD, LABELS), (OUT,)),
    Instruction("scatter_rows", (900, 10, 11), (TAME, LABELS), (OUT,)),
    Instruction("row_max", (600, 16), (WILD,), (OUT2, OUT)),
    Instruction("softmax", (100, 70, 20), (TAME,), (OUT2, OUT3, OUT), (0x3F000000, 1)),
    Instruction("softmax", (100, 70, 1), (WILD,), (OUT2, OUT3, OUT), (0x3F000000, 0)),
    Instruction("softmax_backward", (100, 70), (TAME, TAMER), (OUT2, OUT), (0x3F000000,)),
    *(
        Instruction("layer_norm", (100, 70), (TAME, TAMER, WILD)[:count], (OUT2, OUT3, OUT), (0x3727C5AC, count))
        for count in (1, 2, 3)
    ),
    *(
        Instruction(
            "layer_norm_backward", (100, 70), (TAME, TAMER, WILDER, TAME, TAMER)[:count], (OUT2, OUT3, OUT), (count,)
        )
        for count in (4, 5)
    ),
    *(
        Instruction(
            "conv2d",
            (2, 6, 7, 9),
            (tensor, TAMER),
            (OUT,),
            strides=((2, 8, 15, 10), (4, 3, 2, 2), (2, 1, 1, 1), (1, 0, 1, 1)),
        )
        for tensor in (TAME, WILD)
    ),
    Instruction(
        "conv2d", (3, 4, 17, 5), (TAME, TAMER), (OUT,), strides=((3, 5, 8, 3), (5, 2, 2, 1), (1, 1, 2, 2), (1, 0, 2, 1))
    ),
    Instruction("max_pool", (20, 10, 11), (WILD,), (OUT2, OUT), strides=((20, 21), (), (2, 1, 3, 1), (2, 0, 2, 1))),
    Instruction(
        "max_pool_backward", (20, 3, 5), (TAME, LABELS), (OUT,), strides=((2, 3), (), (2, 1, 3, 1), (2, 1, 2, 1))
    ),
)

INT8_CASES: tuple[Instruction, ...] = (
    *(
        Instruction("quantize_int8", sizes, (x,), (OUT2, OUT), (transposed,))
        for x, sizes in ((TAME, (37, 259)), (WILD, (500, 2)), (WILD, (33, 9)), (LABELS, (300, 8)))
        for transposed in (0, 1)
    ),
    Instruction("matmul_int8", (35, 67, 320), (TAME, WILD, TAMER, WILDER), (OUT,)),
    Instruction("matmul_int8", (19, 32, 1088), (TAME, WILDER, TAMER, WILD), (OUT,)),
    Instruction("matmul_int8", (90, 33, 192), (WILD, TAME, WILDER, LABELS), (OUT,)),
)
"""The words of any array serve as bytes, so -128 occurs too."""


def _overlapping(sizes: tuple[int, ...], a_strides: tuple[int, int], b_strides: tuple[int, int], b: int) -> Instruction:
    """A matmul of views whose rows overlap, so that large operands fit the buffers."""
    strides = ((0, 0, *a_strides), (0, 0, *b_strides))
    scalars = (0, 0, int(b == BF16))
    return Instruction("batch_matmul", (1, 1, *sizes), (TAME, b), (OUT,), scalars, strides, offsets=(0, 0))


CPU_CASES = (
    _overlapping((37, 77, 790), (97, 1), (1, 89), BF16),
    _overlapping((53, 61, 70), (1, 97), (89, 1), BF16),
    _overlapping((67, 7, 270), (97, 1), (1, 89), TAMER),
    _overlapping((67, 9, 270), (97, 1), (1, 89), TAMER),
    _overlapping((9, 1030, 260), (1, 9), (31, 1), TAMER),
    _overlapping((20, 77, 790), (97, 1), (1, 89), BF16),
    _overlapping((4, 77, 790), (97, 1), (1, 89), TAMER),
    Instruction("take_rows", (900, 2, 10), (WILD, LABELS), (OUT,)),
    Instruction("add_rows", (900, 10, 11), (TAME, LABELS), (OUT, OUT2)),
    Instruction("select_rows", (3, 80, 40), (LABELS, WILD), (OUT,), strides=((0, 1, 0), (40, 0, 1))),
)
"""Cases for the kernels that only the C backend has: matmuls that are wide, thin or of few rows, a B of bfloat16, a
table of pairs, and updates of rows."""

GPU_CASES = (
    *(Instruction("log_softmax", (2, 2100), (x,), (OUT2, OUT3, OUT)) for x in (TAME, WILD)),
    Instruction("log_softmax_backward", (2, 2100), (TAMER, TAME), (OUT2, OUT)),
    Instruction("softmax", (4, 1100, 1100), (TAME,), (OUT2, OUT3, OUT), (0x3F000000, 1), offsets=(1097,)),
    Instruction("softmax_backward", (2, 2100), (TAME, TAMER), (OUT2, OUT), (0x3F000000,)),
)
"""Cases for the kernels that only a GPU has: those for long rows."""
NARROW_MATMULS = (
    Example((0, 0), (TensorType("f32", (130, 516)), TensorType("f32", (516, 3)))),
    Example((0, 0), (TensorType("f32", (3, 515)), TensorType("f32", (515, 130)))),
)
"""One for each of a GPU's kernels for narrow results. Their operands do not fit into `buffers`."""

LATER_CASES = (
    *(_step(code, x, WILDER, LABELS) for code in range(COVERED, len(CODES)) for x in (WILD, TAME)),
    Instruction("uniform", (ELEMENTS - 2,), (KEY,), (OUT,), (5, 0xBD124925, 0x3D124925), offsets=(2**34 + 3,)),
)
"""Cases for the operations that the digest does not cover, for comparing machines with each other."""

AWKWARD_PRODUCTS = (
    (1, 1, 255), (1, 33, 256), (47, 1, 257), (9, 65, 511), (64, 10, 64), (10, 64, 513), (13, 17, 1), (31, 32, 300),
    (70, 95, 33), (2, 3, 2305), (5, 40, 4100), (130, 9, 292),
)  # fmt: skip
"""Matmul sizes (rows, columns, inner) around tile and block boundaries, for tests and `solvent bench gpu`."""

AWKWARD_BROADCASTS = (
    ((3, 17), (3, 17)),
    ((2, 1, 5), (4, 1)),
    ((), (3, 7)),
    ((1,), (1,)),
    ((5, 1), (1, 6)),
    ((4, 3), (3,)),
)
"""Shapes of two operands, for tests and `solvent bench gpu`."""


def buffers() -> list[np.ndarray]:
    """Return the arrays that `CASES` number: inputs, then three outputs."""
    rate = np.full(16, 0x3DCCCCCD, dtype=np.uint32).view(np.float32)
    inputs = [
        ordinary_floats(ELEMENTS, 1),
        ordinary_floats(ELEMENTS, 2),
        wild_floats(ELEMENTS, 3),
        wild_floats(ELEMENTS, 44),
        (words(ELEMENTS, 5) % np.uint32(12)).astype(np.int32) - np.int32(1),
        words(ELEMENTS, 6).view(np.uint8)[:ELEMENTS].copy(),
        words(2, 7),
        rate,
        (ordinary_floats(ELEMENTS, 8).view(np.uint32) >> 16).astype("<u2").view(np.uint8),
    ]
    return [*inputs, *(np.zeros(ELEMENTS, dtype=np.uint32) for _ in range(3))]


def open_cases(backend: Backend, cases: Sequence[Instruction]) -> Machine:
    """A machine that holds the arrays of `buffers` and runs instructions which number them."""
    arrays = buffers()
    names = {dtype: name for name, dtype in DTYPES.items()}
    types = [TensorType(names[array.dtype], array.shape) for array in arrays]
    placement = Placement([], schedule=list(cases))
    placement.offset = [placement.extend(kind.bytes) for kind in types]
    machine = backend.open(placement, types)
    for value, array in enumerate(arrays):
        machine.write(value, array)
    return machine


def run_case(machine: Machine, index: int) -> list[Array]:
    """Run a case, and return its three output buffers, which are zeroed before."""
    outputs = OUT, OUT2, OUT3
    for value in outputs:
        machine.write(value, np.zeros(ELEMENTS, np.uint32))
    machine.run(index, index + 1, 3)
    return [machine.read(value) for value in outputs]


def compute_digests(backend: Backend, cases: Sequence[Instruction] = CASES) -> list[bytes]:
    """One digest per case."""
    machine = open_cases(backend, cases)
    outputs = (run_case(machine, index) for index in range(len(cases)))
    return [blake2b(b"".join(array.tobytes() for array in arrays), digest_size=16).digest() for arrays in outputs]


_passed: set[str] = set()


def check(backend: Backend) -> None:
    """Raise `KernelMismatch` unless a backend gives the committed digest. Runs once per process and backend."""
    if backend.name in _passed:
        return
    check_digest(backend, CASES, DIGEST)
    check_digest(backend, INT8_CASES, INT8_DIGEST)
    check_examples(backend)
    if backend.name.startswith("cuda"):
        check_digest(backend, GPU_CASES, GPU_DIGEST)
        check_narrow_matmuls(backend)
    if not backend.name.startswith(("cuda", "numpy")):  # these take no shortcuts
        check_digest(backend, CPU_CASES, CPU_DIGEST)
        check_attention(backend)
    _passed.add(backend.name)


def check_digest(backend: Backend, cases: Sequence[Instruction], digest: str) -> None:
    """Raise `KernelMismatch` unless the outputs of these cases have this digest."""
    _require_digest(backend, b"".join(compute_digests(backend, cases)), digest)


def check_narrow_matmuls(backend: Backend) -> None:
    """Raise `KernelMismatch` unless the outputs of `NARROW_MATMULS` have `NARROW_DIGEST`."""
    outputs: list[Array] = []
    for example in NARROW_MATMULS:
        kinds = example.inputs
        inputs = [ordinary_floats(kind.elements, seed).reshape(kind.shape) for seed, kind in enumerate(kinds)]
        outputs += compute_node(backend, apply_once("matmul", example.attributes, kinds), inputs)
    _require_digest(backend, b"".join(array.tobytes() for array in outputs), NARROW_DIGEST)


def _require_digest(backend: Backend, outputs: bytes, digest: str) -> None:
    actual = blake2b(outputs, digest_size=16).hexdigest()
    if actual != digest:
        raise KernelMismatch(
            f"the {backend.name} kernels give self-test digest {actual}, not {digest}: this build or hardware is not "
            "bit-exact, so do not run a worker on it"
        )


def check_examples(backend: Backend) -> None:
    """Raise `KernelMismatch` where a kernel that `CASES` leaves out differs from its definition. Milliseconds."""
    applied = [(op, OPERATORS[op].example) for op in ELEMENT_OPERATORS]
    for op, example in (*applied, *operation_examples(COVERED)):
        checked = apply_once(op, example.attributes, example.inputs)
        inputs = [example_array(kind, number) for number, kind in enumerate(example.inputs)]
        wanted = compute_outputs(op, checked.application(0, 3), [memoryview(array.tobytes()) for array in inputs])
        actual = [array.tobytes() for array in compute_node(backend, checked, inputs)]
        if actual != wanted:
            raise KernelMismatch(
                f"the {backend.name} kernel of {op} {example.attributes} computes {actual}, not {wanted}"
            )


def check_attention(backend: Backend) -> None:
    """Raise `KernelMismatch` if fused attention differs from the kernels that it replaces. Milliseconds."""
    shape = (AttentionExample.queries, AttentionExample.keys)
    checked = check_program(AttentionExample(mask=shape).build())
    schedule = compute_schedule(checked, block_elements=1)
    assert schedule is not None
    instructions = [build_instruction(checked, node) for node in range(len(checked.program.nodes))]
    unrolled = unroll(checked, schedule, instructions)
    machine = backend.open(unrolled.placement, unrolled.types)
    for _, value, kind in checked.start_state:
        machine.write(value, ordinary_floats(kind.elements, value).reshape(kind.shape))
    query, key = np.indices(shape)
    machine.write(SOURCES.index("mask"), np.where(3 * key < query, 0, -np.inf).astype(np.float32))
    machine.run(0, len(unrolled.placement.schedule), 0)
    fused = [machine.read(buffer).tobytes() for buffer in schedule.results.values()]
    for stage in unrolled.stages:
        machine.run(stage.first, stage.last, 0)
    if fused != [machine.read(buffer).tobytes() for buffer in schedule.results.values()]:
        raise KernelMismatch(
            f"fused attention differs from the other {backend.name} kernels: this build or hardware is not bit-exact, "
            "so do not run a worker on it"
        )


def operation_examples(first: int = 0) -> Iterator[tuple[str, Example]]:
    """A map of one operation for every operation from number ``first`` on."""
    for code, opcode in enumerate(CODES[first:], first):
        kinds = opcode.operation.sources or ()
        inputs = tuple(TensorType("f32" if kind == Kind.F32 else "i32", (2 * len(SPECIALS),)) for kind in kinds)
        yield "map", Example((0, 1, len(inputs), code, *range(len(inputs))), inputs)


def compute_node(backend: Backend, checked: CheckedProgram, inputs: Sequence[Array]) -> list[Array]:
    """Return the outputs of a program of one node (`apply_once`) as a backend's kernel computes them."""
    machine = backend.open(place_separately(checked, [build_instruction(checked, 0)]), checked.values)
    for value, array in enumerate(inputs):
        machine.write(value, array)
    machine.run(0, 1, 3)
    return [machine.read(value) for value in range(len(inputs), len(checked.values))]


def example_array(kind: TensorType, seed: int) -> np.ndarray:
    """Generate an example input: arbitrary floats or bytes, or integers mostly below 7 with some outliers."""
    raw = words(kind.elements, seed)
    if kind.dtype == "u8":
        return np.concatenate([HALF_SPECIALS.view(np.uint8), raw.astype(np.uint8)])[: kind.elements].reshape(kind.shape)
    near = np.where(raw % np.uint32(9) < 8, raw % np.uint32(7), raw).astype(np.uint32)
    data = wild_floats(kind.elements, seed) if kind.dtype == "f32" else near.astype(DTYPES[kind.dtype])
    return data.reshape(kind.shape)
