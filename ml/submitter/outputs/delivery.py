"""No model, no pay: download a task's final state while its proof is at stake, and demand it if it does not come.

After settlement nobody has to serve the state, so it is kept on this machine (`results.kept_folder`). The demand, an
appeal to the validators and the rejection of a wrong ciphertext are those of a worker
(`solvent.ml.workers.audit.withheld_checkpoints`). Before training, a base model that a worker cannot get from its hub
is uploaded.
"""

from __future__ import annotations

import io
import math
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field
from functools import partial

from solvent.amounts import show_amount
from solvent.client import BlobFailed, Client, Outcome
from solvent.connection.blobs import limit_downloads
from solvent.extrinsics.sending import Line, describe_refusal, send_and_wait
from solvent.formats.half_precision import find_halves
from solvent.ml.progress import transferring
from solvent.ml.submitter.engine.budget import price_demand
from solvent.ml.submitter.engine.retry import Waiting, is_transient
from solvent.ml.submitter.engine.task_names import read_note
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.inputs.private_tasks import restore_keys
from solvent.ml.submitter.inputs.start_state import fetch_start
from solvent.ml.submitter.inputs.task_files import kept_bundle
from solvent.ml.submitter.outputs.results import End, fetch_end, keep_end, kept_folder, read_layout
from solvent.ml.training.hashing import get_root, tensor_content
from solvent.ml.training.tensors import Layout
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.ml.workers.common.event_log import EventLog
from solvent.ml.workers.common.jobs import ThreadedJobs
from solvent.ml.workers.common.session import CallFailed, Session, read_options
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
"""So many downloads follow each other at every look; later ones pause, unless the window is about to end."""
SENT = {
    "state_demanded": "Demanded the model of {task} on chain. Its solver must deliver it, or is not paid.",
    "state_rejected": "Proved on chain that the solver of {task} delivered a wrong ciphertext.",
    "holder_challenged": "Challenged the holders that signed for the model of {task}, and do not serve it.",
}
"""A worker's event -> what a submitter is told."""


@dataclass(frozen=True)
class _Session(Session):
    """A session whose calls go by a ``line``, such as a run's budget."""

    line: Line = field(kw_only=True)

    def call(self, pallet: str, args: Record, anchor: Header | None = None) -> Outcome:
        outcome = send_and_wait(self.line, self.seed, pallet, args)
        if not outcome.ok:
            raise CallFailed(describe_refusal(outcome))
        return outcome


