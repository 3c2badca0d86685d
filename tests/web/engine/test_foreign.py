"""The adapter for cffi against cffi, both on the native kernels."""

from __future__ import annotations

import random
import weakref

import numpy as np
import pytest

from solvent.ml.exact import _kernels
from solvent.ml.exact.kernel_build import declarations
from web.adapters.foreign import Ffi, Library
from web.builder.kernels import COMMON_SOURCES

pytestmark = pytest.mark.thorough

DECLARATIONS = declarations((COMMON_SOURCES / "solvent.h").read_text("utf-8"))
FFI = Ffi(DECLARATIONS)
LIBRARY = Library(_kernels.__file__, DECLARATIONS)
RECORDS = "struct solvent_instruction[]"
EDGES = [sign * 2**power + step for sign in (1, -1) for power in (0, 31, 32, 63, 64) for step in (-1, 0)]
RANKS = {"op": 0, "rank": 0, "work": 0, "misspelt": 0, "scalar": 1, "size": 1, "offset": 1, "stride": 2}


def attempt(function, *arguments):
    """Return a call's result, or the type of its error."""
    try:
        return function(*arguments)
    except Exception as error:
        return type(error)


def assign(record, field, indices, value) -> None:
    if not indices:
        setattr(record, field, value)
        return
    array = getattr(record, field)
    for index in indices[:-1]:
        array = array[index]
    array[indices[-1]] = value


def test_random_assignments_give_the_same_bytes_or_the_same_error():
    real = _kernels.ffi.new(RECORDS, 2)
    adapted = FFI.new(RECORDS, 2)
    outcomes = set()
    for _ in range(5000):
        field = random.choice(list(RANKS))
        indices = [random.choice([-1, 0, 1, 2, 7, 8, 15, 16]) for _ in range(RANKS[field])]
        case = (field, indices, random.choice([*EDGES, 1.0, "1", None, True, np.int64(7)]))
        outcome = attempt(assign, real[1], *case)
        assert attempt(assign, adapted[1], *case) == outcome, case
        assert bytes(adapted) == bytes(_kernels.ffi.buffer(real))
        outcomes.add(outcome)
    assert outcomes == {None, AttributeError, IndexError, OverflowError, TypeError}


def test_a_cast_wraps_an_address_in_the_same_way():
    real = _kernels.ffi.new(RECORDS, 1)
    adapted = FFI.new(RECORDS, 1)
    for address in EDGES:
        real[0].out[3] = _kernels.ffi.cast("void *", address)
        adapted[0].out[3] = FFI.cast("void *", address)
        assert bytes(adapted) == bytes(_kernels.ffi.buffer(real))


def test_calls_give_and_refuse_the_same():
    def name_set(ffi, library, arguments):
        return ffi.string(library.solvent_instruction_set(*arguments))

    for arguments in [(), (0, 0), (0.0,), (None,), *zip(EDGES)]:
        assert attempt(name_set, FFI, LIBRARY, arguments) == attempt(name_set, _kernels.ffi, _kernels.lib, arguments)


@pytest.mark.parametrize("ffi", [FFI, _kernels.ffi], ids=["adapter", "cffi"])
def test_a_pointer_keeps_its_array_and_releases_its_resource(ffi):
    array = np.zeros(4, np.int32)
    assert attempt(ffi.from_buffer, "int32_t[]", array[::2]) is ValueError
    reference = weakref.ref(array)
    released = []
    pointer = ffi.gc(ffi.from_buffer("int32_t[]", array), released.append)
    del array
    assert reference() is not None
    assert not released
    del pointer
    assert len(released) == 1
