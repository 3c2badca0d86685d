"""Workers pallet: the asks of solvers and verifiers, and the bonds that back their jobs.

`storage` declares records, storage, events and errors, and `calls` the extrinsics. `bonds` locks, unlocks and slashes,
`consent` has the workers' terms, and `auction` selects a solver and its price.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.workers.bonds import (
    draw_weight, free_spare, is_available, lock, locked, lowest_ask, require_worker, roster, slash, spare_bond,
    standing_asks, unlock, unlock_reserve,
)
from solvent.runtime.pallets.workers.calls import BondMore, Declare, Register, SetAsk, SetLimits, Unbond, Withdraw
from solvent.runtime.pallets.workers.consent import PAUSED, TERMS, SetTerms, Terms
from solvent.runtime.pallets.workers.draws import Ask, Choice, choose_solver, choose_verifiers
from solvent.runtime.pallets.workers.storage import (
    KNOWLEDGE, LIMITS, LOCKS, PALLET, RESERVED, ROLES, ROSTER, SOLVER, STAKES, UNBONDING, VERIFIER, WORKERS,
    AlreadyRegistered, AskChanged, BadAsk, Bonded, BondInUse, BondLocked, BondTooSmall, BondUnlocked, Chunk, Knowledge,
    Limits, Lock, NothingToWithdraw, NotRegistered, Registered, Role, RosterFull, Slashed, TooManyChunks, Unbonded,
    UnknownRole, Withdrawn, Worker, bond_reason, parameters,
)
