"""Storing and reading blobs at a node: verified, and resumed where a transfer broke off."""

from __future__ import annotations

import io
import threading
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO

import httpx

from solvent.errors import BadAnswer, BlobFailed
from solvent.runtime.blob_access import upload_message
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves, tensor_root
from solvent.runtime.crypto import public_key, sign, to_ss58
from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.trees import FAN_LEVELS, climb, depth_of
from solvent.transport import Transport

PIECE_BYTES = 256 * 1024
HASHED_BYTES = 256 * CHUNK_BYTES
"""So much of a file is hashed at a time: chunks of whole subtrees of height `FAN_LEVELS`."""
CHECKED_BYTES = 8 * 1024 * 1024
"""A node has a second more to answer for each of these in an upload: it reads all of it again, and hashes it."""
MAX_RESUMES = 20
"""A transfer that breaks off more often than this is given up."""


def root_of_file(path: Path) -> bytes:
    """The blob root of a file of any size, read in pieces."""
    with path.open("rb") as file:
        return root_of_pieces(iter(partial(file.read, HASHED_BYTES), b""))


def root_of_pieces(pieces: Iterable[bytes]) -> bytes:
    """The blob root of bytes that come in pieces of any length."""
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
    """Store bytes or a file and return its root, which is computed unless it is known. An upload that broke off
    continues where the node's part ends."""
    root = root or (root_of_file(data) if isinstance(data, Path) else tensor_root(data))
    size = data.stat().st_size if isinstance(data, Path) else len(data)
    signature = sign(seed, upload_message(genesis_hash, root, size)).hex()
    authorization = f"Solvent {to_ss58(public_key(seed))} {signature}"
    broken = 0

    def attempt() -> bool:
        """Upload what the node lacks; whether the blob is whole there now."""
        nonlocal broken
        broken += 1
        asking = {"Authorization": authorization, "Content-Range": f"bytes */{size}"}
        kept = transport.http.put(f"/blobs/{root.hex()}", headers=asking)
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
        content, usual = _pieces(data, offset), transport.http.timeout
        patience = None if usual.read is None else usual.read + size / CHECKED_BYTES
        longer = httpx.Timeout(connect=usual.connect, read=patience, write=usual.write, pool=usual.pool)
        answer = transport.http.put(f"/blobs/{root.hex()}", content=content, headers=headers, timeout=longer)
        if answer.status_code in (200, 201):
            return True
        if answer.status_code in (202, 409) and broken < MAX_RESUMES:
            return False
        raise BlobFailed(answer.status_code, _reason(answer))

    while not transport.retry(attempt):
        pass
    return root


def _pieces(data: bytes | Path, offset: int) -> Iterator[bytes]:
    if isinstance(data, bytes):
        for start in range(offset, len(data), PIECE_BYTES):
            yield data[start : start + PIECE_BYTES]
        return
    with data.open("rb") as file:
        file.seek(offset)
        while piece := file.read(PIECE_BYTES):
            yield piece


def get_blob(transport: Transport, root: bytes, max_bytes: int) -> bytes:
    """The bytes of a blob, checked against its root; at most ``max_bytes`` are accepted."""
    received = io.BytesIO()
    _receive(transport, root, received, max_bytes)
    data = received.getvalue()
    if tensor_root(data) != root:
        raise BadAnswer(f"the node sent {len(data)} bytes that are not blob {root.hex()}")
    return data


def save_blob(transport: Transport, root: bytes, path: Path, max_bytes: int) -> None:
    """Write a blob of any size to a file, which is there only if it is whole; at most ``max_bytes`` are accepted."""
    path.parent.mkdir(parents=True, exist_ok=True)
    part = path.with_name(f".{path.name}.{threading.get_native_id()}")
    try:
        with part.open("w+b") as file:
            _receive(transport, root, file, max_bytes)
        if root_of_file(part) != root:
            raise BadAnswer(f"the node sent {part.stat().st_size} bytes that are not blob {root.hex()}")
        part.replace(path)
    finally:
        part.unlink(missing_ok=True)


def _receive(transport: Transport, root: bytes, sink: BinaryIO, max_bytes: int) -> None:
    """Write what the node has of a blob; a transfer that broke off goes on where it stopped."""

    def attempt() -> None:
        headers = {"Range": f"bytes={sink.tell()}-"} if sink.tell() else {}
        with transport.http.stream("GET", f"/blobs/{root.hex()}", headers=headers) as answer:
            if answer.status_code not in (200, 206):
                answer.read()
                raise BlobFailed(answer.status_code, f"blob {root.hex()}: {_reason(answer)}")
            if answer.status_code == 200:
                sink.seek(0)
                sink.truncate()
            if sink.tell() + int(answer.headers.get("Content-Length", "0")) > max_bytes:
                raise BlobFailed(413, f"blob {root.hex()} has more than the {max_bytes} bytes asked for")
            for piece in answer.iter_bytes():
                sink.write(piece)
                if sink.tell() > max_bytes:
                    raise BlobFailed(413, f"blob {root.hex()} has more than the {max_bytes} bytes asked for")

    transport.retry(attempt)


def _reason(answer: httpx.Response) -> str:
    try:
        return str(answer.json()["error"])
    except (ValueError, KeyError, TypeError):
        return f"HTTP {answer.status_code}"
