"""Splitting a step into its gradients, which do not depend on the steps just before, and what is done with them.

With gradient accumulation, a step changes its weights only where a step scalar, the *gate*, is positive. Until then the
gradients of all steps read the same weights, so any machine can compute them, in any order. The rest of each step runs
in one process, in order. Every node keeps its operator and operands, so every value keeps its bits.

A submitter chooses all names in a program, so only its data flow counts here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from solvent.ml.exact.backend import DTYPES
from solvent.ml.training.tensors import Tensors
from solvent.runtime.errors import ProgramError, SolventError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import decode_line
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.schedule import aligned
from solvent.runtime.vm.types import TensorType

Types = Mapping[str, TensorType]
ONE_STEP_PER_UPDATE = "each update is one step, so there are no micro-batches or packed rows to spread"


class CannotSpread(SolventError):
    """A task's steps stay on one machine; the message says why."""


@dataclass(frozen=True)
class Split:
    """A step as three programs.

    They name a state tensor by its value's number in the step, and a gradient by its position, so no two names can
    collide. The programs of a plan number their other values differently, but mostly get the same ``update`` this way.
    """

    compute_gradients: CheckedProgram
    """Reads the batch, frozen tensors and ``weights``, and has the ``gradients`` as its metrics."""
    update: CheckedProgram
    """The rest of the step. It reads the ``gradients`` as state."""
    accumulate: CheckedProgram
    """What is left of ``update`` unless the gate is positive. It does not make the NaNs of ``gated`` canonical."""
    gate: str
    """The name of the step scalar."""
    names: Mapping[str, str]
    """Name of a state tensor in the step -> its name in the three programs."""
    frozen: frozenset[str]
    """The state tensors that never change."""
    gated: frozenset[str]
    """The state tensors that change only where the gate is positive, such as an optimizer's."""
    weights: Types
    """The gated tensors that ``compute_gradients`` reads."""
    gradients: Types
    """What the rest of the step reads of ``compute_gradients``. That includes the loss, and batch norm's statistics."""
    inputs: frozenset[int]
    """The inputs of the step that ``compute_gradients`` has."""


def split_steps(steps: StepPrograms) -> list[Split]:
    """Split each program of a task. They then have the same state, gate and weights. Raises `CannotSpread`."""
    splits = [split_step(program) for program in steps.programs]
    if len({(split.gate, split.gated) for split in splits}) > 1:
        raise CannotSpread("its step programs do not all change the same tensors at the end of an update")
    inputs = frozenset(value for split in splits for value in split.inputs)
    return [
        split if split.inputs == inputs else split_step(program, inputs)
        for program, split in zip(steps.programs, splits, strict=True)
    ]


def join_gradient_programs(splits: Sequence[Split], order: bytes) -> StepPrograms:
    """Return the programs that compute gradients, for one executor. Unlike a plan's, their metrics may differ."""
    return StepPrograms(tuple(split.compute_gradients for split in splits), order)


def split_step(step: CheckedProgram, kept: Collection[int] = ()) -> Split:
    """Split a training step. Its gradients get the ``kept`` inputs even if they need none. Raises `CannotSpread`."""
    gate, gated = _find_gate(step)
    pairs = zip(step.start_state, step.state, strict=True)
    changing = {old: new for (_, old, _), (_, new, _) in pairs if old != new}
    accumulators = {old: new for old, new in changing.items() if old not in gated}
    metrics = {metric.name: metric.value for metric in step.program.metrics}

    batches = [value for value, source in enumerate(step.program.inputs) if source.kind == "batch"]
    independent = _find_descendants(step, batches) - _find_descendants(step, accumulators)
    _, needed = _find_ancestors(step, [*changing.values(), *metrics.values()], independent)
    gradients = needed & independent
    if not gradients:
        raise CannotSpread("all that a step computes from its batch depends on the step before it")

    given = {value: f"gradient {position}" for position, value in enumerate(sorted(gradients))}
    outputs = {name: value for value, name in given.items()}
    _, read = _find_ancestors(step, [*gradients, *kept], ())
    inputs = frozenset(value for value in read if value < len(step.program.inputs))
    try:
        compute_gradients = _extract(step, {}, outputs | _name_loss(step, gradients), {}, inputs)
        update = _extract(step, changing, metrics, given)
        accumulate = _extract(step, accumulators, metrics, given)
    except ProgramError as error:
        raise CannotSpread(f"its step cannot be split into valid programs: {error}") from None
    return Split(
        compute_gradients=compute_gradients,
        update=update,
        accumulate=accumulate,
        gate=gate,
        names={name: str(value) for name, value, _ in step.start_state},
        frozen=frozenset(str(value) for _, value, _ in step.start_state if value not in changing),
        gated=frozenset(map(str, gated)),
        weights={name: kind for name, _, kind in compute_gradients.start_state if int(name) in gated},
        gradients={name: step.values[value] for name, value in outputs.items()},
        inputs=inputs,
    )


def _find_gate(step: CheckedProgram) -> tuple[str, set[int]]:
    """Return the step scalar that gates the most bytes of the state, and those state inputs. Raises `CannotSpread`."""
    gated: dict[str, set[int]] = defaultdict(set)
    if step.continues:
        for (_, old, _), (_, new, _) in zip(step.start_state, step.state, strict=True):
            gate = _match_gate(step, old, new)
            if gate is not None:
                gated[gate].add(old)
    if not gated:
        raise CannotSpread(ONE_STEP_PER_UPDATE)
    gate = max(gated, key=lambda name: sum(step.values[value].bytes for value in gated[name]))
    return gate, gated[gate]


