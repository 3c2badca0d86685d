"""Private tasks: their allowlist, their keys, and key rotation when a worker leaves the task's group.

The plain keys are in `keys_folder`, which should be backed up. They are also on chain, encrypted for the submitter and
the workers, so `restore_keys` can recover them. Rotations are logged to ``solvent.keys``.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.extrinsics.sending import Line, describe_refusal, send_and_wait
from solvent.keys import account_of
from solvent.ml import training
from solvent.ml.submitter.engine.retry import is_transient
from solvent.ml.submitter.errors import ChainRefused, InvalidRequest, NoResult
from solvent.ml.submitter.inputs.task_files import tasks_folder
from solvent.ml.training.atomic_files import PRIVATE, write_atomically
from solvent.proxies import find_worker_key
from solvent.runtime.crypto import KeyFormatError, from_ss58, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import caps, groups, system, tasks, workers
from solvent.runtime.pallets.tasks.closed import CLOSED_SINCE
from solvent.runtime.pallets.workers.consent import takes_private
from solvent.terminal import get_logger
from solvent.text_files import UnreadableFile, read_text_file

if TYPE_CHECKING:
    from solvent.ml.privacy.blobs import PlainBlobs
    from solvent.ml.privacy.keys import Keys
    from solvent.ml.training.bundle import Bundle

OPENED = "up to 4 KiB around each disputed number, which can be a whole sample"
TRIES, PAUSE_SECONDS = 60, 0.5
"""How long a change of keys waits for another one."""


class Chosen(NamedTuple):
    """A private task's allowlist, the group that it came from if any, and the task's keys once they exist."""

    group: str
    accounts: tuple[bytes, ...]
    keys: tuple[bytes, ...] = ()


def find_chosen(client: Client, named: Sequence[str], submitter: bytes = b"") -> Chosen | None:
    """Resolve addresses, or one group's name, to an allowlist; None for a public task. Raises `InvalidRequest`."""
    if not named:
        return None
    if client.read(system.RUNTIME_VERSION) < CLOSED_SINCE:
        raise InvalidRequest(f"`readers` needs runtime version {CLOSED_SINCE}; this network runs an older one")
    if len(named) == 1 and groups.is_name(named[0]):
        group = client.read(groups.GROUPS, named[0])
        if group is None:
            raise InvalidRequest(f"`readers` is {named[0]!r}, and the chain has no group of that name")
        found, name = group.members, named[0]
    else:
        try:
            found, name = tuple(dict.fromkeys(map(from_ss58, named))), ""
        except KeyFormatError as error:
            raise InvalidRequest(f"`readers` must be addresses, or the name of one group: {error}") from None
    accounts = tuple(one for one in found if one != submitter)
    if not 0 < len(accounts) <= groups.MAXIMUM_MEMBERS:
        raise InvalidRequest(f"`readers` names {len(accounts)} workers; it must be 1 to {groups.MAXIMUM_MEMBERS}")
    return Chosen(name, accounts)


def who_stayed(client: Client, chosen: Chosen) -> tuple[bytes, ...]:
    """Return the allowlisted workers that are still in their group. Raises `InvalidRequest` if none is."""
    if not chosen.group:
        return chosen.accounts
    group: groups.Group | None = client.read(groups.GROUPS, chosen.group)
    stayed = tuple(who for who in chosen.accounts if group is not None and who in group.members)
    if not stayed:
        raise InvalidRequest(f"all allowlisted workers have left group {chosen.group!r}; nothing was submitted")
    return stayed


def find_proxies(client: Client, accounts: Sequence[bytes]) -> dict[bytes, bytes | None]:
    """Return each reader's worker proxy, which gets the task's keys too, or None."""
    return {account: find_worker_key(client, account) for account in accounts}


