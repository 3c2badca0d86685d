"""Each blob's eviction priority, from the tasks that name it. A blob of several tasks has the highest."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import IntEnum, auto

from solvent.node.blobs.catalog import TaskBlobs
from solvent.node.blobs.eviction import Entry
from solvent.runtime.pallets.tasks.storage import SETTLED, TRAINING


class Worth(IntEnum):
    """The kinds of finished work, in the order in which they are evicted."""

    SUPERSEDED = auto()
    """A checkpoint of a task that its run has continued."""
    CHECKPOINT = auto()
    """Any other state before a task's last. Its submitter may still be downloading it."""
    INPUT = auto()
    """Samples, step scalars and uploaded weights."""
    UNKNOWN = auto()
    """An upload that no task has named."""
    EARLIER_MODEL = auto()
    """The final state of a task whose continuation has settled."""
    MODEL = auto()
    """A run's last model with its frozen weights, and the manifests and loss curves of all its parts."""


class Usage:
    """A catalog's records, by blob."""

    def __init__(self, records: Mapping[bytes, TaskBlobs], entries: Mapping[bytes, Entry]) -> None:
        self._entries = entries
        self.parties: dict[bytes, set[str]] = {}
        """Blob of open tasks -> their submitters and solvers."""
        self.essential: set[bytes] = set()
        """The blobs of open tasks other than inner checkpoints."""
        self.working: set[str] = set()
        """The submitters and solvers of accepted tasks."""
        self.training: set[str] = set()
        """The solvers of accepted tasks that have no proof yet."""
        self._worth: dict[bytes, Worth] = {}
        self._users: dict[bytes, set[str]] = {}
        """Blob -> the submitters and solvers of its tasks, open or ended."""
        self.buyers: dict[bytes, set[str]] = {}
        """Blob of models -> the accounts that paid for them."""
        self.settled_at: dict[bytes, int] = {}
        """Blob of models -> the latest `TaskBlobs.ended` among them."""
        self.accounts: dict[str, str] = {}
        """A submitter's address or proxy key -> its account."""
        by_age = sorted(records.values(), key=lambda record: record.first_seen)
        newest = {record.submitters[0]: record for record in by_age}
        self.awaited = {root for record in newest.values() for root in record.checkpoints}
        """The inner checkpoints of each submitter's newest task."""

        continued = set[bytes]()
        replaced = set[bytes]()
        for record in records.values():
            # Continuing another account's task takes nothing from that account.
            bases = {base for base in record.continues if base in records}
            own_bases = {base for base in bases if records[base].submitters[0] == record.submitters[0]}
            continued |= own_bases
            if record.ended and record.status == SETTLED:
                replaced |= own_bases
        for task_id, record in records.items():
            parties = record.parties
            for root in record.roots:
                self._users.setdefault(root, set()).update(parties)
            if record.ended:
                self._add_ended(record, task_id in continued, task_id in replaced)
            else:
                self._add_open(record, [records[base] for base in record.continues if base in records])

    def get_worth(self, root: bytes) -> Worth:
        """Return what a stored blob is worth once no open task needs it. Only its uploader's tasks make it cheap."""
        worth = self._worth.get(root, Worth.CHECKPOINT)
        is_uploaders = self._entries[root].owner in self._users.get(root, ())
        return worth if is_uploaders else max(worth, Worth.UNKNOWN)

    def is_others_model(self, root: bytes, address: str) -> bool:
        """Return whether a blob is part of a model for which another account has paid."""
        return any(buyer != self.accounts.get(address) for buyer in self.buyers.get(root, ()))

    def _add_open(self, record: TaskBlobs, bases: Iterable[TaskBlobs]) -> None:
        parties = record.parties
        for root in record.roots:
            self.parties.setdefault(root, set()).update(parties)
        self.essential.update(record.inputs, record.start, record.summaries, record.final)
        if not record.start or any(root not in self._entries for root in record.start):
            for base in bases:  # their models are then all that this node has of its start
                self.essential.update(base.final, base.frozen, base.summaries)
        if record.is_accepted:
            self.working |= parties
        if record.status == TRAINING:
            self.training.update(record.solvers)

    def _add_ended(self, record: TaskBlobs, is_continued: bool, is_replaced: bool) -> None:
        self._raise_worth(record.roots, Worth.SUPERSEDED if is_continued else Worth.CHECKPOINT)
        self._raise_worth(record.inputs, Worth.INPUT)
        if not record.continues:
            self._raise_worth(record.start, Worth.INPUT)
        if record.status != SETTLED:
            return
        model = (*record.final, *record.frozen)
        self._raise_worth(model, Worth.EARLIER_MODEL if is_replaced else Worth.MODEL)
        self._raise_worth(record.summaries, Worth.MODEL)
        buyer = record.submitters[0]
        self.accounts |= dict.fromkeys(record.submitters, buyer)
        for root in (*model, *record.summaries):
            self.buyers.setdefault(root, set()).add(buyer)
            self.settled_at[root] = max(record.ended, self.settled_at.get(root, 0))

    def _raise_worth(self, roots: Iterable[bytes], worth: Worth) -> None:
        for root in roots:
            self._worth[root] = max(worth, self._worth.get(root, worth))
