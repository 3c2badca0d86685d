"""A trainer that evaluates and saves the weights of proofs which can still be refuted.

What it has logged cannot be taken back, so a refuted proof ends the call, and the same call trains on from the last
proof that stands. What it has saved can: a checkpoint has a *marker* beside it until its proofs have settled, and is
renamed if one is refuted. The marker names these proofs, so a later call can do that too.
"""

from __future__ import annotations

import json
import shutil
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from solvent.client import Client
from solvent.errors import ClientError
from solvent.machine.atomic_files import write_atomically
from solvent.ml.progress import stage
from solvent.ml.submitter.accounting.task_names import read_record
from solvent.ml.submitter.engine.interim_parts import InterimStops
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.events import TaskProgress
from solvent.ml.submitter.plan import ONLY_JOB, Finished
from solvent.ml.submitter.retry import Waiting, log, wait_until
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import find_end
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.train_call.model_origin import remember_interim_root
from solvent.ml.submitter.train_call.rounds import explaining_interruption
from solvent.ml.submitter.train_call.training_bar import TrainingBar

MARKER_PREFIX = "unsettled-"
MARKER_SUFFIX = ".json"
REFUTED_PREFIX = "refuted-"
"""With this before its name, no library finds a checkpoint."""
REFUTED = (
    "the proof of part {part} of {name!r} was refuted, or its solver withheld data, and it is not paid. The trainer "
    "has already used those weights: discard what it has logged, and what your callbacks have saved, from that part "
    f"on. Its own checkpoints of them now start with {REFUTED_PREFIX!r}, and the model is reset. Repeat the call: a "
    "solver trains that part again, and no part up to it is paid again"
)


@dataclass(frozen=True)
class Marker:
    """The unsettled proofs behind a checkpoint. The fields' names are stored."""

    chain: str
    """The genesis hash, in hex."""
    ends: str
    """For each proof, its task's id and its final state root in hex, as ``task:root``, separated by spaces."""


class UnsettledParts:
    """The interim parts that a call has given to its trainer. Mutable."""

    def __init__(self, run: Run, bar: TrainingBar) -> None:
        self._run = run
        self._bar = bar
        self._loaded: dict[int, Finished] = {}
        """By round: the parts whose weights the trainer has had, and which may not have settled."""
        self._folders: set[Path] = set()
        """Where the trainer has saved checkpoints."""

    def note_loaded(self, round_number: int, finished: Finished) -> None:
        """Note that the trainer has got the weights of a round."""
        if finished.job.is_interim:
            remember_interim_root(finished.task, finished.root)
            self._loaded[round_number] = finished

    def validate(self) -> None:
        """Raise `NoResult` if the run has rolled back a part that the trainer has had."""
        rounds = self._run.journal.rounds
        for number, loaded in self._loaded.items():
            standing = rounds[number].tasks[ONLY_JOB] if number < len(rounds) else None
            if standing is None or (standing.task, standing.root) != (loaded.task, loaded.root):
                raise NoResult(REFUTED.format(part=number + 1, name=self._run.name))

    def check(self, waits: bool = False) -> None:
        """Roll back the parts of a refuted proof. Raises as `validate`.

        :param waits: whether to wait until all proofs have settled.
        """
        run = self._run
        if not isinstance(run.plan, InterimStops):
            return
        with explaining_interruption(run), closing(run.check_proofs(waits)) as events, self._bar.ticking():
            for event in events:
                self.validate()
                if isinstance(event, TaskProgress | Waiting):
                    self._bar(event)
        self.validate()

    def settle(self) -> None:
        """Wait until all that the trainer has had is settled. Raises as `validate`."""
        while self._list_unsettled():  # a part that the trainer has not had may be refuted meanwhile
            self.check(waits=True)
        self._loaded.clear()

    def finish(self) -> None:
        """Wait as `settle` does, and end the run: the trainer wants no further part."""
        if not isinstance(self._run.plan, InterimStops):
            return
        self.settle()
        with self._run.editing() as journal:
            settled = {entry.task for entry in journal.entries if entry.is_settled}
            journal.is_finished = all(done.tasks[ONLY_JOB].task in settled for done in journal.rounds)

    def _list_unsettled(self) -> list[Finished]:
        settled = {entry.task for entry in self._run.journal.entries if entry.is_settled}
        return [finished for finished in self._loaded.values() if finished.task not in settled]

    def before_save(self, checkpoint: Path | None) -> None:
        """Mark a checkpoint that is about to be written. One that leaves this machine, None, waits for settlement."""
        if checkpoint is None:
            self.settle()
            return
        folder = checkpoint.absolute().parent
        self._folders.add(folder)
        client = self._run.client
        if not self._loaded and not _list_markers(folder):
            return
        resolve_markers(client, folder)  # it may replace a refuted checkpoint of an earlier call
        ends = " ".join(f"{finished.task.hex()}:{finished.root.hex()}" for finished in self._list_unsettled())
        if ends:
            marker = Marker(self._run.journal.chain.hex(), ends)
            write_atomically(_locate_marker(checkpoint), json.dumps(asdict(marker)).encode())

    def close(self) -> None:
        """Resolve the markers of the trainer's checkpoints. If the node is down, a later call does."""
        with suppress(ClientError, NoResult):
            for folder in self._folders:
                resolve_markers(self._run.client, folder)


def settle_checkpoints(client: Client, folder: Path) -> None:
    """Wait until each checkpoint in a folder rests on settled proofs, or is renamed."""
    if _list_markers(folder):
        with stage("waiting for the proofs behind the checkpoint to settle"):
            wait_until(client, lambda: resolve_markers(client, folder))


def resolve_markers(client: Client, folder: Path) -> bool:
    """Unmark the settled checkpoints in a folder, and rename the refuted ones. Return whether none is left open.

    :raises NoResult: if a proof has settled without its whole audit.
    """
    is_resolved = True
    for path in _list_markers(folder):
        marker = read_record(path, Marker)
        if marker is None or marker.chain != client.genesis_hash().hex():
            continue
        is_refuted = False
        is_open = False
        for pair in marker.ends.split():
            task_id, root = map(bytes.fromhex, pair.split(":"))
            end = find_end(client, task_id)
            if end is None or end.root != root:
                is_refuted = True
            elif not end.is_settled:
                is_open = True
            else:
                require_audited(client, task_id)

        if is_refuted:
            _rename_refuted(folder / path.name.removeprefix(MARKER_PREFIX).removesuffix(MARKER_SUFFIX))
        if is_refuted or not is_open:
            path.unlink()
        else:
            is_resolved = False
    return is_resolved


def _rename_refuted(checkpoint: Path) -> None:
    if not checkpoint.exists():  # the trainer keeps only its latest
        return
    renamed = checkpoint.with_name(REFUTED_PREFIX + checkpoint.name)
    if renamed.is_dir():
        shutil.rmtree(renamed)
    checkpoint.replace(renamed)
    log(f"{checkpoint} has the weights of a refuted proof, and was renamed to {renamed.name}.")


def _locate_marker(checkpoint: Path) -> Path:
    return checkpoint.with_name(f"{MARKER_PREFIX}{checkpoint.name}{MARKER_SUFFIX}")


def _list_markers(folder: Path) -> list[Path]:
    return sorted(folder.glob(f"{MARKER_PREFIX}*{MARKER_SUFFIX}"))
