"""The stand-in finds the faults that it is there to find, in kernels written to have them."""

from __future__ import annotations

import numpy as np
import pytest
from cffi import FFI

from solvent.ml.exact.cuda.driver import Call, CudaContextLost, CudaError
from solvent.ml.exact.cuda.machine import CudaBackend

FAULTS = {
    "out of bounds": "x[i + 1] = 1;",
    "out of bounds in block 0": "s[t + 1] = 1; __syncthreads(); x[i] = s[63 - t];",
    "misaligned": "if (i == 0) *(float4 *)(x + 1) = make_float4(1, 2, 3, 4);",
    "data race in block 1": "x[t] = i;",
    "data race in block 0": "s[t] = i; __syncthreads(); x[i] = s[63 - t]; s[t] = 0;",
    "data race": "x[i] = x[i ^ 1];",
    "uninitialized shared memory in block 1": "if (i < 64) s[t] = i; __syncthreads(); x[i] = s[63 - t];",
    "divergent barrier": "if (t < 32) __syncthreads(); x[i] = 1;",
    "divergent warp instruction": "if (t % 2) x[i] = __shfl_xor_sync(~0u, i, 1);",
}


def run(backend: CudaBackend, body: str) -> list[float]:
    """Run two blocks of 64 threads on 128 floats."""
    device, memory, found = backend.device, backend.allocate(512), np.empty(128, np.float32)
    head = "__shared__ float s[64]; int t = threadIdx.x, i = blockIdx.x * 64 + t;"
    function = device.find_function(device.load(f'extern "C" __global__ void k(float *x) {{ {head} {body} }}'), "k")
    device.launch(Call(function, 2, 64, [FFI().new("uint64_t *", memory.address)]))
    device.download(memory.address, found.data)
    return list(found)


def test_threads_exchange_values_through_shared_memory_and_shuffles(backend: CudaBackend) -> None:
    found = run(backend, "s[t] = __shfl_xor_sync(~0u, i, 1); __syncthreads(); x[i] = s[63 - t];")
    assert found == [i ^ 63 ^ 1 for i in range(128)]


@pytest.mark.parametrize("fault", FAULTS)
def test_a_faulty_kernel_loses_the_context(backend: CudaBackend, fault: str) -> None:
    with pytest.raises(CudaContextLost, match=fault):
        run(backend, FAULTS[fault])


def test_an_approximate_instruction_does_not_load(backend: CudaBackend) -> None:
    with pytest.raises(CudaError, match=r"unknown div\.approx\.f32"):
        run(backend, "x[i] = __fdividef(x[i], t);")
