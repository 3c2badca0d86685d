"""File encryption for the samples, checkpoints and weights of private tasks.

An encrypted (*sealed*) file is `MAGIC`, a salt, and the content in 1 MiB pieces. Each piece is encrypted and
authenticated separately, so no file has to fit in memory. A piece's nonce holds the salt, its index and whether it is
the last, so reordering or truncation fails to decrypt.

The salt is derived from the key and the content. A restarted worker therefore encrypts a checkpoint to the same bytes,
which its node already has. An observer learns the length of files, and whether two are equal.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from pathlib import Path

from solvent.connection.blobs import root_of_file
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import WrongPassword, open_box, seal_box

MAGIC = b"sealed\x00\x01"
SALT_BYTES = 15
TAG_BYTES = 16
HEADER_BYTES = len(MAGIC) + SALT_BYTES
PIECE_BYTES = 1024 * 1024


def sealed_size(size: int) -> int:
    """Return the encrypted size of ``size`` plain bytes."""
    return HEADER_BYTES + size + TAG_BYTES * max(1, -(-size // PIECE_BYTES))


def seal(key: bytes, data: bytes | Path, root: bytes | None = None) -> Iterator[bytes]:
    """Encrypt bytes or a file, in pieces. Their ``root`` is computed unless it is given."""
    root = root or (root_of_file(data) if isinstance(data, Path) else tensor_root(data))
    salt = blake2b(root, key=key, digest_size=SALT_BYTES, person=b"solvent:seal").digest()
    yield MAGIC + salt
    for index, piece, is_last in _enumerate_pieces(_cut(data, 0, PIECE_BYTES)):
        yield seal_box(key, _nonce(salt, index, is_last), piece)


def is_sealed(data: bytes | Path) -> bool:
    """Return whether bytes or a file start with the header of an encrypted file."""
    if isinstance(data, bytes):
        return data.startswith(MAGIC)
    with data.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC


def unseal(keys: Sequence[bytes], data: bytes | Path) -> Iterator[bytes]:
    """Decrypt a file in pieces, trying the latest key first.

    Raises `ArtifactError` if no key fits, or the file was modified.
    """
    head = data[:HEADER_BYTES] if isinstance(data, bytes) else next(_cut(data, 0, HEADER_BYTES))
    salt = head[len(MAGIC) :]
    candidates = list(reversed(keys))
    for index, piece, is_last in _enumerate_pieces(_cut(data, HEADER_BYTES, PIECE_BYTES + TAG_BYTES)):
        for key in candidates:
            try:
                plain = open_box(key, _nonce(salt, index, is_last), piece)
            except WrongPassword:
                continue
            candidates = [key]  # all pieces have the key of the first
            yield plain
            break
        else:
            raise ArtifactError(
                f"cannot decrypt piece {index} of the file with any of {len(keys)} keys: the key is wrong, or the "
                "file was modified"
            )


def _nonce(salt: bytes, index: int, is_last: bool) -> bytes:
    return salt + bytes([is_last]) + index.to_bytes(8, "big")


def _cut(data: bytes | Path, start: int, length: int) -> Iterator[bytes]:
    """Return the bytes from ``start`` on in pieces, of which there is at least one."""
    if isinstance(data, bytes):
        yield from (data[offset : offset + length] for offset in range(start, max(len(data), start + 1), length))
        return
    with data.open("rb") as file:
        file.seek(start)
        yield file.read(length)
        while piece := file.read(length):
            yield piece


def _enumerate_pieces(pieces: Iterator[bytes]) -> Iterator[tuple[int, bytes, bool]]:
    """Yield each piece with its index, and whether it is the last."""
    index = 0
    piece = next(pieces)
    for following in pieces:
        yield index, piece, False
        index += 1
        piece = following
    yield index, piece, True
