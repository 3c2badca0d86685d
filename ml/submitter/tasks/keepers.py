"""Who keeps a task's data, and whether its submitter may switch off."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from solvent.client import Client
from solvent.machine.sizes import format_size
from solvent.ml.submitter.retry import Waiting
from solvent.runtime.pallets import blobs, system, tasks
from solvent.runtime.pallets.tasks.storage import EXPIRED, POOLED, PROFILING
from solvent.runtime.parameters import week_blocks
from solvent.text.times import show_duration

STAY_FOR_MODEL = (
    "Keep this machine and its node on until you have the model: this task was submitted before runtime version 8, so "
    "nobody has to keep the model after the payment."
)


@dataclass(frozen=True)
class MissingReceipts:
    """A task's wait for ``keepers``, holders or validators, who must also reserve ``room`` bytes for its model."""

    keepers: str
    room: int
    are_asked: bool = True
    """Whether the submitter has sent the call that places the data, which follows the payment."""

    def __str__(self) -> str:
        if not self.are_asked:
            return "its submitter to place its data; if the submission was interrupted, run `solvent task resume`"
        room = f" and reserve {format_size(self.room)} for its model" if self.room else ""
        return f"{self.keepers} to store its data{room}; keep this machine on"


def places_data(client: Client) -> bool:
    """Return whether a new task on this network waits until its data are placed."""
    network = client.read(system.PARAMETERS)
    return bool(network.blobs.receipts) or not network.block.instant_finality


def needs_placement(client: Client, task_id: bytes, at: bytes | None = None) -> bool:
    """Return whether a submitted task's data must be placed, as `tasks.needs_placement` does."""
    network = client.read(system.PARAMETERS)
    if network.blobs.receipts:
        return True
    return not network.block.instant_finality and client.read(tasks.MODELS, task_id, at) is not None


def read_missing_receipts(client: Client, task_id: bytes, task: tasks.Task, at: bytes | None) -> MissingReceipts | None:
    """Return the receipts that a task waits for, or may have lacked if it has expired; otherwise None."""
    if task.status not in (PROFILING, POOLED, EXPIRED) or not needs_placement(client, task_id, at):
        return None
    had_worker = task.status == EXPIRED and bool(task.excluded)  # its placement was released when it expired
    if had_worker or _is_placed(client, task_id, at):
        return None
    model: tasks.Model | None = client.read(tasks.MODELS, task_id, at)
    are_asked = client.read(blobs.PLACEMENTS, task_id, at) is not None
    return MissingReceipts(_name_keepers(client), model.size if model else 0, are_asked)


def _is_placed(client: Client, task_id: bytes, at: bytes | None) -> bool:
    placement: blobs.Placement | None = client.read(blobs.PLACEMENTS, task_id, at)
    return placement is not None and placement.status == blobs.PLACED


def _name_keepers(client: Client) -> str:
    return "holders" if client.read(system.PARAMETERS).blobs.receipts else "validators"


class Advice(NamedTuple):
    """A sentence on whether a submitter may switch off. It ``is_last`` if it holds until the tasks end."""

    text: str
    is_last: bool


def advise_on_absence(client: Client, task_ids: Collection[bytes]) -> Advice:
    """Say whether the submitter of these open tasks may switch off.

    The text is empty on a chain with one author, whose node has taken the upload.
    """
    network = client.read(system.PARAMETERS)
    if network.block.instant_finality:
        return Advice("", is_last=True)
    if any(client.read(tasks.MODELS, task_id) is None for task_id in task_ids):
        return Advice(STAY_FOR_MODEL, is_last=True)
    # A fork could undo receipts that are not final.
    is_stored = all(_is_placed(client, task_id, None) for task_id in task_ids) and all(
        _is_placed(client, task_id, client.finalized_hash()) for task_id in task_ids
    )
    if not is_stored:
        return Advice(
            f"Keep this machine and its node on until {_name_keepers(client)} have stored the data. "
            "They need free space for it, and for the model.",
            is_last=False,
        )
    if network.blobs.receipts or not any(_has_urls(client, task_id) for task_id in task_ids):
        data = "the network has the data"
    else:
        data = "the network has the data that no hub or URL of yours serves"
    kept = show_duration(week_blocks(network) * network.block.slot_milliseconds / 1000)
    return Advice(
        f"You may switch off now: {data}, and keeps the model until you fetch it after the task settles, for at most "
        f"{kept}. If the run has more tasks, they wait until you resume it.",
        is_last=True,
    )


def _has_urls(client: Client, task_id: bytes) -> bool:
    options: tasks.Options | None = client.read(tasks.OPTIONS, task_id)
    return bool(client.read(tasks.LOCATIONS, task_id) or (options is not None and options.base_url))


class AbsenceAdvice:
    """Reports each change of `advise_on_absence`, which begins again with every new task. Mutable."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._said = ""
        self._concluded: set[bytes] = set()
        """The tasks of which the last word has been said."""

    def advise(self, task_ids: Collection[bytes]) -> Iterator[Waiting]:
        """Yield what is new about the submitter's open tasks, all of which ``task_ids`` must name."""
        if self._concluded.issuperset(task_ids):
            return
        advice = advise_on_absence(self._client, task_ids)
        if advice.is_last:
            self._concluded.update(task_ids)
        if advice.text != self._said:
            self._said = advice.text
            yield Waiting(advice.text)
