"""Device selection: the exact backend for ``cpu``, ``cuda`` or ``cuda:N``."""

from __future__ import annotations

import os
import re
from functools import cache

from solvent.ml.exact.backend import Backend, KernelsMissing
from solvent.ml.exact.numpy.backend import NAME as NUMPY
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.runtime.errors import SolventError
from solvent.text.user_warnings import warn_user

DEVICES = ("cpu", "cuda")
SLOWER = "many times more slowly"
"""The slowdown without compiled kernels."""


class DeviceMissing(SolventError):
    """The requested device is not available on this machine or in this release."""


def open_backend(device: str = "cpu", threads: int = 1) -> Backend:
    """Open a device's backend. ``threads`` applies only to a CPU and never changes results. Raises `DeviceMissing`."""
    number = gpu_number(device)
    return _processor(threads) if number is None else _card(number)


def gpu_number(device: str) -> int | None:
    """Return the number of a device's GPU, or None for the CPU. Raises `DeviceMissing` for an unknown name."""
    if match := re.fullmatch(r"cuda(?::([0-9]{1,4}))?", device):
        return int(match[1] or 0)
    if device != "cpu":
        raise DeviceMissing(f"unknown device {device!r}: exact mode supports {', '.join(DEVICES)} and cuda:N")
    return None


@cache
def _card(number: int) -> Backend:
    """Open a GPU, once per process. The imports need cffi, which a browser lacks."""
    from solvent.ml.exact.cuda.compiler import CudaCompilerError
    from solvent.ml.exact.cuda.driver import CudaDevice, CudaError
    from solvent.ml.exact.cuda.machine import CudaBackend

    try:
        return CudaBackend(CudaDevice(number))
    except (CudaError, CudaCompilerError) as error:
        raise DeviceMissing(str(error)) from None


def _processor(threads: int) -> Backend:
    """Open the compiled kernels, or NumPy's if they are missing or SOLVENT_INSTRUCTION_SET=numpy."""
    if os.environ.get("SOLVENT_INSTRUCTION_SET") == NUMPY:
        return NumpyBackend()
    try:
        from solvent.ml.exact.kernels import CpuBackend
    except KernelsMissing as error:
        warn_user(f"{error}. Falling back to NumPy, which computes the same bits {SLOWER}", RuntimeWarning)
        return NumpyBackend()
    return CpuBackend(threads)
