"""Leases: a worker shows in time that it still runs, or is absent (`presence`). That costs no fine.

``renew``, ``register``, ``set_ask`` and ``declare`` all renew a lease. If it expires, the chain pauses the ask
(`consent.pause`), so that draws no longer look at it. The worker then returns with a new ask, and before that with any
renewal. Draws whose beacon is already fixed skip a worker that returns.

Workers of runtime versions 4 to 6 send no ``renew``, but resume a paused ask, so they get a longer lease. Earlier ones
get none. Nor does anybody on a chain with one author, whose blocks measure no time.
"""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.deadlines import Cursor, DeadlineQueue
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import system
from solvent.runtime.pallets.workers import consent, presence
from solvent.runtime.pallets.workers.bonds import put_worker, require_worker, roster_size
from solvent.runtime.pallets.workers.storage import KNOWLEDGE, LEASES, PALLET, TIME_AWAY, Knowledge, Lease, parameters
from solvent.runtime.random_draws import derive_number
from solvent.runtime.state import Map, State
from solvent.runtime.sweeps import Sweep
from solvent.runtime.weights import CALLS

LEASE_BLOCKS = 1_800
"""The shortest lease."""
LONG_LEASE_BLOCKS = 10_800
"""The shortest lease of a worker that sends no ``renew``, and so is paused even while it is online."""
LEASE_BLOCKS_PER_WORKER = 4
"""Leases grow with a role's roster, so that its idle workers together renew once in two blocks."""
BUSY_BLOCKS = 100
"""The shortest interval between the renewals of a worker with jobs."""
BUSY_RENEWALS_PER_BLOCK = 16
"""That interval grows with a role's roster, so that a block has at most so many of them on average."""
SWEPT = 32
"""The workers that a block gives their first lease, after the upgrade."""


class Renew(Record):
    """Show that this worker still runs in ``role``."""

    role: str
    """``solver`` or ``verifier``."""


class LeaseCheck(Record):
    """A queue item: look whether a lease has expired."""

    account: AccountId
    """The worker's account."""
    role: str
    """The worker's `Role`."""


LEASE_CHECKS: DeadlineQueue[LeaseCheck] = DeadlineQueue(PALLET, "lease_checks", LeaseCheck)
"""The leases to look at. A renewal adds no item: the check of a renewed lease schedules the next one."""
NEXT_CHECKS: Map[tuple[bytes, str], int] = PALLET.map("next_checks", tuple[AccountId, str], U63)
"""(account, role) -> the clock height of its item in that queue. It outlasts a lease, so no calls can add a second."""
UNLEASED: Sweep[tuple[bytes, str], Knowledge] = Sweep(PALLET, KNOWLEDGE)
"""The sweep over the workers from before runtime version 7."""


def _is_due(state: State, origin: bytes, args: Renew) -> bool:
    due = presence.renewal_due(state, origin, args.role)
    return due is not None and system.CLOCK.get(state) >= due


@PALLET.call(weight=CALLS["workers.renew"], operational=_is_due, free=_is_due)
def renew(ctx: Context, origin: AccountId, args: Renew) -> None:
    """Stay in the draws, and keep jobs from going to other workers. It does not resume a paused ask.

    When it is due, it is free and operational, so that full blocks cannot keep it out. Before that it costs the fee.
    """
    require_worker(ctx.state, origin, args.role)
    extend(ctx, origin, args.role)


def extend(ctx: Context, account: bytes, role: str) -> None:
    """Start a worker's lease again, on the terms of the version that it declares."""
    key = (account, role)
    if presence.is_overdue(ctx.state, *key):
        _note_return(ctx, account, role)
    lease = _build_lease(ctx, account, role)
    if lease is None:
        LEASES.delete(ctx.state, key)
        return
    _put(ctx, account, role, replace(lease, has_lapsed=consent.PAUSED.contains(ctx.state, key)))


def _note_return(ctx: Context, account: bytes, role: str) -> None:
    """Count an overdue worker's time away, and keep it out of the draws whose beacon it may have seen."""
    worker = require_worker(ctx.state, account, role)
    if worker.jobs:
        TIME_AWAY.put(ctx.state, (account, role), presence.count_time_away(ctx.state, account, role))
    put_worker(ctx.state, replace(worker, since=ctx.number))


