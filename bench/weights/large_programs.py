"""Programs that take longest to check for their size: of distinct nodes, of identical nodes, and of tensors.

A node is *distinct* if no earlier node has the same operator, attributes and input types. The chain checks each
distinct node in full, so they make a program most expensive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from solvent.bench.weights import fat_task as fat
from solvent.runtime.codec import decode, encode, replace
from solvent.runtime.commitments import state_tree
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.programs import count_weighed_bytes
from solvent.runtime.vm.blocks import VISITS_PER_SOFTMAX
from solvent.runtime.vm.check import MAX_NAME, check_program
from solvent.runtime.vm.program import (
    MAX_EXACT_INPUTS,
    MAX_EXACT_NODES,
    MAX_EXACT_PROGRAM_BYTES,
    Input,
    Named,
    Node,
    Program,
)

DISTINCT_NODES, IDENTICAL_NODES, TENSORS = 2_000, 12_000, MAX_EXACT_INPUTS
MOST_NODES = MAX_EXACT_NODES
SIDE = 60
"""Columns f32[n, 1] and rows f32[1, m] that nodes combine: SIDE * SIDE pairs of types."""

SOFTMAXES = 40

Maker = Callable[[int, int, int], Node]

_LINE = tuple(word for slot in range(2, 29) for word in (0, slot, slot))
"""27 additions, each of the result before it to itself."""
_HIGHEST_RANK = (1,) * 8

DISTINCT: dict[str, Maker] = {
    "add": lambda number, column, row: Node("add", (), (column, row)),
    "matmul": lambda number, column, row: Node("matmul", (0, 0), (column, row)),
    "layer_norm": lambda number, column, row: Node("layer_norm", (number,), (row,)),
    "softmax": lambda number, column, row: Node("softmax", (number, 0), (row,)),
    "sgd": lambda number, column, row: Node("sgd", (number, 0, 1), (2, 2, 2, 3)),
    "long_map": lambda number, column, row: Node("map", (1, number, 4, 26, 27, 28, 29, *_LINE), (column, row)),
    "uniform": lambda number, column, row: Node("uniform", (number, 0, 1, 1), (1,)),
    "short_map": lambda number, column, row: Node("map", (0, 1, 2, 0, 0, 1), (column, row)),
}
"""From the number of a node, a column and a row: a node that is unlike the others."""
IDENTICAL = {
    "fill": Node("fill", (0,), ()),
    "neg": Node("neg", (), (1,)),
    "matmul": Node("matmul", (0, 1), (1, 1)),
    "reshape": Node("reshape", (1, 1, 1, 1, 1, 1, 1, 1), (1,)),
    "concat": Node("concat", (1,), (1,) * 8),
    "long_map": Node("map", (1, 0, 4, 26, 27, 28, 29, *_LINE), (1, 1)),
}
"""What the rest of a program may be: the shortest nodes, and long ones."""


def of_distinct_nodes(make: Maker) -> Program:
    """Build a program of distinct nodes: some for each pair of types, or with their own attributes."""
    inputs = (Input("state", "w", "f32", (1, fat.COLUMNS)), Input("key", "key", "u32", (2,)))
    body = [Node("fill", (0, 1, 1), ()), Node("fill", (0,), ())]
    columns, rows = range(4, 4 + SIDE), range(4 + SIDE, 4 + 2 * SIDE)
    body += [Node("fill", (0, size, 1), ()) for size in range(1, SIDE + 1)]
    body += [Node("fill", (0, 1, size), ()) for size in range(1, SIDE + 1)]
    body += [make(number, columns[number // SIDE], rows[number % SIDE]) for number in range(DISTINCT_NODES)]
    return Program(1, inputs, tuple(body), (Named("w", 0),), ())


def of_identical_nodes(node: Node) -> Program:
    """Build a program that repeats one node, up to an ordinary program's length."""
    inputs = (Input("state", "w", "f32", (1, fat.COLUMNS)),)
    count = min(IDENTICAL_NODES, 200_000 // len(encode(node)))
    return Program(1, inputs, (Node("fill", (0, 1, 1), ()), *(node,) * count), (Named("w", 0),), ())


def of_tensors(name_length: int = 0, shape: tuple[int, ...] = ()) -> tuple[Program, Program]:
    """Build a program with the most state tensors, and its init program. Names are as short as they can be."""
    names = sorted(f"{number:x}".zfill(name_length) for number in range(TENSORS))
    inputs = tuple(Input("state", name, "f32", shape) for name in names)
    leaves = tuple(Named(name, number) for number, name in enumerate(names))
    start = tuple(Node("fill", (0, *shape), ()) for _ in names)
    return Program(1, inputs, (), leaves, ()), Program(1, (), start, leaves, ())


def of_distinct_tensors() -> Program:
    """Build a program whose state takes longest to list: the most tensors, with long names and different shapes."""
    program, _ = of_tensors(MAX_NAME)
    shapes = ((1 + number, *_HIGHEST_RANK[1:]) for number in range(TENSORS))
    inputs = tuple(replace(source, shape=shape) for source, shape in zip(program.inputs, shapes, strict=True))
    return replace(program, inputs=inputs)


def largest() -> Program:
    """Build `fat.wide_program` with the most nodes and values, and nearly the most bytes."""
    program = fat.wide_program(0)
    count = MOST_NODES - len(program.nodes)
    maps = (Node("map", (1, 0, 4, 3, 4, 5, 6, *_LINE[: 3 * lines]), (1, 1)) for lines in range(27, 3, -1))
    padding = next(node for node in maps if MAX_EXACT_NODES * len(encode(node)) < MAX_EXACT_PROGRAM_BYTES)
    return replace(program, nodes=program.nodes + (padding,) * count)


def of_activations() -> Program:
    """Build a program whose whole forward pass is dropped and computed again."""
    count, side = IDENTICAL_NODES // 4, 1 << 9
    body = [Node("fill", (0, side, side), ()), *(Node("neg", (), (1 + number,)) for number in range(count))]
    body += [Node("add", (), (1 + count + number, count - number)) for number in range(count)]
    return _around(body, 1 + count)


def of_setup() -> Program:
    """Build a program whose every node quantizes a frozen weight."""
    return _around([Node("quantize_int8", (0,), (0,))] * (IDENTICAL_NODES // 2), 1)


def of_loops() -> Program:
    """Build a program whose softmaxes each have as many loops as a schedule allows: every sink waits for the last."""
    rows = 1 << 11
    body, values = [Node("fill", (0, rows, rows + 1), ()), Node("fill", (0, rows + 1, 1), ())], 3
    for _ in range(SOFTMAXES):
        body.append(Node("softmax", (0, 0), (1,)))
        probabilities, values = values + 2, values + 3
        for _ in range(VISITS_PER_SOFTMAX // 2):
            body += [Node("neg", (), (2,)), Node("matmul", (0, 0), (probabilities, values))]
            values += 2
    return _around(body, 2)


def _around(body: list[Node], loss: int) -> Program:
    inputs = (Input("state", "w", "f32", (1, fat.COLUMNS)),)
    return Program(1, inputs, tuple(body), (Named("w", 0),), (Named("loss", loss),))


def submissions(small: Program) -> Iterator[tuple[str, str, int, tasks.SubmitCounted | tasks.SubmitWithFrozen]]:
    """Yield each submission's name, the weight entry that grows with it, its number of those units, and the call."""
    counted = _counted(small, fat.init_program())
    yield "tasks.submit", "tasks.submit.node", counted.distinct_nodes, counted
    for name, make in DISTINCT.items():
        counted = _counted(of_distinct_nodes(make), fat.init_program())
        yield f"tasks.submit.distinct_{name}", "tasks.submit.node", counted.distinct_nodes, counted
    for name, node in IDENTICAL.items():
        counted = _counted(of_identical_nodes(node), fat.init_program())
        yield f"tasks.submit.alike_{name}", "tasks.submit.byte", _count_bytes(counted), counted
    for name, programs in (
        ("tensors", of_tensors()),
        ("long_tensors", of_tensors(MAX_NAME, _HIGHEST_RANK)),
        ("largest", (largest(), fat.init_program())),
    ):
        counted = _counted(*programs)
        yield f"tasks.submit.{name}", "tasks.submit.byte", _count_bytes(counted), counted
    frozen = _with_frozen()
    yield "tasks.submit.frozen", "tasks.submit.byte", _count_bytes(frozen.submission), frozen


def _with_frozen() -> tasks.SubmitWithFrozen:
    """Return the submission that pays least for each frozen tensor: all but one are the same tensor of the start."""
    program, _ = of_tensors()
    source = program.inputs[0]
    tied = tuple(Named(tensor.name, int(number == 0)) for number, tensor in enumerate(program.state))
    counted = _counted(program, Program(1, (source,), (Node("fill", (0,), ()),), tied, ()))
    start = state_tree([(source.name, source.dtype, source.shape, fat.SECRET)]).root
    spec: tasks.TaskSpec = replace(decode(counted.submission.spec, tasks.TaskSpec), start=start)
    submission = replace(counted.submission, spec=encode(spec), start=(fat.SECRET,))
    return tasks.SubmitWithFrozen(replace(counted, submission=submission), tasks.NO_OPTIONS, tasks.NO_REQUIREMENTS)


def _count_bytes(counted: tasks.SubmitCounted) -> int:
    return count_weighed_bytes(counted.submission.program) + count_weighed_bytes(counted.submission.init_program)


def _counted(program: Program, init: Program) -> tasks.SubmitCounted:
    spec = replace(fat.fat_spec(program, 9), init_program=check_program(init).root)
    distinct = check_program(program).distinct_nodes + check_program(init).distinct_nodes
    return tasks.SubmitCounted(tasks.Submit(encode(spec), encode(program), encode(init), ()), distinct)
