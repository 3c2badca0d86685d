"""Deadline queues: items scheduled by block, of which a pallet's hook handles a bounded number per block.

Items of one block come out in the order in which they were scheduled. Those that do not fit into a block come first in
the next. Items are never cancelled: the hook checks whether an item still applies. If the handling of an item fails,
only that is undone, and the item is scheduled again `RETRY_BLOCKS` later (`solvent.runtime.executive`).
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Generic, TypeVar

from solvent.runtime.codec import U32, U63, Record
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.state import Map, State, Value

T = TypeVar("T", bound=Record)

MAXIMUM_WALK = 4096
"""The most blocks that one `take_due` walks over, which matters after a long stall of finality."""
AHEAD = 32
"""Empty blocks that the cursor skips in advance, so that an idle queue rarely writes to the state."""
RETRY_BLOCKS = 100
"""Blocks until an item whose handling has failed is due again. Dropping it would freeze its task for ever."""


class Cursor(Record):
    """How far a queue has been processed: every earlier item has been taken."""

    block: U63
    """The clock height of the next items. It may be in the future."""
    index: U32
    """The index of the next item among those of ``block``."""


class DeadlineQueue(Generic[T]):
    """Items of one record type, by the block at which they fall due. Declares three storage items of ``pallet``."""

    def __init__(self, pallet: Pallet, name: str, kind: Any) -> None:
        self.entries: Map[tuple[int, int], T] = pallet.map(name, tuple[U63, U32], kind)
        self.counts: Map[int, int] = pallet.map(f"{name}_counts", U63, U32)
        self.cursor: Value[Cursor] = pallet.value(f"{name}_cursor", Cursor, Cursor(block=0, index=0))

    def schedule(self, state: State, block: int, item: T) -> None:
        """Schedule ``item`` for ``block``. If that is past, the item comes out with the next ones taken."""
        cursor = self.cursor.get(state)
        # The cursor may have skipped up to `AHEAD` empty blocks of the future, so it must be able to move back.
        due = max(block, cursor.block - AHEAD)
        if due < cursor.block:
            self.cursor.put(state, Cursor(block=due, index=0))
        index = self.counts.get(state, due) or 0
        self.entries.put(state, (due, index), item)
        self.counts.put(state, due, index + 1)

    def take_due(self, state: State, now: int, limit: int) -> list[T]:
        """Remove and return up to ``limit`` items due at or before ``now``, the oldest first."""
        start = cursor = self.cursor.get(state)
        taken: list[T] = []
        walked = 0
        while cursor.block <= now and len(taken) < limit and walked < MAXIMUM_WALK:
            item = self.entries.get(state, (cursor.block, cursor.index))
            if item is None and cursor.index < (self.counts.get(state, cursor.block) or 0):
                cursor = Cursor(block=cursor.block, index=cursor.index + 1)  # it was taken before, or dropped
                continue
            if item is None:
                self.counts.delete(state, cursor.block)
                cursor = Cursor(block=cursor.block + 1, index=0)
                walked += 1
                continue
            taken.append(item)
            self.entries.delete(state, (cursor.block, cursor.index))
            cursor = Cursor(block=cursor.block, index=cursor.index + 1)
        if start.block <= now < cursor.block:
            cursor = Cursor(block=self._next_used(state, cursor.block, now + 1 + AHEAD), index=0)
        if cursor != start:
            self.cursor.put(state, cursor)
        return taken

    def _next_used(self, state: State, first: int, last: int) -> int:
        """Return the first block from ``first`` with an item due, or ``last`` if there is none before it."""
        return next((block for block in range(first, last) if self.counts.get(state, block) is not None), last)

    def drain(self, ctx: Context, limit: int, weight_limit: int) -> Iterator[T]:
        """Yield the items due in this block: at most ``limit``, and only until their handling has consumed
        ``weight_limit``.

        The rest carries over to the next block. Each queue has its own budget, so that none starves another.
        """
        start = ctx.weight
        for number in range(limit):
            if number > 0 and ctx.weight - start >= weight_limit:
                break
            items = self.take_due(ctx.state, ctx.clock, 1)
            if not items:
                break
            # The item stays taken if its handling fails, so that it cannot block the items behind it.
            ctx.savepoint()
            ctx.retry_deadline = partial(self.schedule, block=ctx.clock + RETRY_BLOCKS, item=items[0])
            yield items[0]
            ctx.savepoint()
            ctx.retry_deadline = None

    def lag(self, state: State, now: int) -> int:
        """Return how many blocks ago the items that the queue is working through fell due."""
        block = self.cursor.get(state).block
        return max(now - block, 0) if self.counts.contains(state, block) else 0

    def pending(self, state: State) -> list[tuple[int, T]]:
        """Return every item with its block, for checks and tests."""
        return [(block, item) for (block, _), item in self.entries.items(state)]
