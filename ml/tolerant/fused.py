"""Fused kernels for tolerant mode on a GPU: the exact backend's, launched on PyTorch's tensors.

As PyTorch operators, each step of a map would read and write whole tensors, and Philox would take over a hundred. Both
libraries use the GPU's primary context and its default stream, so their kernels run in order.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import torch
from torch import Tensor

from solvent.ml.exact.cuda.machine import BorrowingMachine, CudaBackend
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.instructions import build_instruction
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operator_base import Application
from solvent.runtime.vm.types import TensorType

Fused = Callable[[int, Sequence[Tensor]], tuple[Tensor, ...]]
"""fused(step number, inputs) gives a node's outputs."""
FUSED = ("map", "sgd", "uniform", "dither")
_DTYPES = {"f32": torch.float32, "i32": torch.int32, "u32": torch.int32}
"""Only keys are u32, and they are never an output."""


def fuse(checked: CheckedProgram, device: str) -> dict[int, Fused]:
    """Return the nodes that run as one kernel, by number; none on a CPU. Raises `DeviceMissing` and `CudaError`."""
    if device == "cpu":
        return {}
    backend = open_backend(device)
    assert isinstance(backend, CudaBackend)
    nodes = [number for number, node in enumerate(checked.program.nodes) if node.op in FUSED]
    machine = BorrowingMachine(backend, [build_instruction(checked, node) for node in nodes], checked.values)
    return {node: partial(_run, machine, index, checked.application(node)) for index, node in enumerate(nodes)}


def _run(
    machine: BorrowingMachine, index: int, node: Application, step: int, inputs: Sequence[Tensor]
) -> tuple[Tensor, ...]:
    operands = [_lay_out(tensor, kind) for tensor, kind in zip(inputs, node.inputs, strict=True)]
    outputs = tuple(operands[0].new_empty(kind.shape, dtype=_DTYPES[kind.dtype]) for kind in node.outputs)
    machine.run_at(index, [tensor.data_ptr() for tensor in (*operands, *outputs)], step)
    return outputs


def _lay_out(tensor: Tensor, kind: TensorType) -> Tensor:
    """Return a tensor as a kernel reads it: in C order, from a multiple of 16 bytes."""
    tensor = tensor.to(_DTYPES[kind.dtype]).contiguous().view(kind.shape)
    return tensor.clone() if tensor.data_ptr() % 16 else tensor
