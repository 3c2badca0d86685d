"""Staking pallet: validator stakes, elections, slashing and rewards.

Each era, the candidates with the largest own stakes are elected; equal stakes are ranked by account id. The stake at
that moment is a validator's weight in the slot lottery, in finality votes and in slashes. If nobody stands, the set
continues and its era does not end. Elections skip absent validators (`presence`).

Storage: each account's stake (`LEDGERS`), the `CANDIDATES`, validators' `EARNINGS`, and the `AUTHORS` of unpaid blocks.
`PRESENCE`, `ABSENT`, `SEATED` and `NEXT_TURN` record who authors its blocks.

Calls, and the transitions that they make:

- `bond`, `bond_more`: free balance -> stake.
- `unbond`: stake -> unbonding.
- `withdraw`: unbonding -> free balance, after ``unbonding_eras``.
- `validate`: an account with a stake and a session key becomes a candidate. `chill` undoes that.
- `report_presence`, signed by a session key: an absent candidate -> one that can be elected.

Unbonding stake counts in no new election, but can be slashed until it is withdrawn. That outlasts the time to report an
offence of any set that it was part of (`session.is_punishable`). The delay counts eras, and an era ends only when the
next set is active, so a stall of the chain or of finality frees no stake that still has weight.

Start at `calls`, then read `elections.hold_election` and `stakes.slash`. `storage` has the declarations, and `rewards`
pays validators for their blocks.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.staking.calls import Bond, BondMore, Chill, Unbond, Validate, Withdraw
from solvent.runtime.pallets.staking.elections import hold_election
from solvent.runtime.pallets.staking.presence import (
    ReportPresence, is_absent, is_report_due, note_next_turn, validator_of,
)
from solvent.runtime.pallets.staking.rewards import (
    EARNINGS, REWARD_REASON, Earnings, count_block, earnings_of, pending_rewards, reserve_reward, validators_part,
)
from solvent.runtime.pallets.staking.stakes import elect, require_ledger, slash, stake_of, stop_validating
from solvent.runtime.pallets.staking.storage import (
    ABSENT, CANDIDATES, LEDGERS, MAXIMUM_CHUNKS, NEXT_TURN, PALLET, PRESENCE, REASON, SEATED, Absence, AlreadyBonded,
    AlreadyValidating, Bonded, Chilled, Chunk, Elected, Ledger, NoReportDue, NotBonded, NothingToUnbond,
    NothingToWithdraw, NotValidating, Presence, Slashed, StakesTooLarge, StakeTooSmall, TooManyChunks, Unbonded,
    Validating, Withdrawn, parameters,
)
