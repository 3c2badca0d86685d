"""`Outcome`: the result of an extrinsic, decoded from its block's receipts and events."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar

from solvent.amounts import format_amount, mark_padded_amounts
from solvent.errors import BadAnswer, RpcFailed
from solvent.runtime import registry
from solvent.runtime.codec import Record, decode
from solvent.runtime.errors import CodecError, SolventError
from solvent.runtime.executive import Failure
from solvent.runtime.merkle import Proof
from solvent.runtime.state import Map, Value
from solvent.text.terminal import printable

R = TypeVar("R", bound=Record)

ABOUT_MONEY = (
    "InsufficientBalance",
    "KeepAlive",
    "ExistentialDeposit",
    "BondTooSmall",
    "BondInUse",
    "StakeTooSmall",
    "NothingToUnbond",
)
"""Errors in whose messages every number is an amount in units."""
AMOUNT = r"\b(\d{1,20}(?:,\d{3})*)(?: units(?! of gas)|(?= to \d+ units)|(?= are held)|(?<=\d{7})(?= are needed))"
"""An amount in any other message: "5 units", or one of the forms in which runtime version 2 leaves out the unit."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of an extrinsic that a block has included.

    :ivar block_number: The block's height.
    :ivar block_hash: The block's hash.
    :ivar index: The extrinsic's position in the block.
    :ivar ok: Whether the call succeeded.
    :ivar error: The pallet, code and message of the error, or None on success.
    :ivar fee: The fee paid, in units. A failed call pays it too.
    :ivar events: The emitted events, each as (pallet, event name, record).
    """

    block_number: int
    block_hash: bytes
    index: int
    ok: bool
    error: Failure | None
    fee: int
    events: list[tuple[str, str, Record]]


def read_outcome(number: int, block_hash: bytes, receipt: dict[str, Any], events: list[dict[str, Any]]) -> Outcome:
    """Build an outcome from a receipt and its block's events, as `chain_getBlockEvents` returns them."""
    first = receipt["firstEvent"]
    mine = events[first : first + receipt["eventCount"]]
    return Outcome(
        block_number=number,
        block_hash=block_hash,
        index=receipt["index"],
        ok=receipt["ok"],
        error=_failure(receipt["error"]),
        fee=int(receipt["fee"]),
        events=[decode_event(event) for event in mine],
    )


def dry_run_error(call: Callable[..., Any], raw: bytes) -> Failure | None:
    """Dry-run a signed extrinsic through a node's ``call``, and return the error with which it would fail.

    Returns None if it would succeed, if the node is too busy for a dry run, or if the pool would reject the extrinsic.
    """
    try:
        return _failure(call("author_tryExtrinsic", "0x" + raw.hex())["error"])
    except RpcFailed:
        return None


def _failure(error: dict[str, Any] | None) -> Failure | None:
    return None if error is None else Failure(error["pallet"], error["code"], error["message"])


def describe_failure(failure: Failure | None) -> str:
    """Return why a call failed: the error's name, its documentation, and the runtime's message with amounts in SOLV.

    The documentation is that of this release. The message comes from the chain's runtime, which may be an older one.
    Amounts are exact, since the call may have missed a limit by one unit.
    """
    if failure is None:
        return "no reason given"
    pallet = registry.BY_NAME.get(failure.pallet)
    error = pallet.errors.get(failure.code) if pallet else None
    summary = " ".join(error.__doc__.split("\n\n")[0].replace("`", "").split()) if error and error.__doc__ else ""
    details = convert_units(failure.message, r"(\d+)(?: units)?" if failure.code in ABOUT_MONEY else AMOUNT)
    explanation = f"{summary} Details: {details}" if summary else details
    return printable(f"{failure.pallet}.{failure.code}: {explanation}")


def convert_units(message: str, amount: str = AMOUNT) -> str:
    """Return a message of the runtime with its amounts in SOLV. The pattern ``amount`` finds them."""
    return re.sub(amount, lambda match: format_amount(int(match[1].replace(",", ""))), mark_padded_amounts(message))


def decode_event(event: dict[str, Any]) -> tuple[str, str, Record]:
    """Decode an event of `chain_getBlockEvents` into (pallet, name, record). Raises `BadAnswer` if it is unknown."""
    pallet = registry.BY_NAME.get(event["pallet"])
    if pallet is None or event["name"] not in pallet.events:
        raise BadAnswer(f"unknown event {event['pallet']}.{event['name']}; upgrade Solvent to the chain's release")
    return event["pallet"], event["name"], decode(bytes_of_hex(event["data"]), pallet.events[event["name"]])


def hex_of_bytes(data: bytes) -> str:
    """Return bytes as JSON-RPC writes them."""
    return "0x" + data.hex()


def bytes_of_hex(text: Any) -> bytes:
    """Decode a hex string from the node. Raises `BadAnswer` if it is malformed."""
    try:
        return bytes.fromhex(text.removeprefix("0x"))
    except (ValueError, AttributeError):
        raise BadAnswer(f"expected hex from the node, got {str(text)[:80]!r}") from None


def decode_answer(text: Any, kind: type[R]) -> R:
    """Decode a record that the node sent as hex. Raises `BadAnswer` if it is malformed."""
    try:
        record: R = decode(bytes_of_hex(text), kind)
    except CodecError as error:
        raise BadAnswer(f"the node's answer is {error}") from None
    return record


def decode_entry(descriptor: Value[Any] | Map[Any, Any], data: bytes | None) -> Any:
    """Decode a storage item. If nothing is stored, return a single value's default, or None for a map entry."""
    if data is None:
        return descriptor.default if isinstance(descriptor, Value) else None
    try:
        return descriptor.decode_value(data)
    except SolventError as error:
        raise BadAnswer(f"cannot decode the node's {descriptor.pallet}.{descriptor.name}: {error}") from None


def decode_proof(answer: Any) -> Proof:
    """Decode the result of ``state_getReadProof``. Raises `BadAnswer` if it is malformed."""
    match answer:
        case {"proof": [encoded]}:
            return decode_answer(encoded, Proof)
    raise BadAnswer(f"expected one storage proof from the node, got {str(answer)[:80]!r}")
