"""Randomness pallet: BABE's epoch randomness, which seeds the slot lottery, one value per session.

While a session runs, the VRF outputs of its blocks are hashed together. With the randomness that is already announced
for the next session they make the randomness of the one after: outputs of one session take effect two sessions later.
By then the keys that it applies to have been fixed for longer than the outputs were known (`session.KEY_DELAY`), so an
author has no choice but to give up blocks. A session that skips epochs uses what was announced last. This is the scheme
of BABE (Web3 Foundation, "BABE", section "Randomness"), counted in sessions.

Draws inside the protocol use `system.beacon` instead, which follows blocks more closely.

Storage: `GATHERED`, `NEXT` and `CURRENT`; at each new session, randomness moves on in that order. There are no calls.
Start at the hook `gather`.
"""

from __future__ import annotations

from typing import Any

from solvent.runtime.block import Authority
from solvent.runtime.codec import U63, Hash, Record, encode
from solvent.runtime.pallet import Context, InvariantBroken, Pallet
from solvent.runtime.pallets import session, staking, system
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.weights import CALLS

PALLET = Pallet("randomness")


class Epoch(Record):
    """What the author of a block is checked against."""

    index: U63
    """The epoch's number."""
    randomness: Hash
    """The slot lottery's input."""
    authorities: tuple[Authority, ...]
    """The authorities, in their order."""


# --- storage

CURRENT = PALLET.value("current", Hash, bytes(32))
"""This session's randomness."""
NEXT = PALLET.value("next", Hash, bytes(32))
"""The randomness announced for the next session."""
GATHERED = PALLET.value("gathered", Hash, bytes(32))
"""The hash chain over the VRF outputs of this session's blocks."""

# --- events


@PALLET.event
class RandomnessAnnounced(Record):
    """The epoch randomness of the next session was fixed."""

    session: U63
    """The next session's index."""
    randomness: Hash
    """Its input to the slot lottery."""


# --- hooks


@PALLET.on_initialize
def gather(ctx: Context) -> None:
    """Advance the randomness with the session, then add this block's VRF output."""
    state = ctx.state
    if system.has_one_author(state):
        return
    if session.has_begun(ctx):
        next_index = session.INDEX.get(state) + 1
        announced = hash_tagged(b"solvent:epoch", encode((NEXT.get(state), next_index, GATHERED.get(state))))
        CURRENT.put(state, NEXT.get(state))
        NEXT.put(state, announced)
        GATHERED.put(state, bytes(32))
        ctx.deposit(RandomnessAnnounced(session=next_index, randomness=announced))
    GATHERED.put(state, hash_tagged(b"solvent:gather", encode((GATHERED.get(state), ctx.output))))
    ctx.consume(CALLS["randomness.gather"])


@PALLET.on_finalize
def draw_next_turn(ctx: Context) -> None:
    """Give the next slot's randomness to the staking pallet, which counts each member's due blocks."""
    if not system.has_one_author(ctx.state):
        staking.note_next_turn(ctx, randomness_for(ctx.state, ctx.slot + 1))


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Seed the first two sessions' randomness from the chain's id and its first authorities."""
    if system.has_one_author(state):
        return
    seed = encode((system.CHAIN_ID.get(state), session.current(state).root))
    CURRENT.put(state, hash_tagged(b"solvent:epoch", encode((seed, 0))))
    NEXT.put(state, hash_tagged(b"solvent:epoch", encode((seed, 1))))


# --- functions for the node


def epoch_at(state: State, slot: int) -> Epoch:
    """Return the authorities and randomness for a block in ``slot`` on top of this state."""
    return Epoch(
        index=session.epoch_of(state, slot),
        randomness=randomness_for(state, slot),
        authorities=session.authorities_for(state, slot),
    )


def randomness_for(state: State, slot: int) -> bytes:
    """Return the epoch randomness for a block in ``slot`` on top of this state."""
    return CURRENT.get(state) if session.is_current(state, slot) else NEXT.get(state)


@PALLET.check
def check(state: State) -> None:
    """Check the invariants: randomness exists exactly where there are sessions, and moves with them."""
    values = (CURRENT.get(state), NEXT.get(state))
    if system.has_one_author(state):
        if any(value != bytes(32) for value in values):
            raise InvariantBroken("a network with one author has randomness")
    elif bytes(32) in values or values[0] == values[1]:
        raise InvariantBroken("the epoch randomness is zero or did not change")
