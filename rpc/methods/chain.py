"""``chain_*``: blocks, headers, receipts and events."""

from __future__ import annotations

from functools import lru_cache

from solvent.rpc.answers.basic_types import HashJson, ObjectJson
from solvent.rpc.answers.chain import BlockBodyJson, BlockEventsJson, HeaderJson, SignedBlockJson
from solvent.rpc.encoding import encoded
from solvent.rpc.errors import UnknownBlock
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import HASH, MAX_PAGE, NUMBER, one_or_many, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views.blocks import explain_absence
from solvent.rpc.views.pages import describe_coverage
from solvent.rpc.views.render import hex_of, render_call, render_header, render_outcome
from solvent.runtime.block import Block

TABLE = MethodTable()
CACHED_BYTES = 256 * 1024
"""Longest body of which the answer is remembered: many ask for the newest block."""


@TABLE.method("chain_getBlock", hash=optional(HASH))
def get_block(node: NodeView, hash: bytes | None) -> SignedBlockJson | None:
    """Return a block by hash (default: the best block), or null if it is unknown. ``extrinsics`` are the encoded body
    items, and ``calls`` the decoded ones."""
    hash_ = hash or node.ledger.head
    block = node.ledger.block(hash_)
    if block is None and node.ledger.header(hash_) is not None:
        raise UnknownBlock(explain_absence(node.ledger, hash_))
    if block is None:
        return None
    return {
        "block": _render_cached(block) if sum(map(len, block.body)) <= CACHED_BYTES else render_block(block),
        "justifications": _justifications(node, block.header.number, hash or node.ledger.head),
    }


def render_block(block: Block) -> BlockBodyJson:
    """Render a block, both encoded and decoded."""
    return {
        "header": render_header(block.header),
        "extrinsics": [hex_of(raw) for raw in block.body],
        "calls": [render_call(raw) for raw in block.body],
    }


@lru_cache(maxsize=16)
def _render_cached(block: Block) -> BlockBodyJson:
    return encoded(render_block(block))


def _justifications(node: NodeView, number: int, hash_: bytes) -> list[list[str]] | None:
    """Return the stored justification of exactly this block, if there is one."""
    kept = node.ledger.store.justification(number) if node.ledger.hash_at(number) == hash_ else None
    return None if kept is None else [["GRANDPA", hex_of(kept)]]


@TABLE.method("chain_getGenesis")
def get_genesis(node: NodeView) -> ObjectJson:
    """Return the genesis configuration. The genesis hash follows from it (`solvent.runtime.genesis`), so clients can
    verify it. It omits ``upgrades`` and ``bootnodes``, which some light clients reject."""
    return {name: value for name, value in node.genesis.items() if name not in ("upgrades", "bootnodes")}


@TABLE.method("chain_getSpec")
def get_spec(node: NodeView) -> ObjectJson:
    """Return the genesis file for a node that joins the network. Its ``bootnodes`` start with this node. If an address
    there is a wildcard, such as 0.0.0.0, use the host to which you sent this request."""
    return {**node.genesis, "bootnodes": list(node.bootnodes())}


@TABLE.method("chain_getBlockHash", number=optional(one_or_many(NUMBER, MAX_PAGE)))
def get_block_hash(node: NodeView, number: int | list[int] | None) -> HashJson | list[HashJson | None] | None:
    """Return the hash of the block at a height of the best chain (default: the best block), or null if there is none. A
    list of heights returns a list."""
    if number is None:
        return hex_of(node.ledger.head)
    if isinstance(number, list):
        return [_hash_of(node, height) for height in number]
    return _hash_of(node, number)


def _hash_of(node: NodeView, number: int) -> str | None:
    hash_ = node.ledger.hash_at(number)
    oldest = node.ledger.store.oldest_block()
    if hash_ is None and number < oldest:
        raise UnknownBlock(f"block {number} is not stored on this node; its oldest block is {oldest}")
    return None if hash_ is None else hex_of(hash_)


@TABLE.method("chain_getHeader", hash=optional(HASH))
def get_header(node: NodeView, hash: bytes | None) -> HeaderJson | None:
    """Return a header by block hash (default: the best block), or null if it is unknown."""
    header = node.ledger.header(hash or node.ledger.head)
    return None if header is None else render_header(header)


@TABLE.method("chain_getFinalizedHead")
def get_finalized_head(node: NodeView) -> HashJson:
    """Return the hash of the last finalized block."""
    return hex_of(node.ledger.finalized)


@TABLE.method("chain_getBlockEvents", hash=optional(HASH))
def get_block_events(node: NodeView, hash: bytes | None) -> BlockEventsJson:
    """Return the receipts and decoded events of a block (default: the best block)."""
    hash_ = hash or node.ledger.head
    block, outcome = node.ledger.block(hash_), node.ledger.outcome(hash_)
    if block is None or outcome is None:
        raise UnknownBlock(explain_absence(node.ledger, hash_) + describe_coverage(node.indexes))
    return {
        "hash": hex_of(hash_),
        "number": hex(block.header.number),
        **render_outcome(outcome, block.body),
    }
