"""The sides of ``solvent bench exact``, each in a process of its own: the exact kernels, and PyTorch.

A process is forked from a server that has imported everything and started no thread, so that it begins with the same
memory whatever was measured before, and no side's idle threads take the other's core. It answers requests one by one:
the parent alternates between sides.
"""

from __future__ import annotations

import ctypes
import gc
import os
import time
import traceback
from collections import defaultdict
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np
import torch

from solvent.bench.helper_process import requests, start_helper
from solvent.bench.process_usage import Spent, Stopwatch, cpu_seconds, resident_bytes
from solvent.bench.training.architectures import Architecture, find_architecture
from solvent.bench.training.exact_operators import EXACT_KINDS, KINDS, torch_kind
from solvent.bench.training.torch_matmuls import Matmul, probe_matmuls
from solvent.ml.capture.initial import Normal
from solvent.ml.capture.passes.int8 import with_int8
from solvent.ml.capture.passes.quick_gelu import with_quick_gelu
from solvent.ml.capture.passes.unread_rows import without_unread_rows
from solvent.ml.capture.trace.standard_step import CapturedTask, capture_task
from solvent.ml.capture.user_step.objective import scale_bytes
from solvent.ml.dispute.fast_tracer import kept_values
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.placement import place_compactly
from solvent.ml.exact.spare_memory import KEEP_VARIABLE
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.job import JobInputs, compute_scalars_root
from solvent.runtime.codec import encode
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.trees import Tree
from solvent.runtime.vm.job import Field, Job
from solvent.runtime.vm.schedule import compute_schedule, prefers_recomputation

STEPS = 4096
"""Rows of the table of step scalars; step numbers wrap around it."""
ALL_SIDES = ("exact", "eager", "compiled")
QUICK_GELU = "quick_gelu"
"""One more side, for models that have a GELU: the exact kernels with the quick one."""
INT8 = "int8"
"""The exact kernels with ``matmul="int8"``."""
AUTOCAST_SIDES = ("bfloat16", "bfloat16_compiled")
"""PyTorch with bfloat16 autocast, eager and through torch.compile."""


def capture_model(
    architecture: Architecture,
    model: torch.nn.Module,
    fields: Sequence[Field],
    steps: int = 1,
    evaluation_batch: int | None = None,
) -> CapturedTask:
    """Capture an architecture's training of a model. The init program draws all parameters, so none is read."""
    return capture_task(
        model,
        architecture.loss,
        architecture.optimizer(model),
        fields,
        batch_size=architecture.batch,
        steps=steps,
        initial={name: Normal(0.0, 0.02) for name, _ in model.named_parameters()},
        evaluation_batch=evaluation_batch,
    )


class ExactSide:
    """The captured step on the exact kernels. Mutable."""

    def __init__(
        self,
        architecture: Architecture,
        data: Dataset,
        device: str = "cpu",
        quick_gelu: bool = False,
        int8: bool = False,
        steps: int = STEPS,
    ) -> None:
        self.device = device
        model = architecture.build()
        task = capture_model(architecture, model, data.layout, steps)
        task = with_quick_gelu(task) if quick_gelu else task
        task = with_int8(task) if int8 else replace(task, train=without_unread_rows(task.train))
        self.train, _, _ = task.check()
        self.size = len(encode(task.train))
        self.job = Job(
            program=self.train.root,
            start=EMPTY_STATE_ROOT,
            first_step=0,
            steps=steps,
            seed=1,
            data=data.source(bytes(32), architecture.batch),
            scalar_names=task.scalar_names,
            scalars_root=compute_scalars_root(task.scalars),
            scalar_rows=steps,
            noise=0,
        )
        self.inputs = JobInputs(self.job, data.fields, task.scalars)
        tensors = {**dict(model.named_parameters()), **dict(model.named_buffers())}
        self.state: dict[str, np.ndarray] = {}
        for name, _, kind in self.train.start_state:
            dtype = np.int32 if kind.dtype == "i32" else np.float32
            tensor = tensors.get(name.removeprefix("model."))
            self.state[name] = np.zeros(kind.shape, dtype) if tensor is None else tensor.detach().numpy().astype(dtype)

    def use(self, threads: int) -> None:
        keeps = os.environ.get(KEEP_VARIABLE) == "1" and prefers_recomputation(self.train)
        schedule = compute_schedule(self.train, kept_bytes=self.train.value_bytes) if keeps else None
        self.executor = Executor(self.train, backend=open_backend(self.device, threads), recompute=schedule)
        self.executor.load(self.state)

    def step(self, number: int) -> None:
        self.executor.advance(self.job, number, self.inputs.batch(number), self.inputs.scalars(number))

    def facts(self) -> dict[str, int]:
        """Sizes of the program, its gas with what is recomputed, and the bytes that its placement asks for."""
        nodes = len(self.train.program.nodes)
        placed = place_compactly(self.train, [build_instruction(self.train, node) for node in range(nodes)]).size
        work = (self.executor.schedule or self.train).gas
        return {"nodes": nodes, "bytes": self.size, "gas": self.train.gas, "work_gas": work, "planned_bytes": placed}

    def operators(self, steps: int) -> dict[str, float]:
        """Seconds a step by kind of operator, one instruction at a time: the median over some steps."""
        run = self.executor._resident()
        schedule = getattr(run.machine, "schedule", run.placement.schedule)
        step = getattr(run.machine, "fast_step", run.placement.step)  # only the C kernels have one
        taken: list[list[float]] = [[] for _ in step]
        for number in range(steps):
            run.load_step(self.job, self.inputs.batch(number), self.inputs.scalars(number))
            for index, times in enumerate(taken, step.start):
                start = time.perf_counter()
                run.machine.run(index, index + 1, number)
                times.append(time.perf_counter() - start)
        seconds_by_kind: dict[str, float] = defaultdict(float)
        for instruction, times in zip(schedule[step.start :], taken, strict=True):
            seconds_by_kind[EXACT_KINDS.get(instruction.op, "element-wise")] += median(times)
        return dict(seconds_by_kind)


