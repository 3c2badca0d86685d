"""Refusing a program that exceeds the chain's limits, if possible before its long loops are unrolled.

Every step of a loop adds the same nodes. So the user's own function is lowered with its loops cut to two short lengths,
and the size is extrapolated. What is dead, shared or fused in the whole program is so in the short ones too.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from solvent.ml.capture.user_step.unrolling import SequenceLoop, unrolling
from solvent.runtime.codec import encode
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.program import MAX_NODES, MAX_PROGRAM_BYTES, Program

USUAL_STEP_NODES = {"CTC loss": 31, "LSTM": 28, "GRU": 28, "RNN": 11}
"""About what a trained step adds. These only decide whether a program is measured, never whether it is refused."""
SHORT_STEPS = 3
"""The first and the last step differ from the others."""
ADDED_STEPS = 16
"""A multiple of the eight tensors that one node joins."""
MEASURED_LENGTHS = 3
"""Each takes a trace. Loops of further, shorter lengths count with `SHORT_STEPS` only."""
ROUNDING = 0.05
"""The share by which an extrapolation may be too high: a sum over all steps gets a new node only every few steps."""
HEADROOM = 0.1
"""The share of the limits that an advised length leaves, for the optimizer and for the longer numbers of late nodes."""


class ProgramTooLarge(ProgramError):
    """A program has more nodes or bytes than the chain accepts."""


class LongLoops(BaseException):
    """Ends a trace whose loops may be too long. It is no `Exception`, which the user's code might catch."""


class _Size(NamedTuple):
    nodes: float
    bytes: float

    @classmethod
    def of(cls, program: Program) -> _Size:
        return cls(len(program.nodes), len(encode(program)))

    @property
    def share(self) -> float:
        """The size as a share of the limit that it reaches first."""
        return max(self.nodes / MAX_NODES, self.bytes / MAX_PROGRAM_BYTES)

    def describe_excess(self) -> str:
        if self.nodes > MAX_NODES:
            return f"{self.nodes:,.0f} nodes, more than the limit of {MAX_NODES:,}"
        return f"{self.bytes:,.0f} bytes, more than the limit of {MAX_PROGRAM_BYTES:,}"


def validate_size(program: Program) -> None:
    """Raise `ProgramTooLarge` if a step's program exceeds the limits."""
    size = _Size.of(program)
    if size.share > 1:
        raise ProgramTooLarge(
            f"the step's program has {size.describe_excess()}. It repeats each layer, and each step of a recurrent "
            f"layer, a CTC loss or a Python loop: use at most about {(1 - HEADROOM) / size.share:.0%} of the sequence "
            "length, or of the layers"
        )


def may_be_too_long(loops: Iterable[SequenceLoop]) -> bool:
    """Return whether the loops of one step are worth measuring."""
    return sum(loop.length * loop.passes * USUAL_STEP_NODES[loop.kind] for loop in loops) > MAX_NODES


@contextmanager
def stopping_at_long_loops() -> Iterator[None]:
    """Raise `LongLoops` before the loop with which those of this block `may_be_too_long`."""
    loops = []

    def note(loop: SequenceLoop) -> int:
        loops.append(loop)
        if may_be_too_long(loops):
            raise LongLoops
        return loop.length

    with unrolling(note):
        yield


def validate_loops(build_program: Callable[[], Program]) -> None:
    """Raise `ProgramTooLarge` if the program that a function traces would exceed the limits with its whole loops."""
    loops: set[SequenceLoop] = set()

    def measure(extended_from: float) -> _Size:
        def choose_steps(loop: SequenceLoop) -> int:
            loops.add(loop)
            return SHORT_STEPS + ADDED_STEPS if loop.length >= extended_from else SHORT_STEPS

        with unrolling(choose_steps):
            return _Size.of(build_program())

    short = measure(float("inf"))
    lengths = sorted({loop.length for loop in loops if loop.length >= SHORT_STEPS + ADDED_STEPS})
    extended = [(length, measure(length)) for length in lengths[-MEASURED_LENGTHS:]]
    if not extended:
        return
    longest = lengths[-1]
    estimate = _extrapolate(short, extended, longest)
    least = _Size(estimate.nodes * (1 - ROUNDING), estimate.bytes * (1 - ROUNDING))
    if least.share <= 1:
        return

    fitting = bisect_right(range(1, longest), 1 - HEADROOM, key=lambda cut: _extrapolate(short, extended, cut).share)
    causes = sorted({f"the {loop.kind} over {loop.length:,} steps" for loop in loops if loop.length in dict(extended)})
    remedy = f"Sequences of about {fitting:,} steps would fit: truncate, split or downsample them"
    raise ProgramTooLarge(
        f"the program would have at least {least.describe_excess()}, because it unrolls {' and '.join(causes)}. "
        f"{remedy if fitting else 'Use fewer layers'}"
    )


def _extrapolate(short: _Size, extended: Sequence[tuple[int, _Size]], max_steps: int) -> _Size:
    """Return the size with loops of at most ``max_steps``.

    :param extended: for ascending lengths, the size with `ADDED_STEPS` in each loop that is at least so long.
    """
    nodes, byte_count = short
    counted_steps = SHORT_STEPS
    for length, size in extended:
        steps = max(0, min(length, max_steps) - counted_steps)
        nodes += steps * (size.nodes - short.nodes) / ADDED_STEPS
        byte_count += steps * (size.bytes - short.bytes) / ADDED_STEPS
        counted_steps = length
    return _Size(nodes, byte_count)
