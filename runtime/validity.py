"""Transaction validity: the checks of an extrinsic that the block author, the importer and the pool share.

Cheap checks come first and the signature last, so that junk costs a node little. Only `pay` writes.

**A call is operational or free only if it succeeds.** One that fails is an ordinary call (`as_ordinary`): it pays the
fee, takes the ordinary share of a block, and does not pause the clock. It stays valid, so that a move that loses a race
does not hold up its sender's later ones. The pool learns which it is from a dry run.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from solvent.runtime import crypto, duties, registry
from solvent.runtime.block import Call, Era, Extrinsic, Header, Inherent, decode_extrinsic, header_hash, signing_message
from solvent.runtime.codec import Record, encode
from solvent.runtime.errors import DEFECTS, CodecError, InvalidExtrinsic
from solvent.runtime.pallet import CallDefinition, Context
from solvent.runtime.pallets import caps, proxy, system, transaction_payment, utility
from solvent.runtime.pallets.workers.bonds import owe
from solvent.runtime.parameters import PARTS, BlockParameters
from solvent.runtime.salt import strip_salt
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS, PER_BYTE, compute_extrinsic_weight

FOREVER = 2**63 - 1
"""Longevity of an immortal extrinsic."""
HIGHEST_PRIORITY = 2**63 - 1
"""The priority of a free call in the ordinary class. It was paid for in advance, and its signer may have no tip."""
QUEUE_PLACES = 256
"""How many of a signer's waiting extrinsics the priority of an operational one tells apart."""


@dataclass(frozen=True, slots=True)
class CheckedExtrinsic:
    """A decoded extrinsic that passed `check_extrinsic`. Its nonce may be in the future, and the block may be full."""

    extrinsic: Extrinsic
    """The signed call."""
    call: Call
    """Its call, without a salt."""
    definition: CallDefinition
    """The declaration of its call."""
    arguments: Record
    """Its decoded arguments."""
    length: int
    """Its encoded size, in bytes."""
    weight: int
    """Its weight, in nanoseconds."""
    fee: int
    """The units to take now, tip included."""
    operational: bool
    """Whether it may use the block's reserved share."""
    is_free: bool
    """Whether it pays only its tip now."""
    longevity: int
    """The blocks until its era ends."""
    proxy: tuple[bytes, bytes] | None = None
    """The account and the budget that pay, if a proxy signed it."""
    tab: tuple[bytes, bytes] | None = None
    """The account and the job that owe the fee, if the call `is_free` only for now."""

    @property
    def is_privileged(self) -> bool:
        """Whether its class or its fee holds only if the call succeeds."""
        return self.operational or self.is_free


@dataclass(frozen=True, slots=True)
class Validity:
    """What the transaction pool needs to order an extrinsic, like Substrate's ``ValidTransaction``."""

    priority: int
    """Its rank within its class; higher goes first. Tips do not count among operational extrinsics."""
    requires: tuple[bytes, ...]
    """The opaque tags that other extrinsics must provide first."""
    provides: tuple[bytes, ...]
    """The opaque tags that it provides: that of its nonce, and for a free call that of its duty."""
    longevity: int
    """The blocks until its era ends."""
    operational: bool
    """Whether it may use the block's reserved share."""
    length: int
    """Its encoded size, in bytes."""
    weight: int
    """Its weight, in nanoseconds."""
    fee: int
    """The units that it would pay, tip included."""


def validate_extrinsic(state: State, parent: Header, raw: bytes, verified: bool = False) -> Validity:
    """Validate an extrinsic for the transaction pool, on the state after block ``parent``.

    A nonce in the future is fine here: the extrinsic then requires its predecessor's tag. Raises `InvalidExtrinsic`.
    """
    limits = system.parameters(state).block
    if len(raw) > limits.length_limit:
        raise InvalidExtrinsic(
            "too_long", f"the extrinsic has {len(raw)} bytes; the block length limit is {limits.length_limit}"
        )
    item = decode_extrinsic(raw)
    if isinstance(item, Inherent):
        raise InvalidExtrinsic("inherent", "an inherent cannot be submitted: only a block's author creates it")
    checked = check_extrinsic(state, parent.number + 1, header_hash(parent), raw, item, verified)
    if checked.is_privileged and not _would_succeed(state, parent, checked):
        checked = as_ordinary(state, checked)
    next_nonce = system.nonce(state, item.signer)
    provides = [nonce_tag(item.signer, item.nonce)]
    if checked.is_free:  # or copies of one duty with later nonces could fill the pool at no cost
        provides.append(duties.duty_tag(item.signer, checked.arguments))
    return Validity(
        priority=_compute_priority(limits, checked, item.nonce - next_nonce),
        requires=(nonce_tag(item.signer, item.nonce - 1),) if item.nonce > next_nonce else (),
        provides=tuple(provides),
        longevity=checked.longevity,
        operational=checked.operational,
        length=checked.length,
        weight=checked.weight,
        fee=checked.fee,
    )


