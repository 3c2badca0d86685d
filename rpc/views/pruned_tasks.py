"""Recovery of a pruned task's details from the node's index.

Some time after a task ends, the chain prunes most of its record, or all of it if the task did not settle
(`solvent.runtime.pallets.tasks.pruning`). What was paid and what its solver reported is in the blocks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from solvent.chain.ledger import StatePruned, UnknownBlock
from solvent.rpc.answers.tasks import ResultJson
from solvent.rpc.errors import RecordPruned
from solvent.rpc.index.rows import Heartbeat, kind_prefix, place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import blocks
from solvent.rpc.views.render import hex_of
from solvent.runtime.codec import decode
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.pools import find_milestone
from solvent.runtime.pallets.tasks import Payment, PaymentRole, Progress, Task
from solvent.runtime.registry import decode_event
from solvent.runtime.state import State

MAX_SEARCHED_EVENTS = 20_000
"""The most events of a task that are searched for its payments."""


def require_not_pruned(node: NodeView, task_id: bytes) -> None:
    """Raise `RecordPruned` if a task that is missing from the state was pruned."""
    row = None if node.indexes is None else node.indexes.task(task_id)
    if row is not None:
        raise RecordPruned(
            f"task {hex_of(task_id)}", f"its final status was {row.status}, and `tasks_timeline` has its events"
        )


def is_pruned(state: State, task_id: bytes) -> bool:
    """Return whether a settled task has been pruned down to its result."""
    return proofs.RESULTS.contains(state, task_id)


def result_of(state: State, task_id: bytes, task: Task) -> ResultJson | None:
    """Return the location of a settled task's model."""
    if task.status != tasks.TaskStatus.SETTLED:
        return None
    proof = proofs.PROOFS.get(state, task_id)
    board = proofs.AUDITS.get(state, task_id)
    result = proofs.RESULTS.get(state, task_id)
    if result is None and proof is not None and board is not None:
        audited = proofs.is_fully_audited(task.spec, tasks.options_of(state, task_id), proofs.list_passes(board))
        result = proofs.Result(proof.manifest, audited)
    return None if result is None else {"manifest": hex_of(result.manifest), "audited": result.audited}


def pool_of(node: NodeView, state: State, task_id: bytes) -> proofs.DrawnPool | None:
    """Return the record of a task's pool. A pruned one is in the state of a milestone, if the node still has that."""
    milestone = find_milestone(state, task_id) if is_pruned(state, task_id) else None
    if milestone is None:
        return proofs.POOLS.get(state, task_id)
    try:
        return proofs.POOLS.get(State(node.ledger.state_at(milestone)), task_id)
    except (UnknownBlock, StatePruned):
        return None


def money_of(node: NodeView, state: State, task_id: bytes, task: Task) -> tuple[list[Payment], list[Payment]]:
    """Return a task's payments and slashes."""
    if node.indexes is None or not is_pruned(state, task_id):
        return list(task.payments), list(task.slashes)
    paid = _events(node, task_id, "tasks", "Paid")
    slashed = _events(node, task_id, "workers", "Slashed")
    payments = [Payment(event.account, event.role, event.amount) for event in paid]
    slashes = [Payment(event.account, event.role, event.amount) for event in slashed]
    if node.indexes.task_events_from(task_id):  # the state still has all rewards and slashes
        earlier_rewards = [reward for reward in task.payments if reward not in payments]
        return earlier_rewards + payments, list(task.slashes)
    return payments, slashes


def cost_of(node: NodeView, state: State, task_id: bytes, task: Task) -> int | None:
    """Return what has left a task's escrow, less all refunds, or None if some of its payments are unknown."""
    payments: Sequence[Payment] = task.payments
    if is_pruned(state, task_id):
        if node.indexes is None or node.indexes.task_events_from(task_id):
            return None
        payments = list(_events(node, task_id, "tasks", "Paid"))
        # The solver is paid at the end, so without that payment the search has stopped early.
        if not any(payment.role == PaymentRole.SOLVER for payment in payments):
            return None
    refunded = sum(payment.amount for payment in payments if payment.role == PaymentRole.REFUND)
    return task.estimate.escrow - task.escrow - refunded


def _events(node: NodeView, task_id: bytes, pallet: str, kind: str) -> Iterator[Any]:
    """Return the events of one kind about a task, in their order, as far as their blocks are kept here."""
    assert node.indexes is not None
    for key, _ in islice(node.indexes.rows(b"t" + task_id, newest_first=False), MAX_SEARCHED_EVENTS):
        if node.indexes.get(kind_prefix(pallet, kind) + key[-12:]) is None:
            continue
        height, position = place_of(key)
        with suppress(blocks.NoSuchBlock):
            yield decode_event(blocks.at_height(node.ledger, height).outcome.events[position])


def progress_of(node: NodeView, state: State, task_id: bytes) -> Progress | None:
    """Return the latest heartbeat of a task's solver."""
    progress = tasks.PROGRESS.get(state, task_id)
    if progress is not None or node.indexes is None or not is_pruned(state, task_id):
        return progress
    for key, value in node.indexes.rows(b"g" + task_id):
        beat: Heartbeat = decode(value, Heartbeat)
        return Progress(beat.step, beat.loss_bits, place_of(key)[0])
    return None
