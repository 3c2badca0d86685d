"""Private tasks: their allowlist, their keys, and changing these when a worker leaves the task's group.

The plain keys lie in `keys_folder`, which is worth a backup. They are also on the chain, in boxes that the submitter's
and the workers' secrets open, so that `restore_keys` gets them back. Key changes go to the logger ``solvent.keys``.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.ml.submitter.errors import ChainRefused, NoResult, WrongRequest
from solvent.ml.submitter.files import tasks_folder
from solvent.ml.submitter.waiting import is_transient
from solvent.runtime.crypto import KeyFormatError, from_ss58, public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import groups, system, tasks, workers
from solvent.runtime.pallets.tasks.closed import CLOSED_SINCE
from solvent.runtime.pallets.workers.consent import takes_private
from solvent.sending import Line, describe_refusal, send_and_wait

if TYPE_CHECKING:
    from pathlib import Path

    from solvent.ml.privacy.blobs import PlainBlobs
    from solvent.ml.privacy.keys import Keys
    from solvent.ml.training.bundle import Bundle

OPENED = "up to 4 KiB around each number that it is about, which can be a whole sample"
TRIES, PAUSE_SECONDS = 60, 0.5
"""How long a change of keys waits for another one."""


class Chosen(NamedTuple):
    """The workers that a task is for, and the group that they belong to, if they were named by it. ``keys`` are those
    of the task, once its samples have been sealed."""

    group: str
    accounts: tuple[bytes, ...]
    keys: tuple[bytes, ...] = ()


def find_chosen(client: Client, named: Sequence[str], submitter: bytes = b"") -> Chosen | None:
    """Who is meant by some addresses, or by the name of one group; None where nobody is named, so that everybody is.
    Raises `WrongRequest`."""
    if not named:
        return None
    if client.read(system.RUNTIME_VERSION) < CLOSED_SINCE:
        raise WrongRequest(
            f"`readers` needs a network that runs version {CLOSED_SINCE} of the rules; this one does not"
        )
    if len(named) == 1 and groups.is_name(named[0]):
        group = client.read(groups.GROUPS, named[0])
        if group is None:
            raise WrongRequest(f"`readers` is {named[0]!r}, and the chain has no group of that name")
        found, name = group.members, named[0]
    else:
        try:
            found, name = tuple(dict.fromkeys(map(from_ss58, named))), ""
        except KeyFormatError as error:
            raise WrongRequest(f"`readers` has addresses, or the name of one group: {error}") from None
    accounts = tuple(one for one in found if one != submitter)
    if not 0 < len(accounts) <= groups.MAXIMUM_MEMBERS:
        raise WrongRequest(f"`readers` names {len(accounts)} workers; it is 1 to {groups.MAXIMUM_MEMBERS}")
    return Chosen(name, accounts)


def who_stayed(client: Client, chosen: Chosen) -> tuple[bytes, ...]:
    """Those who are chosen, and belong to their group still. Raises `WrongRequest` where nobody does."""
    if not chosen.group:
        return chosen.accounts
    group: groups.Group | None = client.read(groups.GROUPS, chosen.group)
    stayed = tuple(who for who in chosen.accounts if group is not None and who in group.members)
    if not stayed:
        raise WrongRequest(f"all who were chosen have left group {chosen.group!r}; nothing was submitted")
    return stayed


def find_lacking(client: Client, chosen: Chosen | None, wanted: int) -> str:
    """Why none of the chosen workers could take a task that ``wanted`` verifiers audit; empty where some can."""
    if chosen is None:
        return ""
    (solvers, out), (verifiers, more) = (_count(client, role, chosen.accounts) for role in workers.ROLES)
    if solvers and verifiers >= wanted:
        return ""
    unwilling = ", ".join(map(to_ss58, dict.fromkeys(out + more)))
    advice = f" Not opted in to private tasks: {unwilling}; ask them to run with --private-tasks." if unwilling else ""
    return (
        f"It would wait: of the {len(chosen.accounts)} chosen accounts, {solvers} solve and {verifiers} verify under "
        f"version {CLOSED_SINCE} of the rules; it takes 1 and {wanted}.{advice}"
    )


def _count(client: Client, role: str, accounts: Collection[bytes]) -> tuple[int, list[bytes]]:
    """Return how many of these accounts take private tasks in a role, and those that could but have not opted in."""
    willing, unwilling = 0, []
    for who in accounts:
        worker, said = client.read(workers.WORKERS, (who, role)), client.read(workers.KNOWLEDGE, (who, role))
        if worker is None or not worker.bond or said is None or said.rules < CLOSED_SINCE:
            continue
        if takes_private(client.read(workers.TERMS, (who, role)), said.rules):
            willing += 1
        else:
            unwilling.append(who)
    return willing, unwilling


def stays_at_home(bundle: Bundle) -> bool:
    """Whether the network sees something else than the samples."""
    from solvent.ml.training import bundle as bundles

    return bool(bundles.stays_at_home(bundle.record.fields))


def describe_readers(chosen: Chosen | None, features: bool = False) -> str:
    """One sentence that says who will be able to read what."""
    what = "what the network sees of the data" if features else "the data"
    if chosen is None:
        return f"Everybody will be able to read {what}, and the trained model."
    of_group = f" of group {chosen.group!r}" if chosen.group else ""
    return (
        f"You and {len(chosen.accounts)} chosen workers{of_group} will be able to read {what} and the trained model; "
        "everybody else sees the architecture, learning rates, seeds and losses and, if there is a dispute, "
        f"{OPENED}."
    )


# --- keys


def keys_folder() -> Path:
    """Where the keys of tasks lie that were submitted from this machine."""
    return tasks_folder().parent / "task-keys"


def keep_keys(task: bytes, keys: Keys) -> None:
    """Write a task's keys where nobody else on this machine can read them."""
    from solvent.ml.training.atomic_files import PRIVATE, write_atomically

    folder = keys_folder()
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(folder / task.hex(), "".join(f"{key.hex()}\n" for key in keys).encode(), PRIVATE)


