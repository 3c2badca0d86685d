"""Random operands for kernels, and the check of a result against its definition."""

from __future__ import annotations

import numpy as np
from hypothesis import strategies as st

from solvent.ml.exact.selftest import ordinary_floats, wild_floats, words
from solvent.runtime.vm.operators_int8 import list_packed_types
from tests.ml.exact.kernel_cases import BACKENDS, execute, interpret, one_operator

seeds = st.integers(0, 2**32 - 10)
small = st.integers(1, 6)


def floats(shape: tuple[int, ...], seed: int, wild: bool) -> np.ndarray:
    count = int(np.prod(shape))
    return (wild_floats if wild else ordinary_floats)(count, seed).reshape(shape)


def labels(count: int, seed: int, classes: int) -> np.ndarray:
    """Labels of which some lie just outside the classes."""
    return (words(count, seed) % np.uint32(classes + 2)).astype(np.int32) - np.int32(1)


def assert_defined(op: str, attributes: tuple[int, ...], arrays: list[np.ndarray]) -> None:
    """Every backend gives the bits of the interpreter, for every output, in both placements."""
    checked = one_operator(op, attributes, arrays)
    expected = interpret(checked, arrays)
    for backend in BACKENDS:
        assert execute(checked, arrays, backend=backend) == expected, (op, backend.name)


def packed(rows: int, inner: int, seed: int, wild: bool = False, among: tuple[int, ...] = ()) -> list[np.ndarray]:
    """An operand with any bytes, or with those ``among``."""
    scales, numbers = list_packed_types(rows, inner)
    chosen = np.random.default_rng(seed).choice(among or range(-128, 128), numbers.shape)
    return [floats(scales.shape, seed, wild), chosen.astype(np.uint8)]
