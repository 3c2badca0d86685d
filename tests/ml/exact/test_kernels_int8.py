"""The int8 kernels: against the interpreter at small sizes, and against NumPy's at the sizes of their blocks."""

from __future__ import annotations

import numpy as np
import pytest

from solvent.bench.kernels.cross_suite import INT8_MODEL, train_model
from solvent.ml.exact import selftest
from solvent.ml.exact.backend import Backend
from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.training.hashing import compute_state_root
from tests.ml.exact.kernel_cases import BACKENDS, execute, one_operator
from tests.ml.exact.operands import assert_defined, floats, packed
from tests.ml.exact.single_instructions import assert_same_as_numpy


def assert_as_numpy(op: str, attributes: tuple[int, ...], arrays: list[np.ndarray]) -> None:
    checked = one_operator(op, attributes, arrays)
    expected = execute(checked, arrays, backend=NumpyBackend())
    for backend in (*BACKENDS, *(CpuBackend(3, name) for name in INSTRUCTION_SETS)):
        assert execute(checked, arrays, backend=backend) == expected, backend.name


@pytest.mark.parametrize("backend", BACKENDS, ids=lambda backend: backend.name)
def test_every_backend_gives_the_committed_digest(backend: Backend) -> None:
    selftest.check_digest(backend, selftest.INT8_CASES, selftest.INT8_DIGEST)


@pytest.mark.extended
@pytest.mark.parametrize(("shape", "transposed", "wild"), [((1, 131), 0, False), ((2, 6), 1, True)])
def test_quantization_matches_the_interpreter(shape: tuple[int, int], transposed: int, wild: bool) -> None:
    assert_defined("quantize_int8", (transposed,), [floats(shape, 1, wild)])


@pytest.mark.extended
def test_ties_overflow_and_the_smallest_scales_match_the_interpreter() -> None:
    least = np.float32(1016 * 2.0**-126)
    rows = [(64.75, 62.25), (63.75, 63.25), (3e38, 3e38), (3e38, 1e30), (least, 0), (np.nextafter(least, 0 * least), 0)]
    assert_defined("quantize_int8", (0,), [np.array(rows, np.float32)])


@pytest.mark.parametrize("wild", [False, True])
def test_matmul_matches_the_interpreter(wild: bool) -> None:
    assert_defined("matmul_int8", (5, 9), [*packed(5, 192, 1, wild), *packed(9, 192, 2, wild)])


@pytest.mark.parametrize("transposed", [0, 1])
@pytest.mark.parametrize("shape", [(1, 1), (16, 64), (17, 135), (300, 200), (64, 1100)])
def test_quantization_is_right_at_the_edges_of_panels_and_groups(shape: tuple[int, int], transposed: int) -> None:
    x = floats(shape, 3, False).copy()
    x.flat[5::997] = np.resize(selftest.SPECIALS, len(x.flat[5::997])).view(np.float32)
    assert_as_numpy("quantize_int8", (transposed,), [x])


@pytest.mark.parametrize("size", [(1, 1, 64), (16, 32, 128), (47, 17, 2112), (21, 290, 2048), (290, 49, 2240)])
def test_matmul_is_right_at_the_edges_of_tiles_and_blocks(size: tuple[int, int, int]) -> None:
    rows, columns, inner = size
    assert_as_numpy("matmul_int8", (rows, columns), [*packed(rows, inner, 4), *packed(columns, inner, 5)])


DIVIDED_SIZES = {
    "a shared block": (131, 70, 192),
    "shared blocks in several passes": (200, 530, 4096),
    "few rows": (20, 300, 192),
    "many blocks": (130, 2500, 2048),
}


@pytest.mark.extended(except_cases=["a shared block", "few rows"])
@pytest.mark.thorough(except_cases=["a shared block", "few rows"])
@pytest.mark.parametrize("name", DIVIDED_SIZES)
def test_every_division_of_a_matmul_among_threads_gives_the_defined_bits(name: str) -> None:
    rows, columns, inner = DIVIDED_SIZES[name]
    assert_same_as_numpy("matmul_int8", (rows, columns), [*packed(rows, inner, 4), *packed(columns, inner, 5)])


@pytest.mark.parametrize("among", [(-128,), (127,), (-128, 127), (-65, -64, 64, 65), (-128, -1, 0, 1, 2, 127), (0,)])
def test_no_dot_product_saturates(among: tuple[int, ...]) -> None:
    for others in ((127,), (-128,), (-128, 127)):
        assert_as_numpy("matmul_int8", (18, 33), [*packed(18, 192, 6, among=among), *packed(33, 192, 7, among=others)])


@pytest.mark.extended
def test_a_training_reaches_the_same_state_root_with_every_instruction_set_and_with_numpy() -> None:
    backends = (CpuBackend(3), *(CpuBackend(1, name) for name in INSTRUCTION_SETS[1:]), NumpyBackend())
    (root,) = {compute_state_root(train_model(INT8_MODEL, 3, backend, int8=True)) for backend in backends}
    assert root != compute_state_root(train_model(INT8_MODEL, 3, CpuBackend()))
