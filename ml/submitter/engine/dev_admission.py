"""Paying only for tasks that a development chain's own workers can take.

On a network, a task may wait for other workers. Here none will come, except the further verifiers that a user asks
for, and so means to start. Nodes without their own workers are not affected.
"""

from __future__ import annotations

from functools import cache, partial
from heapq import nlargest
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.development import OwnWorker, list_own_workers
from solvent.extrinsics.balance_checks import require_balance
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.market import (
    find_obstacle,
    find_speed_obstacle,
    is_undercounted,
    measure_footprint,
    reserves_for,
)
from solvent.ml.submitter.pricing.costs import price
from solvent.ml.submitter.retry import log, patiently, wait_until
from solvent.ml.submitter.tasks.dev_failures import WorkerWatch, is_only_worker_of_role, require_running
from solvent.ml.submitter.tasks.private_tasks import Allowlist, explain_allowlist_shortage
from solvent.reads.step_programs import read_steps
from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps
from solvent.runtime.pallets.tasks.storage import LIVE
from solvent.runtime.vm.check import DEEP
from solvent.runtime.vm.schedule import find_schedule

if TYPE_CHECKING:
    from solvent.ml.submitter.engine.quote import Quote
    from solvent.ml.training.bundle import Bundle

DRAW_BLOCKS = 4
"""A task that the workers can take is drawn within so many blocks."""
START_MORE = "Start each further verifier with its own account, as in `solvent worker verifier --from //Bob`."


def wait_for_own_workers(client: Client) -> list[OwnWorker]:
    """Return the node's own workers, once their offers are on chain. Until then a price would be for other bonds."""
    own_workers = patiently(client, lambda: list_own_workers(client))
    if not any(worker.is_starting for worker in own_workers):
        return own_workers
    wait_until(client, lambda: not any(worker.is_starting for worker in list_own_workers(client)))
    return list_own_workers(client)


def require_possible(client: Client, quote: Quote, account: bytes) -> None:
    """Refuse a run if the node's own workers could not take one of its tasks, or the ``account`` not pay for all.

    :raises DevChainFailed: if one of those workers has failed.
    :raises InvalidRequest: if a task would wait for other workers.
    :raises InsufficientBalance: if the account has too little.
    """
    own_workers = wait_for_own_workers(client)
    if not own_workers:
        return
    require_running(client, own_workers)
    for task_price in quote.prices:
        offer = task_price.offer
        if offer.needs.obstacle:
            _refuse_for(_find_obstacle(client, offer.bundle, offer.spec, offer.options, verifiers=1))
            _refuse_for(find_speed_obstacle(client, replace(offer.spec, verifiers=1), offer.options.minimum_speed))
    require_balance(client, account, quote.tasks, "the whole training")


def wait_for_admission(
    client: Client, bundle: Bundle, spec: tasks.TaskSpec, options: tasks.Options, allowlist: Allowlist | None
) -> None:
    """Return once the node's own workers can take a task that is about to be paid, and warn if it needs others too.

    Raises as `require_possible`.
    """
    own_workers = wait_for_own_workers(client)
    if not own_workers:
        return
    require_running(client, own_workers)
    obstacle = _find_obstacle(client, bundle, spec, options, spec.verifiers)
    if obstacle:
        _refuse_for(_find_obstacle(client, bundle, spec, options, verifiers=1))
    shortage = explain_allowlist_shortage(client, allowlist, spec.verifiers)
    if shortage and allowlist is not None and _are_registered(client, allowlist):
        _refuse_for(explain_allowlist_shortage(client, allowlist, 1))
    if obstacle or shortage:
        log(f"Warning: this development chain needs more workers for the task. {obstacle or shortage} {START_MORE}")

    footprint = measure_footprint(client, bundle, spec, options)
    for worker in own_workers:
        if worker.role == workers.SOLVER and is_only_worker_of_role(client, worker):
            _wait_for_room(client, worker, footprint)


def _find_obstacle(client: Client, bundle: Bundle, spec: tasks.TaskSpec, options: tasks.Options, verifiers: int) -> str:
    """Explain why today's workers lack a task's solver, or so many of its ``verifiers``; empty if they do not."""
    estimate = price(client, bundle, spec, options)
    reserves = reserves_for(client, bundle, spec, estimate, options)
    footprint = measure_footprint(client, bundle, spec, options)
    may_draw_smaller = is_undercounted(bundle, options)
    return find_obstacle(client, replace(spec, verifiers=verifiers), estimate, reserves, footprint, may_draw_smaller)


def _are_registered(client: Client, allowlist: Allowlist) -> bool:
    """Return whether every account of an allowlist is a worker already, so that none is yet to be started."""
    registered = {worker.account for _, worker in client.items(workers.WORKERS) if worker.bond}
    return registered.issuperset(allowlist.accounts)


def _refuse_for(obstacle: str) -> None:
    if obstacle:
        raise InvalidRequest(f"this development chain's workers cannot take the task, so it is not paid. {obstacle}")


def _wait_for_room(client: Client, solver: OwnWorker, footprint: tasks.Footprint) -> None:
    """Wait until a task fits beside the solver's others. It would decline it otherwise."""
    limits: workers.Limits | None = client.read(workers.LIMITS, (solver.account, solver.role))
    watch = WorkerWatch(client)
    read_footprint = cache(partial(_read_footprint, client))

    def has_room() -> bool:
        record: workers.Worker = client.read(workers.WORKERS, (solver.account, solver.role))
        # With all of its capacity in use, the solver is drawn for the waiting tasks later.
        pooled_since = 0 if len(record.jobs) >= record.capacity else client.head().number - DRAW_BLOCKS
        task_ids = [
            task_id
            for task_id, task in client.items(tasks.TASKS)
            if task.status in LIVE and (task.solver == solver.account or task.pooled >= pooled_since)
        ]
        watch.check(record.jobs)
        footprints = filter(None, map(read_footprint, task_ids))
        others = [other.of(solver.role) for other in footprints]
        own = footprint.of(solver.role)
        memory = own.memory + sum(nlargest(record.capacity - 1, (other.memory for other in others)))
        disk = own.disk + sum(nlargest(record.capacity - 1, (other.disk for other in others)))
        return limits is None or not others or limits.covers(workers.Limits(memory, disk))

    if not has_room():
        log("The next task waits for an earlier one to settle: this machine lacks the memory or disk for both.")
        wait_until(client, has_room)


def _read_footprint(client: Client, task_id: bytes) -> tasks.Footprint | None:
    """Return what a worker reserves for a task. If a deep program recomputes, the chain has only a lower bound."""
    stored: tasks.Footprint | None = client.read(FOOTPRINTS, task_id)
    may_be_deep = (client.read(tasks.NEEDS, task_id) or 0) >= DEEP.since
    if not may_be_deep or not (client.read(tasks.OPTIONS, task_id) or tasks.NO_OPTIONS).recompute:
        return stored
    spec: tasks.TaskSpec = client.read(tasks.TASKS, task_id).spec
    steps = check_steps(read_steps(client.read, spec.program) or b"")
    init = [check_bytes(client.read(tasks.PROGRAMS, spec.init_program))] if spec.init_program else []
    if not all(map(find_schedule, (*steps.programs, *init))):  # no worker takes it
        return None
    return tasks.compute_footprint(spec, [steps, *init], client.read(tasks.STARTS, task_id) or (), recompute=True)
