"""A GRANDPA voter's stored state: its signed votes and the votes they rest on.

See "What is stored" in `docs/design/finality.md`.
"""

from __future__ import annotations

from dataclasses import dataclass

from solvent.chain.grandpa.messages import CatchUp, SignedProposal
from solvent.runtime.codec import Hash, Record
from solvent.runtime.votes import SignedVote

Place = tuple[int, str]
"""A round, and ``proposal``, ``prevote`` or ``precommit``."""


class Grounds(Record):
    """All votes that this voter's own vote rested on, kept so that it can justify that vote to others.

    ``ghost`` and ``estimate`` are what ``completed``, the round before ``current``, said when they were used: votes for
    forks that finality left behind no longer count after a restart, and must not open a round again.
    """

    completed: CatchUp
    ghost: Hash
    estimate: Hash
    current: CatchUp


@dataclass(frozen=True, slots=True)
class Memory:
    """What a voter recorded before a restart: the last `Grounds`, and what it signed from its completed round on."""

    grounds: Grounds | None = None
    signed: tuple[SignedVote | SignedProposal, ...] = ()


def place_of(signed: SignedVote | SignedProposal) -> Place:
    """Return the stage of the round that a signed message belongs to."""
    if isinstance(signed, SignedProposal):
        return signed.proposal.round, "proposal"
    return signed.vote.round, signed.vote.stage
