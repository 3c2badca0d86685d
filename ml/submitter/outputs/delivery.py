"""Getting a task's model onto this machine (`results.kept_folder`), and releasing those who keep it.

The chain itself makes the solver deliver the model. If holders sign for it and serve nothing, or a private task's
ciphertext is wrong, the submitter objects as a worker does (`solvent.ml.workers.audit.withheld_checkpoints`). The model
of a task from before `tasks.MODELS_SINCE` must first be demanded in that way. Before training, a base model that a
worker cannot get from its hub is uploaded.
"""

from __future__ import annotations

import io
import math
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial

from solvent.amounts import show_amount
from solvent.client import BlobFailed, Client, Outcome
from solvent.connection.blobs import limit_downloads
from solvent.extrinsics.sending import Sender, describe_refusal, send, send_and_wait
from solvent.formats.half_precision import find_halves
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.progress import transferring
from solvent.ml.submitter.accounting.budget import price_demand
from solvent.ml.submitter.accounting.task_names import read_note
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.inputs.start_state import fetch_start
from solvent.ml.submitter.retry import Waiting, is_transient
from solvent.ml.submitter.tasks.placed_models import read_kept
from solvent.ml.submitter.tasks.private_tasks import has_kept_keys, lacks_newest_key, restore_keys
from solvent.ml.submitter.tasks.results import PROVEN, End, fetch_end, has_copy, keep_end, kept_folder, read_layout
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.partial_checkpoints import pack_listing
from solvent.ml.training.hashing import get_root, tensor_content
from solvent.ml.training.tensors import ArtifactError, Layout
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.ml.workers.audit.withheld_checkpoints import NOT_THERE, StateForged, StateMissing
from solvent.ml.workers.inputs.frozen_tensors import read_placed_layout
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.service.session import CallFailed, Session, read_options
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.reads.proven import read_task
from solvent.reads.step_programs import read_first
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import blobs, disputes, groups, proofs, system, tasks
from solvent.runtime.pallets.proofs import Board, Proof
from solvent.runtime.pallets.proofs.storage import AUDITS_RUN, SEARCHING, WINDOW
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import ASSIGNED, POOLED

Fetch = Callable[[bytes, End], object]
"""Downloads the state in which a task ends, or raises `SolventError`."""
QUICK_TRIES = 3
"""How many downloads are tried without a pause. Later ones wait, unless the challenge window is about to end."""
DEMAND_PHASES = (SEARCHING, AUDITS_RUN, WINDOW)
"""The phases of an audit in which a state can be demanded."""
SENT = {
    "state_demanded": "Demanded the model of {task} on chain. Its solver must deliver it, or is not paid.",
    "state_rejected": "Proved on chain that the solver of {task} delivered a wrong ciphertext.",
    "holder_challenged": "Challenged the holders that signed for the model of {task}, and do not serve it.",
}
"""A worker's event -> the message for a submitter."""


class _Notice(Enum):
    """The kinds of notices, each of which is given once for a proof."""

    BASE_MODEL = auto()
    STATE_MISSING = auto()
    CANNOT_DEMAND = auto()


@dataclass(frozen=True)
class _BudgetedSession(Session):
    """A worker's session whose calls are sent through a ``sender``, such as a run's budget."""

    sender: Sender = field(kw_only=True)

    def call(self, pallet: str, args: Record, anchor: Header | None = None) -> Outcome:
        outcome = send_and_wait(self.sender, self.secret_key, pallet, args)
        if not outcome.ok:
            raise CallFailed(describe_refusal(outcome))
        return outcome


