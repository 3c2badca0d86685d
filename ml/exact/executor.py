"""The executor: runs the steps of a checked program with the exact kernels.

Two ways to run. *Resident*: `load` a state once, `advance` step after step with buffers planned once and state tensors
updated where they lie, read it back with `state`. *Single*: `run_step` takes a state and returns the next one, on
request with every value of the step (for traces) or with a hook that may tamper with values (for tests and for showing
that a tampered run is caught).

A large step follows its recomputation schedule (`solvent.runtime.vm.schedule`), with the same bits in far less memory.
Then `trace` shows values while they are computed. A GPU follows a faster form of the schedule if it has the memory
(`solvent.ml.exact.gpu_schedule`).

::

    SolventError
    └── ExecutorError        an input does not match the program, the executor is already running, or memory is short
"""

from __future__ import annotations

import operator
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from solvent.ml.exact import selftest
from solvent.ml.exact.backend import (
    DTYPES,
    Array,
    Backend,
    DeviceError,
    GpuBackend,
    Machine,
    Placed,
    Placement,
    copy_array,
)
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.gpu_step import unroll_for_gpu
from solvent.ml.exact.host_memory import HostMemory
from solvent.ml.exact.instructions import build_instruction
from solvent.ml.exact.loss_loops import join_loss_loops
from solvent.ml.exact.masks import leave_out_masked
from solvent.ml.exact.placement import place_compactly, place_separately
from solvent.ml.exact.row_updates import find_row_updates
from solvent.ml.exact.scheduling import Piece, Stage, Unrolled, unroll
from solvent.ml.exact.wide_loops import WideSchedule
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.philox import key_words
from solvent.runtime.vm.schedule import Schedule, find_read_only, find_schedule, prefers_recomputation

Arrays = Mapping[str, Array]
Patch = Callable[[int, Array], None]
"""patch(value number, array): called right after a value is computed (inputs too); may write to the array."""
Watch = Callable[[int, int, Array], None]
"""watch(value number, first byte, bytes): called with the parts of a value in order, each once. The bytes are valid
only during the call."""
WATCHED_BYTES = 1 << 22
"""The most that a `Watch` gets at once, so that a GPU's values need little memory on the host."""


class Overwrite(NamedTuple):
    """Bytes that replace those of a value from ``start`` on, whenever it is computed: a deliberate error."""

    value: int
    start: int
    data: bytes


@dataclass(frozen=True, eq=False)
class Step:
    """Everything that one step reads. The arrays must not change, since `Executor.trace` recognises the object."""

    state: Arrays
    job: Job
    number: int
    batch: Arrays
    scalars: Sequence[float] | Array
    overwrite: Overwrite | None = None


class ExecutorError(SolventError):
    """An input does not have the type that the program asks for, two threads use one executor, or memory is short."""


@dataclass(frozen=True, slots=True)
class StepResult:
    """A step's result: the next state, the metrics, and optionally a copy of every value by number."""

    state: dict[str, Array]
    metrics: dict[str, Array]
    values: list[Array] | None


