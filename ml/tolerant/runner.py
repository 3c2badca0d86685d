"""The tolerant-mode runner: trains a task with ordinary PyTorch kernels at a given precision.

It has the training interface of `solvent.ml.training.replay.StepRunner`. It runs the same program that verifiers replay
exactly, node by node, so only rounding differs.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.cuda.driver import CACHES, CudaContextLost, CudaOutOfMemory
from solvent.ml.exact.devices import DeviceMissing, gpu_number
from solvent.ml.exact.executor import ExecutorError
from solvent.ml.tolerant.fused import fuse
from solvent.ml.tolerant.layout_ops import Function, uniform
from solvent.ml.tolerant.operators import OPERATORS, PRODUCTS
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.ml.training.job import JobInputs
from solvent.ml.training.replay import Inputs, State
from solvent.ml.training.tensors import Tensors
from solvent.ml.vector_math import initialize_vector_math
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.operator_base import Application
from solvent.runtime.vm.philox import key_words
from solvent.runtime.vm.tolerance import PRECISIONS

TF32_DROPPED = 13
"""Mantissa bits of an f32 that tensor cores do not read in tf32."""
TENSOR_CORES = 8
"""The compute capability of the first GPUs (Ampere) whose tensor cores support tf32 and bf16."""
_GPU_LOCK = threading.Lock()
"""Held during a GPU step: tf32 is a process-wide setting, and a worker may train at several precisions at once."""

# On import, since jobs build their runners on several threads at once.
initialize_vector_math()


class _Step(NamedTuple):
    """One node, ready to run; ``dying`` values are not read after it."""

    application: Application
    function: Function | None
    """None for `uniform`, which depends on the step."""
    is_product: bool
    dying: tuple[int, ...]


class TorchRunner:
    """Runs the steps of one program with PyTorch. Mutable: it holds a resident state on the device.

    ``precision`` is one of `PRECISIONS` and applies to matmuls; everything else is f32. On a CPU, tf32 is emulated by
    rounding operands. Raises `ExecutorError` for an unknown precision or a missing state, and `DeviceMissing` if the
    device does not support the precision. A GPU's failures are `CudaOutOfMemory` and `CudaContextLost`.
    """

    def __init__(self, checked: CheckedProgram, job: Job, inputs: Inputs, precision: str, device: str = "cpu") -> None:
        warn_if_torch_is_untested()
        if precision not in PRECISIONS:
            raise ExecutorError(f"precision {precision!r} is not one of {', '.join(PRECISIONS)}")
        if (gpu := gpu_number(device)) is not None:
            _require_card(precision, gpu)
            CACHES.add(torch.cuda.empty_cache)  # exact replays need the memory that PyTorch keeps after a step
        self.checked = checked
        self.job = job
        self.inputs = inputs
        self.precision = precision
        self.device = device
        self._given = JobInputs(job, inputs.fields, inputs.scalars)
        self._state: dict[str, Tensor] = {}
        with self._on_device():
            self._keys = {
                value: torch.tensor(key_words(job.seed if source.kind == "key" else job.noise), device=device)
                for value, source in enumerate(checked.program.inputs)
                if source.kind in ("key", "noise")
            }
            self._steps = _prepare(checked, device)
            self._fused = fuse(checked, device)
        self._round = _rounding(precision, device)

    def load(self, state: State) -> None:
        """Make a state the resident one."""
        for name, _, kind in self.checked.start_state:
            if name not in state or state[name].dtype != DTYPES[kind.dtype] or state[name].shape != kind.shape:
                raise ExecutorError(
                    f"the program needs state {name} of type {kind}, which is missing or has another type"
                )
        self._state = {}  # so that the device never holds two states
        with self._on_device():
            self._state = {name: self._tensor(state[name]) for name, _, _ in self.checked.start_state}

    def advance(self, number: int) -> Tensors:
        """Run step ``number`` on the resident state; returns the step's metrics."""
        with torch.inference_mode(), self._on_device():
            values = self._read(number)
            for index, step in enumerate(self._steps):
                self._run(index, step, number, values)
            self._state = {name: values[value] for name, value, _ in self.checked.state}
            return {entry.name: self._array(entry.value, values[entry.value]) for entry in self.checked.program.metrics}

    def state(self, room: Tensors | None = None) -> Tensors:
        """Copy the resident state, into the arrays of ``room`` if given."""
        places = room or {}
        with self._on_device():
            return {name: self._array(at, self._state[name], places.get(name)) for name, at, _ in self.checked.state}

    def batch(self, number: int) -> Tensors:
        """Return the samples of a step by field."""
        return self._given.batch(number)

    @contextmanager
    def _on_device(self) -> Iterator[None]:
        """On a GPU, set PyTorch's precision for this runner, and raise its CUDA errors as Solvent's."""
        if self.device == "cpu":
            yield
            return
        try:
            with _GPU_LOCK:
                _use_tensor_cores(self.precision == "tf32")
                yield
        except RuntimeError as error:
            words = str(error).partition("\n")[0]
            if isinstance(error, torch.OutOfMemoryError) or "out of memory" in words or "ALLOC_FAILED" in words:
                raise CudaOutOfMemory(f"PyTorch on {self.device}: {words}") from None
            if isinstance(error, torch.AcceleratorError) or words.startswith(("CUDA error", "cuDNN error")):
                raise CudaContextLost(f"PyTorch on {self.device}: {words}") from None
            raise

    def _read(self, number: int) -> dict[int, Tensor]:
        """Return the values of a step's inputs."""
        batch, scalars = self.batch(number), self._given.scalars(number)
        values = dict(self._keys)
        for value, source in enumerate(self.checked.program.inputs):
            if source.kind == "state":
                values[value] = self._state[source.name]
            elif source.kind == "batch":
                values[value] = self._tensor(batch[source.name])
            elif source.kind == "scalar":
                values[value] = self._tensor(scalars[self.job.scalar_names.index(source.name)])
        return values

    def _run(self, index: int, step: _Step, number: int, values: dict[int, Tensor]) -> None:
        inputs = [values[value] for value in step.application.input_values]
        if index in self._fused:
            outputs: Tensor | tuple[Tensor, ...] = self._fused[index](number, inputs)
        elif step.function is None:
            outputs = uniform(step.application, number, *inputs)
        elif step.is_product:
            product = step.function(*map(self._round, inputs))
            assert isinstance(product, Tensor)
            outputs = product.float()
        else:
            outputs = step.function(*inputs)
        first = self.checked.node_starts[index]
        values.update(enumerate(outputs if isinstance(outputs, tuple) else (outputs,), first))
        for value in step.dying:
            del values[value]

    def _tensor(self, array: np.ndarray | np.generic) -> Tensor:
        """A copy on the device."""
        wide = array.astype(np.int64) if array.dtype == np.uint32 else array
        return torch.tensor(wide, device=self.device)

    def _array(self, value: int, tensor: Tensor, room: np.ndarray | None = None) -> np.ndarray:
        """Copy a tensor to the host with canonical NaNs, into ``room`` if given. A read-only ``room`` is kept."""
        if room is not None and not room.flags.writeable:
            return room
        kind = self.checked.values[value]
        array = np.empty(kind.shape, DTYPES[kind.dtype]) if room is None else room
        np.copyto(array, tensor.cpu().numpy().reshape(kind.shape), casting="unsafe")
        if kind.dtype == "f32":
            np.copyto(array, np.float32(np.nan), where=np.isnan(array))
        return array


