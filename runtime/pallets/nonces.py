"""Pruning of the nonces of reaped accounts, so that the state does not grow with every account that ever existed.

Replays stay impossible, because new accounts start counting above every pruned nonce.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.system import NONCES, PALLET, nonce
from solvent.runtime.state import State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

REMEMBERED = 300_000
"""Clock blocks from reaping until the nonce is pruned: a week on a live network. An account recreated sooner
keeps it."""
AT_ONCE = 64
"""The most accounts that one block takes from the queue, and from the sweep."""


class Closed(Record):
    """Deadline: prune a reaped account's nonce."""

    account: AccountId
    """The reaped account."""


FIRST = PALLET.value("first_nonce", U63, 0)
"""First nonce of new accounts. No pruned nonce was higher."""
CLOSED: DeadlineQueue[Closed] = DeadlineQueue(PALLET, "closed", Closed)
"""Reaped accounts, by the clock height at which their nonces are pruned."""
OLD: Sweep[bytes, int] = Sweep(PALLET, NONCES)
"""Sweep over the nonces that runtime version 1 kept."""


def on_opened(state: State, account: bytes) -> None:
    """Start a new account's nonce above any that its key may have used."""
    first = FIRST.get(state)
    if first and not NONCES.contains(state, account):
        NONCES.put(state, account, first)


def on_closed(ctx: Context, account: bytes) -> None:
    """Schedule a reaped account's nonce for pruning."""
    CLOSED.schedule(ctx.state, ctx.clock + REMEMBERED, Closed(account=account))


def prune(ctx: Context, is_open: Callable[[State, bytes], bool]) -> None:
    """Prune the nonces of accounts that were reaped `REMEMBERED` blocks ago and not recreated."""
    for account, _ in OLD.take(ctx.state, AT_ONCE):
        if not is_open(ctx.state, account):
            on_closed(ctx, account)
    for item in CLOSED.drain(ctx, AT_ONCE, AT_ONCE * CALLS["balances.transfer"]):
        ctx.consume(CALLS["balances.transfer"])
        if not is_open(ctx.state, item.account):
            FIRST.put(ctx.state, max(FIRST.get(ctx.state), nonce(ctx.state, item.account)))
            NONCES.delete(ctx.state, item.account)


@PALLET.on_upgrade(2)
def take_over(state: State) -> None:
    """Start the sweep over the accounts that were reaped under runtime version 1."""
    OLD.begin(state)
