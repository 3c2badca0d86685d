"""Putting a task on the market, and taking it back."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.means import require_means
from solvent.ml.submitter.chosen import Chosen, keep_keys, who_stayed
from solvent.ml.submitter.errors import ChainRefused, WrongRequest
from solvent.ml.submitter.hosted import locate
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.snapshots import take_snapshot
from solvent.ml.submitter.stacking import fetch_start
from solvent.ml.submitter.terms import USUAL, Offer, Request, make_offer, market_of, price
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import blobs, groups, system, tasks
from solvent.runtime.pallets.tasks import Location, TaskSpec, task_id
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.sending import describe_refusal, send_and_wait

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors


class Submission(NamedTuple):
    """All that a task needs, before anything is paid: ``state`` has the tensors that it starts from, and ``locations``
    are where workers find what was not uploaded."""

    offer: Offer
    locations: tuple[Location, ...]
    state: Tensors


def prepare(client: Client, given: Bundle, request: Request = USUAL) -> Submission:
    """What a request makes of the bundle that was ``given``. Raises `SolventError` where it does not fit what it is to
    continue, or a URL does not give what it should."""
    offer = make_offer(client, given, request)
    locations = locate(request.hosting, offer.bundle, offer.spec)
    return Submission(offer, locations, fetch_start(client, offer.bundle, offer.spec, request.hosting))


def submit_bundle(
    client: Client, seed: bytes, bundle: Bundle, spec: TaskSpec, locations: Sequence[Location] = (),
    state: Tensors | None = None, chosen: Chosen | None = None,
) -> bytes:  # fmt: skip
    """Upload a bundle's blobs and the ``state`` that it starts from, submit the task, and have holders keep all that
    where the network asks for it; returns the task's id. What lies behind a URL (``locations``) is uploaded only where
    holders must fetch it, and what the node has is not sent again. Where only ``chosen`` workers may read the task, all
    of it is sealed for them. Raises `TooPoor`, before anything is uploaded, or `ChainRefused`."""
    from solvent.ml.training.hashing import get_root, tensor_content

    if chosen is None and spec.base and client.read(groups.READERS, spec.base) is not None:
        raise WrongRequest(
            f"task 0x{spec.base.hex()} was for chosen workers, and everybody could read what it has trained if "
            "this one went on from there: give `readers`, too"
        )
    require_means(client, public_key(seed), price(client, bundle, spec).escrow, "the task's escrow")
    if chosen is not None:
        return submit_closed(client, seed, bundle, spec, state or {}, chosen)
    is_placed = client.read(system.PARAMETERS).blobs.receipts > 0
    hosted = set() if is_placed else {location.root for location in locations}
    if spec.data_blob not in hosted:
        client.put_blob(bundle.data_file, seed)
    if bundle.scalars and spec.scalars_blob not in hosted:
        client.put_blob(bundle.scalars, seed)
    start = []
    for name, array in sorted((state or {}).items()):
        data, root = tensor_content(array), get_root(array) if spec.base else bundle.start_roots.get(name)
        start.append((root or tensor_root(data)) if spec.start in hosted else client.put_blob(data, seed, root))
    submission = tasks.Submit(encode(spec), bundle.record.train, bundle.record.init, tuple(start))
    outcome = send_and_wait(client, seed, "tasks", lightest(client, submission))
    if not outcome.ok and is_copied(client, seed, spec):
        spec = replace(spec, salt=secrets.token_bytes(32))
        outcome = send_and_wait(client, seed, "tasks", lightest(client, replace(submission, spec=encode(spec))))
    if not outcome.ok:
        raise ChainRefused(f"the chain refused the task: {describe_refusal(outcome)}")
    if locations:
        outcome = send_and_wait(client, seed, "tasks", tasks.Locate(task_id(spec), tuple(locations)))
        if not outcome.ok:
            raise ChainRefused(
                f"task 0x{task_id(spec).hex()} is on chain, but the chain refused to tell where its data lie: "
                f"{describe_refusal(outcome)}; cancel it to have the escrow back"
            )
    if is_placed:
        _place_data(client, seed, task_id(spec), bundle.data_file.stat().st_size)
    return task_id(spec)


def seal_samples(
    client: Client, seed: bytes, bundle: Bundle, spec: TaskSpec, chosen: Chosen
) -> tuple[TaskSpec, Chosen]:
    """Upload a task's samples for ``chosen`` workers alone. The spec that comes back names that blob, and with it the
    task: who may be interrupted knows what to look for. Its key is kept on this machine. Raises `TooPoor`, before
    anything is uploaded."""
    from solvent.ml.privacy.blobs import SealedBlobs
    from solvent.ml.privacy.keys import make_key

    require_means(client, public_key(seed), price(client, bundle, spec).escrow, "the task's escrow")
    keys = (make_key(),)
    spec = replace(spec, data_blob=SealedBlobs(client, lambda: keys).put_blob(bundle.data_file, seed))
    keep_keys(task_id(spec), keys)
    return spec, chosen._replace(keys=keys)


def submit_closed(client: Client, seed: bytes, bundle: Bundle, spec: TaskSpec, state: Tensors, chosen: Chosen) -> bytes:
    """Submit a task that only ``chosen`` workers and its submitter can read; returns its id. Its keys are kept on this
    machine before anything is paid; who has left the group meanwhile gets none. Raises `ChainRefused`."""
    from solvent.ml.privacy.keys import holders_seed, seal_keys
    from solvent.ml.privacy.packs import choose_packs, store_start
    from solvent.ml.privacy.sealing import sealed_size
    from solvent.ml.training.hashing import list_roots

    if not chosen.keys:
        spec, chosen = seal_samples(client, seed, bundle, spec, chosen)
    keys, start = chosen.keys, tuple[blobs.Item, ...]()
    if bundle.scalars:
        client.put_blob(bundle.scalars, seed)
    if state:
        init = check_bytes(bundle.record.init) if bundle.record.init else None
        start = store_start(client, seed, keys[-1], state, choose_packs(check_bytes(bundle.record.train), init))
    submission = tasks.Submit(encode(spec), bundle.record.train, bundle.record.init, list_roots(state))
    counted = tasks.SubmitCounted(submission, tasks.count_distinct(submission, market_of(client)))
    name, boxes = task_id(spec), seal_keys(keys, (public_key(seed), *who_stayed(client, chosen)))
    public = public_key(holders_seed(keys))
    outcome = send_and_wait(client, seed, "tasks", tasks.SubmitFor(counted, chosen.group, boxes, start, public))
    if not outcome.ok:
        raise ChainRefused(f"the chain refused the task: {describe_refusal(outcome)}")
    if client.read(system.PARAMETERS).blobs.receipts:
        _place_data(client, seed, name, sealed_size(bundle.data_file.stat().st_size))
    KeyWatch(client, chosen.group, public_key(seed), seed).look()
    return name


def complete_submission(client: Client, seed: bytes, bundle: Bundle, task: bytes) -> None:
    """Do what is left for a task that is on chain, where its submission was interrupted: have holders keep its data if
    the network asks for it. Raises `ChainRefused`."""
    from solvent.ml.privacy.sealing import sealed_size

    if client.read(system.PARAMETERS).blobs.receipts and client.read(blobs.PLACEMENTS, task) is None:
        size = bundle.data_file.stat().st_size
        _place_data(client, seed, task, size if client.read(groups.READERS, task) is None else sealed_size(size))


def _place_data(client: Client, seed: bytes, name: bytes, size: int) -> None:
    """Have holders keep what a task needs."""
    outcome = send_and_wait(client, seed, "tasks", tasks.PlaceData(name, size))
    if not outcome.ok:
        raise ChainRefused(
            f"task 0x{name.hex()} waits for its data to be placed, and the chain refused that: "
            f"{describe_refusal(outcome)}; cancel it to have the escrow back"
        )


def is_copied(client: Client, seed: bytes, spec: TaskSpec) -> bool:
    """Whether somebody else has submitted this very task: a copy out of the pool that came first. The id says nothing
    of the submitter, and another salt makes another one."""
    found = client.read(tasks.TASKS, task_id(spec))
    return found is not None and found.submitter != public_key(seed)


def lightest(client: Client, submission: tasks.Submit) -> tasks.Submit | tasks.SubmitCounted:
    """The call by which a submission costs least on the client's network. The first rules know one only."""
    if client.read(system.RUNTIME_VERSION) == system.FIRST_RULES:
        return submission
    return tasks.SubmitCounted(submission, tasks.count_distinct(submission, market_of(client)))


def cancel_task(client: Client, seed: bytes, name: bytes) -> int:
    """Take a task back before a solver trains; returns what came back of its escrow. Raises `UnknownTask`, before a fee
    is paid, or `ChainRefused`."""
    take_snapshot(client, name)
    outcome = send_and_wait(client, seed, "tasks", tasks.Cancel(name))
    if not outcome.ok:
        raise ChainRefused(f"the chain refused: {describe_refusal(outcome)}")
    return next(event.refund for _, _, event in outcome.events if isinstance(event, tasks.Cancelled))
