"""A GRANDPA voter's own votes: it signs and records at most one for each stage of a round."""

from __future__ import annotations

from typing import Protocol

from solvent.chain.grandpa.effects import Broadcast, Effect, RecordVote
from solvent.chain.grandpa.memory import Place, place_of
from solvent.chain.grandpa.messages import Proposal, SignedProposal, proposal_message
from solvent.runtime.votes import SignedVote, Stage, Vote, vote_message


class Signer(Protocol):
    """An interface that signs for one session key without exposing its secret key."""

    @property
    def public(self) -> bytes:
        """The session key."""

    def sign(self, message: bytes) -> bytes:
        """Return the key's signature of ``message``."""


class Ballot:
    """The messages that one voter has signed in one authority set. Mutable."""

    def __init__(self, signer: Signer, set_id: int, genesis_hash: bytes) -> None:
        self.key = signer.public
        self._signer, self._set_id, self._genesis_hash = signer, set_id, genesis_hash
        self._signed: dict[Place, SignedVote | SignedProposal] = {}

    def remember(self, signed: SignedVote | SignedProposal) -> bool:
        """Record a message under this key as signed. Return False if its stage already has one."""
        place = place_of(signed)
        if place in self._signed:
            return False
        self._signed[place] = signed
        return True

    def has_signed(self, round_: int, stage: str) -> bool:
        """Return whether this key has signed in a stage, now or before a restart."""
        return (round_, stage) in self._signed

    def of_round(self, round_: int) -> list[SignedVote | SignedProposal]:
        """Return what was signed in a round, for rebroadcast."""
        return [signed for (number, _), signed in self._signed.items() if number == round_]

    def last_round(self) -> int:
        """Return the highest round in which anything was signed, 0 when nothing was."""
        return max((number for number, _ in self._signed), default=0)

    def forget_before(self, round_: int) -> None:
        """Drop rounds that this voter has left for good."""
        self._signed = {place: signed for place, signed in self._signed.items() if place[0] >= round_}

    def vote(self, stage: Stage, round_: int, target: bytes, number: int) -> tuple[SignedVote, list[Effect]]:
        """Sign a vote in a stage that has none yet. It is recorded before it is published."""
        assert not self.has_signed(round_, stage), f"a second {stage} in round {round_}"
        vote = Vote(stage, self._set_id, round_, target, number)
        signed = SignedVote(vote, self.key, self._signer.sign(vote_message(self._genesis_hash, vote)))
        return signed, self._publish(signed)

    def propose(self, round_: int, target: bytes, number: int) -> tuple[SignedProposal, list[Effect]]:
        """Sign the primary's proposal."""
        assert not self.has_signed(round_, "proposal"), f"a second proposal in round {round_}"
        proposal = Proposal(self._set_id, round_, target, number)
        signature = self._signer.sign(proposal_message(self._genesis_hash, proposal))
        signed = SignedProposal(proposal, self.key, signature)
        return signed, self._publish(signed)

    def _publish(self, signed: SignedVote | SignedProposal) -> list[Effect]:
        self.remember(signed)
        return [RecordVote(signed), Broadcast(signed)]
