"""Offline verification that a certificate's proof block is final, starting from the chain's genesis header."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.certificates.evidence import Evidence, InvalidCertificate, require, show_hash, verify_entries
from solvent.finality.known_keys import has_known_keys
from solvent.finality.steps import changes_validators, is_skip, verify_step
from solvent.runtime.block import Header, header_hash, slot_of
from solvent.runtime.errors import SolventError
from solvent.runtime.finality import TrustedSet
from solvent.runtime.known_answers import validate_library
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import session, system, timestamp
from solvent.runtime.parameters import DEV
from solvent.runtime.seals import validate_seal
from solvent.runtime.state import State

FOUNDER_KEYS = (system.PARAMETERS.key, system.AUTHORITIES.key, session.MEMBERS.key, session.SESSIONS.key(0))
"""The keys of the genesis state that a certificate proves."""
CHAIN_KEYS = (system.PARAMETERS.key, system.CHAIN_ID.key, system.GENESIS_HASH.key, timestamp.NOW.key)
"""The keys of the proof block's state that it proves, besides those of its tasks."""


@dataclass(frozen=True)
class Chain:
    """A chain and its proof block.

    :ivar time: The proof block's timestamp, in seconds since 1970.
    :ivar validators: The size of the validator set after the proof block; 0 on a single-author chain.
    :ivar slashable: For how many seconds after a block its validators can still be slashed, even if it ends its era.
    :ivar anchors: The blocks from which the evidence leads to the proof block: their times, by hash. The time of the
        genesis block is the latest that is possible.
    :ivar last_change: The number and the hash of the block that named those validators, which may be the genesis.
    :ivar has_known_keys: Whether a founding validator's key is publicly known, as on a test network.
    :ivar has_skips: Whether the evidence skips validator sets, which needs a later type of statement.
    :ivar markets: The market's parameters in the genesis and in the proof block.
    """

    id: str
    genesis: bytes
    block: bytes
    number: int
    time: int
    validators: int
    is_development: bool
    slashable: float
    anchors: dict[bytes, float]
    last_change: tuple[int, bytes] = (0, b"")
    has_known_keys: bool = False
    has_skips: bool = False
    slot_seconds: float = 0.0
    markets: tuple[MarketParameters, ...] = (DEV.market,)


def verify_chain(evidence: Evidence) -> tuple[Chain, State]:
    """Verify the finality and storage proofs, and return the chain and its proven state. Raises `SolventError`.

    This shows only that the evidence is consistent. The caller must trust one of `Chain.anchors`.
    """
    validate_library()
    require(evidence.genesis.number == 0 and evidence.blocks, "the certificate lacks the genesis or the proof block")
    genesis, head = header_hash(evidence.genesis), evidence.blocks[-1].header
    first = verify_entries(evidence.genesis, [evidence.founders])
    try:
        validators = _verify_seal(evidence, first) if system.has_one_author(first) else _verify_votes(evidence, first)
    except SolventError as error:
        raise InvalidCertificate(f"the finality proof is invalid on chain {show_hash(genesis)}: {error}") from None
    state = verify_entries(head, evidence.entries)
    require(system.GENESIS_HASH.get(state) == genesis, f"block {head.number} belongs to another chain")
    # Former validators could state any slot length or unbonding period in their own block, but not in the genesis.
    slot = system.parameters(first).block.slot_milliseconds / 1000
    changes = [evidence.genesis, *(block.header for block in evidence.blocks if changes_validators(block.header))]
    chain = Chain(
        id=system.CHAIN_ID.get(state),
        genesis=genesis,
        block=header_hash(head),
        number=head.number,
        time=timestamp.NOW.get(state) // 1000,
        validators=validators,
        is_development=not validators or system.parameters(first).preset == DEV.preset,
        slashable=min(map(_count_slashable_slots, (first, state))) * slot,
        anchors=_date_blocks(genesis, [block.header for block in evidence.blocks], slot),
        last_change=(changes[-1].number, header_hash(changes[-1])),
        has_known_keys=has_known_keys(first),
        has_skips=any(is_skip(block.justification) for block in evidence.blocks),
        slot_seconds=slot,
        markets=(system.parameters(first).market, system.parameters(state).market),
    )
    return chain, state


def _count_slashable_slots(state: State) -> int:
    """Return the period of `solvent.chain.sync.warp.slashable_seconds`, which the SDK may not import, in slots."""
    consensus = system.parameters(state).consensus
    era_slots = consensus.epoch_slots * consensus.era_sessions
    return max(session.punishable_slots(state) - era_slots, era_slots)


def _date_blocks(genesis: bytes, headers: list[Header], slot: float) -> dict[bytes, float]:
    latest_start = (slot_of(headers[0].digest).slot - headers[0].number) * slot
    return {genesis: latest_start} | {header_hash(header): slot_of(header.digest).slot * slot for header in headers}


def _verify_seal(evidence: Evidence, first: State) -> int:
    block = evidence.blocks[-1]
    require(len(evidence.blocks) == 1 and not block.justification, "a single-author chain has no finality votes")
    validate_seal(block.header, header_hash(evidence.genesis))
    author = slot_of(block.header.digest).author
    require(author in system.AUTHORITIES.get(first), f"block {block.header.number} is not signed by the chain's author")
    return 0


def _verify_votes(evidence: Evidence, first: State) -> int:
    genesis, founding = header_hash(evidence.genesis), session.SESSIONS.get(first, 0)
    if founding is None:
        raise InvalidCertificate("the genesis state has no validator set")
    trusted = TrustedSet(0, genesis, founding.set_id, session.authorities_of(session.MEMBERS.get(first)))
    for header in (block.header for block in evidence.blocks[:-1]):
        # Any other block names no validators: a forger's own could "finalize" a real checkpoint, and then anything.
        is_change = changes_validators(header)
        require(is_change, f"block {header.number} is neither the proof block nor a validator set change")
    for block in evidence.blocks:
        trusted = verify_step(trusted, block.header, block.justification, genesis)
    return len(trusted.authorities)
