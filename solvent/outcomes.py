"""What became of an extrinsic, read from what a node says about its block."""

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
    """What became of an included extrinsic. ``error`` is None when it succeeded; fees are in units."""

    block_number: int
    block_hash: bytes
    index: int
    ok: bool
    error: Failure | None
    fee: int
    events: list[tuple[str, str, Record]]


def read_outcome(number: int, block_hash: bytes, receipt: dict[str, Any], events: list[dict[str, Any]]) -> Outcome:
    """The outcome that a receipt and the events of its block tell, as `chain_getBlockEvents` gives them."""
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
    """Why the chain would refuse a signed extrinsic in its next block, by a node's ``call``. None where it would not,
    and where the node does not tell: it has no time for that, or the pool would not take the extrinsic at all."""
    for method in ("author_tryExtrinsic", "system_dryRun"):  # the second is what release 0.1.0 tells its operator
        try:
            return _failure(call(method, "0x" + raw.hex())["error"])
        except RpcFailed as error:
            if error.code != METHOD_NOT_FOUND:
                break
    return None


def _failure(error: dict[str, Any] | None) -> Failure | None:
    return None if error is None else Failure(error["pallet"], error["code"], error["message"])


def describe_failure(failure: Failure | None) -> str:
    """Why the chain refused a call, for people."""
    if failure is None:
        return "no reason given"
    message = failure.message
    if failure.code in ABOUT_MONEY:
        message = re.sub(r"(\d+)( units)?", lambda found: format_amount(int(found[1])), message)
    return f"{failure.pallet}.{failure.code}: {message}"


def decode_event(event: dict[str, Any]) -> tuple[str, str, Record]:
    """(pallet, name, record) of an event as `chain_getBlockEvents` gives it."""
    pallet = registry.BY_NAME.get(event["pallet"])
    if pallet is None or event["name"] not in pallet.events:
        raise BadAnswer(f"unknown event {event['pallet']}.{event['name']}; this program is older than the chain")
    return event["pallet"], event["name"], decode(bytes_of_hex(event["data"]), pallet.events[event["name"]])


def bytes_of_hex(text: Any) -> bytes:
    """What a hex string of the node's says. Raises `BadAnswer`."""
    try:
        return bytes.fromhex(text.removeprefix("0x"))
    except (ValueError, AttributeError):
        raise BadAnswer(f"the node sent {str(text)[:80]!r} where hex belongs") from None
