"""Submitting a run's tasks so that each is paid once, wherever the process crashes.

A payment and a write to the journal cannot be one atomic step. So the run journals what it is about to pay for, and
afterwards asks the chain whether it did. That works because a task's id is the hash of its spec, and the chain refuses
an id that it has. A spec has a random salt, so a job that is prepared again would get another id and be paid again.
The journaled spec is therefore sent unchanged.

Where the process crashes, and what the next one does:

1. Before the spec is journaled. Nothing was paid, and the job has no entry. It is prepared from scratch.
2. After that, but before the call reaches the node. The entry is `EntryState.SENDING`, and the chain lacks its id.
   The journaled spec is sent, after those of its step programs that the chain still lacks.
3. While the call is in the mempool. `Budget.recover` holds the run until the call is in a block, which is case 4, or
   is dropped, which is case 2.
4. After the escrow is paid, but before the journal says so. The entry is still `EntryState.SENDING`, but the chain has
   its id. `submit_bundle` skips the payment, and only the calls that the chain still lacks are sent.
5. After the last write. The entry is `EntryState.SUBMITTED`, and the job is skipped.

The chain's answer expires: a week after a task has ended without settling, its id is pruned and could be paid again.
From then on, case 4 looks like case 2. So if a call that may have paid was sent that long ago, the run stops instead.
The whole escrow stays counted against the budget, and only `Run.retry` submits the job again. The module
`payment_record` keeps the evidence for this.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from solvent.amounts import show_amount
from solvent.extrinsics.sending import send_all, send_and_wait
from solvent.ml.backend.inputs.kept_bundles import keep_bundle
from solvent.ml.submitter.accounting.journal import Entry, EntryState
from solvent.ml.submitter.accounting.payment_record import TaskSender, clear_failed_payment, may_be_pruned
from solvent.ml.submitter.accounting.task_names import Note, write_note
from solvent.ml.submitter.engine.cache_limit import keep_frozen_weights
from solvent.ml.submitter.engine.context import RunContext
from solvent.ml.submitter.engine.quote import Quote
from solvent.ml.submitter.engine.submission import (
    Submission,
    require_accepted,
    require_kept_private,
    seal_samples,
    submit_bundle,
)
from solvent.ml.submitter.errors import PartFailed
from solvent.ml.submitter.events import TaskSubmitted
from solvent.ml.submitter.matching.detection_guarantee import Guarantee, describe_guarantees
from solvent.ml.submitter.matching.market import find_value
from solvent.ml.submitter.plan import Job
from solvent.ml.submitter.pricing.offer import offer_as_is
from solvent.ml.submitter.retry import log
from solvent.ml.submitter.tasks.private_tasks import Allowlist, kept_keys, resolve_allowlist
from solvent.ml.training.updates import derive_order_seed
from solvent.runtime import codec
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import TaskSpec

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


@dataclass(frozen=True)
class _PreparedTask:
    """A job's task, ready to be journaled and sent."""

    spec: TaskSpec
    """The spec to send. The offer's own only served for pricing."""
    bundle: Bundle
    """The job's bundle, which stays on this machine."""
    submission: Submission
    allowlist: Allowlist | None
    """The readers and keys of a private task."""


def submit_jobs(context: RunContext, jobs: Sequence[Job], get_quote: Callable[[], Quote]) -> Iterator[TaskSubmitted]:
    """Submit those of the current round's jobs that are not submitted yet, or only in part.

    :param get_quote: returns the run's quote. That is slow, and only interim tasks need it.
    """
    for job in jobs:
        entry = context.journal.current_entries.get(job.key)
        if entry is None:
            task = _prepare_new_task(context, job)
            entry = _add_entry(context, job, task)
        elif entry.state is EntryState.SENDING:
            task = _prepare_interrupted_task(context, job, entry)
        else:
            continue
        _submit_task(context, job, entry, task, get_quote)
        yield TaskSubmitted(entry.name, entry.task)


