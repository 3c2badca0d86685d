"""Private tasks: the allowlist of workers that may read one, and its keys on this machine.

The plain keys are in `keys_folder`, which should be backed up. They are also on chain, encrypted for the submitter and
the workers, so `restore_keys` can recover them. `solvent.ml.submitter.tasks.key_rotation` replaces them.

Whatever decides who gets a key is read with `solvent.reads.proven`, since the node could name itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.extrinsics.sending import Sender
from solvent.keys import account_of
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.ml import training
from solvent.ml.backend.inputs.kept_bundles import tasks_folder
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.matching.worker_snapshot import read_overdue_leases
from solvent.ml.submitter.tasks.group_owners import require_known_owner
from solvent.proxies import get_worker_key
from solvent.reads.proven import measure_clock, read_proven, require_named_network
from solvent.runtime.crypto import KeyFormatError, from_ss58, to_ss58
from solvent.runtime.pallets import caps, groups, workers
from solvent.runtime.pallets.tasks.private import PRIVATE_SINCE
from solvent.runtime.pallets.workers.consent import takes_private
from solvent.text.files import UnreadableFile, read_text_file

if TYPE_CHECKING:
    from solvent.ml.privacy.blobs import PlainBlobs
    from solvent.ml.privacy.keys import Keys
    from solvent.ml.training.bundle import Bundle


OPENED = "up to 4 KiB around each disputed number, which can be a whole sample"
"""What a dispute makes public."""


class Allowlist(NamedTuple):
    """The workers that may read a private task, their group's name if any, and the task's keys once they exist."""

    group: str
    accounts: tuple[bytes, ...]
    keys: tuple[bytes, ...] = ()


def get_group_name(named: Sequence[str]) -> str:
    """Return the group that a request's ``readers`` name; empty if they are addresses."""
    if len(named) == 1 and groups.is_name(named[0]):
        return named[0]
    return ""


def read_group(client: Client, name: str, may_be_old: bool = False) -> groups.Group | None:
    """Return a group, with a proof. One that ``may_be_old`` must not decide who gets a key."""
    group: groups.Group | None = read_proven(client, groups.GROUPS, [name], lambda _: may_be_old)[0]
    return group


def resolve_allowlist(client: Client, named: Sequence[str], submitter: bytes = b"") -> Allowlist | None:
    """Resolve addresses, or one group's name, to an allowlist; None for a public task. Raises `InvalidRequest`."""
    if not named:
        return None
    if submitter:
        require_named_network(client)
    group_name = get_group_name(named)
    if group_name:
        # An estimate has no submitter, and encrypts nothing. `list_remaining_workers` drops former members.
        group = read_group(client, group_name, may_be_old=True) if submitter else client.read(groups.GROUPS, group_name)
        if group is None:
            raise InvalidRequest(f"`readers` is {group_name!r}, and the chain has no group of that name")
        if submitter:
            require_known_owner(client, group_name, group.owner, submitter)
        members = group.members
    else:
        try:
            members = tuple(dict.fromkeys(map(from_ss58, named)))
        except KeyFormatError as error:
            raise InvalidRequest(f"`readers` must be addresses, or the name of one group: {error}") from None
    accounts = tuple(account for account in members if account != submitter)
    if not 0 < len(accounts) <= groups.MAXIMUM_MEMBERS:
        raise InvalidRequest(f"`readers` names {len(accounts)} workers; it must be 1 to {groups.MAXIMUM_MEMBERS}")
    return Allowlist(group_name, accounts)


def prepare_recent_proofs(client: Client, sender: Sender, secret_key: bytes, allowlist: Allowlist) -> None:
    """Measure this machine's clock if the chain, and not only the user's list, decides who gets a task's key."""
    proxies = (get_worker_key(client.read(caps.PROXIES, account) or ()) for account in allowlist.accounts)
    if allowlist.group or any(proxies):
        measure_clock(client, sender, secret_key)


