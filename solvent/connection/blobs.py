"""Blob upload and download over a node's HTTP API, verified by Merkle root and resumed after interruptions."""

from __future__ import annotations

import io
import math
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from typing import BinaryIO, Protocol, TypeVar, runtime_checkable

import httpx

from solvent.connection.endpoint import Endpoint, require_node
from solvent.connection.response_body import iter_body
from solvent.connection.transport import Transport
from solvent.errors import BadAnswer, BlobFailed, RateLimited
from solvent.machine.atomic_files import writing_atomically
from solvent.runtime.blob_access import upload_message
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves, tensor_root
from solvent.runtime.crypto import public_key, sign, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.trees import FAN_LEVELS, climb, depth_of

T = TypeVar("T")

PIECE_BYTES = 256 * 1024
READ_BYTES = 1024 * 1024
"""The most bytes of a download that are taken from the socket at a time."""
HASHED_BYTES = 256 * CHUNK_BYTES
"""Bytes of a file that are hashed at a time: whole subtrees of height `FAN_LEVELS`."""
CHECKED_BYTES = 8 * 1024 * 1024
"""An upload's timeout grows by one second per this many bytes, because the node rereads and hashes the blob."""
MAX_RESUMES = 20
"""The number of interruptions after which an upload fails."""
BUSY_SECONDS, BUSY_PATIENCE = 0.5, 120.0
"""The first pause, and the longest wait, while a node or its reverse proxy has too many transfers."""
ON_TRANSFER: ContextVar[Callable[[int], object]] = ContextVar("on transfer", default=lambda _: None)
"""Called with the length of each piece that is uploaded or downloaded, to show progress."""
_DEADLINE = ContextVar("download_deadline", default=math.inf)


@contextmanager
def limit_downloads(seconds: float) -> Iterator[None]:
    """Make this thread's downloads, from nodes and URLs, fail once ``seconds`` have passed."""
    token = _DEADLINE.set(min(_DEADLINE.get(), time.monotonic() + seconds))
    try:
        yield
    finally:
        _DEADLINE.reset(token)


def seconds_left() -> float:
    """Return the time that `limit_downloads` leaves this thread; infinite without a limit."""
    return max(_DEADLINE.get() - time.monotonic(), 0.0)


def root_of_file(path: Path) -> bytes:
    """Return the blob root of a file, without loading it into memory."""
    with path.open("rb") as file:
        return root_of_pieces(iter(partial(file.read, HASHED_BYTES), b""))


