"""``tasks_*`` and ``proofs_*``: training tasks, with their estimates, proofs, timelines and payments."""

from __future__ import annotations

from itertools import islice

from solvent.amounts import mark_padded_amounts
from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.tasks import (
    EstimateJson,
    OriginJson,
    PointJson,
    ProgramJson,
    ProofJson,
    ReportJson,
    ScoreJson,
    SilenceJson,
    TaskDetailJson,
    TaskSummaryJson,
    TimelineEntryJson,
)
from solvent.rpc.errors import InvalidParameter, RecordPruned
from solvent.rpc.index.rows import Heartbeat, place_key, status_prefix
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT, COUNT, HASH, HEX, NUMBER, list_of, one_of, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views import pruned_tasks
from solvent.rpc.views import tasks as task_views
from solvent.rpc.views.assurance import render_assurance
from solvent.rpc.views.blocks import time_at
from solvent.rpc.views.disputes.descent import disputes_of_task
from solvent.rpc.views.origins import origins_of
from solvent.rpc.views.pages import CURSOR, LIMIT, mark_complete, require_index, rows_page
from solvent.rpc.views.programs import render_program
from solvent.rpc.views.render import hex_of, render_record
from solvent.rpc.views.scalars import f32_number
from solvent.rpc.views.silences import list_silences
from solvent.rpc.views.timeline import timeline_page
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError, DispatchError
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.groups.storage import MAXIMUM_MEMBERS
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.pallets.tasks.reserves import compute_reserves, require_demands_covered
from solvent.runtime.releases.quotes import pool_as_of, price_as_of

TABLE = MethodTable()
MAX_POINTS = 2_000
MAX_HEARTBEATS = 50_000
"""Heartbeats of one task that are looked at for its curve."""


@TABLE.method(
    "tasks_estimate",
    spec=HEX,
    program=HEX,
    initProgram=HEX,
    options=optional(HEX),
    submitter=optional(ACCOUNT),
    allowlist=optional(list_of(ACCOUNT, MAXIMUM_MEMBERS + 1)),
)
def estimate(
    node: NodeView,
    spec: bytes,
    program: bytes,
    initProgram: bytes,
    options: bytes | None,
    submitter: bytes | None = None,
    allowlist: list[bytes] | None = None,
) -> EstimateJson:
    """Return the itemized cost of a task at its price limit, and the verifiers that could be drawn now to audit it.
    `tasks.submit` would put this cost in escrow. ``spec``, ``program`` and ``initProgram`` are encoded. For several
    step programs, ``program`` is a `PackedPlan`. ``options`` is the encoded `Options` of `tasks.submit_with_options`.
    ``allowlist`` has the accounts that may read a private task."""
    state = node.ledger.state()
    network, rules = system.parameters(state), system.RUNTIME_VERSION.get(state)
    try:
        asked = decode(options, tasks.Options) if options else tasks.NO_OPTIONS
    except CodecError as error:
        raise InvalidParameter("options", str(error)) from None
    try:
        result, price = price_as_of(rules, (spec, program, initProgram), network, asked)
        checked = check_steps(program).first
        tasks.require_storable(result, checked, network.blobs)
        if rules > system.FIRST_RULES:
            require_demands_covered(price, compute_reserves(result, price, checked, network, asked))
        if result.base:
            tasks.require_base(state, result)
        audit = pool_as_of(state, (spec, program, initProgram), asked, submitter, allowlist)
    except DispatchError as error:
        parameter = "program or initProgram" if error.code == "InvalidProgram" else "spec"
        raise InvalidParameter(parameter, mark_padded_amounts(f"{error.code}: {error}")) from None
    return render_record(price) | {
        "assurance": render_assurance(result, price, network.market, asked, audit.pool if audit else None),
        "audit": render_record(audit) if audit else None,
    }


@TABLE.method(
    "tasks_list",
    status=optional(one_of(*tasks.TaskStatus)),
    submitter=optional(ACCOUNT),
    limit=LIMIT,
    cursor=CURSOR,
)
def list_tasks(
    node: NodeView, status: str | None, submitter: bytes | None, limit: int | None, cursor: bytes | None
) -> PageJson[TaskSummaryJson]:
    """List tasks, newest first, optionally filtered by status and submitter."""
    state = node.ledger.state()
    prefix = b"S" + submitter if submitter else status_prefix(status) if status else b"l"

    def show(_: bytes, name: bytes) -> TaskSummaryJson | None:
        task = tasks.TASKS.get(state, name)
        is_wanted = task is not None and status in (None, task.status)
        return task_views.summarize(node, state, name, task) if task and is_wanted else None

    indexes = require_index(node)
    return mark_complete(rows_page(indexes, prefix, limit, cursor, show), indexes)


@TABLE.method("tasks_get", task=HASH)
def get_task(node: NodeView, task: bytes) -> TaskDetailJson | None:
    """Return a task's spec, price, proof, audits, payments and disputes, or null if it is unknown. Fails with -32001 if
    the task ended without a model and was pruned, but is in the node's index."""
    if node.indexes is not None:
        node.indexes.refresh()
    state = node.ledger.state()
    record = tasks.TASKS.get(state, task)
    if record is None:
        pruned_tasks.require_not_pruned(node, task)
        return None
    return {
        **task_views.detail(node, state, task, record),
        "continuedBy": task_views.successors_of(node, task),
        "evaluatedBy": task_views.successors_of(node, task, evaluations=True),
        "disputes": disputes_of_task(node, state, task),
        "silences": list_silences(node.ledger, state, task),
    }


