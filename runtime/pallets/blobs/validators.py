"""Validators as the last committee of a placement, and the only one on a network without holders.

Holders need only a bond, so a party to a task may control them. The chain already assumes that less than a third of the
validators' stake is dishonest. So all validators are asked, and receipts of more than a third of the stake place the
state: dishonest validators can neither block that nor reach it alone.

Validators that could not fetch the state report that. It was withheld if it is not placed although more than two thirds
of the stake signed or reported: then more than a third reported, so an honest validator did. Receipts count here, or a
solver could serve just too few validators for either outcome. Silence shows nothing: a round with too few receipts and
too few reports is *inconclusive*, and the validators are asked again, as often as it takes.

A task's data cannot be reported, since a submitter that is away has done no wrong. The seats of a lasting placement
stay open until it is released, and follow the validator set (`renew_seats`).

A validator's node has only its session key, whose account owns nothing. That key may sign for the validator's seat, and
pays no fee for it. These seats lock no bond.

A parameter ``name`` is a placement's id.
"""

from __future__ import annotations

from collections.abc import Collection

from solvent.runtime.codec import AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import session, system
from solvent.runtime.pallets.blobs.storage import (
    FALLBACKS,
    KEEPING,
    PALLET,
    PLACEMENTS,
    PLACING,
    Fallback,
    NotAsked,
    Placement,
    Seat,
    parameters,
)
from solvent.runtime.pallets.session.storage import Member
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

REPORT_BLOCKS = 32
"""The time for reports, which follows the validators' time for receipts. A late receipt still counts."""
MOST_DEPARTED = 16
"""The most seats that a placement keeps for signers that have left the validator set."""


class ReportMissing(Record):
    """Report that this validator's node tried for the whole period to fetch a demanded state, and failed."""

    placement: Hash
    """The id of the state's placement."""


def list_validators(state: State) -> tuple[Member, ...]:
    """List the active validators, or the author of a development chain."""
    if system.has_one_author(state):
        return tuple(Member(account=author, key=author, weight=1) for author in system.AUTHORITIES.get(state))
    return session.MEMBERS.get(state)


def weigh_validators(state: State) -> int:
    """Return the weight of giving every validator a seat, in nanoseconds."""
    return CALLS["blobs.holder"] * len(list_validators(state))


def asked_validators(state: State, name: bytes) -> tuple[Member, ...]:
    """Return the validators that hold a placement; none while holders do."""
    fallback = FALLBACKS.get(state, name)
    return fallback.validators if fallback else ()


def list_validator_seats(state: State, signers: Collection[bytes]) -> list[bytes]:
    """List the placements that a validator with one of these accounts or session keys was asked to hold. For nodes."""
    return [
        placement_id
        for placement_id, fallback in FALLBACKS.items(state)
        if any(validator.key in signers or validator.account in signers for validator in fallback.validators)
    ]


def seat_owner(state: State, name: bytes, signer: bytes) -> bytes:
    """Return the account that a signer acts for in a placement: the validator with that session key, or itself."""
    return next((member.account for member in asked_validators(state, name) if member.key == signer), signer)


def is_session_key(state: State, name: bytes, signer: bytes) -> bool:
    """Return whether the signer is the session key of a validator that holds the placement."""
    return any(member.key == signer for member in asked_validators(state, name))


def has_quorum(state: State, name: bytes, placement: Placement) -> bool:
    """Return whether enough seats have signed for the blobs to be available."""
    signed = {seat.holder for seat in placement.seats if seat.signed}
    validators = asked_validators(state, name)
    if not validators:
        return len(signed) >= parameters(state).receipts
    return _exceed(validators, signed, thirds=1)


def is_data(state: State, name: bytes) -> bool:
    """Return whether a placement is a task's data, which is asked for until it is released, and never fails."""
    keeping = KEEPING.get(state, name)
    return keeping is not None and not keeping.within


def renew_seats(state: State, name: bytes, placement: Placement) -> Placement:
    """Give a placement's seats to the active validators, and return its record, which the caller stores.

    A receipt stays while its validator keeps its session key. Signers that have left the set count for nothing. They
    keep their seats while the active ones lack a quorum, since they may have the only copies.
    """
    signed = {seat.holder for seat in placement.seats if seat.signed}
    signers = [member for member in asked_validators(state, name) if member.account in signed]
    keys = {member.account: member.key for member in signers}
    active = list_validators(state)
    seats = [Seat(holder=member.account, signed=keys.get(member.account) == member.key) for member in active]
    departed: list[Member] = []
    if not _exceed(active, {seat.holder for seat in seats if seat.signed}, thirds=1):
        accounts = {member.account for member in active}
        departed = [replace(member, weight=0) for member in signers if member.account not in accounts][:MOST_DEPARTED]
    FALLBACKS.put(state, name, Fallback(validators=(*active, *departed), reporters=()))
    return replace(placement, seats=(*seats, *(Seat(holder=member.account, signed=True) for member in departed)))


def is_inconclusive(state: State, name: bytes, placement: Placement) -> bool:
    """Return whether validators were asked, and at most two thirds of their stake signed or reported."""
    fallback = FALLBACKS.get(state, name)
    if fallback is None or not fallback.validators:
        return False
    signers = (seat.holder for seat in placement.seats if seat.signed)
    return not _exceed(fallback.validators, {*signers, *fallback.reporters}, thirds=2)


def _exceed(validators: tuple[Member, ...], accounts: set[bytes], thirds: int) -> bool:
    """Return whether the validators with these accounts have more than so many ``thirds`` of all validators' stake."""
    stake = sum(member.weight for member in validators if member.account in accounts)
    return 3 * stake > thirds * sum(member.weight for member in validators)


def receipts_needed(state: State, name: bytes) -> int:
    """Return how many receipts make a placement available; for validators, assuming equal stakes."""
    validators = asked_validators(state, name)
    return sum(member.weight > 0 for member in validators) // 3 + 1 if validators else parameters(state).receipts


def may_report(state: State, origin: bytes, args: ReportMissing) -> bool:
    """Return whether the signer acts for a validator that has neither signed nor reported, in the reporting period."""
    placement = PLACEMENTS.get(state, args.placement)
    fallback = FALLBACKS.get(state, args.placement)
    if placement is None or placement.status != PLACING or fallback is None or not fallback.validators:
        return False
    if is_data(state, args.placement):
        return False
    account = seat_owner(state, args.placement, origin)
    blocks_left = placement.deadline - system.CLOCK.get(state)
    if not 0 < blocks_left <= REPORT_BLOCKS:
        return False
    return Seat(holder=account, signed=False) in placement.seats and account not in fallback.reporters


@PALLET.call(weight=CALLS["blobs.report_missing"], operational=may_report, free=may_report)
def report_missing(ctx: Context, origin: AccountId, args: ReportMissing) -> None:
    """Report that a demanded state did not arrive."""
    fallback = FALLBACKS.get(ctx.state, args.placement)
    if fallback is None or not may_report(ctx.state, origin, args):
        raise NotAsked(
            f"only a validator that has not signed for placement {args.placement.hex()} can report it, once, in the "
            f"last {REPORT_BLOCKS} blocks before its deadline"
        )
    reporters = (*fallback.reporters, seat_owner(ctx.state, args.placement, origin))
    FALLBACKS.put(ctx.state, args.placement, replace(fallback, reporters=reporters))
