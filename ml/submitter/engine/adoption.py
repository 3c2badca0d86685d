"""Making a task that was sent without a run's journal the first task of that run, so that it is not paid again."""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.accounting.journal import Entry, EntryState, Journal, describe_request
from solvent.ml.submitter.engine.builder import Builder
from solvent.ml.submitter.plan import ONLY_JOB, ONLY_VARIANT, Job
from solvent.ml.submitter.pricing.costs import price
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import TaskSpec


def adopt_task(journal: Journal, builder: Builder, task_id: bytes, spec: TaskSpec, state: EntryState) -> None:
    """Enter a task in the journal of a run that has not started.

    :param state: with `EntryState.SUBMITTED`, the run only follows the task, which is outside its budget. With
        `EntryState.SENDING`, the run counts it, and sends whichever of its calls the chain lacks by then.
    """
    # The task is on chain, or its call may arrive at any time. Either way it can be pruned a week from now.
    clock = builder.client.read(system.CLOCK)
    entry = Entry(round=0, key=ONLY_JOB, name=journal.name, task=task_id, escrow=0, sent_at=clock)
    if state is EntryState.SENDING:
        job = Job(until=spec.first_step + spec.steps)
        entry.name += builder.name(job, 0)  # sending overwrites the note, so it needs the suffix of a first part
        entry.mark_sending(spec)
        entry.escrow = _price_escrow(builder, job, spec)
    else:
        entry.is_adopted = True
    journal.entries.append(entry)

    # The schedule now starts where the adopted task does.
    until = builder.request.start.until
    last_step = min(until or spec.scalar_rows, spec.scalar_rows)
    journal.steps = (spec.first_step, last_step)
    builder.schedules = {ONLY_VARIANT: range(spec.first_step, last_step)}

    # If the task fails and is submitted again, its replacement must have the same start.
    base = spec.base or None
    if spec.init_program:
        start = Start(fine_tunes=base, until=until)
    else:
        start = Start(continues=base, first_step=spec.first_step, until=until)
    journal.request = describe_request(replace(builder.request, start=start))


def _price_escrow(builder: Builder, job: Job, spec: TaskSpec) -> int:
    """Return the escrow of a spec with the run's options."""
    offer, _ = builder.price(job, done=())
    return price(builder.client, offer.bundle, spec, offer.options).escrow
