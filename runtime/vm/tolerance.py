"""Tolerant mode: training on ordinary kernels, judged by distance instead of equality.

A segment that a solver trained with PyTorch at some *precision* is replayed exactly from its committed start, and then
again by the *perturbed* program, in which the operands of every matmul and convolution are rounded stochastically, as
coarsely as that precision would. How far these noisy replays end from the exact one shows which tensors are stable.
All of it is jobs, disputable like any other: the replays, and the comparison of their ends, whose output (the
*figures*) is judged here.

Distances are relative, ||claimed - replayed|| / ||replayed - start||, in parts per 10^9: one for each tensor of the
state, and one for all together.

How far a segment moved the whole state is its *magnitude*. It takes no replay, only the two checkpoints.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import isqrt
from typing import NamedTuple

from solvent.runtime.codec import U63, Hash, Record
from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.vm.check import CheckedProgram, StateEntry
from solvent.runtime.vm.job import Claim, DataSource, Job
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operator_base import require, require_range
from solvent.runtime.vm.operators_linear import FLAT_BLOCK
from solvent.runtime.vm.operators_map import CODES
from solvent.runtime.vm.operators_views import MAX_JOINED
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.softfloat import F32, unpack
from solvent.runtime.vm.types import TensorType

PRECISIONS = ("fp32", "tf32", "bf16")
PRODUCTS = ("matmul", "batch_matmul", "conv2d")
MAX_REPLAYS = 6
PARTS = 1_000_000_000
FACTOR = 4
"""The default ratio of a single tensor's tolerance to the whole state's."""
MAX_DISTANCE = (1 << 63) - 1
"""The cap on distances. It also stands for any error in a tensor that did not move."""
FIGURES = "figures"
"""The one tensor that a comparison leaves."""
MAGNITUDE = "magnitude"
"""The one tensor that a measurement of a segment's magnitude leaves."""


class Rounding(NamedTuple):
    """Mantissa bits that a precision keeps of a matmul's operands and results. None leaves them unchanged."""

    operands: int
    results: int | None


ROUNDINGS = {"fp32": Rounding(20, None), "tf32": Rounding(10, None), "bf16": Rounding(7, 7)}


class _Writer:
    """Mutable: builds a program node by node. Inputs come first."""

    def __init__(self, inputs: Iterable[Input]) -> None:
        self.inputs = tuple(inputs)
        self.nodes: list[Node] = []
        self.count = len(self.inputs)

    def add(self, op: str, attributes: Sequence[int], inputs: Sequence[int], outputs: int = 1) -> int:
        """Append a node and return the number of its first output."""
        self.nodes.append(Node(op=op, attributes=tuple(attributes), inputs=tuple(inputs)))
        self.count += outputs
        return self.count - outputs

    def program(self, state: Iterable[Named], metrics: Iterable[Named] = ()) -> Program:
        return Program(
            version=1, inputs=self.inputs, nodes=tuple(self.nodes), state=tuple(state), metrics=tuple(metrics)
        )


# -- Noisy replays -----------------------------------------------------------------------------------------------------


def perturb_program(training: CheckedProgram, precision: str) -> Program:
    """Return the training program with stochastically rounded matmuls, seeded by the job's ``noise``. Raises
    `ProgramError`."""
    require(precision in ROUNDINGS, f"precision {precision!r} is not one of {', '.join(PRECISIONS)}")
    program = training.program
    rounding = ROUNDINGS[precision]
    require(all(source.kind != "noise" for source in program.inputs), "the program already has a noise input")
    require(
        any(node.op in PRODUCTS for node in program.nodes),
        "the program has no matmul or convolution to round: train it in exact mode",
    )
    writer = _Writer([*program.inputs, Input(kind="noise", name="noise", dtype="u32", shape=(2,))])
    noise = writer.count - 1
    renumbered = list(range(noise))
    """The new number of every value."""
    rounded: dict[int, int] = {}
    """Every rounded operand, which is rounded once for all matmuls that read it, as hardware does."""
    for index, node in enumerate(program.nodes):
        is_rounded = node.op in PRODUCTS
        inputs = [renumbered[value] for value in node.inputs]
        if is_rounded:
            for value in inputs:
                if value not in rounded:
                    rounded[value] = writer.add("dither", (len(rounded), rounding.operands), (value, noise))
            inputs = [rounded[value] for value in inputs]
        outputs = len(training.application(index).outputs)
        first = writer.add(node.op, node.attributes, inputs, outputs)
        renumbered += range(first, first + outputs)
        if is_rounded and rounding.results is not None:
            stream = (1 << 31) + index
            renumbered[-1] = writer.add("dither", (stream, rounding.results), (first, noise))
    state = [Named(name=entry.name, value=renumbered[entry.value]) for entry in program.state]
    return writer.program(state, [Named(name=entry.name, value=renumbered[entry.value]) for entry in program.metrics])


