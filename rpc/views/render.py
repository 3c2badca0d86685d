"""JSON rendering of chain values: hashes and bytes as 0x hex, accounts as SS58, integers as decimal strings.

Block numbers are 0x hex, as in Substrate. Records become objects with their field names.
"""

from __future__ import annotations

from typing import Any

from solvent.chain.storage.store import Outcome
from solvent.rpc.answers.chain import CallJson, EmittedJson, ErrorJson, HeaderJson, OutcomeJson, ReceiptJson
from solvent.rpc.causes import unwrap
from solvent.runtime import registry
from solvent.runtime.block import Call, Extrinsic, Header, decode_extrinsic, extrinsic_hash, header_hash
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.executive import Receipt
from solvent.runtime.pallet import EventRecord
from solvent.runtime.pallets import utility


def hex_of(data: bytes) -> str:
    return "0x" + data.hex()


def render_value(value: Any) -> Any:
    """Render any encodable value as JSON."""
    if isinstance(value, bool | str) or value is None:
        return value
    if isinstance(value, bytes):
        return hex_of(value)
    if isinstance(value, int):
        return str(value)
    if isinstance(value, Record):
        return render_record(value)
    return [render_value(item) for item in value]


def render_record(record: Record) -> dict[str, Any]:
    """Render a record's fields. Fields annotated as accounts are shown as addresses."""
    annotations = _annotations(type(record))
    rendered: dict[str, Any] = {}
    for name in record.__struct_fields__:
        value = getattr(record, name)
        match annotations.get(name):
            case "AccountId" if isinstance(value, bytes) and len(value) == 32:
                rendered[name] = to_ss58(value)
            case "tuple[AccountId, ...]":
                rendered[name] = [to_ss58(account) for account in value]
            case _:
                rendered[name] = render_value(value)
    return rendered


def _annotations(kind: type) -> dict[str, Any]:
    merged: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        merged.update(vars(base).get("__annotations__", {}))
    return merged


def render_header(header: Header) -> HeaderJson:
    """Render a header as Substrate does. ``encoded`` has the bytes that hash to the block's hash."""
    return {
        "hash": hex_of(header_hash(header)),
        "parentHash": hex_of(header.parent),
        "number": hex(header.number),
        "stateRoot": hex_of(header.state_root),
        "extrinsicsRoot": hex_of(header.extrinsics_root),
        "digest": {"logs": [{"kind": type(item).__name__, **render_record(item)} for item in header.digest]},
        "encoded": hex_of(encode(header)),
    }


def render_call(raw: bytes) -> CallJson:
    """Render a decoded body item: its hash, call, arguments and signature data."""
    item = decode_extrinsic(raw)
    signed = item if isinstance(item, Extrinsic) else None
    real, call = unwrap(item.call)
    return {
        "hash": hex_of(extrinsic_hash(raw)),
        "pallet": call.pallet,
        "call": call.name,
        "arguments": _render_arguments(call.pallet, call.name, call.arguments),
        "signer": to_ss58(signed.signer) if signed else None,
        "nonce": signed.nonce if signed else None,
        "tip": str(signed.tip) if signed else None,
        "era": {"period": str(signed.era.period), "phase": str(signed.era.phase)} if signed else None,
        "proxyFor": to_ss58(real) if real else None,
    }


def _render_arguments(pallet: str, name: str, data: bytes) -> Any:
    definition = registry.find_call(pallet, name) or registry.find_inherent(pallet, name)
    if definition is None:
        return hex_of(data)
    try:
        arguments: Record = decode(data, definition.arguments)
    except SolventError:
        return hex_of(data)
    if not isinstance(arguments, utility.BatchAll):
        return render_record(arguments)
    return {"calls": [_render_item(call) for call in arguments.calls]}


def _render_item(call: Call) -> dict[str, Any]:
    """Render a call of a batch. No valid batch holds another, so nesting is not followed."""
    is_nested = (call.pallet, call.name) == utility.BATCH
    shown = hex_of(call.arguments) if is_nested else _render_arguments(call.pallet, call.name, call.arguments)
    return {"pallet": call.pallet, "name": call.name, "arguments": shown}


def render_event(index: int, event: EventRecord) -> EmittedJson:
    """Render a decoded event. ``data`` is the record's bytes."""
    return {
        "index": index,
        "extrinsic": event.extrinsic,
        "pallet": event.pallet,
        "name": event.name,
        "data": hex_of(event.data),
        "fields": render_record(registry.decode_event(event)),
    }


def render_error(receipt: Receipt) -> ErrorJson | None:
    """Render the error of an extrinsic's call; None if it succeeded."""
    error = receipt.error
    return None if receipt.ok else {"pallet": error.pallet, "code": error.code, "message": error.message}


def render_outcome(outcome: Outcome, body: tuple[bytes, ...]) -> OutcomeJson:
    """Render a block's receipts, each with its extrinsic's hash, and its events."""
    receipts: list[ReceiptJson] = [
        {
            "index": index,
            "hash": hex_of(extrinsic_hash(raw)),
            "ok": receipt.ok,
            "error": render_error(receipt),
            "fee": str(receipt.fee),
            "weight": str(receipt.weight),
            "firstEvent": receipt.first_event,
            "eventCount": receipt.event_count,
        }
        for index, (receipt, raw) in enumerate(zip(outcome.receipts, body, strict=True))
    ]
    events = [render_event(index, event) for index, event in enumerate(outcome.events)]
    return {"receipts": receipts, "events": events}
