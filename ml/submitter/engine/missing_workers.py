"""Which of the workers that a waiting task requires are missing, in words that follow "waiting for"."""

from __future__ import annotations

from solvent.amounts import show_amount
from solvent.client import Client
from solvent.ml.submitter.pricing.worker_snapshot import build_state, take_census
from solvent.runtime.codec import encode
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallets import groups, tasks, workers
from solvent.runtime.pallets.workers import consent
from solvent.runtime.releases.quotes import pool_as_of


def describe_shortage(stake: int, wanted: int) -> str:
    """Describe a pool that has ``stake``, and that a task does not accept."""
    return f"verifiers with {show_amount(wanted, 'up')} of stake (those that can audit it have {show_amount(stake)})"


def find_shortage(client: Client, name: bytes, task: tasks.Task) -> str:
    """Describe which requirement keeps a solver from being drawn; empty if none does."""
    requirements: tasks.Requirements | None = client.read(tasks.REQUIREMENTS, name)
    if requirements is None and client.read(tasks.OPTIONS, name) is None:
        return ""
    state = build_state(client, take_census(client))
    if requirements is not None and requirements.pool_stake:
        readers = groups.READERS.get(state, name)
        allowlist = {key.account for key in readers.keys} if readers else None
        program = tasks.PROGRAMS.get(state, task.spec.program) or b""
        init = tasks.PROGRAMS.get(state, task.spec.init_program) if task.spec.init_program else None
        submission = encode(task.spec), program, init or b""
        try:
            drawn = pool_as_of(state, submission, tasks.options_of(state, name), task.submitter, allowlist)
        except DispatchError:  # since a change of the parameters, such a task could not be submitted
            drawn = None
        if drawn is not None and drawn.pool.stake < requirements.pool_stake:
            return describe_shortage(drawn.pool.stake, requirements.pool_stake)
    solvers = workers.roster(state, workers.SOLVER)
    active = [who for who in solvers if workers.require_worker(state, who, workers.SOLVER).capacity]
    needs_declared = requirements is None or requirements.slashable
    if needs_declared and active and not any(consent.can_resume(state, who, workers.SOLVER) for who in active):
        return f"a solver that can be slashed (none declares runtime version {consent.CONSENT_SINCE} or later)"
    return ""
