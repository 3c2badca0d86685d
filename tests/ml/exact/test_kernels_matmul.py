"""The matmul kernels against the NumPy backend, on both sides of each limit of ``csrc/matmul.h``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import product
from typing import NamedTuple

import numpy as np
import pytest

from solvent.ml.exact.backend import Backend, Instruction
from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.selftest import SPECIALS
from tests.ml.exact.single_instructions import MUCH_WORK, each_cpu_backend, run_instruction

ALL_THREADS = range(2, 8)


class Shape(NamedTuple):
    rows: int
    columns: int
    inner: int
    a_transposed: int = 0
    b_transposed: int = 0
    b_is_bf16: int = 0


def draw_operand(random: np.random.Generator, count: int, inner: int, tiny: float) -> np.ndarray:
    """Draw [count, inner] floats. Special values stay within a few rows, so that NaN hides few wrong sums.

    One row is all ``tiny``. Its products with another such row underflow, to a sum of -0 if their signs differ.
    """
    x = random.standard_normal((count, inner), np.float32)
    special = random.permutation(count)[: count // 2]
    x[special[:1]] = tiny
    x[special[1:2]] *= np.float32(2**-130)
    x[special[2:3]] = -0.0
    for row in special[3:12]:
        x.view(np.uint32)[row, random.integers(inner)] = random.choice(SPECIALS)
    return x


def assert_same_bits(plain: Instruction, a: np.ndarray, b: np.ndarray, is_bf16: int, threads: Sequence[int]) -> None:
    """With ``is_bf16``, the kernels get B's high halves at an odd address, and NumPy gets them widened."""
    elements = int(np.prod(plain.sizes[:-1]))
    tested, stored = plain, b
    if is_bf16:
        halves = (b.view(np.uint32) >> 16).astype("<u2")
        b = (halves.astype(np.uint32) << 16).view(np.float32)
        stored = np.frombuffer(b"\0" + halves.tobytes(), np.uint8)
        tested = replace(plain, scalars=(*plain.scalars, 1), starts=(0, 1, 0))
    expected = run_instruction(NumpyBackend(), plain, [a, b], elements)
    for backend, count in each_cpu_backend(threads):
        is_same = run_instruction(backend, tested, [a, stored], elements) == expected
        assert is_same, (backend.name, count, tested)


def check_matmul(shape: Shape, seed: int, threads: Sequence[int], repeats: int = 0) -> None:
    """``repeats`` is the number of equal rows at the end of A or, if it is transposed, of zero terms."""
    random = np.random.default_rng(seed)
    a = draw_operand(random, shape.rows, shape.inner, -(2**-100))
    b = draw_operand(random, shape.columns, shape.inner, 2**-100)
    if repeats and shape.a_transposed:
        a[:, -repeats:] = 0
        b[:, -repeats:] = b[:, -1:]
    elif repeats:
        a[-repeats:] = a[-1]
    a = np.ascontiguousarray(a.T if shape.a_transposed else a)
    b = np.ascontiguousarray(b if shape.b_transposed else b.T)
    plain = Instruction("matmul", shape[:3], (0, 1), (2,), (shape.a_transposed, shape.b_transposed), work=MUCH_WORK)
    assert_same_bits(plain, a, b, shape.b_is_bf16, threads)


SHAPES = {
    "wide": Shape(70, 275, 67, b_transposed=1),
    "wide, transposed A": Shape(259, 130, 65, a_transposed=1),
    "few terms": Shape(517, 130, 8),
    "few columns": Shape(70, 8, 790, b_transposed=1),
    "bfloat16, several chunks": Shape(33, 110, 790, b_transposed=1, b_is_bf16=1),
    "bfloat16, shared panels": Shape(45, 53, 790, b_is_bf16=1),
    "bfloat16, one element": Shape(1, 1, 1, b_is_bf16=1),
    "general, shared P": Shape(43, 331, 270),
    "general, shared Q": Shape(101, 45, 270, a_transposed=1),
    "thin A": Shape(8, 1061, 270, a_transposed=1),
    "thin B": Shape(499, 9, 530, a_transposed=1),
    "one row": Shape(1, 101, 270, b_transposed=1),
    "few rows, bfloat16": Shape(8, 53, 523, b_transposed=1, b_is_bf16=1),
    "few rows, several panels": Shape(28, 51, 257, b_transposed=1),
}
LARGE_SHAPES = {
    "general, P is shared in several passes": Shape(61, 99, 3400, a_transposed=1),
    "general, Q is shared in several passes": Shape(99, 61, 3400, b_transposed=1),
    "general, a shared Q of several blocks": Shape(1070, 1061, 3, a_transposed=1),
    "general, too large for two threads to share": Shape(2060, 2051, 2, a_transposed=1),
    "several shared chunks": Shape(125, 250, 700, b_is_bf16=1),
    "the shared panels are packed twice": Shape(35, 17, 24_100, b_transposed=1, b_is_bf16=1),
    "transposed A in several passes": Shape(257, 129, 769, a_transposed=1, b_transposed=1),
}


@pytest.mark.extended
@pytest.mark.parametrize("name", SHAPES)
@pytest.mark.parametrize("repeats", [0, 5])
def test_each_kernel_gives_the_defined_bits(name: str, repeats: int) -> None:
    check_matmul(SHAPES[name], 0, [3], repeats)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("name", LARGE_SHAPES)
def test_matmuls_of_several_blocks_give_the_defined_bits(name: str) -> None:
    check_matmul(LARGE_SHAPES[name], 0, ALL_THREADS, repeats=2)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["4", "17"])
