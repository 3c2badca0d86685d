"""Withheld checkpoints: demanding them on chain, answering demands, and challenging their holders.

A verifier first asks its node for the solver's files. If they do not arrive in time, it demands the state. Once a
committee holds the state, the verifier fetches each tensor as a separate blob. If that fails too, it challenges every
holder that signed for them and demands the state again, so that validators hold it. If a task's demands leave its
frozen tensors out, those come from its start state.

A solver answers demands. In a full audit the verifier does, in the challenge window, and the solver may be offline.
"""

from __future__ import annotations

import math
import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from solvent.client import BadAnswer, BlobFailed, SubmissionRefused
from solvent.connection.blobs import limit_downloads
from solvent.errors import ExtrinsicExpired, FetchFailed, WaitTimedOut
from solvent.formats.state_files import StoredState, split_metrics_root
from solvent.ml.exact.backend import DTYPES
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.privacy.demanded_states import OtherTensor, open_tensor, seal_tensor, show_part
from solvent.ml.privacy.keys import derive_holders_secret, find_holders_secret
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, Find, read_state, refuse_omitted
from solvent.ml.training.checkpoints.store import CheckpointStore, checkpoint_name
from solvent.ml.training.hashing import hash_tensors, list_roots, tensor_content
from solvent.ml.training.proof import Blobs, checkpoint_steps, fetch_manifest, fetch_state
from solvent.ml.training.tensor_files import file_limit
from solvent.ml.training.tensors import ArtifactError, Layout, Tensors, layout_of
from solvent.ml.workers.inputs.frozen_tensors import number_placed, omit_tensors, read_frozen, read_placed_layout
from solvent.ml.workers.inputs.hosted_data import is_private_file
from solvent.ml.workers.inputs.private_tasks import blobs_of, find_keys
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.agenda import do_all
from solvent.ml.workers.service.session import CallFailed, Session, is_owed_by_verifiers
from solvent.reads.caching import CachingClient
from solvent.reads.proven import require_proven
from solvent.runtime.commitments import chunk_count, state_tree, tensor_bytes
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import blobs, disputes, proofs, system, tasks
from solvent.runtime.pallets.disputes.storage import placement_name
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.proofs.storage import WINDOW
from solvent.runtime.pallets.tasks import Task, TaskSpec, first_segment
from solvent.runtime.pallets.tasks.pricing import NETWORK_BANDWIDTH

AGAIN_SECONDS = 1.0
"""The pause between two attempts to fetch a state."""
GRACE_SECONDS = 20.0
"""How long a state may be missing before it is demanded: its solver has to notice the request, and nodes may be between
peers."""
GRACE_BYTES = 16 * 1024 * 1024
"""A state gets one more grace period for each of this many bytes, since a large one takes longer to arrive."""
DEMANDED_SECONDS = 60.0
"""The time for one download from a solver while its state is demanded: a trickle must not outlast the placement."""
LAST_BLOCKS = 16
"""This many blocks before the demander's own deadline, a state is demanded without further grace."""
NOT_THERE = (BlobFailed, BadAnswer, FetchFailed, ArtifactError)
"""The errors which mean that a blob is unavailable, from any source."""


class StateMissing(SolventError):
    """A segment's start state is unavailable. ``item`` is the index of the tensor that the holders of ``placement`` do
    not serve; without one, nothing was placed. ``size`` is the state's, if known."""

    def __init__(self, segment: int, reason: str, placement: bytes = b"", item: int = 0, size: int = 0) -> None:
        super().__init__(f"cannot fetch the state before segment {segment}: {reason}")
        self.segment = segment
        self.reason = reason
        self.placement = placement
        self.item = item
        self.size = size
        self.waited = 0.0
        """Seconds that the failed download took."""


class StateForged(StateMissing):
    """Holders were given the wrong state. ``shown`` is the proof for the chain."""

    def __init__(self, segment: int, reason: str, shown: disputes.RejectState) -> None:
        super().__init__(segment, reason)
        self.shown = shown


