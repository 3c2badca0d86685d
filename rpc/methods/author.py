"""``author_*`` and ``payment_*``: extrinsic submission, fee queries, and this node's session keys."""

from __future__ import annotations

from solvent.chain.pool import AlreadyImported, Banned, PoolError, PoolFull, TooLowPriority
from solvent.chain.rules import rules_of_block
from solvent.rpc.answers.basic_types import BytesJson, HashJson
from solvent.rpc.answers.node import FeeJson, RotatedJson
from solvent.rpc.errors import (
    ALREADY_IMPORTED,
    IMMEDIATELY_DROPPED,
    INVALID_TRANSACTION,
    TEMPORARILY_BANNED,
    TOO_LOW_PRIORITY,
    UNAVAILABLE,
    InvalidParameter,
    RpcError,
)
from solvent.rpc.methods.state import state_at
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT, BOOLEAN, HASH, HEX, list_of, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views.render import hex_of
from solvent.runtime.block import Extrinsic, decode_extrinsic, extrinsic_hash
from solvent.runtime.errors import InvalidExtrinsic, SolventError
from solvent.runtime.salt import is_salted
from solvent.runtime.state import State

TABLE = MethodTable()
MAX_SENDER_KEY_BYTES = 32

_POOL_ERRORS: list[tuple[type[PoolError], int, str]] = [
    (Banned, TEMPORARILY_BANNED, "Transaction is temporarily banned"),
    (AlreadyImported, ALREADY_IMPORTED, "Transaction Already Imported"),
    (TooLowPriority, TOO_LOW_PRIORITY, "Priority is too low"),
    (PoolFull, IMMEDIATELY_DROPPED, "Immediately Dropped"),
]


def invalid(error: InvalidExtrinsic) -> RpcError:
    """Return the RPC error for an invalid extrinsic."""
    return RpcError(INVALID_TRANSACTION, f"Invalid Transaction: {error}", {"code": error.code})


@TABLE.method("author_submitExtrinsic", extrinsic=HEX, senderKey=optional(HEX), mayReplace=optional(BOOLEAN))
def submit_extrinsic(
    node: NodeView, extrinsic: bytes, senderKey: bytes | None = None, mayReplace: bool | None = None
) -> HashJson:
    """Submit a signed, encoded extrinsic to the transaction pool, and return its hash. It is then only pending.
    It replaces a pending extrinsic that has the same nonce and a lower priority, unless `mayReplace` is false.
    The node refuses a duplicate of an extrinsic that it has recently accepted. If that is salted, the error has the
    field `data.isRepeat`, which is true.
    `senderKey` is for runtime 7, which takes no salt: up to 32 random bytes that identify a program. `data.isRepeat`
    then says whether the original came with the same key, and `mayReplace` is false.
    """
    if senderKey is not None and not 0 < len(senderKey) <= MAX_SENDER_KEY_BYTES:
        raise InvalidParameter("senderKey", f"expected 1 to {MAX_SENDER_KEY_BYTES} bytes, got {len(senderKey)}")
    try:
        hash_ = _submit(node, extrinsic, may_replace=senderKey is None and mayReplace is not False)
    except RpcError as error:
        first_key = node.pool.get_sender_key(extrinsic_hash(extrinsic))
        if first_key is not None and is_salted(decode_extrinsic(extrinsic).call):
            error.data = {**(error.data or {}), "isRepeat": True}
        elif senderKey is not None and first_key:
            error.data = {**(error.data or {}), "isRepeat": first_key == senderKey}
        raise
    node.pool.note_local(hash_, senderKey or b"")
    return hex_of(hash_)


def _require_free_nonce(node: NodeView, raw: bytes) -> None:
    """Raise `TooLowPriority` if another pending extrinsic has this one's nonce."""
    extrinsic = decode_extrinsic(raw)
    if not isinstance(extrinsic, Extrinsic):
        return
    pending = node.pool.by_nonce(extrinsic.signer, extrinsic.nonce)
    if pending is not None and pending.raw != raw:
        raise TooLowPriority(f"another pending extrinsic has nonce {extrinsic.nonce}; sign with the next nonce")


