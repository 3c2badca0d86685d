"""Gas of a program, node by node: a Merkle-sum tree over (operator, attributes, input types, output types, gas).

Anyone can check one node's share of a program's gas against the root, whose sum is the gas of one step. An inner node
commits to both children's sums, so a sum cannot be moved between them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from solvent.runtime.codec import U63, Hash, Record, encode
from solvent.runtime.trees import depth_of, hash_tagged
from solvent.runtime.vm.check import CheckedProgram, Summary
from solvent.runtime.vm.schedule import MOST_WORK, most_launches, require_schedule

GAS_UNIT = 1000
"""Scalar operations in one unit of gas, the unit of prices."""

STEP_OVERHEAD = 100_000
NODE_OVERHEAD = 1_000
BYTE_OVERHEAD = 2
"""How long beginning a step, beginning a node, and gathering or hashing a byte take, in scalar operations."""


class GasEntry(Record):
    """One node's price and what it follows from; types are written as ``f32[64, 10]``."""

    op: str
    """The node's operator."""
    attributes: tuple[int, ...]
    """The node's attributes."""
    inputs: tuple[str, ...]
    """The types of its inputs."""
    outputs: tuple[str, ...]
    """The types of its outputs."""
    gas: U63
    """Its cost, in scalar operations."""


class GasNode(Record):
    """A node of the Merkle-sum tree."""

    hash: Hash
    """The node's hash."""
    gas: U63
    """The scalar operations of all entries below it."""


PADDING = GasNode(hash=hash_tagged(b"solvent:gasnone", b""), gas=0)


def gas_entries(checked: CheckedProgram) -> tuple[GasEntry, ...]:
    """Return the leaves of the tree, in program order. Nodes that are alike share one."""
    entries: dict[int, GasEntry] = {}
    for index in dict.fromkeys(checked.alike):
        node = checked.program.nodes[index]
        application = checked.application(index)
        inputs = tuple(map(str, application.inputs))
        outputs = tuple(map(str, application.outputs))
        entries[index] = GasEntry(
            op=node.op, attributes=node.attributes, inputs=inputs, outputs=outputs, gas=checked.node_gas[index]
        )
    return tuple([entries[index] for index in checked.alike])


def gas_leaf(entry: GasEntry) -> GasNode:
    return GasNode(hash=hash_tagged(b"solvent:gasleaf", encode(entry)), gas=entry.gas)


class GasTree:
    """All levels of the sum tree of one program. Build once, read only."""

    def __init__(self, entries: Iterable[GasEntry]) -> None:
        given = tuple(entries)
        shared = {id(entry): gas_leaf(entry) for entry in {id(entry): entry for entry in given}.values()}
        self.levels: list[list[GasNode]] = [[shared[id(entry)] for entry in given]]
        self.width = len(self.levels[0])
        for _ in range(depth_of(self.width)):
            below = self.levels[-1]
            if len(below) % 2:
                below.append(PADDING)
            self.levels.append([_join(below[i], below[i + 1]) for i in range(0, len(below), 2)])

    @property
    def root(self) -> GasNode:
        return self.levels[-1][0] if self.width else PADDING

    def path(self, index: int) -> tuple[GasNode, ...]:
        """Siblings of leaf ``index`` from the bottom up."""
        return tuple(self.levels[height][(index >> height) ^ 1] for height in range(depth_of(self.width)))


def verify_gas_path(root: GasNode, width: int, index: int, entry: GasEntry, path: Sequence[GasNode]) -> bool:
    """Return whether ``entry`` is leaf ``index`` of the tree with that root: both its content and its share
    of the sum."""
    if not 0 <= index < width or len(path) != depth_of(width):
        return False
    node = gas_leaf(entry)
    for sibling in path:
        if sibling.gas < 0 or not node.gas + sibling.gas <= root.gas < 1 << 63:
            return False
        node = _join(sibling, node) if index & 1 else _join(node, sibling)
        index >>= 1
    return node == root


def gas_units(operations: int) -> int:
    """Scalar operations in units of gas, rounded up."""
    return -(-operations // GAS_UNIT)


def step_time(checked: CheckedProgram, recompute: bool = False) -> int:
    """Return how long a step takes with the state after it hashed, in scalar operations. Gas says what is paid;
    deadlines must also leave room for what costs time but no gas, or a program of many tiny nodes, or of a huge state
    that it hardly touches, would make honest workers late. With ``recompute`` it includes `recomputation_time`."""
    time = plain_step_time(checked.summary)
    return time + recomputation_time(checked) if recompute else time


def plain_step_time(summary: Summary) -> int:
    """Return `step_time` without recomputation."""
    moved_bytes = summary.input_bytes + summary.state_bytes
    return summary.gas + STEP_OVERHEAD + NODE_OVERHEAD * summary.nodes + BYTE_OVERHEAD * moved_bytes


def recomputation_time(checked: CheckedProgram) -> int:
    """Return how much longer a step takes by its schedule, in scalar operations. Raises `ProgramError` without one.

    For a deep program it is a bound, which holds for any schedule that it may have.
    """
    if checked.is_deep:
        return (MOST_WORK - 1) * checked.gas + NODE_OVERHEAD * most_launches(checked)
    schedule = require_schedule(checked)
    return max(schedule.gas - checked.gas, 0) + NODE_OVERHEAD * schedule.launches


def _join(left: GasNode, right: GasNode) -> GasNode:
    content = left.hash + left.gas.to_bytes(8, "little") + right.hash + right.gas.to_bytes(8, "little")
    return GasNode(hash=hash_tagged(b"solvent:gasnode", content), gas=left.gas + right.gas)