def fetch_start(session: Session, task_inputs: TaskInputs, proof: Proof, segment: int) -> Tensors:
    """Fetch a segment's registered start state: from its holders if it is placed, otherwise from the solver.

    For the state that a task continues, the task's own start will do.

    Raises `StateMissing`.
    """
    task_id = task_inputs.task
    spec = task_inputs.spec
    layout = task_inputs.layout
    demand = _find_demand(session, task_id, proof.attempt, segment)
    seconds = _allow_seconds(layout)
    began = time.monotonic()
    if demand is not None:
        placed = fetch_placed(session, task_id, proof, segment, layout, task_inputs.find)
        if placed is not None:
            return placed
        if demand.open:
            seconds = min(seconds, DEMANDED_SECONDS)
    size = 0
    try:
        with limit_downloads(seconds):
            shared = blobs_of(session, task_id)
            manifest = fetch_manifest(shared, proof.manifest, task_id, spec, proof.checkpoints)
            stored = manifest.states[segment - 1]
            size = min(stored.size, file_limit(layout))  # else its solver would choose how long it is waited for
            url, _ = split_metrics_root(manifest.url)
            served = _fetch_served(session, url, stored, task_inputs)
            return served or fetch_state(shared, stored, layout, task_inputs.find)
    except NOT_THERE as error:
        missing = StateMissing(segment, str(error), size=size)
        missing.waited = time.monotonic() - began
    if segment == first_segment(spec):
        with suppress(*NOT_THERE):
            return task_inputs.start()
    raise missing


def fetch_placed(
    session: Session, task_id: bytes, proof: Proof, segment: int, layout: Layout, find: Find = refuse_omitted
) -> Tensors | None:
    """Fetch the state before a segment from its committee; None if it is not placed. Raises `StateMissing`.

    :param find: returns the frozen tensors, if the task's demands leave them out.
    """
    demand = _find_demand(session, task_id, proof.attempt, segment)
    if demand is None or _status(session, demand) != blobs.PLACED:
        return None
    key = disputes.DemandKey(task_id, segment)
    sealed: disputes.Sealed | None = session.chain.read(disputes.SEALED, demand.placement)
    frozen = read_frozen(session.chain, task_id, layout, is_final=segment == len(proof.checkpoints))
    if sealed is not None and segment < len(proof.checkpoints):  # a private task's other states are placed whole
        frozen = []
    placed_layout = omit_tensors(layout, frozen)
    seconds = _allow_seconds(placed_layout) if _can_appeal(session, demand.placement) else math.inf
    with limit_downloads(seconds):
        placed = _fetch_placed(session, demand, layout, frozen, key, sealed)
    _require_registered(placed, frozen, layout, proof, segment)
    if not frozen:
        return placed
    try:
        return dict(sorted((placed | find(frozen)).items()))
    except NOT_THERE as error:  # it names no placement: the committee never had these, and must not be challenged
        raise StateMissing(segment, f"its frozen tensors are unavailable: {error}") from None


def check_ciphertext(session: Session, task_id: bytes, proof: Proof, layout: Layout) -> None:
    """Raise `StateForged` if the placed model of a private task is not the registered one, or `StateMissing`.

    Its committee cannot tell, and its submitter may be away until the solver is paid.
    """
    segment = len(proof.checkpoints)
    demand = _find_demand(session, task_id, proof.attempt, segment)
    if demand is not None and session.chain.read(disputes.SEALED, demand.placement) is not None:
        fetch_placed(session, task_id, proof, segment, layout, find=lambda _: {})


def _require_registered(
    placed: Tensors, frozen: Sequence[Elsewhere], layout: Layout, proof: Proof, segment: int
) -> None:
    """Raise `ArtifactError` unless the placed and the frozen tensors make the state before a segment."""
    roots = hash_tensors(placed) | {tensor.name: tensor.root for tensor in frozen}
    root = proof.checkpoints[segment - 1]
    if state_tree((name, *layout[name], roots[name]) for name in sorted(layout)).root != root:
        raise ArtifactError(f"the tensors placed for segment {segment} are not state {root.hex()}")


