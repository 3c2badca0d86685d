"""What a holder or validator has promised by its receipts, and which further seats its store has room for.

A receipt for a task's data also promises room for the task's model. All promises are read from the chain, so a restart
forgets none. New data must leave room for one more state of the largest task: a task whose demanded state fitted
nowhere could never end, and so never free its space.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping

from solvent.node.blobs.eviction import Purpose
from solvent.node.blobs.store import BlobStore
from solvent.runtime.pallets import blobs, system
from solvent.runtime.pallets.blobs import Keeping, Placement
from solvent.runtime.state import State

MAX_PAUSE_BLOCKS = 30
"""The longest pause between two requests for data that nobody has served."""
NO_TERMS = Keeping(room=0, within=b"")

logger = logging.getLogger("solvent.holder")


class Promises:
    """The promises of one account or session ``key``. Mutable: `update` it after each block."""

    def __init__(self, store: BlobStore, key: bytes) -> None:
        self._store, self._key = store, key
        self.rooms: dict[bytes, int] = {}
        """Task -> the bytes that are promised for its model, which has not arrived."""
        self._unsigned: dict[bytes, Placement] = {}
        self._signing: set[bytes] = set()
        """Placements whose receipts were sent, and are not on chain yet."""
        self._admitted_at: dict[bytes, int] = {}
        """Placement -> the clock height since which it has had space."""
        self._stalled_at: dict[bytes, int] = {}
        """Placement -> the clock height at which its blobs were last refused, or had taken too long."""
        self._refused_at: dict[bytes, int] = {}
        self._warned: set[bytes] = set()

    def update(self, state: State, signed: Collection[bytes], unsigned: Mapping[bytes, Placement]) -> None:
        """Note the placements in which the key has a ``signed`` or an ``unsigned`` seat."""
        self._unsigned = dict(unsigned)
        self._signing &= unsigned.keys()
        self._warned &= unsigned.keys()
        self._stalled_at = {key: height for key, height in self._stalled_at.items() if key in unsigned}
        self._refused_at = {key: height for key, height in self._refused_at.items() if key in unsigned}
        terms = {key: _get_terms(state, key) for key in (*signed, *self._signing)}
        filled = {keeping.within for keeping in terms.values()}
        self.rooms = {key: keeping.room for key, keeping in terms.items() if keeping.room and key not in filled}

    def measure_space(self) -> int:
        """Return the bytes of the store that nobody has been promised."""
        return self._store.reservable() - self._store.count_promised(but=self._key) - sum(self.rooms.values())

    def admit(self, state: State, demanded: int = 0) -> list[bytes]:
        """Return the unsigned placements to fetch and sign now, beside ``demanded`` bytes of states.

        Those that have stalled come last, so that data which nobody serves keep nothing else out.
        """
        if not self._unsigned:
            return []
        clock, space, stored = system.CLOCK.get(state), self.measure_space() - demanded, self._store.list_staying()
        largest = max(self.rooms.values(), default=0)
        admitted: dict[bytes, int] = {}
        for placement_id in sorted(self._unsigned, key=lambda key: self._rank(state, key)):
            keeping, items = _get_terms(state, placement_id), blobs.ITEMS.get(state, placement_id) or ()
            new = {item.root: item.size for item in items if item.root not in stored}
            is_signing = placement_id in self._signing
            needed = 0 if keeping.within in self.rooms else sum(new.values()) + (0 if is_signing else keeping.room)
            spare = max(max(largest, keeping.room) - demanded, 0) if keeping.room else 0
            if not is_signing and needed and needed + spare > space:
                self._warn(placement_id, needed + spare, space)
                continue
            space -= needed
            stored |= new.keys()
            largest = max(largest, keeping.room)
            admitted[placement_id] = self._admitted_at.get(placement_id, clock)
            if clock - admitted[placement_id] > blobs.compute_time(state, items):
                admitted[placement_id] = self._stalled_at[placement_id] = clock
        self._admitted_at = admitted
        return list(admitted)

    def _rank(self, state: State, placement_id: bytes) -> tuple[bool, bool, int, int, bytes]:
        """Return a placement's turn. All nodes use this order, so that enough of them take the same ones."""
        return (
            placement_id not in self._signing,
            blobs.is_data(state, placement_id),
            self._stalled_at.get(placement_id, 0),
            self._unsigned[placement_id].since,
            placement_id,
        )

    def note_signing(self, state: State, placement_id: bytes) -> None:
        """Note that a receipt is being sent: it binds from now on."""
        self._signing.add(placement_id)
        if room := _get_terms(state, placement_id).room:
            self.rooms[placement_id] = room

    def note_refusal(self, state: State, placement_id: bytes) -> None:
        """Note that peers did not serve a blob of a placement."""
        self._stalled_at[placement_id] = self._refused_at[placement_id] = system.CLOCK.get(state)

    def is_paused(self, state: State, placement_id: bytes) -> bool:
        """Return whether a task's data were refused too recently to ask again. Its submitter may be away for days."""
        if placement_id not in self._refused_at or not blobs.is_data(state, placement_id):
            return False
        clock = system.CLOCK.get(state)
        pause = min((clock - self._unsigned[placement_id].since) // 16, MAX_PAUSE_BLOCKS)
        return clock - self._refused_at[placement_id] < pause

    def _warn(self, placement_id: bytes, needed: int, space: int) -> None:
        if placement_id not in self._warned:
            self._warned.add(placement_id)
            warn_of_space(self._store, f"Placement {placement_id.hex()}", needed, space)


def warn_of_space(store: BlobStore, what: str, needed: int, space: int) -> None:
    """Log that something waits for space in a store, and what its operator can do."""
    remedy = "free space on its disk" if store.is_limited_by_disk(Purpose.OWED) else "raise --blob-capacity"
    logger.warning("%s needs %d bytes, and the blob store has room for %d; %s.", what, needed, max(space, 0), remedy)


def _get_terms(state: State, placement_id: bytes) -> Keeping:
    return blobs.KEEPING.get(state, placement_id) or NO_TERMS
