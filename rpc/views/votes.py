"""Views of referenda, proposals, motions and treasury payments."""

from __future__ import annotations

from solvent.rpc.answers.governance import (
    MotionJson,
    ProposalJson,
    ReferendumJson,
    TreasuryPaymentJson,
)
from solvent.rpc.views.decisions import render_decision, render_pay
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, council, democracy, payments
from solvent.runtime.pallets.council import Motion, PutToVote
from solvent.runtime.pallets.democracy import Proposal, Referendum
from solvent.runtime.pallets.payments import Payment, Request
from solvent.runtime.parameters import PARTS
from solvent.runtime.state import State


def render_proposal(state: State, number: int, proposal: Proposal) -> ProposalJson:
    return {
        "number": number,
        "decision": render_decision(state, proposal.decision),
        "deposit": str(proposal.deposit),
        "total": str(democracy.total_deposit(proposal)),
        "backers": [to_ss58(account) for account in proposal.backers],
    }


def is_open(referendum: Referendum) -> bool:
    """Return whether its result may still take effect."""
    return referendum.status in (democracy.ReferendumStatus.VOTING, democracy.ReferendumStatus.PASSED)


def electorate_of(state: State, referendum: Referendum) -> int:
    """Return the total issuance at the end of the vote, or at present."""
    return referendum.electorate or balances.ISSUANCE.get(state)


def is_winning(state: State, number: int, referendum: Referendum) -> bool:
    """Return whether the vote was carried, or would be if it ended now."""
    if referendum.status != democracy.ReferendumStatus.VOTING:
        return referendum.status in democracy.CARRIED
    return democracy.is_passing(state, number, referendum)


def render_referendum(state: State, number: int, referendum: Referendum) -> ReferendumJson:
    ayes, nays = democracy.count(referendum.ayes), democracy.count(referendum.nays)
    turnout, electorate = sum(referendum.ayes) + sum(referendum.nays), electorate_of(state, referendum)
    return {
        "number": number,
        "decision": render_decision(state, referendum.decision, is_open(referendum)),
        "status": referendum.status,
        "threshold": referendum.threshold,  # type: ignore[typeddict-item]
        "origin": referendum.origin,  # type: ignore[typeddict-item]
        "begun": str(referendum.begun),
        "end": str(referendum.end),
        "effective": str(referendum.end + referendum.delay),
        "lockBlocks": [str(periods * referendum.period) for periods in democracy.PERIODS],
        "ayes": str(ayes // 10),
        "nays": str(nays // 10),
        "turnout": str(turnout),
        "electorate": str(electorate),
        "share": PARTS * ayes // (ayes + nays) if ayes + nays else 0,
        "needed": democracy.needed_share(referendum.threshold, turnout, electorate),
        "support": str(sum(referendum.ayes)),
        "quorum": str(democracy.quorum_of(state, number, electorate)),
        "carried": is_winning(state, number, referendum),
    }


def render_motion(state: State, number: int, motion: Motion) -> MotionJson:
    action = motion.action
    return {
        "number": number,
        "action": type(action).__name__,  # type: ignore[typeddict-item]
        "decision": render_decision(state, action.decision) if isinstance(action, PutToVote) else None,
        "urgent": isinstance(action, PutToVote) and action.urgent,
        "request": None if isinstance(action, PutToVote) else action.request,
        "mover": to_ss58(motion.mover),
        "ayes": [to_ss58(account) for account in motion.ayes],
        "nays": [to_ss58(account) for account in motion.nays],
        "needed": council.needed_ayes(action, council.SEATS.get(state)),
        "end": str(motion.end),
    }


def render_request(number: int, request: Request) -> TreasuryPaymentJson:
    return {
        "number": number,
        "status": "asked",
        "pay": render_pay(request.payment),
        "asker": to_ss58(request.asker),
        "bond": str(request.bond),
        "since": str(request.asked),
        "paid": "0",
        "lapsed": "0",
    }


def render_payment(number: int, payment: Payment) -> TreasuryPaymentJson:
    is_over = payment.paid + payment.lapsed == payments.total(payment.payment)
    return {
        "number": number,
        "status": ("lapsed" if payment.lapsed else "paid") if is_over else "owed",
        "pay": render_pay(payment.payment),
        "asker": None,
        "bond": "0",
        "since": str(payment.approved),
        "paid": str(payment.paid),
        "lapsed": str(payment.lapsed),
    }
