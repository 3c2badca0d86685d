"""Stateless verification of a header's seal, the author's signature."""

from __future__ import annotations

from solvent.runtime import crypto
from solvent.runtime.block import Header, Seal, seal_message, slot_of
from solvent.runtime.crypto import Verify, to_ss58
from solvent.runtime.errors import InvalidBlock


def validate_seal(header: Header, genesis_hash: bytes, verify: Verify = crypto.verify) -> None:
    """Raise `InvalidBlock` unless the digest's last item, and only that, is the author's signature."""
    author = slot_of(header.digest).author
    seal = header.digest[-1]
    if not isinstance(seal, Seal) or sum(1 for item in header.digest if isinstance(item, Seal)) != 1:
        raise InvalidBlock(f"the digest of block {header.number} must end with exactly one seal")
    if not verify(author, seal.signature, seal_message(header, genesis_hash)):
        raise InvalidBlock(f"the seal of block {header.number} is not a signature of {to_ss58(author)}")
