"""Building Merkle trees from a stream of leaves, which go to a `Scratch` page by page."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from solvent.ml.dispute.scratch import Buffer, Kept, Scratch
from solvent.ml.training.paged_trees import PagedTree
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves
from solvent.runtime.hashing import HASH_BYTES, view_bytes
from solvent.runtime.trees import Tree, climb, depth_of

PAGE_LEVELS = 10
"""The height of a page: 1,024 leaves, or 4 MiB of a tensor."""


class TreeBuilder:
    """Builds one tree. Mutable. Without a ``scratch`` it drops the leaves, and the tree has only its root."""

    def __init__(self, scratch: Scratch | None) -> None:
        self._scratch = scratch
        self._width = 0
        self._open = b""
        """The leaves of an incomplete page."""
        self._roots: list[bytes] = []
        self._pages: list[Kept] = []

    def add(self, leaves: bytes) -> None:
        """Append concatenated leaves."""
        self._width += len(leaves) // HASH_BYTES
        self._open += leaves
        while len(self._open) >= HASH_BYTES << PAGE_LEVELS:
            self._close_page(PAGE_LEVELS)

    def build(self) -> Tree:
        """Return the tree, once all leaves are there."""
        levels = min(PAGE_LEVELS, depth_of(self._width))
        if self._open:
            self._close_page(levels)
        pages = self._pages
        return PagedTree(self._width, Tree(self._roots, levels), lambda page: bytes(pages[page]()[0]))

    def _close_page(self, levels: int) -> None:
        size = HASH_BYTES << levels
        page = self._open[:size]
        self._open = self._open[size:]
        self._roots.append(climb(page, levels))
        if self._scratch is not None:
            self._pages.append(self._scratch.keep([page]))


def build_tree(leaves: Iterable[bytes], scratch: Scratch) -> Tree:
    """Return the tree over leaf hashes."""
    builder = TreeBuilder(scratch)
    remaining = iter(leaves)
    while page := b"".join(islice(remaining, 1 << PAGE_LEVELS)):
        builder.add(page)
    return builder.build()


def build_tensor_tree(data: Buffer, scratch: Scratch) -> Tree:
    """Return the tree over a tensor's chunks."""
    builder = TreeBuilder(scratch)
    content = view_bytes(data)
    page_bytes = CHUNK_BYTES << PAGE_LEVELS
    for start in range(0, max(len(content), 1), page_bytes):
        builder.add(chunk_leaves(content[start : start + page_bytes]))
    return builder.build()
