"""``state_*``: storage, storage proofs, and runtime metadata."""

from __future__ import annotations

from itertools import islice

from solvent.chain import ledger as chain_ledger
from solvent.chain.storage.views import BlockState
from solvent.rpc.answers.basic_types import BytesJson
from solvent.rpc.answers.node import ChangeSetJson, MetadataJson, ReadProofJson, RuntimeVersionJson
from solvent.rpc.errors import NOT_SCALE, InvalidParameter, UnknownBlock
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import COUNT, HASH, HEX, MAX_PAGE, list_of, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views.metadata import build_metadata, runtime_version
from solvent.rpc.views.render import hex_of
from solvent.runtime import merkle
from solvent.runtime.codec import encode
from solvent.runtime.pallets import system

TABLE = MethodTable()


def state_at(node: NodeView, at: bytes | None) -> BlockState:
    """Return the state after a block, or after the best block for None. Raises `UnknownBlock`."""
    try:
        return node.ledger.state_at(at or node.ledger.head)
    except (chain_ledger.UnknownBlock, chain_ledger.StatePruned) as error:
        raise UnknownBlock(str(error)) from None


def _value(data: bytes | None) -> str | None:
    return None if data is None else hex_of(data)


@TABLE.method("state_getStorage", key=HEX, at=optional(HASH))
def get_storage(node: NodeView, key: bytes, at: bytes | None) -> BytesJson | None:
    """Return the encoded value of a storage key at block ``at`` (default: the best block), or null if there is none."""
    return _value(state_at(node, at).get(key))


@TABLE.method("state_getKeysPaged", prefix=HEX, count=COUNT, startKey=optional(HEX), at=optional(HASH))
def get_keys_paged(
    node: NodeView, prefix: bytes, count: int, startKey: bytes | None, at: bytes | None
) -> list[BytesJson]:
    """List up to ``count`` storage keys that start with ``prefix`` and come after ``startKey``, in ascending order."""
    return [hex_of(key) for key in islice(state_at(node, at).keys(prefix, startKey or b""), count)]


@TABLE.method("state_queryStorageAt", keys=list_of(HEX, MAX_PAGE), at=optional(HASH))
def query_storage_at(node: NodeView, keys: list[bytes], at: bytes | None) -> list[ChangeSetJson]:
    """Return the values of several storage keys at one block, as one change set."""
    hash_ = at or node.ledger.head
    state = state_at(node, hash_)
    return [{"block": hex_of(hash_), "changes": [[hex_of(key), _value(state.get(key))] for key in keys]}]


@TABLE.method("state_getReadProof", keys=list_of(HEX, MAX_PAGE), at=optional(HASH))
def get_read_proof(node: NodeView, keys: list[bytes], at: bytes | None) -> ReadProofJson:
    """Return a Merkle proof of the values, or absence, of ``keys`` under the state root of block ``at``. It is one
    encoded `solvent.runtime.merkle.Proof`."""
    if not keys:
        raise InvalidParameter("keys", "a proof needs at least one key")
    hash_ = at or node.ledger.head
    proof = merkle.prove(state_at(node, hash_).get_node, keys)
    return {"at": hex_of(hash_), "proof": [hex_of(encode(proof))]}


@TABLE.method("state_getMetadata", at=optional(HASH))
def get_metadata(node: NodeView, at: bytes | None = None) -> MetadataJson:
    """Return the runtime's pallets with their calls, storage, events, errors and constants, as JSON. Leave out ``at``:
    the node refuses a request that has it, because such requests come from Substrate's clients, which expect the SCALE
    encoding."""
    if at is not None:
        raise InvalidParameter("at", f"there is no metadata by block. {NOT_SCALE}")
    return build_metadata(system.parameters(node.ledger.state()))


@TABLE.method("state_getRuntimeVersion", at=optional(HASH))
def get_runtime_version(node: NodeView, at: bytes | None) -> RuntimeVersionJson:
    """Return the runtime's name and the versions of its formats. Despite this method's name, it does not say which
    runtime version is active: ``system_rules`` does."""
    state_at(node, at)
    return runtime_version()
