"""Read-only views of the state after a block: the finalized state, an earlier one, or an unfinalized one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from solvent.chain.storage.columns import Column
from solvent.chain.storage.store import JournalEntry, Layer, Store, pack_changes, unpack_changes
from solvent.runtime.state import merge_keys

__all__ = ["BlockState", "Layer", "ReadCache", "entry_of", "layer_of"]


def layer_of(hash_: bytes, entry: JournalEntry) -> Layer:
    """Restore a layer from its journal entry."""
    return Layer(hash_, entry.block, entry.outcome, unpack_changes(entry.state), unpack_changes(entry.nodes))


def entry_of(layer: Layer) -> JournalEntry:
    """Return a layer's journal entry."""
    return JournalEntry(layer.block, layer.outcome, pack_changes(layer.state), pack_changes(layer.nodes))


class BlockState:
    """The state after one block: a `solvent.runtime.state.Backend`, and the tree nodes that prove it.

    ``layers`` are the blocks above the database, newest first; ``past`` is the height in the database to read at, or
    None for its present.
    """

    def __init__(self, store: Store, layers: Sequence[Layer], past: int | None = None) -> None:
        self._columns, self._layers, self._past = store.columns, layers, past

    def get(self, key: bytes, /) -> bytes | None:
        for layer in self._layers:
            if key in layer.state:
                return layer.state[key]
        return self._read(self._columns.state, key)

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        below = (
            self._columns.state.keys(prefix, after)
            if self._past is None
            else self._columns.state.keys_at(self._past, prefix, after)
        )
        if not self._layers:
            return below
        written = {key for layer in self._layers for key in layer.state if key.startswith(prefix) and key > after}
        return merge_keys(below, sorted(written), self.get)

    def get_node(self, path: bytes) -> bytes | None:
        """Return a node of the state tree by its path."""
        for layer in self._layers:
            if path in layer.nodes:
                return layer.nodes[path]
        return self._read(self._columns.nodes, path)

    def _read(self, column: Column, key: bytes) -> bytes | None:
        return column.get(key) if self._past is None else column.get_at(key, self._past)


class ReadCache:
    """A `solvent.runtime.state.Backend` that reads each key of a view once, for as long as one block executes. Mutable.

    Every extrinsic reads the network's parameters several times, and accounts are read for nonce, fee and call alike.
    """

    def __init__(self, view: BlockState) -> None:
        self._view = view
        self._known: dict[bytes, bytes | None] = {}

    def get(self, key: bytes, /) -> bytes | None:
        try:
            return self._known[key]
        except KeyError:
            value = self._known[key] = self._view.get(key)
            return value

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        return self._view.keys(prefix, after)
