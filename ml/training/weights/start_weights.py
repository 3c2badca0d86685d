"""Analysis of init programs: which initial weights are drawn from the task's seed, and which are passed through."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from solvent.runtime.vm.check import CheckedProgram


class Weights(NamedTuple):
    """The count and bytes of the uploaded tensors, and the names of those drawn from the seed."""

    brought: int
    bytes: int
    drawn: tuple[str, ...]


def describe_weights(init: CheckedProgram) -> Weights:
    """Summarise the initial weights of a task that does not start from another."""
    sizes = [kind.bytes for _, _, kind in init.start_state]
    return Weights(len(sizes), sum(sizes), tuple(name.removeprefix("model.") for name in find_drawn(init)))


def list_names(names: Sequence[str], most: int = 4) -> str:
    """List the first names of tensors, and count the others."""
    more = f" and {len(names) - most:,} others" if len(names) > most else ""
    return (", ".join(names[:most]) or "none") + more


def describe_drawn(names: Sequence[str]) -> str:
    """Return a note on the tensors that do not start with the user's values."""
    return f"Initialized again at random, from the task's seed: {list_names(names)}."


def find_sources(program: CheckedProgram) -> dict[str, str]:
    """Map each tensor that a program passes through unchanged to its input name."""
    read = {value: name for name, value, _ in program.start_state}
    return {name: read[value] for name, value, _ in program.state if value in read}


def find_taken(init: CheckedProgram) -> frozenset[str]:
    """Find the tensors that an init program passes through unchanged."""
    return frozenset(find_sources(init))


def find_untouched(train: CheckedProgram) -> frozenset[str]:
    """Return the tensors that a training step leaves as they are, such as frozen weights."""
    read = {name: value for name, value, _ in train.start_state}
    return frozenset(name for name, value, _ in train.state if read.get(name) == value)


def find_drawn(init: CheckedProgram) -> Iterator[str]:
    """Return the tensors that an init program draws from the task's seed."""
    random, ends = set[int](), (*init.node_starts, len(init.values))[1:]
    for node, start, end in zip(init.program.nodes, init.node_starts, ends, strict=True):
        if node.op == "uniform" or not random.isdisjoint(node.inputs):
            random |= set(range(start, end))
    return (name for name, value, _ in init.state if value in random)