def size_of(layout: Layout) -> int:
    """Return the bytes of a state's tensors."""
    return sum(tensor_bytes(*kind) for kind in layout.values())


def _allow_seconds(layout: Layout) -> float:
    """Return the time that deadlines give a state. One that comes later may leave no time for its replay."""
    return GRACE_SECONDS + size_of(layout) / NETWORK_BANDWIDTH


def ask_for_all(session: Session, task_id: bytes, spec: TaskSpec, proof: Proof, segments: Sequence[int]) -> None:
    """Request the start states of several segments, so that the solver uploads one while another is replayed. Nodes
    record requests for blobs that they lack. Nothing is fetched here."""
    with suppress(*NOT_THERE):
        manifest = fetch_manifest(blobs_of(session, task_id), proof.manifest, task_id, spec, proof.checkpoints)
        for segment in filter(None, segments):
            with suppress(BlobFailed):  # also raised if the node has the blob, which exceeds the limit of 0 bytes
                session.chain.get_blob(manifest.states[segment - 1].blob, max_bytes=0)


def _fetch_served(session: Session, url: str, stored: StoredState, task_inputs: TaskInputs) -> Tensors | None:
    """Fetch a state from the solver's URL; None if it serves none, or this worker may not follow it. The node is then
    asked, and the solver uploads the state."""
    from solvent.downloads.remote import read_checked

    if not url or session.reach is None:
        return None
    file_url = f"{url}/{checkpoint_name(stored.step, stored.root)}"
    if is_private_file(file_url, session.reach):
        return None

    def check(data: memoryview) -> Tensors:
        return read_state(data, stored.root, task_inputs.find, task_inputs.layout)

    try:
        return read_checked(file_url, file_limit(task_inputs.layout), session.reach, check)
    except FetchFailed as error:
        session.log.event("not_served", url=file_url, reason=str(error))
        return None


def _find_demand(session: Session, task_id: bytes, attempt: int, segment: int) -> disputes.Demand | None:
    demand: disputes.Demand | None = session.chain.read(disputes.DEMANDS, disputes.DemandKey(task_id, segment))
    return demand if demand is not None and demand.attempt == attempt else None


def _can_appeal(session: Session, placement: bytes) -> bool:
    """Return whether holders have a placement, and this chain lets validators hold its state instead."""
    fallback = session.chain.read(blobs.FALLBACKS, placement) if placement else None
    return fallback is not None and not fallback.validators


def _status(session: Session, demand: disputes.Demand) -> str:
    placement: blobs.Placement | None = session.chain.read(blobs.PLACEMENTS, demand.placement)
    return placement.status if placement is not None else ""


def _fetch_placed(
    session: Session,
    demand: disputes.Demand,
    layout: Layout,
    frozen: Sequence[Elsewhere],
    key: disputes.DemandKey,
    sealed: disputes.Sealed | None,
) -> Tensors:
    items = session.chain.read(blobs.ITEMS, demand.placement) or ()
    secret_key = b"" if sealed is None else find_holders_secret(find_keys(session, key.task), sealed.public)
    state: Tensors = {}
    numbered = number_placed(layout, frozen)
    if len(items) != len(numbered):
        raise StateMissing(key.segment, f"the node lists {len(items)} placed tensors, not {len(numbered)}")
    for index, (item, (number, name)) in enumerate(zip(items, numbered, strict=True)):
        dtype, shape = layout[name]
        try:
            data = session.chain.get_blob(item.root, max_bytes=item.size)
        except (BlobFailed, BadAnswer) as error:
            raise StateMissing(key.segment, str(error), demand.placement, index, item.size) from None
        if sealed is not None:
            size = tensor_bytes(dtype, shape)
            try:
                data = _unseal(secret_key, key, demand.placement, number, data, size, sealed.tensors[number])
            except StateForged:  # its evidence publishes keystream, so an honest state must not get it
                require_proven(session.chain, disputes.SEALED, demand.placement, lambda final: final == sealed)
                require_proven(session.chain, blobs.ITEMS, demand.placement, lambda final: final == items)
                if frozen:  # a node that lied about them could make the state seem forged
                    require_proven(session.chain, tasks.MODELS, key.task, partial(_places, [n for n, _ in numbered]))
                _require_own_placement(key, demand)
                raise
        state[name] = np.frombuffer(data, DTYPES[dtype]).reshape(shape).copy()
    return state