# -- Their comparison --------------------------------------------------------------------------------------------------


def compared_states(replays: int) -> tuple[str, ...]:
    """Return the states that a comparison reads, in the order in which `comparison_root` takes their tensors."""
    require_range("number of noisy replays", replays, 1, MAX_REPLAYS)
    return ("start", "claimed", "replayed", *(f"noisy{number}" for number in range(1, replays + 1)))


def distance_program(state: Sequence[StateEntry], replays: int) -> Program:
    """Return the program that compares states, given the training program's. Raises `ProgramError` where one has no
    distance.

    It reads every tensor NAME of the training state as ``start/NAME``, ``claimed/NAME``, ``replayed/NAME`` and
    ``noisy1/NAME`` to ``noisyM/NAME``, and leaves `FIGURES`, f32[T + 1, 2 + M]. Rows: the T tensors by name, then the
    whole state. Columns: ||replayed - start||^2, ||claimed - replayed||^2 and ||noisy_i - replayed||^2, times 2^64.
    """
    names = compared_states(replays)
    inputs = [
        Input(kind="state", name=f"{prefix}/{name}", dtype=kind.dtype, shape=kind.shape)
        for name, _, kind in state
        for prefix in names
    ]
    writer = _Writer(inputs)
    figures = []
    for number, (name, _, kind) in enumerate(state):
        require(kind.dtype != "u32", f"tensor {name!r} is u32, which has no distance: train it in exact mode")
        start, claimed, replayed, *noisy = range(number * len(names), (number + 1) * len(names))
        if kind.dtype == "f32":
            figures += [_square_distance(writer, kind, other, replayed) for other in (start, claimed, *noisy)]
        else:
            nothing = writer.add("fill", (0, 1), ())
            figures += [nothing, _difference(writer, kind, claimed, replayed), *(nothing for _ in noisy)]
    columns = 2 + replays
    by_tensor = writer.add("reshape", (len(state), columns), (_join(writer, figures),))
    whole = writer.add("reshape", (1, columns), (writer.add("col_sum", (), (by_tensor,)),))
    return writer.program([Named(name=FIGURES, value=writer.add("concat", (0,), (by_tensor, whole)))])


_SCALE = 0x4F800000
"""2^32 as f32: squares of Adam's second moments would vanish below the smallest float."""
_INFINITY = 0x7F800000


def _square_distance(writer: _Writer, kind: TensorType, one: int, other: int) -> int:
    """Return the sum over (2^32 (a - b))^2, as a tensor of one element."""
    subtract = CODES.index(Opcode.SUB_F32)
    multiply = CODES.index(Opcode.MUL_F32)
    scaled = writer.add("map", (1, _SCALE, 1, 4, subtract, 0, 1, multiply, 3, 2), (one, other))
    return _total(writer, writer.add("block_square_sum", (), (scaled,)), kind)


def _difference(writer: _Writer, kind: TensorType, one: int, other: int) -> int:
    """Compare integer tensors: 0 if all elements are equal, otherwise infinity."""
    if kind.dtype == "u8":
        one, other = (writer.add("cast", (1,), (value,)) for value in (one, other))
    equal = CODES.index(Opcode.EQUAL_I32)
    select = CODES.index(Opcode.SELECT_F32)
    differing = writer.add("map", (2, 0, _INFINITY, 1, 5, equal, 0, 1, select, 4, 2, 3), (one, other))
    return _total(writer, writer.add("block_sum", (), (differing,)), kind)