class Executor:
    """Runs one program. Mutable: it holds buffers and a resident state; use it from one thread at a time.

    ``recompute`` is a schedule to follow, or whether to follow the program's own; by default, only a large step does.
    Read-only state arrays that the program never writes are used in place, and returned as the same objects.
    """

    def __init__(
        self,
        checked: CheckedProgram,
        threads: int = 1,
        backend: Backend | None = None,
        recompute: Schedule | bool | None = None,
    ) -> None:
        self.checked = checked
        wanted = prefers_recomputation(checked) if recompute is None else recompute
        self.schedule = find_schedule(checked) if wanted is True else wanted or None
        self.backend = backend or open_backend(threads=threads)
        selftest.check(self.backend)
        self._code = _Code(checked, self.schedule)
        self._residence = _Residence([self._code], self.backend)
        self._open: _PlacedProgram | None = None

    # -- Resident ---------------------------------------------------------------------------------------------------

    def load(self, state: Arrays) -> None:
        """Copy a start state in; it must hold exactly the tensors that the program reads."""
        with self._exclusive():
            self._residence.get_current().load_state(state)

    def advance(self, job: Job, step: int, batch: Arrays, scalars: Sequence[float] | Array) -> dict[str, Array]:
        """Execute the step of global number ``step`` on the resident state; returns copies of the metrics.

        ``batch`` holds the step's samples by field, ``scalars`` one row of the table, in order of ``job.scalar_names``.
        """
        with self._exclusive():
            placed = self._resident()
            placed.load_step(job, batch, scalars)
            placed.execute(step)
            return placed.metrics()

    def state(self, room: Arrays | None = None) -> dict[str, Array]:
        """Copy the resident state by name, into the arrays of ``room`` where it has them.

        A read-only array in ``room`` is returned as it is, so callers can skip copying unchanged tensors.
        """
        with self._exclusive():
            placed = self._residence.get_current()
            return placed.state(placed.homes, room)

    def view_state(self, room: Arrays | None = None) -> dict[str, Array]:
        """Return what `state` does, without a copy if the state is in this process's memory.

        The arrays must not be changed, and are valid only until the executor's next call.
        """
        with self._exclusive():
            return self._residence.get_current().view_state(room)

    def compute_placement(self) -> Placement:
        """Return the memory plan of resident steps, without allocating it. A GPU may choose a larger one."""
        return self._code.unroll(self.schedule).placement

    def release(self) -> None:
        """Free the buffers, and with them the resident state. The next call allocates them again."""
        self._residence.release()
        self._open = None

    def release_values(self) -> None:
        """Free the buffers of `run_step` with ``keep_values`` or a patch. The resident state stays."""
        self._open = None

    # -- Single -----------------------------------------------------------------------------------------------------

    def run_step(
        self,
        state: Arrays,
        job: Job,
        step: int,
        batch: Arrays,
        scalars: Sequence[float] | Array,
        keep_values: bool = False,
        patch: Patch | None = None,
    ) -> StepResult:
        """Execute one step from ``state``. With ``keep_values`` or ``patch`` no buffer is shared between values."""
        with self._exclusive():
            placed = self._resident() if patch is None and not keep_values else self._opened()
            placed.load_state(state)
            placed.load_step(job, batch, scalars)
            placed.execute(step, patch)
            values = [placed.machine.read(value) for value in range(len(self.checked.values))] if keep_values else None
            homes = placed.outputs if placed is self._open else placed.homes
            return StepResult(placed.state(homes), placed.metrics(), values)

    # -- Traces, of an executor that has a schedule -------------------------------------------------------------------

    def trace(self, step: Step, watch: Watch, wanted: Collection[int] | None = None) -> None:
        """Show values of a step to ``watch``, under the numbers of their `Schedule.source`.

        Without ``wanted``, it shows all values and leaves the next state resident. Otherwise ``wanted`` are a value or
        operands of one node, and the step is paused there. Another look at that node then computes only the node.
        """
        with self._exclusive():
            placed = self._resident()
            assert isinstance(placed, _ScheduledProgram), "only a schedule can be traced"
            placed.trace(step, watch, wanted)

    def complete(self, step: Step) -> dict[str, Array]:
        """Execute a step with its `Step.overwrite`, leave the next state resident, and return the metrics."""
        with self._exclusive():
            placed = self._resident()
            assert isinstance(placed, _ScheduledProgram), "only a schedule can be traced"
            placed.complete(step)
            return placed.metrics()

    def _resident(self) -> _PlacedProgram:
        return self._residence.enter(self._code)

    def _opened(self) -> _PlacedProgram:
        if self._open is None:
            placement = place_separately(self.checked, self._code.instructions)
            (machine,) = _open_machines(self.backend, [(placement, self.checked.values)])
            self._open = _PlacedProgram(self.checked, placement, machine, {})
        return self._open

    @contextmanager
    def _exclusive(self) -> Iterator[None]:
        if not self._residence.lock.acquire(blocking=False):
            raise ExecutorError("this executor is already running in another thread; give each thread its own")
        try:
            yield
        except DeviceError:
            self.release()  # its memory may be gone, and the backend may have another place for it
            raise
        finally:
            self._residence.lock.release()


def share_memory(executors: Sequence[Executor]) -> None:
    """Give unused executors of one backend a common resident state, in the memory that the largest of them needs.

    Their programs must have the same inputs, and leave the same ones unchanged.
    """
    residence = _Residence([executor._code for executor in executors], executors[0].backend)
    for executor in executors:
        executor._residence = residence