def _would_succeed(state: State, parent: Header, checked: CheckedExtrinsic) -> bool:
    """Run the call on an overlay of the state, as if it came first in the block after ``parent``."""
    clock = system.next_clock(state, system.finalized(state, parent.number))
    ctx = Context(
        state=State(state), number=parent.number + 1, clock=clock, author=bytes(32), parent_hash=header_hash(parent)
    )
    try:
        pay(ctx, checked)
        checked.definition.handler(ctx, checked.extrinsic.signer, checked.arguments)
    except DEFECTS:
        return False
    return True


def pay(ctx: Context, checked: CheckedExtrinsic) -> None:
    """Take an extrinsic's fee, and use up its nonce."""
    item = checked.extrinsic
    ctx.proxy = checked.proxy
    ctx.waived = transaction_payment.compute_fee(ctx.state, checked.length, checked.weight, 0) if checked.is_free else 0
    if checked.tab is not None:
        owe(ctx.state, *checked.tab, ctx.waived)
        ctx.waived = 0
    payer = checked.proxy[0] if checked.proxy else item.signer
    transaction_payment.charge(ctx, payer, checked.fee, item.tip)
    system.NONCES.put(ctx.state, item.signer, item.nonce + 1)


def as_ordinary(state: State, checked: CheckedExtrinsic) -> CheckedExtrinsic:
    """Return an extrinsic whose call fails, in the ordinary class and with the full fee. Raises `InvalidExtrinsic`."""
    _require_limits(state, checked.weight, checked.length, operational=False)
    fee = transaction_payment.compute_fee(state, checked.length, checked.weight, checked.extrinsic.tip)
    _check_payer(state, checked.extrinsic.signer, checked.arguments, fee)
    return replace(checked, fee=fee, operational=False, is_free=False, tab=None)