def _total(writer: _Writer, sums: int, kind: TensorType) -> int:
    """Return the sum of the sums over blocks of a tensor."""
    blocks = -(-kind.elements // FLAT_BLOCK)
    while blocks > 1:
        sums = writer.add("block_sum", (), (sums,))
        blocks = -(-blocks // FLAT_BLOCK)
    return sums


def _join(writer: _Writer, pieces: Sequence[int]) -> int:
    """Concatenate one-dimensional tensors."""
    while len(pieces) > 1:
        groups = [pieces[first : first + MAX_JOINED] for first in range(0, len(pieces), MAX_JOINED)]
        pieces = [writer.add("concat", (0,), group) if len(group) > 1 else group[0] for group in groups]
    return pieces[0]


def comparison_root(state: Sequence[StateEntry], tensors: Sequence[Sequence[Hash]]) -> bytes:
    """Return the root of the state that a comparison starts from: for each of `compared_states` its tensors' roots by
    name."""
    names = compared_states(len(tensors) - 3)
    entries = [
        (f"{prefix}/{name}", kind.dtype, kind.shape, root)
        for prefix, roots in zip(names, tensors, strict=True)
        for (name, _, kind), root in zip(state, roots, strict=True)
    ]
    return state_tree(sorted(entries)).root


def figures_root(figures: bytes, replays: int) -> bytes:
    """Return the root of the state that a comparison ends in."""
    columns = 2 + replays
    return state_tree([(FIGURES, "f32", (len(figures) // (4 * columns), columns), tensor_root(figures))]).root


_NO_DATA = DataSource(root=bytes(32), sample_count=0, fields=(), order_seed=bytes(32), batch_size=0)


def comparison_job(program: bytes, start: bytes) -> Job:
    """Return the job that compares states: one step that reads nothing but them."""
    return Job(
        program=program,
        start=start,
        first_step=0,
        steps=1,
        seed=0,
        data=_NO_DATA,
        scalar_names=(),
        scalars_root=tensor_root(b""),
        scalar_rows=0,
        noise=0,
    )


# -- Magnitudes --------------------------------------------------------------------------------------------------------


_SCALED_BACK = 0x2F800000
"""2^-32 as f32."""


def magnitude_program(state: Sequence[StateEntry]) -> Program:
    """Return the program that measures how far a segment moved the state, given the training program's.

    It reads every f32 tensor NAME as ``end/NAME`` and ``start/NAME``, and leaves `MAGNITUDE`, f32[1]: the Euclidean
    distance of the two states. It does a part of what `distance_program` does, and is always smaller.
    """
    kinds = [(name, kind) for name, _, kind in state if kind.dtype == "f32"]
    writer = _Writer(
        Input(kind="state", name=f"{prefix}/{name}", dtype=kind.dtype, shape=kind.shape)
        for name, kind in kinds
        for prefix in ("end", "start")
    )
    squares = [_square_distance(writer, kind, 2 * at, 2 * at + 1) for at, (_, kind) in enumerate(kinds)]
    joined = _join(writer, squares or [writer.add("fill", (0, 1), ())])
    square = _total(writer, writer.add("block_sum", (), (joined,)), TensorType("f32", (max(len(squares), 1),)))
    root = CODES.index(Opcode.SQRT_F32)
    multiply = CODES.index(Opcode.MUL_F32)
    found = writer.add("map", (1, _SCALED_BACK, 1, 3, root, 0, multiply, 2, 1), (square,))
    return writer.program([Named(name=MAGNITUDE, value=found)])


def magnitude_claim(
    state: Sequence[StateEntry], program: bytes, start: Sequence[Hash], end: Sequence[Hash], magnitude: int
) -> Claim:
    """Return the claim that a segment moved the state by ``magnitude``, f32 bits. ``program`` is the root of
    `magnitude_program`; ``start`` and ``end`` are the roots of the two states' tensors, by name."""
    named = [
        (f"{prefix}/{name}", kind.dtype, kind.shape, root)
        for prefix, roots in (("end", end), ("start", start))
        for (name, _, kind), root in zip(state, roots, strict=True)
        if kind.dtype == "f32"
    ]
    left = state_tree([(MAGNITUDE, "f32", (1,), tensor_root(magnitude.to_bytes(4, "little")))])
    return Claim(job=comparison_job(program, state_tree(named).root), end=left.root)


# -- The judgement -----------------------------------------------------------------------------------------------------


class Judgement(Record):
    """The result of comparing a claimed state with its replay. Distances are parts per 10^9 of the replay's update."""

    passed: bool
    """Whether ``distance`` is within ``threshold``."""
    stable: bool
    """False if ignored tensors make up most of the update. The segment is then too long for its precision, and only
    exact kernels are sure to pass."""
    tensor: U63
    """The index of the tensor whose distance is largest for its threshold. The index after the last is the whole
    state."""
    distance: U63
    """That tensor's distance from the exact replay."""
    threshold: U63
    """The largest distance that it may have."""
    ignored: U63
    """The number of tensors left out because rounding noise alone takes them beyond the tolerance."""


def judge_figures(figures: bytes, tensors: int, replays: int, tau_max: int, factor: int = FACTOR) -> Judgement:
    """Judge a comparison of a state of ``tensors`` tensors. Raises `ProgramError` unless it has as many figures.

    The state as a whole may lie ``tau_max`` from the exact replay, in parts per 10^9, and a single tensor ``factor``
    times as far. Tensors whose noisy replays lie beyond ``tau_max`` say nothing and are left out, unless they are most
    of the state: some have no true gradient, like a bias before a batch norm. But they, too, must lie within ``factor``
    times the way that the whole state moved: garbage there would ruin the model, or make all that follows NaN, which
    anybody can compute without training.

    Noise never makes the limits narrower. Where a sum changes its sign under a ReLU, a replay jumps a thousand times
    farther than its usual noise, and too seldom for a few noisy replays to show it (docs/design/tolerance.md).
    """
    columns = 2 + replays
    require(
        len(figures) == 4 * columns * (tensors + 1),
        f"figures has {len(figures)} bytes, which does not match {tensors} tensors",
    )
    words = [int.from_bytes(figures[at : at + 4], "little") for at in range(0, len(figures), 4)]
    worst = (0, 0, 1)  # (tensor, distance, threshold)
    ignored = 0
    moved = 0
    claimed = 0
    all_moved, all_claimed = words[tensors * columns : tensors * columns + 2]
    for tensor in range(tensors):
        row = words[tensor * columns : (tensor + 1) * columns]
        distance, *noise = [_distance(square, row[0]) for square in row[1:]]
        if max(noise) > tau_max:
            ignored += 1
            worst = _closer(worst, (tensor, _distance(row[1], all_moved), factor * PARTS))
            continue
        moved = moved + _integer(row[0])
        claimed = claimed + _integer(row[1])
        worst = _closer(worst, (tensor, distance, factor * tau_max))
    stable = 2 * moved >= _integer(all_moved)
    whole = _relative(claimed, moved) if stable else _distance(all_claimed, all_moved)
    tensor, distance, threshold = _closer(worst, (tensors, whole, max(1, tau_max)))
    return Judgement(
        passed=distance <= threshold,
        stable=stable,
        tensor=tensor,
        distance=distance,
        threshold=threshold,
        ignored=ignored,
    )


def _closer(one: tuple[int, int, int], other: tuple[int, int, int]) -> tuple[int, int, int]:
    """Return the (row, distance, threshold) whose distance is larger for its threshold; ``other`` if they are equal."""
    return other if other[1] * one[2] >= one[1] * other[2] else one


def _distance(square: int, moved: int) -> int:
    """Return sqrt(square / moved) in parts, from f32 bit patterns. Infinity and NaN give `MAX_DISTANCE`."""
    if max(square, moved) >= F32.infinity:
        return MAX_DISTANCE
    return _relative(_integer(square), _integer(moved))


def _relative(square: int, moved: int) -> int:
    """sqrt(square / moved) in parts per 10^9, rounded down."""
    if square == 0:
        return 0
    return min(isqrt(square * PARTS * PARTS // moved), MAX_DISTANCE) if moved else MAX_DISTANCE


def _integer(bits: int) -> int:
    """Return the magnitude of an f32 in units of the smallest."""
    number, exponent = unpack(F32, bits & ~F32.sign)
    return number << exponent - F32.least_exponent
