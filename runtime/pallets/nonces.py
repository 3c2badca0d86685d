"""Nonces of closed accounts. They are forgotten after some time, so that the state holds what people have, and not all
who ever had something.

Nothing can be played again all the same: accounts that are opened later begin to count above every nonce that was
forgotten, wherever that was.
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
"""Blocks of the clock from the end of an account until then: a week on a live network. Who opens it again before goes
on counting."""
AT_ONCE = 64
"""Accounts that a block looks at."""


class Closed(Record):
    """An account that was removed."""

    account: AccountId


FIRST = PALLET.value("first_nonce", U63, 0)
"""Of accounts that are opened now: no forgotten nonce was higher."""
CLOSED: DeadlineQueue[Closed] = DeadlineQueue(PALLET, "closed", Closed)
OLD: Sweep[bytes, int] = Sweep(PALLET, NONCES)
"""Through the nonces that the first version of the rules has kept."""


def on_opened(state: State, account: bytes) -> None:
    """Let a new account count from where no earlier one of the same key has been."""
    first = FIRST.get(state)
    if first and not NONCES.contains(state, account):
        NONCES.put(state, account, first)


def on_closed(ctx: Context, account: bytes) -> None:
    """Have the nonce of an account forgotten, unless it is opened again."""
    CLOSED.schedule(ctx.state, ctx.clock + REMEMBERED, Closed(account))


def forget(ctx: Context, is_open: Callable[[State, bytes], bool]) -> None:
    """Forget the nonces of accounts that have been closed for so long."""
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
    """Begin to look for accounts that were closed under version 1."""
    OLD.begin(state)
