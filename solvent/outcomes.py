"""`Outcome`: the result of an extrinsic, decoded from its block's receipts and events."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from solvent.amounts import format_amount
from solvent.errors import BadAnswer, RpcFailed
from solvent.runtime import registry
from solvent.runtime.codec import Record, decode
from solvent.runtime.executive import Failure

METHOD_NOT_FOUND = -32601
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


def foresee_failure(call: Callable[..., Any], raw: bytes) -> Failure | None:
    """Dry-run a signed extrinsic through a node's ``call``, and return the error with which it would fail.

    Returns None if it would succeed, if the node is too busy for a dry run, or if the pool would reject the extrinsic.
    """
    for method in ("author_tryExtrinsic", "system_dryRun"):  # release 0.1.0 has only the second, for its operator
        try:
            return _failure(call(method, "0x" + raw.hex())["error"])
        except RpcFailed as error:
            if error.code != METHOD_NOT_FOUND:
                break
    return None


def _failure(error: dict[str, Any] | None) -> Failure | None:
    return None if error is None else Failure(error["pallet"], error["code"], error["message"])


def describe_failure(failure: Failure | None) -> str:
    """Format a call's error for display. Amounts are exact, since the call may have missed a limit by one unit."""
    if failure is None:
        return "no reason given"
    message = failure.message
    if failure.code in ABOUT_MONEY:
        message = re.sub(r"(\d+)( units)?", lambda found: format_amount(int(found[1])), message)
    return f"{failure.pallet}.{failure.code}: {message}"


def decode_event(event: dict[str, Any]) -> tuple[str, str, Record]:
    """Decode an event of `chain_getBlockEvents` into (pallet, name, record). Raises `BadAnswer` if it is unknown."""
    pallet = registry.BY_NAME.get(event["pallet"])
    if pallet is None or event["name"] not in pallet.events:
        raise BadAnswer(f"unknown event {event['pallet']}.{event['name']}; upgrade Solvent to the chain's release")
    return event["pallet"], event["name"], decode(bytes_of_hex(event["data"]), pallet.events[event["name"]])


def bytes_of_hex(text: Any) -> bytes:
    """Decode a hex string from the node. Raises `BadAnswer` if it is malformed."""
    try:
        return bytes.fromhex(text.removeprefix("0x"))
    except (ValueError, AttributeError):
        raise BadAnswer(f"expected hex from the node, got {str(text)[:80]!r}") from None
