"""The message that an account signs to upload a blob to a node."""

from __future__ import annotations

from solvent.runtime.codec import encode
from solvent.runtime.trees import hash_tagged


def upload_message(genesis_hash: bytes, root: bytes, size: int) -> bytes:
    """Return the 32 bytes to sign. They name the chain and the blob, so a leaked signature can upload nothing else."""
    return hash_tagged(b"solvent:upload", encode((genesis_hash, root, size)))
