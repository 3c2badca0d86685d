"""Council elections. Support is summed as ballots arrive, so an election only ranks the candidates."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.crypto import from_ss58
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, governance, system
from solvent.runtime.pallets.council.storage import (
    BALLOTS,
    CANDIDATES,
    FIRST_ELECTION,
    MAXIMUM_CANDIDATES,
    MEMBERS,
    PALLET,
    RUNNERS_UP,
    SEATS,
    SUPPORT,
    TERM_END,
    AlreadyStanding,
    BadBallot,
    Ballot,
    BallotCast,
    CouncilElected,
    GapFilled,
    Names,
    NotStanding,
    Retired,
    Stood,
    TooLittleSupport,
)
from solvent.runtime.pallets.governance.locks import BALLOT, CANDIDACY
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class Stand(Record):
    """Become a council candidate, in every election until `Retire`."""


class Retire(Record):
    """Renounce the candidacy and any council seat."""


class Elect(Record):
    """Vote for council candidates, splitting ``amount`` units among ``names``. No names and 0 withdraw the ballot."""

    names: Names
    """Distinct accounts, which need not be candidates yet."""
    amount: U63
    """The units to lock."""


@PALLET.call(weight=CALLS["council.stand"])
def stand(ctx: Context, origin: AccountId, args: Stand) -> None:
    """Become a council candidate. If the list is full, this replaces a candidate with less support."""
    candidates = CANDIDATES.get(ctx.state)
    if origin in candidates:
        raise AlreadyStanding("this account is already a council candidate")
    if len(candidates) >= MAXIMUM_CANDIDATES:
        weakest = rank(ctx.state, [candidate for candidate in candidates if candidate not in MEMBERS.get(ctx.state)])[
            -1
        ]
        if support_of(ctx.state, weakest) >= support_of(ctx.state, origin):
            to_beat = support_of(ctx.state, weakest)
            raise TooLittleSupport(
                f"all {len(candidates)} candidate slots are taken; get more than {to_beat} units of support first"
            )
        _stop_standing(ctx, weakest)
    governance.set_lock(ctx, origin, CANDIDACY, governance.parameters(ctx.state).candidacy_lock)
    CANDIDATES.put(ctx.state, (*CANDIDATES.get(ctx.state), origin))
    ctx.deposit(Stood(account=origin))


@PALLET.call(weight=CALLS["council.retire"])
def retire(ctx: Context, origin: AccountId, args: Retire) -> None:
    """Renounce the candidacy and any council seat. The first runner-up takes the seat."""
    members = MEMBERS.get(ctx.state)
    if origin not in CANDIDATES.get(ctx.state) and origin not in members:
        raise NotStanding("this account is neither a council candidate nor a member")
    _stop_standing(ctx, origin)
    if origin not in members:
        return
    remaining = tuple(member for member in members if member != origin)
    runners_up = RUNNERS_UP.get(ctx.state)
    successors = runners_up[:1]
    MEMBERS.put(ctx.state, (*remaining, *successors))
    RUNNERS_UP.put(ctx.state, runners_up[1:])
    for account in successors:
        ctx.deposit(GapFilled(left=origin, account=account))


@PALLET.call(weight=CALLS["council.elect"])
def elect(ctx: Context, origin: AccountId, args: Elect) -> None:
    """Cast or replace a ballot for the council. It may name accounts that are not candidates yet.

    If the replaced ballot counted in the last election, its tokens stay locked until the next one.
    """
    if len(set(args.names)) < len(args.names) or bool(args.names) != bool(args.amount):
        raise BadBallot(
            f"the ballot has {len(args.names)} names, {len(set(args.names))} of them distinct, and {args.amount} units"
        )
    before = BALLOTS.get(ctx.state, origin)
    term_end = TERM_END.get(ctx.state)
    if before is not None and was_counted(ctx.state, origin):
        governance.lock_until(ctx, origin, before.amount, term_end)
    governance.set_lock(ctx, origin, BALLOT, args.amount)
    FIRST_ELECTION.put(ctx.state, origin, term_end)
    _put_ballot(ctx.state, origin, Ballot(names=args.names, amount=args.amount))
    ctx.deposit(BallotCast(voter=origin, names=len(args.names), amount=args.amount))


def _put_ballot(state: State, voter: bytes, ballot: Ballot) -> None:
    """Replace an account's ballot and the support that it gives. A ballot without tokens is removed."""
    previous = BALLOTS.get(state, voter)
    if previous is not None:
        for name in previous.names:
            _add_support(state, name, -weight_per_name(previous))
    for name in ballot.names:
        _add_support(state, name, weight_per_name(ballot))
    if ballot.amount:
        BALLOTS.put(state, voter, ballot)
    else:
        BALLOTS.delete(state, voter)
        FIRST_ELECTION.delete(state, voter)


def was_counted(state: State, voter: bytes) -> bool:
    """Return whether the account has a ballot that counted in the last election."""
    return FIRST_ELECTION.get(state, voter) not in (None, TERM_END.get(state))


def weight_per_name(ballot: Ballot) -> int:
    """Return the support that a ballot gives each of its names, rounded down."""
    return ballot.amount // max(len(ballot.names), 1)


def support_of(state: State, account: bytes) -> int:
    """Return the units of support that all ballots give an account."""
    return SUPPORT.get(state, account) or 0