def find_lacking(client: Client, chosen: Chosen | None, wanted: int) -> str:
    """Explain why no allowlisted worker could take a task that ``wanted`` verifiers audit; empty if some can."""
    if chosen is None:
        return ""
    able, unwilling = dict.fromkeys(workers.ROLES, 0), dict[str, None]()
    for who, role in product(chosen.accounts, workers.ROLES):
        worker, declared = client.read(workers.WORKERS, (who, role)), client.read(workers.KNOWLEDGE, (who, role))
        if worker is not None and worker.bond and declared is not None and declared.rules >= CLOSED_SINCE:
            able[role] += (opted_in := takes_private(client.read(workers.TERMS, (who, role)), declared.rules))
            unwilling |= {} if opted_in else {to_ss58(who): None}
    solvers, verifiers = able[workers.SOLVER], able[workers.VERIFIER]
    if solvers and verifiers >= wanted:
        return ""
    advice = f" Not opted in to private tasks: {', '.join(unwilling)}; ask them to run with --private-tasks."
    return (
        f"It would wait: the {len(chosen.accounts)} allowlisted accounts have {solvers} solvers and {verifiers} "
        f"verifiers that support runtime version {CLOSED_SINCE}; it needs 1 and {wanted}.{advice if unwilling else ''}"
    )


def stays_at_home(bundle: Bundle) -> bool:
    """Return whether the raw samples stay local, so that the network sees only preprocessed data."""
    return bool(training.bundle.stays_at_home(bundle.record.fields))


def describe_readers(chosen: Chosen | None, features: bool = False) -> str:
    """Describe in one sentence who will be able to read what."""
    what = "what the network sees of the data" if features else "the data"
    if chosen is None:
        return f"Everybody can read {what}, and the trained model."
    of_group = f" of group {chosen.group!r}" if chosen.group else ""
    return (
        f"You and {len(chosen.accounts)} allowlisted workers{of_group} can read {what} and the trained model; "
        f"everybody else sees the architecture, learning rates, seeds and losses and, in a dispute, {OPENED}."
    )


def keys_folder() -> Path:
    """Return the directory with the keys of tasks that were submitted from this machine."""
    return tasks_folder().parent / "task-keys"


def keep_keys(task: bytes, keys: Keys) -> None:
    """Store a task's keys in a file that only this user can read."""
    folder = keys_folder()
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(folder / task.hex(), "".join(f"{key.hex()}\n" for key in keys).encode(), PRIVATE)


def kept_keys(task: bytes) -> Keys:
    """Return a task's locally stored keys. Raises `NoResult`."""
    try:
        lines = read_text_file(keys_folder() / task.hex()).split()
        return tuple(map(bytes.fromhex, lines))
    except (UnreadableFile, ValueError):
        name = task.hex()
        raise NoResult(
            f"task 0x{name} is private, and its keys are not in {keys_folder()}: copy them there from a "
            f"backup, or run `solvent task keys 0x{name}` with the secret of its submitter or of one of the workers"
        ) from None


def restore_keys(client: Client, seed: bytes, task: bytes) -> Keys:
    """Recover a task's keys from the chain, and store them locally. Raises `SolventError`."""
    from solvent.ml.privacy.keys import open_keys

    keys = open_keys(_require_readers(client, task), seed)
    keep_keys(task, keys)
    return keys


def find_leavers(client: Client, readers: groups.Readers) -> set[bytes]:
    """Return a task's readers that have left its group; none if all have, since a key needs a reader."""
    group: groups.Group | None = client.read(groups.GROUPS, readers.group) if readers.group else None
    chosen = {one.account for one in readers.keys} - {readers.submitter}
    leavers = chosen - set(group.members if group else ())
    return leavers if leavers < chosen else set()


def change_keys(client: Client, seed: bytes, task: bytes, without: Collection[bytes], line: Line | None = None) -> int:
    """Rotate a task's key without some workers and those that left its group; return how many readers remain."""
    known = [one.account for one in _require_readers(client, task).keys]
    for who in without:
        if who not in known or who == account_of(seed):
            raise InvalidRequest(f"{to_ss58(who)} is not on the allowlist of task 0x{task.hex()}")
    for _ in range(TRIES):
        if (left := _add_key(client, line or client, seed, task, without)) is not None:
            return left
        time.sleep(PAUSE_SECONDS)
    raise ChainRefused(f"another key rotation of task 0x{task.hex()} is still in the mempool: try again")