def list_remaining_workers(client: Client, allowlist: Allowlist, submitter: bytes = b"") -> tuple[bytes, ...]:
    """Return the allowlisted workers that are still in their group. Raises `InvalidRequest` if none is."""
    if not allowlist.group:
        return allowlist.accounts
    group = read_group(client, allowlist.group)
    if group is not None and submitter:  # a former member may have taken the name of a deleted group
        require_known_owner(client, allowlist.group, group.owner, submitter)
    members = group.members if group is not None else ()
    remaining = tuple(account for account in allowlist.accounts if account in members)
    if not remaining:
        raise InvalidRequest(f"all allowlisted workers have left group {allowlist.group!r}; nothing was submitted")
    return remaining


def find_proxies(client: Client, accounts: Sequence[bytes]) -> dict[bytes, bytes | None]:
    """Return the readers' proven worker proxies, which get the task's keys too. Raises `UnknownNetwork`."""
    require_named_network(client)
    proxies = read_proven(client, caps.PROXIES, accounts, lambda listed: get_worker_key(listed or ()) is None)
    return {account: get_worker_key(listed or ()) for account, listed in zip(accounts, proxies, strict=True)}


def explain_allowlist_shortage(client: Client, allowlist: Allowlist | None, verifiers_needed: int) -> str:
    """Explain why the allowlisted workers could not take a task; empty if they can, or if the task is public."""
    if allowlist is None:
        return ""
    available = Counter[str]()
    absent = 0
    overdue = read_overdue_leases(client)
    not_opted_in: list[str] = []
    for account, role in product(allowlist.accounts, workers.ROLES):
        worker = client.read(workers.WORKERS, (account, role))
        declared = client.read(workers.KNOWLEDGE, (account, role))
        if worker is None or not worker.bond or declared is None or declared.rules < PRIVATE_SINCE:
            continue
        lease = client.read(workers.LEASES, (account, role))
        if (account, role) in overdue or (lease is not None and lease.has_lapsed):
            absent += 1
        elif takes_private(client.read(workers.TERMS, (account, role)), declared.rules):
            available[role] += 1
        elif to_ss58(account) not in not_opted_in:
            not_opted_in.append(to_ss58(account))

    solvers = available[workers.SOLVER]
    verifiers = available[workers.VERIFIER]
    if solvers and verifiers >= verifiers_needed:
        return ""
    explanation = (
        f"It would wait: the {len(allowlist.accounts)} allowlisted accounts have {solvers} solvers and {verifiers} "
        f"verifiers that support runtime version {PRIVATE_SINCE}; it needs 1 and {verifiers_needed}."
    )
    if absent:
        explanation += f" Absent workers are not counted: {absent}."
    if not_opted_in:
        addresses = ", ".join(not_opted_in)
        explanation += (
            f" These allowlisted accounts have workers that do not accept private tasks: {addresses}. "
            "Ask their operators to restart them with --private-tasks, or allowlist other workers."
        )
    return explanation


def keeps_samples_local(bundle: Bundle) -> bool:
    """Return whether the raw samples stay local, so that the network sees only preprocessed data."""
    return bool(training.bundle.describe_local_layers(bundle.record.fields))


def describe_readers(allowlist: Allowlist | None, features: bool = False) -> str:
    """Describe in one sentence who will be able to read what. With ``features``, the raw samples stay local."""
    data = "what the network sees of the data" if features else "the data"
    if allowlist is None:
        return f"Everybody can read {data}, and the trained model."
    of_group = f" of group {allowlist.group!r}" if allowlist.group else ""
    return (
        f"You and {len(allowlist.accounts)} allowlisted workers{of_group} can read {data} and the trained model; "
        "everybody else sees the architecture, learning rates, seeds, losses, single numbers in the code and, in a "
        f"dispute, {OPENED}."
    )


def keys_folder() -> Path:
    """Return the directory with the keys of tasks that were submitted from this machine."""
    return tasks_folder().parent / "task-keys"


def keep_keys(task_id: bytes, keys: Keys) -> None:
    """Store a task's keys in a file that only this user can read."""
    folder = keys_folder()
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    lines = "".join(f"{key.hex()}\n" for key in keys)
    write_atomically(folder / task_id.hex(), lines.encode(), PRIVATE)


