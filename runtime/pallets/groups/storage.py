"""What the chain keeps of groups, and of tasks that only chosen accounts can read.

A *group* is a list of accounts under a name, which its owner keeps. It says whom the owner vouches for, and nothing
else: there is no money in it but the deposit for the room that it takes.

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
"""Held of who owns a group, and of who asks to join one, until that ends."""
MAXIMUM_MEMBERS = 64
"""Members of a group, and accounts that can read a task besides its submitter."""
KEY_BYTES = 32
BOX_BYTES = 48
"""What a box takes besides the keys in it."""
MAXIMUM_KEYS = 8
"""Keys of one task."""
MAXIMUM_BOX = BOX_BYTES + MAXIMUM_KEYS * KEY_BYTES
START_BLOBS = 3
"""Encrypted blobs of the state that a task starts from: its own, and those that it has in common with other tasks."""
MAXIMUM_NAME = 32
LETTERS = "abcdefghijklmnopqrstuvwxyz0123456789"


def is_name(text: str) -> bool:
    """Whether a group may be called so. No address is a name."""
    is_short = 0 < len(text) <= MAXIMUM_NAME
    return is_short and text[0] in LETTERS and all(letter in LETTERS + ".-" for letter in text)


class Group(Record):
    """A list of accounts that ``owner`` vouches for."""

    owner: AccountId
    members: tuple[AccountId, ...]


class Request(Record):
    """Where somebody asks to join which group."""

    group: str
    account: AccountId


class SealedKeys(Record):
    """The keys of a task, the latest one last, in a box that only the ``account`` can open."""

    account: AccountId
    box: bytes


class Readers(Record):
    """Who can read a task: those with ``keys``, its submitter among them. Where they come from a ``group``, only those
    who still belong to it are drawn. ``start`` has the encrypted blobs of the state that the task starts from, if it
    has one. ``publics`` has one for each key that the task was given, the latest last: who has that key has the secret
    by which states are sealed that holders keep (`solvent.runtime.sealed_tensors`)."""

    submitter: AccountId
    group: str
    keys: tuple[SealedKeys, ...]
    start: tuple[Item, ...]
    publics: tuple[Hash, ...]


# --- storage

GROUPS: Map[str, Group] = PALLET.map("groups", str, Group)
REQUESTS: Map[Request, int] = PALLET.map("requests", Request, U63)
"""Who asks to join which group, since which height of the clock."""
READERS: Map[bytes, Readers] = PALLET.map("readers", Hash, Readers)
"""Task -> who can read it, where that is not everybody."""

# --- events


@PALLET.event
class GroupCreated(Record):
    """There is a group of that name."""

    group: str
    owner: AccountId


@PALLET.event
class MembershipAsked(Record):
    """Somebody asks to join a group."""

    group: str
    account: AccountId


@PALLET.event
class Admitted(Record):
    """The account belongs to the group."""

    group: str
    account: AccountId


@PALLET.event
class Removed(Record):
    """The account does not belong to the group any more, or does not ask to."""

    group: str
    account: AccountId


@PALLET.event
class Disbanded(Record):
    """There is no group of that name any more."""

    group: str


@PALLET.event
class ReadersChosen(Record):
    """Only so many accounts besides its submitter can read this task; they are of a ``group``, if that is named."""

    task: Hash
    group: str
    readers: U63


@PALLET.event
class KeysChanged(Record):
    """What the task's workers store from now on, only so many accounts besides its submitter can read."""

    task: Hash
    readers: U63


# --- errors


@PALLET.error
class BadGroupName(DispatchError):
    """A group's name has 1 to 32 small letters of ASCII, digits, dots and hyphens, and does not begin with the last."""


@PALLET.error
class GroupExists(DispatchError):
    """Another group has this name."""


@PALLET.error
class UnknownGroup(DispatchError):
    """There is no group of this name."""


@PALLET.error
class GroupFull(DispatchError):
    """The group has as many members as a task can have readers."""


@PALLET.error
class AlreadyMember(DispatchError):
    """The account belongs to the group, or has asked to."""


@PALLET.error
class NotMember(DispatchError):
    """The account neither belongs to the group nor asks to."""


@PALLET.error
class NotTheOwner(DispatchError):
    """Only the group's owner may do this."""


@PALLET.error
class BadReaders(DispatchError):
    """The list of readers is empty or too long, names somebody twice or somebody outside the group, or a box has
    another size than keys take."""


@PALLET.error
class KeysOutdated(DispatchError):
    """Another change of the task's keys came first: with these boxes, no worker would have all of them."""


@PALLET.error
class NotAReader(DispatchError):
    """Only those who can read the task may do this."""


@PALLET.error
class NotForHolders(DispatchError):
    """Holders get a state sealed if not everybody may read it, and else as it is."""
