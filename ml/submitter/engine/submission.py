"""Uploading and submitting one task, and cancelling it."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.client import Client, Outcome
from solvent.extrinsics.balance_checks import require_means
from solvent.extrinsics.sending import Line, describe_refusal, send_and_wait
from solvent.formats.model_format import read_format
from solvent.keys import ProxySeed, account_of
from solvent.ml import training
from solvent.ml.progress import stage, transferring
from solvent.ml.submitter.engine.snapshots import take_snapshot
from solvent.ml.submitter.errors import ChainRefused, InvalidRequest, MarketBusy
from solvent.ml.submitter.inputs.base_models import find_best
from solvent.ml.submitter.inputs.private_tasks import Chosen, KeyWatch, find_proxies, keep_keys, who_stayed
from solvent.ml.submitter.inputs.start_state import fetch_start
from solvent.ml.submitter.inputs.task_files import locate
from solvent.ml.submitter.pricing.worker_snapshot import Census
from solvent.ml.submitter.request import USUAL, Offer, Request, make_offer, market_of, price
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import blobs, groups, system, tasks
from solvent.runtime.pallets.tasks import Location, TaskSpec, task_id
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import NO_REQUIREMENTS

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors


class Submission(NamedTuple):
    """A task ready to submit: its offer, the locations of hosted files, and its start state."""

    offer: Offer
    locations: tuple[Location, ...]
    state: Tensors


def prepare(
    client: Client,
    given: Bundle,
    request: Request = USUAL,
    state: Tensors | None = None,
    offer: Offer | None = None,
    census: Census | None = None,
) -> Submission:
    """Prepare a bundle's submission under a request, reusing the start ``state`` and the ``offer`` if given. Raises
    `SolventError` if it does not match the task to continue, or a URL serves the wrong content."""
    offer = offer or make_offer(client, given, request, census)
    with stage("preparing the task"):
        locations = locate(request.hosting, offer.bundle, offer.spec)
        return Submission(offer, locations, state or fetch_start(client, offer.bundle, offer.spec, request.hosting))


def submit_bundle(  # noqa: PLR0913 - what to submit, and how to pay for it
    client: Client, seed: bytes, bundle: Bundle, spec: TaskSpec, locations: Sequence[Location] = (),
    state: Tensors | None = None, chosen: Chosen | None = None, line: Line | None = None,
    record: Callable[[TaskSpec], None] = lambda _: None, options: tasks.Options = tasks.NO_OPTIONS,
    requirements: tasks.Requirements = NO_REQUIREMENTS,
) -> bytes:  # fmt: skip
    """Upload a task's blobs, submit it through ``line``, and have holders keep its data; return its id.

    What the chain or the node has already is not sent again, so a call that was interrupted can be repeated. A private
    task is encrypted for its allowlist, ``chosen``. If somebody else has taken its id, it gets another salt, and
    ``record`` is called first. Raises `InsufficientBalance`, before anything is uploaded, or `ChainRefused`.
    """
    from solvent.ml.privacy.encryption import sealed_size

    require_kept_private(client, spec, chosen)
    line, is_placed = line or client, client.read(system.PARAMETERS).blobs.receipts > 0
    if chosen is not None and not chosen.keys:
        spec, chosen = seal_samples(client, seed, bundle, spec, chosen)
    while (found := client.read(tasks.TASKS, name := task_id(spec))) is None or found.submitter != account_of(seed):
        if found is not None:  # a copy out of the mempool came first
            spec = replace(spec, salt=spec.salt[:8] + secrets.token_bytes(24))
            if chosen is not None:
                keep_keys(task_id(spec), chosen.keys)
            record(spec)
            continue
        require_means(client, account_of(seed), price(client, bundle, spec, options).escrow, "the task's escrow")
        hosted = set() if is_placed else {location.root for location in locations}
        if options.base_url:
            url, referred = _refer(bundle, spec, state or {})
            options, hosted = replace(options, base_url=url), hosted | referred
        submission = _upload(client, seed, bundle, spec, state or {}, chosen, hosted)
        outcome = send_and_wait(line, seed, "tasks", build_call(client, spec, submission, options, requirements))
        if outcome.ok or client.read(tasks.TASKS, name) is None:
            require_accepted(outcome, "the task")
            break
    undo, size = f"; cancel task 0x{name.hex()} to recover the escrow", bundle.data_file.stat().st_size
    is_open = found is None or found.status not in tasks.OVER
    if is_open and locations and not client.read(tasks.LOCATIONS, name):
        require_accepted(send_and_wait(line, seed, "tasks", tasks.Locate(name, tuple(locations))), "its URLs", undo)
    if is_open and is_placed and client.read(blobs.PLACEMENTS, name) is None:
        call = tasks.PlaceData(name, size if chosen is None else sealed_size(size))
        require_accepted(send_and_wait(line, seed, "tasks", call), "to place its data", undo)
    if chosen is not None:
        KeyWatch(client, chosen.group, account_of(seed), seed, line).look()
    return name


def build_call(
    client: Client, spec: TaskSpec, submission: Any, options: tasks.Options, requirements: tasks.Requirements
) -> Record:
    """Return the call that submits a task with its options, and with as much of its requirements as the chain knows.

    :param submission: a `tasks.SubmitCounted` or `tasks.SubmitFor`; on runtime version 1, a `tasks.Submit`.
    """
    if requirements != NO_REQUIREMENTS and client.read(system.RUNTIME_VERSION) >= tasks.REQUIREMENTS_SINCE:
        return tasks.SubmitWithRequirements(submission, options, requirements)
    if requirements.slashable and options == tasks.NO_OPTIONS:
        # Version 4 draws only declared solvers for a task with any option. These two change no price.
        options = tasks.Options(deterred=1) if spec.mode == tasks.EXACT else tasks.Options(value=1)
    call: Record = submission if options == tasks.NO_OPTIONS else tasks.SubmitWithOptions(submission, options)
    return call


def require_kept_private(client: Client, spec: TaskSpec, chosen: Chosen | None) -> None:
    """Raise `InvalidRequest` if a public task would start from the state of a private one."""
    if chosen is None and spec.base and client.read(groups.READERS, spec.base) is not None:
        raise InvalidRequest(
            f"task 0x{spec.base.hex()} is private, and a public task would reveal its model: give `readers`"
        )


def require_accepted(outcome: Outcome, what: str, advice: str = "") -> None:
    """Raise `ChainRefused`, or `MarketBusy`, if a call has failed."""
    if not outcome.ok:
        is_full = outcome.error is not None and outcome.error.code == tasks.MarketFull.__name__
        kind = MarketBusy if is_full else ChainRefused
        raise kind(f"the chain refused {what}: {describe_refusal(outcome)}{advice}")


def _refer(bundle: Bundle, spec: TaskSpec, state: Tensors) -> tuple[str, frozenset[bytes]]:
    """Return the URL of the base model and the roots of the start tensors that it has; empty if it has none."""
    best = find_best(bundle.repository or "", state, _hash_start(bundle, spec, state))
    return (best[0].url, best[1]) if best else ("", frozenset())


def _hash_start(bundle: Bundle, spec: TaskSpec, state: Tensors) -> dict[str, bytes]:
    """Return the root of each start tensor."""
    is_own = not spec.base and state.keys() == bundle.start_layout.keys()
    return bundle.start_roots if is_own else training.bundle.hash_weights(state)


def _upload(
    client: Client, seed: bytes, bundle: Bundle, spec: TaskSpec, state: Tensors, chosen: Chosen | None,
    hosted: set[bytes],
) -> Record:  # fmt: skip
    """Upload a task's blobs unless they are ``hosted``, and return the call that submits it."""
    from solvent.ml.privacy.keys import holders_seed, seal_keys
    from solvent.ml.privacy.packs import choose_packs, store_start
    from solvent.ml.training.saved_models.companions import upload_companions

    record, hashing = bundle.record, training.hashing
    size = len(bundle.scalars) + (0 if chosen else bundle.data_file.stat().st_size)
    known = _hash_start(bundle, spec, state) if chosen is None else {}
    sent = {name: array for name, array in state.items() if hosted.isdisjoint((spec.start, known.get(name)))}
    with transferring("uploading", size + sum(array.nbytes for array in sent.values())):
        if chosen is None and spec.data_blob not in hosted:
            client.put_blob(bundle.data_file, seed, spec.data_blob)
        if bundle.scalars and spec.scalars_blob not in hosted:
            client.put_blob(bundle.scalars, seed)
        for name, array in sorted(sent.items()) if chosen is None else ():
            client.put_blob(hashing.tensor_content(array), seed, known[name])
            training.large_arrays.page_out(array)
        if chosen is None and (model_format := read_format(record.init)):
            upload_companions(client, seed, model_format, bundle.folder / training.bundle.COMPANIONS)
        roots = hashing.list_roots(state) if chosen else tuple(known[name] for name in sorted(state))
        submission = tasks.Submit(encode(spec), record.train, record.init, roots)
        if client.read(system.RUNTIME_VERSION) == system.FIRST_RULES:
            return submission
        counted = tasks.SubmitCounted(submission, tasks.count_distinct(submission, market_of(client)))
        if chosen is None:
            return counted
        packs = choose_packs(check_bytes(record.train), check_bytes(record.init) if record.init else None)
        sealed = store_start(client, seed, chosen.keys[-1], state, packs) if state else ()
    stayed, signer = who_stayed(client, chosen), public_key(seed) if isinstance(seed, ProxySeed) else None
    proxies = find_proxies(client, stayed) | {account_of(seed): signer}
    boxes = seal_keys(chosen.keys, (account_of(seed), *stayed), proxies)
    return tasks.SubmitFor(counted, chosen.group, boxes, sealed, public_key(holders_seed(chosen.keys)))


