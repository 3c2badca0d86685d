"""Fixed-width Merkle trees, which commit to tensors, states, steps, segments and register traces.

A tree over ``width`` leaves is padded with a constant to the next power of two; its depth therefore follows from
the width, which the chain derives from the program and never takes from a party. Leaves come in already hashed
(with a leaf tag of their own, see `solvent.runtime.commitments`) or are roots of other trees; inner nodes have one tag,
so no leaf can pass for an inner node.

A *position* is (height, index): height 0 is the leaves, index counts from the left. A *path* lists the siblings
from the leaf upwards.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import blake2b

from solvent.runtime.hashing import HASH_BYTES, hash_rows, split_hashes

FAN_LEVELS = 6
"""Binary levels that one reveal of a dispute spans: 64 descendants, 2 KiB."""
NODE = b"solvent:node"


def hash_tagged(tag: bytes, data: bytes) -> bytes:
    """Return the BLAKE2b-256 hash of ``data`` under a domain tag of at most 16 bytes (RFC 7693 personalisation)."""
    return blake2b(data, digest_size=32, person=tag).digest()


def hash_pair(left: bytes, right: bytes) -> bytes:
    """Return the hash of an inner node from its two children."""
    return blake2b(left + right, digest_size=32, person=NODE).digest()


def _padding_hashes() -> tuple[bytes, ...]:
    hashes = [hash_tagged(b"solvent:empty", b"")]
    for _ in range(63):
        hashes.append(hash_pair(hashes[-1], hashes[-1]))
    return tuple(hashes)


PADDING = _padding_hashes()
"""PADDING[h] is the root of a subtree of height h that holds no real leaf."""


def depth_of(width: int) -> int:
    """Return the depth of a tree with ``width`` leaves: the smallest d with 2^d >= width."""
    return max(width - 1, 0).bit_length()


def climb(nodes: bytes, levels: int, height: int = 0) -> bytes:
    """Hash concatenated nodes at ``height`` upwards by ``levels`` levels, padding on the right."""
    for level in range(height, height + levels):
        if len(nodes) % (2 * HASH_BYTES):
            nodes += PADDING[level]
        nodes = hash_rows(NODE, nodes, 2 * HASH_BYTES)
    return nodes


def root_of_joined(leaves: bytes) -> bytes:
    """Return the root over concatenated leaf hashes. There must be at least one."""
    return climb(leaves, depth_of(len(leaves) // HASH_BYTES))


def root_of(leaves: Iterable[bytes]) -> bytes:
    """Return the root over a stream of leaves, keeping only one node per level in memory."""
    pending: list[bytes | None] = []
    width = 0
    for node in leaves:
        height = 0
        while height < len(pending) and (left := pending[height]) is not None:
            node, pending[height], height = hash_pair(left, node), None, height + 1
        pending[height : height + 1] = [node]
        width += 1
    last: bytes | None = None
    for height in range(depth_of(width)):
        left = pending[height]
        if left is not None:
            last = hash_pair(left, last or PADDING[height])
        elif last is not None:
            last = hash_pair(last, PADDING[height])
    return last or (pending[-1] if pending else None) or PADDING[0]


class Tree:
    """A Merkle tree with all its levels in memory. Read-only once built.

    ``height`` is that of the leaves in a larger tree, of which this one is the top: with the nodes of height 6 as
    leaves, root and paths are those of the whole tree.
    """

    def __init__(self, leaves: Sequence[bytes], height: int = 0) -> None:
        self.width = len(leaves)
        self._padding = PADDING[height:]
        self.depth = depth_of(self.width)
        self.levels: list[list[bytes]] = [list(leaves)]
        joined = b"".join(leaves)
        for level in range(height, height + self.depth):
            joined = climb(joined, 1, level)
            self.levels.append(split_hashes(joined))

    @property
    def root(self) -> bytes:
        """The root hash."""
        return self.node(self.depth, 0)

    def node(self, height: int, index: int) -> bytes:
        """Return the hash at a position. Positions to the right of the real leaves hold padding."""
        level = self.levels[height]
        return level[index] if index < len(level) else self._padding[height]

    def path(self, index: int) -> tuple[bytes, ...]:
        """Return the Merkle path of leaf ``index``: its siblings from the bottom up, which `verify_path` checks."""
        return tuple(self.node(height, (index >> height) ^ 1) for height in range(self.depth))

    def descendants(self, height: int, index: int) -> tuple[bytes, ...]:
        """Return the real nodes up to `FAN_LEVELS` below a position, left to right, as a defender reveals them."""
        below = max(height - FAN_LEVELS, 0)
        first = index << (height - below)
        return tuple(self.node(below, i) for i in range(first, first + real_width(self.width, height, index)))


def real_width(width: int, height: int, index: int) -> int:
    """Return how many descendants of (height, index), `FAN_LEVELS` down, cover at least one real leaf."""
    below = max(height - FAN_LEVELS, 0)
    first = index << (height - below)
    nodes = (width + (1 << below) - 1) >> below
    return max(0, min(nodes - first, 1 << (height - below)))


def root_of_descendants(revealed: Sequence[bytes], height: int, index: int) -> bytes:
    """Return the hash at (height, index) from its real descendants, filling in the padding."""
    below = max(height - FAN_LEVELS, 0)
    level = list(revealed) + [PADDING[below]] * ((1 << (height - below)) - len(revealed))
    while len(level) > 1:
        level = [hash_pair(level[i], level[i + 1]) for i in range(0, len(level), 2)]
    return level[0]


def verify_path(root: bytes, width: int, index: int, leaf: bytes, path: Sequence[bytes]) -> bool:
    """Return whether ``path`` proves that ``leaf`` is leaf ``index`` of the tree with this root and width."""
    if not 0 <= index < width or len(path) != depth_of(width):
        return False
    node = leaf
    for sibling in path:
        node = hash_pair(sibling, node) if index & 1 else hash_pair(node, sibling)
        index >>= 1
    return node == root
