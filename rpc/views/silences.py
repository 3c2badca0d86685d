"""A task's silent workers, and what will become of their jobs. The runtime has the rules; clients only format this."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from solvent.chain.ledger import Ledger
from solvent.rpc.answers.tasks import Outlook, SilenceJson
from solvent.rpc.views.blocks import mean_block_milliseconds
from solvent.rpc.views.presence import find_extension, find_last_renewal, render_sighting
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.proofs import silence as verifier_silence
from solvent.runtime.pallets.proofs.storage import AUDITS_RUN, DRAWN, SEARCHING
from solvent.runtime.pallets.tasks import silence as solver_silence
from solvent.runtime.pallets.tasks.storage import ASSIGNED
from solvent.runtime.pallets.workers import presence
from solvent.runtime.releases.versions import as_of
from solvent.runtime.state import State


class _SilentJob(NamedTuple):
    """The job of a silent worker. ``last_call`` is the block of its last recorded call, or an earlier one."""

    account: bytes
    role: str
    last_call: int
    deadline: int
    replaceable_from: int | None
    has_replacement: Callable[[], bool]


def list_silences(ledger: Ledger, state: State, task_id: bytes) -> list[SilenceJson]:
    """Render the workers that should accept a task or compute for it, and are silent."""
    jobs = [*_find_unaccepted_jobs(state, task_id), *_find_silent_jobs(state, task_id)]
    return [_render(ledger, state, job) for job in jobs]


def _find_drawn_workers(state: State, task_id: bytes) -> Iterator[tuple[bytes, str, int]]:
    """Yield the account, role and deadline of each worker that has yet to accept a task's training or audit."""
    task = tasks.TASKS.get(state, task_id)
    if task is not None and task.status == ASSIGNED:
        yield task.solver, workers.SOLVER, task.deadline
    board = proofs.AUDITS.get(state, task_id)
    if board is not None and board.phase in (SEARCHING, AUDITS_RUN):
        for audit in board.audits:
            if audit.status == DRAWN:
                yield audit.verifier, workers.VERIFIER, audit.deadline


def _find_unaccepted_jobs(state: State, task_id: bytes) -> Iterator[_SilentJob]:
    for account, role, deadline in _find_drawn_workers(state, task_id):
        lease = workers.LEASES.get(state, (account, role))
        if lease is not None and presence.is_overdue(state, account, role):
            yield _SilentJob(
                account=account,
                role=role,
                last_call=lease.renewed,  # a lease from the upgrade has only this clock height, and no block
                deadline=deadline,
                replaceable_from=None,
                has_replacement=lambda: False,
            )


def _find_silent_jobs(state: State, task_id: bytes) -> Iterator[_SilentJob]:
    version = system.RUNTIME_VERSION.get(state)
    if version < presence.SINCE:
        return

    if silence := as_of(version, solver_silence.find_silence)(state, task_id):
        task = tasks.require_task(state, task_id)
        heartbeat = tasks.PROGRESS.get(state, task_id)
        yield _SilentJob(
            account=task.solver,
            role=workers.SOLVER,
            # Of the acceptance, the chain keeps only the clock height, which is never above its block.
            last_call=max(silence.since, heartbeat.block if heartbeat else 0),
            deadline=task.deadline + find_extension(state, task.solver, task_id),
            replaceable_from=silence.replaceable_from,
            has_replacement=partial(as_of(version, solver_silence.has_replacement), state, task_id),
        )
    board = proofs.AUDITS.get(state, task_id)
    for audit in board.audits if board else ():
        if silence := as_of(version, verifier_silence.find_silence)(state, task_id, audit.verifier):
            yield _SilentJob(
                account=audit.verifier,
                role=workers.VERIFIER,
                last_call=audit.accepted,
                deadline=audit.deadline + find_extension(state, audit.verifier, task_id),
                replaceable_from=silence.replaceable_from,
                has_replacement=partial(
                    as_of(version, verifier_silence.has_replacement), state, task_id, audit.verifier
                ),
            )


def _render(ledger: Ledger, state: State, job: _SilentJob) -> SilenceJson:
    outlook, until = _find_outlook(job)
    blocks_left = max(until - system.CLOCK.get(state), 0)
    block_milliseconds = mean_block_milliseconds(ledger) or system.parameters(state).block.slot_milliseconds
    last_block = max(find_last_renewal(state, job.account, job.role), job.last_call)
    return {
        "account": to_ss58(job.account),
        "role": job.role,
        "since": render_sighting(ledger, state, last_block),
        "outlook": outlook,
        "until": str(until),
        "secondsLeft": blocks_left * block_milliseconds // 1000,
    }


def _find_outlook(job: _SilentJob) -> tuple[Outlook, int]:
    """Return what ends a job if nothing changes, and from which clock height."""
    if job.replaceable_from is None:
        return "deadline", job.deadline
    if not job.has_replacement():
        return "no_other", job.deadline
    return "replacement", job.replaceable_from