class TorchSide:
    """The same step in PyTorch as users write it; ``compiled``: model and loss go through torch.compile;
    ``autocast``: they compute in bfloat16. Mutable."""

    def __init__(
        self, architecture: Architecture, data: Dataset, compiled: bool, device: str = "cpu", autocast: bool = False
    ) -> None:
        self.on_gpu = device == "cuda" and torch.cuda.is_available()
        if self.on_gpu:
            torch.set_default_device("cuda")
        model = architecture.build()

        def loss_of(inputs: torch.Tensor, target: torch.Tensor) -> torch.Tensor:
            with torch.autocast(inputs.device.type, torch.bfloat16) if autocast else nullcontext():
                return architecture.loss(model(scale_bytes(inputs)), target)

        self.loss_of = torch.compile(loss_of) if compiled else loss_of
        self.optimizer = architecture.optimizer(model)
        inputs, target = (data.fields[field.name] for field in data.layout[:2])
        self.given, self.target = torch.as_tensor(inputs), torch.as_tensor(target).long()
        self.batch = architecture.batch
        self.order = np.random.default_rng(0)

    def use(self, threads: int) -> None:
        torch.set_num_threads(threads)

    def step(self, number: int) -> None:
        rows = torch.as_tensor(self.order.integers(0, len(self.given), self.batch))
        self.optimizer.zero_grad()
        torch.autograd.backward(self.loss_of(self.given[rows], self.target[rows]))
        self.optimizer.step()
        if self.on_gpu:
            torch.cuda.synchronize()

    def facts(self) -> dict[str, int]:
        return {}

    def operators(self, steps: int) -> dict[str, float]:
        """Seconds a step by kind of operator, by PyTorch's own profiler: the median over some steps."""
        taken: dict[str, list[float]] = {kind: [] for kind in KINDS}
        for number in range(steps):
            with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CPU]) as profile:
                self.step(number)
            seconds_by_kind: dict[str, float] = defaultdict(float)
            for entry in profile.key_averages():
                seconds_by_kind[torch_kind(entry.key)] += entry.self_cpu_time_total / 1e6
            for kind, times in taken.items():
                times.append(seconds_by_kind[kind])
        return {kind: median(times) for kind, times in taken.items()}


def open_side(side: str, architecture: Architecture, device: str) -> ExactSide | TorchSide:
    torch.manual_seed(0)
    data = architecture.data()
    if side in ("exact", QUICK_GELU, INT8):
        return ExactSide(architecture, data, device, side == QUICK_GELU, side == INT8)
    return TorchSide(architecture, data, side.endswith("compiled"), device, side in AUTOCAST_SIDES)


def reset_peak() -> int:
    """Release freed memory, reset the peak, and return the bytes that are now resident."""
    gc.collect()
    try:
        ctypes.CDLL(None).malloc_trim(0)
        Path("/proc/self/clear_refs").write_text("5", encoding="ascii")
    except (OSError, AttributeError):
        return 0
    return resident_bytes("VmRSS")


