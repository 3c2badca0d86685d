"""The CUDA backend: runs a placed program in GPU memory, from the same instruction records as the CPU."""

from __future__ import annotations

import copy
import gc
import weakref
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from itertools import accumulate
from typing import Any

import numpy as np
from cffi import FFI

from solvent.ml.exact.backend import DTYPES, Array, Instruction, Placed, Placement
from solvent.ml.exact.cuda.compiler import source
from solvent.ml.exact.cuda.driver import Call, CudaDevice
from solvent.ml.exact.cuda.kernel_launch import Kernel, Launch
from solvent.ml.exact.cuda.launches import launches
from solvent.ml.exact.cuda.maps import join_sources
from solvent.ml.exact.cuda.memory import Allocation, Reservation, allocate, round_up
from solvent.ml.exact.gpu_schedule import compute_gpu_spare, plan_gpu_step
from solvent.ml.exact.kernel_build import declarations
from solvent.ml.exact.record import code_words, fill_record
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.schedule import Schedule
from solvent.runtime.vm.types import TensorType

_PASS = "struct pass { const uint32_t *step; float *workspace; int64_t first, blocks, elements; };"
"""Every kernel's second argument, as ``common.cuh`` declares it."""


@cache
def _ffi() -> Any:
    ffi = FFI()
    ffi.cdef(declarations(source("solvent.h")) + _PASS)
    return ffi


class CudaBackend:
    """The kernels on one GPU (`solvent.ml.exact.backend.GpuBackend`). Mutable: it keeps loaded kernels."""

    def __init__(self, device: CudaDevice) -> None:
        self.device = device
        self.name = device.name
        self._modules: dict[str, Any] = {}
        self._reservation: Reservation | None = None

    def open(self, placement: Placement, types: Sequence[TensorType]) -> CudaMachine:
        return self.open_together([(placement, types)])[0]

    def open_together(self, programs: Sequence[Placed]) -> list[CudaMachine]:
        layouts = [Layout(placement) for placement, _ in programs]
        block = _Block(self.allocate(max(layout.size for layout in layouts)))
        return [CudaMachine(self, *program, layout, block) for program, layout in zip(programs, layouts, strict=True)]

    def choose_schedule(self, checked: CheckedProgram, schedule: Schedule) -> Schedule | None:
        limit = schedule.size + compute_gpu_spare(self.device.memory().free, schedule.size)
        plan = plan_gpu_step(checked, schedule, limit, required_bytes)
        return plan.schedule if plan else None

    def reserve(self, size: int) -> CudaBackend:
        """Allocate memory now, and return a backend whose machines use it before any other. See `required_bytes`.

        :raises CudaOutOfMemory: if the GPU does not have ``size`` bytes free.
        """
        reserved = copy.copy(self)
        reserved._reservation = Reservation(self.device, size)
        return reserved

    def release(self) -> None:
        """Free the reserved memory, as soon as no machine uses it."""
        self._reservation = None

    def allocate(self, size: int) -> Allocation:
        """Return zeroed memory, from the reservation if it fits."""
        allocation: Allocation | None = None
        if (reservation := self._reservation) and not (allocation := reservation.take(size)):
            gc.collect()  # a machine that is garbage may still hold its part
            allocation = reservation.take(size)
        allocation = allocation or allocate(self.device, size)
        self.device.clear(allocation.address, size)
        return allocation

    def load(self, text: str) -> Any:
        """Return the module of a source that serves all shapes. It stays loaded."""
        if text not in self._modules:
            self._modules[text] = self.device.load(text)
        return self._modules[text]


class Layout:
    """The launches of a placement, and its memory: the values, the workspace, operators' attributes, the step."""

    def __init__(self, placement: Placement) -> None:
        self.schedule, self.fast_step = placement.schedule, placement.step
        """`fast_step` is the range of ``instructions`` and ``launches`` that a whole step runs."""
        if placement.is_for_gpu:
            self.schedule, self.fast_step = append_fast_step(placement)
        self.instructions = [*self.schedule, *placement.once]
        self.launches = [launches(instruction, placement.offset) for instruction in self.instructions]
        self.codes = [code_words(instruction) for instruction in self.instructions]
        self.workspace = round_up(placement.size)
        partial = max((launch.workspace for some in self.launches for launch in some), default=0)
        first = self.workspace + round_up(partial)
        *self.code_starts, self.step = accumulate((code.nbytes for code in self.codes), initial=first)
        self.size = round_up(self.step + 4)

    def list_kernels(self) -> list[Kernel]:
        """List the distinct kernels in the order of their first launch."""
        return list(dict.fromkeys(launch.kernel for some in self.launches for launch in some))


def required_bytes(placement: Placement) -> int:
    """Return the GPU memory that a machine of this placement allocates."""
    return Layout(placement).size


@dataclass
class _Block:
    """The memory of one placement, or of several that take turns. Mutable."""

    allocation: Allocation
    user: Placement | None = None
    """The placement whose constants and attributes are in it."""


