"""Numbers of any type become those of the chain, or the one that would be lost is named."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from solvent.ml.training.datasets.dtypes import narrow
from solvent.ml.training.datasets.errors import DataMalformed


@pytest.mark.parametrize(
    ("given", "dtype"),
    [
        (np.array([0, 255], np.uint8), "uint8"),
        (np.array([-128, 127], np.int8), "int32"),
        (np.array([0, 65535], np.uint16), "int32"),
        (np.array([0, 2**31 - 1], np.uint32), "int32"),
        (np.array([-(2**31), 2**31 - 1]), "int32"),
        (np.array([1, 2], ">i4"), "int32"),
        (np.array([True, False]), "int32"),
        (np.array([0.5, 2.0], np.float16), "float32"),
        (np.array([0.5, 2.0], ">f4"), "float32"),
        (np.array([0.5, 1e30]), "float32"),
        (np.array([1, 2.5], object), "float32"),
        (np.array([], np.float64), "float32"),
        ([[1, 2], [3, 4]], "int32"),
    ],
)
def test_narrowing_changes_no_value(given: Any, dtype: str) -> None:
    narrowed = narrow("x", given)
    assert narrowed.dtype == np.dtype(dtype)
    assert narrowed.flags.c_contiguous
    assert np.array_equal(narrowed, np.asarray(given).astype(dtype))


def test_an_array_of_a_supported_dtype_is_not_copied() -> None:
    given = np.zeros((3, 4), np.float32)
    assert narrow("x", given) is given


def test_floats_are_rounded_as_pytorch_does() -> None:
    given = np.random.default_rng(0).normal(size=(9000, 3))
    given[5000, 1] = np.nan
    given[:, 2] = 0.1 + 1e-17 * np.arange(9000)  # a constant, but for rounding
    assert np.array_equal(narrow("x", given), given.astype(np.float32), equal_nan=True)


SECONDS = np.stack([np.arange(5000) / 7, 1_700_000_000 + np.arange(5000.0)], axis=1)


@pytest.mark.parametrize(
    ("given", "words"),
    [
        (np.array([[1, 2], [3, 2**31]]), r"x\[1, 1\] is 2147483648: integers must be between"),
        (np.array([1, 2**40], np.uint64), r"x\[1\] is 1099511627776"),
        (np.where(np.arange(5000) == 4999, 1e39, 0.0), r"x\[4999\] is 1e\+39, too large for float32"),
        (SECONDS, r"x\[64, 1\] is 1700000064.0, which float32 rounds to 1700000000, .*: subtract the smallest first"),
        (np.array(["a", "b"]), r"x holds <U1, not numbers: x\[0\] is 'a'. Encode the categories"),
        (np.array([1, "b"], object), r"x\[1\] is 'b', which is not a number"),
        (np.array([1, None], object), r"x\[1\] is None: fill in"),
        (np.array([[1], [1, 2]], object), r"x\[0\] has shape \(1,\) and x\[1\] has \(2,\): pad"),
        (np.array(["2024-01-01"], "M8[D]"), "Convert times"),
        (np.array([1j]), "real and imaginary parts"),
        (np.ma.MaskedArray([1, 2], [False, True]), r"x\[1\] is masked"),
    ],
)
def test_the_number_that_would_be_lost_is_named(given: Any, words: str) -> None:
    with pytest.raises(DataMalformed, match=words):
        narrow("x", given)
