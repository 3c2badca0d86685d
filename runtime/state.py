"""Runtime storage: a key-value backend, an overlay with nested transactions, and typed values and maps.

A *backend* is committed state and never changes while a block runs. A `State` lays the block's writes over it, so
that a failed call can be rolled back and a whole block thrown away. `Value` and `Map` give each pallet typed
access: a value lives at blake2b-128 of ``pallet:name``, a map entry at that prefix followed by blake2b-128 of the
encoded key and the encoded key itself, so that a map can be listed from its keys alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from hashlib import blake2b
from heapq import merge
from typing import Any, Generic, Protocol, TypeVar

from solvent.runtime.codec import decode, encode

T = TypeVar("T")
K = TypeVar("K")
V = TypeVar("V")

PREFIX_BYTES = 16
"""Length of the hashed ``pallet:name`` that every storage key starts with."""


class Backend(Protocol):
    """Committed state, which a `State` reads through to."""

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value at ``key``, or None."""

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        """Yield the keys that start with ``prefix`` and are greater than ``after``, in ascending order."""


def merge_keys(
    below: Iterator[bytes], written: Sequence[bytes], get: Callable[[bytes], bytes | None]
) -> Iterator[bytes]:
    """Merge two ascending key sequences, and yield once each key that has a value."""
    last: bytes | None = None
    for key in merge(below, written):
        if key != last and get(key) is not None:
            yield key
        last = key


class MemoryBackend:
    """Committed state in a dictionary, for genesis, tests and tools. Mutable: `apply` commits changes."""

    def __init__(self, entries: Mapping[bytes, bytes] | None = None) -> None:
        self.entries: dict[bytes, bytes] = dict(entries or {})

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value at ``key``, or None."""
        return self.entries.get(key)

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        """Yield the keys that start with ``prefix`` and are greater than ``after``, in ascending order."""
        return iter(sorted(key for key in self.entries if key.startswith(prefix) and key > after))

    def apply(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Write a block's changes: None deletes."""
        for key, value in changes.items():
            if value is None:
                self.entries.pop(key, None)
            else:
                self.entries[key] = value


class State:
    """A storage overlay: a backend with the writes made so far. Mutable; each block execution has its own."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._layers: list[dict[bytes, bytes | None]] = [{}]
        # Every key ever written, by its first bytes, so that listing a map need not scan the whole overlay. A key that
        # was rolled back stays here: it is only a candidate, and reading it gives the truth.
        self._written: dict[bytes, set[bytes]] = {}

    def get(self, key: bytes) -> bytes | None:
        """Return the value at ``key``, including the writes of open transactions, or None."""
        for layer in reversed(self._layers):
            if key in layer:
                return layer[key]
        return self._backend.get(key)

    def put(self, key: bytes, value: bytes) -> None:
        """Write ``value`` at ``key``."""
        self._layers[-1][key] = value
        self._written.setdefault(key[:PREFIX_BYTES], set()).add(key)

    def delete(self, key: bytes) -> None:
        """Delete the value at ``key``, if there is one."""
        self._layers[-1][key] = None

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        """Yield the keys under ``prefix`` and after ``after``, in ascending order.

        The caller may write while iterating: keys written after the start are not visited, deleted ones are skipped.
        """
        pending = sorted(key for key in self._candidates(prefix) if key.startswith(prefix) and key > after)
        return merge_keys(self._backend.keys(prefix, after), pending, self.get)

    def _candidates(self, prefix: bytes) -> Iterator[bytes]:
        if len(prefix) >= PREFIX_BYTES:
            yield from self._written.get(prefix[:PREFIX_BYTES], ())
        else:
            for written in self._written.values():
                yield from written

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Open a storage transaction. Its writes are kept on success and reverted on an exception.
        Transactions nest."""
        layer: dict[bytes, bytes | None] = {}
        self._layers.append(layer)
        try:
            yield
        except BaseException:
            self._layers.pop()
            raise
        self._layers.pop()
        self._layers[-1].update(layer)

    def changes(self) -> dict[bytes, bytes | None]:
        """Return the writes that differ from the backend, with None for a deletion. Call it outside any transaction.

        No-op writes are left out, because each change costs a path of the state tree.
        """
        get = self._backend.get
        return {key: value for key, value in self._layers[0].items() if get(key) != value}


