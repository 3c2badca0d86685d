"""Changing the keys of a submitter's open tasks when somebody has left the group that they are for.

Only the submitter can, so whatever submits or follows with its secret does it on the way. What was done, or could not
be, goes to the log, which is the terminal unless a program has set up another.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator, Sequence

from solvent.client import Client
from solvent.ml.submitter.chosen import change_keys, find_leavers
from solvent.ml.submitter.waiting import is_transient
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import groups, tasks, workers
from solvent.sending import Line

logger = logging.getLogger("solvent.keys")


def find_exposed(client: Client, group: str, submitter: bytes) -> Iterator[tuple[bytes, set[bytes]]]:
    """A submitter's open tasks for a group, each with its readers who have left, where some have and some have not."""
    for name, readers in client.items(groups.READERS):
        if (readers.group, readers.submitter) == (group, submitter) and (leavers := find_leavers(client, readers)):
            task = client.read(tasks.TASKS, name)
            if task is not None and task.status not in tasks.OVER:
                yield name, leavers


def is_audited_by(client: Client, task: bytes, leavers: Collection[bytes]) -> bool:
    """Whether one of these audits a task. It keeps its keys until that is over: it would lose its stake else, and the
    states that it is about are stored already."""
    locks = (client.read(workers.LOCKS, (who, task)) for who in leavers)
    return any(lock is not None and lock.role == workers.VERIFIER for lock in locks)


class KeyWatch:
    """Looks after one account's tasks for one ``group``; after none where that is empty. Without the account's ``seed``
    it can only tell. Mutable: it goes through the tasks only when the members have changed."""

    def __init__(
        self, client: Client, group: str, submitter: bytes, seed: bytes = b"", line: Line | None = None
    ) -> None:
        self._client, self._group, self._submitter, self._seed = client, group, submitter, seed
        self._line = line
        self._members: tuple[bytes, ...] = ()
        self._due: dict[bytes, set[bytes]] = {}

    @classmethod
    def of_readers(cls, client: Client, seed: bytes, named: Sequence[str], line: Line | None = None) -> KeyWatch:
        """For what is submitted with these ``readers`` in its request."""
        return cls(
            client, named[0] if len(named) == 1 and groups.is_name(named[0]) else "", public_key(seed), seed, line
        )

    @classmethod
    def of_task(cls, client: Client, task: bytes, seed: bytes = b"") -> KeyWatch:
        """For a task on chain and its like. Another ``seed`` than the submitter's is as good as none."""
        readers: groups.Readers | None = client.read(groups.READERS, task)
        if readers is None:
            return cls(client, "", b"")
        is_submitter = bool(seed) and public_key(seed) == readers.submitter
        return cls(client, readers.group, readers.submitter, seed if is_submitter else b"")

    def look(self) -> None:
        """Change the keys of the tasks that a leaver can read, as soon as none audits them."""
        listed = self._client.read(groups.GROUPS, self._group) if self._group else None
        if listed is not None and listed.members != self._members:
            self._due, self._members = dict(find_exposed(self._client, self._group, self._submitter)), listed.members
        for task, leavers in list(self._due.items()):
            if not is_audited_by(self._client, task, leavers):
                self._shut_out(task, leavers)
                del self._due[task]

    def _shut_out(self, task: bytes, leavers: set[bytes]) -> None:
        found = self._client.read(tasks.TASKS, task)
        if found is None or found.status in tasks.OVER:
            return
        gone = f"{', '.join(sorted(map(to_ss58, leavers)))} left group {self._group!r}"
        exposed = f"{gone}, and can read what task 0x{task.hex()} stores"
        if not self._seed:
            logger.warning("%s, until its submitter runs `solvent group rekey %s`.", exposed, self._group)
            return
        try:
            change_keys(self._client, self._seed, task, (), self._line)
        except SolventError as error:  # no reason to stop following a training that is paid for
            if is_transient(error):
                raise
            logger.warning("%s: %s", exposed, error)
        else:
            logger.warning("%s: task 0x%s has another key, for those who stay.", gone, task.hex())
