"""Merkle trees that keep only their upper levels in memory.

A *page* is a subtree of a fixed height. Its leaves are read or computed again whenever a node inside it is needed.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.trees import PADDING, Tree, climb, depth_of


class PagedTree(Tree):
    """A tree of ``width`` leaves, from the ``top`` over its pages' roots.

    :param read_page: returns the concatenated leaves of the page with that number.
    """

    def __init__(self, width: int, top: Tree, read_page: Callable[[int], bytes]) -> None:
        self.width = width
        self.depth = depth_of(width)
        self._top = top
        self._page_levels = self.depth - top.depth
        self._read_page = read_page

    def node(self, height: int, index: int) -> bytes:
        if height >= self._page_levels:
            return self._top.node(height - self._page_levels, index)
        if index << height >= self.width:
            return PADDING[height]
        page, within = divmod(index, 1 << (self._page_levels - height))
        size = HASH_BYTES << height
        return climb(self._read_page(page)[within * size : (within + 1) * size], height)
