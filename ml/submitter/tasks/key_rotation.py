"""Rotating the key of a private task: when a worker leaves its group, or when an older release left it untagged.

Rotations are logged to ``solvent.keys``.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence

from solvent.client import Client
from solvent.extrinsics.sending import Sender, describe_refusal, send_and_wait
from solvent.keys import account_of
from solvent.ml import training
from solvent.ml.submitter.errors import ChainRefused, InvalidRequest
from solvent.ml.submitter.retry import is_transient
from solvent.ml.submitter.tasks.private_tasks import (
    add_kept_keys,
    find_proxies,
    get_group_name,
    read_group,
    require_readers,
)
from solvent.reads.proven import measure_clock, read_proven, require_proven
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import caps, groups, proofs, tasks, workers
from solvent.runtime.pallets.groups.storage import MAXIMUM_KEYS
from solvent.runtime.pallets.proofs.storage import REPLACED
from solvent.text.terminal import get_logger

TRIES = 60
"""How often a rotation is tried while another one is in the mempool."""
PAUSE_SECONDS = 0.5
"""The pause between two such tries."""

logger = get_logger("solvent.keys")


def find_leavers(client: Client, readers: groups.Readers) -> set[bytes]:
    """Return a task's readers that have left its group; none if all have, since a key needs a reader."""
    return _compute_leavers(read_group(client, readers.group) if readers.group else None, readers)


def _compute_leavers(group: groups.Group | None, readers: groups.Readers) -> set[bytes]:
    members = set(group.members) if group else set()
    allowlisted = {key.account for key in readers.keys} - {readers.submitter}
    leavers = allowlisted - members
    return set() if leavers == allowlisted else leavers


def change_keys(
    client: Client, secret_key: bytes, task_id: bytes, without: Collection[bytes], sender: Sender | None = None
) -> int:
    """Rotate a task's key without some workers and those that left its group; return how many workers remain."""
    measure_clock(client, sender or client, secret_key)
    readers = _require_own_readers(client, account_of(secret_key), task_id)
    accounts = [key.account for key in readers.keys]
    for account in without:
        if account not in accounts or account == account_of(secret_key):
            raise InvalidRequest(f"{to_ss58(account)} is not on the allowlist of task 0x{task_id.hex()}")
    return _rotate(client, sender or client, secret_key, task_id, {*without, *find_leavers(client, readers)})


def _require_own_readers(client: Client, account: bytes, task_id: bytes) -> groups.Readers:
    """Return the readers of an account's task. Another's task may have copied its boxes, and list any readers."""
    readers = require_readers(client, task_id)
    if readers.submitter != account:
        raise ChainRefused(
            f"only its submitter {to_ss58(readers.submitter)} can rotate the key of task 0x{task_id.hex()}"
        )
    return readers


def rescue_task(client: Client, secret_key: bytes, task_id: bytes, sender: Sender | None = None) -> None:
    """Add a tagged key to this account's open task if it has none, since workers would decline it. Logs a failure."""
    readers: groups.Readers | None = client.read(groups.READERS, task_id)
    if readers is None or not _lacks_tag(client, task_id, readers, secret_key) or not _is_open(client, task_id):
        return
    problem = f"Private task 0x{task_id.hex()} has a key that is not tagged for it, which workers decline"
    try:
        measure_clock(client, sender or client, secret_key)
        leavers = {leaver for leaver in find_leavers(client, readers) if not is_audited_by(client, task_id, [leaver])}
        _rotate(client, sender or client, secret_key, task_id, leavers)
    except SolventError as error:  # workers that have accepted the task still finish it
        if is_transient(error):
            raise
        logger.warning("%s. It could not be rotated: %s", problem, error)
    else:
        logger.warning("%s: rotated it.%s", problem, _advise_on_declined(client, task_id))


def _lacks_tag(client: Client, task_id: bytes, readers: groups.Readers, secret_key: bytes) -> bool:
    """Return whether a task is this account's, and has keys that this secret can read and must tag."""
    from solvent.ml.privacy.keys import are_tagged_for, open_keys, read_owner

    if readers.submitter != account_of(secret_key):
        return False
    try:
        keys = open_keys(readers, secret_key)
    except training.tensors.ArtifactError:  # a proxy reads only the tasks that it has submitted
        return False
    owner = read_owner(client, task_id, readers)
    return not are_tagged_for(keys, owner) and _may_tag(secret_key, owner)