def _prepare(checked: CheckedProgram, device: str) -> list[_Step]:
    """Pair every node with its function, and with the values that are dead after it."""
    program, inputs = checked.program, len(checked.program.inputs)
    last = {value: checked.producer(value)[0] for value in range(inputs, len(checked.values))}
    last |= {value: index for index, node in enumerate(program.nodes) for value in node.inputs}
    for entry in (*program.state, *program.metrics):
        last.pop(entry.value, None)
    dying: dict[int, list[int]] = {}
    for value, index in last.items():
        dying.setdefault(index, []).append(value)
    steps = []
    for index, node in enumerate(program.nodes):
        application = checked.application(index)
        function = None if node.op == "uniform" else OPERATORS[node.op](application, device)
        steps.append(_Step(application, function, node.op in PRODUCTS, tuple(dying.get(index, ()))))
    return steps


def _require_card(precision: str, number: int) -> None:
    """Raise `DeviceMissing` unless PyTorch has a GPU for this precision. An older GPU would silently use another."""
    if not torch.cuda.is_available():
        raise DeviceMissing(
            f"PyTorch {torch.__version__} finds no GPU: install NVIDIA's driver and a build of PyTorch with CUDA"
        )
    if number and number >= torch.cuda.device_count():
        raise DeviceMissing(f"no CUDA device {number}: PyTorch finds {torch.cuda.device_count()}")
    major, minor = torch.cuda.get_device_capability(number)
    if precision != "fp32" and major < TENSOR_CORES:
        raise DeviceMissing(
            f"{torch.cuda.get_device_name(number)} does not support {precision} matmuls: they need compute capability "
            f"{TENSOR_CORES}.0, but it has {major}.{minor}"
        )


def _rounding(precision: str, device: str) -> Callable[[Tensor], Tensor]:
    """Return the rounding that is applied to a matmul's operands."""
    if precision == "bf16":
        return lambda x: x.bfloat16()
    if precision == "tf32" and device == "cpu":
        return round_to_tf32
    return lambda x: x


def round_to_tf32(x: Tensor) -> Tensor:
    """Round to ten mantissa bits, ties to even."""
    bits = x.contiguous().view(torch.int32)
    half = (1 << TF32_DROPPED - 1) - 1 + (bits >> TF32_DROPPED & 1)
    return (bits + half & -1 << TF32_DROPPED).view(torch.float32)


def _use_tensor_cores(wanted: bool) -> None:
    """Set PyTorch's process-wide flags.

    By default it rounds convolutions to tf32, and may add a bf16 matmul's partial sums in bf16. The tolerance assumes
    that the sum is rounded once.
    """
    torch.backends.cuda.matmul.allow_bf16_reduced_precision_reduction = False
    precision = "tf32" if wanted else "ieee"
    torch.backends.cuda.matmul.fp32_precision = precision
    torch.backends.cudnn.fp32_precision = precision
