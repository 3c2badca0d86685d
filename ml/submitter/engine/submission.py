"""Uploading and submitting one task, and cancelling it."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence, Set
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.client import Client, Outcome
from solvent.extrinsics.balance_checks import require_balance
from solvent.extrinsics.sending import Sender, describe_refusal, send_all, send_and_wait
from solvent.formats.model_format import read_format
from solvent.keys import ProxySeed, account_of
from solvent.ml import training
from solvent.ml.progress import stage, transferring
from solvent.ml.submitter.engine.cache_limit import forget_frozen_weights
from solvent.ml.submitter.engine.dev_admission import wait_for_admission
from solvent.ml.submitter.engine.placement import build_placement, require_placeable
from solvent.ml.submitter.engine.stored_programs import list_unstored
from solvent.ml.submitter.errors import ChainRefused, MarketBusy
from solvent.ml.submitter.inputs.base_models import find_best
from solvent.ml.submitter.inputs.start_state import fetch_start
from solvent.ml.submitter.matching.market import sum_deposits
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot
from solvent.ml.submitter.pricing.costs import market_of, price
from solvent.ml.submitter.pricing.offer import Offer, make_offer
from solvent.ml.submitter.pricing.program_limits import require_within_limit
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request
from solvent.ml.submitter.tasks.keepers import needs_placement
from solvent.ml.submitter.tasks.key_rotation import KeyWatch, rescue_task
from solvent.ml.submitter.tasks.private_tasks import (
    Allowlist,
    find_proxies,
    keep_keys,
    list_remaining_workers,
    prepare_recent_proofs,
    require_public,
)
from solvent.ml.submitter.tasks.results import locate_end
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.tasks.task_files import locate
from solvent.ml.training.program_limit import ProgramLimit
from solvent.proxies import batch_all
from solvent.reads.proven import note_network, require_expected_network, require_named_network
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import blobs, system, tasks
from solvent.runtime.pallets.tasks import Location, Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import NO_REQUIREMENTS, POOLED
from solvent.runtime.vm.plan import StepPlan, unpack_steps

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors

SALT_BYTES = 32
SALT_MARK_BYTES = 16
"""The start of a salt can carry marks, such as that the task is interim or its format outdated. The rest is random."""


class Submission(NamedTuple):
    """A task ready to submit: its offer, the locations of hosted files, and its start state."""

    offer: Offer
    locations: tuple[Location, ...]
    state: Tensors


def prepare(
    client: Client,
    bundle: Bundle,
    request: Request = DEFAULT_REQUEST,
    state: Tensors | None = None,
    offer: Offer | None = None,
    worker_snapshot: WorkerSnapshot | None = None,
) -> Submission:
    """Prepare a bundle's submission under a request, reusing the start ``state`` and the ``offer`` if given.

    :raises SolventError: if the bundle does not match the task to continue, or a URL serves the wrong content.
    """
    offer = offer or make_offer(client, bundle, request, worker_snapshot)
    with stage("preparing the task"):
        locations = locate(request.hosting, offer.bundle, offer.spec)
        state = state or fetch_start(client, offer.bundle, offer.spec, request.hosting)
        return Submission(offer, locations, state)


def submit_bundle(  # noqa: PLR0913 - what to submit, and how to pay for it
    client: Client,
    secret_key: bytes,
    bundle: Bundle,
    spec: TaskSpec,
    locations: Sequence[Location] = (),
    state: Tensors | None = None,
    allowlist: Allowlist | None = None,
    sender: Sender | None = None,
    record: Callable[[TaskSpec], None] = lambda _: None,
    options: tasks.Options = tasks.NO_OPTIONS,
    requirements: tasks.Requirements = NO_REQUIREMENTS,
    list_lineage: Callable[[bytes], Sequence[Record]] = lambda _: (),
    omits_frozen: bool = False,
) -> bytes:
    """Upload a task's blobs, submit it, and have holders or validators keep its data; return its id.

    What the chain or the node has already is not sent again, so an interrupted call can be repeated with the same spec.

    :param allowlist: the readers of a private task, for whom it is encrypted.
    :param sender: sends the calls; by default the client.
    :param record: is called with the new spec, before that is sent, if another account has taken the task's id.
    :param list_lineage: returns, for the task's id, the calls of ``proofs`` that go in one batch with the payment.
    :param omits_frozen: whether the task's demands leave its frozen tensors out (`Guarantee.omits_frozen`).
    :raises UnsupportedRuntime: before anything is uploaded.
    :raises InsufficientBalance: before anything is uploaded.
    :raises ChainRefused: if the chain rejects a call, or would not place the data.
    """
    note_network(client)
    require_expected_network(client)  # or the task would be paid, and its result refused
    require_kept_private(client, spec, allowlist)
    if allowlist is not None:
        require_within_limit(bundle, ProgramLimit.PRIVATE)
    sender, state = sender or client, state or {}
    account = account_of(secret_key)
    if allowlist is not None and not allowlist.keys:
        spec, allowlist = seal_samples(client, secret_key, bundle, spec, allowlist)

    while True:
        task_id = tasks.compute_task_id(spec)
        existing: Task | None = client.read(tasks.TASKS, task_id)
        if existing is not None and existing.submitter == account:
            break  # an earlier attempt has paid
        if existing is not None:
            spec = _with_new_id(spec, allowlist)
            record(spec)
            continue

        _require_escrow(client, account, bundle, spec, options)
        wait_for_admission(client, bundle, spec, options, allowlist)
        hosted_roots, options = _find_hosted(client, bundle, spec, state, locations, options)
        if allowlist is not None:
            prepare_recent_proofs(client, sender, secret_key, allowlist)
            submission = _upload_private(client, secret_key, bundle, spec, state, allowlist, hosted_roots)
        else:
            submission = _upload_public(client, secret_key, bundle, spec, state, hosted_roots)

        # The programs come after the uploads, which may take longer than the chain keeps an unused one.
        for stored in send_all(sender, secret_key, "tasks", list_unstored(client, bundle, options)):
            require_accepted(stored, "one of the task's step programs")

        # This is the call that pays the escrow.
        call = build_call(submission, options, requirements, omits_frozen, bundle.programs.plan)
        outcome = _send_with_lineage(sender, secret_key, call, list_lineage(task_id))
        was_overtaken = not outcome.ok and client.read(tasks.TASKS, task_id) is not None
        if not was_overtaken:  # otherwise the next pass finds out by whom
            require_accepted(outcome, "the task")
            break

    if existing is None or existing.status not in tasks.OVER:
        if allowlist is not None:  # an older release may have journaled its key
            rescue_task(client, secret_key, task_id, sender)
        _send_locations(client, sender, secret_key, task_id, locations)
        is_waiting = existing is None or existing.status in (tasks.PROFILING, POOLED)
        if is_waiting and needs_placement(client, task_id) and client.read(blobs.PLACEMENTS, task_id) is None:
            _place_data(client, sender, secret_key, bundle, spec, state, is_private=allowlist is not None)
    if allowlist is not None:
        KeyWatch(client, allowlist.group, account, secret_key, sender).rotate_exposed()
    return task_id


def seal_samples(
    client: Client, secret_key: bytes, bundle: Bundle, spec: TaskSpec, allowlist: Allowlist
) -> tuple[TaskSpec, Allowlist]:
    """Encrypt and upload a private task's samples, and store the key. Raises `InsufficientBalance`.

    Return the final spec, which names the encrypted samples, and the allowlist with the key.
    """
    from solvent.ml.privacy.blobs import SealedBlobs
    from solvent.ml.privacy.keys import choose_owner, make_key, tag_key

    require_named_network(client)
    require_balance(client, account_of(secret_key), price(client, bundle, spec).escrow, "the task's escrow")
    keys = (tag_key(make_key(), choose_owner(client, secret_key)),)
    with transferring("encrypting and uploading the samples", bundle.data_file.stat().st_size):
        encrypted_root = SealedBlobs(client, lambda: keys).put_blob(bundle.data_file, secret_key)
    spec = replace(spec, data_blob=encrypted_root)
    keep_keys(tasks.compute_task_id(spec), keys)
    return spec, allowlist._replace(keys=keys)


def build_call(
    submission: Any,
    options: tasks.Options,
    requirements: tasks.Requirements,
    omits_frozen: bool = False,
    plan: StepPlan | None = None,
) -> Record:
    """Return the call that submits a task with its options and requirements.

    :param submission: a `tasks.SubmitCounted` or `tasks.SubmitFor`.
    """
    if plan is not None:
        return tasks.SubmitWithPlan(submission, options, requirements, plan, omits_frozen)
    if omits_frozen:
        return tasks.SubmitWithFrozen(submission, options, requirements)
    if requirements != NO_REQUIREMENTS:
        return tasks.SubmitWithRequirements(submission, options, requirements)
    call: Record = submission if options == tasks.NO_OPTIONS else tasks.SubmitWithOptions(submission, options)
    return call


def cancel_task(client: Client, secret_key: bytes, task_id: bytes) -> int:
    """Cancel a task before training, and return the refund in nano-SOLV. Raises `UnknownTask` or `ChainRefused`."""
    take_snapshot(client, task_id)  # only to raise `UnknownTask`
    outcome = send_and_wait(client, secret_key, "tasks", tasks.Cancel(task_id))
    require_accepted(outcome, "to cancel the task")
    forget_frozen_weights(task_id)
    return next(event.refund for _, _, event in outcome.events if isinstance(event, tasks.Cancelled))


def require_kept_private(client: Client, spec: TaskSpec, allowlist: Allowlist | None) -> None:
    """Raise `InvalidRequest` if a public task would start from the state of a private one."""
    if allowlist is None and spec.base:
        require_public(client, spec.base)


def require_accepted(outcome: Outcome, what: str, advice: str = "") -> None:
    """Raise `ChainRefused`, or `MarketBusy`, if a call has failed."""
    if outcome.ok:
        return
    message = f"the chain refused {what}: {describe_refusal(outcome)}{advice}"
    if outcome.error is not None and outcome.error.code == tasks.MarketFull.__name__:
        raise MarketBusy(message)
    raise ChainRefused(message)


def _require_escrow(client: Client, account: bytes, bundle: Bundle, spec: TaskSpec, options: tasks.Options) -> None:
    """Raise `InsufficientBalance` unless an account has a task's escrow, and the deposits of its further programs."""
    deposits = sum_deposits(client, (call.program for call in list_unstored(client, bundle, options)))
    require_balance(client, account, price(client, bundle, spec, options).escrow + deposits, "the task's escrow")


