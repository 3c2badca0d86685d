"""The stand-in's tensor cores have NVIDIA's fragment layout: a matmul kernel of CUTLASS computes correctly on them.

The kernel is read from the installed package. It loads and stores fragments with ordinary instructions, so an error in
the stand-in's ``mma`` cannot be cancelled by another.
"""

from __future__ import annotations

import re
from importlib.metadata import distribution
from pathlib import Path

import numpy as np
import pytest
from cffi import FFI

from solvent.ml.exact.cuda import compiler
from solvent.ml.exact.cuda.driver import Call
from solvent.ml.exact.cuda.machine import CudaBackend

ROWS, COLUMNS, INNER = 64, 16, 96
ATOMS = {"m8n8k16": "SM75_8x8x16_S32S8S8S32_TN", "m16n8k32": "SM80_16x8x32_S32S8S8S32_TN"}
INSTANCE = """
extern "C" __global__ void {shape}(const int8_t *a, const int8_t *b, int32_t *c) {{
    using namespace cute;
    auto copy = make_tiled_copy(
        Copy_Atom<UniversalCopy<uint32_t>, int8_t>{{}}, Layout<Shape<_8, _4>>{{}}, Layout<Shape<_1, _4>>{{}});
    auto along_k = make_stride(Int<{inner}>{{}}, _1{{}});
    gemm_device(
        Shape<Int<{rows}>, Int<{columns}>, Int<{inner}>>{{}}, Shape<_32, _16, _32>{{}},
        a, along_k, Layout<Shape<_32, _32>, Stride<_32, _1>>{{}}, copy,
        b, along_k, Layout<Shape<_16, _32>, Stride<_32, _1>>{{}}, copy,
        c, Stride<Int<{columns}>, _1>{{}}, Layout<Shape<_32, _16>>{{}}, make_tiled_mma({atom}{{}}), 1, 0);
}}
"""


def build_source(cutlass: Path) -> str:
    """Return CUTLASS's kernel as a function, and for each shape of ``mma`` a kernel that calls it."""
    example = (cutlass / "examples/cute/tutorial/sgemm_2.cu").read_text()
    (kernel,) = re.findall(r"^template <class ProblemShape.*?^}", example, re.DOTALL | re.MULTILINE)
    function = re.sub(r"__global__ static\s+__launch_bounds__.*", "__device__ __forceinline__", kernel)
    sizes = {"rows": ROWS, "columns": COLUMNS, "inner": INNER}
    instances = (INSTANCE.format(shape=shape, atom=atom, **sizes) for shape, atom in ATOMS.items())
    return "\n".join(("#include <cute/tensor.hpp>", function, *instances))


@pytest.mark.thorough
def test_a_kernel_of_cutlass_multiplies_bytes(backend: CudaBackend, monkeypatch: pytest.MonkeyPatch) -> None:
    cutlass = Path(str(distribution("nvidia-cutlass").locate_file("cutlass_library/source")))
    folders = cutlass / "include", *compiler.find_in_wheels("cuda_cccl/include", "cuda_runtime/include")
    monkeypatch.setattr(compiler, "FLAGS", (*compiler.FLAGS, *(f"-I{folder}" for folder in folders)))
    device, text = backend.device, build_source(cutlass)
    assembly = compiler.compile_kernels(*device.target, text).decode()
    assert set(re.findall(r"mma\.sync\.aligned\.(\w+)\.row\.col\.s32\.s8\.s8\.s32", assembly)) == set(ATOMS)
    module, random = device.load(text), np.random.default_rng(1)
    for shape in ATOMS:
        a, b = (random.integers(-128, 128, (count, INNER), np.int8) for count in (ROWS, COLUMNS))
        c = np.zeros((ROWS, COLUMNS), np.int32)
        memory = [backend.allocate(array.nbytes) for array in (a, b, c)]
        for array, place in zip((a, b), memory, strict=False):
            device.upload(place.address, array.data)
        arguments = [FFI().new("uint64_t *", place.address) for place in memory]
        device.launch(Call(device.find_function(module, shape), ROWS // 32, 32, arguments))
        device.download(memory[2].address, c.data)
        np.testing.assert_array_equal(c, a.astype(np.int32) @ b.astype(np.int32).T, err_msg=shape)