def _places(numbers: Sequence[int], model: tasks.Model) -> bool:
    """Return whether a model's placement has just the tensors with these numbers."""
    return list(numbers) == [number for number, root in enumerate(model.frozen) if not root]


def _unseal(
    secret_key: bytes, key: disputes.DemandKey, placement: bytes, item: int, sealed: bytes, size: int, root: bytes
) -> bytes:
    """Decrypt a tensor of a private task's state, as its holders store it. Raises `StateForged`."""
    try:
        return open_tensor(secret_key, placement, item, sealed, size, root)
    except OtherTensor as error:
        parts = show_part(secret_key, placement, item, sealed, size, error.part)
        shown = disputes.RejectState(key.task, key.segment, item, error.part, parts)
        raise StateForged(key.segment, str(error), shown) from None


@dataclass
class Demander:
    """Demands states for an account. Mutable: it remembers since when each is missing, and whom it has challenged."""

    session: Session
    grace: float = GRACE_SECONDS
    _since: dict[tuple[bytes, int, int, bytes], float] = field(default_factory=dict)
    """(task, attempt, segment, placement) -> when the state was first missed, on the monotonic clock."""
    _challenged: dict[tuple[bytes, bytes], blobs.ChallengeKey] = field(default_factory=dict)
    """(placement, holder) -> this account's chunk challenge."""
    _awaited: set[bytes] = field(default_factory=set)
    """The placements of other accounts' demands that this one has joined."""
    _again: dict[bytes, float] = field(default_factory=dict)
    """Task -> when to try its download again, on the monotonic clock."""
    retry_seconds: float = AGAIN_SECONDS
    """The pause before a download is tried again, unless ``grace`` is shorter."""

    def waits(self, task_id: bytes) -> bool:
        """Return whether it is too early to try again to replay a task."""
        seconds_left = self._again.get(task_id, 0.0) - time.monotonic()
        if seconds_left > 0:
            self.session.wake_timer.within(seconds_left)
        return seconds_left > 0

    def may_come(self, task_id: bytes, attempt: int, missing: StateMissing, deadline: int) -> bool:
        """Return whether it is still worth waiting for a state without a demand, before clock height ``deadline``."""
        return self._is_early(task_id, attempt, missing) and not self.is_urgent(deadline)

    def _is_early(self, task_id: bytes, attempt: int, missing: StateMissing) -> bool:
        """Schedule the next try, and return whether a state's grace period still runs."""
        pause = min(self.retry_seconds, self.grace)
        self._again[task_id] = time.monotonic() + pause
        self.session.wake_timer.within(pause)
        key = (task_id, attempt, missing.segment, missing.placement)
        since = self._since.setdefault(key, time.monotonic() - missing.waited)
        grace = self.grace * (1 + missing.size / GRACE_BYTES)
        return time.monotonic() - since < grace

    def is_urgent(self, deadline: int) -> bool:
        """Return whether clock height ``deadline`` is too near to wait any longer. 0 means no deadline."""
        return 0 < deadline <= self.session.clock() + LAST_BLOCKS

    def request_state(
        self, task_id: bytes, attempt: int, secret: bytes, missing: StateMissing, deadline: int = 0
    ) -> bool:
        """Take the next step to get a state that is needed before clock height ``deadline``; return whether a call was
        sent. A state that cannot be demanded is waited for, and ``missing`` is raised after the grace period.

        Only a verifier, which has a ``secret``, risks the bond of a chunk challenge where it could appeal instead.
        """
        is_early = self._is_early(task_id, attempt, missing)
        if isinstance(missing, StateForged):
            return self._reject(task_id, attempt, missing)
        is_verifier = bool(secret)
        if missing.placement:
            may_challenge = is_verifier or not _can_appeal(self.session, missing.placement)
            if may_challenge and self._challenge(missing):
                return True
        if not self._allows_demands(task_id, missing.segment):
            if is_early:
                return False
            raise missing
        demand = _find_demand(self.session, task_id, attempt, missing.segment)
        if demand is not None:
            if demand.open:
                return is_verifier and self._wait_for(task_id, missing.segment, secret, demand)
            # A closed demand can be repeated only if nobody holds its state, or as an appeal to the validators.
            is_lost = _status(self.session, demand) in (blobs.LOST, blobs.FAILED, "")
            if not is_lost and not _can_appeal(self.session, missing.placement):
                return False
        may_wait = is_early or (is_verifier and self._awaits_chunks(missing.placement))
        if may_wait and not self.is_urgent(deadline):
            return False
        if self._is_doomed(task_id, attempt) or not (is_verifier or self._is_owed_now(task_id)):
            return False
        self.session.call("disputes", disputes.DemandState(task_id, missing.segment, secret))
        self.session.log.warn("state_demanded", task=task_id.hex(), segment=missing.segment, reason=str(missing))
        return True

    def _allows_demands(self, task_id: bytes, segment: int) -> bool:
        read = self.session.chain.read
        receipts = read(system.PARAMETERS).blobs.receipts
        return disputes.allows_demands(receipts, read(disputes.DEMANDS_SINCE), read(tasks.TASKS, task_id), segment)

    def _is_owed_now(self, task_id: bytes) -> bool:
        """Return whether somebody owes a third party a task's states. Verifiers do only in the challenge window."""
        if not is_owed_by_verifiers(self.session, task_id):
            return True
        board: proofs.Board | None = self.session.chain.read(proofs.AUDITS, task_id)
        return board is not None and board.phase == WINDOW

    def _awaits_chunks(self, placement: bytes) -> bool:
        """Return whether a chunk challenge of this worker is open. A verifier has time to wait for it, and does:
        dishonest holders would go unpunished if the proof were voided first."""
        keys = (key for key in list(self._challenged.values()) if key.placement == placement)
        return any(self.session.chain.read(blobs.CHALLENGES, key) is not None for key in keys)

    def _wait_for(self, task_id: bytes, segment: int, secret: bytes, demand: disputes.Demand) -> bool:
        """Ask the chain, once, for the time to wait for a state that somebody else has demanded."""
        if demand.demander == self.session.account or demand.placement in self._awaited:
            return False
        self._awaited.add(demand.placement)
        self.session.call("disputes", disputes.DemandState(task_id, segment, secret))
        self.session.log.event("state_awaited", task=task_id.hex(), segment=segment)
        return True

    def _reject(self, task_id: bytes, attempt: int, missing: StateForged) -> bool:
        """Prove to the chain that holders were given the wrong state, unless somebody has."""
        if self._is_doomed(task_id, attempt):
            return False
        self.session.call("disputes", missing.shown)
        self.session.log.warn("state_rejected", task=task_id.hex(), segment=missing.segment, reason=str(missing))
        return True

    def _is_doomed(self, task_id: bytes, attempt: int) -> bool:
        """Return whether the proof will be voided, so that nobody needs to replay it and no state can be demanded."""
        task: Task | None = self.session.chain.read(tasks.TASKS, task_id)
        if task is None or not task.solver:
            return False
        return self.session.chain.read(proofs.LOSSES, proofs.LossKey(task_id, attempt, task.solver)) is not None

    def _challenge(self, missing: StateMissing) -> bool:
        """Challenge every holder that signed for a blob, for any one of its chunks."""
        placement: blobs.Placement | None = self.session.chain.read(blobs.PLACEMENTS, missing.placement)
        items = self.session.chain.read(blobs.ITEMS, missing.placement) or ()
        if placement is None or missing.item >= len(items):
            return False
        has_challenged = False
        for seat in placement.seats:
            seat_key = (missing.placement, seat.holder)
            if not seat.signed or seat_key in self._challenged:
                continue
            chunk = secrets.randbelow(chunk_count(items[missing.item].size))
            key = blobs.ChallengeKey(*seat_key, missing.item, chunk)
            try:
                self.session.call("blobs", blobs.ChallengeChunk(*seat_key, missing.item, chunk))
            except (WaitTimedOut, ExtrinsicExpired):  # full blocks keep it out, but not the appeal
                self._challenged[seat_key] = key
                continue
            except (CallFailed, SubmissionRefused):  # the holder's accomplices can cause that; the appeal must continue
                continue
            self.session.log.warn("holder_challenged", holder=seat.holder.hex(), item=missing.item, chunk=chunk)
            self._challenged[seat_key] = key
            has_challenged = True
        return has_challenged


