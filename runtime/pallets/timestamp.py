"""Timestamp pallet: each block's time, in milliseconds since the Unix epoch, set by its author in an inherent.

Where one author makes every block, the runtime only demands that time moves forward. Elsewhere it is the start of the
block's slot; that the slot is near the importer's clock is checked by consensus.

Storage: `NOW`. There are no calls; start at the inherent `set`, which every block must have.
"""

from __future__ import annotations

from solvent.runtime.block import Call, Inherent
from solvent.runtime.codec import U63, Record, encode
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, InvariantBroken, Pallet
from solvent.runtime.pallets import system
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

PALLET = Pallet("timestamp")

# --- storage

NOW = PALLET.value("now", U63, 0)
"""The current block's timestamp, or its parent's until `set` has run."""

# --- events


@PALLET.event
class Gap(Record):
    """More than two slots' time has passed since the parent block."""

    before: U63
    """The parent's timestamp, in milliseconds."""
    now: U63
    """This block's timestamp, in milliseconds."""


# --- errors


@PALLET.error
class TooEarly(DispatchError):
    """The timestamp is less than the minimum period after the parent's. The block is invalid."""


@PALLET.error
class NotTheSlot(DispatchError):
    """The timestamp is not the start of the block's slot. The block is invalid."""


# --- calls


class Set(Record):
    """Set the block's timestamp."""

    now: U63
    """Milliseconds since the Unix epoch."""


@PALLET.inherent(weight=CALLS["timestamp.set"], mandatory=True)
def set(ctx: Context, args: Set) -> None:
    """Set the block's timestamp."""
    earliest = earliest_next(ctx.state)
    if args.now < earliest:
        raise TooEarly(f"timestamp {args.now} ms is too early; the earliest for this block is {earliest} ms")
    before = NOW.get(ctx.state)
    start = slot_start(ctx.state, ctx.slot)
    if not system.has_one_author(ctx.state) and args.now != start:
        raise NotTheSlot(f"timestamp {args.now} ms is not the start of slot {ctx.slot}, which is {start} ms")
    NOW.put(ctx.state, args.now)
    if before and args.now - before > 2 * system.parameters(ctx.state).block.slot_milliseconds:
        ctx.deposit(Gap(before=before, now=args.now))


# --- functions for other pallets and the author


def now(state: State) -> int:
    """Return the current block's timestamp in milliseconds, or its parent's until the inherent has run."""
    return NOW.get(state)


def earliest_next(state: State) -> int:
    """Return the earliest time that a block on top of this state may carry."""
    return NOW.get(state) + system.parameters(state).block.minimum_period_milliseconds


def slot_start(state: State, slot: int) -> int:
    """Return a slot's start, in milliseconds since the Unix epoch."""
    return slot * system.parameters(state).block.slot_milliseconds


@PALLET.check
def check(state: State) -> None:
    """Check the invariants: every block after genesis has a time; outside `dev` it is the start of a slot."""
    time = NOW.get(state)
    number = system.NUMBER.get(state)
    if number > 0 and time == 0:
        raise InvariantBroken(f"block {number} has no time")
    if not system.has_one_author(state) and time % system.parameters(state).block.slot_milliseconds:
        raise InvariantBroken(f"block {number} has time {time} ms, which is not the start of a slot")


def build_inherent(milliseconds: int) -> bytes:
    """Return the bytes of the inherent that sets the time."""
    return encode(Inherent(call=Call(pallet=PALLET.name, name="set", arguments=encode(Set(now=milliseconds)))))