@pytest.mark.parametrize("rows", range(1, 34))
def test_each_number_of_few_rows_gives_the_defined_bits(rows: int) -> None:
    random = np.random.default_rng(rows)
    for is_bf16, a_transposed in product((0, 1), repeat=2):
        columns = int(random.choice([7, 8, 9, 49, random.integers(10, 110)]))
        inner = int(random.choice([max(64, 8 * rows), 256, 257, random.integers(258, 600)]))
        check_matmul(Shape(rows, columns, inner, a_transposed, 1, is_bf16), rows, [2, 3], int(random.choice([0, 0, 2])))


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("inner", [32_768, 32_769])
def test_few_rows_that_fill_the_scratch_give_the_defined_bits(inner: int) -> None:
    check_matmul(Shape(32, 8, inner, b_transposed=1), 0, [2])


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0", "1", "2", "3"])
@pytest.mark.parametrize("seed", range(64))
def test_batches_that_share_b_give_the_defined_bits(seed: int) -> None:
    """Each batch axis may or may not allow folding, by B's stride or by A's."""
    random = np.random.default_rng(seed)
    first, second = (int(size) for size in random.choice([1, 2, 3, 4], 2))
    rows, columns, inner = (1, 1, 2, 4)[seed % 4], 13, 130
    a_second = rows * inner + int(random.choice([0, 0, 0, 5]))
    a_strides = (second * a_second + int(random.choice([0, 0, 0, 3])), a_second, inner, 1)
    b_batch = (int(stride) for stride in random.choice([0, 0, 0, 7], 2))
    b_strides = (*b_batch, *[(1, inner + 1), (columns, 1)][seed // 4 % 2])
    a = draw_operand(random, 80, inner, -(2**-100)).reshape(-1)
    b = draw_operand(random, 2 * columns, inner, 2**-100).reshape(-1)
    sizes, scalars = (first, second, rows, columns, inner), (seed // 8 % 2, 0)
    plain = Instruction("batch_matmul", sizes, (0, 1), (2,), scalars, (a_strides, b_strides), MUCH_WORK, offsets=(1, 3))
    assert_same_bits(plain, a, b, seed // 16 % 2, [3])


LIMITS = (
    Shape(64, 256, 64),
    Shape(512, 128, 8),
    Shape(256, 128, 64, a_transposed=1),
    Shape(64, 4, 768),
    Shape(32, 320, 256),
    Shape(64, 64, 512, a_transposed=1),
    Shape(64, 14, 256),
    Shape(8, 1024, 256, a_transposed=1),
    Shape(8, 256, 1024),
    Shape(512, 15, 512, a_transposed=1),
    Shape(8, 48, 768, b_is_bf16=1),
    Shape(48, 32, 32, a_transposed=1, b_is_bf16=1),
)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(6 * len(LIMITS)))
def test_generated_matmuls_near_a_limit_give_the_defined_bits(seed: int) -> None:
    random = np.random.default_rng(seed)
    limit = LIMITS[seed % len(LIMITS)]
    rows, columns, inner = (size + int(random.choice([-1, 0, 0, 1, 2, random.integers(40)])) for size in limit[:3])
    shape = limit._replace(rows=rows, columns=columns, inner=inner, b_transposed=int(random.random() < 0.3))
    check_matmul(shape, seed, ALL_THREADS, repeats=int(random.choice([0, 0, 0, 2, 40])))


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0", "1", "2"])
@pytest.mark.parametrize("seed", range(24))
def test_batches_of_strided_views_give_the_defined_bits(seed: int) -> None:
    random = np.random.default_rng(seed)
    shape = (Shape(21, 67, 70, b_is_bf16=1), Shape(515, 131, 5), Shape(8, 1030, 257))[seed % 3]
    sizes = (int(random.integers(1, 3)), int(random.integers(1, 3)), *shape[:3])
    a_strides = (5, 0, *[(300, 1), (300, 1), (1, 600), (3, 2), (0, 1)][random.integers(5)])
    b_strides = (3, 7, *[(1100, 1), (1100, 1), (1, 300), (2, 3), (1, 0)][random.integers(5)])
    a_end = 2 + np.dot(a_strides, np.subtract((*sizes[:2], shape.rows, shape.inner), 1))
    b_end = 4 + np.dot(b_strides, np.subtract((*sizes[:2], shape.inner, shape.columns), 1))
    a = random.standard_normal(a_end, np.float32)
    b = random.standard_normal(b_end, np.float32)
    joins_heads = seed % 2
    strides = (a_strides, b_strides)
    plain = Instruction("batch_matmul", sizes, (0, 1), (2,), (joins_heads, 0), strides, MUCH_WORK, offsets=(1, 3))
    assert_same_bits(plain, a, b, shape.b_is_bf16, [2, 3 + seed % 5])


@pytest.mark.parametrize(("size", "inner"), [(77, 20), (45, 270)])
def test_threads_that_share_a_masked_matrix_compute_its_lower_triangle(size: int, inner: int) -> None:
    random = np.random.default_rng(0)
    operands = [draw_operand(random, size, inner, tiny) for tiny in (-(2**-100), 2**-100)]
    strides = ((0, 0, inner, 1), (0, 0, 1, inner))
    sizes = (1, 1, size, size, inner)
    masked = Instruction("batch_matmul", sizes, (0, 1), (2,), (0, 1), strides, MUCH_WORK, offsets=(0, 0))

    def compute_triangle(backend: Backend) -> np.ndarray:
        result = run_instruction(backend, masked, operands, size * size)
        return np.tril(np.frombuffer(result, np.uint32).reshape(size, size))

    expected = compute_triangle(NumpyBackend())
    # Not `each_cpu_backend`, whose recording would also compare the upper triangle, which is undefined.
    for name, threads in product(INSTRUCTION_SETS, (1, *ALL_THREADS)):
        assert np.array_equal(compute_triangle(CpuBackend(threads, name)), expected), (name, threads)