class Delivery:
    """Secures the models of an account's tasks. Without the submitter's ``seed`` it can only download and warn.
    Mutable: it remembers which models are here, and what it has reported."""

    def __init__(self, client: Client, seed: bytes = b"", line: Line | None = None, fetch: Fetch | None = None) -> None:
        journal = EventLog("submitter", stream=io.StringIO())
        self._client, self._fetch = client, fetch or partial(fetch_end, client)
        self._session = _Session(client, seed, kept_folder(), journal, ThreadedJobs(1, journal), line=line or client)
        self._demander = withheld_checkpoints.Demander(self._session, withheld_checkpoints.GRACE_SECONDS)
        self._here: set[tuple[bytes, int]] = set()
        self._missing: dict[bytes, Proof] = {}
        self._tries = Counter[bytes]()
        self._said: set[tuple[bytes, str]] = set()

    def look(self, name: bytes) -> Generator[Waiting, None, bool]:
        """Take the next step for a task, and return whether the final state of its unsettled proof is here."""
        task: Task | None = self._client.read(tasks.TASKS, name)
        is_at_stake = task is not None and task.status in proofs.LIVE_STATUSES
        proof: Proof | None = self._client.read(proofs.PROOFS, name) if is_at_stake else None
        if task is not None and self._missing.get(name, proof) != proof:
            yield from self._end_search(name, task)
        if task is not None and task.status in (tasks.PROFILING, POOLED, ASSIGNED):
            yield from self._supply_base(name, task)
        if task is None or proof is None:
            return False
        if (name, proof.attempt) in self._here:
            return True
        board: Board = self._client.read(proofs.AUDITS, name)
        deadline = board.window if board.phase == WINDOW else 0
        if self._tries[name] >= QUICK_TRIES and self._demander.waits(name) and not self._demander.is_urgent(deadline):
            return False
        self._tries[name] += 1
        try:
            self._download(name, task, proof, board)
        except withheld_checkpoints.StateMissing as missing:
            self._missing[name] = proof
            yield from self._say(name, f"The state of {_label(name)} cannot be fetched ({missing.reason}).", "missing")
            yield from self._demand(name, task, board, missing)
            return False
        self._here.add((name, proof.attempt))
        if self._missing.pop(name, None):
            yield Waiting(f"The model of {_label(name)} has arrived.")
        return True

    def _supply_base(self, name: bytes, task: Task) -> Iterator[Waiting]:
        """Upload a base model after all if a worker or holder asks the node for it: the hub has failed that one."""
        client, seed = self._client, self._session.seed
        if (name, "base") in self._said or not read_options(self._session, name).base_url:
            return
        if (placement := client.read(blobs.PLACEMENTS, name)) is not None and placement.status == blobs.PLACED:
            return  # holders serve it
        if not client.wanted_blobs([item.root for item in client.read(tasks.STARTS, name) or ()]):
            return
        problem, bundle = (
            f"A worker or holder cannot fetch the base model of {_label(name)} from its hub",
            kept_bundle(name),
        )
        try:
            if not seed or bundle is None:
                raise InvalidRequest("run `solvent task watch` with --suri on the machine that submitted it")
            state = fetch_start(client, bundle.with_halves(find_halves(_read_start(client, task.spec))), task.spec)
            with transferring("uploading the base model", sum(array.nbytes for array in state.values())):
                for array in state.values():
                    client.put_blob(tensor_content(array), seed, get_root(array))
        except SolventError as error:
            if is_transient(error):
                raise
            yield from self._say(name, f"{problem}, and it cannot be uploaded from here: {error}.", "base")
        else:
            yield from self._say(name, f"{problem}, so it was uploaded.", "base")

    def _end_search(self, name: bytes, task: Task) -> Iterator[Waiting]:
        """Report how a proof ended whose final state never came."""
        del self._missing[name]
        self._said = {one for one in self._said if one[0] != name}
        if task.status != tasks.TaskStatus.SETTLED:
            yield Waiting(f"The solver of {_label(name)} did not deliver the model, and is not paid.")

    def _download(self, name: bytes, task: Task, proof: Proof, board: Board) -> None:
        """Fetch the final state: from its committee if it is placed, else from the solver. Raises `StateMissing`."""
        segment, began = len(proof.checkpoints), time.monotonic()
        end, layout = End(proof.manifest, proof.checkpoints[-1], False), read_layout(self._client, task.spec)
        can_open = bool(self._session.seed) or self._client.read(groups.READERS, name) is None
        try:
            with limit_downloads(self._spare_seconds(task, board)):
                if can_open and (
                    state := withheld_checkpoints.fetch_placed(self._session, name, proof, segment, layout)
                ):
                    keep_end(name, end.root, state)
                self._fetch_with_keys(name, end)
        except withheld_checkpoints.StateMissing:
            raise
        except SolventError as error:
            if is_transient(error) and not isinstance(error, BlobFailed):  # others can keep a node too busy to fetch
                raise
            missing = withheld_checkpoints.StateMissing(segment, str(error), size=withheld_checkpoints.size_of(layout))
            missing.waited = time.monotonic() - began
            raise missing from None

    def _fetch_with_keys(self, name: bytes, end: End) -> None:
        try:
            self._fetch(name, end)
        except NoResult:  # its keys are not on this machine
            if not self._session.seed:
                raise
            restore_keys(self._client, self._session.seed, name)
            self._fetch(name, end)

    def _spare_seconds(self, task: Task, board: Board) -> float:
        """Return half of the time in which the state can still be demanded, so that a trickle cannot outlast it."""
        block = self._client.read(system.PARAMETERS).block
        if block.instant_finality or board.phase not in (SEARCHING, AUDITS_RUN, WINDOW) or self._find_obstacle(task):
            return math.inf
        left = board.window - self._session.clock() if board.phase == WINDOW else task.estimate.challenge_blocks
        return float(max(left / 2, 1) * block.slot_milliseconds / 1000)

    def _find_obstacle(self, task: Task) -> str:
        """Explain why this account cannot demand a task's final state; empty if it can."""
        since, receipts = self._client.read(disputes.DEMANDS_SINCE), self._client.read(system.PARAMETERS).blobs.receipts
        if not since:
            return "that needs runtime version 4. The solver will be paid; `solvent task verify` computes the model"
        if not disputes.allows_demands(receipts, since, task, tasks.segment_count(task.spec)):
            return "the task was assigned before the runtime upgrade. `solvent task verify` computes the model"
        if not self._session.seed or self._session.account != task.submitter:
            return "that needs the submitter's secret. Run `solvent task watch` with --suri before the window ends"
        return ""

    def _demand(
        self, name: bytes, task: Task, board: Board, missing: withheld_checkpoints.StateMissing
    ) -> Iterator[Waiting]:
        """Send what is due about a missing state, or say why that is impossible."""
        is_open, obstacle = board.phase in (SEARCHING, AUDITS_RUN, WINDOW), self._find_obstacle(task)
        deadline = board.window if board.phase == WINDOW else 0
        try:
            if obstacle or not is_open:
                self._demander.may_come(name, task.attempt, missing, deadline)
            elif self._demander.see_to(name, task.attempt, b"", missing, deadline):
                event = self._session.journal.names()[-1]
                yield Waiting(SENT[event].format(task=_label(name)) + self._describe_cost(name, event))
        except SolventError as error:
            if is_transient(error):
                raise
            obstacle = str(error)
        if obstacle:
            yield from self._say(name, f"Cannot demand the model of {_label(name)}: {obstacle}.", "obstacle")

    def _describe_cost(self, name: bytes, event: str) -> str:
        cost = price_demand(self._client, name) if event == "state_demanded" else 0
        return f" If it delivers, that costs you up to {show_amount(cost, 'up')}." if cost else ""

    def _say(self, name: bytes, text: str, kind: str) -> Iterator[Waiting]:
        """Yield one notice of a kind for each proof."""
        if (name, kind) not in self._said:
            self._said.add((name, kind))
            yield Waiting(text)


def _read_start(client: Client, spec: tasks.TaskSpec) -> Layout:
    """Return the layout of a task's start state."""
    first = check_bytes(client.read(tasks.PROGRAMS, spec.init_program or spec.program))
    return {name: (kind.dtype, kind.shape) for name, _, kind in first.start_state}


def _label(name: bytes) -> str:
    return note.name if (note := read_note(name)) else f"task {name.hex()[:8]}"
