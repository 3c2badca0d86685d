"""Which library and instructions PyTorch's matmuls use on this machine, and how fast they are."""

from __future__ import annotations

import ctypes
import os
import re
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import TypedDict

import torch
from torch.nn import functional

SIZE = 384
"""Large enough for a library's tuned kernels, and a fraction of a second where bfloat16 is emulated."""
FLOAT32, BFLOAT16, ONEDNN = "float32", "bfloat16", "float32, to_mkldnn()"


class Matmul(TypedDict):
    """One way in which PyTorch multiplies matrices."""

    library: str
    instructions: str
    gflops: float


def probe_matmuls(device: str = "cpu") -> dict[str, Matmul]:
    """Probe float32 and bfloat16 on one thread, and oneDNN's float32, which is not PyTorch's default on x86."""
    torch.set_num_threads(1)
    x = torch.rand(SIZE, SIZE, device=device)
    half = x.bfloat16()
    matmuls = {FLOAT32: _probe(lambda: _multiply(x)), BFLOAT16: _probe(lambda: _multiply(half))}
    if x.is_cuda:
        return {name: {**matmul, "library": "cuBLAS", "instructions": "CUDA"} for name, matmul in matmuls.items()}
    if torch.backends.mkldnn.is_available():  # type: ignore[no-untyped-call]
        blocked = x.to_mkldnn()
        matmuls[ONEDNN] = _probe(lambda: [functional.linear(blocked, blocked) for _ in range(3)])
    return matmuls


def _multiply(x: torch.Tensor) -> float:
    """Multiply in the three layouts of a linear layer's forward and backward pass, and wait for the results."""
    return sum(float(y[0, 0]) for y in (x @ x.T, x @ x, x.T @ x))


def _probe(three_matmuls: Callable[[], object]) -> Matmul:
    library, instructions = name_library(_trace(three_matmuls))
    seconds = []
    for _ in range(3):
        start = time.thread_time()
        three_matmuls()
        seconds.append(time.thread_time() - start)
    return {"library": library, "instructions": instructions, "gflops": 6e-9 * SIZE**3 / min(seconds)}


def _trace(work: Callable[[], object]) -> str:
    """Return what MKL and oneDNN print about some work in their verbose modes."""
    with tempfile.TemporaryFile("w+") as file, ExitStack() as stack:
        saved_stdout = os.dup(1)
        stack.callback(os.close, saved_stdout)
        stack.callback(os.dup2, saved_stdout, 1)
        os.dup2(file.fileno(), 1)
        for library in (torch.backends.mkl, torch.backends.mkldnn):
            if library.is_available():
                stack.enter_context(library.verbose(library.VERBOSE_ON))
        work()
        ctypes.CDLL(None).fflush(None)
        file.seek(0)
        return file.read()


def name_library(trace: str) -> tuple[str, str]:
    """Return the library and the instructions that a verbose trace shows. MKL names instructions only on Intel's
    CPUs."""
    if kernel := re.search(r"exec,cpu,(?:matmul|inner_product),([^,]+)", trace):
        return "oneDNN", kernel[1]
    if re.search(r"MKL_VERBOSE \w*GEMM", trace):
        named = re.search(r"\(Intel\(R\) ((?:AVX|SSE|AMX)[^)]*)\)", trace)
        return "MKL", named[1] if named else "not reported"
    blas = re.search(r"BLAS_INFO=(\w+)", torch.__config__.show())
    library = "ATen" if blas is None or blas[1] == "mkl" else f"ATen or BLAS ({blas[1]})"
    return library, torch.backends.cpu.get_cpu_capability()
