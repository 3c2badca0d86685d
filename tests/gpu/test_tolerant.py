"""Tolerant mode's fused kernels on the stand-in. PyTorch has no GPU here, so its tensors are copied for each launch."""

from __future__ import annotations

import ctypes
from collections.abc import Sequence

import pytest
import torch

from solvent.ml.exact import selftest
from solvent.ml.exact.backend import Instruction
from solvent.ml.exact.cuda.machine import BorrowingMachine, CudaBackend
from solvent.ml.exact.definition import apply_once
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.tolerant import fused, runner
from solvent.ml.tolerant.layout_ops import TORCH_DTYPES
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.types import TensorType
from tests.gpu.stand_in import StandIn
from tests.ml.tolerant.captured_tasks import perceptron


@pytest.fixture(autouse=True)
def _copy_tensors(backend: CudaBackend, monkeypatch: pytest.MonkeyPatch) -> None:
    class Copying(BorrowingMachine):
        def __init__(self, on: CudaBackend, instructions: Sequence[Instruction], types: Sequence[TensorType]) -> None:
            super().__init__(on, instructions, types)
            self.instructions = instructions

        def run_at(self, index: int, addresses: Sequence[int], step: int) -> None:
            assert not any(address % 16 for address in addresses)
            sizes = [self.types[value].bytes for value, _ in self.instructions[index].list_places()]
            hosts = [
                memoryview((ctypes.c_char * size).from_address(at)) for size, at in zip(sizes, addresses, strict=True)
            ]
            copies = [backend.allocate(size) for size in sizes]
            for host, copy in zip(hosts, copies, strict=True):
                self.device.upload(copy.address, host)
            super().run_at(index, [copy.address for copy in copies], step)
            for host, copy in zip(hosts, copies, strict=True):
                self.device.download(copy.address, host)

    monkeypatch.setattr(fused, "BorrowingMachine", Copying)


@pytest.mark.parametrize("apart", [1, 2], ids=["unaligned", "strided"])
@pytest.mark.parametrize("op", fused.FUSED)
def test_a_fused_node_is_one_launch_with_the_exact_bits(op: str, apart: int, gpu: StandIn) -> None:
    example = OPERATORS[op].example
    checked = apply_once(op, example.attributes, example.inputs)
    arrays, views = [selftest.example_array(kind, 5 + seed) for seed, kind in enumerate(example.inputs)], []
    for kind, array in zip(example.inputs, arrays, strict=True):
        views.append(torch.zeros(1 + apart * array.size, dtype=TORCH_DTYPES[kind.dtype])[1::apart].view(kind.shape))
        views[-1].copy_(torch.tensor(array))
    found = fused.fuse(checked, "cuda")[0](3, views)
    wanted = selftest.compute_node(CpuBackend(1), checked, arrays)
    assert [tensor.numpy().tobytes() for tensor in found] == [array.tobytes() for array in wanted]
    assert gpu.launches == 1


def test_a_model_with_dropout_trains_on_fused_kernels(gpu: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    torch.manual_seed(3)
    task = perceptron()
    monkeypatch.setattr(runner, "fuse", lambda checked, device: fused.fuse(checked, "cuda"))
    assert task.distance("fp32") < 1e-4
    ops = [node.op for node in task.checked.program.nodes if node.op in fused.FUSED]
    assert set(ops) >= {"map", "sgd", "uniform"}
    assert gpu.launches == 6 * len(ops)