def _submit_task(
    context: RunContext, job: Job, entry: Entry, task: _PreparedTask, get_quote: Callable[[], Quote]
) -> None:
    offer, locations, start_state = task.submission

    # 1. Journal the spec. From here on, every attempt at this job sends this task, and the budget counts its escrow.
    _journal_spec(context, entry, task, task.spec)

    # 2. Pay, unless the chain has the task from an attempt that crashed before step 4. The chain takes a lineage only
    # while its task is open, so a cut part's goes with the payment if it fits.
    submit_bundle(
        context.client,
        context.secret_key,
        offer.bundle,
        task.spec,
        locations=locations,
        state=start_state,
        allowlist=task.allowlist,
        sender=TaskSender(context.client, context.budget, entry, context.save),
        record=partial(_journal_spec, context, entry, task),  # again, if another account takes the task's id
        options=_choose_options(context, job, task, get_quote),
        requirements=offer.guarantee.requirements,
        omits_frozen=offer.guarantee.omits_frozen,
        list_lineage=partial(
            context.builder.list_batched_lineage, job=job, done=context.journal.rounds, bundle=task.bundle
        ),
    )

    # 3. Send the task's other calls. Each reads the chain first, and is skipped if an earlier attempt sent it.
    _send_lineage(context, job, entry, task.bundle)
    _send_public_name(context, job, entry)

    # 4. Journal that nothing is left to send. A crash before this write repeats the steps above, which pay nothing.
    entry.mark_submitted()
    context.save()


def _choose_options(
    context: RunContext, job: Job, task: _PreparedTask, get_quote: Callable[[], Quote]
) -> tasks.Options:
    """Return the offer's options, with a value that raises the solver's stake if later rounds rest on its proof."""
    offer = task.submission.offer
    at_risk = 0
    # A longer challenge window is priced by the solver's stake. With one, a value would cost more than was quoted.
    if job.is_interim and not offer.options.challenge_blocks:
        # The later rounds may start before this task settles, and are wasted if its proof is refuted.
        at_risk = get_quote().sum_escrows_and_fees(first_round=context.journal.current_round + 1)
    value = find_value(context.client, task.spec, offer.estimate, at_risk, offer.guarantee.omits_frozen)
    return codec.replace(offer.options, value=value)


def _prepare_new_task(context: RunContext, job: Job) -> _PreparedTask:
    """Prepare the task of a job that has no entry. It pays nothing. Raises `BudgetExceeded`."""
    client = context.client
    journal = context.journal
    builder = context.builder

    _, fees = builder.price(job, journal.rounds)
    file_seed = builder.bundles[job.variant].seed if builder.request.seed is None else None
    seed = journal.seed if file_seed is None else file_seed
    bundle, submission, training_seed = builder.prepare(job, journal.rounds, seed)
    offer = submission.offer
    allowlist = resolve_allowlist(client, builder.request.readers, journal.account)
    require_kept_private(client, offer.spec, allowlist)
    context.budget.require(offer.estimate.escrow + offer.needs.program_deposits, fees, "the next task")

    spec = offer.spec
    if spec.first_step == 0:  # a task that resumes a schedule keeps the seeds of its base
        spec = _with_seed(spec, training_seed)
    if allowlist is not None:
        # The spec names the encrypted samples, so they come first. Their key is on disk before the spec is.
        spec, allowlist = seal_samples(client, context.secret_key, offer.bundle, spec, allowlist)
    return _PreparedTask(spec, bundle, submission, allowlist)


