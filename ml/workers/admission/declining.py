"""Declining a job that this worker cannot do, before it has accepted.

Data may be unreachable for a moment, and disk space may be freed, so a worker retries for half of its time to accept.
Then it declines, which costs nothing, and another worker is drawn. It declines at once a job beyond its limits or
terms. It is drawn for such a job only if it has changed them since, or the chain does not know them. It also
declines at once what it could never upload (`upload_room`), defend (`dispute_limits`) or run.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager

from solvent.amounts import format_amount
from solvent.client import NodeUnreachable
from solvent.connection.blobs import limit_downloads
from solvent.errors import UnknownNetwork
from solvent.ml.workers.admission.dispute_limits import require_no_backlog
from solvent.ml.workers.admission.upload_room import CannotUpload
from solvent.ml.workers.inputs.private_tasks import require_readable
from solvent.ml.workers.resources.compute import NoGpuMemory
from solvent.ml.workers.resources.limits import CannotRun, NoRoom
from solvent.ml.workers.service.session import Session, read_options
from solvent.ml.workers.telemetry.event_log import format_error
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import groups, profiles, proofs, system, tasks, workers
from solvent.runtime.pallets.tasks import Duty

Decline = tasks.Decline | proofs.Decline | profiles.Decline
SPARE_BLOCKS = 64
"""Blocks before a deadline in which a worker can still send a call instead of waiting for a download."""


class NotAgreed(SolventError):
    """The job is outside the terms of the worker's offer."""


def downloading_before(session: Session, deadline: int) -> AbstractContextManager[None]:
    """Abort downloads shortly before clock height ``deadline``, so that a source that trickles cannot keep the worker
    from declining its job or demanding a state."""
    block = session.chain.read(system.PARAMETERS).block
    blocks_left = deadline - session.clock()
    seconds = max(blocks_left - SPARE_BLOCKS, blocks_left / 2, 1) * block.slot_milliseconds / 1000
    return limit_downloads(math.inf if block.instant_finality else seconds)


def _require_terms(session: Session, task_id: bytes) -> None:
    """Raise `NotAgreed` if the job stakes more than the worker allows, or is private against its wish."""
    terms = session.metrics.terms
    if terms is None:
        return
    if not terms.private and session.chain.read(groups.READERS, task_id) is not None:
        raise NotAgreed("the task is private, and this worker runs with --no-private-tasks")
    if read_options(session, task_id).minimum_speed > terms.speed:
        raise NotAgreed("the task's minimum speed is above this worker's --speed")
    lock: workers.Lock | None = session.chain.read(workers.LOCKS, (session.account, task_id))
    if lock is not None and lock.amount > terms.maximum_stake:
        max_stake = format_amount(terms.maximum_stake)
        raise NotAgreed(f"the job stakes {format_amount(lock.amount)}, and --max-stake is {max_stake}")


def prepare_or_decline(
    session: Session, duty: Duty, deadline: int, prepare: Callable[[], object], pallet: str, decline: Decline
) -> bool:
    """Fetch what a job needs before its acceptance ``deadline``, and return whether that succeeded.

    Errors are raised until half of the time for that ``duty`` is over. After that the job is declined.
    """
    try:
        _require_terms(session, decline.task)
        # Retried, since the submitter may still tag its keys, and a solver that declines at once is not drawn again.
        require_readable(session, decline.task)
        require_no_backlog(session)
        with downloading_before(session, deadline):
            prepare()
    except NodeUnreachable:
        raise
    except (SolventError, OSError, MemoryError) as error:
        half_time = duty.blocks(session.chain.read(system.PARAMETERS)) // 2
        is_too_large = isinstance(error, NoRoom | NoGpuMemory | CannotUpload) and error.is_lasting
        is_lasting = is_too_large or isinstance(error, NotAgreed | CannotRun | UnknownNetwork)
        should_retry = not is_lasting and session.clock() < deadline - half_time
        if should_retry:
            raise
        session.call(pallet, decline)
        session.log.event("declined", task=decline.task.hex(), reason=format_error(error))
        return False
    return True
