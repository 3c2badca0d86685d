"""Hashes with which the guard notices changes within one process. They are never stored, and resist no adversary."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

checksum: Callable[[Any], int] = zlib.crc32
"""For comparing one tensor's bytes at two times."""
_make_hasher: Callable[[Any], Any] = partial(hashlib.blake2b, digest_size=16)
with suppress(ImportError):  # several times as fast; the `huggingface` extra has it, but Lightning needs no extra
    import xxhash

    checksum = xxhash.xxh3_64_intdigest
    _make_hasher = xxhash.xxh3_128


def hex_digest(data: bytes | memoryview) -> str:
    """Return 128 bits, which are enough to tell all the values of a step apart."""
    return str(_make_hasher(data).hexdigest())