class _Code:
    """A program's instructions, and the schedule that it follows unless a GPU has a faster one."""

    def __init__(self, checked: CheckedProgram, schedule: Schedule | None) -> None:
        self.checked, self.schedule = checked, schedule
        self.instructions = [build_instruction(checked, node) for node in range(len(checked.program.nodes))]

    def choose_schedule(self, backend: GpuBackend) -> Schedule | None:
        """Return the schedule that suits a GPU."""
        if self.schedule is None or isinstance(self.schedule, WideSchedule):
            return self.schedule
        return backend.choose_schedule(self.checked, self.schedule) or self.schedule

    def unroll(self, schedule: Schedule | None) -> Unrolled:
        """Place the instructions by a schedule, or else compactly and without stages."""
        checked = self.checked
        if schedule is None:
            placement = place_compactly(checked, leave_out_masked(checked, self.instructions))
            placement.row_updates = find_row_updates(checked, placement, None)
            return Unrolled(placement, list(checked.values), ())
        if isinstance(schedule, WideSchedule):
            return unroll_for_gpu(checked, schedule, self.instructions)
        unrolled = unroll(checked, schedule, self.instructions)
        join_loss_loops(checked, schedule, unrolled)
        unrolled.placement.row_updates = find_row_updates(checked, unrolled.placement, schedule)
        return unrolled


class _Residence:
    """The memory of a resident state, in which one program runs at a time. Mutable; it is allocated on first use."""

    def __init__(self, codes: Sequence[_Code], backend: Backend) -> None:
        self._codes, self._backend = codes, backend
        self.lock = threading.Lock()
        self._placed: dict[_Code, _PlacedProgram] = {}
        self.current: _PlacedProgram | None = None
        """The program that ran last."""

    def get_current(self) -> _PlacedProgram:
        """Return a program through which the state can be written and read."""
        return self.current or self.enter(self._codes[0])

    def enter(self, code: _Code) -> _PlacedProgram:
        """Return a placed program, which may overwrite all that the others have, except for the inputs."""
        if not self._placed:
            self._placed = self._open()
        placed = self._placed[code]
        if placed is not self.current:
            placed.forget_results()
            self.current = placed
        return placed

    def release(self) -> None:
        self._placed = {}
        self.current = None

    def _open(self) -> dict[_Code, _PlacedProgram]:
        own = [code.schedule for code in self._codes]
        if isinstance(self._backend, GpuBackend):
            with suppress(DeviceError):  # the memory may be gone by now. Any other failure recurs below
                chosen = [code.choose_schedule(self._backend) for code in self._codes]
                if any(map(operator.is_not, chosen, own)):
                    return self._place(chosen)
        return self._place(own)

    def _place(self, schedules: Sequence[Schedule | None]) -> dict[_Code, _PlacedProgram]:
        plans = [code.unroll(schedule) for code, schedule in zip(self._codes, schedules, strict=True)]
        inputs = len(self._codes[0].checked.program.inputs)
        if len({(plan.placement.read_only, *plan.placement.offset[:inputs]) for plan in plans}) > 1:
            raise ExecutorError("the programs cannot share a state, because they place their inputs differently")
        machines = _open_machines(self._backend, [(plan.placement, plan.types) for plan in plans])
        lent: dict[int, Array] = {}
        placed: dict[_Code, _PlacedProgram] = {}
        for code, schedule, plan, machine in zip(self._codes, schedules, plans, machines, strict=True):
            if schedule is None:
                placed[code] = _PlacedProgram(code.checked, plan.placement, machine, lent)
            else:
                placed[code] = _ScheduledProgram(code.checked, schedule, plan, machine, lent)
        return placed


def _open_machines(backend: Backend, programs: Sequence[Placed]) -> Sequence[Machine]:
    try:
        return [backend.open(*programs[0])] if len(programs) == 1 else backend.open_together(programs)
    except MemoryError:
        private = max(placement.size - placement.read_only for placement, _ in programs)
        raise ExecutorError(
            f"a step needs {private:,} bytes, more than this machine has free; use a smaller batch or model"
        ) from None


