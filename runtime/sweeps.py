"""Multi-block migrations: a sweep visits all entries of a storage map, a bounded number per block."""

from __future__ import annotations

from typing import Generic, TypeVar

from solvent.runtime.pallet import Pallet
from solvent.runtime.state import Map, State, Value

K = TypeVar("K")
V = TypeVar("V")


class Sweep(Generic[K, V]):
    """A sweep through one storage map of ``pallet``, in the order of its storage keys.

    It declares one storage item: the key of the last entry taken, which is empty unless a sweep is under way.
    """

    def __init__(self, pallet: Pallet, swept: Map[K, V]) -> None:
        self._swept = swept
        self._cursor: Value[bytes] = pallet.value(f"{swept.name}_swept", bytes, b"")

    def begin(self, state: State) -> None:
        """Start a sweep over the map's current entries. Entries added meanwhile may be visited, too (`is_ahead`)."""
        if next(self._swept.keys(state), None) is not None:
            self._cursor.put(state, self._swept.prefix)

    def is_under_way(self, state: State) -> bool:
        """Return whether a sweep has begun and not ended."""
        return bool(self._cursor.get(state))

    def is_ahead(self, state: State, key: K) -> bool:
        """Return whether a sweep is under way and has not reached ``key`` yet."""
        last_key = self._cursor.get(state)
        return bool(last_key) and self._swept.key(key) > last_key

    def take(self, state: State, limit: int) -> list[tuple[K, V]]:
        """Return the next entries, up to ``limit``. With fewer of them the sweep is over."""
        last_key = self._cursor.get(state)
        if not last_key:
            return []
        found: list[tuple[K, V]] = []
        for storage_key in state.keys(self._swept.prefix, last_key):
            if len(found) == limit:
                break
            data = state.get(storage_key)
            assert data is not None
            last_key = storage_key
            found.append((self._swept.decode_key(storage_key), self._swept.decode_value(data)))
        if len(found) < limit:
            self._cursor.delete(state)
        else:
            self._cursor.put(state, last_key)
        return found
