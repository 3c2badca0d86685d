"""The records that locate a proof's checkpoints: its manifest, and the listing of a partial state file."""

from __future__ import annotations

import re

from solvent.runtime.codec import U63, Hash, Record

MAX_MANIFEST_BYTES = 1024 * 1024
PARTIAL_PREFIX = "lean:"
"""In a manifest's ``url``, the prefix of the root of a second manifest, which lists partial checkpoints."""
METRICS_FRAGMENT = "#metrics="
"""At the end of a manifest's ``url``, the prefix of the root of the blob with the task's training metrics.

The chain names only the blob of the losses, whose readers accept nothing else in it.
"""
LISTING = "\u00a7elsewhere"
"""The tensor of a file that holds its listing. No program can have one of that name, which is not ASCII."""
MAX_LISTING_BYTES = 4 * 1024 * 1024
"""Enough for as many tensors as a program may read, with the longest names and shapes."""


class StoredState(Record):
    """One checkpoint of a manifest: after how many steps, the state's root, and the blob that holds it."""

    step: U63
    root: Hash
    blob: Hash
    size: U63


class Manifest(Record):
    """The locations of the checkpoints of one task's proof, in step order.

    The solver serves each under its `checkpoint_name` below ``url``, which is empty if all are in the blob store.
    """

    task: Hash
    states: tuple[StoredState, ...]
    url: str


def split_metrics_root(url: str) -> tuple[str, bytes | None]:
    """Return a manifest's ``url`` without its `METRICS_FRAGMENT`, and the root in that, if there is one."""
    address, fragment, root = url.rpartition(METRICS_FRAGMENT)
    return (address, bytes.fromhex(root)) if fragment and re.fullmatch("[0-9a-f]{64}", root) else (url, None)


class Elsewhere(Record):
    """An omitted tensor, at ``offset`` in a ``blob`` of ``size`` bytes, after decryption with ``key``, if any."""

    name: str
    dtype: str
    shape: tuple[U63, ...]
    root: Hash
    blob: Hash
    size: U63
    offset: U63
    key: bytes


class Listing(Record):
    """The tensors that a file omits."""

    tensors: tuple[Elsewhere, ...]