def deliver(
    session: Session,
    shared: Blobs,
    task_id: bytes,
    task: Task,
    store: CheckpointStore,
    uploads: dict[bytes, str] | None = None,
) -> bool:
    """Place the states of a task that this worker owes, and return whether there was one. ``shared`` gets the blobs.

    Holders fetch one state at a time across all the worker's tasks, or all might arrive too late. Only a demand that
    must be answered soon never waits, and none waits for a state that is stuck, or still to be restored.

    :param uploads: placement -> the node that this process gave its blobs; it is updated. With it, an answered state is
        uploaded again after a restart or failover, since its committee may not have fetched it yet.
    """
    own_tasks = {task_id}
    record = session.metrics.record
    if record is not None:
        own_tasks.update(record.jobs)
    demands = {
        key: demand
        for key, demand in session.chain.items(disputes.DEMANDS)
        if key.task in own_tasks and demand.open and _is_debtor(session, key, demand)
    }
    node = session.chain.active_url if isinstance(session.chain, CachingClient) else ""

    def place(key: disputes.DemandKey) -> bool:
        _place(session, shared, task.spec, store, key, demands[key])
        if uploads is not None:
            uploads[demands[key].placement] = node
        return True

    due = []
    if uploads is not None:
        due = [key for key, demand in demands.items() if demand.answered and uploads.get(demand.placement) != node]
    due += _list_due_answers(session, demands)
    return do_all(partial(place, key) for key in due if key.task == task_id and demands[key].attempt == task.attempt)


