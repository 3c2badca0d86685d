"""The cross-platform test suite: the operators' self-test and whole training steps, in a file that
``bench/kernels/cross.c`` replays without Python.

A suite is recorded: the ordinary self-test and executor run on a `Recorder`, a backend that passes everything on to the
kernels of this machine and keeps what was written, run and read.
"""

from __future__ import annotations

import dataclasses
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np
import torch

from solvent.bench.training.architectures import ARCHITECTURES, Architecture
from solvent.bench.training.models import build_model
from solvent.ml.capture.initial import Normal
from solvent.ml.capture.passes.int8 import with_int8
from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.exact import selftest
from solvent.ml.exact.backend import Array, Backend, Machine, Placed, Placement
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.kernels import CpuBackend, PlacedInstructions, ffi
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.ml.training.job import JobInputs, compute_scalars_root, run_segment
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.schedule import ALIGNMENT
from solvent.runtime.vm.types import TensorType

MAGIC = 0x736F6C76
WRITE, RUN, READ, GUARD = range(4)
SEED = 0x0123456789ABCDEF


Action = tuple[int, int, int, int, bytes]
"""(kind, three arguments, bytes that follow)."""


@dataclass
class Case:
    """The recording of one machine, from opening to closing. Mutable."""

    name: str
    placement: Placement
    actions: list[Action] = field(default_factory=list)
    expected: list[bytes] = field(default_factory=list)
    """What the reads gave."""

    def encode(self) -> bytes:
        """Return the case as bench/kernels/cross.c reads it; pointers are 1 + an offset, code is an index."""
        schedule, _ = append_fast_step(self.placement, threads=1)
        placed = PlacedInstructions([*self.placement.once, *schedule], [offset + 1 for offset in self.placement.offset])
        words: list[int] = []
        for record, code in zip(placed.records, placed.codes, strict=False):
            record.code = ffi.cast("int32_t *", len(words))
            words += list(code)
        sections = [struct.pack("<4q", self.placement.size, placed.length, len(words), len(self.actions))]
        sections.append(bytes(ffi.buffer(placed.records))[: placed.length * ffi.sizeof("struct solvent_instruction")])
        sections.append(_padded(struct.pack(f"<{len(words)}i", *words)))
        for kind, first, second, third, data in self.actions:
            sections += [struct.pack("<4q", kind, first, second, third), _padded(data)]
        return b"".join(sections)


def _padded(data: bytes) -> bytes:
    return data + bytes(-len(data) % 8)


@dataclass
class Recorder:
    """A backend that runs on another one and keeps the cases. Mutable. With ``guarded``, values that have buffers
    of their own get gaps between them, which a replay under the address sanitizer must not touch."""

    backend: Backend
    title: str = ""
    guarded: bool = False
    cases: list[Case] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.backend.name

    def open(self, placement: Placement, types: Sequence[TensorType]) -> RecordedMachine:
        case = Case(self.title, placement)
        is_separate = len(set(placement.offset)) == len(placement.offset) == len(types)
        if self.guarded and (is_separate or placement.shortcuts):  # a schedule's buffers are no aliases either
            case = Case(self.title, *_spread(placement, types))
        self.cases.append(case)
        return RecordedMachine(self.backend.open(placement, types), case)

    def open_together(self, programs: Sequence[Placed]) -> Sequence[RecordedMachine]:
        raise NotImplementedError("a case is replayed in memory of its own")


def _spread(placement: Placement, types: Sequence[TensorType]) -> tuple[Placement, list[Action]]:
    """Return the same placement with a gap after each value, and the guards of the gaps."""
    spaced = dataclasses.replace(placement, offset=[0] * len(types), size=0)
    guards = []
    for value in sorted(range(len(types)), key=placement.offset.__getitem__):
        kind = types[value]
        offset = spaced.offset[value] = spaced.extend(kind.bytes + ALIGNMENT)
        if placement.offset[value] < placement.read_only:  # the fast step depends on which inputs these are
            spaced.read_only = spaced.size
        guards.append((GUARD, offset + kind.bytes, spaced.size - offset - kind.bytes, 0, b""))
    return spaced, guards