def _add_key(client: Client, line: Line, seed: bytes, task: bytes, without: Collection[bytes]) -> int | None:
    """Add a key to a task; return None if another process of the submitter is adding one at the same time."""
    from solvent.ml.privacy.keys import make_key, open_keys, public_keys, seal_keys

    readers = _require_readers(client, task)
    gone = {*without, *find_leavers(client, readers)}
    everybody = dict.fromkeys(one.account for one in readers.keys)
    left = [account for account in everybody if account not in gone]
    keys = open_keys(readers, seed)
    if len(left) < len(everybody):
        keys = (*keys, make_key())
        _keep_more(task, keys)
        signer = client.read(caps.BUDGETS, (readers.submitter, tasks.escrow_reason(task)))
        boxes = seal_keys(keys, left, find_proxies(client, left) | {readers.submitter: signer})
        changed = groups.ChangeKeys(task, boxes, public_keys(keys)[-1])
        outcome = send_and_wait(line, seed, "groups", changed)
        if outcome.error is not None and outcome.error.code == groups.KeysOutdated.__name__:
            return None
        if not outcome.ok:
            raise ChainRefused(f"the chain refused the key rotation: {describe_refusal(outcome)}")
    _keep_more(task, keys)
    return len(left) - 1


def _keep_more(task: bytes, keys: Keys) -> None:
    """Store keys in addition to the local ones, since it is not yet known which the chain will accept."""
    kept = kept_keys(task) if (keys_folder() / task.hex()).exists() else ()
    keep_keys(task, tuple(dict.fromkeys((*keys, *kept))))


def _require_readers(client: Client, task: bytes) -> groups.Readers:
    found: groups.Readers | None = client.read(groups.READERS, task)
    if found is None:
        raise InvalidRequest(f"task 0x{task.hex()} has no keys: everybody can read it")
    return found


def readable_blobs(client: Client, task: bytes, blobs: PlainBlobs | None = None) -> PlainBlobs:
    """Return a task's blob store, by default the node's, as its readers see it, decrypted."""
    from solvent.ml.privacy.blobs import SealedBlobs

    if client.read(groups.READERS, task) is None:
        return blobs or client
    keys = kept_keys(task)
    return SealedBlobs(blobs or client, lambda: keys)


logger = get_logger("solvent.keys")


def find_exposed(client: Client, group: str, submitter: bytes) -> Iterator[tuple[bytes, set[bytes]]]:
    """Return a submitter's open tasks for a group that some but not all readers have left, with those readers."""
    for name, readers in client.items(groups.READERS):
        if (readers.group, readers.submitter) == (group, submitter) and (leavers := find_leavers(client, readers)):
            task = client.read(tasks.TASKS, name)
            if task is not None and task.status not in tasks.OVER:
                yield name, leavers


def is_audited_by(client: Client, task: bytes, leavers: Collection[bytes]) -> bool:
    """Return whether one of these workers audits a task. It keeps its keys until the audit ends, or it would lose its
    stake; the audited states are already stored."""
    locks = (client.read(workers.LOCKS, (who, task)) for who in leavers)
    return any(lock is not None and lock.role == workers.VERIFIER for lock in locks)


class KeyWatch:
    """Rotates the keys of an account's tasks when members leave ``group``; without ``seed``, only warns. Mutable."""

    def __init__(
        self, client: Client, group: str, submitter: bytes, seed: bytes = b"", line: Line | None = None
    ) -> None:
        self._client, self._group, self._submitter, self._seed = client, group, submitter, seed
        self._line = line
        self._members: tuple[bytes, ...] = ()
        self._due: dict[bytes, set[bytes]] = {}

    @classmethod
    def of_readers(cls, client: Client, seed: bytes, named: Sequence[str], line: Line | None = None) -> KeyWatch:
        """Return the watch for tasks whose request has these ``readers``."""
        group = named[0] if len(named) == 1 and groups.is_name(named[0]) else ""
        return cls(client, group, account_of(seed), seed, line)

    @classmethod
    def of_task(cls, client: Client, task: bytes, seed: bytes = b"") -> KeyWatch:
        """Return the watch for a task on chain and its group. A ``seed`` other than the submitter's is ignored."""
        readers: groups.Readers | None = client.read(groups.READERS, task)
        if readers is None:
            return cls(client, "", b"")
        is_submitter = bool(seed) and account_of(seed) == readers.submitter
        return cls(client, readers.group, readers.submitter, seed if is_submitter else b"")

    def look(self) -> None:
        """Rotate the keys of tasks that a former member can read, as soon as no former member audits them."""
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
            logger.warning("%s: rotated the key of task 0x%s.", gone, task.hex())
