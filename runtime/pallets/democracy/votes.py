"""Casting, removing and delegating votes, and unlocking their tokens."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import governance
from solvent.runtime.pallets.democracy.referenda import count_stakes, require_running
from solvent.runtime.pallets.democracy.storage import (
    CANCELLED,
    CARRIED,
    NOBODY,
    PALLET,
    REFERENDA,
    REJECTED,
    RUNNING,
    VOTERS,
    VOTING,
    BadDelegate,
    BadVote,
    Cast,
    Delegating,
    HasVotes,
    NoVote,
    Referendum,
    Voter,
)
from solvent.runtime.pallets.democracy.threshold import CONVICTIONS, NOTHING, PERIODS, add, stakes_of
from solvent.runtime.pallets.governance.locks import DELEGATION, VOTES
from solvent.runtime.state import State


def voter_of(state: State, who: bytes) -> Voter:
    """Return an account's votes and delegation."""
    return VOTERS.get(state, who) or NOBODY


def cast(ctx: Context, who: bytes, vote: Cast) -> None:
    """Cast or replace a vote. It includes the tokens delegated to the account."""
    require_running(ctx, vote.referendum)
    _require_vote(vote.amount, vote.conviction)
    voter = settle(ctx, who)
    if voter.delegate:
        raise Delegating(f"this account delegates to {to_ss58(voter.delegate)}; end the delegation first")
    before = next((other for other in voter.votes if other.referendum == vote.referendum), None)
    if before is not None:
        _tally_vote(ctx.state, voter, before, -1)
    _tally_vote(ctx.state, voter, vote)
    _put_votes(ctx, who, voter, (*(other for other in voter.votes if other != before), vote))


def take_back(ctx: Context, who: bytes, referendum: int) -> None:
    """Undo a vote in a running referendum: its tokens are free at once."""
    require_running(ctx, referendum)
    voter = settle(ctx, who)
    vote = next((one for one in voter.votes if one.referendum == referendum), None)
    if vote is None:
        raise NoVote(f"this account has not voted in referendum {referendum}")
    _tally_vote(ctx.state, voter, vote, -1)
    _put_votes(ctx, who, voter, tuple(other for other in voter.votes if other != vote))


def delegate(ctx: Context, who: bytes, to: bytes, amount: int, conviction: int) -> None:
    """Delegate ``amount`` units of ``who`` to ``to``. This also applies to running referenda."""
    _require_vote(amount, conviction)
    voter = settle(ctx, who)
    if voter.delegate:
        raise Delegating(f"this account already delegates to {to_ss58(voter.delegate)}; end the delegation first")
    if voter.votes:
        raise HasVotes(f"this account has votes in {len(voter.votes)} running referenda; withdraw them first")
    if to == who or voter_of(ctx.state, to).delegate:
        raise BadDelegate(
            "that account delegates its own votes" if to != who else "an account cannot delegate to itself"
        )
    governance.set_lock(ctx, who, DELEGATION, amount)
    put_voter(ctx.state, who, replace(voter, delegate=to, conviction=conviction, amount=amount))
    _add_delegated(ctx.state, to, stakes_of(amount, conviction))


def end_delegation(ctx: Context, who: bytes) -> tuple[bytes, int]:
    """End a delegation and start its conviction lock. Return the delegate and the clock height of the unlock."""
    voter = settle(ctx, who)
    if not voter.delegate:
        raise NoVote("this account has no delegate")
    until = ctx.clock + PERIODS[voter.conviction] * governance.parameters(ctx.state).enactment_blocks
    _add_delegated(ctx.state, voter.delegate, stakes_of(voter.amount, voter.conviction), -1)
    put_voter(ctx.state, who, replace(voter, delegate=b"", conviction=0, amount=0))
    if until > ctx.clock:
        governance.lock_until(ctx, who, voter.amount, until)
    governance.set_lock(ctx, who, DELEGATION, 0)
    return voter.delegate, until


def settle(ctx: Context, who: bytes) -> Voter:
    """Remove an account's votes in finished referenda. Winning votes with conviction keep their lock."""
    voter = voter_of(ctx.state, who)
    running_votes = []
    for vote in voter.votes:
        referendum = REFERENDA.get(ctx.state, vote.referendum)
        if referendum is None:
            continue  # a referendum is pruned only after its longest conviction has expired
        if referendum.status == VOTING:
            running_votes.append(vote)
        elif free_from(referendum, vote) > ctx.clock:
            governance.lock_until(ctx, who, vote.amount, free_from(referendum, vote))
    if len(running_votes) == len(voter.votes):
        return voter
    return _put_votes(ctx, who, voter, tuple(running_votes))


