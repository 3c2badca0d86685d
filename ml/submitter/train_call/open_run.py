"""The run of a call of `solvent.train`: that of an earlier call, or a new one whose price the user accepts.

What happens depends on what became of the task that an earlier call sent for the same training:

* There is none, or it has failed, expired or been cancelled: a new run is priced.
* It is on chain and its journal is here: that run is reopened.
* It is on chain without a journal: a new run adopts it, and only further parts are priced. If one of those is paid
  too, the call is refused, since only the journal says how the training was divided.
* It is not on chain, because the call was interrupted while sending it: a new run is priced, and sends the same spec
  again. That has the same task id, which the chain accepts only once.
* The same, but this call starts from other weights, so it cannot send that spec: it waits until the account has no call
  in the mempool, and looks for the task once more.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from operator import attrgetter
from shlex import quote

from solvent.amounts import format_amount
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.accounting.budget import has_calls_in_mempool
from solvent.ml.submitter.accounting.journal import EntryState, Journal, find_run
from solvent.ml.submitter.accounting.task_names import read_note
from solvent.ml.submitter.engine.adoption import adopt_task
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.launch.cost_cap import choose_limit, quote_maximum
from solvent.ml.submitter.plan import CheckpointStops, Single, Stops
from solvent.ml.submitter.pricing.audit_level import with_assurance_of
from solvent.ml.submitter.request import to_solv
from solvent.ml.submitter.retry import wait_until
from solvent.ml.submitter.run import Run, require_private_programs
from solvent.ml.submitter.tasks.private_tasks import require_public, resolve_allowlist
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.train_call.call import PaidCall, Payer
from solvent.ml.submitter.train_call.confirmation import confirm_price
from solvent.ml.submitter.train_call.disk_space import describe_disk
from solvent.ml.submitter.train_call.paid_result import require_certifiable, require_room_in_lineage
from solvent.ml.submitter.train_call.reuse.decision import EarlierTask
from solvent.ml.submitter.train_call.reuse.recorded_seeds import describe_seed
from solvent.ml.submitter.train_call.reuse.reused_task import reuse_task
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.ml.submitter.train_call.reuse.seeds import derive_task_seed
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    LOST,
    decode_spec,
    find_last_part,
    read_live_task,
    write_fingerprint,
)
from solvent.ml.submitter.train_call.trainers.division import divide_loop, has_stops_of
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Kind
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.names import is_name
from solvent.text.terminal import print_line

WORK = attrgetter("program", "init_program", "base", "start", "data.root", "scalars_root")
"""The fields of a spec that follow from its bundle. Two specs that agree in them need the same uploads."""
OTHER_STOPS = (
    "{name!r} does not end its parts where this trainer reads the weights, so the trainer cannot continue it. Nothing "
    "was paid: `solvent task resume {quoted}` finishes it and writes its model, and a new `name` trains again"
)
LOST_JOURNAL = (
    "the journal of {name!r} is deleted or damaged, so this call would pay for its later parts again. Nothing was "
    "paid: `solvent task result 0x{last_part}` fetches the model of its last paid part, and a new `name` trains again"
)


def open_run(call: PaidCall, requested: RequestedTraining, **extras: str) -> Run:
    """Return an earlier call's run, or start one if the price is accepted. A new run's journal keeps the ``extras``.

    :raises BudgetExceeded: if the price is above the call's budget, or the user declines it.
    :raises InvalidRequest: if it is unclear whether an earlier task is this training, or a private model would leak.
    """
    payer = call.payer
    if requested.objects.config.arrangement:  # a repeated call records its batches under the same seed
        extras |= describe_seed(call.seed, call.own_name)
    earlier = requested.earlier_task
    call.certified.validate_owner([earlier.task_id] if earlier else [], call.origin, call.advances)
    own_tasks = _list_own_tasks(earlier)
    if own_tasks.isdisjoint(call.origin.tasks):  # otherwise the model has this very training's result
        note = read_note(call.origin.task) if call.origin.task else None
        call.announce_continuation(None if note is None else note.name)
    call.certified.announce_replacement(own_tasks)

    task: tasks.Task | None = payer.client.read(tasks.TASKS, earlier.task_id) if earlier else None
    if earlier is not None and task is not None and task.status not in LOST:
        return _open_paid_run(payer, requested, earlier, task.status, extras)

    # Weights that are uploaded again have no base in their spec, so only their origin shows that they are private.
    source_task = requested.request.start.base or call.origin.task
    if source_task is not None and not requested.request.readers:
        require_public(payer.client, source_task)
    if call.certified.path is not None:
        require_certifiable(payer.client)
        if source_task is not None:
            require_room_in_lineage(payer.client, requested.identity.bundle, source_task)

    run = _create_run(payer, requested, sent=earlier if task is None else None)
    require_private_programs(run)
    first_spec = run.quote.rounds[0][0].offer.spec
    start = _confirm(run, payer, requested, extras)

    if earlier is not None and task is None:
        # Pricing takes long. The interrupted call's task may have arrived by now, or still may. A new spec would have
        # another id, and both would be paid.
        if _may_resend(requested, earlier, first_spec):
            adopt_task(run.journal, run.builder, earlier.task_id, decode_spec(earlier.note), EntryState.SENDING)
        else:
            _wait_for_mempool(payer)
            task = read_live_task(payer.client, earlier.task_id)
            if task is not None:
                return _open_paid_run(payer, requested, earlier, task.status, extras)
    start()
    return run


def require_within_cap(payer: Payer, requested: RequestedTraining) -> None:
    """Raise the `BudgetExceeded` that `open_run` would, for a training that is not paid for. Nothing is stored."""
    run = _create_run(payer, requested, sent=None)
    choose_limit(run, payer.budget, quote_maximum(run, _choose_public_name(run, requested)))


def reopen(run: Run, budget: int | None) -> Run:
    """Prepare an earlier call's run to continue within this call's budget. Lost parts are submitted again."""
    if isinstance(run.plan, Stops):
        run.retry()
    if budget is not None:
        run.set_budget(to_solv(budget))
    return run


def _list_own_tasks(earlier: EarlierTask | None) -> set[bytes]:
    """Return the tasks that an earlier call has sent for the same training."""
    if earlier is None:
        return set()
    folder = find_run(earlier.task_id)
    entries = Journal.read(folder).entries if folder else []
    return {earlier.task_id, *(entry.task for entry in entries)}


def _open_paid_run(
    payer: Payer, requested: RequestedTraining, earlier: EarlierTask, status: str, extras: Mapping[str, str]
) -> Run:
    """Return the run of an earlier call's task, which has a result or may still get one."""
    folder = find_run(earlier.task_id)
    run = Run.open(folder, payer.secret_key, payer.client) if folder else None
    if run is None and requested.identity.fingerprint.is_loop:
        last_part = find_last_part(payer.client, earlier.task_id)
        if last_part != earlier.task_id:
            raise InvalidRequest(LOST_JOURNAL.format(name=earlier.note.name, last_part=last_part.hex()))
    has_stops = run is not None and has_stops_of(run.plan, requested.identity.plan)
    if earlier.rests_on_confirmation and run is not None:
        if requested.identity.fingerprint.is_loop and not (has_stops and _has_same_updates(run, requested)):
            raise refuse_other_stops(run)
        with run.editing() as journal:  # by these, a repeated or a resumed call finds the run as it reads it today
            journal.extras |= {key: value for key, value in extras.items() if key != "named"}
    reuse_task(requested, earlier, status)
    if run is not None and has_stops:
        return reopen(run, payer.budget)

    # The task has no journal, or that was deleted.
    run = _create_run(payer, requested, sent=earlier)
    run.adopt(earlier.task_id, take_snapshot(payer.client, earlier.task_id).task.spec)
    if isinstance(run.plan, Single | CheckpointStops):  # its only task is paid
        limit = choose_limit(run, payer.budget, maximum=0)
        if payer.budget is None and limit:
            print_line(f"If its solver withholds the model, demanding it costs at most {format_amount(limit)}.")
        run.start(limit, **extras)
    else:
        start = _confirm(run, payer, requested, extras)
        start()
    return run


