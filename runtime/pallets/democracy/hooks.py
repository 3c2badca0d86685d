"""Hooks of the democracy pallet: launch proposals, close referenda, and enact their decisions."""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, governance, system
from solvent.runtime.pallets.democracy.effects import enact
from solvent.runtime.pallets.democracy.referenda import begin_referendum, end_referendum, is_passing
from solvent.runtime.pallets.democracy.storage import (
    DUES,
    ENACTED,
    FAILED,
    MAXIMUM_REFERENDA,
    NEXT_LAUNCH,
    PALLET,
    PASSED,
    PROPOSALS,
    REFERENDA,
    REJECTED,
    RUNNING,
    VOTING,
    WAITING,
    Due,
    EnactmentFailed,
    Proposal,
    ProposalEnded,
    Referendum,
    ReferendumEnacted,
    ReferendumEnded,
)
from solvent.runtime.pallets.democracy.threshold import APPROVE
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

DUES_PER_BLOCK = 8


def total_deposit(proposal: Proposal) -> int:
    """Return the sum of a proposal's deposits."""
    return proposal.deposit * len(proposal.backers)


def ranked_proposals(state: State) -> list[tuple[int, Proposal]]:
    """Return the queued proposals, best-backed first, and then oldest first."""
    stored = ((number, PROPOSALS.get(state, number)) for number in WAITING.get(state))
    waiting = [(number, proposal) for number, proposal in stored if proposal is not None]
    return sorted(waiting, key=lambda item: (-total_deposit(item[1]), item[0]))


def proposal_reason(number: int) -> bytes:
    """Return the reason under which a proposal's deposits are held."""
    return b"proposal:" + number.to_bytes(8, "big")


def end_proposal(ctx: Context, number: int, proposal: Proposal, referendum: int | None) -> None:
    """Remove a proposal from the queue and refund its deposits."""
    for backer in sorted(set(proposal.backers)):
        amount = proposal.deposit * proposal.backers.count(backer)
        balances.release(ctx, backer, proposal_reason(number), amount)
    PROPOSALS.delete(ctx.state, number)
    WAITING.put(ctx.state, tuple(other for other in WAITING.get(ctx.state) if other != number))
    ctx.deposit(ProposalEnded(proposal=number, launched=referendum is not None, referendum=referendum or 0))


# --- hooks


@PALLET.on_upgrade(2)
def begin(state: State) -> None:
    """Start the first launch period."""
    NEXT_LAUNCH.put(state, system.CLOCK.get(state) + governance.parameters(state).launch_blocks)


@PALLET.on_initialize
def launch(ctx: Context) -> None:
    """Start a referendum on the best-backed public proposal, once per launch period."""
    state = ctx.state
    if ctx.clock < NEXT_LAUNCH.get(state) or len(RUNNING.get(state)) >= MAXIMUM_REFERENDA:
        return
    NEXT_LAUNCH.put(state, ctx.clock + governance.parameters(state).launch_blocks)
    waiting = ranked_proposals(state)
    if waiting:
        ctx.consume(CALLS["democracy.launch"])
        number, proposal = waiting[0]
        referendum = begin_referendum(ctx, proposal.decision, APPROVE, "public")
        end_proposal(ctx, number, proposal, referendum)


@PALLET.on_initialize
def process_dues(ctx: Context) -> None:
    """Close the referenda whose voting period has ended, and enact those whose delay has."""
    for due in DUES.drain(ctx, DUES_PER_BLOCK, DUES_PER_BLOCK * CALLS["democracy.due"]):
        ctx.consume(CALLS["democracy.due"])
        referendum = REFERENDA.get(ctx.state, due.referendum)
        if referendum is None or referendum.status != due.status:
            continue
        if referendum.status == VOTING:
            _close_voting(ctx, due.referendum, referendum)
        else:
            _enact(ctx, due.referendum, referendum)


def _close_voting(ctx: Context, number: int, referendum: Referendum) -> None:
    """Tally a referendum, and schedule its enactment if it has passed."""
    carried = is_passing(ctx.state, number, referendum)
    end_referendum(ctx.state, number, referendum, PASSED if carried else REJECTED)
    effective = referendum.end + referendum.delay if carried else 0
    if carried:
        DUES.schedule(ctx.state, effective, Due(referendum=number, status=PASSED))
    ctx.deposit(ReferendumEnded(referendum=number, carried=carried, effective=effective))


def _enact(ctx: Context, number: int, referendum: Referendum) -> None:
    """Enact a passed referendum, or emit the error that prevents it."""
    REFERENDA.put(ctx.state, number, replace(referendum, status=ENACTED))
    try:
        with ctx.transaction():
            enact(ctx, referendum.decision)
    except DispatchError as error:
        REFERENDA.put(ctx.state, number, replace(referendum, status=FAILED))
        ctx.deposit(EnactmentFailed(referendum=number, pallet=error.pallet, code=error.code))
    else:
        ctx.deposit(ReferendumEnacted(referendum=number))


@PALLET.check
def check_flow(state: State) -> None:
    """Check that deposits are held, and that every running or passed referendum has a deadline."""
    for number in WAITING.get(state):
        proposal = PROPOSALS.get(state, number)
        if proposal is None or not proposal.backers:
            raise InvariantBroken(f"queued proposal {number} has no backers")
        for backer in proposal.backers:
            amount = proposal.deposit * proposal.backers.count(backer)
            if balances.held(state, backer, proposal_reason(number)) != amount:
                raise InvariantBroken(f"{backer.hex()} has not put up its deposit for proposal {number}")
    if len(WAITING.get(state)) != len(list(PROPOSALS.keys(state))):
        raise InvariantBroken("a proposal is missing from the queue")
    pending = {(due.referendum, due.status) for _, due in DUES.pending(state)}
    for number, referendum in REFERENDA.items(state):
        if referendum.status in (VOTING, PASSED) and (number, referendum.status) not in pending:
            raise InvariantBroken(f"referendum {number} has no scheduled deadline: {referendum}")
        if (referendum.status == VOTING) != (number in RUNNING.get(state)):
            raise InvariantBroken(f"referendum {number} is {referendum.status}")
