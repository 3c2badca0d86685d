"""Presence: whether a worker is there, and what its absence means for its jobs.

A worker is *absent* while its ask is paused or the renewal of its lease (`leases`) is overdue. It is not drawn, and no
draw waits for its stake (`tasks.pool`). The chain, workers and clients all ask here. Heights are those of
`system.CLOCK`. There are no leases on a chain with one author, so nobody is overdue there.

A worker that computes for a job is *watched*. If it stays away for too long, `tasks.silence` or `proofs.silence`
replaces it: after a day if it has made progress, and otherwise within the hour. Its time away is added to the job's
deadline, up to a week in all. Time online is not, since a renewal proves no work.

An idle worker renews too seldom to tell whether the same outage has hit it. So a *roll call* precedes a replacement:
the renewals of some candidates become due, and only those that answer count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from solvent.runtime.codec import U63, AccountId, Hash, Record, replace
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import system
from solvent.runtime.pallets.workers.storage import (
    LEASES,
    LEAVES,
    LOCKS,
    PALLET,
    TIME_AWAY,
    WATCHES,
    WORKERS,
    Lease,
    Leave,
    Watch,
    Worker,
    parameters,
)
from solvent.runtime.parameters import day_blocks, week_blocks
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

SINCE = 7
"""The first runtime version whose workers renew their leases."""
ABSENCE_SINCE = 8
"""The first runtime version that draws no overdue worker, and adds time away to deadlines."""
FELL_SILENT = "fell silent"
"""The reason that events give if a silent worker is replaced."""
GRACE_BLOCKS = 50
"""Blocks that a due renewal may take before its worker counts as absent."""
MISSED_RENEWALS = 3
"""No job is lost in less than so many renewal intervals, however short the network's deadlines are."""
ROLL_CALL_BLOCKS = 100
"""Blocks by which a roll call precedes a replacement."""
ROLL_CALL_SIZE = 8
"""The most workers that one roll call asks."""
RECHECK_BLOCKS = 100
"""The least blocks between two searches for a silent worker's replacement."""


class Silence(NamedTuple):
    """The silence of a worker that should be computing."""

    since: int
    """The clock height of its last renewal, or at which it began to compute if that is later."""
    replaceable_from: int | None
    """The clock height from which it loses the job if another worker can take it; None if it has until the deadline."""


class SilenceCheck(Record):
    """A queue item: look whether a watched worker has fallen silent."""

    account: AccountId
    """The worker's account."""
    task: Hash
    """The task's id."""
    watch: Watch
    """The watch that it was scheduled for. With another one, the item is stale."""


ROLL_CALL = PALLET.value("roll_call", U63, 0)
"""The block of the last roll call. Idle workers subscribe to it, since every renewal changes `LEASES`."""

# --- asks


def last_seen(state: State, account: bytes, role: str) -> int | None:
    """Return the clock height at which a worker last renewed its lease, or None if it never has."""
    lease = LEASES.get(state, (account, role))
    return lease.renewed if lease is not None and lease.block else None


def renewal_due(state: State, account: bytes, role: str) -> int | None:
    """Return the clock height from which ``renew`` is free, or None if the worker has no need to renew."""
    lease = LEASES.get(state, (account, role))
    return None if lease is None else compute_due(lease, WORKERS.get(state, (account, role)))


def compute_due(lease: Lease | None, worker: Worker | None) -> int | None:
    """Return `renewal_due` from a worker's records, for clients that have read them."""
    if lease is None or not lease.interval:
        return None
    if worker is None or not worker.bond:  # only the roster's size bounds the number of free calls
        return None
    return lease.due if worker.jobs or worker.capacity else None


def is_overdue(state: State, account: bytes, role: str) -> bool:
    """Return whether a worker's renewal is so late that it is probably offline."""
    return is_past_grace(renewal_due(state, account, role), system.CLOCK.get(state))


def is_past_grace(due: int | None, clock: int) -> bool:
    """Return whether a renewal that is ``due`` at a clock height, if at all, is overdue at ``clock``."""
    return due is not None and clock >= due + GRACE_BLOCKS


