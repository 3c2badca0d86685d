"""MKL has detected the CPU before the compiler or a tolerant worker computes with PyTorch.

The race itself is too rare for a test. But MKL reads a debugging variable only while it detects the CPU, and that can
give it the value which the losing thread sees.
"""

from __future__ import annotations

import subprocess
import sys

import pytest
import torch

pytestmark = [pytest.mark.extended, pytest.mark.thorough]

SCRIPT = """
import importlib, os, sys
import numpy as np
import torch

importlib.import_module(sys.argv[1])
os.environ["MKL_VML_DEBUG_CPU_TYPE"] = "9"
angles = np.arange(1000, dtype=np.float32)
print(np.abs(torch.from_numpy(angles).cos().numpy() - np.cos(angles)).max())
"""
ROUNDING_ERROR = 1e-6


def measure_error_after_import(module: str) -> float:
    return float(subprocess.check_output([sys.executable, "-c", SCRIPT, module]))


@pytest.fixture(scope="module", autouse=True)
def _require_the_fault() -> None:
    has_avx2 = torch.backends.cpu.get_cpu_capability() in ("AVX2", "AVX512")
    if not has_avx2 or measure_error_after_import("torch") < ROUNDING_ERROR:
        pytest.skip("NOT RUN: PyTorch alone does not show MKL's fault here")


@pytest.mark.parametrize(
    "module",
    [
        "solvent.ml.train.stages",
        "solvent.ml.train.evaluation",
        "solvent.ml.capture.compile_file",
        "solvent.ml.certificates.scripts.process",
        "solvent.ml.tolerant.runner",
    ],
)
def test_the_first_cosines_of_a_process_are_accurate(module: str) -> None:
    assert measure_error_after_import(module) < ROUNDING_ERROR
