"""Reading each storage item once per offer. Its many steps all ask for the same parameters and workers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from solvent.client import Client
from solvent.extrinsics.arguments import NO_KEY, storage_key
from solvent.runtime.state import Map, Value


def with_cached_reads(client: Client) -> Client:
    """Return a client that never reads an item twice, and so must be dropped soon. A subclass keeps its own reads."""
    return _CachedReads(client) if type(client) is Client else client


class _CachedReads(Client):
    """Shares the connections of another client. Mutable."""

    def __init__(self, client: Client) -> None:
        self._share_connection(client)
        self._source = client
        self._read_values: dict[tuple[object, ...], Any] = {}
        self._read_maps: dict[tuple[object, ...], list[tuple[Any, Any]]] = {}

    def read(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY, at: bytes | None = None) -> Any:
        cache_key = (descriptor, storage_key(descriptor, key), at)  # two descriptors may decode one item differently
        if cache_key not in self._read_values:
            self._read_values[cache_key] = self._source.read(descriptor, key, at)
        return self._read_values[cache_key]

    def items(self, descriptor: Map[Any, Any], at: bytes | None = None) -> Iterator[tuple[Any, Any]]:
        cache_key = (descriptor, at)
        if cache_key not in self._read_maps:
            self._read_maps[cache_key] = list(self._source.items(descriptor, at))
        return iter(self._read_maps[cache_key])