def _send_with_lineage(sender: Sender, secret_key: bytes, submission: Record, lineage: Sequence[Record]) -> Outcome:
    if not lineage:
        return send_and_wait(sender, secret_key, "tasks", submission)
    batch = batch_all(("tasks", submission), *(("proofs", call) for call in lineage))
    return send_and_wait(sender, secret_key, "utility", batch)


def _with_new_id(spec: TaskSpec, allowlist: Allowlist | None) -> TaskSpec:
    """Replace a spec that somebody copied out of the mempool. The chain refuses its id now, so only one is paid."""
    marks = spec.salt[:SALT_MARK_BYTES]
    spec = replace(spec, salt=marks + secrets.token_bytes(SALT_BYTES - SALT_MARK_BYTES))
    if allowlist is not None:
        keep_keys(tasks.compute_task_id(spec), allowlist.keys)
    return spec


# --- The calls that follow the payment. Each is skipped if the chain shows that an earlier attempt sent it.


def _send_locations(
    client: Client, sender: Sender, secret_key: bytes, task_id: bytes, locations: Sequence[Location]
) -> None:
    if not locations or client.read(tasks.LOCATIONS, task_id):
        return
    outcome = send_and_wait(sender, secret_key, "tasks", tasks.Locate(task_id, tuple(locations)))
    require_accepted(outcome, "its URLs", _advise_cancelling(task_id))


