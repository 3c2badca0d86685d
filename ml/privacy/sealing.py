"""Encrypted files: what nodes keep of samples, checkpoints and weights that not everybody may read.

A *sealed* file is `MAGIC`, a salt, and the plain bytes in pieces of a MiB, each encrypted and authenticated for itself,
so that no file has to fit into memory. A piece's nonce has the salt, its place, and whether it is the last: pieces that
were exchanged, or cut off, do not open.

The salt follows from key and content. So a worker that is started again seals a checkpoint into the same bytes, which
its node has already. Who sees two sealed files can tell whether they are the same, and how long they are.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from pathlib import Path

from solvent.blobs import root_of_file
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import WrongPassword, open_box, seal_box

MAGIC = b"sealed\x00\x01"
SALT_BYTES, TAG_BYTES = 15, 16
HEADER_BYTES = len(MAGIC) + SALT_BYTES
PIECE_BYTES = 1024 * 1024


def sealed_size(size: int) -> int:
    """Bytes of a sealed file with so many plain ones."""
    return HEADER_BYTES + size + TAG_BYTES * max(1, -(-size // PIECE_BYTES))


def seal(key: bytes, data: bytes | Path, root: bytes | None = None) -> Iterator[bytes]:
    """Bytes or a file, sealed, in pieces. Their ``root`` is computed unless it is known."""
    root = root or (root_of_file(data) if isinstance(data, Path) else tensor_root(data))
    salt = blake2b(root, key=key, digest_size=SALT_BYTES, person=b"solvent:seal").digest()
    yield MAGIC + salt
    for place, piece, is_last in _number(_cut(data, 0, PIECE_BYTES)):
        yield seal_box(key, _nonce(salt, place, is_last), piece)


def is_sealed(data: bytes | Path) -> bool:
    """Whether bytes or a file begin as sealed ones do."""
    if isinstance(data, bytes):
        return data.startswith(MAGIC)
    with data.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC


def unseal(keys: Sequence[bytes], data: bytes | Path) -> Iterator[bytes]:
    """The plain bytes of a sealed file, in pieces; the latest of the ``keys`` is tried first. Raises `ArtifactError`
    where none opens it, or it was changed."""
    head = data[:HEADER_BYTES] if isinstance(data, bytes) else next(_cut(data, 0, HEADER_BYTES))
    salt, key = head[len(MAGIC) :], b""
    for place, piece, is_last in _number(_cut(data, HEADER_BYTES, PIECE_BYTES + TAG_BYTES)):
        for one in (key,) if key else reversed(keys):
            try:
                plain = open_box(one, _nonce(salt, place, is_last), piece)
            except WrongPassword:
                continue
            key = one
            yield plain
            break
        else:
            raise ArtifactError(
                f"cannot decrypt piece {place} of the file with any of {len(keys)} keys: the key is wrong, or the "
                "file was modified"
            )


def _nonce(salt: bytes, place: int, is_last: bool) -> bytes:
    return salt + bytes([is_last]) + place.to_bytes(8, "big")


def _cut(data: bytes | Path, start: int, length: int) -> Iterator[bytes]:
    """The bytes from ``start`` on in pieces, of which there is at least one."""
    if isinstance(data, bytes):
        yield from (data[at : at + length] for at in range(start, max(len(data), start + 1), length))
        return
    with data.open("rb") as file:
        file.seek(start)
        yield file.read(length)
        while piece := file.read(length):
            yield piece


def _number(pieces: Iterator[bytes]) -> Iterator[tuple[int, bytes, bool]]:
    """Each piece with its place, and whether it is the last."""
    place, piece = 0, next(pieces)
    for following in pieces:
        yield place, piece, False
        place, piece = place + 1, following
    yield place, piece, True
