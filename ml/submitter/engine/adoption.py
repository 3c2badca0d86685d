"""Making a task that was sent without a run's journal the first task of that run, so that it is not paid again."""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.submitter.engine.builder import Builder
from solvent.ml.submitter.engine.journal import Entry, EntryState, Journal, describe_request
from solvent.ml.submitter.inputs.start_state import Start
from solvent.ml.submitter.plan import ONLY_JOB, ONLY_VARIANT
from solvent.runtime.pallets.tasks import TaskSpec


def adopt_task(journal: Journal, builder: Builder, task_id: bytes, spec: TaskSpec, state: EntryState) -> None:
    """Enter a task in the journal of a run that has not started.

    :param state: with `EntryState.SUBMITTED`, the run only follows the task, which is outside its budget. With
        `EntryState.SENDING`, the run counts it, and sends whichever of its calls the chain lacks by then.
    """
    entry = Entry(round=0, key=ONLY_JOB, name=journal.name, task=task_id, escrow=0)
    if state is EntryState.SENDING:
        entry.mark_sending(spec)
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
