"""The int8 kernels give the CPU's bits: with ``dp4a``, and on the tensor cores of two generations."""

from __future__ import annotations

import re
from typing import Any

import numpy as np
import pytest

from solvent.ml.exact import selftest
from solvent.ml.exact.backend import Backend, Instruction
from solvent.ml.exact.cuda import compiler, driver, int8, matmul
from solvent.ml.exact.cuda.machine import CudaBackend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.kernels import CpuBackend
from solvent.runtime.vm.schedule import compute_schedule
from tests.gpu.stand_in import StandIn
from tests.ml.exact import frozen_layers
from tests.ml.exact.kernel_cases import one_operator
from tests.ml.exact.operands import floats, packed

UNITS = {71: "dp4a.s32.s32", 76: "mma.sync.aligned.m8n8k16", 85: "mma.sync.aligned.m16n8k32"}
"""By compute capability. No such GPUs exist, so they get PTX for 7.0, 7.5 and 8.0."""


def assert_same(backend: Backend, op: str, attributes: tuple[int, ...], arrays: list[np.ndarray]) -> None:
    checked = one_operator(op, attributes, arrays)
    found, wanted = (selftest.compute_node(one, checked, arrays) for one in (backend, CpuBackend(1)))
    assert [array.tobytes() for array in found] == [array.tobytes() for array in wanted], attributes


@pytest.mark.parametrize("transposed", [0, 1])
def test_quantization_is_right_at_the_edges_of_panels_and_groups(backend: CudaBackend, transposed: int) -> None:
    for shape in ((1, 1), (16, 64), (17, 135), (33, 196), (300, 200)):
        x = floats(shape, 3, False).copy()
        x.flat[5::997] = np.resize(selftest.SPECIALS, len(x.flat[5::997])).view(np.float32)
        assert_same(backend, "quantize_int8", (transposed,), [x])


def test_ties_overflow_and_the_smallest_scales_are_quantized_as_defined(backend: CudaBackend) -> None:
    least = np.float32(1016 * 2.0**-126)
    rows = [(64.75, 62.25), (63.75, 63.25), (3e38, 3e38), (3e38, 1e30), (least, 0), (np.nextafter(least, 0 * least), 0)]
    assert_same(backend, "quantize_int8", (0,), [np.array(rows, np.float32)])


@pytest.mark.parametrize("tile", [matmul.SMALL, matmul.LARGE], ids=["small", "large"])
@pytest.mark.parametrize("capability", UNITS)
def test_the_matmul_is_right_for_any_bytes_and_scales(
    gpu: StandIn, capability: int, tile: matmul.Tile, monkeypatch: pytest.MonkeyPatch
) -> None:
    gpu.controls.capability = capability
    monkeypatch.setattr(matmul, "list_tiles", lambda sizes: (tile,))
    backend = CudaBackend(driver.CudaDevice())
    launch = int8.build_int8_launch(Instruction("matmul_int8", (1, 1, 64), (), ()), ())
    assembly = compiler.compile_kernels(*backend.device.target, launch.kernel.source).decode()
    assert launch.threads == tile.threads
    assert set(re.findall(r"dp4a[\w.]+|mma\.sync\.aligned\.\w+", assembly)) == {UNITS[capability]}
    for rows, columns, inner, wild in ((1, 1, 64, False), (130, 77, 448, False), (47, 72, 256, True)):
        operands = [*packed(rows, inner, 4, wild), *packed(columns, inner, 5, wild)]
        assert_same(backend, "matmul_int8", (rows, columns), operands)
    for among in ((-128,), (127,), (0,)):
        operands = [*packed(3, 128, 6, among=(-128,)), *packed(9, 128, 7, among=among)]
        assert_same(backend, "matmul_int8", (3, 9), operands)


@pytest.mark.parametrize(
    "recompute", [False, compute_schedule(frozen_layers.CHECKED, 1, 0)], ids=["compact", "scheduled"]
)
def test_frozen_weights_are_quantized_once_and_each_step_is_one_graph(
    gpu: StandIn, backend: CudaBackend, recompute: Any
) -> None:
    executor, state = Executor(frozen_layers.CHECKED, backend=backend, recompute=recompute), frozen_layers.draw_state(0)
    assert frozen_layers.run_resident(executor, state, 1) == frozen_layers.run_every_node(state, 1)
    launches = gpu.launches
    assert frozen_layers.run_resident(executor, state, 3) == frozen_layers.run_every_node(state, 3)
    assert launches >= executor.compute_placement().setup > 0
    assert (gpu.graph_launches, gpu.launches) == (4, launches)
