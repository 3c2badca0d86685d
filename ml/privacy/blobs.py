"""The blob store of a private task: encrypts on upload and decrypts on download.

It is transparent to training, replay and disputes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from solvent.connection.blobs import root_of_file, root_of_pieces
from solvent.machine.atomic_files import temporary_beside, write_pieces
from solvent.ml.privacy.encryption import is_sealed, seal, sealed_size, unseal
from solvent.ml.privacy.keys import Keys
from solvent.ml.training.tensors import ArtifactError

MAX_BYTES = 2**40


class PlainBlobs(Protocol):
    """The underlying store of the encrypted blobs."""

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = ...) -> bytes: ...
    def get_blob(self, root: bytes, max_bytes: int = ...) -> bytes: ...
    def save_blob(self, root: bytes, path: Path, max_bytes: int = ...) -> None: ...


@contextmanager
def _sealed_copy(key: bytes, path: Path) -> Iterator[Path]:
    with temporary_beside(path) as sealed:
        write_pieces(sealed, seal(key, path))
        yield sealed


@dataclass(frozen=True)
class SealedBlobs:
    """Blobs encrypted with a task's keys. ``find_keys`` is called each time, since keys may rotate."""

    blobs: PlainBlobs
    find_keys: Callable[[], Keys]

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        """Encrypt and store bytes or a file, and return the encrypted blob's root.

        ``root`` is ignored, because it may belong to the same content under an older key.
        """
        key = self.find_keys()[-1]
        if isinstance(data, bytes):
            return self.blobs.put_blob(b"".join(seal(key, data)), seed)
        with _sealed_copy(key, data) as sealed:
            return self.blobs.put_blob(sealed, seed)

    def name(self, path: Path, root: bytes | None) -> bytes:
        """Compute a file's blob root under the latest key, without storing it. ``root`` is the plain file's."""
        return root_of_pieces(seal(self.find_keys()[-1], path, root))

    def is_content_of(self, path: Path, root: bytes) -> bool:
        """Return whether a file encrypts to the blob ``root`` under one of the task's keys."""
        plain_root = root_of_file(path)
        return any(root_of_pieces(seal(key, path, plain_root)) == root for key in self.find_keys())

    def bring(self, path: Path, secret_key: bytes, named: bytes) -> None:
        """Store a file under whichever key gives the blob root ``named``. Raises `ArtifactError`."""
        keys = self.find_keys()
        for key in reversed(keys):
            with _sealed_copy(key, path) as sealed:
                if root_of_file(sealed) == named:
                    self.blobs.put_blob(sealed, secret_key, named)
                    return
        raise ArtifactError(f"{path} does not encrypt to blob {named.hex()} under any of the task's {len(keys)} keys")

    def get_blob(self, root: bytes, max_bytes: int = MAX_BYTES) -> bytes:
        """Return a blob's plain bytes. It may be unencrypted: step scalars are public."""
        data = self.blobs.get_blob(root, sealed_size(max_bytes))
        return b"".join(unseal(self.find_keys(), data)) if is_sealed(data) else data

    def save_blob(self, root: bytes, path: Path, max_bytes: int = MAX_BYTES) -> None:
        """Write the plain bytes of a blob to a file."""
        with temporary_beside(path) as sealed:
            self.blobs.save_blob(root, sealed, sealed_size(max_bytes))
            if is_sealed(sealed):
                write_pieces(path, unseal(self.find_keys(), sealed))
            else:
                sealed.replace(path)