def free_from(found: Referendum, vote: Cast) -> int:
    """Return the clock height at which the lock of a vote in a finished referendum expires.

    Only a winning vote stays locked beyond the end of voting. A cancelled referendum locks nothing.
    """
    if found.status == CANCELLED:
        return 0
    has_won = found.status in CARRIED if vote.aye else found.status == REJECTED
    return found.end + (PERIODS[vote.conviction] * found.period if has_won else 0)


def put_voter(state: State, who: bytes, voter: Voter) -> None:
    """Store a voter's record, or delete it if it is empty."""
    if voter == NOBODY:
        VOTERS.delete(state, who)
    else:
        VOTERS.put(state, who, voter)


def _require_vote(amount: int, conviction: int) -> None:
    if amount == 0 or conviction >= CONVICTIONS:
        raise BadVote(
            f"the vote has {amount} units and conviction {conviction}; use a positive amount and a conviction from 0 "
            f"to {CONVICTIONS - 1}"
        )


def _put_votes(ctx: Context, who: bytes, voter: Voter, votes: tuple[Cast, ...]) -> Voter:
    """Store an account's votes, lock the largest, and return its new record."""
    governance.set_lock(ctx, who, VOTES, max((vote.amount for vote in votes), default=0))
    changed = replace(voter, votes=votes)
    put_voter(ctx.state, who, changed)
    return changed


def _tally_vote(state: State, voter: Voter, vote: Cast, sign: int = 1) -> None:
    """Add a vote to the tally, with the tokens delegated to the voter."""
    stakes = add(stakes_of(vote.amount, vote.conviction), voter.trusted)
    count_stakes(state, vote.referendum, vote.aye, stakes, sign)


def _add_delegated(state: State, to: bytes, stakes: Sequence[int], sign: int = 1) -> None:
    """Change the tokens delegated to an account, and update the referenda in which it has voted."""
    voter = voter_of(state, to)
    running = RUNNING.get(state)
    for vote in voter.votes:
        if vote.referendum in running:
            count_stakes(state, vote.referendum, vote.aye, stakes, sign)
    put_voter(state, to, replace(voter, trusted=add(voter.trusted, stakes, sign)))


@PALLET.on_finalize
def reduce_votes(ctx: Context) -> None:
    """Reduce the votes and delegations of accounts that lost pledged tokens, which their new owner may use."""
    state = ctx.state
    for who in ctx.unbacked:
        voter = voter_of(state, who)
        backing = governance.backing(state, who)
        running = RUNNING.get(state)
        for vote in voter.votes:
            if vote.amount > backing and vote.referendum in running:
                lost = stakes_of(vote.amount - backing, vote.conviction)
                if not backing:  # the whole vote goes, and with it the tokens delegated to the voter
                    lost = add(lost, voter.trusted)
                count_stakes(state, vote.referendum, vote.aye, lost, -1)
        if voter.amount > backing:
            _add_delegated(state, voter.delegate, stakes_of(voter.amount - backing, voter.conviction), -1)
        votes = tuple(replace(vote, amount=min(vote.amount, backing)) for vote in voter.votes)
        reduced = replace(voter, votes=votes, amount=min(voter.amount, backing))
        put_voter(state, who, reduced if backing else replace(NOBODY, trusted=voter.trusted))


@PALLET.check
def check(state: State) -> None:
    """Check that votes and delegations are backed by locks, and that each running tally counts them once."""
    counted = {number: [NOTHING, NOTHING] for number in RUNNING.get(state)}
    trusted = dict[bytes, tuple[int, ...]]()
    for who, voter in VOTERS.items(state):
        if voter.delegate:
            stakes = stakes_of(voter.amount, voter.conviction)
            trusted[voter.delegate] = add(trusted.get(voter.delegate, NOTHING), stakes)
        live = (voter.amount, *(vote.amount for vote in voter.votes))
        if max(live) > governance.backing(state, who):
            raise InvariantBroken(f"{who.hex()} votes with {max(live)} units, and has locked fewer")
        if voter == NOBODY or (voter.delegate and any(vote.referendum in counted for vote in voter.votes)):
            raise InvariantBroken(f"{who.hex()} votes and delegates at once, or does neither")
        for vote in voter.votes:
            if vote.referendum in counted:
                stakes = add(stakes_of(vote.amount, vote.conviction), voter.trusted)
                sides = counted[vote.referendum]
                sides[vote.aye] = add(sides[vote.aye], stakes)
    for who, voter in VOTERS.items(state):
        if voter.trusted != trusted.pop(who, NOTHING):
            raise InvariantBroken(f"the delegated votes of {who.hex()}, {voter.trusted}, do not match its delegations")
    if trusted:
        raise InvariantBroken(f"{len(trusted)} delegates are unknown")
    for number, (nays, ayes) in counted.items():
        referendum = REFERENDA.get(state, number)
        if referendum is None or referendum.status != VOTING or (referendum.ayes, referendum.nays) != (ayes, nays):
            raise InvariantBroken(f"the tally of referendum {number} does not match its votes: {referendum}")
