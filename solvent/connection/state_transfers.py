"""Shortcuts for the transfer of states. They are no methods, since every method of `Client` is public."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from solvent.connection.blob_batches import Outgoing, get_batches, put_batches
from solvent.connection.blobs import FileSink, read_blob, read_blob_from_disk

if TYPE_CHECKING:
    from solvent.client import Client

_T = TypeVar("_T")


def download_unverified(client: Client, root: bytes, max_bytes: int, read: Callable[[memoryview], _T]) -> _T:
    """Download a blob without hashing it, and return what ``read`` makes of it. That must verify the content."""
    return read_blob(client._transport, root, max_bytes, read)


def download_to_file(client: Client, root: bytes, max_bytes: int, file: FileSink, read: Callable[[Path], _T]) -> _T:
    """Do as `download_unverified`, but download into an empty ``file``, whose path ``read`` gets."""
    return read_blob_from_disk(client._transport, root, max_bytes, file, read)


def download_batches(client: Client, wanted: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the root and the verified bytes of those ``wanted`` (root, size) that come in batches."""
    return get_batches(client._transport.failover.current, wanted)


def offer_blob(client: Client, root: bytes, size: int, secret_key: bytes) -> None:
    """Have the node treat a blob as a new upload, if it stores it. No content is sent."""
    put_batches(client._transport.failover.current, client.genesis_hash(), [Outgoing(root, size, bytes)], secret_key)


def upload_batches(client: Client, blobs: Sequence[Outgoing], secret_key: bytes) -> set[bytes]:
    """Store what batches can of these blobs, and return their roots. The others need `Client.put_blob`."""
    genesis_hash = client.genesis_hash()
    failover = client._transport.failover
    node = failover.current
    stored = put_batches(node, genesis_hash, blobs, secret_key)
    if len(failover.nodes) > 1:
        with suppress(OSError):  # as in `Client.put_blob`
            for blob in blobs:
                if blob.root in stored:
                    client._uploads.add(blob.root, blob.file or blob.read(), secret_key)
    return stored if node is failover.current else set()
