"""The `Tracer` interface between a replay and a dispute player, and the Merkle trees over its answers.

A `Tracer` answers for one segment: steps are counted from 1 within the job, state 0 is the start. Only what a game
asks for is ever computed: the states' roots first, then the values of one step, then the registers of one element.
What later moves need of these is kept in the tracer's `Scratch`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

from solvent.ml.dispute.scratch import Buffer as Buffer
from solvent.ml.dispute.scratch import Records, Scratch
from solvent.ml.dispute.stored_trees import build_tensor_tree, build_tree
from solvent.runtime.commitments import CHUNK_BYTES, registers_leaf, state_leaf, tensor_root
from solvent.runtime.dispute.moves import Level
from solvent.runtime.dispute.records import Game
from solvent.runtime.trees import Tree
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.instructions import Address, Recipe
from solvent.runtime.vm.interpreter import GroupResult, load_group
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.opcodes import Registers
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.recipes import element_recipe

SHORT_GROUPS = 16
"""The run of a recipe with at most so many groups stays in memory."""


class Tracer(Protocol):
    """One party's replay of one segment. Answers must not change while a game is played."""

    steps: StepPrograms
    job: Job
    scratch: Scratch

    def program_at(self, step: int) -> CheckedProgram:
        """Return the program of step ``step`` (from 1), whose numbers name that step's values."""

    def state_roots(self) -> Sequence[bytes]:
        """Roots of the states s_0 .. s_n of the segment; s_0 is the job's start."""

    def state_values(self, step: int) -> Sequence[Buffer]:
        """Return the tensors of the state after ``step`` steps, as a program's ``state`` lists them.

        Those of state 0 are as its ``start_state`` lists them.
        """

    def value_roots(self, step: int) -> Sequence[bytes]:
        """Return the root of every value of step ``step`` (from 1) by its number in the program, inputs first."""

    def value_tree(self, step: int, value: int) -> Tree:
        """Return the tree over the chunks of one value."""

    def value_chunk(self, step: int, value: int, index: int) -> bytes:
        """Return one chunk of a value."""

    def sample_tree(self) -> Tree:
        """Return the tree over the data set: leaf = sample * fields + field."""

    def sample_field(self, leaf: int) -> Buffer:
        """Return the bytes behind one leaf of `sample_tree`."""

    def scalar_table(self) -> Buffer:
        """Return the whole f32 table of step scalars."""

    def registers(self, step: int, value: int, element: int) -> Sequence[Registers]:
        """Registers of one element's recipe: the constants, then the state after every group of operations."""

    def operands(self, step: int, value: int, element: int, group: int) -> Sequence[int]:
        """Bits that group ``group`` (from 1) of an element's recipe loads, in order of use."""


@dataclass(frozen=True)
class ElementTrace:
    """One element's recipe, run: registers at every leaf of its trace, and the operands that each group loads."""

    registers: Sequence[Registers]
    operands: Sequence[tuple[int, ...]]


class ElementTracer(ABC):
    """Gives `Tracer` its values' hashes from `step_values`, and its registers and operands from `load`.

    A cheat overrides `run_element` to hand out the registers or operands of a run that never happened.
    """

    def __init__(self, steps: StepPrograms | CheckedProgram, job: Job) -> None:
        self.steps = steps if isinstance(steps, StepPrograms) else StepPrograms((steps,))
        self.job = job
        self.scratch = Scratch()
        """A worker replaces it with that of the task, before the first move."""
        self._element_traces: dict[tuple[int, int, int], ElementTrace] = {}

    @property
    def checked(self) -> CheckedProgram:
        """The program of a job that has only one. Otherwise see `program_at`."""
        (program,) = self.steps.programs
        return program

    def program_at(self, step: int) -> CheckedProgram:
        return self.steps.at(self.job.first_step + step - 1)

    @abstractmethod
    def load(self, step: int, address: Address) -> int:
        """Bits of one element that a step reads: of an earlier value, the state before, the data or the scalars."""

    @abstractmethod
    def step_values(self, step: int) -> Sequence[Buffer]:
        """Return every value of step ``step`` (from 1) by its number in the program, inputs first."""

    def value_roots(self, step: int) -> Sequence[bytes]:
        return [tensor_root(value) for value in self.step_values(step)]

    def value_tree(self, step: int, value: int) -> Tree:
        return build_tensor_tree(self.step_values(step)[value], self.scratch)

    def value_chunk(self, step: int, value: int, index: int) -> bytes:
        return chunk_of(self.step_values(step)[value], index)

    def load_operands(self, step: int, recipe: Recipe) -> Callable[[Address], int]:
        """Return `load` for the operands of one recipe."""
        return lambda address: self.load(step, address)

    def recipe(self, step: int, value: int, element: int) -> Recipe:
        return element_recipe(self.program_at(step), self.job, self.job.first_step + step - 1, value, element)

    def run_element(self, step: int, value: int, element: int) -> ElementTrace:
        """Run a recipe group by group."""
        recipe = self.recipe(step, value, element)
        load = self.load_operands(step, recipe)
        if recipe.groups <= SHORT_GROUPS:
            results = list(_run_groups(recipe, load))
            after = (result.registers_after for result in results)
            return ElementTrace((recipe.constants, *after), tuple(result.operands for result in results))
        registers = Records(self.scratch, Registers.to_bytes, Registers.from_bytes)
        operands = Records[tuple[int, ...]](self.scratch, tuple, tuple)
        registers.append(recipe.constants)
        for result in _run_groups(recipe, load):
            registers.append(result.registers_after)
            operands.append(result.operands)
        registers.finish()
        operands.finish()
        return ElementTrace(registers, operands)

    def registers(self, step: int, value: int, element: int) -> Sequence[Registers]:
        return self._run(step, value, element).registers

    def operands(self, step: int, value: int, element: int, group: int) -> Sequence[int]:
        return self._run(step, value, element).operands[group - 1]

    def _run(self, step: int, value: int, number: int) -> ElementTrace:
        if (step, value, number) not in self._element_traces:
            self._element_traces[step, value, number] = self.run_element(step, value, number)
        return self._element_traces[step, value, number]


