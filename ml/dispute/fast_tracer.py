"""The fast tracer: a player's replay of one segment on the compiled kernels, down to the registers of any element.

Everything is computed on demand: state roots first, then every value of one step, then one element's registers by the
chain's interpreter. If the executor has a recomputation schedule, no value is stored (`solvent.ml.dispute.recomputed`).
Otherwise the values of one step are in memory, and those of other disputed steps in the tracer's `Scratch`, because the
clocks leave no time to compute them again.

`FaultyRunner` gets one multiplication wrong, for the adversaries of ``docs/design/guarantees.md``. The
error propagates through the element's registers, the step, all later steps and the checkpoints, like a one-off hardware
fault.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice

import numpy as np

from solvent.ml.dispute import ElementTracer
from solvent.ml.dispute.recomputed import RecomputedValues
from solvent.ml.dispute.scratch import Kept, Records
from solvent.ml.dispute.tracer import Buffer, ElementTrace
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.executor import Executor, Overwrite, Step, StepResult
from solvent.ml.training.datasets.data import build_data_top, data_tree_of
from solvent.ml.training.hashing import compute_state_root, hash_tensors, join_roots, tensor_content, view_content
from solvent.ml.training.large_arrays import find_read_only_mapping
from solvent.ml.training.replay import State, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.commitments import CHUNK_BYTES, ITEM_BYTES
from solvent.runtime.trees import Tree
from solvent.runtime.vm.check import CheckedProgram, StateEntry
from solvent.runtime.vm.instructions import Address, Recipe
from solvent.runtime.vm.instructions import Load as LoadSource
from solvent.runtime.vm.interpreter import evaluate, load_group
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.opcodes import Opcode, Registers
from solvent.runtime.vm.operators_int8 import MULTIPLY
from solvent.runtime.vm.recipes import element_recipe
from solvent.runtime.vm.types import Scalar, read_element, write_element

SNAPSHOT_BYTES = 256 * 1024 * 1024
MAX_SNAPSHOTS = 16
"""Scratch space for evenly spaced states of a segment, and their number. They only shorten the replay of a step."""
Load = Callable[[Address], int]
SEARCHED_ELEMENTS = 4096
TRIED_FAULTS = 16
"""How many faults in a gradient are tried for one that changes a weight."""
PRODUCTS = (Opcode.FMA_F32, Opcode.MULTIPLY_ADD_I8, Opcode.MUL_F32)


@dataclass(frozen=True)
class Fault:
    """One wrong result: after operation ``operation`` of an element's recipe, the bits of ``flip`` are inverted.

    ``step`` is global. ``bits`` is the element that comes out of it.
    """

    step: int
    value: int
    element: int
    operation: int
    flip: int
    bits: int


class ExecutorTracer(ElementTracer):
    """Replays a segment on the kernels. Mutable: it caches its results."""

    def __init__(self, runner: StepRunner, job: Job, start: State) -> None:
        super().__init__(runner.steps, job)
        self.runner = runner
        self._keeps_one_state = any(executor.schedule is not None for executor in runner.executor.executors)
        self._untouched = find_untouched(runner.steps.first)
        self._start = dict(start)
        for name in self._untouched:
            if start[name].flags.writeable:  # the executor copies no read-only tensor, and all states then share it
                self._start[name] = view = start[name].view()
                view.flags.writeable = False
        self._is_start_stored = False
        self._roots: Sequence[bytes] = ()
        self._snapshots: dict[int, Kept] = {}
        self._stored_values: dict[int, Kept] = {}
        self._data_top = runner.inputs.data_top
        # Each of these has at most one entry.
        self._values: dict[int, Sequence[Buffer]] = {}
        self._latest: dict[int, Tensors] = {}
        self._states: dict[int, list[Buffer]] = {}
        self._recomputed: dict[int, RecomputedValues] = {}

    def suspend(self) -> None:
        """Free this tracer's memory for another one. Its next answer takes no replay that the clocks do not allow."""
        self._store_values()
        self._latest = {}
        self._recomputed = {}
        self.runner.forget_order()
        start_state = self.steps.first.start_state
        in_memory = [entry for entry in start_state if find_read_only_mapping(self._start[entry[0]]) is None]
        if in_memory and not self._is_start_stored:
            kept = self.scratch.offer([view_content(self._start[name]) for name, _, _ in in_memory])
            if kept is not None:
                self._start |= _view_tensors(in_memory, kept())
                self._is_start_stored = True

    def state_roots(self) -> Sequence[bytes]:
        if not self._roots:
            self._roots = self._replay_segment()
        return self._roots

    def _replay_segment(self) -> Sequence[bytes]:
        """Return the states' roots, and take the snapshots."""
        state_bytes = sum(kind.bytes for _, _, kind in self.steps.first.state)
        snapshots = 0 if self._keeps_one_state else min(SNAPSHOT_BYTES // max(state_bytes, 1), MAX_SNAPSHOTS)
        stride = -(-self.job.steps // (snapshots + 1))
        frozen = {name: self._start[name] for name in self._untouched}
        frozen_roots = hash_tensors(frozen)
        roots = Records(self.scratch, bytes, bytes)
        roots.append(self.job.start)
        self.runner.load(self._start)
        state = frozen
        for step in range(1, self.job.steps + 1):
            self.runner.advance(self.job.first_step + step - 1)
            state = self.runner.state(state)
            changed = {name: array for name, array in state.items() if array is not frozen.get(name)}
            roots.append(join_roots(state, frozen_roots | hash_tensors(changed)))
            if step % stride == 0 and step < self.job.steps:
                kept = self.scratch.offer([view_content(state[name]) for name in sorted(state)])
                if kept is not None:
                    self._snapshots[step] = kept
            # The next state may be written into these arrays, unless they are read-only.
            state = {name: array for name, array in changed.items() if array.flags.writeable} | frozen
        roots.finish()
        return roots

    def state(self, step: int) -> Tensors:
        """Return the state after ``step`` steps of the segment, replayed from the nearest one that is known.

        With a schedule, only the start and the last state asked for are kept, as the task's footprint assumes.
        """
        if step == 0:
            return self._start
        if step in self._latest:
            return self._latest[step]
        if (values := self._find_values(step + 1)) is not None:
            return _pick_tensors(self.steps.first.start_state, values)
        if (values := self._find_values(step)) is not None:
            packed = _pick_tensors(self.program_at(step).state, values)
            if compute_state_root(packed) == self.state_roots()[step]:  # a cheat's runner may leave another
                return packed
        if step in self._snapshots:
            return _view_tensors(self.steps.first.state, self._snapshots[step]())

        nearest = max(known for known in (0, *self._snapshots, *self._latest) if known < step)
        self.runner.load(self.state(nearest))
        for later in range(nearest, step):
            self.runner.advance(self.job.first_step + later)
        if not self._keeps_one_state:
            return self.runner.state()
        self._latest = {}
        self._states = {}
        self._recomputed = {}
        self._latest[step] = self.runner.state()
        return self._latest[step]

    def state_values(self, step: int) -> Sequence[Buffer]:
        if step not in self._states:
            self._states = {}
            state = self.state(step)
            self._states = {step: [view_content(state[name]) for name in sorted(state)]}
        return self._states[step]

    def step_values(self, step: int) -> Sequence[Buffer]:
        if step not in self._values:
            self._store_values()
            values = self._find_values(step)
            if values is None:
                result = self.runner.step(self.state(step - 1), self.job.first_step + step - 1)
                self.runner.executor.release_values()
                assert result.values is not None
                values = [view_content(array) for array in result.values]
            self._values = {step: values}
        return self._values[step]

    def _find_values(self, step: int) -> Sequence[Buffer] | None:
        """Return the values of a step, if that takes no computing."""
        if step in self._values:
            return self._values[step]
        return self._stored_values[step]() if step in self._stored_values else None

    def _store_values(self) -> None:
        """Move the values in memory to the disk. If that is full, they will be computed again."""
        for step, values in self._values.items():
            if step not in self._stored_values and (kept := self.scratch.offer(values)) is not None:
                self._stored_values[step] = kept
        self._values = {}
        self._states = {}

    def value_roots(self, step: int) -> Sequence[bytes]:
        return self._recompute(step).compute_roots() if self._recomputes(step) else super().value_roots(step)

    def value_tree(self, step: int, value: int) -> Tree:
        if self._recomputes(step):
            return self._recompute(step).build_tree(value, self.scratch)
        return super().value_tree(step, value)

    def value_chunk(self, step: int, value: int, index: int) -> bytes:
        if self._recomputes(step):
            return self._recompute(step).read_chunk(value, index)
        return super().value_chunk(step, value, index)

    def load_operands(self, step: int, recipe: Recipe) -> Load:
        if not self._recomputes(step):
            return super().load_operands(step, recipe)
        values = self._recompute(step).load_operands(recipe)
        return lambda address: values(address) if address.space == "value" else self.load(step, address)

    def _recomputes(self, step: int) -> bool:
        return self._get_executor(step).schedule is not None

    def _get_executor(self, step: int) -> Executor:
        return self.runner.executor.at(self.job.first_step + step - 1)

    def _recompute(self, step: int) -> RecomputedValues:
        if step not in self._recomputed:
            described = self.runner.describe(self.state(step - 1), self.job.first_step + step - 1)
            self._recomputed = {step: RecomputedValues(self._get_executor(step), described)}
        return self._recomputed[step]

    def sample_tree(self) -> Tree:
        arrays = self.runner.inputs.fields
        self._data_top = self._data_top or build_data_top(arrays, self.job.data.fields)
        return data_tree_of(arrays, self.job.data.fields, self._data_top)

    def sample_field(self, leaf: int) -> Buffer:
        sample, field = divmod(leaf, len(self.job.data.fields))
        return view_content(self.runner.inputs.fields[self.job.data.fields[field].name][sample])

    def scalar_table(self) -> Buffer:
        return view_content(self.runner.inputs.scalars)

    def load(self, step: int, address: Address) -> int:
        if address.space == "value":
            dtype = self.program_at(step).values[address.tensor].dtype
            if not self._recomputes(step):
                return read_element(self.step_values(step)[address.tensor], dtype, address.element)
            chunk, within = divmod(address.element, CHUNK_BYTES // ITEM_BYTES[dtype])
            return read_element(self.value_chunk(step, address.tensor, chunk), dtype, within)
        if address.space == "state":
            _, _, kind = self.steps.first.start_state[address.tensor]
            return read_element(self.state_values(step - 1)[address.tensor], kind.dtype, address.element)
        if address.space == "scalars":
            return read_element(self.scalar_table(), "f32", address.element)
        field = self.job.data.fields[address.tensor % len(self.job.data.fields)]
        return read_element(self.sample_field(address.tensor), field.dtype, address.element)

    def run_element(self, step: int, value: int, element: int) -> ElementTrace:
        """Run an element's recipe, reproducing the fault if it has one."""
        run = super().run_element(step, value, element)
        fault = self.runner.fault if isinstance(self.runner, FaultyRunner) else None
        number = self.job.first_step + step - 1
        if fault is None or (number, value, element) != (fault.step, fault.value, fault.element):
            return run
        recipe = self.recipe(step, value, element)
        registers = faulty_trace(recipe, self.load_operands(step, recipe), fault.operation, fault.flip)
        return replace(run, registers=tuple(registers))


def _view_tensors(entries: Sequence[StateEntry], buffers: Sequence[Buffer]) -> Tensors:
    """Return read-only arrays over the buffers of a state's tensors."""
    tensors = {}
    for (name, _, kind), buffer in zip(entries, buffers, strict=True):
        tensors[name] = np.frombuffer(memoryview(buffer).toreadonly(), DTYPES[kind.dtype]).reshape(kind.shape)
    return tensors


def _pick_tensors(entries: Sequence[StateEntry], values: Sequence[Buffer]) -> Tensors:
    """Return the state that consists of some values of a step."""
    return _view_tensors(entries, [values[value] for _, value, _ in entries])


class FaultyRunner(StepRunner):
    """A step runner that computes one multiplication wrongly, once. Mutable: it remembers what it broke.

    The element is found when the step is first run, in a way that depends only on the step's values, so that a
    restarted cheat tells the same lie again. With a recomputation schedule it is the first that `find_fault` finds,
    even if the update rounds it away.
    """

    def __init__(self, honest: StepRunner, faulty_step: int, value: int | None = None, flip: int = 1 << 21) -> None:
        super().__init__(honest.steps, honest.job, honest.inputs, executor=honest.executor)
        self.faulty_step = faulty_step
        self.checked = honest.steps.at(faulty_step)
        """The program of the faulty step, whose numbers name ``value``."""
        self.value = first_layer_gradient(self.checked) if value is None else value
        self._is_gradient = value is None
        self.flip = flip
        self.fault: Fault | None = None

    def advance(self, number: int) -> dict[str, np.ndarray]:
        if number != self.faulty_step:
            return super().advance(number)
        executor = self.executor.at(number)
        if executor.schedule is not None:
            return executor.complete(self.describe(self.state(), number))
        result = self.step(self.state(), number)
        self.load(result.state)
        return result.metrics

    def describe(self, state: State, number: int) -> Step:
        honest = super().describe(state, number)
        if number != self.faulty_step:
            return honest
        values, dtype = RecomputedValues(self.executor.at(number), honest), self.checked.values[self.value].dtype
        if values.source[self.value] != self.value:
            raise ValueError(f"value {self.value} is a reshape of value {values.source[self.value]}; corrupt that one")
        if self.fault is None:
            self.fault = find_fault(self.checked, self.job, number, self.value, values.load_operands, self.flip)
        data = write_element(self.fault.bits, dtype)
        return replace(honest, overwrite=Overwrite(self.value, self.fault.element * len(data), data))

    def step(self, state: State, number: int) -> StepResult:
        if number != self.faulty_step:
            return super().step(state, number)
        if self.fault is None:
            self.fault = self._choose_fault(state, super().step(state, number))
        return self.run_step(state, number, partial(self._break, self.fault))

    def _choose_fault(self, state: State, honest: StepResult) -> Fault:
        """Prefer a fault that changes a weight. The update can round a smaller one away, and the proof is then true."""
        values = kept_values(honest)

        def load(address: Address) -> int:
            return read_element(values[address.tensor], self.checked.values[address.tensor].dtype, address.element)

        search = (self.checked, self.job, self.faulty_step, self.value, lambda _: load, self.flip)
        weights = [name for name in honest.state if name.startswith("model.")]
        if self._is_gradient and weights:
            for fault in islice(_list_faults(*search), TRIED_FAULTS):
                after = self.run_step(state, self.faulty_step, partial(self._break, fault)).state
                if not all(np.array_equal(after[name], honest.state[name]) for name in weights):
                    return fault
        return find_fault(*search)

    def _break(self, fault: Fault, value: int, array: np.ndarray) -> None:
        if value == fault.value:
            data = write_element(fault.bits, self.checked.values[value].dtype)
            array.reshape(-1)[fault.element] = np.frombuffer(data, array.dtype)[0]


def kept_values(result: StepResult) -> list[bytes]:
    """Return the bytes of every value of a step that was run with ``keep_values``."""
    assert result.values is not None
    return [tensor_content(array) for array in result.values]


def first_layer_gradient(checked: CheckedProgram) -> int:
    """Return the value number of the first layer's weight gradient: the last matmul of a backward pass."""
    nodes = [number for number, node in enumerate(checked.program.nodes) if node.op in ("matmul", MULTIPLY)]
    if not nodes:
        raise ValueError("the program has no matmul to corrupt; specify the value")
    return checked.value_of(nodes[-1], 0)


def find_fault(
    checked: CheckedProgram, job: Job, step: int, value: int, load_operands: Callable[[Recipe], Load], flip: int
) -> Fault:
    """Find the first element in which a wrong multiplication changes the result.

    The search starts at a position derived from the step number. A multiplication that ends a group of operations is
    preferred, because the chain's verdict then names that operation.
    """
    if value < len(checked.program.inputs):
        raise ValueError(f"value {value} is read from outside the step; choose an operator's output to corrupt")
    fault = next(_list_faults(checked, job, step, value, load_operands, flip), None)
    if fault is None:
        raise ValueError(
            f"no multiplication in value {value} affects the result of step {step}; choose another value or step"
        )
    return fault


def _list_faults(
    checked: CheckedProgram, job: Job, step: int, value: int, load_operands: Callable[[Recipe], Load], flip: int
) -> Iterator[Fault]:
    """Yield the faults in the order of `find_fault`'s search. An element may come several times."""
    elements = checked.values[value].elements
    for last_only in (True, False):
        for attempt in range(min(elements, SEARCHED_ELEMENTS)):
            element = (step * 7919 + elements // 2 + attempt * 31) % elements
            recipe = element_recipe(checked, job, step, value, element)
            load = load_operands(recipe)
            for operation in products(recipe, load, last_only):
                wrong = faulty_trace(recipe, load, operation, flip)[-1][0]
                if wrong != evaluate(recipe, load)[0]:
                    yield Fault(step, value, element, operation, flip, wrong.bits)
                    break


def products(recipe: Recipe, load: Load, last_only: bool) -> list[int]:
    """Operations that multiply two loaded numbers other than zero, later groups first; where there are none, those that
    multiply one by a constant, or else two registers."""
    by_rank: dict[int, list[int]] = {2: [], 1: [], 0: []}
    for group in range(recipe.groups, 0, -1):
        numbers = recipe.group_range(group)
        for number in numbers[-1:] if last_only else numbers:
            instruction = recipe.instruction(number)
            if instruction.opcode in PRODUCTS:
                factors = [load(source.address) for source in instruction.sources[:2] if isinstance(source, LoadSource)]
                if all(bits & 0x7FFFFFFF for bits in factors) and (factors or not last_only):
                    by_rank[len(factors)].append(number)
    return by_rank[2] or by_rank[1] or by_rank[0]


def faulty_trace(recipe: Recipe, load: Load, operation: int, flip: int) -> list[Registers]:
    """Return the trace of a recipe whose operation number ``operation`` leaves the bits of ``flip`` inverted."""
    trace = [recipe.constants]
    for group in range(1, recipe.groups + 1):
        numbers = recipe.group_range(group)
        if operation not in numbers:
            trace.append(load_group(recipe, group, trace[-1], load).registers_after)
            continue
        wrong = evaluate(_slice_recipe(recipe, trace[-1], range(numbers.start, operation + 1)), load)
        wrong = _with_flip(wrong, recipe.instruction(operation).destination, flip)
        trace.append(evaluate(_slice_recipe(recipe, wrong, range(operation + 1, numbers.stop)), load))
    return trace


def _slice_recipe(recipe: Recipe, before: Registers, numbers: range) -> Recipe:
    """Some consecutive operations of a recipe as one of its own."""
    return replace(
        recipe, constants=before, length=len(numbers), instruction=lambda i: recipe.instruction(numbers.start + i)
    )


def _with_flip(registers: Registers, number: int, flip: int) -> Registers:
    cells = list(registers.cells)
    cells[number] = Scalar(cells[number].kind, cells[number].bits ^ flip)
    return Registers(tuple(cells))