def _place_data(
    client: Client, sender: Sender, secret_key: bytes, bundle: Bundle, spec: TaskSpec, state: Tensors, is_private: bool
) -> None:
    """Pay holders or validators to keep a task's data."""
    from solvent.ml.privacy.encryption import sealed_size

    task_id = tasks.compute_task_id(spec)
    size = bundle.data_file.stat().st_size
    hosted_roots = {location.root for location in client.read(tasks.LOCATIONS, task_id) or ()}
    options: tasks.Options | None = client.read(tasks.OPTIONS, task_id)
    if options is not None and options.base_url:
        hosted_roots |= _find_base_model(bundle, spec, state)[1]
    call = build_placement(client, spec, sealed_size(size) if is_private else size, hosted_roots)
    outcome = send_and_wait(sender, secret_key, "tasks", call)
    require_accepted(outcome, "to place its data", _advise_cancelling(task_id))


def _advise_cancelling(task_id: bytes) -> str:
    return f"; cancel task 0x{task_id.hex()} to recover the escrow"


# --- Uploads. They cost nothing, and a blob is named by its hash, so they can be repeated.


def _find_hosted(
    client: Client,
    bundle: Bundle,
    spec: TaskSpec,
    state: Tensors,
    locations: Sequence[Location],
    options: tasks.Options,
) -> tuple[set[bytes], tasks.Options]:
    """Return the roots of the blobs that need no upload, and the options with the URL of the base model, if any."""
    # Holders fetch a task's data from the node, so for them even hosted files are uploaded.
    has_holders = client.read(system.PARAMETERS).blobs.receipts > 0
    hosted_roots = set() if has_holders else {location.root for location in locations}
    if not options.base_url:
        return hosted_roots, options
    base_url, base_roots = _find_base_model(bundle, spec, state)
    return hosted_roots | base_roots, replace(options, base_url=base_url)


def _find_base_model(bundle: Bundle, spec: TaskSpec, state: Tensors) -> tuple[str, frozenset[bytes]]:
    """Return the URL of the base model and the roots of the start tensors that it has; empty if it has none."""
    best = find_best(bundle.repository or "", state, _hash_start(bundle, spec, state))
    if not best:
        return "", frozenset()
    base_model, tensor_roots = best
    return base_model.url, tensor_roots


