"""`Blocks`: finding extrinsics in the best chain. What one thread has read of a block serves all others."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from cachetools import FIFOCache

from solvent.connection.pacing import NOW, due_at
from solvent.errors import RpcFailed
from solvent.outcomes import Outcome, bytes_of_hex, read_outcome
from solvent.runtime.block import Header, header_hash

MAX_CACHED_PARENTS, MAX_CACHED_BLOCKS = 4096, 32
"""How many blocks' parents, and how many blocks' receipts, are kept."""
MAX_HEIGHTS_PER_CALL = 1000
"""Heights in one call."""
UNKNOWN_BLOCK = -32001


class Blocks:
    """Recent blocks' parents and receipts, by hash, so that a reorganization invalidates nothing. Mutable."""

    def __init__(self, call: Callable[..., Any]) -> None:
        self._call = call
        self._parents: FIFOCache[bytes, bytes] = FIFOCache(MAX_CACHED_PARENTS)
        self._linking, self._reading = threading.Lock(), threading.Lock()
        self._events = lru_cache(MAX_CACHED_BLOCKS)(lambda block: call("chain_getBlockEvents", "0x" + block.hex()))

    def __contains__(self, block: bytes) -> bool:
        return block in self._parents

    def on_header(self, header: Header) -> None:
        """Note a block's parent."""
        self._link(header_hash(header), header.parent)

    def _link(self, block: bytes, parent: bytes) -> None:
        with self._linking:
            self._parents[block] = parent

    def _get_parent(self, block: bytes) -> bytes | None:
        with self._linking:
            return self._parents.get(block)

    def chain(self, first: int, best: Header) -> list[bytes]:
        """Return the hashes from height ``first`` up to ``best``; none if the node has just left that fork."""
        self.on_header(best)
        hashes = [header_hash(best)] if best.number >= first else []
        with self._reading, due_at(NOW):
            while hashes and (missing := best.number - first + 1 - len(hashes)):
                if (parent := self._get_parent(hashes[-1])) is None:
                    heights = range(max(first, first + missing + 1 - MAX_HEIGHTS_PER_CALL), first + missing + 1)
                    *older, last = self._call("chain_getBlockHash", list(heights))
                    if last != "0x" + hashes[-1].hex():
                        return []
                    for parent in map(bytes_of_hex, reversed(older)):
                        self._link(hashes[-1], parent)
                        hashes.append(parent)
                else:
                    hashes.append(parent)
        return hashes[::-1]

    def find(self, extrinsic: bytes, number: int, block: bytes) -> Outcome | None:
        """Return an extrinsic's outcome in a block, if it is there. Raises `RpcFailed` for an unknown block."""
        with self._reading, due_at(NOW):
            answer = self._events(block)
        wanted = "0x" + extrinsic.hex()
        receipt = next((candidate for candidate in answer["receipts"] if candidate["hash"] == wanted), None)
        return None if receipt is None else read_outcome(number, block, receipt, answer["events"])


def is_unknown_block(error: RpcFailed) -> bool:
    """Return whether a node lacks a block or its state, as it may after a failover or a reorganization."""
    return error.code == UNKNOWN_BLOCK
