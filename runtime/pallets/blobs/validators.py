"""Validators as the last committee of a demanded state.

Holders need only a bond, so a party to a task may control them. The chain already assumes that less than a third of the
validators' stake is dishonest. So all validators are asked, and receipts of more than a third of the stake place the
state: dishonest validators can neither block that nor reach it alone.

A validator's node has only its session key, whose account owns nothing. That key may sign for the validator's seat, and
pays no fee for it. These seats lock no bond.
"""

from __future__ import annotations

from solvent.runtime.pallets import session, system
from solvent.runtime.pallets.blobs.storage import FALLBACKS, Placement, parameters
from solvent.runtime.pallets.session.storage import Member
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS


def list_validators(state: State) -> tuple[Member, ...]:
    """The active validators, or the author of a development chain."""
    if system.has_one_author(state):
        return tuple(Member(author, author, 1) for author in system.AUTHORITIES.get(state))
    return session.MEMBERS.get(state)


def weigh_validators(state: State) -> int:
    """Nanoseconds of giving every validator a seat."""
    return CALLS["blobs.holder"] * len(list_validators(state))


def asked_validators(state: State, name: bytes) -> tuple[Member, ...]:
    """The validators that hold a placement; none while holders do."""
    fallback = FALLBACKS.get(state, name)
    return fallback.validators if fallback else ()


def seat_owner(state: State, name: bytes, signer: bytes) -> bytes:
    """The account that a signer speaks for in a placement: the validator with that session key, or the signer."""
    return next((one.account for one in asked_validators(state, name) if one.key == signer), signer)


def is_session_key(state: State, name: bytes, signer: bytes) -> bool:
    """Whether the signer is the session key of a validator that holds the placement."""
    return any(one.key == signer for one in asked_validators(state, name))


def has_quorum(state: State, name: bytes, placement: Placement) -> bool:
    """Whether enough seats have signed for the blobs to be available."""
    signed = {seat.holder for seat in placement.seats if seat.signed}
    validators = asked_validators(state, name)
    if not validators:
        return len(signed) >= parameters(state).receipts
    return 3 * sum(one.weight for one in validators if one.account in signed) > sum(one.weight for one in validators)


def receipts_needed(state: State, name: bytes) -> int:
    """The receipts that make a placement available; for validators, if their stakes are equal."""
    validators = asked_validators(state, name)
    return len(validators) // 3 + 1 if validators else parameters(state).receipts
