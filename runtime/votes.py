"""GRANDPA votes, as voters sign them and as the offences pallet verifies them.

A voter signs at most one vote for each *stage* of a round: first a *prevote*, then a *precommit*. What it signs names
the genesis, the authority set, the round, the stage and the block, so no vote means anything elsewhere, and two
different ones for the same stage of a round prove by themselves that their signer equivocated.
"""

from __future__ import annotations

from typing import Literal

from solvent.runtime import crypto
from solvent.runtime.codec import U63, AccountId, Hash, Record, Signature, encode
from solvent.runtime.trees import hash_tagged

Stage = Literal["prevote", "precommit"]


class Vote(Record):
    """A prevote or precommit for a block and its ancestors, in one round of the authority set ``set_id``."""

    stage: Stage
    """Whether it is a prevote or a precommit."""
    set_id: U63
    """The voter's authority set."""
    round: U63
    """The GRANDPA round."""
    target_hash: Hash
    """The hash of the block voted for."""
    target_number: U63
    """That block's height."""


class SignedVote(Record):
    """A vote with its voter's signature."""

    vote: Vote
    """The signed prevote or precommit."""
    voter: AccountId
    """The voter's session key."""
    signature: Signature
    """That key's signature of `vote_message`."""


def vote_message(genesis_hash: bytes, vote: Vote) -> bytes:
    """Return the 32 bytes that a voter signs."""
    return hash_tagged(b"solvent:vote", encode((genesis_hash, vote)))


def sign_vote(seed: bytes, genesis_hash: bytes, vote: Vote) -> SignedVote:
    """Sign a vote with the seed of a session key. Whether it may be signed is for the caller to know."""
    return SignedVote(vote, crypto.public_key(seed), crypto.sign(seed, vote_message(genesis_hash, vote)))


def verify_vote(genesis_hash: bytes, signed: SignedVote) -> bool:
    """Return whether the signature is the voter's."""
    return crypto.verify(signed.voter, signed.signature, vote_message(genesis_hash, signed.vote))