def root_of_pieces(pieces: Iterable[bytes]) -> bytes:
    """Return the blob root of the concatenation of ``pieces``, which may have any lengths."""
    nodes, rest = bytearray(), b""
    for piece in pieces:
        rest += piece
        while len(rest) >= HASHED_BYTES:
            nodes += climb(chunk_leaves(rest[:HASHED_BYTES]), FAN_LEVELS)
            rest = rest[HASHED_BYTES:]
    if not nodes:
        return tensor_root(rest)
    if rest:
        nodes += climb(chunk_leaves(rest), FAN_LEVELS)
    return climb(bytes(nodes), depth_of(len(nodes) // HASH_BYTES), FAN_LEVELS)


def put_blob(
    transport: Transport, genesis_hash: bytes, data: bytes | Path, seed: bytes, root: bytes | None = None
) -> bytes:
    """Upload bytes or a file and return the blob root, which is computed unless ``root`` is given.

    An interrupted upload resumes after the bytes that the node already has.
    """
    root = root or (root_of_file(data) if isinstance(data, Path) else tensor_root(data))
    size = data.stat().st_size if isinstance(data, Path) else len(data)
    signature = sign(seed, upload_message(genesis_hash, root, size)).hex()
    authorization = f"Solvent {to_ss58(public_key(seed))} {signature}"
    broken = 0

    def attempt(node: Endpoint) -> bool:
        """Upload the missing bytes, and return whether the node now has the whole blob."""
        nonlocal broken
        broken += 1
        asking = {"Authorization": authorization, "Content-Range": f"bytes */{size}"}
        kept = node.http.put(f"/blobs/{root.hex()}", headers=asking)
        require_node(kept)
        if kept.status_code == 200:
            return True
        if kept.status_code != 202:
            raise BlobFailed(kept.status_code, _reason(kept))
        offset = int(kept.headers.get("Upload-Offset", "0"))
        if offset >= size:
            offset = 0
        headers = {"Authorization": authorization, "Content-Length": str(size - offset)}
        if offset:
            headers["Content-Range"] = f"bytes {offset}-{size - 1}/{size}"
        content, default_timeout = _pieces(data, offset), node.http.timeout
        patience = None if default_timeout.read is None else default_timeout.read + size / CHECKED_BYTES
        longer = httpx.Timeout(
            connect=default_timeout.connect, read=patience, write=default_timeout.write, pool=default_timeout.pool
        )
        answer = node.http.put(f"/blobs/{root.hex()}", content=content, headers=headers, timeout=longer)
        require_node(answer)
        if answer.status_code in (200, 201):
            return True
        if answer.status_code in (202, 409) and broken < MAX_RESUMES:
            return False
        raise BlobFailed(answer.status_code, _reason(answer))

    while not _transfer(transport, attempt):
        pass
    return root


def _transfer(transport: Transport, attempt: Callable[[Endpoint], T]) -> T:
    """Run ``attempt`` on the node in use, with failover. Wait while the server is busy, within `limit_downloads`."""

    def once() -> T:
        try:
            return attempt(transport.failover.current)
        except RateLimited as error:
            raise _Busy(error.message, error.retry_after) from None

    pause, waited = BUSY_SECONDS, 0.0
    while True:
        try:
            return transport.retry(once)
        except BlobFailed as error:
            seconds = max(pause, error.retry_after if isinstance(error, _Busy) else 0.0)
            if error.status not in (429, 503) or seconds > min(BUSY_PATIENCE - waited, seconds_left()):
                raise
        time.sleep(seconds)
        pause, waited = min(2 * pause, 16 * BUSY_SECONDS), waited + seconds


class _Busy(BlobFailed):
    """A reverse proxy's rate limit refused a transfer."""

    def __init__(self, message: str, retry_after: float) -> None:
        super().__init__(429, message)
        self.retry_after = retry_after


def _pieces(data: bytes | Path, offset: int) -> Iterator[bytes]:
    if isinstance(data, bytes):
        for start in range(offset, len(data), PIECE_BYTES):
            yield (piece := data[start : start + PIECE_BYTES])
            ON_TRANSFER.get()(len(piece))
        return
    with data.open("rb") as file:
        file.seek(offset)
        while piece := file.read(PIECE_BYTES):
            yield piece
            ON_TRANSFER.get()(len(piece))


def get_blob(transport: Transport, root: bytes, max_bytes: int) -> bytes:
    """Download a blob of at most ``max_bytes``, verify it against its root, and return its bytes."""
    received = io.BytesIO()
    _receive(transport, root, received, max_bytes)
    data = received.getvalue()
    if tensor_root(data) != root:
        raise BadAnswer(f"the node sent {len(data)} bytes that are not blob {root.hex()}")
    return data


def read_blob(transport: Transport, root: bytes, max_bytes: int, read: Callable[[memoryview], T]) -> T:
    """Download a blob into a writable buffer, and return what ``read`` makes of it. That must verify the content.

    The blob is hashed only if ``read`` fails, to tell a node that sent other bytes from a blob with the wrong content.
    """
    received = io.BytesIO()
    _receive(transport, root, received, max_bytes)
    content = received.getbuffer()
    try:
        return read(content)
    except SolventError:
        if tensor_root(content) != root:
            raise BadAnswer(f"the node sent {len(content)} bytes that are not blob {root.hex()}") from None
        raise


@runtime_checkable
class FileSink(Protocol):
    """A file that a download appends to."""

    path: Path

    def tell(self) -> int: ...
    def write(self, piece: bytes | memoryview) -> None: ...
    def clear(self) -> None: ...
    def finish(self) -> None: ...


def read_blob_from_disk(
    transport: Transport, root: bytes, max_bytes: int, file: FileSink, read: Callable[[Path], T]
) -> T:
    """Do as `read_blob`, but download into an empty ``file``, whose path ``read`` gets."""
    _receive(transport, root, file, max_bytes)
    file.finish()
    try:
        return read(file.path)
    except SolventError:
        if root_of_file(file.path) != root:
            raise BadAnswer(f"the node sent {file.tell()} bytes that are not blob {root.hex()}") from None
        raise


def save_blob(
    transport: Transport, root: bytes, path: Path, max_bytes: int, verify: Callable[[Path], None] | None = None
) -> None:
    """Download a blob of at most ``max_bytes`` to a file, which is created only once the blob is verified.

    :param verify: checks the temporary file in place of the blob's root, and raises to reject it.
    """
    with writing_atomically(path) as file:
        _receive(transport, root, file, max_bytes)
        file.finish(is_synced=False)
        if verify is not None:
            verify(file.path)
        elif root_of_file(file.path) != root:
            raise BadAnswer(f"the node sent {file.tell()} bytes that are not blob {root.hex()}")


def _receive(transport: Transport, root: bytes, sink: BinaryIO | FileSink, max_bytes: int) -> None:
    """Download a blob into ``sink``, resuming after interruptions."""

    def attempt(node: Endpoint) -> None:
        headers = {"Range": f"bytes={sink.tell()}-"} if sink.tell() else {}
        with node.http.stream("GET", f"/blobs/{root.hex()}", headers=headers) as answer:
            require_node(answer)
            if answer.status_code not in (200, 206):
                answer.read()
                raise BlobFailed(answer.status_code, f"blob {root.hex()}: {_reason(answer)}")
            if answer.status_code == 200:
                _clear(sink)
            if sink.tell() + int(answer.headers.get("Content-Length", "0")) > max_bytes:
                raise BlobFailed(413, f"blob {root.hex()} is larger than the limit of {max_bytes} bytes")
            for piece in iter_body(answer, READ_BYTES):
                if not seconds_left():
                    raise BlobFailed(408, f"blob {root.hex()} did not arrive in time; {sink.tell()} bytes did")
                sink.write(piece)
                ON_TRANSFER.get()(len(piece))
                if sink.tell() > max_bytes:
                    raise BlobFailed(413, f"blob {root.hex()} is larger than the limit of {max_bytes} bytes")

    _transfer(transport, attempt)


def _clear(sink: BinaryIO | FileSink) -> None:
    if isinstance(sink, FileSink):
        sink.clear()
    else:
        sink.seek(0)
        sink.truncate()


def _reason(answer: httpx.Response) -> str:
    try:
        return str(answer.json()["error"])
    except (ValueError, KeyError, TypeError):
        return f"HTTP {answer.status_code}"