def _hash_start(bundle: Bundle, spec: TaskSpec, state: Tensors) -> dict[str, bytes]:
    """Return the root of each start tensor."""
    is_bundled_start = not spec.base and state.keys() == bundle.start_layout.keys()
    if is_bundled_start:  # it was hashed when the bundle was compiled
        return bundle.start_roots
    return training.bundle.hash_weights(state)


def _upload_public(
    client: Client, secret_key: bytes, bundle: Bundle, spec: TaskSpec, state: Tensors, hosted_roots: Set[bytes]
) -> Record:
    """Upload a task's blobs unless they are hosted, and return the call that submits it, without its options."""
    from solvent.ml.training.saved_models.companions import upload_companions

    tensor_roots = _hash_start(bundle, spec, state)
    tensors_to_upload = {}
    if spec.start not in hosted_roots:
        tensors_to_upload = {name: array for name, array in state.items() if tensor_roots[name] not in hosted_roots}
    tensor_bytes = sum(array.nbytes for array in tensors_to_upload.values())
    files = {spec.data_blob: bundle.data_file.stat().st_size, spec.scalars_blob: len(bundle.scalars)}
    placed_tensors = state if client.read(system.PARAMETERS).blobs.receipts else tensors_to_upload
    file_sizes = [size for root, size in files.items() if root not in hosted_roots]
    require_placeable(client, [*file_sizes, *(array.nbytes for array in placed_tensors.values())])

    with transferring("uploading", len(bundle.scalars) + bundle.data_file.stat().st_size + tensor_bytes):
        if spec.data_blob not in hosted_roots:
            client.put_blob(bundle.data_file, secret_key, spec.data_blob)
        _upload_scalars(client, secret_key, bundle, spec, hosted_roots)
        start_task = spec.base or bundle.start_task
        locations = locate_end(client, start_task) if start_task else {}
        training.transfers.put_tensors(client, secret_key, tensors_to_upload, tensor_roots, locations)
        model_format = read_format(bundle.record.init)
        if model_format:
            upload_companions(client, secret_key, model_format, bundle.folder / training.bundle.COMPANIONS)
        return _build_submission(client, bundle, spec, tuple(tensor_roots[name] for name in sorted(state)))


def _upload_private(
    client: Client,
    secret_key: bytes,
    bundle: Bundle,
    spec: TaskSpec,
    state: Tensors,
    allowlist: Allowlist,
    hosted_roots: Set[bytes],
) -> Record:
    """Do as `_upload_public`, and encrypt the start state. `seal_samples` has uploaded the samples."""
    from solvent.ml.privacy.encryption import sealed_size
    from solvent.ml.privacy.keys import derive_holders_secret, seal_keys
    from solvent.ml.privacy.packs import choose_packs, store_start

    record = bundle.record
    tensor_bytes = sum(array.nbytes for array in state.values())
    with transferring("uploading", len(bundle.scalars) + tensor_bytes):
        _upload_scalars(client, secret_key, bundle, spec, hosted_roots)
        submission = _build_submission(client, bundle, spec, training.hashing.list_roots(state))
        train_program = bundle.programs.first
        init_program = check_bytes(record.init) if record.init else None
        packs = choose_packs(train_program, init_program)
        encrypted_start = store_start(client, secret_key, allowlist.keys[-1], state, packs) if state else ()
    start_sizes = [blob.size for blob in encrypted_start]  # known only now, since packs store equal tensors once
    require_placeable(client, [sealed_size(bundle.data_file.stat().st_size), len(bundle.scalars), *start_sizes])

    # The task's keys go on chain, encrypted for each reader and for the submitter itself.
    submitter = account_of(secret_key)
    workers = list_remaining_workers(client, allowlist, submitter)
    proxies = find_proxies(client, workers)
    proxies[submitter] = public_key(secret_key) if isinstance(secret_key, ProxySeed) else None
    encrypted_keys = seal_keys(allowlist.keys, (submitter, *workers), proxies)
    holders_key = public_key(derive_holders_secret(allowlist.keys))
    return tasks.SubmitFor(submission, allowlist.group, encrypted_keys, encrypted_start, holders_key)


def _upload_scalars(
    client: Client, secret_key: bytes, bundle: Bundle, spec: TaskSpec, hosted_roots: Set[bytes]
) -> None:
    if bundle.scalars and spec.scalars_blob not in hosted_roots:
        client.put_blob(bundle.scalars, secret_key)


def _build_submission(
    client: Client, bundle: Bundle, spec: TaskSpec, tensor_roots: tuple[bytes, ...]
) -> tasks.SubmitCounted:
    """Return the plain call that submits a task, which states its programs' distinct nodes."""
    submission = tasks.Submit(
        encode(spec), unpack_steps(bundle.record.train).programs[0], bundle.record.init, tensor_roots
    )
    return tasks.SubmitCounted(submission, tasks.count_distinct(submission, market_of(client)))
