"""Transaction payment pallet: fees, and the multiplier that adjusts them to demand.

Fee = base + length x price per byte + weight x price x multiplier + tip. The *multiplier* (parts per 10^9) rises while
blocks are fuller than the target and falls while they are emptier, by Substrate's slow adjustment (Web3 Foundation,
"Token Economics", section "Slow adjusting mechanism"): with v the adjustment and d = fullness - target,
next = multiplier x (1 + v d + (v d)^2 / 2).

Storage: `MULTIPLIER`. There are no calls. Start at `compute_fee` and `charge`, which run for every extrinsic.
"""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, InvariantBroken, Pallet
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import PARTS, BlockParameters, FeeParameters
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

PALLET = Pallet("transaction_payment")
ENVELOPE_BYTES = 320
"""The most that a duty's extrinsic takes besides its data: signature, proxy, and the names of call and task."""

# --- storage

MULTIPLIER = PALLET.value("multiplier", U63, PARTS)
"""The factor on the price of weight, in parts."""

# --- events


@PALLET.event
class FeePaid(Record):
    """A transaction fee was paid."""

    payer: AccountId
    """The signer, or the account whose proxy it is."""
    fee: U63
    """The units paid, tip included."""
    tip: U63
    """The units of the tip."""


# --- errors


@PALLET.error
class Unaffordable(DispatchError):
    """The signer cannot pay the fee and keep the existential deposit. The extrinsic is not included."""


# --- hooks


@PALLET.on_finalize
def adjust_multiplier(ctx: Context) -> None:
    """Adjust the fee multiplier to this block's demand for ordinary extrinsics.

    A block that is crowded with operational calls counts as full, so pausing the deadline clock that way costs more and
    more.
    """
    params = system.parameters(ctx.state)
    fullness = compute_fullness(params.block, ctx.normal_weight, ctx.normal_length)
    if system.is_crowded(ctx):
        fullness = PARTS
    current = MULTIPLIER.get(ctx.state)
    adjusted = compute_next_multiplier(params.fees, current, fullness)
    if adjusted != current:
        MULTIPLIER.put(ctx.state, adjusted)


# --- functions for the executive, other pallets and the RPC


def compute_fee(state: State, length: int, weight: int, tip: int) -> int:
    """Return the current fee in units, tip included, for a ``length`` in bytes and a ``weight`` in nanoseconds."""
    return fee_at(system.parameters(state).fees, MULTIPLIER.get(state), length, weight) + tip


def fee_at(prices: FeeParameters, multiplier: int, length: int, weight: int) -> int:
    """Return the fee in units at the given prices and multiplier, without a tip."""
    return prices.base + length * prices.per_byte + weight * prices.weight_price * multiplier // (PARTS * PARTS)


def compute_duty_fee(state: State, data_bytes: int, call_weight: int) -> int:
    """Return the most that a call with so much data and weight costs now, also through a proxy, in units."""
    length = ENVELOPE_BYTES + data_bytes
    return compute_fee(state, length, compute_extrinsic_weight(length, call_weight + CALLS["proxy.proxy"]), 0)


def prepaid_reason(subject: bytes) -> bytes:
    """Return the reason of the hold through which a fee is prepaid for a task or a placement."""
    return b"prepaid:" + subject


def prepay(ctx: Context, who: bytes, subject: bytes, fee: int) -> None:
    """Pay the treasury for the block space of a free call that ``who`` forces another account to make.

    The fee passes through a hold, so that its event differs from a gift's and names the task or placement.
    """
    reason = prepaid_reason(subject)
    balances.hold(ctx, who, reason, fee)
    balances.move_held(ctx, who, reason, balances.TREASURY, fee)


def require_affordable(state: State, who: bytes, fee: int) -> None:
    """Raise `Unaffordable` unless the account stays alive after paying: a fee never closes an account."""
    spendable = balances.spendable(state, who)
    if spendable < fee:
        raise Unaffordable(f"the fee is {fee} units, but the signer can spend only {spendable} units")


def charge(ctx: Context, who: bytes, fee: int, tip: int) -> None:
    """Take the fee; it is paid out when the block ends. Raises `Unaffordable`."""
    require_affordable(ctx.state, who, fee)
    balances.withdraw(ctx, who, fee, keep_alive=True)
    ctx.fees += fee
    ctx.deposit(FeePaid(payer=who, fee=fee, tip=tip))


def compute_fullness(limits: BlockParameters, weight: int, length: int) -> int:
    """Return how full a block's ordinary share is, in parts: the fuller of weight and length."""
    weight_share = weight * PARTS * PARTS // (limits.weight_limit * limits.normal_share)
    length_share = length * PARTS * PARTS // (limits.length_limit * limits.normal_share)
    return min(max(weight_share, length_share), PARTS)


def compute_next_multiplier(prices: FeeParameters, multiplier: int, fullness: int) -> int:
    """Return the next block's fee multiplier. The size of the step is rounded down."""
    difference = fullness - prices.target_fullness
    linear_term = prices.adjustment * abs(difference) // PARTS
    quadratic_term = linear_term * linear_term // (2 * PARTS)
    if difference >= 0:
        moved = multiplier + multiplier * (linear_term + quadratic_term) // PARTS
    else:
        moved = multiplier - multiplier * (linear_term - min(quadratic_term, linear_term)) // PARTS
    return max(prices.minimum_multiplier, min(moved, prices.maximum_multiplier))


@PALLET.check
def check(state: State) -> None:
    """Check the invariants: the multiplier stays within its bounds."""
    prices = system.parameters(state).fees
    multiplier = MULTIPLIER.get(state)
    if not prices.minimum_multiplier <= multiplier <= prices.maximum_multiplier:
        raise InvariantBroken(f"the fee multiplier is {multiplier} parts")
