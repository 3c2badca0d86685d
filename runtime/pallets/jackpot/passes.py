"""Disputes about a verifier's pass of a segment.

A solver can lose a dispute about a true segment on purpose, so its loss proves nothing about the verifiers that passed
it. A challenger of the solver may therefore also dispute each pass, and the verifier defends the segment itself. This
is a dispute of kind ``witness`` about the segment's end, and it is punished like a false report.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, AccountId, Hash, Record
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason, Verdict
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, proofs, tasks
from solvent.runtime.pallets.disputes.opening import weigh_segment
from solvent.runtime.pallets.jackpot.storage import PALLET, AlreadyCommitted, NotChallengeable
from solvent.runtime.pallets.proofs.reporting import on_contest_ended, on_report_contested, on_verifier_lost
from solvent.runtime.pallets.proofs.storage import CONTESTED, PASSED
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

END = 1
"""The `Dispute.part` that marks a dispute about a pass. One about a leaf of a witness has 0."""


class ContestPass(Record):
    """Dispute a verifier's pass of a segment about which this account has an open dispute with the solver."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    segment: U32
    """The segment that the verifier must defend."""


def _disputes_solver(state: State, origin: bytes, args: ContestPass) -> bool:
    """Return whether the sender has an open dispute with the solver about this segment."""
    return proofs.DISPUTES.contains(
        state, proofs.DisputeKey(task=args.task, segment=args.segment, challenger=origin, is_demand=False)
    )


def _weigh(state: State, args: ContestPass) -> int:
    return weigh_segment(state, args.task, args.segment)


@PALLET.call(weight=CALLS["jackpot.contest_pass"], operational=_disputes_solver, load=_weigh)
def contest_pass(ctx: Context, origin: AccountId, args: ContestPass) -> None:
    """Open a dispute, with its own bond, in which the verifier must defend a segment that it passed."""
    task, proof, board = proofs.require_board(ctx.state, args.task)
    is_exact = task.spec.mode == tasks.EXACT or args.segment == 0
    if not is_exact or not _disputes_solver(ctx.state, origin, args):
        raise NotChallengeable(f"dispute the solver's exact claim about segment {args.segment} first")
    index = proofs.find_audit(board, args.verifier)
    if index is None or board.audits[index].status != PASSED or args.segment not in board.audits[index].segments:
        raise NotChallengeable(f"{args.verifier.hex()} has not passed segment {args.segment}")
    key = (args.task, args.verifier, origin)
    if CONTESTED.contains(ctx.state, key):
        raise AlreadyCommitted(f"this account already disputes the pass of {args.verifier.hex()}")
    claim = tasks.claim_of(task.spec, proof.checkpoints, args.segment)
    number = disputes.start(ctx, args.task, disputes.WITNESS, args.segment, claim, origin, args.verifier, part=END)
    CONTESTED.put(ctx.state, key, number)
    on_report_contested(ctx, args.task)


def on_pass_decided(ctx: Context, dispute: disputes.Dispute, verdict: Verdict) -> None:
    """End a dispute about a pass. A verifier that lost is slashed when all disputes about the proof have ended."""
    CONTESTED.delete(ctx.state, (dispute.task, dispute.defender, dispute.challenger))
    if verdict.winner is Party.CHALLENGER:
        by_silence = verdict.reason is Reason.SILENCE
        on_verifier_lost(ctx, dispute.task, dispute.defender, dispute.segment, dispute.challenger, by_silence)
    on_contest_ended(ctx, dispute.task)
