"""A task's minimum speed (`Options.minimum_speed`), in gas per block.

By default, deadlines allow for the slowest machine, which limits a task's size. A task that names a speed is drawn only
among workers whose terms promise it (`workers.consent`). Its deadlines, its challenge window and the replay times of
its disputes then assume that speed, also for challengers.
"""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.parameters import BlockParameters
from solvent.runtime.vm.gas import GAS_UNIT

MAXIMUM_SPEED = 2**63 - 1


def at_speed(market: MarketParameters, speed: int) -> MarketParameters:
    """Return the market parameters that give the deadlines of a task with this minimum speed."""
    training = max(market.training_gas_per_block, speed)
    replaying = max(market.gas_per_block, speed)
    return replace(market, training_gas_per_block=training, gas_per_block=replaying) if speed else market


def speed_in_gas(operations: int, block: BlockParameters) -> int:
    """Convert scalar operations per second to gas per block, rounding down."""
    return min(operations * block.slot_milliseconds // (1000 * GAS_UNIT), MAXIMUM_SPEED)


def speed_in_operations(speed: int, block: BlockParameters) -> int:
    """Convert gas per block to scalar operations per second, rounding up."""
    return -(-speed * 1000 * GAS_UNIT // block.slot_milliseconds)
