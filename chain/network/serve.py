"""Handlers for peers' requests for chain data. Each response is bounded in item count and bytes."""

from __future__ import annotations

from typing import Protocol

from solvent.chain.grandpa.messages import CatchUpRequest
from solvent.chain.ledger import Ledger, StatePruned, UnknownBlock
from solvent.chain.network.messages import (
    BLOCK_RANGE,
    CATCH_UP,
    FINALITY,
    MAX_RANGE,
    MAX_RESPONSE_BYTES,
    MAX_WARP_STEPS,
    STATE,
    WARP,
    BlockData,
    BlockRequest,
    BlockResponse,
    FinalityRequest,
    FinalityResponse,
    FromHash,
    StateEntry,
    StateRequest,
    StateResponse,
    Status,
    WarpRequest,
    WarpResponse,
    WarpStep,
    decode_message,
    encode_message,
)
from solvent.chain.storage.db import DatabaseCorrupt
from solvent.chain.storage.store import changes_authorities
from solvent.runtime.block import Header
from solvent.runtime.codec import Record, encode
from solvent.runtime.merkle_range import leaves_between, prove_range

MAX_SCANNED = 1024
"""Justifications that one warp request makes this node look at."""
ENTRY_OVERHEAD = 32
"""Bytes that the encoding of an item of an answer adds at most."""
STATE_PROOF_BYTES = 64 * 1024
"""Room for the proof of an answer with entries of a state."""


def build_status(ledger: Ledger) -> Status:
    """Build this node's status message."""
    oldest = ledger.store.oldest_block()
    if oldest > 1 and ledger.store.block_window is not None:
        oldest = min(oldest + MAX_RANGE, ledger.finalized_number + 1)  # those below may be gone when they are asked for
    return Status(
        ledger.genesis_hash, ledger.head, ledger.head_number, ledger.finalized, ledger.finalized_number, oldest
    )


class CatchUpProvider(Protocol):
    """An interface that answers a peer's request for the votes of a round."""

    def on_catch_up_request(self, request: CatchUpRequest) -> bytes:
        """Return the answer, empty when there is none."""


def answer(ledger: Ledger, voter: CatchUpProvider, protocol: str, data: bytes) -> bytes | None:
    """Return the answer to a request of any protocol but status; None refuses it. Raises `MalformedMessage`."""
    response: Record | None = None
    if protocol == BLOCK_RANGE:
        response = answer_blocks(ledger, decode_message(BlockRequest, data))
    elif protocol == FINALITY:
        response = answer_finality(ledger, decode_message(FinalityRequest, data))
    elif protocol == WARP:
        response = answer_warp(ledger, decode_message(WarpRequest, data))
    elif protocol == STATE:
        response = answer_state(ledger, decode_message(StateRequest, data))
    elif protocol == CATCH_UP:
        return voter.on_catch_up_request(decode_message(CatchUpRequest, data))
    return None if response is None else encode_message(response)


def answer_blocks(ledger: Ledger, request: BlockRequest) -> BlockResponse:
    """Return the requested blocks that are known and fit, in ascending order."""
    hashes = _descending(ledger, request) if isinstance(request.start, FromHash) else _ascending(ledger, request)
    chosen: list[BlockData] = []
    room = MAX_RESPONSE_BYTES - ENTRY_OVERHEAD
    for hash_ in hashes:
        block = ledger.block(hash_)
        if block is None:
            break
        data = BlockData(block, _justification_of(ledger, hash_, block.header.number))
        room -= len(encode(data)) + ENTRY_OVERHEAD
        if room < 0 and chosen:
            break
        chosen.append(data)
    if isinstance(request.start, FromHash):
        chosen.reverse()
    return BlockResponse(tuple(chosen))


def _ascending(ledger: Ledger, request: BlockRequest) -> list[bytes]:
    assert not isinstance(request.start, FromHash)
    first, last = request.start.number, min(request.start.number + request.count - 1, ledger.head_number)
    hashes: list[bytes] = []
    for number in range(first, last + 1):
        hash_ = ledger.hash_at(number)
        if hash_ is None or number == 0:
            break
        hashes.append(hash_)
    return hashes


def _descending(ledger: Ledger, request: BlockRequest) -> list[bytes]:
    assert isinstance(request.start, FromHash)
    hashes: list[bytes] = []
    hash_ = request.start.hash
    while len(hashes) < request.count:
        header = ledger.header(hash_)
        if header is None or header.number == 0:
            break
        hashes.append(hash_)
        hash_ = header.parent
    return hashes


def _justification_of(ledger: Ledger, hash_: bytes, number: int) -> bytes:
    if number > ledger.finalized_number or ledger.store.hash_at(number) != hash_:
        return b""
    return ledger.store.justification(number) or b""


def answer_finality(ledger: Ledger, request: FinalityRequest) -> FinalityResponse:
    """Return the first kept justification at that height or above."""
    justification = ledger.store.next_justification(request.number)
    return FinalityResponse(justification[1] if justification else b"")


def answer_warp(ledger: Ledger, request: WarpRequest) -> WarpResponse:
    """Return the authority set changes after a height with their justifications, then the last justification."""
    if request.number < ledger.store.proofs_from():
        return WarpResponse((), complete=True)  # a proof with a hole would get this node banned
    steps: list[WarpStep] = []
    number, room = request.number + 1, MAX_RESPONSE_BYTES - ENTRY_OVERHEAD
    latest: tuple[WarpStep, ...] = ()
    for _ in range(MAX_SCANNED):
        justification = ledger.store.next_justification(number)
        header = _final_header(ledger, justification[0]) if justification else None
        if justification is None or header is None:
            return WarpResponse((*steps, *latest), complete=True)
        step = WarpStep(header, justification[1])
        room -= len(encode(step)) + ENTRY_OVERHEAD
        if len(steps) == MAX_WARP_STEPS - 1 or (room < 0 and steps):
            break
        latest = () if changes_authorities(header) else (step,)
        if latest:
            room += len(encode(step)) + ENTRY_OVERHEAD
        else:
            steps.append(step)
        number = justification[0] + 1
    return WarpResponse((*steps, *latest), complete=False)


def _final_header(ledger: Ledger, number: int) -> Header | None:
    hash_ = ledger.store.hash_at(number)
    return ledger.header(hash_) if hash_ else None


def answer_state(ledger: Ledger, request: StateRequest) -> StateResponse | None:
    """Return a state's entries by place; None if this node lacks that state, or the range is invalid."""
    first, last = int.from_bytes(request.first, "big"), int.from_bytes(request.last, "big")
    header = ledger.header(request.block)
    if first > last or header is None or header.number > ledger.finalized_number:
        return None
    try:
        state = ledger.state_at(request.block)
    except (UnknownBlock, StatePruned):
        return None
    entries: list[StateEntry] = []
    room = MAX_RESPONSE_BYTES - STATE_PROOF_BYTES
    end = complete = None
    for place, _ in leaves_between(state.get_node, first, last):
        key = ledger.store.columns.key_at(place.to_bytes(32, "big"))
        value = None if key is None else state.get(key)
        if key is None or value is None:
            raise DatabaseCorrupt(f"the state of block {header.number} has a leaf without an entry; sync again")
        room -= len(key) + len(value) + ENTRY_OVERHEAD
        if len(entries) == request.count or (room < 0 and entries):
            complete = False
            break
        entries.append(StateEntry(key, value))
        end = place
    if complete is None or end is None:
        complete, end = True, last
    proof = prove_range(state.get_node, first, end)
    return StateResponse(tuple(entries), proof.items, complete)
