"""Worst cases of leases and silent workers: several authors, the longest roster, and workers with many jobs."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.weighing import FINALIZED, NUMBER, Action, Case, World, account, call, schedule_alone
from solvent.runtime.blob_parameters import NO_AVAILABILITY
from solvent.runtime.codec import replace
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.proofs.storage import SILENCE_CHECKS
from solvent.runtime.pallets.tasks import silence
from solvent.runtime.pallets.tasks.pool import COUNTED
from solvent.runtime.pallets.workers import SOLVER, VERIFIER, leases, presence
from solvent.runtime.pallets.workers.bonds import put_worker
from solvent.runtime.pallets.workers.storage import WATCHES, Watch
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

EXPIRED = replace(fat.LEASE, due=2, expires=3)
AUDITOR = fat.verifier(fat.BOARD - 1)
MEMBERS = tuple(account(fat.FIRST_OTHER + fat.ROSTER_SIZE + number) for number in range(2, 2 + COUNTED))
"""Verifiers of the roster that `sortition.drawing` has filled."""


def coming_and_going(world: World) -> Iterator[Case]:
    """Yield the cases of presence, and those of older calls that do more for a worker with a lease."""
    world.write(_declare_workers)
    yield from _leases(world)
    yield from _watches(world)


def _declare_workers(state: State) -> None:
    assert not system.has_one_author(state)
    system.CLOCK.put(state, FINALIZED)
    for key in list(workers.KNOWLEDGE.keys(state)):
        workers.KNOWLEDGE.put(state, key, workers.Knowledge(presence.SINCE, 1))
        workers.LEASES.delete(state, key)


def _leases(world: World) -> Iterator[Case]:
    world.write(leases.start_leases)
    yield Case("workers.lease.first", leases.grant_first_leases, repeats=leases.SWEPT)
    world.write(_let_members_lapse)
    who = MEMBERS[0]
    yield Case("workers.renew", call(who, workers.Renew(VERIFIER)))
    yield Case("workers.declare.leased", call(who, workers.Declare(VERIFIER, presence.SINCE)))
    yield Case("workers.set_ask.lapsed", call(who, workers.SetAsk(VERIFIER, 1, 64)))
    yield Case("workers.lease.expired", _check_lease)
    world.write(lambda state: workers.LEASES.put(state, (who, VERIFIER), replace(EXPIRED, expires=2 * NUMBER)))
    yield Case("workers.lease.renewed", _check_lease)


def _let_members_lapse(state: State) -> None:
    for who in MEMBERS:
        put_worker(state, replace(workers.require_worker(state, who, VERIFIER), capacity=0))
        workers.PAUSED.put(state, (who, VERIFIER), NUMBER)
        workers.LEASES.put(state, (who, VERIFIER), replace(EXPIRED, has_lapsed=True))


def _check_lease(ctx: Context) -> None:
    """Run the hook with one lease. Pausing an ask is weighed besides, as ``sortition.update``."""
    schedule_alone(ctx, leases.LEASE_CHECKS, leases.LeaseCheck(MEMBERS[0], VERIFIER))
    leases.expire_leases(ctx)
    assert ctx.weight


def _watches(world: World) -> Iterator[Case]:
    program = fat.wide_program(fat.SMALL_NODES)
    task_ids = list[bytes]()
    world.write(lambda state: task_ids.append(fat.put_task(state, program, "training", 911)))
    (training,) = task_ids
    audited = fat.put_audited(world, 912, "auditing", ("passed",) * 7 + ("opened",))
    solver = presence.SilenceCheck(fat.SOLVER, training, Watch(SOLVER, began=1, patience=1))
    verifier = presence.SilenceCheck(AUDITOR, audited, Watch(VERIFIER, began=1, patience=1))

    def prepare(state: State) -> None:
        for check in (solver, verifier):
            workers.LEASES.put(state, (check.account, check.watch.role), EXPIRED)
            WATCHES.put(state, (check.account, check.task), check.watch)
            # Nobody asks so little. The candidates of a search, and a replacement, are weighed besides.
            task = tasks.require_task(state, check.task)
            tasks.TASKS.put(state, check.task, replace(task, spec=replace(task.spec, price_limit=0)))
        system.PARAMETERS.put(state, replace(system.parameters(state), blobs=NO_AVAILABILITY))
        _, _, board = proofs.require_board(state, audited)
        fat.change_board(state, audited, audits=board.audits[1:])  # a full board takes no replacement
        workers.ROSTER.put(state, VERIFIER, MEMBERS)

    world.write(prepare)
    yield Case("workers.silence.solver", _search(silence.SILENCE_CHECKS, solver, silence.replace_silent_solvers))
    yield Case("workers.silence.verifier", _search(SILENCE_CHECKS, verifier, proofs.replace_silent_verifiers))


def _search(
    queue: DeadlineQueue[presence.SilenceCheck], check: presence.SilenceCheck, hook: Callable[[Context], None]
) -> Action:
    """Return the action of a hook that searches in vain for a silent worker's replacement."""

    def run(ctx: Context) -> None:
        schedule_alone(ctx, queue, check)
        hook(ctx)
        assert ctx.weight >= CALLS["workers.silence"] + CALLS["sortition.draw"]

    return run
