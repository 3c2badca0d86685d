"""The work that `web.benchmark` times, both in the browser and natively."""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b
from typing import Any

from solvent.ml.exact.backend import Machine
from solvent.ml.exact.definition import apply_once
from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.exact.placement import place_separately
from solvent.ml.exact.selftest import ordinary_floats
from solvent.runtime.vm.types import TensorType


def multiply(request: dict[str, Any], emit: object = None) -> str:
    """Run a linear layer's matmul of ``sizes`` with ``kernels``, ``repeats`` times. Return the result's digest."""
    machine = _open_matmul(request["kernels"], *request["sizes"])
    for _ in range(request["repeats"]):
        machine.run(0, 1, 0)
    return blake2b(machine.read(2).tobytes()).hexdigest()


@lru_cache(1)
def _open_matmul(kernels: str, rows: int, inner: int, columns: int) -> Machine:
    operands = [TensorType("f32", (rows, inner)), TensorType("f32", (columns, inner))]
    checked = apply_once("matmul", (0, 1), operands)
    machine = CpuBackend(1, kernels).open(place_separately(checked, [build_instruction(checked, 0)]), checked.values)
    for value, kind in enumerate(operands):
        machine.write(value, ordinary_floats(kind.elements, value).reshape(kind.shape))
    return machine
