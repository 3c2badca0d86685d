"""Moving a state between a process and its node: its tensors in batches, or its file with one pass of hashing.

These shortcuts need a `solvent.Client`. Any other store of blobs, such as an encrypted one, gets plain calls.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Protocol, TypeVar, runtime_checkable

import numpy as np

from solvent.client import Client
from solvent.connection.blob_batches import Outgoing
from solvent.connection.state_transfers import download_batches, download_to_file, download_unverified, upload_batches
from solvent.machine.atomic_files import PRIVATE, write_pieces, writing_atomically
from solvent.ml.training.hashing import tensor_content
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.streamed_roots import HashingSink
from solvent.ml.training.uncached_files import map_uncached

T = TypeVar("T")
Place = tuple[bytes, int]
"""The root of a blob, and an offset in it."""


class Blobs(Protocol):
    """The part of ``solvent.Client`` that moves artifacts."""

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = ...) -> bytes: ...
    def get_blob(self, root: bytes, max_bytes: int = ...) -> bytes: ...


@runtime_checkable
class _ReadsBlobs(Protocol):
    """A store that has its own `read_blob`, such as a cache in front of a client."""

    def read_blob(self, root: bytes, max_bytes: int, read: Callable[[bytes | memoryview], T]) -> T: ...


def read_blob(blobs: Blobs, root: bytes, max_bytes: int, read: Callable[[bytes | memoryview], T]) -> T:
    """Download a state file, and return what ``read`` makes of it. That must verify it against the state's root."""
    if isinstance(blobs, Client):
        return download_unverified(blobs, root, max_bytes, read)
    if isinstance(blobs, _ReadsBlobs):
        return blobs.read_blob(root, max_bytes, read)
    return read(blobs.get_blob(root, max_bytes=max_bytes))


def save_state_file(
    blobs: Blobs, root: bytes, path: Path, max_bytes: int, read: Callable[[bytes | memoryview], T]
) -> T:
    """Do as `read_blob`, and keep the file at ``path`` if ``read`` accepts it. Its content may be read-only.

    The file bypasses the page cache, so open it with `map_uncached`.
    """

    def read_and_write(content: bytes | memoryview) -> T:
        state = read(content)
        write_pieces(path, [content], PRIVATE, is_cached=False)  # it may be decrypted
        return state

    if not isinstance(blobs, Client):
        return read_blob(blobs, root, max_bytes, read_and_write)
    with writing_atomically(path, PRIVATE, is_cached=False) as file:
        sink = HashingSink(file)
        return download_to_file(blobs, root, max_bytes, sink, lambda written: read(map_uncached(written, sink.roots)))


def put_tensors(
    blobs: Blobs,
    secret_key: bytes,
    tensors: Mapping[str, np.ndarray],
    roots: Mapping[str, bytes],
    places: Mapping[str, Place],
) -> None:
    """Make sure that the node stores each tensor as a blob. It copies those that it has in their ``places``."""
    outgoing = {}
    for name, array in sorted(tensors.items()):
        source, offset = places.get(name, (None, 0))
        outgoing[roots[name]] = Outgoing(roots[name], array.nbytes, partial(_read_tensor, array), source, offset)
    stored = upload_batches(blobs, list(outgoing.values()), secret_key) if isinstance(blobs, Client) else set()
    for root, blob in outgoing.items():
        if root not in stored:
            blobs.put_blob(blob.read(), secret_key, root)


def _read_tensor(array: np.ndarray) -> bytes:
    content = tensor_content(array)
    page_out(array)
    return content


def put_files(blobs: Blobs, secret_key: bytes, paths: Mapping[bytes, Path]) -> None:
    """Make sure that the node stores these files, by their blob roots."""
    outgoing = [Outgoing(root, path.stat().st_size, path.read_bytes, file=path) for root, path in paths.items()]
    stored = upload_batches(blobs, outgoing, secret_key) if isinstance(blobs, Client) else set()
    for root, path in paths.items():
        if root not in stored:
            blobs.put_blob(path, secret_key, root)


def get_small_blobs(blobs: Blobs, wanted: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the root and the verified bytes of those ``wanted`` (root, size) that come in batches; maybe of none."""
    if isinstance(blobs, Client):
        yield from download_batches(blobs, wanted)