def _may_tag(secret_key: bytes, owner: bytes) -> bool:
    """Return whether a secret may vouch for the keys of an owner's task.

    The account may not for its proxy's task. Its box could be a copy, and a rotation would give the proxy those keys.
    """
    account = account_of(secret_key)
    return owner in (account, account + public_key(secret_key))


def _advise_on_declined(client: Client, task_id: bytes) -> str:
    """Say what to do if the rotation came too late for some workers; empty if it did not."""
    task: tasks.Task = client.read(tasks.TASKS, task_id)
    board: proofs.Board | None = client.read(proofs.AUDITS, task_id)
    if not task.solver and (task.excluded or task.reviewers):
        advice = f"run `solvent task cancel 0x{task_id.hex()}`, and submit it again"
    elif board is not None and any(audit.status == REPLACED for audit in board.audits):
        advice = f"the proof may lack a verifier: check it with `solvent task verify 0x{task_id.hex()}`"
    else:
        return ""
    return f" Workers that have declined it are not drawn again. If its allowlist has no others, {advice}."


def _rotate(client: Client, sender: Sender, secret_key: bytes, task_id: bytes, without: Collection[bytes]) -> int:
    """Give a task a tagged key that some readers lack, unless it has one; return how many workers remain."""
    for _ in range(TRIES):
        worker_count = _try_rotation(client, sender, secret_key, task_id, without)
        if worker_count is not None:
            return worker_count
        time.sleep(PAUSE_SECONDS)
    raise ChainRefused(f"another key rotation of task 0x{task_id.hex()} is still in the mempool: try again")


def _try_rotation(
    client: Client, sender: Sender, secret_key: bytes, task_id: bytes, without: Collection[bytes]
) -> int | None:
    """Add a key to a task, and return how many workers get it; None if another process is adding one right now."""
    from solvent.ml.privacy.keys import (
        are_tagged_for,
        make_key,
        open_keys,
        public_keys,
        read_owner,
        require_owner,
        seal_keys,
        tag_key,
    )

    readers = _require_own_readers(client, account_of(secret_key), task_id)
    owner = read_owner(client, task_id, readers)
    require_owner(client, task_id, owner, readers.publics)
    accounts = dict.fromkeys(key.account for key in readers.keys)
    remaining = [account for account in accounts if account not in without]
    keys = open_keys(readers, secret_key)
    if not are_tagged_for(keys, owner) and not _may_tag(secret_key, owner):
        raise ChainRefused(
            f"the keys of task 0x{task_id.hex()} were not made for the proxy that submitted it, so it may have copied "
            "them from another of your tasks; rotate them with that proxy's key, or cancel the task"
        )
    if len(remaining) < len(accounts) or not are_tagged_for(keys, owner):
        if len(keys) >= MAXIMUM_KEYS:  # the chain would only complain of the boxes' size
            raise ChainRefused(f"the task has reached the limit of {MAXIMUM_KEYS} keys")
        [submitter_proxy] = read_proven(client, caps.BUDGETS, [(readers.submitter, tasks.escrow_reason(task_id))])
        proxies = find_proxies(client, remaining) | {readers.submitter: submitter_proxy}
        keys = (*keys, tag_key(make_key(), owner))
        add_kept_keys(task_id, keys)  # before it is sent, so that it is here after a crash
        call = groups.ChangeKeys(task_id, seal_keys(keys, remaining, proxies), public_keys(keys)[-1])
        outcome = send_and_wait(sender, secret_key, "groups", call)
        if outcome.error is not None and outcome.error.code == groups.KeysOutdated.__name__:
            return None
        if not outcome.ok:
            raise ChainRefused(f"the chain refused the key rotation: {describe_refusal(outcome)}")
        # The node could drop the call, report success, and leave the removed workers their access.
        require_proven(client, groups.READERS, task_id, lambda rotated: call.public in rotated.publics)
    add_kept_keys(task_id, keys)
    return len(remaining) - 1  # one is the submitter


def find_exposed(client: Client, group: str, submitter: bytes) -> Iterator[tuple[bytes, set[bytes]]]:
    """Yield a submitter's open tasks for a group that some but not all readers have left, with those readers."""
    record = read_group(client, group, may_be_old=True)  # a rotation reads it again
    for task_id, readers in client.items(groups.READERS):
        if readers.group != group or readers.submitter != submitter:
            continue
        leavers = _compute_leavers(record, readers)
        if leavers and _is_open(client, task_id):
            yield task_id, leavers


