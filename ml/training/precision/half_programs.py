"""Converting programs between float32 weights and frozen weights that stay in half precision.

The compiler captures a float32 program. `narrow_program` makes it read some weights as bytes, and widen them directly
before each reader, so that few are in memory at a time. Widening is exact, so both train to the same bits.
`widen_program` restores the float32 program byte for byte, for networks and tasks from before runtime version 4.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from solvent.formats.half_precision import join_name, split_name
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.operators_widening import HALF_FORMATS
from solvent.runtime.vm.program import Input, Named, Node, Program

Formats = Mapping[str, str]
"""``bf16`` or ``f16``, by the plain name of a tensor in the state."""
NEARBY = 8
"""Readers of a weight that are at most this many nodes apart share one widening."""
WIDENING = frozenset(f"widen_{suffix}" for suffix in HALF_FORMATS)
LOOKUPS = frozenset(f"take_rows_{suffix}" for suffix in HALF_FORMATS)


def narrow_program(checked: CheckedProgram, formats: Formats) -> Program:
    """Return a training or evaluation program that reads these frozen weights in half precision."""
    program = checked.program
    halves = {value: formats[name] for name, value, _ in checked.start_state if name in formats}
    inputs = [_as_half(source, halves.get(value, "")) for value, source in enumerate(program.inputs)]
    number, nodes, count = {value: value for value in range(len(inputs))}, list[Node](), len(inputs)
    widened: dict[int, tuple[int, int]] = {}

    def read(value: int, reader: int) -> int:
        nonlocal count
        if value not in halves:
            return number[value]
        if value not in widened or reader - widened[value][1] > NEARBY:
            nodes.append(Node(f"widen_{halves[value]}", (), (value,)))
            widened[value], count = (count, reader), count + 1
        widened[value] = widened[value][0], reader
        return widened[value][0]

    for index, (node, outputs) in enumerate(_with_outputs(checked)):
        if node.op == "take_rows" and (table := node.inputs[0]) in halves:
            nodes.append(Node(f"take_rows_{halves[table]}", (), (table, number[node.inputs[1]])))
        else:
            nodes.append(replace(node, inputs=tuple([read(value, index) for value in node.inputs])))
        for value in outputs:
            number[value], count = count, count + 1
    state = [
        Named(join_name(entry.name, formats[entry.name]), entry.value)
        if entry.name in formats
        else Named(entry.name, read(entry.value, len(program.nodes)))
        for entry in program.state
    ]
    metrics = tuple([Named(entry.name, read(entry.value, len(program.nodes))) for entry in program.metrics])
    return Program(program.version, tuple(inputs), tuple(nodes), _in_order(state), metrics)


def narrow_init(checked: CheckedProgram, formats: Formats) -> Program:
    """Return an init program that passes these weights through in half precision.

    One that it wrote itself, such as a constant, is now uploaded too. What it wrote stays as a metric of the same name,
    from which `widen_program` restores it.
    """
    program, read = checked.program, {name for name, _, _ in checked.start_state}
    written = {name: kind for name, _, kind in checked.state if name in formats and name not in read}
    inputs = [*program.inputs, *(Input("state", name, *kind) for name, kind in written.items())]
    places = {source.name: value for value, source in enumerate(inputs) if source.kind == "state"}

    def shift(value: int) -> int:
        return value if value < len(program.inputs) else value + len(written)

    state = (
        Named(join_name(name, formats[name]), places[name]) if name in formats else Named(name, shift(value))
        for name, value, _ in checked.state
    )
    metrics = [(name, value) for name, value, _ in checked.state if name in written]
    metrics += [(entry.name, entry.value) for entry in program.metrics]
    return Program(
        program.version,
        tuple(_as_half(spec, formats.get(spec.name, "") if spec.kind == "state" else "") for spec in inputs),
        tuple(replace(node, inputs=tuple(map(shift, node.inputs))) for node in program.nodes),
        _in_order(state),
        _in_order(Named(name, shift(value)) for name, value in metrics),
    )


def widen_program(checked: CheckedProgram) -> Program:
    """Undo `narrow_program` or `narrow_init`."""
    program = checked.program
    plain = {name: split_name(name, *kind)[0] for name, _, kind in checked.start_state if split_name(name, *kind)[1]}
    written = {entry.name: entry.value for entry in program.metrics if entry.name in plain.values()}
    inputs, nodes, number = list[Input](), list[Node](), dict[int, int]()
    for value, source in enumerate(program.inputs):
        name = plain.get(source.name) if source.kind == "state" else None
        if name not in written:
            number[value] = len(inputs)
            inputs.append(source if name is None else Input("state", name, "f32", source.shape[:-1]))
    count = len(inputs)
    for node, outputs in _with_outputs(checked):
        if node.op in WIDENING:
            number[outputs[0]] = number[node.inputs[0]]
            continue
        op = "take_rows" if node.op in LOOKUPS else node.op
        nodes.append(Node(op, node.attributes, tuple(number[value] for value in node.inputs)))
        for value in outputs:
            number[value], count = count, count + 1
    names = [plain.get(entry.name, entry.name) for entry in program.state]
    state = (
        Named(name, number[written.get(name, entry.value)]) for name, entry in zip(names, program.state, strict=True)
    )
    metrics = tuple(Named(entry.name, number[entry.value]) for entry in program.metrics if entry.name not in written)
    return Program(program.version, tuple(inputs), tuple(nodes), _in_order(state), metrics)


def _as_half(source: Input, suffix: str) -> Input:
    return Input("state", join_name(source.name, suffix), "u8", (*source.shape, 2)) if suffix else source


def _with_outputs(checked: CheckedProgram) -> Iterator[tuple[Node, range]]:
    return ((node, checked.outputs(index)) for index, node in enumerate(checked.program.nodes))


def _in_order(entries: Iterable[Named]) -> tuple[Named, ...]:
    return tuple(sorted(entries, key=lambda entry: entry.name))