def _build_lease(ctx: Context, account: bytes, role: str) -> Lease | None:
    """Return a lease that starts now, or None if the worker gets none."""
    declaration = KNOWLEDGE.get(ctx.state, (account, role))
    if declaration is None or declaration.rules < consent.CONSENT_SINCE or system.has_one_author(ctx.state):
        return None
    registered = roster_size(ctx.state, role)
    is_renewing = declaration.rules >= presence.SINCE
    shortest = LEASE_BLOCKS if is_renewing else LONG_LEASE_BLOCKS
    busy_interval = max(BUSY_BLOCKS, -(-registered // BUSY_RENEWALS_PER_BLOCK))
    length = max(shortest, LEASE_BLOCKS_PER_WORKER * registered)
    is_busy = bool(require_worker(ctx.state, account, role).jobs)
    return Lease(
        block=ctx.number,
        renewed=ctx.clock,
        due=ctx.clock + (busy_interval if is_busy else length // 2),
        expires=ctx.clock + length,
        interval=busy_interval if is_renewing else 0,
        has_lapsed=False,
    )


def _put(ctx: Context, account: bytes, role: str, lease: Lease) -> None:
    LEASES.put(ctx.state, (account, role), lease)
    if not NEXT_CHECKS.contains(ctx.state, (account, role)):
        _schedule(ctx, LeaseCheck(account=account, role=role), lease)


def _schedule(ctx: Context, check: LeaseCheck, lease: Lease) -> None:
    """Schedule a worker's only check, early enough for any lease that may replace this one."""
    height = min(lease.expires, ctx.clock + LEASE_BLOCKS)
    NEXT_CHECKS.put(ctx.state, (check.account, check.role), height)
    LEASE_CHECKS.schedule(ctx.state, height, check)


@PALLET.on_initialize
def expire_leases(ctx: Context) -> None:
    """Pause the asks whose leases have expired."""
    state = ctx.state
    for check in LEASE_CHECKS.drain(ctx, parameters(state).deadlines_per_block, presence.queue_budget(state)):
        ctx.consume(CALLS["workers.lease"])
        key = (check.account, check.role)
        NEXT_CHECKS.delete(state, key)
        lease = LEASES.get(state, key)
        if lease is None:
            continue
        if ctx.clock < lease.expires:
            _schedule(ctx, check, lease)
        else:
            consent.pause(ctx, check.account, check.role)


@PALLET.on_upgrade(7)
def start_leases(state: State) -> None:
    """Start the queue of leases at the current clock height, and the sweep that grants the first ones."""
    LEASE_CHECKS.cursor.put(state, Cursor(block=system.CLOCK.get(state), index=0))
    if not system.has_one_author(state):
        UNLEASED.begin(state)


@PALLET.on_initialize
def grant_first_leases(ctx: Context) -> None:
    """Give leases to some of the workers from before the upgrade.

    Each is up to twice as long as usual. Otherwise all workers that send no ``renew`` would always pause together.
    """
    for (account, role), _ in UNLEASED.take(ctx.state, SWEPT):
        ctx.consume(CALLS["workers.lease"])
        lease = _build_lease(ctx, account, role)
        if lease is None or LEASES.contains(ctx.state, (account, role)):
            continue
        if require_worker(ctx.state, account, role).capacity:  # the others get theirs with their next ask
            delay = derive_number(account, b"lease" + role.encode(), lease.expires - lease.renewed)
            _put(ctx, account, role, replace(lease, block=0, expires=lease.expires + delay))


@PALLET.check
def check_leases(state: State) -> None:
    """Check that leases end with their worker, and that each tells of a paused ask, or can expire."""
    scheduled = sorted((check.account, check.role) for _, check in LEASE_CHECKS.pending(state))
    if scheduled != sorted(NEXT_CHECKS.keys(state)):
        raise InvariantBroken("the queue of leases does not have one item for each worker that awaits a check")
    for key, lease in LEASES.items(state):
        if not consent.can_resume(state, *key):
            raise InvariantBroken(f"{key} has a lease, and is no worker that can resume its ask")
        if lease.has_lapsed and not consent.PAUSED.contains(state, key):
            raise InvariantBroken(f"the lease of {key} says that its ask is paused, and it is not")
        if require_worker(state, *key).capacity and not NEXT_CHECKS.contains(state, key):
            raise InvariantBroken(f"the lease of {key} would never expire: {lease}")
