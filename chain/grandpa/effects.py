"""The effects of a GRANDPA voter: actions that its node performs in the order given.

`RecordGrounds` and `RecordVote` must be on the disk before any later effect leaves the node: a vote that was published
and then lost could be contradicted after a restart.

The grounds hold more than the voter's own votes:

- The prevotes behind a precommit raise the others' ghost to it.
- Without the late votes that lowered its estimate, the voter could have prevoted below everyone's lock, and nobody
  could precommit.
- The estimate is stored because the round may no longer look completable after pruning. An old one is never too low.
"""

from __future__ import annotations

from dataclasses import dataclass

from solvent.chain.grandpa.memory import Grounds
from solvent.chain.grandpa.messages import CatchUp, CatchUpRequest, Gossip, SignedProposal
from solvent.runtime.finality import Justification
from solvent.runtime.pallets.offences import VoteEquivocation
from solvent.runtime.votes import SignedVote


@dataclass(frozen=True, slots=True)
class RecordVote:
    """Write what this voter has just signed, with sync; give it back after a restart."""

    signed: SignedVote | SignedProposal


@dataclass(frozen=True, slots=True)
class RecordGrounds:
    """Write what the next vote of this voter rests on, with sync, in place of what was written before.

    Own votes recorded for rounds before ``grounds.completed.round`` may be deleted.
    """

    grounds: Grounds


@dataclass(frozen=True, slots=True)
class Broadcast:
    """Publish a message of this voter."""

    message: Gossip


@dataclass(frozen=True, slots=True)
class Relay:
    """Relay the message just received, which was valid and new."""

    message: Gossip


@dataclass(frozen=True, slots=True)
class Penalize:
    """Penalize the sender of the message just received, and do not relay it. No honest peer would send it."""

    reason: str


@dataclass(frozen=True, slots=True)
class Finalize:
    """The block and its ancestors are final. Store the justification when the block ends the authority set."""

    hash: bytes
    number: int
    justification: Justification


@dataclass(frozen=True, slots=True)
class RequestCatchUp:
    """Request a catch-up, from another peer each time."""

    request: CatchUpRequest


@dataclass(frozen=True, slots=True)
class SendCatchUp:
    """Send one round's votes to the peer that requested a catch-up. Rounds are sent in order."""

    catch_up: CatchUp


@dataclass(frozen=True, slots=True)
class NeedBlock:
    """Fetch a block that somebody voted for and this node lacks. It is repeated until the block arrives."""

    hash: bytes
    number: int


@dataclass(frozen=True, slots=True)
class ReportEquivocation:
    """Somebody voted twice in a stage: report it to the chain (`solvent.runtime.pallets.offences`)."""

    evidence: VoteEquivocation


@dataclass(frozen=True, slots=True)
class FinalityFault:
    """A valid justification conflicts with the finalized chain, so a third of the weight is Byzantine. The node must
    stop; only the operators can resolve this."""

    justification: Justification
    finalized: bytes


Effect = (
    RecordVote
    | RecordGrounds
    | Broadcast
    | Relay
    | Penalize
    | Finalize
    | RequestCatchUp
    | SendCatchUp
    | NeedBlock
    | ReportEquivocation
    | FinalityFault
)
