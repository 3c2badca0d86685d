"""Validators' pay: a part of the protocol's share of task fees, divided by the blocks that each has authored.

The part is held on the treasury's account, where no payment can spend it, until the session ends. Every block of the
session earns the same, so an author gains nothing from the block in which a task settles. No tokens are minted.
"""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, session, system
from solvent.runtime.pallets.staking.storage import PALLET
from solvent.runtime.parameters import PARTS
from solvent.runtime.state import Map, State, Value
from solvent.runtime.weights import CALLS

VALIDATOR_SHARE = PARTS // 2
"""The validators' part of the protocol's share of task fees."""
REWARD_REASON = b"rewards"
"""The reason under which the treasury's account holds the validators' part."""


class Earnings(Record):
    """A validator's blocks and pay so far."""

    blocks: U63
    """The number of blocks that it has authored."""
    unpaid_blocks: U63
    """Those of the current session, which are not rewarded yet."""
    task_fees: U63
    """The units that it received out of task fees."""
    transaction_fees: U63
    """The units that it received out of transaction fees and tips."""


EARNINGS: Map[bytes, Earnings] = PALLET.map("earnings", AccountId, Earnings)
"""Validator -> its blocks and pay."""
AUTHORS: Value[tuple[bytes, ...]] = PALLET.value("authors", tuple[AccountId, ...], ())
"""The validators with unpaid blocks."""


def earnings_of(state: State, account: bytes) -> Earnings:
    """Return what an account has earned as a validator."""
    return EARNINGS.get(state, account) or Earnings(blocks=0, unpaid_blocks=0, task_fees=0, transaction_fees=0)


def validators_part(protocol_share: int) -> int:
    """Return the validators' part of the protocol's share of a task's fees, rounded down."""
    return parts_of(protocol_share, VALIDATOR_SHARE)


def reserve_reward(ctx: Context, protocol_share: int) -> None:
    """Hold the validators' part of a share that the treasury has just received, unless the chain has one author."""
    if not system.has_one_author(ctx.state):
        balances.hold(ctx, balances.TREASURY, REWARD_REASON, validators_part(protocol_share))


def pending_rewards(state: State) -> dict[bytes, int]:
    """Return what each author would be paid if the session ended now. The remainder stays for the next session."""
    blocks = {account: earnings_of(state, account).unpaid_blocks for account in AUTHORS.get(state)}
    pool = balances.held(state, balances.TREASURY, REWARD_REASON)
    total = sum(blocks.values())
    return {account: pool * count // total for account, count in blocks.items()}


def count_block(ctx: Context, transaction_fees: int) -> None:
    """Record this block for its author, and the transaction fees that the author was paid for it."""
    if system.has_one_author(ctx.state):
        return
    before = earnings_of(ctx.state, ctx.author)
    if not before.unpaid_blocks:
        AUTHORS.put(ctx.state, (*AUTHORS.get(ctx.state), ctx.author))
    fees = min(before.transaction_fees + transaction_fees, balances.MAX_ISSUANCE)  # an author can tip itself
    EARNINGS.put(
        ctx.state,
        ctx.author,
        Earnings(
            blocks=before.blocks + 1,
            unpaid_blocks=before.unpaid_blocks + 1,
            task_fees=before.task_fees,
            transaction_fees=fees,
        ),
    )


@PALLET.on_initialize
def pay_rewards(ctx: Context) -> None:
    """Pay the last session's block authors, in the first block of a session."""
    if not session.has_begun(ctx):
        return
    for account, reward in pending_rewards(ctx.state).items():
        ctx.consume(CALLS["staking.reward.author"])
        balances.move_held(ctx, balances.TREASURY, REWARD_REASON, account, reward)
        before = earnings_of(ctx.state, account)
        EARNINGS.put(ctx.state, account, replace(before, unpaid_blocks=0, task_fees=before.task_fees + reward))
    AUTHORS.delete(ctx.state)


@PALLET.check
def check_authors(state: State) -> None:
    """Check the invariants: every validator with unpaid blocks is listed once."""
    unpaid = [account for account, earned in EARNINGS.items(state) if earned.unpaid_blocks]
    if sorted(unpaid) != sorted(AUTHORS.get(state)):
        raise InvariantBroken(f"{len(unpaid)} validators have unpaid blocks, and {len(AUTHORS.get(state))} are listed")
