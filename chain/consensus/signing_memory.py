"""Slashing protection: export and import of a validator's signing history, to move a key to another machine.

The history is the last authored slot, the votes in the latest authority sets, and the votes that they rest on. With it,
a key never equivocates, even without blocks and state. The file contains no secret. Like Ethereum's interchange format
(EIP-3076), it is imported only for its own chain, and never weakens the history that is already stored.
"""

from __future__ import annotations

from typing import Any

from solvent.chain.consensus.slot_author import AUTHORED
from solvent.chain.consensus.vote_memory import GROUNDS, VOTE, Signed, VoteMemory, signed_in
from solvent.chain.grandpa.memory import Grounds, place_of
from solvent.chain.grandpa.messages import SignedProposal, proposal_message
from solvent.chain.storage.db import Batch, Database
from solvent.runtime import crypto
from solvent.runtime.codec import U63, decode, encode
from solvent.runtime.crypto import from_ss58, to_ss58
from solvent.runtime.errors import CodecError, SolventError
from solvent.runtime.votes import SignedVote, vote_message

FORMAT = "solvent signing memory 1"


class MemoryRefused(SolventError):
    """The file is not a signing history, is for another chain, or conflicts with what this validator has signed."""


def signing_memory(database: Database) -> Batch:
    """Return a validator's signing history as a batch for an empty database; it is empty if nothing was signed."""
    batch: Batch = {key: value for kind in (VOTE, GROUNDS) for key, value in database.range(kind)}
    last_slot = database.get(AUTHORED)
    return batch if last_slot is None else {**batch, AUTHORED: last_slot}


def export_memory(database: Database, genesis_hash: bytes) -> dict[str, Any]:
    """Return a validator's signing history as JSON."""
    last_slot = database.get(AUTHORED)
    return {
        "format": FORMAT,
        "genesis": "0x" + genesis_hash.hex(),
        "lastSlot": None if last_slot is None else decode(last_slot, U63),
        "signed": ["0x" + encode(signed).hex() for _, signed in signed_in(database)],
        "grounds": [{"key": to_ss58(key[9:41]), "votes": "0x" + value.hex()} for key, value in database.range(GROUNDS)],
    }


def import_memory(
    database: Database, document: Any, genesis_hash: bytes, verify: crypto.Verify = crypto.verify
) -> tuple[Batch, set[bytes]]:
    """Return the batch that merges a signing history into the database, and the keys that it covers. Raises
    `MemoryRefused`."""
    try:
        if document.get("format") != FORMAT:
            raise MemoryRefused(
                "this file was not written by solvent validator export-signing-history, or its format is from another "
                "release"
            )
        if document["genesis"] != "0x" + genesis_hash.hex():
            raise MemoryRefused(
                f"the file is for the chain with genesis {document['genesis']}, not 0x{genesis_hash.hex()}"
            )
        last_slot = -1 if document["lastSlot"] is None else int(document["lastSlot"])
        signed: list[Signed] = [decode(_bytes(text), SignedVote | SignedProposal) for text in document["signed"]]
        grounds: list[tuple[bytes, Grounds]] = [
            (from_ss58(item["key"]), decode(_bytes(item["votes"]), Grounds)) for item in document["grounds"]
        ]
    except (KeyError, TypeError, ValueError, AttributeError, CodecError, crypto.KeyFormatError) as error:
        raise MemoryRefused(f"the file is damaged: {error}") from None
    batch: Batch = {}
    for item in signed:
        if not verify(item.voter, item.signature, _message(item, genesis_hash)):
            raise MemoryRefused(f"a signature by {to_ss58(item.voter)} is invalid: the file is damaged")
        batch |= _merge(database, item)
    for key, rested_on in grounds:
        memory = VoteMemory(database, rested_on.current.set_id, key)
        known = memory.recall().grounds
        if known is None or known.current.round < rested_on.current.round:
            batch |= memory.record_grounds(rested_on)
    stored = database.get(AUTHORED)
    if last_slot > (-1 if stored is None else decode(stored, U63)):
        batch[AUTHORED] = encode(last_slot)
    return batch, {item.voter for item in signed}


def _merge(database: Database, signed: Signed) -> Batch:
    set_id = (signed.vote if isinstance(signed, SignedVote) else signed.proposal).set_id
    memory = VoteMemory(database, set_id, signed.voter)
    for known in memory.recall().signed:
        if place_of(known) == place_of(signed) and known != signed:
            where = "round {}, {}".format(*place_of(signed))
            raise MemoryRefused(
                f"{to_ss58(signed.voter)} signed a conflicting message on this node in set {set_id}, {where}; the key "
                "has already equivocated, so use a new session key"
            )
    return memory.record(signed)


def _message(signed: Signed, genesis_hash: bytes) -> bytes:
    if isinstance(signed, SignedVote):
        return vote_message(genesis_hash, signed.vote)
    return proposal_message(genesis_hash, signed.proposal)


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))
