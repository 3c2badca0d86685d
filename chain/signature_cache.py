"""A cache of verified extrinsic signatures, so that a node verifies each one only once.

A signature covers the call, its signer, nonce, era and tip, which are all in the extrinsic's bytes; the genesis and the
runtime version, which are this node's; and the hash of the era's birth block, which may differ between forks. So what
is remembered under the hash of the bytes is that hash: on a fork where the era was born elsewhere, nothing is known.
"""

from __future__ import annotations

from cachetools import FIFOCache

from solvent.runtime.block import Era, Extrinsic, decode_extrinsic, extrinsic_hash
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.state import State
from solvent.runtime.validity import birth_hash

MAX_REMEMBERED = 16_384
"""Twice what a pool holds; about five megabytes."""


class VerifiedSignatures:
    """A bounded cache of verified signatures that evicts the oldest first. Mutable."""

    def __init__(self, limit: int = MAX_REMEMBERED) -> None:
        self._known: FIFOCache[bytes, tuple[Era, bytes]] = FIFOCache(limit)

    def __len__(self) -> int:
        return len(self._known)

    def remember(self, raw: bytes, state: State, number: int, parent_hash: bytes) -> None:
        """Record that the signature of these bytes is valid in block ``number``, on the parent with this state."""
        item = decode_extrinsic(raw)
        if not isinstance(item, Extrinsic):
            return
        self._known[extrinsic_hash(raw)] = (item.era, birth_hash(state, number, parent_hash, item.era))

    def knows(self, raw: bytes, state: State, number: int, parent_hash: bytes) -> bool:
        """Return whether the same bytes were verified against the same birth block."""
        known = self._known.get(extrinsic_hash(raw))
        if known is None:
            return False
        era, hash_ = known
        try:
            return birth_hash(state, number, parent_hash, era) == hash_
        except InvalidExtrinsic:
            return False
