"""A model's companions (`ModelFormat.companions`) in a folder, and in the blob from which others fetch them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from types import GenericAlias

from solvent.client import Client
from solvent.errors import BlobFailed
from solvent.formats.model_format import ModelFormat
from solvent.runtime.codec import decode, encode
from solvent.runtime.errors import CodecError

MAX_COMPANION_BYTES = 128 * 1024 * 1024
"""The size limit of all of a model's companions together."""


def sha256_of(data: bytes) -> str:
    """Return the SHA-256 of a file's content, in hex."""
    return hashlib.sha256(data).hexdigest()


def read_companions(folder: Path) -> dict[str, bytes]:
    """Read every file below a folder, by its relative POSIX path. A missing folder has none."""
    paths = (path for path in sorted(folder.rglob("*")) if path.is_file() and not path.is_symlink())
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths}


def pack_companions(files: Mapping[str, bytes]) -> bytes:
    """Return the blob of some files. It holds no paths: a reader finds each file by its digest."""
    return encode(tuple(files[path] for path in sorted(files)))


def find_local_companions(model_format: ModelFormat, folders: Iterable[Path]) -> dict[str, bytes]:
    """Return those of a format's companions that one of the folders has unchanged."""
    files = dict[str, bytes]()
    for folder in folders:
        for path, digest in model_format.companions.items():
            source = folder / path
            if path not in files and source.is_file() and source.stat().st_size <= MAX_COMPANION_BYTES:
                data = source.read_bytes()
                if sha256_of(data) == digest:
                    files[path] = data
    return files


def upload_companions(client: Client, secret_key: bytes, model_format: ModelFormat, folder: Path) -> None:
    """Upload the blob that a format names, if ``folder`` has all of its files."""
    files = find_local_companions(model_format, [folder])
    if files and files.keys() == model_format.companions.keys():
        with suppress(BlobFailed):  # no worker needs it, so a full quota must not stop the training
            client.put_blob(pack_companions(files), secret_key)


def download_companions(client: Client, model_format: ModelFormat) -> dict[str, bytes]:
    """Return those of a format's companions that its blob has; none if no node has the blob, or it is malformed."""
    if not model_format.companions_blob:
        return {}
    # With the exact length as its type, a blob of millions of empty files is refused before they are allocated.
    kind = GenericAlias(tuple, (bytes,) * len(model_format.companions))
    try:
        blob = client.get_blob(bytes.fromhex(model_format.companions_blob), MAX_COMPANION_BYTES)
        contents: tuple[bytes, ...] = decode(blob, kind, MAX_COMPANION_BYTES)
    except (BlobFailed, CodecError):
        return {}
    by_digest = {sha256_of(data): data for data in contents}
    return {path: by_digest[digest] for path, digest in model_format.companions.items() if digest in by_digest}
