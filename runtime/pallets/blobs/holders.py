"""Holders (storage providers): full nodes that stake a bond, and the committee seats that lock it."""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, treasury
from solvent.runtime.pallets.blobs.storage import (
    HOLDER_REASON,
    HOLDERS,
    PALLET,
    POOL,
    ROSTER,
    Holder,
    HolderBondTooSmall,
    HolderLeft,
    HolderRegistered,
    HolderRosterFull,
    NotAHolder,
    parameters,
)
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class RegisterHolder(Record):
    """Register as a holder (storage provider), or add to the bond. The account's node should run with ``--holder``."""

    bond: U63
    """The units to add to the bond, which must then be at least ``minimum_bond``."""


class LeaveHolder(Record):
    """Stop being drawn, and get the bond back: at once without a seat, otherwise when the last seat ends."""


def _weigh_eviction(state: State, args: RegisterHolder) -> int:
    """Return the extra weight of a full roster, where finding a holder to displace scans all of them."""
    count = len(ROSTER.get(state))
    eviction = CALLS["blobs.leave_holder"] + CALLS["sortition.update"] + CALLS["blobs.holder"] * count
    return eviction if count >= parameters(state).maximum_holders else 0


@PALLET.call(weight=CALLS["blobs.register_holder"] + CALLS["sortition.update"], load=_weigh_eviction)
def register_holder(ctx: Context, origin: AccountId, args: RegisterHolder) -> None:
    """Join the holders, or add to the bond."""
    config = parameters(ctx.state)
    existing = HOLDERS.get(ctx.state, origin)
    if existing is None and len(ROSTER.get(ctx.state)) >= config.maximum_holders:
        _evict_smallest(ctx, args.bond)
    holder = existing or Holder(account=origin, bond=0, locked=0, seats=0, since=0, leaving=False, faults=0, slashed=0)
    bond = holder.bond + args.bond
    if bond < config.minimum_bond:
        raise HolderBondTooSmall(f"the bond would be {bond} units; at least {config.minimum_bond} are needed")
    balances.hold(ctx, origin, HOLDER_REASON, args.bond)
    _put(ctx, replace(holder, bond=bond, since=ctx.number, leaving=False))
    if existing is None:
        ROSTER.put(ctx.state, (*ROSTER.get(ctx.state), origin))
    ctx.deposit(HolderRegistered(account=origin, bond=bond))


@PALLET.call(weight=CALLS["blobs.leave_holder"] + CALLS["sortition.update"])
def leave_holder(ctx: Context, origin: AccountId, args: LeaveHolder) -> None:
    """Leave the holders."""
    holder = replace(require_holder(ctx.state, origin), leaving=True)
    if holder.seats:
        _put(ctx, holder)
        ctx.deposit(HolderLeft(account=origin, returned=0))
        return
    _remove_holder(ctx, holder)


def require_holder(state: State, account: bytes) -> Holder:
    """Return the account's holder record. Raises `NotAHolder`."""
    holder = HOLDERS.get(state, account)
    if holder is None:
        raise NotAHolder("the account is not registered as a holder")
    return holder


def draw_weight(holder: Holder) -> int:
    """Return a holder's weight in draws. Missed receipts do not lower it: rivals could cause them by signing for blobs
    that nobody serves."""
    return 0 if holder.leaving else holder.bond


def can_take_seat(state: State, account: bytes, lock: int, before: int) -> bool:
    """Return whether an account can ``lock`` a seat now, and has not added to its bond after block ``before``."""
    holder = HOLDERS.get(state, account)
    if holder is None or holder.leaving or holder.since > before:
        return False
    spare = balances.unpledged(state, account, holder.bond - holder.locked)
    return holder.bond >= parameters(state).minimum_bond and spare >= lock


def _count_locked(state: State, account: bytes) -> int:
    holder = HOLDERS.get(state, account)
    return holder.locked if holder else 0


