"""cuBLAS's float32 matmul, from the wheel ``nvidia-cublas-cu12``, as a baseline for the GPU kernels."""

from __future__ import annotations

from typing import Any

from cffi import FFI

from solvent.ml.exact.cuda.compiler import find_libraries
from solvent.runtime.errors import SolventError

_CUBLAS = """
typedef struct cublasContext *cublasHandle_t;
const char *cublasGetStatusString(int status);
int cublasCreate_v2(cublasHandle_t *handle);
int cublasSetMathMode(cublasHandle_t handle, int mode);
int cublasSgemm_v2(cublasHandle_t handle, int transpose_a, int transpose_b, int m, int n, int k, const float *alpha,
                   const void *a, int lda, const void *b, int ldb, const float *beta, void *c, int ldc);
"""
_DEFAULT_MATH = 0
"""Keeps all bits of float32: tensor cores with TF32 are another mode."""


class CublasError(SolventError):
    """cuBLAS is missing, or reports a failure; the message says which."""


class Cublas:
    """cuBLAS in the calling thread's CUDA context, on memory that was allocated there."""

    def __init__(self) -> None:
        self._ffi: Any = FFI()
        self._ffi.cdef(_CUBLAS)
        self._lib = self._open()
        handle = self._ffi.new("cublasHandle_t *")
        self._check(self._lib.cublasCreate_v2(handle))
        self._handle = handle[0]
        self._check(self._lib.cublasSetMathMode(self._handle, _DEFAULT_MATH))
        self._one, self._zero = self._ffi.new("float *", 1.0), self._ffi.new("float *", 0.0)

    def multiply(self, sizes: tuple[int, int, int], left: int, right: int, into: int) -> None:
        """Start ``into = left @ right`` for matrices in C order at these addresses; sizes as of a matmul."""
        rows, columns, inner = sizes
        # cuBLAS reads columns first, so it sees every matrix transposed: (AB)' = B'A'.
        a, b, c = (self._ffi.cast("void *", address) for address in (right, left, into))
        self._check(
            self._lib.cublasSgemm_v2(
                self._handle, 0, 0, columns, rows, inner, self._one, a, columns, b, inner, self._zero, c, columns
            )
        )

    def _open(self) -> Any:
        for name in find_libraries("cublas"):
            try:
                return self._ffi.dlopen(name)
            except OSError:
                continue
        raise CublasError("cuBLAS is not installed: run `pip install nvidia-cublas-cu12`")

    def _check(self, status: int) -> None:
        if status:
            raise CublasError(f"cuBLAS: {self._ffi.string(self._lib.cublasGetStatusString(status)).decode()}")
