"""Workers pallet: the asks of solvers and verifiers, and the bonds that back their jobs.

An account registers in a *role* with a *bond*, which is held of its balance, and an *ask*: a price per gas, and a
capacity. A *job* is one worker's part in one task, and is identified by the task's id. It locks a *stake*, which can be
slashed, and a *reserve* for the costs of its duties. Other pallets decide when to lock, unlock and slash.

**Start with** `storage.Worker`, then `lock`, `unlock` and `slash` in `bonds`. `auction` draws a solver and its price.

Storage
-------
- By account and role: `WORKERS`, `UNBONDING`, the declared runtime version in `KNOWLEDGE`, `LIMITS`, `TERMS`,
  `TOLERATES`, `PAUSED`, `DOWNGRADED`, `LEASES` and `TIME_AWAY`.
- By account and job: the stake in `LOCKS`, the reserve in `RESERVED`, unpaid fees in `TABS`, a solver's `GAS`,
  `WATCHES` and `LEAVES`.
- By role: the `ROSTER` of accounts, and the `STAKES` that draws go by.
- The queue of `LEASE_CHECKS` with its index `NEXT_CHECKS`, and the sweep over the `UNLEASED` workers after the upgrade.
- The block of the last `ROLL_CALL`.

Calls
-----
- The bond: ``register``, ``bond_more``, ``unbond`` and ``withdraw`` (`calls`).
- The offer: ``set_ask``, ``declare`` and ``set_limits`` (`calls`), ``set_terms`` and ``take_tolerant`` (`consent`).
- A sign of life: ``renew`` (`leases`). `presence` tells when it is due.

States
------
A worker has no status field. It is *absent* while its renewal is overdue or its capacity is 0 (`presence`). Its own
ask, a missed acceptance (`consent`) or an expired lease (`leases`) sets that capacity. Its tokens move as follows:

==========  ==========  ==================================================================================
from        to          when
==========  ==========  ==================================================================================
free        spare bond  ``register``, ``bond_more``
spare bond  locked      it is drawn for a job (`bonds.lock`)
locked      spare bond  the job ends (`bonds.unlock`), or a duty uses its reserve (`bonds.unlock_reserve`)
locked      (lost)      it is fined or slashed (`bonds.slash`)
spare bond  unbonding   ``unbond``
unbonding   free        ``withdraw``, after ``unbonding_blocks``
spare bond  free        it pays for a duty, or a larger bond evicts it (`bonds.free_spare`)
==========  ==========  ==================================================================================
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.workers.bonds import (
    draw_weight, free_spare, is_available, lock, locked, lowest_ask, require_worker, roster, slash, spare_bond,
    standing_asks, unlock, unlock_reserve,
)
from solvent.runtime.pallets.workers.calls import BondMore, Declare, Register, SetAsk, SetLimits, Unbond, Withdraw
from solvent.runtime.pallets.workers.consent import PAUSED, TERMS, TOLERATES, SetTerms, TakeTolerant, Terms
from solvent.runtime.pallets.workers.draws import Ask, Choice, choose_solver, choose_verifiers
from solvent.runtime.pallets.workers.leases import Renew
from solvent.runtime.pallets.workers.storage import (
    KNOWLEDGE, LEASES, LIMITS, LOCKS, PALLET, RESERVED, ROLES, ROSTER, SOLVER, STAKES, UNBONDING, VERIFIER, WORKERS,
    AlreadyRegistered, AskChanged, BadAsk, Bonded, BondInUse, BondLocked, BondTooSmall, BondUnlocked, Chunk, Knowledge,
    Lease, Limits, Lock, NothingToWithdraw, NotRegistered, Registered, Role, RosterFull, Slashed, TooManyChunks,
    Unbonded, UnknownRole, Withdrawn, Worker, bond_reason, parameters,
)
