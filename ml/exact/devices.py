"""Device selection: the exact backend for ``cpu`` or ``cuda``."""

from __future__ import annotations

import os
import warnings
from functools import cache

from solvent.ml.exact.backend import Backend, KernelsMissing
from solvent.ml.exact.cuda.compiler import CudaCompilerError
from solvent.ml.exact.cuda.driver import CudaDevice, CudaError
from solvent.ml.exact.cuda.machine import CudaBackend
from solvent.ml.exact.numpy.backend import NAME as NUMPY
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.runtime.errors import SolventError

DEVICES = ("cpu", "cuda")
SLOWER = "30 to 220 times more slowly"
"""The slowdown without compiled kernels (measured in docs/exactness.md)."""


class DeviceMissing(SolventError):
    """The requested device is not available on this machine or in this release."""


def open_backend(device: str = "cpu", threads: int = 1) -> Backend:
    """Open a device's backend. ``threads`` applies only to a CPU and never changes results. Raises `DeviceMissing`."""
    if device not in DEVICES:
        raise DeviceMissing(f"unknown device {device!r}: exact mode supports {', '.join(DEVICES)}")
    return _card() if device == "cuda" else _processor(threads)


@cache
def _card() -> Backend:
    """Open the first GPU. Its kernels are compiled once per process."""
    try:
        return CudaBackend(CudaDevice())
    except (CudaError, CudaCompilerError) as error:
        raise DeviceMissing(str(error)) from None


def _processor(threads: int) -> Backend:
    """Open the compiled kernels, or NumPy's if they are missing or SOLVENT_INSTRUCTION_SET=numpy."""
    if os.environ.get("SOLVENT_INSTRUCTION_SET") == NUMPY:
        return NumpyBackend()
    try:
        from solvent.ml.exact.kernels import CpuBackend
    except KernelsMissing as error:
        warnings.warn(
            f"{error}. Falling back to NumPy, which computes the same bits {SLOWER}", RuntimeWarning, stacklevel=3
        )
        return NumpyBackend()
    return CpuBackend(threads)
