"""The fallback without a compiler. That it gives the interpreter's bits is tested with the kernels (`BACKENDS`)."""

from __future__ import annotations

import sys

import numpy as np
import pytest
import torch

from solvent.ml.exact import selftest
from solvent.ml.exact.backend import FpuModeError
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.instructions import ELEMENT_OPERATORS, KERNELS
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.exact.numpy.backend import OPERATORS, NumpyBackend
from solvent.ml.exact.selftest import ordinary_floats
from tests.ml.exact.kernel_cases import job_of, one_operator


def test_numpy_implements_everything_that_is_not_left_to_the_interpreter() -> None:
    assert {*OPERATORS, *ELEMENT_OPERATORS} == set(KERNELS)


def test_numpy_passes_the_self_test_case_by_case() -> None:
    assert selftest.compute_digests(NumpyBackend()) == selftest.compute_digests(CpuBackend())


def test_long_matmuls_are_summed_in_blocks_as_the_kernels_do() -> None:
    for size in ((5, 40, 520), (3, 2, 2305)):
        rows, columns, inner = size
        a, b = ordinary_floats(rows * inner, 1).reshape(rows, inner), ordinary_floats(columns * inner, 2)
        arrays = [a, b.reshape(inner, columns)]
        checked = one_operator("matmul", (0, 0), arrays)
        state = {f"t{i}": array for i, array in enumerate(arrays)}
        found = [
            Executor(checked, backend=backend).run_step(state, job_of(checked), 0, {}, ()).metrics["out"].tobytes()
            for backend in (CpuBackend(), NumpyBackend())
        ]
        assert found[0] == found[1]


def test_without_compiled_kernels_numpy_is_used_and_the_slowdown_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "solvent.ml.exact.kernels")
    monkeypatch.setitem(sys.modules, "solvent.ml.exact._kernels", None)
    with pytest.warns(RuntimeWarning, match=r"C compiler .* NumPy, .* times more slowly"):
        assert open_backend().name == "numpy"


def test_the_numpy_backend_can_be_selected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOLVENT_INSTRUCTION_SET", "numpy")
    assert isinstance(open_backend(), NumpyBackend)


def test_numpy_refuses_a_thread_that_flushes_subnormals() -> None:
    x = np.ones((2, 2), np.float32)
    checked = one_operator("neg", (), [x])
    executor = Executor(checked, backend=NumpyBackend())
    executor.run_step({"t0": x}, job_of(checked), 0, {}, ())
    assert torch.set_flush_denormal(True)
    try:
        with pytest.raises(FpuModeError, match="flushes subnormal"):
            executor.run_step({"t0": x}, job_of(checked), 0, {}, ())
    finally:
        torch.set_flush_denormal(False)
