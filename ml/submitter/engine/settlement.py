"""What becomes of a run's tasks after their round: their final cost, their evidence, and whether their proofs stand.

A round may start from the proofs of interim tasks before these settle. If such a proof is refuted, the run is rolled
back to that task's round.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from solvent.client import BadAnswer, Client
from solvent.extrinsics.sending import send_and_wait
from solvent.ml.submitter.accounting.journal import Entry, EntryState
from solvent.ml.submitter.accounting.payment_record import may_be_pruned
from solvent.ml.submitter.engine.cache_limit import forget_frozen_weights
from solvent.ml.submitter.engine.context import RunContext
from solvent.ml.submitter.engine.evidence import save_evidence, save_losses
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.submitter.retry import log
from solvent.ml.submitter.tasks.results import find_end, read_end
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.snapshots import poll_task, take_snapshot
from solvent.reads.proven import read_confirmed
from solvent.runtime.pallets import tasks

UNSAVED = (
    "The evidence of {name} could not be saved ({error}). Write its certificate before the chain prunes the task, or "
    "later from an archive node."
)


class InterimProofs(NamedTuple):
    """The state of the interim tasks in a run's finished rounds, up to the first whose proof was refuted."""

    unsettled: list[Entry]
    refuted: Entry | None
    """A task that no longer has the proof from which the run went on."""


def record_costs(context: RunContext) -> None:
    """Journal what the tasks that have ended cost, which frees the rest of their escrows in the budget.

    Their evidence is saved first, and what was kept for their models is released. A task that a poll has just found
    running is not read this time.
    """
    running, context.seen_running = context.seen_running, set()
    for entry in context.journal.entries:
        if entry.is_archived or entry.task in running:
            continue
        if entry.state is EntryState.SENDING and not entry.is_dropped:  # its submission is completed first
            continue
        task = context.client.read(tasks.TASKS, entry.task)
        if entry.paid is None:
            has_ended = task is not None and task.status in tasks.OVER
            if not has_ended or poll_task(context.client, entry.task) is None:  # the ending must be final
                continue
            task = _read_ended(context.client, entry.task)
        if task is not None and task.status == tasks.TaskStatus.SETTLED:
            _archive(context, entry, task.spec)
            context.delivery.release(entry.task, is_superseded=entry.round < len(context.journal.rounds) - 1)
        elif task is not None and entry.paid is None:  # only then was its ending proven just now
            forget_frozen_weights(entry.task)
        if entry.paid is None:
            entry.paid = paid_for(task)
        entry.is_archived = True
        context.save()


def _read_ended(client: Client, task_id: bytes) -> tasks.Task:
    """Return the proven record of a task that the node says has ended. Raises `BadAnswer` if it has not."""
    task: tasks.Task | None = read_confirmed(client, lambda chain: chain.read(tasks.TASKS, task_id), "the task's end")
    if task is None or task.status not in tasks.OVER:
        raise BadAnswer(f"the node says that task 0x{task_id.hex()} has ended, but it has not; use another node")
    return task


def _archive(context: RunContext, entry: Entry, spec: tasks.TaskSpec) -> None:
    """Save what the chain will prune of a settled task. A failure to write must not keep a paid model from its user."""
    try:
        save_evidence(context.client, entry.task, spec)
        if context.journal.training_digest:  # a repeated `solvent.train` logs the losses again
            save_losses(context.client, entry.task, spec)
    except OSError as error:
        log(UNSAVED.format(name=entry.name, error=error))


def check_interim_proofs(context: RunContext) -> InterimProofs:
    """Compare the final state roots that the journal has for interim tasks with the proofs that the chain has now.

    :raises NoResult: if one has settled without its whole audit.
    """
    journal = context.journal
    entries = {entry.task: entry for entry in journal.entries}
    unsettled: list[Entry] = []
    for finished_round in journal.rounds:
        for finished in finished_round.tasks.values():
            entry = entries[finished.task]
            if entry.is_settled or not finished.job.is_interim:
                continue
            end = read_end(context.client, finished.task)
            if entry.paid is not None or end is None or end.root != finished.root:  # only then is anything decided
                end = find_end(context.client, finished.task)
            if end is None or end.root != finished.root:
                if not may_be_pruned(context.client, journal, entry):
                    # This raises if the node does not know the task. Such a node refutes nothing.
                    take_snapshot(context.client, finished.task)
                return InterimProofs(unsettled, refuted=entry)
            if entry.paid is None:
                unsettled.append(entry)
            else:  # it has ended in a finalized block, with this proof
                require_audited(context.client, finished.task)
                entry.is_settled = True
    return InterimProofs(unsettled, refuted=None)


def roll_back(context: RunContext, round_number: int) -> None:
    """Make a finished round the current one again, and give up the tasks of all later rounds.

    The round's own tasks stay: the chain gives one whose proof was refuted to another solver. The rollback is journaled
    last. After a crash before that, the same proof is found refuted, and cancelled tasks are not cancelled again.
    """
    journal = context.journal
    later_entries = [entry for entry in journal.entries if entry.round > round_number and not entry.is_dropped]
    for entry in later_entries:
        task = context.client.read(tasks.TASKS, entry.task)
        if task is None:
            if entry.state is EntryState.SENDING and not may_be_pruned(context.client, journal, entry):
                entry.paid = 0  # it never reached the chain
        elif task.status == tasks.TaskStatus.POOLED:
            # If the budget lacks the fee, the task is trained instead, for the escrow that is counted already.
            with suppress(BudgetExceeded):
                send_and_wait(context.budget, context.secret_key, "tasks", tasks.Cancel(entry.task))

    # Each call above saves the journal, so these two changes come after them all, and are written together.
    for entry in later_entries:
        entry.is_dropped = True
    del journal.rounds[round_number:]
    context.save()
