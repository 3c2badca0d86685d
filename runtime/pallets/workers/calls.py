"""Extrinsics of the workers pallet: register, set an ask, declare a version and limits, bond, unbond and withdraw."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Record, replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances
from solvent.runtime.pallets.workers import consent, leases
from solvent.runtime.pallets.workers.bonds import (
    free_spare,
    put_worker,
    require_worker,
    roster,
    roster_size,
    roster_weight,
)
from solvent.runtime.pallets.workers.storage import (
    KNOWLEDGE,
    LEASES,
    LIMITS,
    MAXIMUM_CHUNKS,
    PALLET,
    ROLES,
    TIME_AWAY,
    UNBONDING,
    WORKERS,
    AlreadyRegistered,
    AskChanged,
    BadAsk,
    Bonded,
    BondInUse,
    BondTooSmall,
    Chunk,
    Knowledge,
    Limits,
    NothingToWithdraw,
    Registered,
    RosterFull,
    TooManyChunks,
    Unbonded,
    UnknownRole,
    Withdrawn,
    Worker,
    bond_reason,
    parameters,
)
from solvent.runtime.random_draws import derive_number
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

EVICTION_WINDOW = 256
"""Workers of a full role among whom a newcomer looks for one to replace."""


class Register(Record):
    """Offer to work in ``role`` with a bond; ``price`` is for a unit of gas, ``capacity`` the jobs held at once."""

    role: str
    """``solver`` or ``verifier``."""
    bond: U63
    """The units to hold as a bond; at least ``minimum_bond``."""
    price: U63
    """The least pay per gas, in units; at least 1."""
    capacity: U32
    """How many jobs to hold at once; at most ``maximum_capacity``."""


class SetAsk(Record):
    """Ask for another price or capacity. A capacity of 0 pauses."""

    role: str
    """``solver`` or ``verifier``."""
    price: U63
    """The least pay per gas, in units; at least 1."""
    capacity: U32
    """How many jobs to hold at once; at most ``maximum_capacity``."""


class Declare(Record):
    """Declare the latest runtime version that this worker supports in ``role``."""

    role: str
    """``solver`` or ``verifier``."""
    rules: U32
    """The runtime version."""


class SetLimits(Record):
    """Be drawn in ``role`` only for tasks that take at most so many bytes of ``memory`` and of ``disk``."""

    role: str
    """``solver`` or ``verifier``."""
    memory: U63
    """The most memory that a task may need, in bytes."""
    disk: U63
    """The most disk that a task may need, in bytes."""


class BondMore(Record):
    """Add ``amount`` to the bond."""

    role: str
    """``solver`` or ``verifier``."""
    amount: U63
    """The units to add."""


class Unbond(Record):
    """Take ``amount`` out of the bond, down to the minimum or to nothing."""

    role: str
    """``solver`` or ``verifier``."""
    amount: U63
    """The units to unbond, which no job may lock."""


class Withdraw(Record):
    """Withdraw all unbonded tokens whose waiting period is over."""

    role: str
    """``solver`` or ``verifier``."""


def weigh_joining(state: State, args: Register | BondMore) -> int:
    """Return the weight of joining the roster and, in a full role, of finding a worker to evict."""
    is_full = roster_size(state, args.role) >= parameters(state).maximum_workers
    eviction = CALLS["workers.ask"] * min(roster_size(state, args.role), EVICTION_WINDOW) if is_full else 0
    return roster_weight(state, args.role) + eviction


@PALLET.call(weight=CALLS["workers.register"], load=weigh_joining)
def register(ctx: Context, origin: AccountId, args: Register) -> None:
    """Start to work in a role."""
    market = parameters(ctx.state)
    _require_role(args.role)
    _require_ask(market, args.price, args.capacity)
    existing = WORKERS.get(ctx.state, (origin, args.role))
    if existing is not None and existing.bond > 0:
        raise AlreadyRegistered(f"this account is a {args.role} with a bond of {existing.bond} units")
    if args.bond < market.minimum_bond:
        raise BondTooSmall(f"a bond of {args.bond} units; at least {market.minimum_bond} are needed")
    _evict_if_full(ctx, args.role, args.bond)
    balances.hold(ctx, origin, bond_reason(args.role), args.bond)
    # A worker that returns keeps its record of jobs and faults.
    worker = existing or Worker(
        account=origin,
        role=args.role,
        price=0,
        capacity=0,
        bond=0,
        locked=0,
        since=0,
        jobs=(),
        completed=0,
        faults=0,
        slashed=0,
    )
    put_worker(ctx.state, replace(worker, price=args.price, capacity=args.capacity, bond=args.bond, since=ctx.number))
    consent.PAUSED.delete(ctx.state, (origin, args.role))
    leases.extend(ctx, origin, args.role)
    ctx.deposit(Registered(account=origin, role=args.role, bond=args.bond, price=args.price, capacity=args.capacity))


def _resumes_paused_ask(state: State, origin: bytes, args: SetAsk) -> bool:
    if not consent.PAUSED.contains(state, (origin, args.role)):
        return False
    worker = require_worker(state, origin, args.role)
    return worker.bond > 0 and args.price == worker.price and args.capacity > 0


@PALLET.call(weight=CALLS["workers.set_ask"], operational=_resumes_paused_ask, free=_resumes_paused_ask)
def set_ask(ctx: Context, origin: AccountId, args: SetAsk) -> None:
    """Change the standing ask.

    Resuming an ask that the chain has paused, at its old price, is free and operational. Otherwise a cheat could keep
    verifiers out with tips.
    """
    worker = require_worker(ctx.state, origin, args.role)
    _require_ask(parameters(ctx.state), args.price, args.capacity)
    put_worker(ctx.state, replace(worker, price=args.price, capacity=args.capacity, since=ctx.number))
    consent.PAUSED.delete(ctx.state, (origin, args.role))
    leases.extend(ctx, origin, args.role)
    ctx.deposit(AskChanged(account=origin, role=args.role, price=args.price, capacity=args.capacity))


@PALLET.call(weight=CALLS["workers.declare"])
def declare(ctx: Context, origin: AccountId, args: Declare) -> None:
    """Declare the latest runtime version that this worker supports. The default is version 1."""
    require_worker(ctx.state, origin, args.role)
    # A downgrade must not withdraw consent from jobs in progress (`consent.has_declared`).
    if args.rules < consent.CONSENT_SINCE and consent.can_resume(ctx.state, origin, args.role):
        consent.DOWNGRADED.put(ctx.state, (origin, args.role), ctx.number)
    KNOWLEDGE.put(ctx.state, (origin, args.role), Knowledge(rules=args.rules, since=ctx.number))
    leases.extend(ctx, origin, args.role)


@PALLET.call(weight=CALLS["workers.set_limits"])
def set_limits(ctx: Context, origin: AccountId, args: SetLimits) -> None:
    """Set the largest footprint that this worker takes. Like a new ask, it applies only to later draws."""
    worker = require_worker(ctx.state, origin, args.role)
    LIMITS.put(ctx.state, (origin, args.role), Limits(memory=args.memory, disk=args.disk))
    put_worker(ctx.state, replace(worker, since=ctx.number))


@PALLET.call(weight=CALLS["workers.bond_more"], load=weigh_joining)
def bond_more(ctx: Context, origin: AccountId, args: BondMore) -> None:
    """Raise the bond, hence the weight in draws and the jobs it can back."""
    worker = require_worker(ctx.state, origin, args.role)
    bond = worker.bond + args.amount
    minimum = parameters(ctx.state).minimum_bond
    if bond < minimum:
        raise BondTooSmall(f"the bond would be {bond} units; at least {minimum} are needed")
    if worker.bond == 0:
        _evict_if_full(ctx, args.role, bond)
    balances.hold(ctx, origin, bond_reason(args.role), args.amount)
    put_worker(ctx.state, replace(worker, bond=bond, since=ctx.number))
    ctx.deposit(Bonded(account=origin, role=args.role, amount=args.amount, bond=bond))


@PALLET.call(weight=CALLS["workers.unbond"], load=lambda state, args: roster_weight(state, args.role))
def unbond(ctx: Context, origin: AccountId, args: Unbond) -> None:
    """Lower the bond. What jobs lock must stay."""
    market = parameters(ctx.state)
    key = (origin, args.role)
    worker = require_worker(ctx.state, origin, args.role)
    chunks = UNBONDING.get(ctx.state, key) or ()
    if len(chunks) >= MAXIMUM_CHUNKS:
        raise TooManyChunks(f"{len(chunks)} withdrawals are waiting, the first until block {chunks[0].release}")
    if args.amount == 0 or worker.bond - args.amount < worker.locked:
        raise BondInUse(f"cannot unbond {args.amount} units: {worker.bond - worker.locked} units back no job")
    left = worker.bond - args.amount
    if 0 < left < market.minimum_bond:
        raise BondTooSmall(f"{left} units would be left; at least {market.minimum_bond} are needed, or none")
    release = ctx.clock + market.unbonding_blocks
    UNBONDING.put(ctx.state, key, (*chunks, Chunk(amount=args.amount, release=release)))
    put_worker(ctx.state, replace(worker, bond=left, since=ctx.number))
    ctx.deposit(Unbonded(account=origin, role=args.role, amount=args.amount, bond=left, release=release))


@PALLET.call(weight=CALLS["workers.withdraw"])
def withdraw(ctx: Context, origin: AccountId, args: Withdraw) -> None:
    """Release unbonded tokens. A worker without bond and jobs is removed with the last of them."""
    key = (origin, args.role)
    chunks = UNBONDING.get(ctx.state, key) or ()
    ready = sum(chunk.amount for chunk in chunks if chunk.release <= ctx.clock)
    if ready == 0:
        raise NothingToWithdraw(f"{len(chunks)} withdrawals are waiting, and none is due at block {ctx.clock}")
    balances.release(ctx, origin, bond_reason(args.role), ready)
    waiting = tuple(chunk for chunk in chunks if chunk.release > ctx.clock)
    if waiting:
        UNBONDING.put(ctx.state, key, waiting)
    else:
        UNBONDING.delete(ctx.state, key)
        _prune(ctx.state, *key)
    ctx.deposit(Withdrawn(account=origin, role=args.role, amount=ready))


def _evict_if_full(ctx: Context, role: str, bond: int) -> None:
    """If a role is full, evict a worker to make room for a larger ``bond``. Raises `RosterFull`.

    Otherwise minimum bonds could keep everybody else out. It looks at `EVICTION_WINDOW` workers, which the parent's
    hash picks, and evicts the smallest without a job. That bond is released at once.
    """
    most = parameters(ctx.state).maximum_workers
    if roster_size(ctx.state, role) < most:
        return
    accounts = roster(ctx.state, role)
    first = derive_number(ctx.parent_hash, b"eviction", len(accounts)) if len(accounts) > EVICTION_WINDOW else 0
    window = (*accounts[first:], *accounts[:first])[:EVICTION_WINDOW]
    candidates = [require_worker(ctx.state, who, role) for who in window]
    idle = [worker for worker in candidates if not worker.jobs]
    smallest = min(idle, key=lambda worker: worker.bond, default=None)
    if smallest is None or smallest.bond >= bond:
        raise RosterFull(
            f"{most} accounts are registered as {role}, and of {len(window)} that were looked at, none without a job "
            f"has less than {bond} units: bond more, or try again"
        )
    free_spare(ctx, smallest.account, role, smallest.bond)
    _prune(ctx.state, smallest.account, role)


def _prune(state: State, who: bytes, role: str) -> None:
    """Delete a worker that has no bond, no jobs and nothing unbonding."""
    worker = WORKERS.get(state, (who, role))
    if worker is not None and not worker.bond and not worker.jobs and not UNBONDING.contains(state, (who, role)):
        WORKERS.delete(state, (who, role))
        KNOWLEDGE.delete(state, (who, role))
        LEASES.delete(state, (who, role))
        TIME_AWAY.delete(state, (who, role))
        LIMITS.delete(state, (who, role))
        consent.remove_terms(state, who, role)


@PALLET.check
def check_limits(state: State) -> None:
    """Check that limits are pruned with their worker."""
    for key in LIMITS.keys(state):
        if not WORKERS.contains(state, key):
            raise InvariantBroken(f"{key} is no worker, and the chain keeps its limits")


def _require_role(role: str) -> None:
    if role not in ROLES:
        raise UnknownRole(f"there is no role {role!r}; the roles are {' and '.join(ROLES)}")


def _require_ask(market: MarketParameters, price: int, capacity: int) -> None:
    if price == 0 or capacity > market.maximum_capacity:
        raise BadAsk(
            f"price {price}, capacity {capacity}: use a price from 1, a capacity up to {market.maximum_capacity}"
        )