class Delivery:
    """Secures the models of an account's tasks. Without the submitter's ``secret_key`` it can only download and warn.

    Mutable: it remembers which models are downloaded, and what it has reported.
    """

    def __init__(
        self, client: Client, secret_key: bytes = b"", sender: Sender | None = None, fetch: Fetch | None = None
    ) -> None:
        event_log = EventLog("submitter", stream=io.StringIO())
        jobs = ThreadedJobs(1, event_log)
        self._client = client
        self._fetch = fetch or partial(fetch_end, client)
        self._session = _BudgetedSession(client, secret_key, kept_folder(), event_log, jobs, sender=sender or client)
        self._demander = withheld_checkpoints.Demander(self._session, withheld_checkpoints.GRACE_SECONDS)
        self._downloaded: set[tuple[bytes, int]] = set()
        """The task ids and attempts whose final state is on this machine."""
        self._missing: dict[bytes, Proof] = {}
        """Task id -> its proof whose final state could not be downloaded."""
        self._released: set[bytes] = set()
        """The placements of models that this process has released."""
        self._tries = Counter[bytes]()
        self._notices: set[tuple[bytes, _Notice]] = set()

    def secure(self, task_id: bytes) -> Generator[Waiting, None, bool]:
        """Take the next step for a task, and return whether the final state of its proof is downloaded."""
        task = read_task(self._client, task_id)
        if task is None:
            return False
        proof: Proof | None = None
        kept = read_kept(self._client, task_id) if task.status in PROVEN else None
        if task.status in proofs.LIVE_STATUSES or kept is not None:
            proof = self._client.read(proofs.PROOFS, task_id)
        if task_id in self._missing and self._missing[task_id] != proof:
            yield from self._report_undelivered(task_id, task)
        if task.status in (tasks.PROFILING, POOLED, ASSIGNED):
            yield from self._supply_base_model(task_id, task)
        if proof is None:
            return False
        if (task_id, proof.attempt) in self._downloaded:
            self.release(task_id)
            return True

        board: Board = self._client.read(proofs.AUDITS, task_id)
        if self._is_pausing(task_id, board):
            return False
        self._tries[task_id] += 1
        try:
            self._download(task_id, task, proof, board)
        except StateMissing as missing:
            self._missing[task_id] = proof
            text = f"The state of {_label(task_id)} cannot be fetched ({missing.reason})."
            yield from self._notify_once(task_id, _Notice.STATE_MISSING, text)
            if task.status in proofs.LIVE_STATUSES:
                yield from self._demand(task_id, task, board, missing)
            return False
        self._downloaded.add((task_id, proof.attempt))
        self.release(task_id)
        if self._missing.pop(task_id, None):
            yield Waiting(f"The model of {_label(task_id)} has arrived.")
        return True

    def has_downloaded(self, task_id: bytes, task: Task) -> bool:
        """Return whether `secure` has downloaded the final state of this unsettled proof. The node is not asked."""
        return task.status in proofs.LIVE_STATUSES and (task_id, task.attempt) in self._downloaded

    def is_missing(self, task_id: bytes) -> bool:
        """Return whether `secure` has failed to download a task's final state, and is yet to report how that ended."""
        return task_id in self._missing

    def release(self, task_id: bytes, is_superseded: bool = False) -> None:
        """Release a model when that is due, if its copy is on disk, or if it ``is_superseded`` by a later task's.

        The call is free, and nothing waits for its block.
        """
        secret_key = self._session.secret_key
        task = read_task(self._client, task_id)
        if task is None or not self._is_release_due(task):
            return
        kept = read_kept(self._client, task_id)
        proof: Proof | None = self._client.read(proofs.PROOFS, task_id)
        if kept is None or proof is None or kept.placement in self._released:
            return
        if not secret_key or self._session.account != task.submitter:
            return
        end = End(proof.manifest, proof.checkpoints[-1], is_settled=False)
        with suppress(SolventError, OSError):  # the placement then ends by itself
            if is_superseded or has_copy(self._client, task_id, end):
                self._released.add(kept.placement)
                send(self._client, secret_key, "disputes", disputes.ReleaseModel(task_id, end.root))

    def _is_release_due(self, task: Task) -> bool:
        """Return whether a task has settled. Until then its submitter may switch off, and return on another machine.

        A development chain runs on this machine, so a second copy would only slow it down, unless audits read that.
        """
        if task.status in proofs.LIVE_STATUSES:
            return task.spec.mode == tasks.EXACT and self._client.read(system.PARAMETERS).block.instant_finality
        return task.status == tasks.TaskStatus.SETTLED

    def _is_pausing(self, task_id: bytes, board: Board) -> bool:
        """Return whether the next download should wait, after several have failed."""
        if self._tries[task_id] < QUICK_TRIES:
            return False
        return self._demander.waits(task_id) and not self._demander.is_urgent(_get_deadline(board))

    def _supply_base_model(self, task_id: bytes, task: Task) -> Iterator[Waiting]:
        """Upload a base model after all if a worker or holder asks the node for it: the hub has failed that one."""
        if (task_id, _Notice.BASE_MODEL) in self._notices or not self._is_base_model_wanted(task_id):
            return
        problem = f"A worker or holder cannot fetch the base model of {_label(task_id)} from its hub"
        bundle = kept_bundle(task_id)
        try:
            self._upload_base_model(task, bundle)
        except SolventError as error:
            if is_transient(error):
                raise
            text = f"{problem}, and it cannot be uploaded from here: {error}."
        else:
            text = f"{problem}, so it was uploaded."
        yield from self._notify_once(task_id, _Notice.BASE_MODEL, text)

    def _is_base_model_wanted(self, task_id: bytes) -> bool:
        # The upload is not encrypted, and a node can claim that any task has a base model.
        if has_kept_keys(task_id) or not read_options(self._session, task_id).base_url:
            return False
        placement = self._client.read(blobs.PLACEMENTS, task_id)
        is_placed = placement is not None and placement.status == blobs.PLACED
        if is_placed and self._client.read(system.PARAMETERS).blobs.receipts:
            return False  # holders serve it, but validators do not keep what a hub has
        start_tensors = self._client.read(tasks.STARTS, task_id) or ()
        return bool(self._client.wanted_blobs([tensor.root for tensor in start_tensors]))

    def _upload_base_model(self, task: Task, bundle: Bundle | None) -> None:
        secret_key = self._session.secret_key
        if not secret_key or bundle is None:
            raise InvalidRequest("run `solvent task watch` with --from on the machine that submitted it")
        halves = find_halves(_read_start_layout(self._client, task.spec))
        state = fetch_start(self._client, bundle.with_halves(halves), task.spec)
        with transferring("uploading the base model", sum(array.nbytes for array in state.values())):
            for array in state.values():
                self._client.put_blob(tensor_content(array), secret_key, get_root(array))

    def _report_undelivered(self, task_id: bytes, task: Task) -> Iterator[Waiting]:
        """Report how a proof ended whose final state never came."""
        del self._missing[task_id]
        self._notices -= {(task_id, kind) for kind in _Notice}
        if task.status != tasks.TaskStatus.SETTLED:
            yield Waiting(f"The solver of {_label(task_id)} did not deliver the model, and is not paid.")

    def _download(self, task_id: bytes, task: Task, proof: Proof, board: Board) -> None:
        """Fetch the final state. If that fails, find out whether its committee is at fault. Raises `StateMissing`."""
        segment = len(proof.checkpoints)  # the final state counts as the start of the segment after the last
        began = time.monotonic()
        end = End(proof.manifest, proof.checkpoints[-1], is_settled=False)
        layout = read_layout(self._client, task.spec)
        can_read = bool(self._session.secret_key) or self._client.read(groups.READERS, task_id) is None
        timeout = self._choose_timeout(task, board)
        is_placed_by_chain = self._client.read(tasks.MODELS, task_id) is not None
        failure: SolventError | None = None
        try:
            if is_placed_by_chain:
                try:
                    with limit_downloads(timeout):
                        return self._fetch_with_keys(task_id, end)
                except NOT_THERE as error:
                    failure = error
            with limit_downloads(timeout):
                state = None
                if can_read:
                    # Frozen tensors that are not placed are only listed, as in a solver's file, and are found below.
                    session = self._session
                    state = withheld_checkpoints.fetch_placed(session, task_id, proof, segment, layout, pack_listing)
                    if state:
                        keep_end(task_id, end.root, state)
                if failure is not None and not state:
                    raise failure
                self._fetch_with_keys(task_id, end)
        except StateMissing:
            raise
        except SolventError as error:
            if is_transient(error) and not isinstance(error, BlobFailed):  # others can keep a node too busy to fetch
                raise
            size = withheld_checkpoints.size_of(read_placed_layout(self._client, task_id, layout, is_final=True))
            missing = StateMissing(segment, str(error), size=size)
            missing.waited = time.monotonic() - began
            raise missing from None

    def _fetch_with_keys(self, task_id: bytes, end: End) -> None:
        try:
            self._fetch(task_id, end)
        except (NoResult, ArtifactError) as error:
            lacks_keys = isinstance(error, NoResult) or lacks_newest_key(self._client, task_id)
            if not lacks_keys or not self._session.secret_key:
                raise
            restore_keys(self._client, self._session.secret_key, task_id)
            self._fetch(task_id, end)

    def _choose_timeout(self, task: Task, board: Board) -> float:
        """Return half of the seconds left to demand the state, so that a slow download cannot use them up."""
        block = self._client.read(system.PARAMETERS).block
        if block.instant_finality or board.phase not in DEMAND_PHASES or self._find_obstacle(task):
            return math.inf
        blocks_left = board.window - self._session.clock() if board.phase == WINDOW else task.estimate.challenge_blocks
        return float(max(blocks_left / 2, 1) * block.slot_milliseconds / 1000)

    def _find_obstacle(self, task: Task) -> str:
        """Explain why this account cannot demand a task's final state; empty if it can."""
        demands_since = self._client.read(disputes.DEMANDS_SINCE)
        receipts = self._client.read(system.PARAMETERS).blobs.receipts
        if not disputes.allows_demands(receipts, demands_since, task, tasks.segment_count(task.spec)):
            return "the task was assigned before the runtime upgrade. `solvent task verify` computes the model"
        if not self._session.secret_key or self._session.account != task.submitter:
            return "that needs the submitter's secret. Run `solvent task watch` with --from before the window ends"
        return ""

    def _demand(self, task_id: bytes, task: Task, board: Board, missing: StateMissing) -> Iterator[Waiting]:
        """Send the call that is due about a missing state, or report why that is impossible."""
        deadline = _get_deadline(board)
        can_object = bool(missing.placement) or isinstance(missing, StateForged)
        if not can_object and self._client.read(tasks.MODELS, task_id) is not None:  # the chain has demanded it
            self._demander.may_come(task_id, task.attempt, missing, deadline)
            return
        obstacle = self._find_obstacle(task)
        try:
            if obstacle or board.phase not in DEMAND_PHASES:
                self._demander.may_come(task_id, task.attempt, missing, deadline)
            elif self._demander.request_state(task_id, task.attempt, b"", missing, deadline):
                event = self._session.log.names()[-1]
                yield Waiting(SENT[event].format(task=_label(task_id)) + self._describe_cost(task_id, event))
        except SolventError as error:
            if is_transient(error):
                raise
            obstacle = str(error)
        if obstacle:
            text = f"Cannot demand the model of {_label(task_id)}: {obstacle}."
            yield from self._notify_once(task_id, _Notice.CANNOT_DEMAND, text)

    def _describe_cost(self, task_id: bytes, event: str) -> str:
        if event != "state_demanded":
            return ""
        cost = price_demand(self._client, task_id)
        return f" If it delivers, that costs you up to {show_amount(cost, 'up')}." if cost else ""

    def _notify_once(self, task_id: bytes, kind: _Notice, text: str) -> Iterator[Waiting]:
        if (task_id, kind) not in self._notices:
            self._notices.add((task_id, kind))
            yield Waiting(text)


def _get_deadline(board: Board) -> int:
    """Return the end of the challenge window; 0 if it is not running."""
    return board.window if board.phase == WINDOW else 0


def _read_start_layout(client: Client, spec: tasks.TaskSpec) -> Layout:
    first_program = check_bytes(read_first(client.read, spec.init_program or spec.program) or b"")
    return {name: (kind.dtype, kind.shape) for name, _, kind in first_program.start_state}


def _label(task_id: bytes) -> str:
    """Return what messages call a task: its local name, or else the start of its id."""
    note = read_note(task_id)
    return note.name if note else f"task {task_id.hex()[:8]}"
