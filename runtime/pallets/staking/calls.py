"""Calls of the staking pallet: bond, unbond, withdraw, validate and chill."""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, session
from solvent.runtime.pallets.staking.stakes import (
    add_stake,
    candidate_stakes,
    elect,
    require_ledger,
    stake_of,
    stop_validating,
)
from solvent.runtime.pallets.staking.storage import (
    CANDIDATES,
    LEDGERS,
    MAXIMUM_CHUNKS,
    PALLET,
    REASON,
    AlreadyBonded,
    AlreadyValidating,
    Chunk,
    Ledger,
    NothingToUnbond,
    NothingToWithdraw,
    NotValidating,
    StakesTooLarge,
    StakeTooSmall,
    TooManyChunks,
    Unbonded,
    Validating,
    Withdrawn,
    parameters,
)
from solvent.runtime.weights import CALLS


class Bond(Record):
    """Bond ``amount`` units as a first stake."""

    amount: U63
    """The units to bond: at least the minimum stake."""


class BondMore(Record):
    """Add ``amount`` units to the stake (Substrate's ``bond_extra``). They count from the next election."""

    amount: U63
    """The units to add, out of the free balance."""


class Unbond(Record):
    """Start unbonding ``amount`` units. What remains must be at least the minimum stake, or zero."""

    amount: U63
    """The units to take out of the stake."""


class Withdraw(Record):
    """Withdraw stake whose unbonding period has ended (Substrate's ``withdraw_unbonded``)."""


class Validate(Record):
    """Become a validator candidate."""


class Chill(Record):
    """Stop being a validator candidate. An active validator serves until the set changes."""


@PALLET.call(weight=CALLS["staking.bond"])
def bond(ctx: Context, origin: AccountId, args: Bond) -> None:
    """Bond a first stake."""
    session.require_sessions(ctx.state)
    ledger = LEDGERS.get(ctx.state, origin)
    if ledger is not None:
        raise AlreadyBonded(
            f"this account already has a stake of {ledger.stake} units and {len(ledger.chunks)} unbonding chunks"
        )
    add_stake(ctx, origin, Ledger(stake=0, chunks=(), slashed=0), args.amount)


@PALLET.call(weight=CALLS["staking.bond_more"])
def bond_more(ctx: Context, origin: AccountId, args: BondMore) -> None:
    """Add to the caller's stake."""
    add_stake(ctx, origin, require_ledger(ctx.state, origin), args.amount)


@PALLET.call(weight=CALLS["staking.unbond"])
def unbond(ctx: Context, origin: AccountId, args: Unbond) -> None:
    """Start unbonding stake. Unbonding all of it also chills the account."""
    state = ctx.state
    ledger = require_ledger(ctx.state, origin)
    if not 0 < args.amount <= ledger.stake:
        raise NothingToUnbond(f"cannot unbond {args.amount} units from a stake of {ledger.stake} units")
    left = ledger.stake - args.amount
    minimum = parameters(state).minimum_stake
    if 0 < left < minimum:
        raise StakeTooSmall(f"{left} units would be left; leave at least {minimum} units, or unbond everything")
    release = session.current(state).era + parameters(state).unbonding_eras
    chunks = ledger.chunks
    amount = args.amount
    if chunks and chunks[-1].release == release:
        amount += chunks[-1].amount
        chunks = chunks[:-1]
    if len(chunks) >= MAXIMUM_CHUNKS:
        raise TooManyChunks(
            f"{len(chunks)} chunks are unbonding; the first can be withdrawn in era {chunks[0].release}"
        )
    LEDGERS.put(state, origin, replace(ledger, stake=left, chunks=(*chunks, Chunk(amount=amount, release=release))))
    if left == 0:
        stop_validating(ctx, origin)
    ctx.deposit(Unbonded(account=origin, amount=args.amount, stake=left, release=release))


@PALLET.call(weight=CALLS["staking.withdraw"])
def withdraw(ctx: Context, origin: AccountId, args: Withdraw) -> None:
    """Withdraw stake whose unbonding period has ended. An empty ledger is removed."""
    ledger = require_ledger(ctx.state, origin)
    era = session.current(ctx.state).era
    ready = sum(chunk.amount for chunk in ledger.chunks if chunk.release <= era)
    unbonding = tuple(chunk for chunk in ledger.chunks if chunk.release > era)
    # A ledger that slashes have emptied has nothing to withdraw, but can still be removed.
    if len(unbonding) == len(ledger.chunks) and (unbonding or ledger.stake):
        raise NothingToWithdraw(f"{len(unbonding)} chunks are still unbonding in era {era}")
    balances.release(ctx, origin, REASON, ready)
    if unbonding or ledger.stake:
        LEDGERS.put(ctx.state, origin, replace(ledger, chunks=unbonding))
    else:
        LEDGERS.delete(ctx.state, origin)
    ctx.deposit(Withdrawn(account=origin, amount=ready))


@PALLET.call(weight=CALLS["staking.validate"])
def validate(ctx: Context, origin: AccountId, args: Validate) -> None:
    """Become a validator candidate. If the list is full, this replaces a candidate with a smaller stake."""
    state = ctx.state
    ledger = require_ledger(ctx.state, origin)
    candidates = CANDIDATES.get(state)
    limits = parameters(state)
    if origin in candidates:
        raise AlreadyValidating("this account is already a validator candidate")
    if ledger.stake < limits.minimum_stake:
        raise StakeTooSmall(f"the stake is {ledger.stake} units; the minimum is {limits.minimum_stake} units")
    if not session.KEYS.contains(state, origin):
        raise session.NoKeys("this account has no session key; set one first")
    if len(candidates) >= limits.maximum_candidates:
        smallest = elect(candidate_stakes(state), len(candidates))[-1]
        if stake_of(state, smallest) >= ledger.stake:
            raise StakesTooLarge(
                f"all {len(candidates)} candidate slots are taken; bond more than {stake_of(state, smallest)} units"
            )
        stop_validating(ctx, smallest)
    CANDIDATES.put(state, (*CANDIDATES.get(state), origin))
    ctx.deposit(Validating(account=origin, stake=ledger.stake))


@PALLET.call(weight=CALLS["staking.chill"])
def chill(ctx: Context, origin: AccountId, args: Chill) -> None:
    """Stop being a validator candidate."""
    if origin not in CANDIDATES.get(ctx.state):
        raise NotValidating("this account is not a validator candidate")
    stop_validating(ctx, origin)