def _compute_priority(limits: BlockParameters, checked: CheckedExtrinsic, ahead: int) -> int:
    """Return the priority of an extrinsic that comes after ``ahead`` others of its signer.

    Signers take turns in the operational class. Each copy of one good move passes its dry run, so a few accounts could
    otherwise fill the pool with copies that outrank everybody's next move.
    """
    weight, length = _ranked_size(checked)
    copies_per_block = min(limits.weight_limit // weight, limits.length_limit // length)
    if checked.operational:
        return max(QUEUE_PLACES - ahead, 0) * limits.length_limit + copies_per_block
    return HIGHEST_PRIORITY if checked.is_free else copies_per_block * (checked.extrinsic.tip + 1)


def _ranked_size(checked: CheckedExtrinsic) -> tuple[int, int]:
    """Return the weight and length that decide a priority: as if the account had signed, and without a salt."""
    call, weight = checked.call, checked.weight
    if isinstance(checked.arguments, proxy.Proxied):
        call, weight = checked.arguments.call, weight - CALLS["proxy.proxy"]
    added = len(encode(checked.extrinsic.call)) - len(encode(call))
    return weight - PER_BYTE * added, checked.length - added


def nonce_tag(signer: bytes, nonce: int) -> bytes:
    """Return the tag that an extrinsic provides, and that its successor requires."""
    return encode((signer, nonce))


def signature_of(state: State, number: int, parent_hash: bytes, item: Extrinsic) -> tuple[bytes, bytes, bytes]:
    """Return the (public key, signature, message) that must verify for ``item`` to be in block ``number``.

    The message names chain, version and fork, so the result of verifying it may be cached. Raises `InvalidExtrinsic` as
    `birth_hash` does.
    """
    genesis_hash = _genesis_hash(state, number, parent_hash)
    era_hash = birth_hash(state, number, parent_hash, item.era)
    return item.signer, item.signature, signing_message(item, genesis_hash, era_hash, system.SPEC_VERSION)


def birth_hash(state: State, number: int, parent_hash: bytes, era: Era) -> bytes:
    """Return the hash of the block that an era was born at, for block ``number``; genesis for the immortal one.

    Raises `InvalidExtrinsic`: with code ``malformed`` for an invalid era, ``expired`` for an unknown birth block.
    """
    if not era.is_valid():
        raise InvalidExtrinsic("malformed", f"invalid era: period {era.period}, phase {era.phase}")
    if not era.period:
        return _genesis_hash(state, number, parent_hash)
    birth = era.birth(number)
    hash_ = parent_hash if birth == number - 1 else system.block_hash(state, birth)
    if hash_ is None or birth >= number:
        raise InvalidExtrinsic(
            "expired", f"the era starts at block {birth}, which is not a known ancestor of block {number}; sign again"
        )
    return hash_


def _genesis_hash(state: State, number: int, parent_hash: bytes) -> bytes:
    return parent_hash if number == 1 else system.GENESIS_HASH.get(state)


def check_extrinsic(
    state: State, number: int, parent_hash: bytes, raw: bytes, item: Extrinsic, verified: bool
) -> CheckedExtrinsic:
    """Run every check that does not depend on the block's remaining capacity. Raises `InvalidExtrinsic`."""
    call = _open_envelope(item)
    definition, arguments = _resolve(call)
    expected = system.nonce(state, item.signer)
    if item.nonce < expected:
        raise InvalidExtrinsic(
            "stale_nonce", f"nonce {item.nonce} was already used; the account's next nonce is {expected}"
        )
    public, signature, message = signature_of(state, number, parent_hash, item)
    weight, operational, is_free = _classify(state, item.signer, definition, arguments, len(raw))
    full_fee = transaction_payment.compute_fee(state, len(raw), weight, item.tip)
    tab = duties.find_tab(state, item.signer, arguments, full_fee) if operational and not is_free else None
    is_free = is_free or tab is not None
    fee = item.tip if is_free else full_fee
    payer = _check_payer(state, item.signer, arguments, fee)
    if not verified and not crypto.verify(public, signature, message):
        raise InvalidExtrinsic(
            "bad_signature", "the signature does not match the call, nonce, era, tip, chain and version"
        )
    death = item.era.death(number)
    longevity = FOREVER if death is None else death - number
    return CheckedExtrinsic(
        extrinsic=item,
        call=call,
        definition=definition,
        arguments=arguments,
        length=len(raw),
        weight=weight,
        fee=fee,
        operational=operational,
        is_free=is_free,
        longevity=longevity,
        proxy=payer,
        tab=tab,
    )


def _check_payer(state: State, signer: bytes, arguments: Record, fee: int) -> tuple[bytes, bytes] | None:
    """Require that the fee can be paid. Return the account and the budget that pay it, if the signer is a proxy."""
    payer = _check_proxy(state, signer, arguments, fee) if isinstance(arguments, proxy.Proxied) else None
    try:
        transaction_payment.require_affordable(state, payer[0] if payer else signer, fee)
    except transaction_payment.Unaffordable as error:
        raise InvalidExtrinsic("unaffordable", str(error)) from None
    return payer


def _check_proxy(state: State, key: bytes, arguments: proxy.Proxied, fee: int) -> tuple[bytes, bytes]:
    """Return the account and the budget that pay for a proxy's call."""
    try:
        return arguments.real, caps.budget_of(proxy.validate_proxied(state, key, arguments, fee))
    except caps.CapExceeded as error:
        raise InvalidExtrinsic("cap_exceeded", str(error)) from None
    except (proxy.NotProxy, proxy.NotPermitted) as error:
        raise InvalidExtrinsic("not_proxy", str(error)) from None


def _open_envelope(item: Extrinsic) -> Call:
    """Return an extrinsic's call without its salt. Raises `InvalidExtrinsic`."""
    try:
        return strip_salt(item.call)
    except CodecError as error:
        raise InvalidExtrinsic("malformed", f"the salted call: {error}") from None


def _resolve(call: Call) -> tuple[CallDefinition, Record]:
    """Return the declaration and the decoded arguments of an extrinsic's call. Raises `InvalidExtrinsic`."""
    definition = registry.find_call(call.pallet, call.name)
    if definition is None:
        raise InvalidExtrinsic("unknown_call", f"there is no call {call.pallet}.{call.name}"[:200])
    try:
        arguments = utility.decode_arguments(definition, call.arguments)
    except CodecError as error:
        raise InvalidExtrinsic("malformed", f"arguments of {definition.pallet}.{definition.name}: {error}") from None
    return definition, arguments


def _classify(
    state: State, signer: bytes, definition: CallDefinition, arguments: Record, length: int
) -> tuple[int, bool, bool]:
    """Return an extrinsic's weight, whether it is operational, and whether it is free.

    Raises `InvalidExtrinsic` if it is malformed, or exceeds the limits of its class.
    """
    try:
        weight = compute_extrinsic_weight(length, definition.compute_weight(state, arguments))
        operational = definition.is_operational(state, signer, arguments)
        is_free = definition.is_free(state, signer, arguments)
    except DEFECTS as error:
        raise InvalidExtrinsic("malformed", f"arguments of {definition.pallet}.{definition.name}: {error}") from None
    _require_limits(state, weight, length, operational)
    return weight, operational, is_free


def _require_limits(state: State, weight: int, length: int, operational: bool) -> None:
    weight_limit, length_limit = class_limits(state, operational)
    if weight > weight_limit:
        raise InvalidExtrinsic(
            "too_heavy", f"the extrinsic weighs {weight} ns; the limit for its dispatch class is {weight_limit} ns"
        )
    if length > length_limit:
        raise InvalidExtrinsic(
            "too_long", f"the extrinsic has {length} bytes; the limit for its dispatch class is {length_limit}"
        )


def class_limits(state: State, operational: bool) -> tuple[int, int]:
    """Return the weight and the length that extrinsics of a dispatch class may fill in one block."""
    limits = system.parameters(state).block
    if operational:
        return limits.weight_limit, limits.length_limit
    return limits.weight_limit * limits.normal_share // PARTS, limits.length_limit * limits.normal_share // PARTS