def has_kept_keys(task_id: bytes) -> bool:
    """Return whether this machine has a task's keys. Then the task is private, whatever a node says."""
    return (keys_folder() / task_id.hex()).exists()


def add_kept_keys(task_id: bytes, keys: Keys) -> None:
    """Store keys in addition to the local ones, since it is not yet known which the chain will accept."""
    stored = kept_keys(task_id) if has_kept_keys(task_id) else ()
    keep_keys(task_id, tuple(dict.fromkeys((*keys, *stored))))


def kept_keys(task_id: bytes) -> Keys:
    """Return a task's locally stored keys. Raises `NoResult`."""
    hex_id = task_id.hex()
    try:
        lines = read_text_file(keys_folder() / hex_id).split()
        return tuple(map(bytes.fromhex, lines))
    except (UnreadableFile, ValueError):
        raise NoResult(
            f"task 0x{hex_id} is private, and its keys are not in {keys_folder()}: copy them there from a "
            f"backup, or run `solvent task keys 0x{hex_id}` with the secret of its submitter or of one of the workers"
        ) from None


def restore_keys(client: Client, secret_key: bytes, task_id: bytes) -> Keys:
    """Recover a task's keys from the chain, and store them locally. Raises `SolventError`."""
    from solvent.ml.privacy.keys import open_keys

    readers = require_readers(client, task_id, may_be_old=True)  # nothing is encrypted for them
    keys = open_keys(readers, secret_key)
    # Whoever sees a spec first can take its id. An interrupted submission would then encrypt with that account's keys.
    if readers.submitter != account_of(secret_key) and has_kept_keys(task_id) and keys[0] not in kept_keys(task_id):
        raise NoResult(
            f"task 0x{task_id.hex()} of {to_ss58(readers.submitter)} has other keys than "
            f"{keys_folder() / task_id.hex()}: that account took the id of your task, or the file is damaged"
        )
    if not _has_later_keys(task_id, keys):
        keep_keys(task_id, keys)
    return keys


def _has_later_keys(task_id: bytes, keys: Keys) -> bool:
    """Return whether the stored keys continue these, which may be from a block before the last rotation."""
    try:
        stored = kept_keys(task_id)
    except NoResult:
        return False
    return len(stored) > len(keys) and stored[: len(keys)] == keys


def lacks_newest_key(client: Client, task_id: bytes) -> bool:
    """Return whether a task's key was rotated from another machine. Raises `NoResult` if this one has no key at all."""
    from solvent.ml.privacy.keys import public_keys

    readers: groups.Readers | None = client.read(groups.READERS, task_id)
    return readers is not None and readers.publics[-1] not in public_keys(kept_keys(task_id))


def require_readers(client: Client, task_id: bytes, may_be_old: bool = False) -> groups.Readers:
    """Return a task's readers and their encrypted keys, with a proof. Raises `InvalidRequest` if it is public."""
    readers: groups.Readers | None = read_proven(client, groups.READERS, [task_id], lambda _: may_be_old)[0]
    if readers is None:
        raise InvalidRequest(f"task 0x{task_id.hex()} has no keys: everybody can read it")
    return readers


def require_public(client: Client, task_id: bytes) -> None:
    """Raise `InvalidRequest` unless a public task may start from this task's model."""
    if has_kept_keys(task_id) or client.read(groups.READERS, task_id) is not None:
        raise InvalidRequest(
            f"task 0x{task_id.hex()} is private, and a public task would reveal its model: give `readers`"
        )


def readable_blobs(client: Client, task_id: bytes, blobs: PlainBlobs | None = None) -> PlainBlobs:
    """Return a task's blob store, by default the node's, as its readers see it, decrypted."""
    from solvent.ml.privacy.blobs import SealedBlobs

    store = blobs or client
    if client.read(groups.READERS, task_id) is None:
        return store
    keys = kept_keys(task_id)
    return SealedBlobs(store, lambda: keys)
