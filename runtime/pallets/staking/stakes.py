"""Staking helpers: rank candidates by stake, add stake, and slash."""

from __future__ import annotations

from collections.abc import Iterable

from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances
from solvent.runtime.pallets.staking.presence import prune_candidate
from solvent.runtime.pallets.staking.storage import (
    CANDIDATES,
    LEDGERS,
    REASON,
    Bonded,
    Chilled,
    Ledger,
    NotBonded,
    Slashed,
    StakeTooSmall,
    parameters,
)
from solvent.runtime.parameters import PARTS
from solvent.runtime.state import State


def elect(stakes: Iterable[tuple[bytes, int]], seats: int) -> list[bytes]:
    """Return the accounts with the ``seats`` largest stakes: the largest first, and equal ones by account id."""
    ranked = sorted(stakes, key=lambda item: (-item[1], item[0]))
    return [account for account, _ in ranked[:seats]]


def require_ledger(state: State, account: bytes) -> Ledger:
    """Return the account's stake. Raises `NotBonded`."""
    ledger = LEDGERS.get(state, account)
    if ledger is None:
        raise NotBonded("this account has no stake")
    return ledger


def stake_of(state: State, account: bytes) -> int:
    """Return an account's bonded stake, in units."""
    ledger = LEDGERS.get(state, account)
    return ledger.stake if ledger else 0


def stop_validating(ctx: Context, account: bytes) -> None:
    """Take an account off the list of candidates, if it is on it."""
    candidates = CANDIDATES.get(ctx.state)
    if account in candidates:
        CANDIDATES.put(ctx.state, tuple(other for other in candidates if other != account))
        prune_candidate(ctx.state, account)
        ctx.deposit(Chilled(account=account))


def slash(ctx: Context, account: bytes, amount: int, reporter: bytes) -> tuple[int, int]:
    """Slash up to ``amount`` units. Return the units taken, and the reporter's part of them.

    The bonded stake goes first, then the unbonding chunks, newest first. The treasury gets what the reporter does not.
    """
    ledger = LEDGERS.get(ctx.state, account) or Ledger(stake=0, chunks=(), slashed=0)
    from_stake = min(amount, ledger.stake)
    missing = amount - from_stake
    chunks = []
    for chunk in reversed(ledger.chunks):
        from_chunk = min(missing, chunk.amount)
        missing -= from_chunk
        if chunk.amount > from_chunk:
            chunks.append(replace(chunk, amount=chunk.amount - from_chunk))
    taken = amount - missing
    if taken == 0:
        return 0, 0
    left = ledger.stake - from_stake
    if left < parameters(ctx.state).minimum_stake:
        stop_validating(ctx, account)
    slashed = min(ledger.slashed + taken, balances.MAX_ISSUANCE)
    LEDGERS.put(ctx.state, account, Ledger(stake=left, chunks=tuple(reversed(chunks)), slashed=slashed))
    reward = taken * parameters(ctx.state).reporter_share // PARTS
    balances.move_held(ctx, account, REASON, reporter, reward)
    balances.move_held(ctx, account, REASON, balances.TREASURY, taken - reward)
    ctx.deposit(Slashed(account=account, amount=taken, reward=reward))
    return taken, reward


def add_stake(ctx: Context, account: bytes, ledger: Ledger, amount: int) -> None:
    """Bond ``amount`` more units of an account's balance. Raises `StakeTooSmall`, or what `balances.hold` raises."""
    stake = ledger.stake + amount
    minimum = parameters(ctx.state).minimum_stake
    if stake < minimum:
        raise StakeTooSmall(f"the stake would be {stake} units; the minimum is {minimum} units")
    balances.hold(ctx, account, REASON, amount)
    LEDGERS.put(ctx.state, account, replace(ledger, stake=stake))
    ctx.deposit(Bonded(account=account, amount=amount, stake=stake))


def candidate_stakes(state: State) -> list[tuple[bytes, int]]:
    """Return the validator candidates with their stakes."""
    return [(account, stake_of(state, account)) for account in CANDIDATES.get(state)]