class RecordedMachine:
    """A `solvent.ml.exact.backend.Machine` that records every operation. Mutable."""

    def __init__(self, machine: Machine, case: Case) -> None:
        self.machine, self.case = machine, case
        self.once = len(case.placement.once)
        self._note(RUN, 0, self.once, 0)

    def _note(self, kind: int, first: int, second: int, third: int = 0, data: bytes = b"") -> None:
        self.case.actions.append((kind, first, second, third, data))

    def write(self, value: int, array: Array) -> None:
        data = np.ascontiguousarray(array).tobytes()
        self._note(WRITE, self.case.placement.offset[value], len(data), 0, data)
        self.machine.write(value, array)

    def read(self, value: int, room: Array | None = None) -> Array:
        array = self.machine.read(value, room)
        self._note(READ, self.case.placement.offset[value], array.nbytes)
        self.case.expected.append(array.tobytes())
        return array

    def read_bytes(self, value: int, start: int, stop: int) -> Array:
        content = self.machine.read_bytes(value, start, stop)
        self._note(READ, self.case.placement.offset[value] + start, len(content))
        self.case.expected.append(content.tobytes())
        return content

    def write_bytes(self, value: int, start: int, data: bytes) -> None:
        self._note(WRITE, self.case.placement.offset[value] + start, len(data), 0, data)
        self.machine.write_bytes(value, start, data)

    def run(self, first: int, last: int, step: int) -> None:
        executed = range(first, last)
        if executed == self.case.placement.step:
            _, executed = append_fast_step(self.case.placement, threads=1)
        self._note(RUN, self.once + executed.start, self.once + executed.stop, step)
        self.machine.run(first, last, step)


@dataclass(frozen=True)
class Suite:
    """Cases, the file that holds them, and what a replay must print."""

    cases: tuple[Case, ...]
    file: bytes
    expected: bytes

    def locate(self, output: bytes) -> str:
        """Describe where an output first differs."""
        offset = 0
        for case in self.cases:
            for number, data in enumerate(case.expected):
                if output[offset : offset + len(data)] != data:
                    at = next((i for i, (a, b) in enumerate(zip(output[offset:], data, strict=False)) if a != b), 0)
                    return f"{case.name}, value {number} that is read, byte {at} of {len(data)}"
                offset += len(data)
        return f"{len(output)} bytes instead of {len(self.expected)}"


def train_model(architecture: Architecture, steps: int, backend: Backend, int8: bool = False) -> dict[str, Array]:
    """Run the initialisation and some training steps, read all outputs, and return the last state."""
    torch.manual_seed(0)
    model, data = architecture.build(), architecture.data()
    initial = {name: Normal(0.0, 0.02) for name, _ in model.named_parameters()}
    optimizer, batch = architecture.optimizer(model), architecture.batch
    task = capture_task(
        model, architecture.loss, optimizer, data.layout, batch_size=batch, steps=steps, initial=initial
    )
    train, init, _ = (with_int8(task) if int8 else task).check()
    job = Job(
        program=train.root,
        start=bytes(32),
        first_step=0,
        steps=steps,
        seed=SEED,
        data=data.source(bytes(32), batch),
        scalar_names=task.scalar_names,
        scalars_root=compute_scalars_root(task.scalars),
        scalar_rows=steps,
        noise=0,
    )
    inputs = JobInputs(job, data.fields, task.scalars)
    start = Executor(init, backend=backend).run_step({}, job, 0, {}, inputs.scalars(0)).state
    return run_segment(Executor(train, backend=backend), inputs, start)


BATCHES = (16, 8, 2, 2, 2, 1)
"""Batch sizes, smaller than in the speed benchmark because emulated CPUs are slow."""
INT8_MODEL = dataclasses.replace(
    ARCHITECTURES[0], name="MLP 784-300-10 in int8", build=lambda: build_model((784, 300, 10)), batch=310
)
"""Large enough for int8 to pay. No size is a multiple of a panel and of a rotation."""


def record(quick: bool, progress: Callable[[str], None]) -> Suite:
    """Record every operator, and training steps of one model (quick) or of all."""
    recorder = Recorder(CpuBackend())
    recorder.title = "operators"
    selftest.check(recorder.backend)
    selftest.compute_digests(recorder, (*selftest.CASES, *selftest.INT8_CASES, *selftest.CPU_CASES))
    later = selftest.open_cases(recorder, selftest.LATER_CASES)
    for index in range(len(selftest.LATER_CASES)):
        selftest.run_case(later, index)
    recorder.title = "fused attention"
    selftest.check_attention(recorder)
    for architecture, batch in list(zip(ARCHITECTURES, BATCHES, strict=True))[: 1 if quick else None]:
        progress(f"recording: {architecture.name}")
        recorder.title = architecture.name
        train_model(dataclasses.replace(architecture, batch=batch), 3 if batch > 2 else 2, recorder)
    if not quick:
        progress(f"recording: {INT8_MODEL.name}")
        recorder.title = INT8_MODEL.name
        train_model(INT8_MODEL, 2, recorder, int8=True)
    return suite_of(recorder)


def suite_of(recorder: Recorder) -> Suite:
    """Return the suite of everything that was recorded."""
    cases = tuple(recorder.cases)
    header = struct.pack("<3q", MAGIC, ffi.sizeof("struct solvent_instruction"), len(cases))
    file = header + b"".join(case.encode() for case in cases)
    return Suite(cases, file, b"".join(data for case in cases for data in case.expected))
