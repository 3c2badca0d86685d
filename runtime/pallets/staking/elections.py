"""Validator elections, the genesis stakes, and the staking invariants."""

from __future__ import annotations

from typing import Any

from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, session, system
from solvent.runtime.pallets.staking.presence import is_absent, mark_absent
from solvent.runtime.pallets.staking.stakes import candidate_stakes, elect, stake_of
from solvent.runtime.pallets.staking.storage import CANDIDATES, LEDGERS, PALLET, REASON, Elected, Ledger, parameters
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


@PALLET.on_initialize
def hold_election(ctx: Context) -> None:
    """Elect the next era's validators, in the first block of an era's last session."""
    state = ctx.state
    if not session.has_begun(ctx) or not session.is_election_due(state):
        return
    next_index = session.INDEX.get(state) + 1
    stakes = []
    keys = {}
    for account, stake in candidate_stakes(state):
        key = session.key_at(state, account, next_index)
        if key is not None:
            stakes.append((account, stake))
            keys[account] = key
    ctx.consume(CALLS["staking.elect.candidate"] * len(CANDIDATES.get(state)))
    mark_absent(ctx, standing=keys)
    present = [(account, stake) for account, stake in stakes if not is_absent(state, account)]
    winners = elect(present, parameters(state).maximum_validators)
    if not winners:
        return
    amounts = dict(stakes)
    members = tuple(session.Member(account=account, key=keys[account], weight=amounts[account]) for account in winners)
    session.announce(state, members)
    total = sum(member.weight for member in members)
    ctx.deposit(Elected(era=session.current(state).era + 1, validators=len(members), total=total))


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Bond the first authorities' stakes out of their balances; they stand for the next elections."""
    if system.has_one_author(state):
        return
    ctx = Context(state=state, number=0, clock=0, author=bytes(32), parent_hash=bytes(32))
    limits = parameters(state)
    members = session.MEMBERS.get(state)
    if limits.unbonding_eras < 2 or min(limits.epoch_slots, limits.era_sessions, limits.maximum_validators) < 1:
        raise ValueError(
            "unbonding_eras must be at least 2, and epoch_slots, era_sessions and maximum_validators at least 1"
        )
    if len(members) > limits.maximum_candidates:
        raise ValueError(f"there are {len(members)} authorities, but maximum_candidates is {limits.maximum_candidates}")
    for member in members:
        if member.weight < limits.minimum_stake or balances.spendable(state, member.account) < member.weight:
            raise ValueError(
                f"an authority stakes {member.weight} units, which is below minimum_stake or above its balance"
            )
        balances.hold(ctx, member.account, REASON, member.weight)
        LEDGERS.put(state, member.account, Ledger(stake=member.weight, chunks=(), slashed=0))
    CANDIDATES.put(state, tuple(member.account for member in members))


@PALLET.check
def check(state: State) -> None:
    """Check that stakes are held, that chunks are ordered and not empty, and that every candidate has a stake."""
    for account, ledger in LEDGERS.items(state):
        waiting = sum(chunk.amount for chunk in ledger.chunks)
        if balances.held(state, account, REASON) != ledger.stake + waiting:
            raise InvariantBroken(f"{ledger} is not what is held")
        releases = [chunk.release for chunk in ledger.chunks]
        if releases != sorted(releases) or any(chunk.amount == 0 for chunk in ledger.chunks):
            raise InvariantBroken(f"{ledger} has chunks out of order, or empty ones")
    candidates = CANDIDATES.get(state)
    if len(set(candidates)) != len(candidates) or any(stake_of(state, account) == 0 for account in candidates):
        raise InvariantBroken("an account stands for election twice, or without a stake")
    for (account, reason), _ in balances.HOLDS.items(state):
        if reason == REASON and not LEDGERS.contains(state, account):
            raise InvariantBroken("stake is held for an account without a ledger")
