"""Whether a worker could play a task's worst disputes. One that cannot loses them by timeout, even if it is right.

Only runtime version 7 needs this. Later ones give a worker a week.
"""

from __future__ import annotations

from solvent.ml.dispute.costs import DISPUTES
from solvent.ml.dispute.overrun import compute_overrun
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.outage.obligations import WEEK_SINCE
from solvent.ml.workers.resources.limits import TaskRefused, TooSlow
from solvent.ml.workers.service.open_disputes import list_open_disputes
from solvent.ml.workers.service.session import Session, read_options
from solvent.runtime.pallets import disputes, proofs, system
from solvent.runtime.pallets.disputes.clocks import OVERHEAD_MARGIN
from solvent.runtime.pallets.disputes.storage import TASK_REPLAYS
from solvent.runtime.pallets.proofs.storage import ACCUSING, DELIVERIES
from solvent.runtime.pallets.tasks.pricing import scalar_bytes
from solvent.runtime.pallets.tasks.speed import speed_in_operations

CLOCK_SHARE = 0.75
"""The part of its clock that a player may spend computing. The rest is for the inclusion of its moves."""
BACKLOG_SHARE = 0.125
"""The part of a clock that a worker's pending replays or deliveries may take, if it is to accept another job."""


class Backlogged(TaskRefused):
    """Another job could make this worker miss the deadlines of its disputes or demands."""


def _has_short_clocks(session: Session) -> bool:
    """Return whether the network's clocks are those of runtime version 7. A development chain's measure no time."""
    is_development_chain = session.chain.read(system.PARAMETERS).block.instant_finality
    return session.chain.read(system.RUNTIME_VERSION) < WEEK_SINCE and not is_development_chain


def require_time(session: Session, task_inputs: TaskInputs) -> None:
    """Raise `TooSlow` unless a task's disputes fit the chain's clocks."""
    if not _has_short_clocks(session):
        return
    network = session.chain.read(system.PARAMETERS)
    gas_per_block = max(network.disputes.gas_per_block, read_options(session, task_inputs.task).minimum_speed)
    speed = speed_in_operations(gas_per_block, network.block)
    overhead_speed = speed_in_operations(network.disputes.gas_per_block, network.block) / OVERHEAD_MARGIN
    table_bytes = scalar_bytes(task_inputs.spec)
    overrun = max(compute_overrun(workload, speed, overhead_speed, table_bytes) for workload in task_inputs.workloads)
    available = CLOCK_SHARE * network.disputes.clock_blocks * network.block.slot_milliseconds / 1000
    if overrun.seconds > available:
        raise TooSlow(
            f"{DISPUTES} disputes could take {overrun.seconds:,.0f} s more than their replay times, and the clock "
            f"leaves {available:,.0f} s. The submitter must change the task: {overrun.cause}"
        )


def require_no_backlog(session: Session) -> None:
    """Raise `Backlogged` while this worker owes long replays or deliveries. Their deadlines count the jobs that it had
    when they were set, so a further job would take time that they need."""
    network = session.chain.read(system.PARAMETERS)
    record = session.metrics.record
    if record is None or not _has_short_clocks(session):
        return
    delivered = session.chain.read(DELIVERIES, session.account) or 0
    replayed = [_find_end_of_replays(session, task_id) for task_id in record.jobs]
    backlog = max([delivered, *replayed]) - session.clock()
    if backlog > BACKLOG_SHARE * network.disputes.clock_blocks:
        raise Backlogged(f"this worker owes replays or states of other tasks, which may take {backlog:,} more blocks")


def _find_end_of_replays(session: Session, task_id: bytes) -> int:
    """Return the clock height until which the chain allows for the replays that this worker has yet to do."""
    open_disputes = list_open_disputes(session, task_id)
    ends = [dispute.since for dispute in open_disputes if disputes.is_turn_of(dispute, session.account)]
    board: proofs.Board | None = session.chain.read(proofs.AUDITS, task_id)
    if board is not None and sum(audit.status == ACCUSING for audit in board.audits) > board.contested:
        ends.append(session.chain.read(TASK_REPLAYS, (task_id, session.account)) or 0)
    return max(ends, default=0)
