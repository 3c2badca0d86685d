"""Group membership calls: create, ask, admit, remove and disband.

An owner may add any account without its consent, because membership carries no obligations.
"""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Record, replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances
from solvent.runtime.pallets.groups.storage import (
    DEPOSIT,
    GROUPS,
    MAXIMUM_MEMBERS,
    PALLET,
    REQUESTS,
    Admitted,
    AlreadyMember,
    BadGroupName,
    Disbanded,
    Group,
    GroupCreated,
    GroupExists,
    GroupFull,
    MembershipAsked,
    NotMember,
    NotTheOwner,
    Removed,
    Request,
    UnknownGroup,
    is_name,
)
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


class Create(Record):
    """Create an empty group."""

    group: str
    """The group's name."""


class Ask(Record):
    """Ask to join a group."""

    group: str
    """The group's name."""


class Admit(Record):
    """Add an account to a group that the caller owns."""

    group: str
    """The group's name."""
    account: AccountId
    """The new member, which need not have asked."""


class Remove(Record):
    """Remove a member or a join request. The owner may remove any account, and an account may remove itself."""

    group: str
    """The group's name."""
    account: AccountId
    """The member, or the account that has asked to join."""


class Disband(Record):
    """Delete a group that the caller owns."""

    group: str
    """The group's name."""


def group_reason(group: str) -> bytes:
    """Return the reason under which an owner's deposit is held."""
    return b"group:" + group.encode()


def request_reason(group: str) -> bytes:
    """Return the hold reason of a join request's deposit."""
    return b"join:" + group.encode()


def require_group(state: State, name: str) -> Group:
    """Return the group of that name. Raises `UnknownGroup`."""
    group = GROUPS.get(state, name)
    if group is None:
        raise UnknownGroup(f"group {name[:40]!r} does not exist")
    return group


def _require_own(state: State, name: str, who: bytes) -> Group:
    group = require_group(state, name)
    if group.owner != who:
        raise NotTheOwner(f"group {name!r} belongs to another account")
    return group


@PALLET.call(weight=CALLS["groups.create"])
def create(ctx: Context, origin: AccountId, args: Create) -> None:
    """Create a group. A deposit is held until it is disbanded."""
    if not is_name(args.group):
        raise BadGroupName(
            f"invalid group name {args.group[:40]!r}: use 1 to 32 lowercase letters, digits, dots and hyphens"
        )
    if GROUPS.contains(ctx.state, args.group):
        raise GroupExists(f"group {args.group!r} already exists; choose another name")
    balances.hold(ctx, origin, group_reason(args.group), DEPOSIT)
    GROUPS.put(ctx.state, args.group, Group(owner=origin, members=()))
    ctx.deposit(GroupCreated(group=args.group, owner=origin))


@PALLET.call(weight=CALLS["groups.ask"])
def ask(ctx: Context, origin: AccountId, args: Ask) -> None:
    """Ask to join a group. A deposit is held until the request is answered or withdrawn."""
    group = require_group(ctx.state, args.group)
    request = Request(group=args.group, account=origin)
    if origin in group.members or REQUESTS.contains(ctx.state, request):
        raise AlreadyMember(f"this account is already a member of group {args.group!r}, or has asked to join")
    balances.hold(ctx, origin, request_reason(args.group), DEPOSIT)
    REQUESTS.put(ctx.state, request, ctx.clock)
    ctx.deposit(MembershipAsked(group=args.group, account=origin))


@PALLET.call(weight=CALLS["groups.admit"])
def admit(ctx: Context, origin: AccountId, args: Admit) -> None:
    """Add an account to a group. The caller must be the owner."""
    group = _require_own(ctx.state, args.group, origin)
    if args.account in group.members:
        raise AlreadyMember(f"that account is already a member of group {args.group!r}")
    if len(group.members) >= MAXIMUM_MEMBERS:
        raise GroupFull(f"group {args.group!r} has {len(group.members)} members; remove one first")
    _end_request(ctx, Request(group=args.group, account=args.account))
    GROUPS.put(ctx.state, args.group, replace(group, members=(*group.members, args.account)))
    ctx.deposit(Admitted(group=args.group, account=args.account))


@PALLET.call(weight=CALLS["groups.remove"])
def remove(ctx: Context, origin: AccountId, args: Remove) -> None:
    """Remove a member or a join request. The account is no longer drawn for the group's tasks, but may finish
    its jobs."""
    request = Request(group=args.group, account=args.account)
    group = GROUPS.get(ctx.state, args.group)
    if origin != args.account and (group is None or group.owner != origin):
        raise NotTheOwner(f"only the owner of group {args.group!r} can remove another account")
    is_member = group is not None and args.account in group.members
    if not is_member and not REQUESTS.contains(ctx.state, request):
        raise NotMember(f"that account is not a member of group {args.group!r} and has not asked to join")
    _end_request(ctx, request)
    if group is not None and is_member:
        others = tuple(member for member in group.members if member != args.account)
        GROUPS.put(ctx.state, args.group, replace(group, members=others))
    ctx.deposit(Removed(group=args.group, account=args.account))


@PALLET.call(weight=CALLS["groups.disband"])
def disband(ctx: Context, origin: AccountId, args: Disband) -> None:
    """Delete a group. Accounts with pending join requests must withdraw them to get their deposits back."""
    _require_own(ctx.state, args.group, origin)
    balances.release(ctx, origin, group_reason(args.group), DEPOSIT)
    GROUPS.delete(ctx.state, args.group)
    ctx.deposit(Disbanded(group=args.group))


def _end_request(ctx: Context, request: Request) -> None:
    """Delete a request to join, if there is one, and release its deposit."""
    if REQUESTS.contains(ctx.state, request):
        balances.release(ctx, request.account, request_reason(request.group), DEPOSIT)
        REQUESTS.delete(ctx.state, request)


@PALLET.check
def check(state: State) -> None:
    """Check the invariants: every group and every request holds its deposit, and nobody asks for what it has."""
    for name, group in GROUPS.items(state):
        if balances.held(state, group.owner, group_reason(name)) != DEPOSIT:
            raise InvariantBroken(f"group {name!r} holds no deposit")
    for request, _ in REQUESTS.items(state):
        joined = GROUPS.get(state, request.group)
        if joined is not None and request.account in joined.members:
            raise InvariantBroken(f"a member of {request.group!r} asks to become one")
        if balances.held(state, request.account, request_reason(request.group)) != DEPOSIT:
            raise InvariantBroken(f"a request to join {request.group!r} holds no deposit")