def is_absent(state: State, account: bytes, role: str) -> bool:
    """Return whether a worker takes no jobs: it is overdue, or it or the chain has paused its ask."""
    worker = WORKERS.get(state, (account, role))
    return worker is None or not worker.capacity or is_overdue(state, account, role)


def count_time_away(state: State, account: bytes, role: str) -> int:
    """Return a worker's `TIME_AWAY` with the present absence, which began at most one interval before it was due."""
    total = TIME_AWAY.get(state, (account, role)) or 0
    lease = LEASES.get(state, (account, role))
    if lease is None or not is_overdue(state, account, role):
        return total
    return total + system.CLOCK.get(state) - lease.due + lease.interval


def is_renewing(state: State, account: bytes, role: str) -> bool:
    """Return whether a worker's release renews its lease, so that silence means that it is offline."""
    lease = LEASES.get(state, (account, role))
    return lease is not None and lease.interval > 0


# --- jobs


def expect_renewal(ctx: Context, account: bytes, role: str) -> None:
    """Make a worker's next renewal due as if it had jobs, but never in the past."""
    lease = LEASES.get(ctx.state, (account, role))
    if lease is None or not lease.interval:
        return
    due = max(lease.renewed + lease.interval, ctx.clock)
    if due < lease.due:
        LEASES.put(ctx.state, (account, role), replace(lease, due=due))


def call_roll(ctx: Context, accounts: Sequence[bytes], role: str) -> None:
    """Ask the first of these workers for a renewal. One that does not answer is not fined."""
    for account in accounts[:ROLL_CALL_SIZE]:
        ctx.consume(CALLS["workers.lease"])
        expect_renewal(ctx, account, role)
        ROLL_CALL.put(ctx.state, ctx.number)


def start_watch(
    ctx: Context, queue: DeadlineQueue[SilenceCheck], account: bytes, role: str, task_id: bytes, patience: int
) -> None:
    """Watch a worker that begins to compute, and may always be silent for ``patience`` blocks.

    One that does not renew keeps the job's deadline, even if it declares a later version meanwhile.
    """
    if not is_renewing(ctx.state, account, role):
        return
    watch = Watch(role=role, began=ctx.clock, patience=patience)
    WATCHES.put(ctx.state, (account, task_id), watch)
    LEAVES.put(ctx.state, (account, task_id), Leave(before=count_time_away(ctx.state, account, role)))
    schedule_check(ctx, queue, SilenceCheck(account=account, task=task_id, watch=watch))