def _is_debtor(session: Session, key: disputes.DemandKey, demand: disputes.Demand) -> bool:
    """Return whether this worker owes a demanded state."""
    task: Task | None = session.chain.read(tasks.TASKS, key.task)
    keeper: bytes | None = session.chain.read(disputes.DEBTORS, demand.placement)
    return task is not None and session.account == (keeper or task.solver)


def _list_due_answers(session: Session, demands: dict[disputes.DemandKey, disputes.Demand]) -> list[disputes.DemandKey]:
    """Return those of a worker's open demands that it should answer now."""
    unanswered = [key for key, demand in demands.items() if not demand.answered]
    if not unanswered:
        return []
    unanswered.sort(key=lambda key: (demands[key].deadline, key.segment))
    are_holders_busy = any(_is_being_fetched(session, demand) for demand in demands.values() if demand.answered)
    soon = session.clock() + session.chain.read(system.PARAMETERS).blobs.answer_blocks
    due = []
    for key in unanswered:
        if not are_holders_busy or demands[key].deadline <= soon:
            due.append(key)
        are_holders_busy = are_holders_busy or _is_on_disk(session, key)
    return due


def _is_being_fetched(session: Session, demand: disputes.Demand) -> bool:
    """Return whether an answered state is in the time of its first committees. Later ones can be asked for days."""
    placement: blobs.Placement | None = session.chain.read(blobs.PLACEMENTS, demand.placement)
    return placement is not None and placement.committees <= blobs.COMMITTEES