class Trees:
    """The trees over a tracer's answers, each built once."""

    def __init__(self, tracer: Tracer) -> None:
        self.tracer = tracer
        self._built: dict[Hashable, Tree] = {}

    def segment(self) -> Tree:
        return self._get(("segment",), lambda: self._store(self.tracer.state_roots()))

    def step(self, step: int) -> Tree:
        """Return the values of a step, then the root of the state after it."""

        def build() -> Tree:
            end = self.tracer.state_roots()[step]
            return self._store([*self.tracer.value_roots(step), end])

        return self._get(("step", step), build)

    def tensor(self, step: int, value: int) -> Tree:
        return self._get(("tensor", step, value), lambda: self.tracer.value_tree(step, value))

    def state(self, step: int) -> Tree:
        """Return the tensors of the state after ``step`` steps."""

        def build() -> Tree:
            program = self.tracer.steps.first
            layout = program.state if step else program.start_state
            tensors = zip(layout, self.tracer.state_values(step), strict=True)
            leaves = (state_leaf(name, kind.dtype, kind.shape, tensor_root(data)) for (name, _, kind), data in tensors)
            return self._store(leaves)

        return self._get(("state", step), build)

    def state_tensor(self, step: int, tensor: int) -> Tree:
        return self._get(("state", step, tensor), lambda: self._store_tensor(self.tracer.state_values(step)[tensor]))

    def sample_field(self, leaf: int) -> Tree:
        return self._get(("sample", leaf), lambda: self._store_tensor(self.tracer.sample_field(leaf)))

    def scalars(self) -> Tree:
        return self._get(("scalars",), lambda: self._store_tensor(self.tracer.scalar_table()))

    def trace(self, step: int, value: int, element: int) -> Tree:
        """Return the register trace of one element."""

        def build() -> Tree:
            registers = self.tracer.registers(step, value, element)
            return self._store(registers_leaf(register.to_bytes()) for register in registers)

        return self._get(("trace", step, value, element), build)

    def current(self, game: Game) -> Tree:
        """Return the tree that a game is bisecting."""
        match game.cursor.level:
            case Level.SEGMENT:
                return self.segment()
            case Level.STEP:
                return self.step(game.step)
            case Level.TENSOR:
                return self.tensor(game.step, game.value)
            case Level.STATE:
                return self.state(game.step)
        return self.trace(game.step, game.value, game.element)

    def _store(self, leaves: Iterable[bytes]) -> Tree:
        return build_tree(leaves, self.tracer.scratch)

    def _store_tensor(self, data: Buffer) -> Tree:
        return build_tensor_tree(data, self.tracer.scratch)

    def _get(self, key: Hashable, build: Callable[[], Tree]) -> Tree:
        if key not in self._built:
            self._built[key] = build()
        return self._built[key]


def _run_groups(recipe: Recipe, load: Callable[[Address], int]) -> Iterator[GroupResult]:
    registers = recipe.constants
    for group in range(1, recipe.groups + 1):
        result = load_group(recipe, group, registers, load)
        registers = result.registers_after
        yield result


def chunk_of(data: Buffer, index: int) -> bytes:
    """Return one chunk of a tensor's bytes."""
    return bytes(memoryview(data).cast("B")[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES])
