"""Staking pallet: validator stakes, elections, slashing and rewards.

`storage` explains the rules and declares records, storage, events and errors. `calls` has the calls, `stakes` ranks and
slashes stakes, `elections` runs once per era, and `rewards` pays validators for their blocks.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.staking.calls import Bond, BondMore, Chill, Unbond, Validate, Withdraw
from solvent.runtime.pallets.staking.elections import hold_election
from solvent.runtime.pallets.staking.rewards import (
    EARNINGS, REWARD_REASON, Earnings, count_block, earnings_of, pending_rewards, reserve_reward, validators_part,
)
from solvent.runtime.pallets.staking.stakes import elect, require_ledger, slash, stake_of, stop_validating
from solvent.runtime.pallets.staking.storage import (
    CANDIDATES, LEDGERS, MAXIMUM_CHUNKS, PALLET, REASON, AlreadyBonded, AlreadyValidating, Bonded, Chilled, Chunk,
    Elected, Ledger, NotBonded, NothingToUnbond, NothingToWithdraw, NotValidating, Slashed, StakesTooLarge,
    StakeTooSmall, TooManyChunks, Unbonded, Validating, Withdrawn, parameters,
)