def _has_same_updates(run: Run, requested: RequestedTraining) -> bool:
    return list(run.builder.bundle.update_ends) == list(requested.identity.bundle.update_ends)


def refuse_other_stops(run: Run) -> InvalidRequest:
    """Return the error for a trainer that cannot continue a run which another `compiler_version` divided."""
    return InvalidRequest(OTHER_STOPS.format(name=run.name, quoted=quote(run.name)))


def _wait_for_mempool(payer: Payer) -> None:
    """Wait until each call that the paying key has sent is in a block, or was dropped."""
    wait_until(payer.client, lambda: not has_calls_in_mempool(payer.client, public_key(payer.secret_key)))


def _may_resend(requested: RequestedTraining, earlier: EarlierTask, new_spec: tasks.TaskSpec) -> bool:
    """Return whether the spec of an earlier task that the chain lacks may be sent in place of a new one."""
    sent_spec = decode_spec(earlier.note)
    task_seed = derive_task_seed(requested.identity.fingerprint)
    was_loaded = bool(earlier.note.model)  # so it cannot arrive any more: a development chain has lost it
    if was_loaded and task_seed not in (None, sent_spec.seed):
        return False
    return bool(WORK(sent_spec) == WORK(new_spec))


def _create_run(payer: Payer, requested: RequestedTraining, sent: EarlierTask | None) -> Run:
    """Create a run of the compiled training. Until it starts it has no journal, and leaves nothing to resume.

    :param sent: an earlier call's task that is or may be paid, and so decides how the training is divided.
    """
    identity = requested.identity
    source = _choose_bundle(requested)
    request = requested.request
    if sent is not None and payer.client.read(tasks.TASKS, sent.task_id) is not None:
        request = with_assurance_of(payer.client, request, sent.task_id)
    create = partial(Run.create, payer.secret_key, payer.client, source, identity.plan, request)
    run = create(requested.name, former_name=requested.former_name, accept=Kind)  # `run_stages` has checked
    task_seed = derive_task_seed(identity.fingerprint)
    if task_seed is not None:  # in the request, it would change the training's identity and make parts wait
        run.journal.seed = task_seed
    if identity.fingerprint.is_loop:
        sent_spec = decode_spec(sent.note) if sent else None
        divide_loop(run, requested, sent_spec, payer.budget)
    # `Run.create` adds a number to a name that is taken, but a later call looks for this very name.
    if requested.earlier_task is not None:
        run.journal.name = requested.earlier_task.note.name
        earlier_run = find_run(requested.earlier_task.task_id)
        if earlier_run is not None:
            run.journal.former_name = Journal.read(earlier_run).former_name
    elif requested.is_named:
        run.journal.name = requested.name
    write_fingerprint(run.builder.bundle.folder, identity.fingerprint)  # each task's folder gets a copy
    return run