def _match_gate(step: CheckedProgram, old: int, new: int) -> str | None:
    """Return the name of the step scalar for which ``new = select(0 < scalar, anything, old)``, if there is one."""
    index, output = step.producer(new)
    if index < 0 or step.program.nodes[index].op != "map":
        return None
    node = step.program.nodes[index]
    line = decode_line(node.attributes, tuple(step.values[value] for value in node.inputs))
    # A line's slots are its operands, then its constants, then its operations.
    operands = dict(enumerate(node.inputs))
    constants = dict(enumerate(line.constants, len(operands)))
    operations = dict(enumerate(line.steps, len(operands) + len(constants)))

    opcode, slots = operations[line.outputs[output]]
    if opcode is not Opcode.SELECT_F32:
        return None
    condition, _, otherwise = slots
    if operands.get(otherwise) != old or condition not in operations:
        return None
    opcode, slots = operations[condition]
    if opcode is not Opcode.LESS_F32:
        return None
    smaller, larger = slots
    if constants.get(smaller) != 0 or larger not in operands or operands[larger] >= len(step.program.inputs):
        return None
    source = step.program.inputs[operands[larger]]
    return source.name if source.kind == "scalar" else None


def _find_descendants(step: CheckedProgram, sources: Iterable[int]) -> set[int]:
    """Return the values that are computed from any of the ``sources``, without those themselves."""
    reached = set(sources)
    descendants: set[int] = set()
    for index, node in enumerate(step.program.nodes):
        if not reached.isdisjoint(node.inputs):
            reached.update(step.outputs(index))
            descendants.update(step.outputs(index))
    return descendants


def _find_ancestors(step: CheckedProgram, wanted: Iterable[int], given: Container[int]) -> tuple[list[int], set[int]]:
    """Return the nodes that compute the ``wanted`` values from the inputs and the ``given`` ones, and all values that
    are wanted or read."""
    needed = set(wanted)
    nodes = []
    for index in reversed(range(len(step.program.nodes))):
        if any(value in needed and value not in given for value in step.outputs(index)):
            nodes.append(index)
            needed.update(step.program.nodes[index].inputs)
    return nodes[::-1], needed


def _name_loss(step: CheckedProgram, gradients: set[int]) -> dict[str, int]:
    """Return the metric that marks the end of the forward pass for a recomputation schedule. It affects only memory."""
    losses = [metric.value for metric in step.program.metrics if metric.name == "loss"]
    _, needed = _find_ancestors(step, losses, gradients)
    candidates = needed & gradients
    return {"loss": max(candidates)} if candidates else {}


def _extract(
    step: CheckedProgram,
    changes: Mapping[int, int],
    metrics: Mapping[str, int],
    given: Mapping[int, str],
    kept: Collection[int] = (),
) -> CheckedProgram:
    """Return the program that computes these metrics and ``changes``, which map state inputs to new values.

    It reads the ``given`` values as state of those names, also has the ``kept`` inputs, and leaves all other state as
    it is. Raises `ProgramError`.
    """
    indices, needed = _find_ancestors(step, [*changes, *changes.values(), *metrics.values(), *kept], given)
    inputs = {}
    for value in sorted(needed):
        is_input = value < len(step.program.inputs)
        if is_input and step.program.inputs[value].kind != "state":
            inputs[value] = step.program.inputs[value]
        elif is_input or value in given:
            inputs[value] = Input("state", given.get(value, str(value)), *step.values[value])
    values = [*inputs, *(value for index in indices for value in step.outputs(index))]
    numbers = {value: number for number, value in enumerate(values)}

    def renumber(node: Node) -> Node:
        return Node(node.op, node.attributes, tuple(numbers[value] for value in node.inputs))

    def list_outputs(outputs: Mapping[str, int]) -> tuple[Named, ...]:
        return tuple(Named(name, numbers[outputs[name]]) for name in sorted(outputs))

    nodes = tuple(renumber(step.program.nodes[index]) for index in indices)
    state = {source.name: changes.get(value, value) for value, source in inputs.items() if source.kind == "state"}
    program = Program(step.program.version, tuple(inputs.values()), nodes, list_outputs(state), list_outputs(metrics))
    return check_program(program)


def count_bytes(types: Types) -> int:
    """Return the size of the buffer that `flatten` makes."""
    return sum(aligned(kind.bytes) for kind in types.values())


def flatten(tensors: Mapping[str, np.ndarray], types: Types) -> np.ndarray:
    """Copy the tensors named in ``types`` into one buffer of bytes, because the shared storage pays for each file."""
    buffer = np.zeros(count_bytes(types), np.uint8)
    for name, view in unflatten(buffer, types).items():
        np.copyto(view, tensors[name], casting="no")
    return buffer


def unflatten(buffer: np.ndarray, types: Types) -> Tensors:
    """Return views of the tensors in a buffer of `flatten`."""
    views = {}
    offset = 0
    for name, kind in types.items():
        views[name] = buffer[offset : offset + kind.bytes].view(DTYPES[kind.dtype]).reshape(kind.shape)
        offset += aligned(kind.bytes)
    return views
