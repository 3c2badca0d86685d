"""Treasury pallet: the network's account, which receives a share of every fee and of every settled job.

Part of the latter is held for validators (`solvent.runtime.pallets.staking.rewards`).

Nobody holds its key: the account id is a hash of its name. Rounding is in favour of the other side: the treasury's
share is rounded down and the author, or the payee, keeps the remainder.

The pallet has no storage and no calls. Its funds are the balances of `ACCOUNT`, which the payments pallet spends, and
of the jackpot pool `POT`. Start at `distribute_fees`.
"""

from __future__ import annotations

from typing import Any

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.pallet import Context, InvariantBroken, Pallet
from solvent.runtime.pallets import balances, staking, system
from solvent.runtime.parameters import PARTS
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged

PALLET = Pallet("treasury")
ACCOUNT = balances.TREASURY
"""The treasury's account id."""
POT = hash_tagged(b"solvent:account", b"jackpot")
"""The account of the jackpot pool, which tasks pay into and which rewards finding a forced error (pallet `jackpot`)."""

# --- events


@PALLET.event
class FeesDistributed(Record):
    """A block's fees and tips were split between its author and the treasury."""

    author: AccountId
    """The account of the block's author."""
    author_amount: U63
    """The units that the author received."""
    treasury_amount: U63
    """The units that the treasury received."""


# --- hooks


@PALLET.on_finalize
def distribute_fees(ctx: Context) -> None:
    """Split the block's fees and tips between the treasury and the author.

    If the author has no account, and its share is too small to create one, the treasury gets everything.
    """
    treasury_amount = compute_share(ctx.state, ctx.fees)
    author_amount = ctx.fees - treasury_amount
    if balances.free(ctx.state, ctx.author) + author_amount < balances.existential_deposit(ctx.state):
        treasury_amount = ctx.fees
        author_amount = 0
    staking.count_block(ctx, author_amount)
    if ctx.fees == 0:
        return
    balances.credit(ctx, ACCOUNT, treasury_amount)
    balances.credit(ctx, ctx.author, author_amount)
    ctx.deposit(FeesDistributed(author=ctx.author, author_amount=author_amount, treasury_amount=treasury_amount))
    ctx.fees = 0


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Open both accounts with the existential deposit, so that no share is ever too small for them."""
    minimum = balances.existential_deposit(state)
    for account in (ACCOUNT, POT):
        balances.ACCOUNTS.put(state, account, balances.Account(free=minimum, held=0))
        balances.ISSUANCE.put(state, balances.ISSUANCE.get(state) + minimum)


# --- functions


def compute_share(state: State, amount: int) -> int:
    """Return the treasury's share of fees, rounded down."""
    return amount * system.parameters(state).fees.treasury_share // PARTS


@PALLET.check
def check(state: State) -> None:
    """Check the invariants: the treasury's account and the jackpot pool exist."""
    if min(balances.free(state, account) for account in (ACCOUNT, POT)) < balances.existential_deposit(state):
        raise InvariantBroken("the account of the treasury or of the pot is closed")
