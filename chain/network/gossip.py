"""Gossip validation: checks on announced headers and extrinsics before they are relayed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from solvent.chain.consensus.slots import SlotClock, slot_of_header, verify_slot
from solvent.chain.importer import Importer
from solvent.chain.ledger import Ledger, StatePruned, UnknownBlock
from solvent.chain.network.messages import Announce, decode_message
from solvent.chain.pool import Pool, PoolError
from solvent.runtime.block import Extrinsic, decode_extrinsic, header_hash
from solvent.runtime.errors import InvalidBlock, InvalidExtrinsic
from solvent.runtime.pallets import randomness, system
from solvent.runtime.seals import validate_seal
from solvent.runtime.state import State

Verdict = Literal["accept", "ignore", "reject"]
NEVER_VALID = ("malformed", "unknown_call", "inherent")
"""Reasons for which an extrinsic can be valid on no fork, so that relaying it was a fault."""
MAX_UNSIGNED = 4
"""Signatures of one batch that may prove wrong before the rest is left alone."""


def judge_announcement(
    ledger: Ledger, importer: Importer, clock: SlotClock, data: bytes, now: float
) -> tuple[Verdict, tuple[bytes, int] | None]:
    """Return the verdict on an announced header, and (hash, number) of a block to fetch. Raises `MalformedMessage`.

    It is relayed only once it is fully verified, which needs its parent's state.
    """
    header = decode_message(Announce, data).header
    hash_ = header_hash(header)
    if importer.is_bad(hash_):
        return "ignore", None  # its header may be valid, and its bearer not know the body yet
    if importer.is_bad(header.parent):
        return "reject", None
    if header.number <= ledger.finalized_number:
        return "ignore", None
    try:
        validate_seal(header, ledger.genesis_hash, ledger.verify)
        slot = slot_of_header(header)
        if clock.judge(slot, now) == "too early":
            return "ignore", None
        parent = ledger.header(header.parent)
        if parent is None:
            return "ignore", (hash_, header.number)
        state = State(ledger.state_at(header.parent))
        verify_slot(header, parent, randomness.epoch_at(state, slot), system.parameters(state).consensus)
    except InvalidBlock:
        return "reject", None
    except (UnknownBlock, StatePruned):
        return "ignore", None
    return "accept", (hash_, header.number)


def take_extrinsics(ledger: Ledger, pool: Pool, items: Sequence[bytes], now: float) -> Verdict:
    """Submit a peer's extrinsics to the pool. Return "accept", to relay them, if one was new and valid."""
    verdict: Verdict = "ignore"
    unsigned = 0
    for raw in items:
        try:
            pool.submit(raw, ledger.head_number, now)
            verdict = "accept"
        except PoolError:
            continue
        except InvalidExtrinsic as error:
            is_wrong = error.code == "bad_signature"
            if error.code in NEVER_VALID or (is_wrong and _is_signed_for_ever(raw)):
                return "reject"
            unsigned += is_wrong
            if unsigned == MAX_UNSIGNED:
                break
    return verdict


def _is_signed_for_ever(raw: bytes) -> bool:
    """Return whether an extrinsic is immortal, so that its signature means the same on every fork and height.

    A mortal one covers the hash of its era's birth block. It may be invalid here but valid on another fork, or for a
    peer whose head is across the era's end. Penalizing its sender would make honest nodes ban each other.
    """
    item = decode_extrinsic(raw)
    return isinstance(item, Extrinsic) and item.era.period == 0
