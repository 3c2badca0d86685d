"""Readers of private tasks: who may be drawn for one, challenge it or continue it.

A private task's workers are on an allowlist, and nobody else can check their claims. So it neither pays into the
jackpot pool nor draws from it; otherwise colluding workers could collect jackpots for each other's forced errors.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from solvent.runtime.codec import AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import treasury
from solvent.runtime.pallets.groups.members import require_group
from solvent.runtime.pallets.groups.storage import (
    BOX_BYTES,
    GROUPS,
    KEY_BYTES,
    MAXIMUM_BOX,
    MAXIMUM_BOXES,
    MAXIMUM_KEYS,
    MAXIMUM_MEMBERS,
    PALLET,
    READERS,
    START_BLOBS,
    BadReaders,
    KeysChanged,
    KeysOutdated,
    NotAReader,
    NotForHolders,
    Readers,
    ReadersChosen,
    SealedKeys,
)
from solvent.runtime.pallets.workers import Ask
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class ChangeKeys(Record):
    """Add a new key to a private task, and send all its keys to the remaining readers. ``public`` is the new public
    key."""

    task: Hash
    """The task's id."""
    keys: tuple[SealedKeys, ...]
    """All of the task's keys and the new one, encrypted for each remaining reader."""
    public: Hash
    """The public key that belongs to the new key."""


def weigh_keys(keys: Sequence[SealedKeys]) -> int:
    """Return the weight of storing these encrypted keys, in nanoseconds."""
    return CALLS["groups.key"] * len(keys)


def _weigh_change(args: ChangeKeys) -> int:
    return CALLS["groups.change_keys"] + weigh_keys(args.keys)


@PALLET.call(weight=_weigh_change)
def change_keys(ctx: Context, origin: AccountId, args: ChangeKeys) -> None:
    """Rotate a private task's key, so that removed readers cannot read what its workers store from now on.

    Readers cannot be added, because workers rely on knowing who may audit them.
    """
    readers = READERS.get(ctx.state, args.task)
    if readers is None or readers.submitter != origin:
        raise NotAReader(f"task {args.task.hex()} is not a private task of this account")
    others = _check_keys(origin, args.keys)
    current = frozenset(sealed.account for sealed in readers.keys)
    for who in others:
        if who not in current:
            raise BadReaders(f"{who.hex()} is not a reader of the task; submit a new task to add readers")
    if len(readers.publics) == MAXIMUM_KEYS:
        raise BadReaders(f"the task has reached the limit of {MAXIMUM_KEYS} keys")
    if any(len(sealed.box) != BOX_BYTES + (len(readers.publics) + 1) * KEY_BYTES for sealed in args.keys):
        raise KeysOutdated(
            f"the task now has {len(readers.publics)} keys; every box must hold all of them and one new key"
        )
    READERS.put(ctx.state, args.task, replace(readers, keys=args.keys, publics=(*readers.publics, args.public)))
    ctx.deposit(KeysChanged(task=args.task, readers=len(others)))


def enter_readers(ctx: Context, task: bytes, readers: Readers) -> None:
    """Register the readers of a new private task. Raises `BadReaders` or `UnknownGroup`."""
    others = _check_keys(readers.submitter, readers.keys)
    if len(readers.start) > START_BLOBS:
        raise BadReaders(f"the start state has {len(readers.start)} blobs; at most {START_BLOBS} are allowed")
    if readers.group:
        members = frozenset(require_group(ctx.state, readers.group).members)
        for who in others:
            if who not in members:
                raise BadReaders(f"{who.hex()} is not a member of group {readers.group!r}")
    READERS.put(ctx.state, task, readers)
    ctx.deposit(ReadersChosen(task=task, group=readers.group, readers=len(others)))


def _check_keys(submitter: bytes, keys: Sequence[SealedKeys]) -> list[bytes]:
    """Check the keys, and return the readers other than the submitter."""
    boxes = Counter(entry.account for entry in keys)
    others = [account for account in boxes if account != submitter]
    if not 0 < len(others) <= MAXIMUM_MEMBERS or max(boxes.values()) > MAXIMUM_BOXES:
        raise BadReaders(
            f"{len(others)} readers besides the submitter; list 1 to {MAXIMUM_MEMBERS} accounts, each with one box "
            "and at most one more for its proxy"
        )
    for entry in keys:
        if not BOX_BYTES < len(entry.box) <= MAXIMUM_BOX or (len(entry.box) - BOX_BYTES) % KEY_BYTES:
            raise BadReaders(f"a box has {len(entry.box)} bytes; expected {BOX_BYTES} plus {KEY_BYTES} per key")
    return others


def is_private(state: State, task: bytes) -> bool:
    """Return whether a task is private."""
    return READERS.contains(state, task)


def _find(ctx: Context, task_id: bytes) -> Readers | None:
    """Return a private task's readers, or None. Consumes the weight of scanning them, which callers do not count."""
    readers = READERS.get(ctx.state, task_id)
    if readers is not None:
        ctx.consume(weigh_keys(readers.keys))
    return readers


def allowlist(ctx: Context, task: bytes) -> list[bytes] | None:
    """Return the accounts that may be drawn for a private task, its submitter included; None for any other task."""
    readers = _find(ctx, task)
    if readers is None:
        return None
    accounts = list(dict.fromkeys(sealed.account for sealed in readers.keys))
    if not readers.group:
        return accounts
    group = GROUPS.get(ctx.state, readers.group)
    members = frozenset((readers.submitter, *(group.members if group else ())))
    return [account for account in accounts if account in members]


def among(ctx: Context, task: bytes, asks: list[Ask]) -> list[Ask]:
    """Return the asks of those workers that may be drawn for a task."""
    allowed = allowlist(ctx, task)
    return [ask for ask in asks if allowed is None or ask.account in allowed]


def require_reader(ctx: Context, task: bytes, who: bytes) -> None:
    """Raise `NotAReader` for an account that cannot read a task."""
    readers = _find(ctx, task)
    if readers is not None and who != readers.submitter and all(sealed.account != who for sealed in readers.keys):
        raise NotAReader(
            f"task {task.hex()} is private, and this account is not one of its {len(readers.keys)} readers"
        )


def require_form(state: State, task: bytes, sealed: bool) -> None:
    """Raise `NotForHolders` unless a state is ``sealed`` (encrypted) if and only if its task is private."""
    if is_private(state, task) != sealed:
        advice = "are private: place them encrypted" if not sealed else "are public: place them unencrypted"
        raise NotForHolders(f"the states of task {task.hex()} {advice}")


def require_key(state: State, task: bytes, public: bytes) -> None:
    """Raise `NotForHolders` unless ``public`` is one of a private task's public keys, so that readers can decrypt.

    An older key will do: a worker that a rotation left out must still answer for its training, and has no newer one.
    """
    readers = READERS.get(state, task)
    if readers is None or public not in readers.publics:
        raise NotForHolders(
            f"{public.hex()} is not a public key of task {task.hex()}; encrypt the state with one of its keys"
        )


def pot_of(state: State, task: bytes) -> bytes:
    """Return the account that receives lost bets on a task's witnesses: the jackpot pool, or the treasury for a private
    task."""
    return treasury.ACCOUNT if is_private(state, task) else treasury.POT