def _is_on_disk(session: Session, key: disputes.DemandKey) -> bool:
    task: Task | None = session.chain.read(tasks.TASKS, key.task)
    store = CheckpointStore(session.folder / key.task.hex(), layout={})
    proof: Proof | None = session.chain.read(proofs.PROOFS, key.task)
    if task is None or proof is None:
        return False
    index = key.segment - 1
    try:
        return store.path(checkpoint_steps(task.spec)[index], proof.checkpoints[index]).exists()
    except OSError:  # that concerns only its own task
        return False


def _place(
    session: Session,
    shared: Blobs,
    spec: TaskSpec,
    store: CheckpointStore,
    key: disputes.DemandKey,
    demand: disputes.Demand,
) -> None:
    """Upload a demanded state, and answer its demand unless that was done."""
    step = checkpoint_steps(spec)[key.segment - 1]
    root = store.roots()[step]
    state = store.load(step, root)
    is_final = key.segment == tasks.segment_count(spec)
    placed_layout: Layout = layout_of(state)
    if is_final or not find_keys(session, key.task):  # a private task's other states are placed whole
        placed_layout = read_placed_layout(session.chain, key.task, placed_layout, is_final)
    answer = _hand_over(session, shared, key, demand, root, state, placed_layout)
    if demand.answered:
        return
    model: tasks.KeptModel | None = session.chain.read(tasks.KEPT_MODELS, key.task)
    try:
        session.call("disputes", answer)
    except (CallFailed, SubmissionRefused):
        if session.chain.read(disputes.DEMANDS, key) is None:  # the submitter has its copy, and has released the model
            return
        raise
    if model is not None and model.placement == demand.placement:
        session.log.event("model_offered", task=key.task.hex(), tensors=len(placed_layout))
    else:
        session.log.event("state_placed", task=key.task.hex(), segment=key.segment, tensors=len(placed_layout))


def _require_own_placement(key: disputes.DemandKey, demand: disputes.Demand) -> None:
    """Check that a placement is of this state alone. Its id is a hash, so the answer need not wait for finality."""
    if demand.placement != placement_name(key, demand.attempt, demand.number):
        raise BadAnswer(f"the node names another state's placement for segment {key.segment}; use another node")


def _registers(attempt: int, segment: int, root: bytes, proof: Proof) -> bool:
    """Return whether a proof is of this attempt, and has this root before the segment."""
    return proof.attempt == attempt and proof.checkpoints[segment - 1] == root


def _hand_over(
    session: Session,
    shared: Blobs,
    key: disputes.DemandKey,
    demand: disputes.Demand,
    state_root: bytes,
    state: Tensors,
    placed_layout: Layout,
) -> disputes.PlaceState | disputes.PlaceSealed:
    """Upload the tensors of a state that are placed to the node, and return the answer for the chain."""
    names = sorted(state)
    roots = list_roots(state)
    keys = find_keys(session, key.task)
    if not keys:
        for name, root in zip(names, roots, strict=True):
            if name in placed_layout:
                shared.put_blob(tensor_content(state[name]), session.secret_key, root)
        return disputes.PlaceState(key.task, key.segment, roots)
    # Two states under one placement would share a keystream, and the node may know one of them.
    _require_own_placement(key, demand)
    require_proven(session.chain, proofs.PROOFS, key.task, partial(_registers, demand.attempt, key.segment, state_root))
    placement = demand.placement
    plain = shared.blobs if isinstance(shared, SealedBlobs) else shared
    answered: disputes.Sealed | None = session.chain.read(disputes.SEALED, placement)  # maybe before a rotation
    if answered is not None:
        require_proven(session.chain, disputes.SEALED, placement, lambda final: final == answered)
    secret_key = derive_holders_secret(keys) if answered is None else find_holders_secret(keys, answered.public)
    stored = tuple(
        plain.put_blob(seal_tensor(secret_key, placement, item, tensor_content(state[name])), session.secret_key)
        if name in placed_layout
        else bytes(32)
        for item, name in enumerate(names)
    )
    return disputes.PlaceSealed(key.task, key.segment, roots, stored, public_key(secret_key))
