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
"""The most members of a group, and the most readers of a task besides its submitter."""
KEY_BYTES = 32
BOX_BYTES = 48
"""The size of a box without the keys in it."""
MAXIMUM_KEYS = 8
"""The most keys of one task. Each rotation adds one."""
MAXIMUM_BOX = BOX_BYTES + MAXIMUM_KEYS * KEY_BYTES
MAXIMUM_BOXES = 2
"""Boxes of one reader: the first for its own key, and one for its proxy, which is no reader itself."""
START_BLOBS = 3
"""Encrypted blobs of the state that a task starts from: its own, and those that it has in common with other tasks."""
MAXIMUM_NAME = 32
LETTERS = "abcdefghijklmnopqrstuvwxyz0123456789"


def is_name(text: str) -> bool:
    """Return whether a text is a valid group name. No address is."""
    is_short = 0 < len(text) <= MAXIMUM_NAME
    return is_short and text[0] in LETTERS and all(letter in LETTERS + ".-" for letter in text)


class Group(Record):
    """A list of accounts that ``owner`` vouches for."""

    owner: AccountId
    """The account that created the group, and decides who is in it."""
    members: tuple[AccountId, ...]
    """The members, at most `MAXIMUM_MEMBERS`."""


class Request(Record):
    """Storage key of an account's request to join a group."""

    group: str
    """The group's name."""
    account: AccountId
    """The account that asks to join."""


class SealedKeys(Record):
    """A task's keys, encrypted for one reader."""

    account: AccountId
    """The reader."""
    box: bytes
    """The keys, newest last, in a box that only the reader or its proxy can open. The chain checks only its length."""


class Readers(Record):
    """The accounts that can read a private task, and its keys."""

    submitter: AccountId
    """The task's submitter, which alone may change the keys."""
    group: str
    """The group whose current members may be drawn; empty if every reader may."""
    keys: tuple[SealedKeys, ...]
    """The task's keys, encrypted for each reader. The accounts in here are the readers."""
    start: tuple[Item, ...]
    """The encrypted blobs of the start state, if there is one."""
    publics: tuple[Hash, ...]
    """The public key for each of the task's keys, newest last. Holders keep states encrypted with the matching secret
    (`solvent.runtime.encrypted_tensors`)."""


# --- storage

GROUPS: Map[str, Group] = PALLET.map("groups", str, Group)
"""Name -> the group."""
REQUESTS: Map[Request, int] = PALLET.map("requests", Request, U63)
"""Pending join requests, with the clock height at which each was made."""
READERS: Map[bytes, Readers] = PALLET.map("readers", Hash, Readers)
"""Private task -> its readers. A public task has no entry."""
SIGNERS: Map[bytes, bytes] = PALLET.map("signers", Hash, AccountId)
"""Task -> the proxy that submitted it, which may release its model. A private task's workers require keys that were
made for that proxy, since it could have copied them from another task of its account. A task from before
`SIGNERS_SINCE` has no entry."""
SIGNERS_SINCE = 8
"""The first runtime version that has `SIGNERS`, and whose workers check them."""

# --- events


@PALLET.event
class GroupCreated(Record):
    """A group was created."""

    group: str
    """The group's name."""
    owner: AccountId
    """The account that created the group, and decides who is in it."""


@PALLET.event
class MembershipAsked(Record):
    """An account asked to join a group."""

    group: str
    """The group's name."""
    account: AccountId
    """The account that asks to join."""


@PALLET.event
class Admitted(Record):
    """An account was added to a group."""

    group: str
    """The group's name."""
    account: AccountId
    """The new member."""


@PALLET.event
class Removed(Record):
    """A member or a join request was removed from a group."""

    group: str
    """The group's name."""
    account: AccountId
    """The account whose membership or request has ended."""


@PALLET.event
class Disbanded(Record):
    """A group was deleted."""

    group: str
    """The group's name."""


@PALLET.event
class ReadersChosen(Record):
    """A private task was submitted. ``readers`` counts the accounts that can read it besides its submitter. If
    ``group`` is set, they are all from that group."""

    task: Hash
    """The task's id."""
    group: str
    """The name of the task's group; empty for none."""
    readers: U63
    """The number of readers besides the submitter."""


@PALLET.event
class KeysChanged(Record):
    """A private task's key was rotated. ``readers`` counts the accounts, besides its submitter, that can read what is
    stored from now on."""

    task: Hash
    """The task's id."""
    readers: U63
    """The number of readers besides the submitter."""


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
