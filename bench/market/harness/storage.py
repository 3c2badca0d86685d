"""Committed state in memory that is cheap to list and to copy, and a view of it that records what was read."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Mapping

from solvent.runtime.state import Backend, MemoryBackend


class SortedBackend(MemoryBackend):
    """A `MemoryBackend` that keeps its keys sorted. Mutable: by `apply`, or by assigning ``entries`` as a whole."""

    _listed: dict[bytes, bytes] | None = None
    """The dictionary that ``_keys`` belongs to."""

    def _sorted(self) -> list[bytes]:
        if self._listed is not self.entries:
            self._listed, self._keys = self.entries, sorted(self.entries)
        assert len(self._keys) == len(self.entries), "`entries` was changed in place; use `apply`"
        return self._keys

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        keys = self._sorted()
        start = end = bisect_right(keys, after) if after >= prefix else bisect_left(keys, prefix)
        while end < len(keys) and keys[end].startswith(prefix):
            end += 1
        return iter(keys[start:end])

    def apply(self, changes: Mapping[bytes, bytes | None]) -> None:
        keys = self._sorted()
        for key, value in changes.items():
            if value is None and key in self.entries:
                del keys[bisect_left(keys, key)]
            elif value is not None and key not in self.entries:
                insort(keys, key)
        super().apply(changes)

    def copy(self) -> SortedBackend:
        """Return an independent backend with the same entries."""
        other = SortedBackend(self.entries)
        other._listed, other._keys = other.entries, self._sorted().copy()
        return other


class Recorder:
    """A backend that passes reads on to ``below``, and adds their keys and prefixes to ``read``. Mutable."""

    def __init__(self, below: Backend) -> None:
        self.below, self.read = below, set[bytes]()

    def get(self, key: bytes, /) -> bytes | None:
        self.read.add(key)
        return self.below.get(key)

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        self.read.add(prefix)
        return self.below.keys(prefix, after)