def rank(state: State, accounts: list[bytes]) -> list[bytes]:
    """Sort accounts by support, highest first, and then by account id."""
    return sorted(accounts, key=lambda account: (-support_of(state, account), account))


def supported(state: State, accounts: Iterable[bytes]) -> list[bytes]:
    """Return the accounts with any support, ranked."""
    return rank(state, [account for account in accounts if support_of(state, account)])


def least_support(state: State) -> int:
    """Return the units of support that a seat needs at the next election.

    A ballot is split among its names, and fewer than a majority of the seats decide nothing. So that majority needs the
    quorum together, as a referendum does. A quorum for each seat would leave a large council empty.
    """
    majority = governance.parameters(state).seats // 2 + 1
    return -(-governance.compute_quorum(state, balances.ISSUANCE.get(state)) // majority)


def _add_support(state: State, account: bytes, change: int) -> None:
    support = support_of(state, account) + change
    if support:
        SUPPORT.put(state, account, support)
    else:
        SUPPORT.delete(state, account)


def _stop_standing(ctx: Context, account: bytes) -> None:
    CANDIDATES.put(ctx.state, tuple(candidate for candidate in CANDIDATES.get(ctx.state) if candidate != account))
    RUNNERS_UP.put(ctx.state, tuple(candidate for candidate in RUNNERS_UP.get(ctx.state) if candidate != account))
    governance.set_lock(ctx, account, CANDIDACY, 0)
    ctx.deposit(Retired(account=account))


# --- hooks


@PALLET.on_initialize
def hold_election(ctx: Context) -> None:
    """Fill the seats at the end of a term. While the council is empty, hold an election in every launch period."""
    state = ctx.state
    if ctx.clock < TERM_END.get(state):
        return
    parameters = governance.parameters(state)
    candidates = CANDIDATES.get(state)
    ctx.consume(CALLS["council.election.candidate"] * len(candidates))
    least = least_support(state)
    ranked = tuple(account for account in supported(state, candidates) if support_of(state, account) >= least)
    members = ranked[: parameters.seats]
    RUNNERS_UP.put(state, ranked[parameters.seats :])
    until = ctx.clock + (parameters.term_blocks if members else min(parameters.launch_blocks, parameters.term_blocks))
    TERM_END.put(state, until)
    SEATS.put(state, parameters.seats)
    if members or MEMBERS.get(state):
        MEMBERS.put(state, members)
        ctx.deposit(CouncilElected(members=members, until=until))


@PALLET.on_finalize
def reduce_ballots(ctx: Context) -> None:
    """Reduce the ballots of accounts that lost pledged tokens: whoever has those now may vote with them."""
    for who in ctx.unbacked:
        ballot = BALLOTS.get(ctx.state, who)
        backing = governance.backing(ctx.state, who)
        if ballot is not None and ballot.amount > backing:
            _put_ballot(ctx.state, who, Ballot(names=ballot.names, amount=backing))


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Seat the initial council, if the genesis file names one."""
    if config.get("council"):
        MEMBERS.put(state, tuple(from_ss58(address) for address in config["council"]))


@PALLET.on_upgrade(2)
def begin(state: State) -> None:
    """Schedule the first election: after a full term if the genesis names a council, otherwise after a launch
    period."""
    parameters = governance.parameters(state)
    genesis_members = len(MEMBERS.get(state))
    SEATS.put(state, genesis_members or parameters.seats)
    first_term = parameters.term_blocks if genesis_members else min(parameters.launch_blocks, parameters.term_blocks)
    TERM_END.put(state, system.CLOCK.get(state) + first_term)


@PALLET.on_upgrade(4)
def split_ballots(state: State) -> None:
    """Split existing ballots among their names. Until the next election they can be withdrawn without a lock."""
    for voter, ballot in BALLOTS.items(state):
        FIRST_ELECTION.put(state, voter, TERM_END.get(state))
        for name in ballot.names:
            _add_support(state, name, weight_per_name(ballot) - ballot.amount)
    members = MEMBERS.get(state)
    if members:
        RUNNERS_UP.put(
            state,
            tuple(supported(state, (candidate for candidate in CANDIDATES.get(state) if candidate not in members))),
        )


@PALLET.check
def check_support(state: State) -> None:
    """Check that ballots are backed and add up to the support, that nobody is listed twice, and that seats suffice."""
    sums = dict[bytes, int]()
    for voter, ballot in BALLOTS.items(state):
        if ballot.amount > governance.backing(state, voter) or not FIRST_ELECTION.contains(state, voter):
            raise InvariantBroken(f"the ballot of {voter.hex()} has more tokens than are locked, or no first election")
        if not weight_per_name(ballot):
            continue
        for name in ballot.names:
            sums[name] = sums.get(name, 0) + weight_per_name(ballot)
    if sums != dict(SUPPORT.items(state)):
        raise InvariantBroken("the stored support does not match the ballots")
    for accounts in ((*MEMBERS.get(state), *RUNNERS_UP.get(state)), CANDIDATES.get(state)):
        if len(set(accounts)) != len(accounts) or len(CANDIDATES.get(state)) > MAXIMUM_CANDIDATES:
            raise InvariantBroken(f"{len(accounts)} members or candidates, one of them twice")
    if len(MEMBERS.get(state)) > SEATS.get(state) > 0:
        raise InvariantBroken(f"{len(MEMBERS.get(state))} members on {SEATS.get(state)} seats")