class _PlacedProgram:
    """A placed program: its machine, and the value numbers of inputs and outputs by name. Mutable."""

    def __init__(self, checked: CheckedProgram, placement: Placement, machine: Machine, lent: dict[int, Array]) -> None:
        self.checked = checked
        self.placement = placement
        self.machine = machine
        inputs = list(enumerate(checked.program.inputs))
        self.batch = {source.name: value for value, source in inputs if source.kind == "batch"}
        self.scalars = {source.name: value for value, source in inputs if source.kind == "scalar"}
        self.keys = {source.kind: value for value, source in inputs if source.kind in ("key", "noise")}
        self.start = {name: value for name, value, _ in checked.start_state}
        self.outputs = {name: value for name, value, _ in checked.state}
        self.homes = self.start if checked.continues or not self.outputs else self.outputs
        self._read_only = frozenset(find_read_only(checked) if placement.read_only else ())
        self._lent = lent
        """The caller's read-only arrays of inputs that are never written. Programs in one memory share them."""
        self._is_set_up = False
        """Whether the results of the placement's setup are those of the present inputs."""
        self._early: dict[int, Array] = {}

    def forget_results(self) -> None:
        """Note that another program has run in the memory."""
        self._is_set_up = False

    def load_state(self, state: Arrays) -> None:
        _require_names("state", state, self.start)
        for name, value in self.start.items():
            if self._lent.get(value) is not state[name]:
                self._lent.pop(value, None)
                self._is_set_up &= value not in self._read_only
                self._copy_in(f"state {name}", value, state[name])
            if value in self._read_only and not state[name].flags.writeable:
                self._lent[value] = state[name]

    def load_step(self, job: Job, batch: Arrays, scalars: Sequence[float] | Array) -> None:
        _require_names("batch", batch, self.batch)
        for name, value in self.batch.items():
            self._copy_in(f"batch {name}", value, batch[name])
        for name, value in self.scalars.items():
            if name not in job.scalar_names or len(scalars) != len(job.scalar_names):
                raise ExecutorError(
                    f"step scalar {name!r} is missing: the job has {job.scalar_names}, and {len(scalars)} values were "
                    "given"
                )
            self.machine.write(value, np.array(scalars[job.scalar_names.index(name)], DTYPES["f32"]))
        for kind, value in self.keys.items():
            words = key_words(job.seed if kind == "key" else job.noise)
            self.machine.write(value, np.array(words, DTYPES["u32"]))

    def execute(self, step: int, patch: Patch | None = None) -> None:
        self._early = {value: self.machine.read(value) for value in self.placement.early_metrics}
        if patch is None:
            if self.placement.setup and not self._is_set_up:
                self.machine.run(0, self.placement.setup, step)
                self._is_set_up = True
            self.machine.run(self.placement.setup, len(self.placement.schedule), step)
            return
        for value in range(len(self.checked.program.inputs)):
            self._patch(patch, value)
        for index, instruction in enumerate(self.placement.schedule):
            self.machine.run(index, index + 1, step)
            for value in instruction.outputs:
                self._patch(patch, value)

    def state(self, places: Mapping[str, int], room: Arrays | None = None) -> dict[str, Array]:
        buffers = room or {}
        kept = {name: array for name, array in buffers.items() if not array.flags.writeable}
        kept |= {name: self._lent[at] for name, at in places.items() if at in self._lent and name not in buffers}
        read = self.machine.read if places is self.start else self._read
        return {name: kept[name] if name in kept else read(places[name], buffers.get(name)) for name in sorted(places)}

    def view_state(self, room: Arrays | None) -> dict[str, Array]:
        if not isinstance(self.machine, HostMemory):
            return self.state(self.homes, room)
        # These two may have cached roots, which views would not.
        kept = {name: array for name, array in (room or {}).items() if not array.flags.writeable}
        lent = {name: self._lent[value] for name, value in self.homes.items() if value in self._lent}
        return {name: self.machine.view(self.homes[name]) for name in sorted(self.homes)} | lent | kept

    def metrics(self) -> dict[str, Array]:
        early, metrics = self._early, self.checked.program.metrics
        return {
            metric.name: early[metric.value] if metric.value in early else self._read(metric.value)
            for metric in metrics
        }

    def _read(self, value: int, room: Array | None = None) -> Array:
        """Copy a tensor of the next state or a metric."""
        return self.machine.read(value, room)

    def _patch(self, patch: Patch, value: int) -> None:
        array = self.machine.read(value)
        patch(value, array)
        self.machine.write(value, array)

    def _copy_in(self, what: str, value: int, array: Array) -> None:
        kind = self.checked.values[value]
        dtype = DTYPES[kind.dtype]
        if array.dtype != dtype or array.shape != kind.shape:
            raise ExecutorError(
                f"{what} is {array.dtype}{list(array.shape)}, but the program expects {dtype}{list(kind.shape)}"
            )
        self.machine.write(value, array)


