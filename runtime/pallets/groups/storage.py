"""Storage, events and errors of the groups pallet.

A *group* is a list of accounts under a name, which its owner keeps. It holds no funds except a storage deposit.

Samples, checkpoints and the trained weights of a task with *readers* are encrypted with keys that its submitter has
made. The chain keeps these keys in boxes, one for each reader, which only that account's secret opens.
"""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Hash, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import Map

PALLET = Pallet("groups")

DEPOSIT = TOKEN
"""Deposit for owning a group, and for a pending request to join one."""
MAXIMUM_MEMBERS = 64
"""Members of a group, and accounts that can read a task besides its submitter."""
KEY_BYTES = 32
BOX_BYTES = 48
"""What a box takes besides the keys in it."""
MAXIMUM_KEYS = 8
"""Keys of one task."""
MAXIMUM_BOX = BOX_BYTES + MAXIMUM_KEYS * KEY_BYTES
MAXIMUM_BOXES = 2
"""Boxes of one reader: the first for its own key, and one for its proxy, which is no reader itself."""
START_BLOBS = 3
"""Encrypted blobs of the state that a task starts from: its own, and those that it has in common with other tasks."""
MAXIMUM_NAME = 32
LETTERS = "abcdefghijklmnopqrstuvwxyz0123456789"


def is_name(text: str) -> bool:
    """Return whether a group may be called so. No address is a name."""
    is_short = 0 < len(text) <= MAXIMUM_NAME
    return is_short and text[0] in LETTERS and all(letter in LETTERS + ".-" for letter in text)


class Group(Record):
    """A list of accounts that ``owner`` vouches for."""

    owner: AccountId
    members: tuple[AccountId, ...]


class Request(Record):
    """Storage key of an account's request to join a group."""

    group: str
    account: AccountId


class SealedKeys(Record):
    """The keys of a task, the latest one last, in a box that only the ``account`` can open."""

    account: AccountId
    box: bytes


class Readers(Record):
    """The readers of a private task: the accounts in ``keys``, including its submitter.

    If ``group`` is set, only its current members are drawn. ``start`` lists the encrypted blobs of the start state, if
    any. ``publics`` has the public key for each of the task's keys, newest last; holders keep states encrypted with the
    matching secret (`solvent.runtime.encrypted_tensors`).
    """

    submitter: AccountId
    group: str
    keys: tuple[SealedKeys, ...]
    start: tuple[Item, ...]
    publics: tuple[Hash, ...]


# --- storage

GROUPS: Map[str, Group] = PALLET.map("groups", str, Group)
REQUESTS: Map[Request, int] = PALLET.map("requests", Request, U63)
"""Pending join requests, with the clock height at which each was made."""
READERS: Map[bytes, Readers] = PALLET.map("readers", Hash, Readers)
"""Task -> who can read it, where that is not everybody."""

# --- events


@PALLET.event
class GroupCreated(Record):
    """A group was created."""

    group: str
    owner: AccountId


@PALLET.event
class MembershipAsked(Record):
    """An account asked to join a group."""

    group: str
    account: AccountId


@PALLET.event
class Admitted(Record):
    """An account was added to a group."""

    group: str
    account: AccountId


@PALLET.event
class Removed(Record):
    """A member or a join request was removed from a group."""

    group: str
    account: AccountId


@PALLET.event
class Disbanded(Record):
    """A group was deleted."""

    group: str


@PALLET.event
class ReadersChosen(Record):
    """A private task was submitted, with ``readers`` accounts besides its submitter, all from ``group`` if
    that is set."""

    task: Hash
    group: str
    readers: U63


@PALLET.event
class KeysChanged(Record):
    """A private task's key was rotated. ``readers`` accounts besides its submitter can read what is stored
    from now on."""

    task: Hash
    readers: U63


# --- errors


@PALLET.error
class BadGroupName(DispatchError):
    """A group name has 1 to 32 lowercase ASCII letters, digits, dots and hyphens, and starts with a letter or digit."""


@PALLET.error
class GroupExists(DispatchError):
    """Another group has this name."""


@PALLET.error
class UnknownGroup(DispatchError):
    """The group does not exist."""


@PALLET.error
class GroupFull(DispatchError):
    """The group has reached the maximum number of members."""


@PALLET.error
class AlreadyMember(DispatchError):
    """The account is already a member of the group, or has asked to join."""


@PALLET.error
class NotMember(DispatchError):
    """The account is not a member of the group and has not asked to join."""


@PALLET.error
class NotTheOwner(DispatchError):
    """Only the group's owner may make this call."""


@PALLET.error
class BadReaders(DispatchError):
    """The list of readers is invalid: empty, too long, with a duplicate or a non-member, or with a key box of the wrong
    size."""


@PALLET.error
class KeysOutdated(DispatchError):
    """The task's keys changed in the meantime. Rotate them again from the current ones."""


@PALLET.error
class NotAReader(DispatchError):
    """Only readers of the private task may make this call."""


@PALLET.error
class NotForHolders(DispatchError):
    """A state must be placed with holders encrypted if the task is private, and unencrypted otherwise."""
