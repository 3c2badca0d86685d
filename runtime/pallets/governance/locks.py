"""Governance locks on voters' and candidates' tokens: one lock per purpose, and they overlap.

An account locks as much as the largest of its locks, as in Substrate, so the same tokens may vote in ten referenda at
once. Bonds that back no job back the locks first (`balances.PLEDGED`); the rest is held out of its free balance.
"""

from __future__ import annotations

from collections.abc import Iterable

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances
from solvent.runtime.pallets.governance.storage import LOCKS, PALLET, REASON, Lock
from solvent.runtime.state import State

# The purposes of locks
BALLOT = "ballot"
"""A ballot in the council's election."""
CANDIDACY = "candidacy"
"""Standing for the council."""
VOTES = "votes"
"""Votes in referenda."""
DELEGATION = "delegation"
"""Tokens with which a delegate votes."""
CONVICTION = "conviction"
"""Tokens that stay locked after a winning vote, a delegation or a counted ballot. Only these locks expire."""
MAXIMUM_CONVICTIONS = 16
"""The most expiring locks of one account. Beyond that, the two longest are merged."""


def set_lock(ctx: Context, who: bytes, purpose: str, amount: int) -> None:
    """Set the lock for a purpose; 0 removes it. Raises `balances.InsufficientBalance` or `balances.KeepAlive`."""
    others = tuple(lock for lock in _unexpired_locks(ctx, who) if lock.purpose != purpose)
    _put_locks(ctx, who, (*others, Lock(purpose=purpose, amount=amount, until=0)) if amount else others)


def lock_until(ctx: Context, who: bytes, amount: int, until: int) -> None:
    """Keep ``amount`` units locked until clock height ``until``, for a conviction or a council's term."""
    locks = _unexpired_locks(ctx, who)
    kept = [lock for lock in locks if lock.purpose == CONVICTION]
    others = tuple(lock for lock in locks if lock.purpose != CONVICTION)
    _put_locks(
        ctx, who, (*others, *_merge_locks([*kept, Lock(purpose=CONVICTION, amount=amount, until=until)], ctx.clock))
    )


def _merge_locks(locks: Iterable[Lock], clock: int) -> tuple[Lock, ...]:
    """Merge locks, the longest first, dropping those that have expired or that a larger and longer one covers."""
    needed: list[Lock] = []
    for lock in sorted(locks, key=lambda lock: (-lock.until, -lock.amount)):
        if lock.until > clock and (not needed or lock.amount > needed[-1].amount):
            needed.append(lock)
    if len(needed) > MAXIMUM_CONVICTIONS:
        longest, second = needed[:2]
        needed[:2] = [Lock(purpose=CONVICTION, amount=second.amount, until=longest.until)]
    return tuple(needed)


def refresh(ctx: Context, who: bytes) -> None:
    """Release an account's expired locks."""
    _put_locks(ctx, who, _unexpired_locks(ctx, who))


def locks_of(state: State, who: bytes) -> tuple[Lock, ...]:
    """Return an account's locks, including expired ones that `refresh` has not removed yet."""
    return LOCKS.get(state, who) or ()


def _unexpired_locks(ctx: Context, who: bytes) -> tuple[Lock, ...]:
    """Return an account's locks that have not expired."""
    return tuple(lock for lock in locks_of(ctx.state, who) if lock.until == 0 or lock.until > ctx.clock)


def largest(locks: Iterable[Lock]) -> int:
    """Return the amount that overlapping locks hold together: the largest."""
    return max((lock.amount for lock in locks), default=0)


def backing(state: State, who: bytes) -> int:
    """Return the tokens behind an account's locks: held and pledged."""
    return balances.held(state, who, REASON) + balances.pledged(state, who)


def _put_locks(ctx: Context, who: bytes, locks: tuple[Lock, ...]) -> None:
    """Store an account's locks, and back the largest: with idle bonds first, then with a hold."""
    pledge = min(largest(locks), balances.pledgeable(ctx.state, who))
    balances.set_pledge(ctx.state, who, pledge)
    needed = largest(locks) - pledge
    held = balances.held(ctx.state, who, REASON)
    if needed > held:
        balances.hold(ctx, who, REASON, needed - held)
    else:
        balances.release(ctx, who, REASON, held - needed)
    if locks:
        LOCKS.put(ctx.state, who, locks)
    else:
        LOCKS.delete(ctx.state, who)


@PALLET.on_finalize
def reduce_locks(ctx: Context) -> None:
    """Reduce the locks of accounts that lost pledged tokens to what they have left. Their votes and ballots follow."""
    for who in ctx.unbacked:
        left = backing(ctx.state, who)
        locks = (replace(lock, amount=min(lock.amount, left)) for lock in locks_of(ctx.state, who))
        _put_locks(ctx, who, tuple(lock for lock in locks if lock.amount))


@PALLET.check
def check(state: State) -> None:
    """Check the invariants: what is held and pledged for governance is what the largest lock needs."""
    for who, locks in LOCKS.items(state):
        if not locks or backing(state, who) != largest(locks):
            raise InvariantBroken(f"{who.hex()} has the locks {locks}, and {backing(state, who)} units behind them")
    for who, amount in balances.PLEDGED.items(state):
        if not 0 < amount <= balances.pledgeable(state, who) or not LOCKS.contains(state, who):
            raise InvariantBroken(f"{who.hex()} pledges {amount} units that are not idle bonds, or for no lock")
    for (who, reason), amount in balances.HOLDS.items(state):
        if reason == REASON and not LOCKS.contains(state, who):
            raise InvariantBroken(f"{amount} units of {who.hex()} are held for no lock")