def storage_prefix(pallet: str, name: str) -> bytes:
    """Return the 16-byte prefix of all keys of a storage item."""
    return blake2b(f"{pallet}:{name}".encode(), digest_size=PREFIX_BYTES, person=b"solvent:storage").digest()


class Value(Generic[T]):
    """A typed storage value, like Substrate's ``StorageValue``. `get` returns ``default`` while nothing is stored."""

    def __init__(self, pallet: str, name: str, kind: Any, default: T) -> None:
        self.pallet, self.name, self.kind, self.default = pallet, name, kind, default
        self.key = storage_prefix(pallet, name)
        # Records are immutable, so the last decoded value can be shared by every reader of the same bytes.
        self._last: tuple[bytes, T] | None = None

    def get(self, state: State) -> T:
        """Return the stored value, or ``default``."""
        data = state.get(self.key)
        return self.default if data is None else self.decode_value(data)

    def put(self, state: State, value: T) -> None:
        """Store ``value``."""
        state.put(self.key, encode(value))

    def delete(self, state: State) -> None:
        """Delete the stored value, so that `get` returns ``default``."""
        state.delete(self.key)

    def decode_value(self, data: bytes) -> T:
        """Decode the raw bytes of this storage value. Raises `CodecError`."""
        if self._last is None or self._last[0] != data:
            self._last = (data, decode(data, self.kind))
        return self._last[1]


class Map(Generic[K, V]):
    """A typed storage map. Iteration is in storage-key order: deterministic, and unrelated to the keys' own order."""

    def __init__(self, pallet: str, name: str, key_kind: Any, value_kind: Any) -> None:
        self.pallet, self.name, self.key_kind, self.value_kind = pallet, name, key_kind, value_kind
        self.prefix = storage_prefix(pallet, name)

    def key(self, key: K) -> bytes:
        """Return the storage key of an entry."""
        encoded = encode(key)
        return self.prefix + blake2b(encoded, digest_size=16).digest() + encoded

    def get(self, state: State, key: K) -> V | None:
        """Return the entry at ``key``, or None."""
        data = state.get(self.key(key))
        return None if data is None else self.decode_value(data)

    def put(self, state: State, key: K, value: V) -> None:
        """Store ``value`` at ``key``."""
        state.put(self.key(key), encode(value))

    def delete(self, state: State, key: K) -> None:
        """Delete the entry at ``key``, if there is one."""
        state.delete(self.key(key))

    def contains(self, state: State, key: K) -> bool:
        """Return whether there is an entry at ``key``."""
        return state.get(self.key(key)) is not None

    def keys(self, state: State) -> Iterator[K]:
        """Yield every key, in storage order."""
        for storage_key in state.keys(self.prefix):
            yield self.decode_key(storage_key)

    def items(self, state: State) -> Iterator[tuple[K, V]]:
        """Yield every (key, value) pair. Entries that the caller deletes while iterating are skipped."""
        for storage_key in state.keys(self.prefix):
            data = state.get(storage_key)
            if data is not None:
                yield self.decode_key(storage_key), self.decode_value(data)

    def decode_key(self, storage_key: bytes) -> K:
        """Decode an entry's key from its full storage key. Raises `CodecError`."""
        return decode(storage_key[PREFIX_BYTES + 16 :], self.key_kind)  # type: ignore[no-any-return]

    def decode_value(self, data: bytes) -> V:
        """Decode the raw bytes of an entry's value. Raises `CodecError`."""
        return decode(data, self.value_kind)  # type: ignore[no-any-return]