def _submit(node: NodeView, extrinsic: bytes, may_replace: bool) -> bytes:
    try:
        if not may_replace:
            _require_free_nonce(node, extrinsic)
        return node.submit(extrinsic)
    except InvalidExtrinsic as error:
        raise invalid(error) from None
    except PoolError as error:
        for kind, code, message in _POOL_ERRORS:
            if isinstance(error, kind):
                raise RpcError(code, f"{message}: {error}") from None
        raise


@TABLE.method("author_pendingExtrinsics")
def pending_extrinsics(node: NodeView) -> list[BytesJson]:
    """List the encoded extrinsics in the transaction pool, at most 1000."""
    return [hex_of(entry.raw) for entry in list(node.pool)[:1000]]


@TABLE.method("payment_queryInfo", extrinsic=HEX, at=optional(HASH))
def query_info(node: NodeView, extrinsic: bytes, at: bytes | None) -> FeeJson:
    """Return the weight and fee of a signed extrinsic. The signature is not checked."""
    hash_ = at or node.ledger.head
    state = State(state_at(node, hash_))
    header = node.ledger.header(hash_)
    assert header is not None
    try:
        rules = rules_of_block(state, header.number + 1, node.ledger.upgrades)
        validity = rules.validate_extrinsic(state, header, extrinsic, verified=True)
    except InvalidExtrinsic as error:
        raise invalid(error) from None
    return {
        "weight": str(validity.weight),
        "class": "operational" if validity.operational else "normal",
        "partialFee": str(validity.fee),
    }


@TABLE.method("author_hasKey", unsafe=True, publicKey=HASH)
def has_key(node: NodeView, publicKey: bytes) -> bool:
    """Return whether this node signs with the session key that has this public key."""
    return publicKey in node.session_keys()


@TABLE.method("author_hasSessionKeys", unsafe=True, sessionKeys=HEX)
def has_session_keys(node: NodeView, sessionKeys: bytes) -> bool:
    """Return whether this node has the session keys that `author_rotateKeys` returned. A Solvent validator uses only
    one session key at a time."""
    return sessionKeys in node.session_keys()


@TABLE.method("author_rotateKeys", unsafe=True)
def rotate_keys(node: NodeView) -> HashJson:
    """Generate a session key in this node's keystore, and return its public key. Register it with
    `solvent validator set-key`. The node keeps signing with its current key until the new one is in the active
    validator set."""
    return hex_of(_rotate(node, None)[0])


@TABLE.method("author_rotateKeysWithOwner", unsafe=True, owner=ACCOUNT)
def rotate_keys_with_owner(node: NodeView, owner: bytes) -> RotatedJson:
    """Generate a session key like `author_rotateKeys`, with a proof that the key agrees to validate for an account.
    `keys` and `proof` are the arguments of `session.set_keys`, which that account must sign."""
    key, proof = _rotate(node, owner)
    return {"keys": hex_of(key), "proof": hex_of(proof)}


def _rotate(node: NodeView, owner: bytes | None) -> tuple[bytes, bytes]:
    try:
        return node.rotate_keys(owner)
    except SolventError as error:
        raise RpcError(UNAVAILABLE, f"No session key was generated: {error}") from None


@TABLE.method("author_removeExtrinsic", unsafe=True, hashes=list_of(HASH, 1000))
def remove_extrinsic(node: NodeView, hashes: list[bytes]) -> list[HashJson]:
    """Remove extrinsics, and those that depend on them, from this node's pool. Return the hashes of the removed ones.
    Other nodes may still have them."""
    present = [hash_ for hash_ in hashes if hash_ in node.pool]
    for hash_ in present:
        node.pool.on_invalid(hash_, node.now())
    node.bell.ring()
    return [hex_of(hash_) for hash_ in present]
