"""Which of the workers that a waiting task requires are missing, in words that follow "waiting for"."""

from __future__ import annotations

from solvent.amounts import show_amount
from solvent.client import Client
from solvent.ml.submitter.matching.market import find_active, find_supporting
from solvent.ml.submitter.matching.worker_snapshot import build_state, take_worker_snapshot
from solvent.reads.step_programs import read_steps
from solvent.runtime.codec import encode
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallets import groups, system, tasks, workers
from solvent.runtime.pallets.tasks.pool import compute_required_stake
from solvent.runtime.pallets.workers import consent
from solvent.runtime.pallets.workers.presence import ABSENCE_SINCE
from solvent.runtime.releases.quotes import pool_as_of
from solvent.runtime.state import State


def describe_shortage(stake: int, required: int) -> str:
    """Describe a pool of verifiers that has less ``stake`` than its task has ``required``."""
    available = f"those that are free to audit it now have {show_amount(stake)}; busy and absent ones do not count"
    return f"verifiers with {show_amount(required, 'up')} of stake ({available})"


def do_all_workers_support(client: Client, version: int) -> bool:
    """Return whether there are active solvers and verifiers, and all of them support a runtime version."""
    for role in (workers.SOLVER, workers.VERIFIER):
        members = find_active(client, role)
        if not members or not find_supporting(client, role, version).issuperset(members):
            return False
    return True


def find_shortage(client: Client, task_id: bytes, task: tasks.Task) -> str:
    """Describe which requirement keeps a solver from being drawn; empty if none does."""
    requirements: tasks.Requirements | None = client.read(tasks.REQUIREMENTS, task_id)
    if requirements is None and client.read(tasks.OPTIONS, task_id) is None:
        return ""
    state = build_state(client, take_worker_snapshot(client))

    if requirements is not None and requirements.pool_stake:
        pool = _find_pool(client, state, task_id, task)
        if pool is not None and pool.stake < (required := _find_required_stake(client, requirements.pool_stake, pool)):
            return describe_shortage(pool.stake, required)

    # Without requirements, having any option asks for such a solver.
    needs_slashable_solver = requirements is None or requirements.slashable
    if needs_slashable_solver and _has_only_unslashable_solvers(state):
        return f"a solver that can be slashed (none declares runtime version {consent.CONSENT_SINCE} or later)"
    return ""


def find_absent_verifiers(client: Client, task: tasks.Task) -> str:
    """Describe the verifiers that a task lacks although a solver is active; empty if enough are active."""
    needed, active = task.spec.verifiers, len(find_active(client, workers.VERIFIER) - {task.submitter})
    if active >= needed or not find_active(client, workers.SOLVER):
        return ""
    return f"verifiers before it trains ({needed} needed, {active} online)"


def _find_required_stake(client: Client, pool_stake: int, pool: tasks.Pool) -> int:
    """Return the least stake that a task which requires ``pool_stake`` waits for."""
    required = compute_required_stake(pool_stake, pool)
    if client.read(system.RUNTIME_VERSION) >= ABSENCE_SINCE:
        return required
    leases = client.items(workers.LEASES)  # earlier runtimes also wait for verifiers that have stopped
    lapsed = [key for key, lease in leases if key[1] == workers.VERIFIER and lease.has_lapsed]
    lapsed_stake: int = sum(client.read(workers.WORKERS, key).bond for key in lapsed)
    return max(required, pool_stake - lapsed_stake)


def _find_pool(client: Client, state: State, task_id: bytes, task: tasks.Task) -> tasks.Pool | None:
    """Return the verifiers that can audit a task today; None if that is unknown."""
    readers = groups.READERS.get(state, task_id)
    allowlist = {key.account for key in readers.keys} if readers else None
    program = read_steps(client.read, task.spec.program) or b""
    init_program = b""
    if task.spec.init_program:
        init_program = tasks.PROGRAMS.get(state, task.spec.init_program) or b""
    submission = (encode(task.spec), program, init_program)
    omits_frozen = tasks.FROZEN.get(state, task_id) is not None
    try:
        drawn = pool_as_of(state, submission, tasks.options_of(state, task_id), task.submitter, allowlist, omits_frozen)
    except DispatchError:  # since a change of the parameters, such a task could not be submitted
        return None
    return None if drawn is None else drawn.pool


def _has_only_unslashable_solvers(state: State) -> bool:
    solvers = workers.roster(state, workers.SOLVER)
    active = [solver for solver in solvers if workers.require_worker(state, solver, workers.SOLVER).capacity]
    return bool(active) and not any(consent.can_resume(state, solver, workers.SOLVER) for solver in active)
