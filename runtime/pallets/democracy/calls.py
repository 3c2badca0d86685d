"""Calls of the democracy pallet: propose, second, vote, delegate and unlock."""

from __future__ import annotations

from solvent.runtime.codec import U8, U63, AccountId, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, governance
from solvent.runtime.pallets.democracy.decisions import Decision
from solvent.runtime.pallets.democracy.effects import require_possible
from solvent.runtime.pallets.democracy.hooks import end_proposal, proposal_reason, ranked_proposals, total_deposit
from solvent.runtime.pallets.democracy.storage import (
    MAXIMUM_BACKERS,
    MAXIMUM_PROPOSALS,
    PALLET,
    PROPOSAL_COUNT,
    PROPOSALS,
    WAITING,
    Backed,
    Cast,
    Delegated,
    DelegationEnded,
    DepositTooSmall,
    Proposal,
    Proposed,
    TooManyBackers,
    UnknownProposal,
    Voted,
    VoteWithdrawn,
)
from solvent.runtime.pallets.democracy.votes import cast, delegate, end_delegation, settle, take_back
from solvent.runtime.weights import CALLS


class Propose(Record):
    """Propose a decision for a public referendum, with a ``deposit`` in units."""

    decision: Decision
    """What the referendum would decide."""
    deposit: U63
    """The units to hold while the proposal is queued."""


class Back(Record):
    """Second a proposal, with the same deposit as its proposer."""

    proposal: U63
    """The proposal's number."""


class Vote(Record):
    """Vote with ``amount`` units and a conviction from 0 to 6, replacing any earlier vote."""

    referendum: U63
    """The referendum's number."""
    aye: bool
    """Whether the vote is in favour."""
    conviction: U8
    """0 counts a tenth of ``amount``. 1 to 6 multiply it, and keep it locked longer if the vote wins."""
    amount: U63
    """The units to lock."""


class TakeBack(Record):
    """Remove a vote from a running referendum."""

    referendum: U63
    """The referendum's number."""


class Delegate(Record):
    """Delegate the voting power of ``amount`` units to another account."""

    to: AccountId
    """The account that votes instead."""
    conviction: U8
    """The conviction, from 0 to 6. Its lock starts when the delegation ends."""
    amount: U63
    """The units to lock."""


class EndDelegation(Record):
    """End the account's delegation (Substrate's ``undelegate``)."""


class Unlock(Record):
    """Unlock the tokens of finished votes whose conviction lock has expired."""


@PALLET.call(weight=CALLS["democracy.propose"])
def propose(ctx: Context, origin: AccountId, args: Propose) -> None:
    """Propose a decision for a public referendum. If the queue is full, this replaces a proposal with less backing."""
    require_possible(ctx, args.decision)
    state = ctx.state
    minimum = governance.parameters(ctx.state).proposal_deposit
    if args.deposit < minimum:
        raise DepositTooSmall(f"the deposit is {args.deposit} units; the minimum is {minimum} units")
    if len(WAITING.get(state)) >= MAXIMUM_PROPOSALS:
        weakest_number, weakest = ranked_proposals(state)[-1]
        if total_deposit(weakest) >= args.deposit:
            raise DepositTooSmall(
                f"the queue is full with {MAXIMUM_PROPOSALS} proposals; "
                f"deposit more than {total_deposit(weakest)} units"
            )
        end_proposal(ctx, weakest_number, weakest, None)
    number = PROPOSAL_COUNT.get(state)
    balances.hold(ctx, origin, proposal_reason(number), args.deposit)
    PROPOSAL_COUNT.put(state, number + 1)
    PROPOSALS.put(state, number, Proposal(decision=args.decision, deposit=args.deposit, backers=(origin,)))
    WAITING.put(state, (*WAITING.get(state), number))
    ctx.deposit(Proposed(proposal=number, proposer=origin, deposit=args.deposit))


@PALLET.call(weight=CALLS["democracy.back"])
def back(ctx: Context, origin: AccountId, args: Back) -> None:
    """Second a proposal, to move it up the queue. An account may do so more than once."""
    proposal = PROPOSALS.get(ctx.state, args.proposal)
    if proposal is None:
        raise UnknownProposal(f"proposal {args.proposal} is not in the queue")
    if len(proposal.backers) >= MAXIMUM_BACKERS:
        raise TooManyBackers(f"proposal {args.proposal} already has {len(proposal.backers)} deposits")
    balances.hold(ctx, origin, proposal_reason(args.proposal), proposal.deposit)
    backed = replace(proposal, backers=(*proposal.backers, origin))
    PROPOSALS.put(ctx.state, args.proposal, backed)
    ctx.deposit(Backed(proposal=args.proposal, backer=origin, total=total_deposit(backed)))


@PALLET.call(weight=CALLS["democracy.vote"])
def vote(ctx: Context, origin: AccountId, args: Vote) -> None:
    """Vote in a referendum."""
    cast(ctx, origin, Cast(referendum=args.referendum, aye=args.aye, conviction=args.conviction, amount=args.amount))
    ctx.deposit(
        Voted(referendum=args.referendum, voter=origin, aye=args.aye, conviction=args.conviction, amount=args.amount)
    )


@PALLET.call(weight=CALLS["democracy.take_back"], name="take_back")
def call_take_back(ctx: Context, origin: AccountId, args: TakeBack) -> None:
    """Remove a vote from a running referendum."""
    take_back(ctx, origin, args.referendum)
    ctx.deposit(VoteWithdrawn(referendum=args.referendum, voter=origin))


@PALLET.call(weight=CALLS["democracy.delegate"], name="delegate")
def call_delegate(ctx: Context, origin: AccountId, args: Delegate) -> None:
    """Delegate voting power to another account."""
    delegate(ctx, origin, args.to, args.amount, args.conviction)
    ctx.deposit(Delegated(voter=origin, delegate=args.to, conviction=args.conviction, amount=args.amount))


@PALLET.call(weight=CALLS["democracy.end_delegation"], name="end_delegation")
def call_end_delegation(ctx: Context, origin: AccountId, args: EndDelegation) -> None:
    """End the caller's delegation. Its conviction lock starts now."""
    former_delegate, until = end_delegation(ctx, origin)
    ctx.deposit(DelegationEnded(voter=origin, delegate=former_delegate, until=until))


@PALLET.call(weight=CALLS["democracy.unlock"])
def unlock(ctx: Context, origin: AccountId, args: Unlock) -> None:
    """Unlock the caller's tokens whose governance locks have expired."""
    settle(ctx, origin)
    governance.refresh(ctx, origin)
