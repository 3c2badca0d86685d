"""Records, storage, events and errors of the workers pallet.

A worker registers for a *role* with a *bond*, a held sum. Its *ask* is the price of a unit of gas and a *capacity*,
the jobs it will hold at once. A job *locks* part of the bond until nobody can dispute it any more; a *slash* takes from
that lock. Only what no job locks can be unbonded, and it can still not be withdrawn for longer than any window. A draw
goes by the bonds and asks that were committed before its beacon, and skips workers that have changed theirs since.
"""

from __future__ import annotations

from enum import StrEnum

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets import system
from solvent.runtime.sortition import Sortition
from solvent.runtime.state import Map, State

PALLET = Pallet("workers")


class Role(StrEnum):
    """What a worker offers to do."""

    SOLVER = "solver"
    VERIFIER = "verifier"


ROLES = SOLVER, VERIFIER = tuple(map(str, Role))
"""The values as plain strings, as records store them."""
MAXIMUM_CHUNKS = 16
"""Withdrawals that one worker may have waiting."""


class Worker(Record):
    """One account in one role. ``since`` is the block of the last change of its ask, bond or limits; ``jobs`` are
    the task ids that lock ``locked`` of ``bond``; ``faults`` counts slashes and ``slashed`` sums them."""

    account: AccountId
    role: str
    price: U63
    capacity: U32
    bond: U63
    locked: U63
    since: U63
    jobs: tuple[Hash, ...]
    completed: U63
    faults: U63
    slashed: U63


class Lock(Record):
    """The part of a worker's bond that backs one job."""

    role: str
    amount: U63


class Tab(Record):
    """The fees that a worker owes for a job: those of its own ``calls``, and of the ``moves`` in disputes that it has
    opened. An opponent can cause the moves, so they use up none of the job's credit."""

    calls: U63 = 0
    moves: U63 = 0


class Chunk(Record):
    """Unbonded money, to be withdrawn from clock height ``release`` on."""

    amount: U63
    release: U63


class Knowledge(Record):
    """The latest runtime version that a worker supports, declared in block ``since``."""

    rules: U32
    since: U63


class Limits(Record):
    """Bytes of memory and of disk that a worker gives to its tasks."""

    memory: U63
    disk: U63

    def covers(self, needed: Limits) -> bool:
        """Return whether these limits cover the ``needed`` memory and disk."""
        return self.memory >= needed.memory and self.disk >= needed.disk


# --- storage

WORKERS: Map[tuple[bytes, str], Worker] = PALLET.map("workers", tuple[AccountId, str], Worker)
ROSTER: Map[str, tuple[bytes, ...]] = PALLET.map("roster", str, tuple[AccountId, ...])
"""The accounts with a bond in each role, for clients. Draws do not read it."""
STAKES = {role: Sortition(PALLET, f"{role}_stakes") for role in ROLES}
"""The bonds and prices of the workers in each role whose ask is not paused."""
LOCKS: Map[tuple[bytes, bytes], Lock] = PALLET.map("locks", tuple[AccountId, Hash], Lock)
"""(account, job) -> lock. A key never has two roles on the same job."""
RESERVED: Map[tuple[bytes, bytes], int] = PALLET.map("reserved", tuple[AccountId, Hash], U63)
"""(account, job) -> what the job locks besides its `Lock`, for what its duties can cost; it is never slashed."""
TABS: Map[tuple[bytes, bytes], Tab] = PALLET.map("tabs", tuple[AccountId, Hash], Tab)
"""(account, job) -> the transaction fees that the worker owes for the job's duties. It pays them when the job ends."""
GAS: Map[tuple[bytes, bytes], int] = PALLET.map("gas", tuple[AccountId, Hash], U63)
"""(solver, job) -> the gas of its training. Jobs from before runtime version 4 have no entry."""
UNBONDING: Map[tuple[bytes, str], tuple[Chunk, ...]] = PALLET.map("unbonding", tuple[AccountId, str], tuple[Chunk, ...])
KNOWLEDGE: Map[tuple[bytes, str], Knowledge] = PALLET.map("knowledge", tuple[AccountId, str], Knowledge)
"""What workers have said that they know. Those without an entry know runtime version 1."""
LIMITS: Map[tuple[bytes, str], Limits] = PALLET.map("limits", tuple[AccountId, str], Limits)
"""What workers have stated. Those without an entry stand for tasks of every size."""

# --- events


@PALLET.event
class Registered(Record):
    """A worker registered in a role."""

    account: AccountId
    role: str
    bond: U63
    price: U63
    capacity: U32


@PALLET.event
class AskChanged(Record):
    """A worker asks for another price, or for more or fewer jobs."""

    account: AccountId
    role: str
    price: U63
    capacity: U32


@PALLET.event
class Bonded(Record):
    """A worker added to its bond."""

    account: AccountId
    role: str
    amount: U63
    bond: U63


@PALLET.event
class Unbonded(Record):
    """Part of a bond backs no more jobs, and can be withdrawn from ``release`` on."""

    account: AccountId
    role: str
    amount: U63
    bond: U63
    release: U63


@PALLET.event
class Withdrawn(Record):
    """Unbonded money is free again."""

    account: AccountId
    role: str
    amount: U63


@PALLET.event
class BondLocked(Record):
    """A job took part of a bond as security."""

    account: AccountId
    role: str
    job: Hash
    amount: U63


@PALLET.event
class BondUnlocked(Record):
    """A job is over for this worker: what was left of its lock backs nothing any more."""

    account: AccountId
    role: str
    job: Hash
    amount: U63


@PALLET.event
class Slashed(Record):
    """Part of a lock was taken; ``to_treasury`` of it went to the treasury, the rest to those who had a claim."""

    account: AccountId
    role: str
    job: Hash
    amount: U63
    to_treasury: U63


# --- errors


@PALLET.error
class UnknownRole(DispatchError):
    """There is no such role."""


@PALLET.error
class AlreadyRegistered(DispatchError):
    """The account works in this role already: change the ask, or bond more."""


@PALLET.error
class NotRegistered(DispatchError):
    """The account does not work in this role."""


@PALLET.error
class BondTooSmall(DispatchError):
    """The bond would be below the minimum. Bond more, or unbond all of it."""


@PALLET.error
class BondInUse(DispatchError):
    """Jobs lock that part of the bond: wait until they settle."""


@PALLET.error
class BadAsk(DispatchError):
    """A price of 0, or a capacity past the chain's bound."""


@PALLET.error
class RosterFull(DispatchError):
    """As many workers as the chain allows have registered for the role."""


@PALLET.error
class TooManyChunks(DispatchError):
    """Too many withdrawals are waiting: withdraw the oldest first."""


@PALLET.error
class NothingToWithdraw(DispatchError):
    """No unbonded money has waited long enough."""


# --- what every part of the market reads


def parameters(state: State) -> MarketParameters:
    """Return the network's market parameters."""
    return system.parameters(state).market


def bond_reason(role: str) -> bytes:
    """Return the reason under which a role's bond is held."""
    return b"bond:" + role.encode()
