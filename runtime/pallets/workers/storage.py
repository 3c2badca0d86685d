"""Records, storage, events and errors of the workers pallet. Amounts are in units.

A job locks part of a bond until nobody can dispute it any more. Only what no job locks can be unbonded. A draw goes by
the bonds and asks that were committed before its beacon, and skips workers that have changed theirs since.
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
    """Train tasks, and register their proofs."""
    VERIFIER = "verifier"
    """Audit proofs, and profile tolerant tasks."""


ROLES = SOLVER, VERIFIER = tuple(map(str, Role))
"""The values as plain strings, as records store them."""
MAXIMUM_CHUNKS = 16
"""Withdrawals that one worker may have waiting."""


class Worker(Record):
    """One account in one role."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    price: U63
    """The least pay that it asks per gas."""
    capacity: U32
    """How many jobs it offers to hold at once; 0 if its ask is paused."""
    bond: U63
    """Its bond, with the locked part and without what is unbonding. This is its weight in draws."""
    locked: U63
    """The stakes and reserves of its jobs, together."""
    since: U63
    """The block in which it last changed its ask, bond or limits. Draws that go by an earlier block skip it."""
    jobs: tuple[Hash, ...]
    """The ids of the tasks that lock part of its bond."""
    completed: U63
    """How many jobs it has completed."""
    faults: U63
    """How often it was fined or slashed."""
    slashed: U63
    """The sum of those fines and slashes."""


class Lock(Record):
    """A job's stake: the part of a worker's bond that can be slashed for it."""

    role: str
    """The worker's `Role`."""
    amount: U63
    """What is left of the stake."""


class Tab(Record):
    """The transaction fees that a worker owes for a job, and pays when the job ends."""

    calls: U63 = 0
    """The fees of its own calls, which the job's credit limits (`bonds.can_owe`)."""
    moves: U63 = 0
    """The fees of moves in its disputes, and of demands on it. Others cause these, so they use up no credit."""


class Chunk(Record):
    """Tokens that are unbonding."""

    amount: U63
    """What was taken out of the bond."""
    release: U63
    """The clock height from which it can be withdrawn."""


class Knowledge(Record):
    """A worker's declaration of the latest runtime version that it supports."""

    rules: U32
    """The runtime version."""
    since: U63
    """The block of the declaration."""


class Limits(Record):
    """Bytes of memory and of disk that a worker gives to its tasks."""

    memory: U63
    """The most memory that a task may need."""
    disk: U63
    """The most disk that a task may need."""

    def covers(self, needed: Limits) -> bool:
        """Return whether these limits cover the ``needed`` memory and disk."""
        return self.memory >= needed.memory and self.disk >= needed.disk


class Lease(Record):
    """How long a worker counts as present without another sign of life (`leases`).

    Its times are fixed at each renewal. If they followed the roster, rivals could end it early by leaving.
    """

    block: U63
    """The block of the last renewal; 0 if the upgrade granted the lease, and the worker has not been seen since."""
    renewed: U63
    """The clock height of that renewal or grant."""
    due: U63
    """The clock height from which the next renewal is free. A first job or a roll call brings it forward."""
    expires: U63
    """The clock height from which the chain pauses the ask."""
    interval: U63
    """The blocks between renewals while the worker has jobs; 0 if its release sends none."""
    has_lapsed: bool
    """Whether the chain has paused the ask, and it has not been set since (`consent.pause`)."""


class Watch(Record):
    """The terms on which a worker that computes for a job may be silent (`presence`)."""

    role: str
    """The worker's `Role`."""
    began: U63
    """The clock height at which it began to compute."""
    patience: U63
    """The blocks for which it may be silent, however little it has worked."""


class Leave(Record):
    """How a watched worker's time away counts towards one job (`presence.extend_deadline`)."""

    before: U63 = 0
    """Its `TIME_AWAY` when it began to compute."""
    granted: U63 = 0
    """The blocks that were added to the job's deadline."""


# --- storage

WORKERS: Map[tuple[bytes, str], Worker] = PALLET.map("workers", tuple[AccountId, str], Worker)
"""(account, role) -> the worker."""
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
"""(account, role) -> the tokens that it has unbonded and not yet withdrawn, the oldest first."""
KNOWLEDGE: Map[tuple[bytes, str], Knowledge] = PALLET.map("knowledge", tuple[AccountId, str], Knowledge)
"""(account, role) -> its declared runtime version. Without an entry, that is version 1."""
LIMITS: Map[tuple[bytes, str], Limits] = PALLET.map("limits", tuple[AccountId, str], Limits)
"""(account, role) -> its memory and disk. Without an entry, it is drawn for tasks of any size."""
LEASES: Map[tuple[bytes, str], Lease] = PALLET.map("leases", tuple[AccountId, str], Lease)
"""(account, role) -> its lease. Without an entry, it is never overdue."""
WATCHES: Map[tuple[bytes, bytes], Watch] = PALLET.map("watches", tuple[AccountId, Hash], Watch)
"""(account, job) -> its watch. Without an entry, silence does not cost the job."""
TIME_AWAY: Map[tuple[bytes, str], int] = PALLET.map("time_away", tuple[AccountId, str], U63)
"""(account, role) -> the clock blocks of all absences from which it has returned to a job."""
LEAVES: Map[tuple[bytes, bytes], Leave] = PALLET.map("leaves", tuple[AccountId, Hash], Leave)
"""(account, job) -> the leave of a watched worker. Without an entry, both of its numbers are 0."""

# --- events


@PALLET.event
class Registered(Record):
    """A worker registered in a role."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    bond: U63
    """Its bond."""
    price: U63
    """The least pay that it asks per gas."""
    capacity: U32
    """How many jobs it offers to hold at once; 0 if its ask is paused."""


@PALLET.event
class AskChanged(Record):
    """A worker asks for another price, or for more or fewer jobs."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    price: U63
    """The least pay that it asks per gas."""
    capacity: U32
    """How many jobs it offers to hold at once; 0 if its ask is paused."""


@PALLET.event
class Bonded(Record):
    """A worker added to its bond."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    amount: U63
    """What was added to the bond."""
    bond: U63
    """Its bond after the change."""


@PALLET.event
class Unbonded(Record):
    """Part of a bond backs no more jobs, and can be withdrawn from ``release`` on."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    amount: U63
    """What was taken out of the bond."""
    bond: U63
    """Its bond after the change."""
    release: U63
    """The clock height from which it can be withdrawn."""


@PALLET.event
class Withdrawn(Record):
    """Unbonded money is free again."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    amount: U63
    """What went back to the free balance."""


@PALLET.event
class BondLocked(Record):
    """A job locked part of a worker's bond."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    job: Hash
    """The task's id."""
    amount: U63
    """The job's stake and reserve."""


@PALLET.event
class BondUnlocked(Record):
    """A worker's job is over. The part of its bond that the job still locked is unlocked."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    job: Hash
    """The task's id."""
    amount: U63
    """What was left of the job's stake and reserve."""


@PALLET.event
class Slashed(Record):
    """A worker lost ``amount`` of a job's stake. The treasury received ``to_treasury``, and other accounts, such as
    challengers, the rest."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""
    job: Hash
    """The task's id."""
    amount: U63
    """What was taken from the job's stake."""
    to_treasury: U63
    """The part that went to the treasury."""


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