def find_without_workers(client: Client, group: str, submitter: bytes) -> Iterator[bytes]:
    """Yield a submitter's open tasks for a group that all their workers have left. These keep their keys."""
    record: groups.Group | None = client.read(groups.GROUPS, group)
    members = record.members if record else ()
    for task_id, readers in client.items(groups.READERS):
        if readers.group != group or readers.submitter != submitter:
            continue
        allowlisted = {key.account for key in readers.keys} - {submitter}
        if allowlisted and allowlisted.isdisjoint(members) and _is_open(client, task_id):
            yield task_id


def _is_open(client: Client, task_id: bytes) -> bool:
    task = client.read(tasks.TASKS, task_id)
    return task is not None and task.status not in tasks.OVER


def is_audited_by(client: Client, task_id: bytes, leavers: Collection[bytes]) -> bool:
    """Return whether one of these workers audits a task.

    A rotation should wait for such a worker. Left out of it, the worker could neither demand a state nor decrypt one
    under the new key, and so might miss its verdict and lose its fee. Its stake is not at risk from that: the chain
    waives fines after a rotation, and the worker keeps the old keys to defend what it has already claimed.
    """
    locks = (client.read(workers.LOCKS, (account, task_id)) for account in leavers)
    return any(lock is not None and lock.role == workers.VERIFIER for lock in locks)


class KeyWatch:
    """Rotates an account's task keys when members leave ``group``; without ``secret_key``, only warns. Mutable.

    With ``rescues``, its first poll also tags the keys of all the account's open tasks (`rescue_task`).
    """

    def __init__(
        self,
        client: Client,
        group: str,
        submitter: bytes,
        secret_key: bytes = b"",
        sender: Sender | None = None,
        rescues: bool = False,
    ) -> None:
        self._client = client
        self._group = group
        self._submitter = submitter
        self._secret_key = secret_key
        self._sender = sender
        self._is_rescue_due = rescues
        self._members: tuple[bytes, ...] = ()
        self._exposed: dict[bytes, set[bytes]] = {}
        """Task id -> the former members that can still read the task."""

    @classmethod
    def of_readers(
        cls, client: Client, secret_key: bytes, named: Sequence[str], sender: Sender | None = None
    ) -> KeyWatch:
        """Return the watch for tasks whose request has these ``readers``."""
        return cls(client, get_group_name(named), account_of(secret_key), secret_key, sender, rescues=bool(named))

    @classmethod
    def of_task(cls, client: Client, task_id: bytes, secret_key: bytes = b"") -> KeyWatch:
        """Return the watch for a task and its group. A ``secret_key`` other than the submitter's is ignored."""
        readers: groups.Readers | None = client.read(groups.READERS, task_id)
        if readers is None:  # a public task, so there is nothing to watch
            return cls(client, group="", submitter=b"")
        is_submitter = bool(secret_key) and account_of(secret_key) == readers.submitter
        return cls(client, readers.group, readers.submitter, secret_key if is_submitter else b"", rescues=is_submitter)

    def rotate_exposed(self) -> None:
        """Rotate the keys of tasks that a former member can read, as soon as no former member audits them."""
        group = self._client.read(groups.GROUPS, self._group) if self._group else None
        if group is not None and group.members != self._members:
            self._exposed = dict(find_exposed(self._client, self._group, self._submitter))
            self._members = group.members
        for task_id, leavers in list(self._exposed.items()):
            if not is_audited_by(self._client, task_id, leavers):
                self._rotate_or_warn(task_id, leavers)
                del self._exposed[task_id]
        if self._is_rescue_due:
            self._rescue_all()
            self._is_rescue_due = False

    def _rescue_all(self) -> None:
        private_tasks = self._client.items(groups.READERS)
        untagged = [
            task_id
            for task_id, readers in private_tasks
            if _lacks_tag(self._client, task_id, readers, self._secret_key)
        ]
        for task_id in untagged:
            rescue_task(self._client, self._secret_key, task_id, self._sender)

    def _rotate_or_warn(self, task_id: bytes, leavers: set[bytes]) -> None:
        if not _is_open(self._client, task_id):
            return
        addresses = ", ".join(sorted(map(to_ss58, leavers)))
        departure = f"{addresses} left group {self._group!r}"
        exposure = f"{departure}, and can read what task 0x{task_id.hex()} stores"
        if not self._secret_key:
            logger.warning("%s, until its submitter runs `solvent group rekey %s`.", exposure, self._group)
            return
        try:
            change_keys(self._client, self._secret_key, task_id, (), self._sender)
        except SolventError as error:  # no reason to stop following a training that is paid for
            if is_transient(error):
                raise
            logger.warning("%s: %s", exposure, error)
        else:
            logger.warning("%s: rotated the key of task 0x%s.", departure, task_id.hex())