def _prepare_interrupted_task(context: RunContext, job: Job, entry: Entry) -> _PreparedTask:
    """Prepare the task whose spec an earlier attempt journaled. That spec may be paid for, so it must not change.

    :raises PartFailed: if the chain can no longer tell whether it was paid.
    """
    client = context.client
    journal = context.journal
    builder = context.builder

    spec = entry.read_spec()
    if may_be_pruned(client, journal, entry):
        raise PartFailed(
            f"{entry.name}, task 0x{entry.task.hex()}, may have been paid, but has no model and is no longer on "
            f"chain; that cost at most {show_amount(entry.escrow, 'up')} plus fees",
            spec,
        )
    clear_failed_payment(client, entry)  # the process that sent the call may not have seen its outcome

    bundle, submission, _ = builder.prepare(job, journal.rounds, journal.seed)
    allowlist = resolve_allowlist(client, builder.request.readers, journal.account)
    if allowlist is not None:
        allowlist = allowlist._replace(keys=kept_keys(entry.task))

    offer = submission.offer
    if _get_audit_terms(spec) != _get_audit_terms(offer.spec):
        # The journaled spec may have another pool of verifiers than today's offer, and so another guarantee.
        offer = offer_as_is(client, offer.bundle, spec, offer.options, builder.request, builder.worker_snapshot)
        log_new_estimate("An interrupted task keeps its terms", [offer.guarantee])
    return _PreparedTask(spec, bundle, submission._replace(offer=offer), allowlist)


def _add_entry(context: RunContext, job: Job, task: _PreparedTask) -> Entry:
    """Add a new task to the journal in memory. `_journal_spec` writes it."""
    journal = context.journal
    entry = Entry(
        round=journal.current_round,
        key=job.key,
        name=journal.name + context.builder.name(job, journal.current_round),
        task=tasks.compute_task_id(task.spec),
        escrow=task.submission.offer.estimate.escrow,
        may_be_paid=False,
    )
    entry.mark_sending(task.spec)
    journal.entries.append(entry)
    return entry


def _journal_spec(context: RunContext, entry: Entry, task: _PreparedTask, spec: TaskSpec) -> None:
    """Write the spec that is about to be sent to the journal, and the bundle and a note to the task's own folder."""
    journal = context.journal
    entry.task = tasks.compute_task_id(spec)
    entry.escrow = task.submission.offer.estimate.escrow
    entry.mark_sending(spec)
    context.save()

    keep_bundle(task.bundle, entry.task)
    keep_frozen_weights(task.bundle, entry.task)
    # By these two, a repeated `solvent.train` finds the task and sends the same spec, even if the journal is deleted.
    training_digest = journal.training_digest
    spec_hex = entry.spec.hex() if training_digest else ""
    write_note(entry.task, Note(entry.name, journal.chain.hex(), time.time(), training_digest, spec_hex))


def _send_lineage(context: RunContext, job: Job, entry: Entry, bundle: Bundle) -> None:
    """Record on chain which tasks a merged start was made of."""
    missing_calls = context.builder.complete(entry.task, job, context.journal.rounds, bundle)
    for outcome in send_all(context.budget, context.secret_key, "proofs", missing_calls):
        require_accepted(outcome, f"the lineage of task {entry.name}")


def _send_public_name(context: RunContext, job: Job, entry: Entry) -> None:
    journal = context.journal
    if not journal.public_name or context.client.read(tasks.NAMES, entry.task) is not None:
        return
    name = journal.public_name + context.builder.name(job, journal.current_round)
    outcome = send_and_wait(context.budget, context.secret_key, "tasks", tasks.Name(entry.task, name))
    require_accepted(outcome, f"the name of task 0x{entry.task.hex()}, which is on chain")


def _with_seed(spec: TaskSpec, seed: int) -> TaskSpec:
    """Return a spec whose weights, dropout and sample order follow from a seed, however often it is prepared."""
    order_seed = derive_order_seed(spec.scalar_names, seed, spec.start)
    return codec.replace(spec, seed=seed, data=codec.replace(spec.data, order_seed=order_seed))


def _get_audit_terms(spec: TaskSpec) -> tuple[int, int, int, int]:
    """Return the fields that decide a task's pool of verifiers, and that may change with the market."""
    return spec.audits, spec.verifiers, spec.price_limit, spec.checkpoint_interval


def log_new_estimate(cause: str, guarantees: Sequence[Guarantee]) -> None:
    """Tell the user that tasks guarantee something else than the estimate said."""
    log(" ".join([f"{cause}, so this replaces the estimate.", *describe_guarantees(guarantees)]))