class _ScheduledProgram(_PlacedProgram):
    """A program that is placed by a schedule. Mutable: it may be paused in a step."""

    def __init__(
        self, checked: CheckedProgram, schedule: Schedule, unrolled: Unrolled, machine: Machine, lent: dict[int, Array]
    ) -> None:
        super().__init__(checked, unrolled.placement, machine, lent)
        self.schedule, self.stages = schedule, unrolled.stages
        self._paused: tuple[Step, Stage] | None = None
        """The stage that ran last. No call overwrites what it reads, so it can run again."""

    def forget_results(self) -> None:
        self._paused = None
        super().forget_results()

    def load_state(self, state: Arrays) -> None:
        self._paused = None
        super().load_state(state)

    def load_step(self, job: Job, batch: Arrays, scalars: Sequence[float] | Array) -> None:
        self._paused = None
        super().load_step(job, batch, scalars)

    def view_state(self, room: Arrays | None) -> dict[str, Array]:
        if self.homes is self.start:
            return super().view_state(room)
        return self.state(self.homes, room)  # a result's buffer may have another shape: see `_read`

    def complete(self, step: Step) -> None:
        self._begin(step)
        for stage in self.stages:
            self._run(step, stage, lambda _: None)

    def trace(self, step: Step, watch: Watch, wanted: Collection[int] | None) -> None:
        values = range(len(self.checked.values)) if wanted is None else wanted
        shown = {self.schedule.source[value]: 0 for value in values}

        def show(piece: Piece) -> None:
            if shown.get(piece.value) == piece.start:
                shown[piece.value] += piece.size
                for at in range(0, piece.size, WATCHED_BYTES):
                    content = self.machine.read_bytes(piece.buffer, at, min(at + WATCHED_BYTES, piece.size))
                    watch(piece.value, piece.start + at, content)

        inputs = len(self.checked.program.inputs)
        if wanted is not None and self._paused and self._paused[0] is step and _has_all(self._paused[1], shown):
            self._visit(step, self._paused[1], show, shown)
            return
        self._begin(step)
        if wanted is None or max(shown) < inputs:
            for value in range(inputs):
                show(Piece(0, value, value, 0, self.schedule.sizes[value]))
        if wanted is None or max(shown) >= inputs:
            for stage in self.stages:
                if wanted is not None and _has_all(stage, shown):
                    self._run(step, stage, show)
                    for piece in stage.reads:
                        show(piece)
                    self._paused = step, stage
                    return
                self._run(step, stage, show if wanted is None else lambda _: None)
        if any(size < self.checked.values[value].bytes for value, size in shown.items()):
            raise ExecutorError(f"values {sorted(shown)[:8]} are not the operands of one node")

    def _visit(self, step: Step, stage: Stage, show: Callable[[Piece], None], wanted: Collection[int]) -> None:
        """Show the paused stage again. Only blocked values need its instructions."""
        if any(piece.value in wanted and piece.size < self.checked.values[piece.value].bytes for piece in stage.makes):
            self._run(step, stage, show)
        for piece in (*stage.reads, *stage.makes):
            show(piece)

    def _begin(self, step: Step) -> None:
        self._is_set_up = False  # the step may be paused in the setup, or overwrite a result of it
        self.load_state(step.state)
        self.load_step(step.job, step.batch, step.scalars)

    def _run(self, step: Step, stage: Stage, show: Callable[[Piece], None]) -> None:
        done, wrong = stage.first, step.overwrite
        for piece in stage.makes:
            self.machine.run(done, piece.ready, step.number)
            done = piece.ready
            if wrong and wrong.value == piece.value and 0 <= wrong.start - piece.start < piece.size:
                self.machine.write_bytes(piece.buffer, wrong.start - piece.start, wrong.data)
            show(piece)
        self.machine.run(done, stage.last, step.number)

    def _read(self, value: int, room: Array | None = None) -> Array:
        buffer = self.schedule.results[value]
        if self.schedule.source[value] == value:
            return self.machine.read(buffer, room)
        array = self.machine.read(buffer).reshape(self.checked.values[value].shape)
        return array if room is None else copy_array(array, room)


def _has_all(stage: Stage, values: Collection[int]) -> bool:
    """Return whether a stage that computes something reads or makes all of these values."""
    return bool(stage.makes) and {piece.value for piece in (*stage.reads, *stage.makes)}.issuperset(values)


def _require_names(what: str, arrays: Arrays, wanted: Mapping[str, int]) -> None:
    missing = sorted(set(wanted) - set(arrays))
    if missing:
        raise ExecutorError(f"the program needs {what} {', '.join(missing)}, which was not given")
