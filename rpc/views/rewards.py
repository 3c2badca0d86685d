"""The view of a validator's earnings."""

from __future__ import annotations

from solvent.rpc.answers.explorer import ValidatorEarningsJson
from solvent.runtime.pallets import staking
from solvent.runtime.state import State


def render_earnings(state: State, account: bytes) -> ValidatorEarningsJson | None:
    """Return what a validator has earned, or None if the chain has counted no block of it."""
    earned = staking.EARNINGS.get(state, account)
    if earned is None:
        return None
    return {
        "blocks": earned.blocks,
        "taskFees": str(earned.task_fees),
        "transactionFees": str(earned.transaction_fees),
        "unpaidBlocks": earned.unpaid_blocks,
        "pending": str(staking.pending_rewards(state).get(account, 0)),
    }
