"""The widening operators: their definition and every backend against PyTorch, and the versions that have them."""

from __future__ import annotations

from importlib import import_module

import numpy as np
import pytest
import torch

from solvent.ml.exact.backend import Backend
from solvent.ml.exact.definition import apply_once, compute_outputs
from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.selftest import compute_node
from solvent.runtime.codec import encode
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.operators_widening import HALF_FORMATS
from solvent.runtime.vm.types import CANONICAL_NAN_F32, parse_type

DTYPES = {"bf16": torch.bfloat16, "f16": torch.float16}
EVERY_NUMBER = np.arange(1 << 16, dtype="<u2").view(np.uint8).reshape(256, 256, 2)
NAMES = ("widen_bf16", "widen_f16", "take_rows_bf16", "take_rows_f16")
BACKENDS = [*(CpuBackend(3, name) for name in INSTRUCTION_SETS), NumpyBackend()]


def by_pytorch(suffix: str) -> np.ndarray:
    """Return the float32 bits of all 65,536 numbers, with canonical NaNs."""
    wide = torch.from_numpy(EVERY_NUMBER).view(DTYPES[suffix]).squeeze(-1).float().numpy()
    return np.where(np.isnan(wide), np.uint32(CANONICAL_NAN_F32), wide.view(np.uint32))


@pytest.mark.parametrize("suffix", HALF_FORMATS)
def test_the_definition_widens_every_number_as_pytorch_does(suffix: str) -> None:
    widen = HALF_FORMATS[suffix].operation.function
    assert [widen(low, high) for low, high in EVERY_NUMBER.reshape(-1, 2).tolist()] == by_pytorch(
        suffix
    ).ravel().tolist()


@pytest.mark.parametrize("backend", BACKENDS, ids=lambda backend: backend.name)
@pytest.mark.parametrize("suffix", HALF_FORMATS)
def test_the_kernels_widen_and_look_up_every_number_as_pytorch_does(suffix: str, backend: Backend) -> None:
    table, wanted = parse_type("u8[256, 256, 2]"), by_pytorch(suffix)
    (found,) = compute_node(backend, apply_once(f"widen_{suffix}", (), (table,)), [EVERY_NUMBER])
    assert np.array_equal(found.view(np.uint32), wanted)
    index = np.array([*range(255, -1, -1), -1, 256], np.int32)
    lookup = apply_once(f"take_rows_{suffix}", (), (table, parse_type("i32[258]")))
    rows = compute_node(backend, lookup, [EVERY_NUMBER, index])[0].view(np.uint32)
    assert np.array_equal(rows[:256], wanted[::-1])
    assert (rows[256:] == CANONICAL_NAN_F32).all()


@pytest.mark.parametrize("suffix", HALF_FORMATS)
def test_a_lookup_is_defined_as_that_of_the_widened_table(suffix: str) -> None:
    table, index = EVERY_NUMBER[::86, ::52].copy(), np.array([2, 0, -1, 3, 1, -(2**31), 2**31 - 1], np.int32)

    def define(op: str, types: str, *given: bytes) -> bytes:
        node = apply_once(op, (), tuple(map(parse_type, types.split()))).application(0)
        return compute_outputs(op, node, list(map(memoryview, given)))[0]

    wide = define(f"widen_{suffix}", "u8[3,5,2]", table.tobytes())
    assert wide == by_pytorch(suffix)[::86, ::52].tobytes()
    wanted = define("take_rows", "f32[3,5] i32[7]", wide, index.tobytes())
    assert define(f"take_rows_{suffix}", "u8[3,5,2] i32[7]", table.tobytes(), index.tobytes()) == wanted


@pytest.mark.parametrize("given", ["u8[]", "u8[4, 3]", "f32[4, 2]"])
def test_only_pairs_of_bytes_are_widened(given: str) -> None:
    with pytest.raises(ProgramError):
        apply_once("widen_bf16", (), (parse_type(given),))


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("op", NAMES)
def test_released_runtimes_refuse_widening_operators(op: str, version: int) -> None:
    checked = apply_once(op, (), OPERATORS[op].example.inputs)
    assert checked.newest.since == 4
    sealed = import_module(f"solvent.runtime.releases.v{version}.vm.check")
    with pytest.raises(ProgramError, match=op):
        sealed.check_program(sealed.decode_program(encode(checked.program)))
