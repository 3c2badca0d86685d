"""Which of a model's first weights an init program draws from the task's seed, and which it takes over."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from solvent.runtime.vm.check import CheckedProgram


class Weights(NamedTuple):
    """How many tensors a submitter brings, their bytes, and the names of those that are drawn anew."""

    brought: int
    bytes: int
    drawn: tuple[str, ...]


def describe_weights(init: CheckedProgram) -> Weights:
    """What becomes of the weights of a task that starts from no other one."""
    sizes = [kind.bytes for _, _, kind in init.start_state]
    return Weights(len(sizes), sum(sizes), tuple(name.removeprefix("model.") for name in find_drawn(init)))


def find_sources(program: CheckedProgram) -> dict[str, str]:
    """The tensors that a program leaves as it reads them, each with the name under which it reads it."""
    read = {value: name for name, value, _ in program.start_state}
    return {name: read[value] for name, value, _ in program.state if value in read}


def find_taken(init: CheckedProgram) -> frozenset[str]:
    """The tensors that an init program leaves as it reads them."""
    return frozenset(find_sources(init))


def find_untouched(train: CheckedProgram) -> frozenset[str]:
    """The tensors that a training step leaves as they are, such as frozen weights."""
    read = {name: value for name, value, _ in train.start_state}
    return frozenset(name for name, value, _ in train.state if read.get(name) == value)


def find_drawn(init: CheckedProgram) -> Iterator[str]:
    """The tensors that an init program draws from the task's seed."""
    random, ends = set[int](), (*init.node_starts, len(init.values))[1:]
    for node, start, end in zip(init.program.nodes, init.node_starts, ends, strict=True):
        if node.op == "uniform" or not random.isdisjoint(node.inputs):
            random |= set(range(start, end))
    return (name for name, value, _ in init.state if value in random)