def seal_samples(
    client: Client, seed: bytes, bundle: Bundle, spec: TaskSpec, chosen: Chosen
) -> tuple[TaskSpec, Chosen]:
    """Encrypt and upload a private task's samples, keep the key, and return the final spec.

    Raises `InsufficientBalance`.
    """
    from solvent.ml.privacy.blobs import SealedBlobs
    from solvent.ml.privacy.keys import make_key

    require_means(client, account_of(seed), price(client, bundle, spec).escrow, "the task's escrow")
    keys = (make_key(),)
    with transferring("encrypting and uploading the samples", bundle.data_file.stat().st_size):
        spec = replace(spec, data_blob=SealedBlobs(client, lambda: keys).put_blob(bundle.data_file, seed))
    keep_keys(task_id(spec), keys)
    return spec, chosen._replace(keys=keys)


def cancel_task(client: Client, seed: bytes, name: bytes) -> int:
    """Cancel a task before training, and return the refund in nano-SOLV. Raises `UnknownTask` or `ChainRefused`."""
    take_snapshot(client, name)
    outcome = send_and_wait(client, seed, "tasks", tasks.Cancel(name))
    require_accepted(outcome, "to cancel the task")
    return next(event.refund for _, _, event in outcome.events if isinstance(event, tasks.Cancelled))