@TABLE.method("tasks_silences", task=HASH)
def get_silences(node: NodeView, task: bytes) -> list[SilenceJson]:
    """List the workers that should accept or compute a task but seem to be offline (absent), and whether they will be
    replaced. The list is empty on a development chain, and before runtime version 7. It leaves out workers that do not
    support version 7."""
    return list_silences(node.ledger, node.ledger.state(), task)


@TABLE.method("tasks_score", task=HASH)
def get_score(node: NodeView, task: bytes) -> ScoreJson | None:
    """Return an evaluation's metrics, or null if the task is unknown or is not an evaluation. The node computes the
    metrics from the results in the settled task's final state. It does not check the submitter's program or rows;
    `solvent verify` does that."""
    return node.scores.get(task)


@TABLE.method("tasks_origins", task=HASH)
def list_origins(node: NodeView, task: bytes) -> list[OriginJson]:
    """List the tasks whose models were merged into a task's model, as in data-parallel training. The list starts with
    the task itself, followed by its sources, then their sources, and so on, up to 256 tasks. It is empty for a task
    that merges nothing."""
    return origins_of(node.ledger.state(), task)


@TABLE.method("proofs_get", task=HASH)
def get_proof(node: NodeView, task: bytes) -> ProofJson | None:
    """Return a task's latest proof with its segments and audits, or null if there is none. Fails with -32001 if it was
    pruned."""
    state = node.ledger.state()
    record = tasks.TASKS.get(state, task)
    if pruned_tasks.is_pruned(state, task):
        raise RecordPruned(f"the proof of task {hex_of(task)}", "`tasks_get` returns the model's manifest")
    return None if record is None else task_views.proof_of(node, state, task, record)


@TABLE.method("proofs_reports", task=HASH)
def list_reports(node: NodeView, task: bytes) -> list[ReportJson]:
    """List the verifiers' per-segment reports on a tolerant task's latest proof. The list is empty for an exact
    task."""
    return task_views.reports_of(node.ledger.state(), task)


@TABLE.method("tasks_timeline", task=HASH, limit=LIMIT, cursor=CURSOR)
def timeline(node: NodeView, task: bytes, limit: int | None, cursor: bytes | None) -> PageJson[TimelineEntryJson]:
    """List a task's events, oldest first: assignments, heartbeats, proofs, audits, disputes and payments."""
    return timeline_page(node, require_index(node), task, limit, cursor)


@TABLE.method("tasks_progress", task=HASH)
def progress(node: NodeView, task: bytes) -> list[PointJson]:
    """Return a task's loss curve from the solvers' heartbeats, oldest first, with at most 2000 points. Heartbeats from
    before the task's ``indexedFrom`` are missing, except perhaps the last, which the chain's state keeps."""
    indexes = require_index(node)
    prefix = b"g" + task
    rows = list(islice(indexes.rows(prefix, newest_first=False), MAX_HEARTBEATS))
    if not rows and indexes.task_events_from(task):
        return _read_last_point(node, task)
    stride = -(-len(rows) // MAX_POINTS) or 1
    chosen = rows[::stride] if not rows or (len(rows) - 1) % stride == 0 else [*rows[::stride], rows[-1]][-MAX_POINTS:]
    return [_point(key[len(prefix) :], decode(value, Heartbeat)) for key, value in chosen]


def _read_last_point(node: NodeView, task_id: bytes) -> list[PointJson]:
    """Return the one heartbeat that the state keeps, if there is any."""
    state = node.ledger.state()
    task = tasks.TASKS.get(state, task_id)
    last = tasks.PROGRESS.get(state, task_id)
    if task is None or last is None or not last.step:
        return []
    beat = Heartbeat(task.attempt, last.step, last.loss_bits, time_at(node.ledger, last.block) or 0)
    return [_point(place_key(last.block, 0), beat)]


def _point(place: bytes, beat: Heartbeat) -> PointJson:
    return {
        "attempt": beat.attempt,
        "step": beat.step,
        "loss": f32_number(beat.loss_bits),
        "block": hex(int.from_bytes(place[:8], "big")),
        "time": beat.time or None,
    }


@TABLE.method("tasks_program", program=HASH, offset=optional(NUMBER), limit=optional(COUNT))
def program(node: NodeView, program: bytes, offset: int | None = None, limit: int | None = None) -> ProgramJson | None:
    """Return a program's graph (inputs, nodes, types and operation counts), or null if it is unknown. If you pass
    `offset` (default 0) or `limit` (default 1000), the lists ``inputs``, ``nodes``, ``state`` and ``metrics`` each have
    only that range. For a program of more than 16,384 nodes, 4,096 inputs or 1 MiB, you must pass `offset` or
    `limit`."""
    return render_program(node.ledger.state(), program, offset, limit)
