"""Reading which blobs a proof consists of. The chain names only its manifest, which an untrusted solver wrote."""

from __future__ import annotations

import json
import re
from contextlib import aclosing

from solvent.formats.state_files import (
    LISTING,
    MAX_LISTING_BYTES,
    MAX_MANIFEST_BYTES,
    PARTIAL_PREFIX,
    Listing,
    Manifest,
)
from solvent.node.blobs.store import BlobStore
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError

LENGTH_BYTES = 8
"""A safetensors file starts with the length of its header."""
MAX_HEADER_BYTES = 4 * 1024 * 1024
"""Enough for as many tensors as a program may read, with the longest names and shapes."""


async def read_manifests(store: BlobStore, root: bytes) -> dict[bytes, Manifest]:
    """Return a manifest, and the one of partial checkpoints if it names one, by their roots.

    The result is empty if either is missing, encrypted or malformed. Raises as `BlobStore.pieces`.
    """
    try:
        manifests = {root: await _read_manifest(store, root)}
        named = re.fullmatch(f"{PARTIAL_PREFIX}([0-9a-f]{{64}})", manifests[root].url)
        if named:
            partial_root = bytes.fromhex(named[1])
            manifests[partial_root] = await _read_manifest(store, partial_root)
    except CodecError:
        return {}
    return manifests if all(manifest.states for manifest in manifests.values()) else {}


async def read_omitted(store: BlobStore, root: bytes) -> set[bytes]:
    """Return the blobs of the frozen tensors that a state file omits. Raises as `BlobStore.pieces`."""
    header_bytes = int.from_bytes(await _read(store, root, 0, LENGTH_BYTES), "little")
    header = await _read(store, root, LENGTH_BYTES, min(header_bytes, MAX_HEADER_BYTES))
    try:
        start, end = map(int, json.loads(header)[LISTING]["data_offsets"])
        content = await _read(store, root, LENGTH_BYTES + header_bytes + start, min(end - start, MAX_LISTING_BYTES))
        listing: Listing = decode(content, Listing, MAX_LISTING_BYTES)
    except (ValueError, LookupError, TypeError, OverflowError, RecursionError, CodecError):
        return set()  # it omits nothing, or is no state file
    return {tensor.blob for tensor in listing.tensors}


async def _read_manifest(store: BlobStore, root: bytes) -> Manifest:
    manifest: Manifest = decode(await _read(store, root, 0, MAX_MANIFEST_BYTES), Manifest, MAX_MANIFEST_BYTES)
    return manifest


async def _read(store: BlobStore, root: bytes, start: int, length: int) -> bytes:
    """Return as much of a range as the store has."""
    end = min(start + length, store.size(root) or 0)
    if not 0 <= start < end:
        return b""
    async with aclosing(store.pieces(root, start, end)) as pieces:
        return b"".join([piece async for piece in pieces])