def _choose_bundle(requested: RequestedTraining) -> Bundle:
    """Return the bundle of a new run. It keeps the program of an earlier call's task, which may still arrive."""
    bundle = requested.identity.bundle
    earlier = requested.earlier_task
    if earlier is None:
        return bundle
    if earlier.is_alive and (earlier.rests_on_confirmation or earlier.fingerprint.is_confirmed):
        bundle = kept_bundle(earlier.task_id) or bundle
    return bundle.with_program(decode_spec(earlier.note).program)


def _confirm(run: Run, payer: Payer, requested: RequestedTraining, extras: Mapping[str, str]) -> Callable[[], None]:
    """Show a run's price, and return the `Run.start` that the user has agreed to. Raises as `confirm_price`."""
    public_name = _choose_public_name(run, requested)
    allowlist = resolve_allowlist(payer.client, requested.request.readers, requested.identity.account)
    disk_note = describe_disk(run, requested.stops.keep_policy)
    fingerprint = requested.identity.fingerprint
    may_redraw = bool(fingerprint.fresh) and not fingerprint.reinitializes
    limit = confirm_price(run, payer.budget, public_name, allowlist, disk_note, may_redraw)
    return partial(run.start, limit, training=fingerprint.compiled, public=public_name, **extras)


def _choose_public_name(run: Run, requested: RequestedTraining) -> str:
    """Return the name that the tasks get on chain; empty if the user gave none, or the chain would not take it."""
    last_round = len(run.quote.rounds) - 1
    last_job = run.quote.rounds[last_round][0].job
    longest_name = requested.name + run.builder.name(last_job, last_round)
    if requested.is_named and is_name(longest_name):
        return requested.name
    return ""
