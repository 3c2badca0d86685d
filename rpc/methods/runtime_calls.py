"""``state_call``, ``system_dryRun`` and ``author_tryExtrinsic``: runtime calls and dry runs on a block's state."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from solvent.chain.rules import Executive, rules_in_force, rules_of_block
from solvent.rpc.answers.basic_types import BytesJson
from solvent.rpc.answers.node import DryRunJson
from solvent.rpc.errors import NOT_SCALE, UNAVAILABLE, InvalidParameter, RpcError
from solvent.rpc.methods.author import invalid
from solvent.rpc.methods.state import state_at
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import HASH, HEX, TEXT, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views.metadata import runtime_version
from solvent.rpc.views.render import hex_of, render_error, render_event
from solvent.runtime.block import Extrinsic, Header, Seal, Slot, decode_extrinsic
from solvent.runtime.codec import AccountId, decode, encode
from solvent.runtime.errors import CodecError, InvalidBlock, InvalidExtrinsic
from solvent.runtime.pallets import system, timestamp
from solvent.runtime.state import State

TABLE = MethodTable()
MAX_WAITING_BEFORE = 16
"""Waiting extrinsics of its signer after which one is still tried."""


def _account_nonce(state: State, header: Header, data: bytes) -> Any:
    return system.nonce(state, decode(data, AccountId))


def _query_info(state: State, header: Header, data: bytes) -> Any:
    validity = rules_in_force(state).validate_extrinsic(state, header, data, verified=True)
    return validity.weight, "operational" if validity.operational else "normal", validity.fee


def _validate(state: State, header: Header, data: bytes) -> Any:
    validity = rules_in_force(state).validate_extrinsic(state, header, data)
    return validity.priority, validity.requires, validity.provides, validity.longevity


def _version(state: State, header: Header, data: bytes) -> Any:
    version = runtime_version()
    return version["specName"], version["specVersion"], version["transactionVersion"]


FUNCTIONS: dict[str, Callable[[State, Header, bytes], Any]] = {
    "Core_version": _version,
    "AccountNonceApi_account_nonce": _account_nonce,
    "TransactionPaymentApi_query_info": _query_info,
    "TaggedTransactionQueue_validate_transaction": _validate,
}
"""Name of a runtime function -> what computes it from (state, header, argument bytes)."""


@TABLE.method("state_call", method=TEXT, data=HEX, at=optional(HASH))
def state_call(node: NodeView, method: str, data: bytes, at: bytes | None) -> BytesJson:
    """Call a runtime function and return its encoded result. For ``Core_version``, ``data`` is empty. For
    ``AccountNonceApi_account_nonce``, it is an encoded account. For ``TransactionPaymentApi_query_info`` and
    ``TaggedTransactionQueue_validate_transaction``, it is an extrinsic."""
    if method.startswith("Metadata_"):
        raise InvalidParameter("method", NOT_SCALE)
    function = FUNCTIONS.get(method)
    if function is None:
        raise InvalidParameter("method", f"unknown runtime function {method!r}; expected one of {', '.join(FUNCTIONS)}")
    state, header = _block(node, at)
    try:
        rules_of_block(state, header.number + 1, node.ledger.upgrades)  # an upgrade due by then counts
        return hex_of(encode(function(state, header, data)))
    except InvalidExtrinsic as error:
        raise invalid(error) from None
    except CodecError as error:
        raise InvalidParameter("data", str(error)) from None


def _block(node: NodeView, at: bytes | None) -> tuple[State, Header]:
    hash_ = at or node.ledger.head
    state, header = State(state_at(node, hash_)), node.ledger.header(hash_)
    assert header is not None
    return state, header


@TABLE.method("system_dryRun", unsafe=True, extrinsic=HEX, at=optional(HASH))
def dry_run(node: NodeView, extrinsic: bytes, at: bytes | None) -> DryRunJson:
    """Dry-run a signed extrinsic in a block of its own on top of ``at``. Return its error or events, and its fee."""
    return _try_out(node, at, extrinsic)


@TABLE.method("author_tryExtrinsic", rationed=True, extrinsic=HEX)
def try_extrinsic(node: NodeView, extrinsic: bytes) -> DryRunJson:
    """Dry-run a signed extrinsic in the next block, after its signer's pending extrinsics. Return its error or events,
    and its fee. Nothing is stored or gossiped. A node that serves only safe methods spends at most 10 % of its time on
    dry runs, and 2.5 % on those from one IP address. Beyond either limit, the call fails with -32999."""
    state, parent = _block(node, None)
    try:
        rules = rules_of_block(state, parent.number + 1, node.ledger.upgrades)
        rules.validate_extrinsic(state, parent, extrinsic)  # no block is begun for one that is forged or cannot pay
    except InvalidExtrinsic as error:
        raise invalid(error) from None
    signed = decode_extrinsic(extrinsic)
    assert isinstance(signed, Extrinsic)
    nonces = range(system.nonce(state, signed.signer), signed.nonce)[:MAX_WAITING_BEFORE]
    waiting = (node.pool.by_nonce(signed.signer, nonce) for nonce in nonces)
    return _try_out(node, None, extrinsic, [entry.raw for entry in waiting if entry is not None])


def _try_out(node: NodeView, at: bytes | None, extrinsic: bytes, before: Sequence[bytes] = ()) -> DryRunJson:
    state, parent = _block(node, at)
    try:
        rules = rules_of_block(state, parent.number + 1, node.ledger.upgrades)
        context = rules.initialize_block(state, parent, _next_digest(state, parent))
        for raw in (*_inherents(rules, state, context.slot, parent.number), *before):
            rules.apply_extrinsic(context, raw)
        receipt = rules.apply_extrinsic(context, extrinsic)
    except InvalidExtrinsic as error:
        raise invalid(error) from None
    except InvalidBlock as error:
        raise RpcError(UNAVAILABLE, f"cannot dry-run on top of this block: {error}") from None
    events = range(receipt.first_event, receipt.first_event + receipt.event_count)
    return {
        "ok": receipt.ok,
        "error": render_error(receipt),
        "fee": str(receipt.fee),
        "weight": str(receipt.weight),
        "events": [render_event(index, context.events[index]) for index in events],
    }


def _next_digest(state: State, parent: Header) -> tuple[Any, ...]:
    """Return the parent's digest, one slot later."""
    slots = [item for item in parent.digest if isinstance(item, Slot)]
    if not slots:
        raise RpcError(UNAVAILABLE, "cannot dry-run on the genesis block; wait for block 1")
    rest = [item for item in parent.digest if not isinstance(item, Slot | Seal)]
    return (Slot(slots[0].slot + 1, slots[0].author), *rest[:1])


def _inherents(rules: Executive, state: State, slot: int, parent_number: int) -> tuple[bytes, ...]:
    if system.has_one_author(state):
        return rules.build_inherents(timestamp.earliest_next(state))
    return rules.build_inherents(timestamp.slot_start(state, slot), system.finalized(state, parent_number))
