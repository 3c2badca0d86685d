"""Many blobs in few requests (``rpc/transport/blob_batches.py`` has the protocol).

A batch is only a shortcut. It raises nothing if a node refuses it or is away: the caller transfers the
remaining blobs one by one, which waits, fails over and reports errors.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, TypeVar

import httpx

from solvent.connection.blobs import CHECKED_BYTES, ON_TRANSFER, seconds_left
from solvent.connection.endpoint import Endpoint
from solvent.runtime.blob_access import upload_message
from solvent.runtime.codec import decode, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key, sign, to_ss58
from solvent.runtime.errors import CodecError

T = TypeVar("T")

MAX_BLOBS = 256
SMALL_BYTES = 1024 * 1024
"""The largest blob that travels in a batch. A larger one is worth a request that can be resumed."""
BATCH_BYTES = 4 * 1024 * 1024
COPIED_BYTES = 32 * 1024 * 1024
"""How much one request asks a node to copy. Progress is counted only at each answer, which must also come before a
reverse proxy's timeout."""
PRESENT = b"\1"


class Outgoing(NamedTuple):
    """A blob to upload. ``read`` returns its bytes. The node may have them in the blob ``source``, at ``offset``."""

    root: bytes
    size: int
    read: Callable[[], bytes]
    source: bytes | None = None
    offset: int = 0
    file: Path | None = None
    """The file that has them, if any. It is kept for a failover in place of a copy."""


def put_batches(node: Endpoint, genesis_hash: bytes, blobs: Sequence[Outgoing], secret_key: bytes) -> set[bytes]:
    """Have a node keep the blobs that it has or can copy, then send the small ones. Return the roots that it stores."""
    stored: set[bytes] = set()

    def send(batch: Sequence[Outgoing], has_content: bool) -> None:
        offers = []
        for blob in batch:
            signature = sign(secret_key, upload_message(genesis_hash, blob.root, blob.size))
            content = blob.read() if has_content else b""
            offers.append((blob.root, blob.size, signature, content, blob.source, blob.offset))
        timeout = node.http.timeout
        patience = None if timeout.read is None else timeout.read + sum(map(_copied_bytes, batch)) / CHECKED_BYTES
        longer = httpx.Timeout(connect=timeout.connect, read=patience, write=timeout.write, pool=timeout.pool)
        headers = {"Authorization": f"Solvent {to_ss58(public_key(secret_key))}"}
        answer = node.http.post("/blobs/put", content=encode(tuple(offers)), headers=headers, timeout=longer)
        answer.raise_for_status()
        results: tuple[bool, ...] = decode(answer.content, tuple[bool, ...])
        for blob, is_stored in zip(batch, results, strict=False):
            if is_stored:
                stored.add(blob.root)
                ON_TRANSFER.get()(blob.size)

    try:
        for batch in _split(blobs, _copied_bytes, COPIED_BYTES):
            send(batch, has_content=False)
        small = [blob for blob in blobs if blob.root not in stored and blob.size <= SMALL_BYTES]
        for batch in _split(small, lambda blob: blob.size, BATCH_BYTES):
            send(batch, has_content=True)
    except (httpx.HTTPError, CodecError):
        pass
    return stored


def _copied_bytes(blob: Outgoing) -> int:
    return blob.size if blob.source else 0


def get_batches(node: Endpoint, wanted: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the root and the verified bytes of each small blob among the ``wanted`` (root, size) that a node stores."""
    small = [(root, size) for root, size in wanted if size <= SMALL_BYTES]
    for batch in _split(small, lambda blob: blob[1], BATCH_BYTES):
        answer = _download(node, batch)
        if not answer:
            return
        position = 0
        for root, size in batch:
            is_present = answer[position : position + 1] == PRESENT
            position += 1
            if not is_present:
                continue
            content = answer[position : position + size]
            position += size
            if tensor_root(content) != root:
                return
            ON_TRANSFER.get()(size)
            yield root, content


def _download(node: Endpoint, batch: Sequence[tuple[bytes, int]]) -> bytes:
    """Return a node's answer to a batch; empty if it failed, is late, or is longer than the blobs."""
    longest = sum(1 + size for _, size in batch)
    received = bytearray()
    try:
        with node.http.stream("POST", "/blobs/get", content=encode(tuple(batch))) as answer:
            answer.raise_for_status()
            for piece in answer.iter_bytes():
                received += piece
                if len(received) > longest or not seconds_left():
                    return b""
    except httpx.HTTPError:
        return b""
    return bytes(received)


def _split(blobs: Sequence[T], size_of: Callable[[T], int], max_bytes: int) -> Iterator[list[T]]:
    """Yield batches of at most `MAX_BLOBS` blobs, and of at most ``max_bytes`` unless one blob alone has more."""
    batch: list[T] = []
    batch_bytes = 0
    for blob in blobs:
        if batch and (len(batch) == MAX_BLOBS or batch_bytes + size_of(blob) > max_bytes):
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(blob)
        batch_bytes += size_of(blob)
    if batch:
        yield batch
