"""Programs made to break a worker: whatever the checks accept, every backend computes as defined, within its memory.

One node of each operator, its attributes and shapes bent at random. What the checks refuse costs no memory; what they
accept and is small runs on all backends, whose every value must equal the interpreter's. (`make sanitize` runs the same
programs on kernels that stop at the first byte outside a value.)
"""

from __future__ import annotations

import random
import tracemalloc
from collections.abc import Sequence

import numpy as np
import pytest

from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.selftest import example_array
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.types import TensorType
from tests.ml.exact.kernel_cases import BACKENDS, execute, interpret, one_operator

NUMBERS = (
    0,
    1,
    2,
    3,
    4,
    5,
    7,
    16,
    17,
    33,
    255,
    1 << 16,
    1 << 31,
    (1 << 32) - 1,
    1 << 40,
    (1 << 63) - 1,
    -1,
    -2,
    -(1 << 63),
)
SMALL = 1 << 14
"""Bytes of values up to which a program is run."""
MAX_GAS = 1 << 15
"""Gas up to which a program is run. The smallest programs of the int8 operators need more than half of it."""


@pytest.mark.parametrize("op", OPERATORS)
def test_every_example_is_computed_as_defined(op: str) -> None:
    example = OPERATORS[op].example
    arrays = arrays_of(example.inputs, 1)
    require_defined(one_operator(op, example.attributes, arrays), arrays)


def arrays_of(inputs: Sequence[TensorType], seed: int) -> list[np.ndarray]:
    return [example_array(kind, seed + number) for number, kind in enumerate(inputs)]


def mutate_example(generator: random.Random, op: str) -> tuple[tuple[int, ...], list[TensorType]]:
    """An operator's example with one to three edits."""
    example = OPERATORS[op].example
    attributes, shapes = list(example.attributes), [(dtype, list(shape)) for dtype, shape in example.inputs]
    for _ in range(generator.randrange(1, 4)):
        numbers = generator.choice([attributes, *(shape for _, shape in shapes)])
        near = numbers is not attributes or generator.random() < 0.6
        new = generator.randrange(0, 7) if near else generator.choice(NUMBERS)
        place = generator.randrange(len(numbers) + 1)
        if place < len(numbers):
            numbers[place] = new
        elif generator.random() < 0.3:
            numbers.append(new)
    return tuple(attributes), [TensorType(dtype, tuple(shape)) for dtype, shape in shapes]


def require_defined(checked: CheckedProgram, arrays: list[np.ndarray]) -> None:
    expected = interpret(checked, arrays)
    for backend in BACKENDS:
        assert execute(checked, arrays, backend=backend) == expected, (checked.program, backend.name)


@pytest.mark.extended
@pytest.mark.parametrize("op", OPERATORS)
def test_every_accepted_program_is_computed_as_defined(op: str) -> None:
    generator, ran = random.Random(op), 0
    for seed in range(60):
        attributes, shapes = mutate_example(generator, op)
        if any(size <= 0 or size > SMALL for _, shape in shapes for size in shape):
            continue
        arrays = arrays_of(shapes, seed)
        try:
            checked = one_operator(op, attributes, arrays)
        except ProgramError:
            continue
        if sum(value.bytes for value in checked.values) <= SMALL and checked.gas <= MAX_GAS and ran < 8:
            require_defined(checked, arrays)
            ran += 1
    assert ran > 0, "every program was refused or too large"


@pytest.mark.extended(except_cases=["add", "neg", "col_sum", "broadcast_to"])
@pytest.mark.thorough(except_cases=["add", "neg", "col_sum", "broadcast_to", "matmul", "conv2d", "strided", "pad"])
@pytest.mark.parametrize("op", OPERATORS)
def test_a_program_of_absurd_sizes_is_checked_without_allocating(op: str) -> None:
    """Inputs are only spoken of here: zero bytes of them exist."""
    generator = random.Random(op + "!")
    tracemalloc.start()
    try:
        for _ in range(150):
            attributes, shapes = mutate_example(generator, op)
            huge = [
                np.broadcast_to(DTYPES[dtype].type(0), shape) for dtype, shape in shapes if min(shape, default=1) > 0
            ]
            if len(huge) == len(shapes):
                try:
                    one_operator(op, (*attributes[:-1], *(generator.choice(NUMBERS) for _ in attributes[-1:])), huge)
                except ProgramError:
                    continue
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()