class CudaMachine:
    """A `solvent.ml.exact.backend.Machine` in one GPU allocation. A whole step is one CUDA graph. Mutable."""

    def __init__(
        self, backend: CudaBackend, placement: Placement, types: Sequence[TensorType], layout: Layout, block: _Block
    ) -> None:
        self.device, self.types = backend.device, types
        self._placement, self._block = placement, block
        base = block.allocation.address
        self.addresses = [base + offset for offset in placement.offset]
        self._step, self._workspace = base + layout.step, base + layout.workspace
        self._codes: tuple[int, Array] | None = None
        if any(code.size for code in layout.codes):
            self._codes = base + layout.code_starts[0], np.concatenate(layout.codes)
        self._functions = self._load(backend, layout.list_kernels())
        calls = [
            self._prepare(instruction, some, base + code)
            for instruction, some, code in zip(layout.instructions, layout.launches, layout.code_starts, strict=True)
        ]
        self._schedule = calls[: len(layout.schedule)]
        self._plain_step, self._fast_step = placement.step, layout.fast_step
        self._graphs: dict[int, Any] = {}
        self._once = calls[len(layout.schedule) :]
        self._take_over()

    def _take_over(self) -> None:
        """Restore the operators' attributes and the constants, if another machine has run in the memory."""
        if self._block.user is not self._placement:
            self._block.user = None
            if self._codes:
                address, words = self._codes
                self.device.upload(address, words.data.cast("B"))
            self._launch(self._once)
            self._block.user = self._placement

    def write(self, value: int, array: Array) -> None:
        kind = self.types[value]
        contiguous = np.ascontiguousarray(np.broadcast_to(array, kind.shape), DTYPES[kind.dtype])
        self.device.upload(self.addresses[value], contiguous.reshape(-1).data.cast("B"))

    def read(self, value: int, room: Array | None = None) -> Array:
        kind = self.types[value]
        array = np.empty(kind.shape, DTYPES[kind.dtype]) if room is None else room
        self.device.download(self.addresses[value], array.reshape(-1).data.cast("B"))
        return array

    def read_bytes(self, value: int, start: int, stop: int) -> Array:
        content = np.empty(stop - start, np.uint8)
        self.device.download(self.addresses[value] + start, content.data)
        return content

    def write_bytes(self, value: int, start: int, data: bytes) -> None:
        self.device.upload(self.addresses[value] + start, memoryview(bytearray(data)))

    def run(self, first: int, last: int, step: int) -> None:
        self._take_over()
        self.device.set_word(self._step, step & 0xFFFFFFFF)
        if range(first, last) == self._plain_step:
            first, last = self._fast_step.start, self._fast_step.stop
        if first < last == len(self._schedule):
            self._launch_step(first)
        else:
            self._launch(self._schedule[first:last])

    def _launch_step(self, first: int) -> None:
        """Launch a step from instruction ``first`` on, as one graph if the driver can afford it.

        Later steps leave out what never changes, and so have another graph.
        """
        if first not in self._graphs:
            step = [call for calls in self._schedule[first:] for call in calls]
            if not self.device.affords_graph(len(step)):
                self._launch([step])
                return
            self._graphs[first] = self.device.build_graph(step)
            weakref.finalize(self, self.device.destroy_graph, self._graphs[first])
        self.device.launch_graph(self._graphs[first])

    def _load(self, backend: CudaBackend, kernels: Sequence[Kernel]) -> dict[Kernel, Any]:
        """Return each kernel's function. Those for this program's shapes are one module, which goes with it."""
        own = None
        if maps := [kernel for kernel in kernels if kernel.is_map]:
            own = self.device.load(join_sources(maps))
            weakref.finalize(self, self.device.unload, own)
        modules = {kernel: own if kernel.is_map else backend.load(kernel.source) for kernel in kernels}
        return {kernel: self.device.find_function(module, kernel.name) for kernel, module in modules.items()}

    def _prepare(self, instruction: Instruction, some: Sequence[Launch], code: int) -> list[Call]:
        ffi = _ffi()
        record = ffi.new("struct solvent_instruction *")
        fill_record(ffi, record, instruction, self.addresses)
        record.code = ffi.cast("int32_t *", code)
        shared = ffi.cast("uint32_t *", self._step), ffi.cast("float *", self._workspace)
        passes = [ffi.new("struct pass *", (*shared, *launch.split)) for launch in some]
        return [
            Call(self._functions[launch.kernel], launch.blocks, launch.threads, (record, argument))
            for launch, argument in zip(some, passes, strict=True)
        ]

    def _launch(self, instructions: Sequence[Sequence[Call]]) -> None:
        for calls in instructions:
            for call in calls:
                self.device.launch(call)


class BorrowingMachine(CudaMachine):
    """Runs single instructions on memory that another library owns. Use only `run_at`. Mutable."""

    def __init__(self, backend: CudaBackend, instructions: Sequence[Instruction], types: Sequence[TensorType]) -> None:
        placement = Placement([0] * len(types), schedule=list(instructions))
        layout = Layout(placement)
        super().__init__(backend, placement, types, layout, _Block(backend.allocate(layout.size)))
        self._step_number: int | None = None

    def run_at(self, index: int, addresses: Sequence[int], step: int) -> None:
        """Launch an instruction. ``addresses`` are those of its inputs and then its outputs: multiples of 16."""
        if step != self._step_number:
            self.device.set_word(self._step, step & 0xFFFFFFFF)
            self._step_number = step
        pointers = [_ffi().cast("void *", address) for address in addresses]
        for call in self._schedule[index]:
            record = call.arguments[0]
            getattr(record, "in")[0 : record.inputs] = pointers[: record.inputs]
            record.out[0 : record.outputs] = pointers[record.inputs :]
            self.device.launch(call)