balances.AT_WORK.append(_count_locked)


def list_candidates(state: State, lock: int, before: int, excluded: frozenset[bytes]) -> list[tuple[bytes, int]]:
    """List (account, bond) of all holders that `can_take_seat`. It scans every holder, so it is for clients only."""
    return [
        (account, require_holder(state, account).bond)
        for account in ROSTER.get(state)
        if account not in excluded and can_take_seat(state, account, lock, before)
    ]


def take_seat(ctx: Context, account: bytes, lock: int) -> None:
    """Lock part of the holder's bond for a seat."""
    holder = require_holder(ctx.state, account)
    HOLDERS.put(ctx.state, account, replace(holder, locked=holder.locked + lock, seats=holder.seats + 1))


def leave_seat(ctx: Context, account: bytes, lock: int) -> None:
    """Unlock a seat's part of the bond. A holder that is leaving leaves with its last seat."""
    holder = require_holder(ctx.state, account)
    freed = replace(holder, locked=holder.locked - lock, seats=holder.seats - 1)
    if freed.leaving and not freed.seats:
        _remove_holder(ctx, freed)
    else:
        HOLDERS.put(ctx.state, account, freed)


def slash_seat(ctx: Context, account: bytes, lock: int, challenger: bytes, kept: int = 0) -> int:
    """Take what a seat locked: half to the challenger, whose reward is returned, and the rest to the treasury, less
    what the caller has ``kept`` for another placement. The holder is drawn no more until it registers again."""
    holder = require_holder(ctx.state, account)
    reward = lock // 2
    HOLDERS.put(ctx.state, account, replace(holder, locked=holder.locked - lock))  # or the payments would cut a pledge
    balances.move_held(ctx, account, HOLDER_REASON, challenger, reward)
    balances.move_held(ctx, account, HOLDER_REASON, treasury.ACCOUNT, lock - reward - kept)
    ctx.consume(CALLS["sortition.update"])
    changed = replace(
        holder, leaving=True, bond=holder.bond - lock, faults=holder.faults + 1, slashed=holder.slashed + lock
    )
    _put(ctx, changed)
    leave_seat(ctx, account, lock)
    return reward


def _evict_smallest(ctx: Context, bond: int) -> None:
    """Displace the smallest holder without a seat for one with a larger bond. Raises `HolderRosterFull`.

    Otherwise accounts with the minimum bond, which need never sign, could fill the roster and block all placements.
    """
    holders = [require_holder(ctx.state, account) for account in ROSTER.get(ctx.state)]
    smallest = min((holder for holder in holders if not holder.seats), key=lambda holder: holder.bond, default=None)
    if smallest is None or smallest.bond >= bond:
        raise HolderRosterFull(
            f"{len(holders)} holders are registered, and none without a seat has less than {bond} units"
        )
    _remove_holder(ctx, smallest)


def _put(ctx: Context, holder: Holder) -> None:
    """Store a holder whose weight in draws may have changed."""
    HOLDERS.put(ctx.state, holder.account, holder)
    POOL.update(ctx.state, ctx.number, holder.account, draw_weight(holder))


def _remove_holder(ctx: Context, holder: Holder) -> None:
    """Delete a holder that has no seat, and release its bond."""
    HOLDERS.delete(ctx.state, holder.account)
    balances.release(ctx, holder.account, HOLDER_REASON, holder.bond)
    POOL.update(ctx.state, ctx.number, holder.account, 0)
    ROSTER.put(ctx.state, tuple(other for other in ROSTER.get(ctx.state) if other != holder.account))
    ctx.deposit(HolderLeft(account=holder.account, returned=holder.bond))


@PALLET.on_upgrade(4)
def fill_pool(state: State) -> None:
    """Enter the registered holders into the sortition."""
    for account, holder in list(HOLDERS.items(state)):
        POOL.update(state, 0, account, draw_weight(holder))