def serve(connection: Connection, side: str, architecture: str, device: str) -> None:
    """Answer the parent's requests. An exception is answered by its last line."""
    worker = None
    for method, arguments in requests(connection):
        try:
            worker = worker or _Worker(side, find_architecture(architecture), device)
            connection.send((True, getattr(worker, method)(*arguments)))
        except Exception:
            connection.send((False, traceback.format_exc().strip().splitlines()[-1]))


class _Worker:
    """The request handlers of a side's process. Mutable: step numbers continue across requests."""

    def __init__(self, side: str, architecture: Architecture, device: str) -> None:
        self.before = reset_peak() if side in (*ALL_SIDES[1:], *AUTOCAST_SIDES) else 0
        self.side = open_side(side, architecture, device)
        self.before = self.before or reset_peak()
        self.number = 0

    def use(self, threads: int, warmup: int = 2) -> dict[str, int]:
        """Prepare for that many threads, run some steps, and return what is known of the program."""
        self.side.use(threads)
        if warmup:
            self.run(warmup)
        return self.side.facts()

    def run(self, steps: int) -> Spent:
        """Train for some steps, and return the time per step."""
        stopwatch = Stopwatch()
        for _ in range(steps):
            self.side.step(self.number % STEPS)
            self.number += 1
        spent = stopwatch.read()
        return Spent(spent.wall / steps, spent.cpu / steps)

    def peak(self) -> int:
        """Return the training's peak memory in bytes, above what the process held before; 0 if unknown."""
        return max(0, resident_bytes("VmHWM") - self.before) if self.before else 0

    def operators(self, steps: int) -> dict[str, float]:
        return self.side.operators(steps)

    def matmuls(self) -> dict[str, Matmul]:
        assert isinstance(self.side, TorchSide)
        return probe_matmuls("cuda" if self.side.on_gpu else "cpu")

    def proof(self) -> dict[str, float]:
        assert isinstance(self.side, ExactSide)
        return measure_proof(self.side)


class SideError(RuntimeError):
    """A side failed a request. The message is its exception's."""


def prepare_environment() -> bool:
    """Settings that libraries read when they are loaded; call it before the first side starts.

    On a machine with other work PyTorch's idle threads must sleep instead of spinning: they would wait for a core that
    another program holds, and a step would take ten times as long. Returns whether that was needed.
    """
    os.environ.setdefault("KINETO_LOG_LEVEL", "99")
    busy = os.getloadavg()[0] > 0.5
    if busy:
        os.environ.setdefault("OMP_WAIT_POLICY", "passive")
    return busy


@dataclass
class SideProcess:
    """The parent's end of one side. Use it as a context manager."""

    side: str
    architecture: str
    device: str = "cpu"

    def __enter__(self) -> SideProcess:
        self.process, self.connection = start_helper(serve, self.side, self.architecture, self.device)
        return self

    def __exit__(self, *exception: object) -> None:
        self.connection.close()
        self.process.join(10)
        if self.process.is_alive():
            self.process.terminate()

    def ask(self, method: str, *arguments: Any) -> Any:
        """Return the answer to one request. Raises `SideError`."""
        self.connection.send((method, arguments))
        try:
            done, answer = self.connection.recv()
        except (EOFError, ConnectionError):
            raise SideError(f"the {self.side} process exited with code {self.process.exitcode}") from None
        if not done:
            raise SideError(answer)
        return answer


def measure_proof(side: ExactSide, times: int = 5) -> dict[str, float]:
    """CPU microseconds of a step, of the state's root, and of the trace of one step: replayed, kept and hashed."""
    executor, job = side.executor, side.job
    state = executor.state()
    batch, scalars = side.inputs.batch(0), side.inputs.scalars(0)

    def trace() -> list[bytes]:
        values = kept_values(executor.run_step(state, job, 0, batch, scalars, keep_values=True))
        Tree([tensor_root(value) for value in values])
        return values

    size = sum(len(value) for value in trace())
    executor.load(state)
    return {
        "step_us": 1e6 * cpu_seconds(lambda: side.step(0), times),
        "state_bytes": sum(array.nbytes for array in state.values()),
        "hash_us": 1e6 * cpu_seconds(lambda: compute_state_root(state), times),
        "value_bytes": size,
        "trace_us": 1e6 * cpu_seconds(trace, times),
    }