def schedule_check(ctx: Context, queue: DeadlineQueue[SilenceCheck], check: SilenceCheck) -> None:
    """Schedule a check for the roll call, or else for the replacement. If both are past, back off."""
    since, until, _ = _compute_allowance(ctx.state, check.account, check.task, check.watch)
    backoff = max(RECHECK_BLOCKS, (ctx.clock - since) // 16)
    upcoming = (height for height in (until - ROLL_CALL_BLOCKS, until) if height > ctx.clock)
    queue.schedule(ctx.state, next(upcoming, ctx.clock + backoff), check)


def drain_checks(ctx: Context, queue: DeadlineQueue[SilenceCheck]) -> Iterator[SilenceCheck]:
    """Yield the checks that are due in this block, without those of jobs that have ended."""
    for check in queue.drain(ctx, parameters(ctx.state).deadlines_per_block, queue_budget(ctx.state)):
        ctx.consume(CALLS["workers.silence"])
        if WATCHES.get(ctx.state, (check.account, check.task)) == check.watch:
            yield check


def queue_budget(state: State) -> int:
    """Return the nanoseconds of a block for a queue of leases or checks. It is small, since a delay fines nobody."""
    return parameters(state).deadline_weight // 4


def find_silence(state: State, account: bytes, task_id: bytes, deadline: int, is_replaceable: bool) -> Silence | None:
    """Return the silence of a worker that computes for a job with this ``deadline``, or None if it renews in time."""
    watch = WATCHES.get(state, (account, task_id))
    if watch is None or not is_overdue(state, account, watch.role):
        return None
    since, until, _ = _compute_allowance(state, account, task_id, watch)
    if system.CLOCK.get(state) < since + GRACE_BLOCKS:  # it has only just begun
        return None
    is_before_deadline = until < deadline + compute_extension(state, account, task_id)
    return Silence(since=since, replaceable_from=until if is_replaceable and is_before_deadline else None)


def compute_extension(state: State, account: bytes, task_id: bytes) -> int:
    """Return the blocks that are still to be added to a job's deadline for its worker's time away.

    An absence that has not ended counts only after progress, and then for as long as it may last.
    """
    watch = WATCHES.get(state, (account, task_id))
    if watch is None:
        return 0
    away = _count_past_absences(state, account, task_id, watch)
    allowance = _compute_allowance(state, account, task_id, watch)
    if allowance.has_progress and is_overdue(state, account, watch.role):
        away += allowance.until - allowance.since
    leave = LEAVES.get(state, (account, task_id)) or Leave()
    return max(min(away, week_blocks(system.parameters(state))) - leave.granted, 0)


def extend_deadline(ctx: Context, account: bytes, task_id: bytes) -> int | None:
    """Return the next deadline of a job whose deadline has come, or None if its worker has had all its time."""
    extension = compute_extension(ctx.state, account, task_id)
    if not extension:
        return None
    leave = LEAVES.get(ctx.state, (account, task_id)) or Leave()
    LEAVES.put(ctx.state, (account, task_id), replace(leave, granted=leave.granted + extension))
    return ctx.clock + extension


def decide_replacement(clock: int, silence: Silence | None, seek: Callable[[int], bool]) -> bool:
    """Return whether a silence costs the job at this clock height.

    :param seek: returns whether the job could go to workers that were seen since a clock height, and calls the roll if
        too few were. The silent worker was overdue by that height, so its outage has spared them.
    """
    if silence is None or silence.replaceable_from is None:
        return False
    roll_call = silence.replaceable_from - ROLL_CALL_BLOCKS
    if clock < roll_call:
        return False
    is_found = seek(roll_call - GRACE_BLOCKS)
    return is_found and clock >= silence.replaceable_from


class _Allowance(NamedTuple):
    """The clock heights from and until which a watched worker may be silent."""

    since: int
    until: int
    has_progress: bool
    """Whether it has worked for longer than any worker may be silent."""


def _compute_allowance(state: State, account: bytes, task_id: bytes, watch: Watch) -> _Allowance:
    """Give a worker with progress a day, or as long as it has worked, which a replacement would need to get as far."""
    lease = LEASES.get(state, (account, watch.role))
    if lease is None:
        return _Allowance(watch.began, watch.began + watch.patience, has_progress=False)
    since = max(lease.renewed, watch.began)
    worked = since - watch.began - _count_past_absences(state, account, task_id, watch)
    least = max(watch.patience, MISSED_RENEWALS * lease.interval)
    if worked <= least:
        return _Allowance(since, since + least, has_progress=False)
    return _Allowance(since, since + max(day_blocks(system.parameters(state)), worked), has_progress=True)


def _count_past_absences(state: State, account: bytes, task_id: bytes, watch: Watch) -> int:
    """Return the blocks of the absences from which a worker has returned to this job."""
    leave = LEAVES.get(state, (account, task_id)) or Leave()
    return max((TIME_AWAY.get(state, (account, watch.role)) or 0) - leave.before, 0)


@PALLET.check
def check_watches(state: State) -> None:
    """Check that a watch ends with its job."""
    for key, watch in WATCHES.items(state):
        job_lock = LOCKS.get(state, key)
        if job_lock is None or job_lock.role != watch.role:
            raise InvariantBroken(f"{key} is watched as a {watch.role}, and locks {job_lock}")
    for key in LEAVES.keys(state):
        if not WATCHES.contains(state, key):
            raise InvariantBroken(f"{key} has a leave, and is not watched")