def kept_keys(task: bytes) -> Keys:
    """The keys of a task that lie on this machine. Raises `NoResult`."""
    try:
        lines = (keys_folder() / task.hex()).read_text(encoding="ascii").split()
        return tuple(map(bytes.fromhex, lines))
    except (FileNotFoundError, ValueError):
        name = task.hex()
        raise NoResult(
            f"task 0x{name} is for chosen workers, and its keys are not in {keys_folder()}: copy them there from a "
            f"backup, or run `solvent task keys 0x{name}` with the secret of its submitter or of one of the workers"
        ) from None


def restore_keys(client: Client, seed: bytes, task: bytes) -> Keys:
    """Get a task's keys back from the chain, and keep them here. Raises `SolventError`."""
    from solvent.ml.privacy.keys import open_keys

    keys = open_keys(_require_readers(client, task), seed)
    keep_keys(task, keys)
    return keys


def find_leavers(client: Client, readers: groups.Readers) -> set[bytes]:
    """The readers of a task who have left its group; none where all have, since a key must be for somebody."""
    group: groups.Group | None = client.read(groups.GROUPS, readers.group) if readers.group else None
    chosen = {one.account for one in readers.keys} - {readers.submitter}
    leavers = chosen - set(group.members if group else ())
    return leavers if leavers < chosen else set()


def change_keys(client: Client, seed: bytes, task: bytes, without: Collection[bytes], line: Line | None = None) -> int:
    """Keep what a task's workers store from now on from some of them, and from all who have left its group; returns
    how many can read it still. Raises `SolventError`."""
    known = [one.account for one in _require_readers(client, task).keys]
    for who in without:
        if who not in known or who == public_key(seed):
            raise WrongRequest(f"{to_ss58(who)} is none of the workers that task 0x{task.hex()} is for")
    for _ in range(TRIES):
        if (left := _add_key(client, line or client, seed, task, without)) is not None:
            return left
        time.sleep(PAUSE_SECONDS)
    raise ChainRefused(f"other keys for task 0x{task.hex()} are on their way, and have reached no block: try again")


def _add_key(client: Client, line: Line, seed: bytes, task: bytes, without: Collection[bytes]) -> int | None:
    """None where another program of the submitter's is giving the task a key at the same time."""
    from solvent.ml.privacy.keys import make_key, open_keys, public_keys, seal_keys

    readers = _require_readers(client, task)
    gone = {*without, *find_leavers(client, readers)}
    left = [one.account for one in readers.keys if one.account not in gone]
    keys = open_keys(readers, seed)
    if len(left) < len(readers.keys):
        keys = (*keys, make_key())
        _keep_more(task, keys)
        changed = groups.ChangeKeys(task, seal_keys(keys, left), public_keys(keys)[-1])
        outcome = send_and_wait(line, seed, "groups", changed)
        if outcome.error is not None and outcome.error.code == groups.KeysOutdated.__name__:
            return None
        if not outcome.ok:
            raise ChainRefused(f"the chain refused other keys: {describe_refusal(outcome)}")
    _keep_more(task, keys)
    return len(left) - 1


def _keep_more(task: bytes, keys: Keys) -> None:
    """Keep keys beside those that lie here: nobody knows yet which of them the chain will take."""
    kept = kept_keys(task) if (keys_folder() / task.hex()).exists() else ()
    keep_keys(task, tuple(dict.fromkeys((*keys, *kept))))


def _require_readers(client: Client, task: bytes) -> groups.Readers:
    found: groups.Readers | None = client.read(groups.READERS, task)
    if found is None:
        raise WrongRequest(f"task 0x{task.hex()} has no keys: everybody can read it")
    return found


def readable_blobs(client: Client, task: bytes) -> PlainBlobs:
    """The blobs of a task as who may read it sees them."""
    from solvent.ml.privacy.blobs import SealedBlobs

    if client.read(groups.READERS, task) is None:
        return client
    keys = kept_keys(task)
    return SealedBlobs(client, lambda: keys)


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
