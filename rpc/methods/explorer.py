"""``explorer_*``: search, blocks, extrinsics, events and network statistics."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from heapq import merge
from itertools import chain, islice
from typing import Any, Literal, TypeVar

from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.chain import (
    BlockDetailJson,
    BlockSummaryJson,
    EventJson,
    ExtrinsicJson,
    ListedExtrinsicJson,
    PendingJson,
    StoredBlockJson,
    StoredExtrinsicJson,
)
from solvent.rpc.answers.explorer import CountedJson, MatchJson, StatisticsJson
from solvent.rpc.errors import InvalidParameter
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import kind_prefix, name_prefix, place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import HASH, NUMBER_OR_HASH, TEXT, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views import blocks
from solvent.rpc.views.addresses import LENGTH, accounts_from
from solvent.rpc.views.blocks import NoSuchBlock
from solvent.rpc.views.pages import (
    CURSOR,
    LIMIT,
    MAX_SCAN,
    indexed_from,
    page_of,
    require_index,
    require_unpruned,
    require_whole_index,
    rows_page,
)
from solvent.rpc.views.render import hex_of
from solvent.rpc.views.sync_status import render_sync_state
from solvent.runtime import registry
from solvent.runtime.block import Block
from solvent.runtime.crypto import from_ss58, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, blobs, disputes, session, tasks, treasury, workers
from solvent.runtime.pallets.disputes import DisputeStatus
from solvent.runtime.pallets.tasks import TaskStatus

T = TypeVar("T")

TABLE = MethodTable()
MAX_MATCHES = 20
MAX_NAMES_SCANNED = 20_000
"""Names whose middle is searched. A name's beginning is found among any number."""
MAX_NAMES_READ = 10
"""Tasks that are looked at for a part of a name, so that those of hashes have room beside them."""
SHORTEST_PREFIX = 4
Kind = Literal["block", "extrinsic", "account", "task", "dispute", "placement"]
SEARCHED: tuple[tuple[bytes, Kind], ...] = (
    (b"b", "block"),
    (b"x", "extrinsic"),
    (b"T", "task"),
    (b"A", "account"),
    (b"H", "placement"),
)
"""Rows of the index by their letter -> what their keys are hashes of."""


@TABLE.method("explorer_statistics")
def statistics(node: NodeView) -> StatisticsJson:
    """Return network statistics: heights, token totals, and the numbers of tasks, disputes, workers and validators."""
    ledger, state = node.ledger, node.ledger.state()
    if node.indexes is not None:
        node.indexes.refresh()
    figures = _count(node.indexes)
    return {
        "chain": node.chain_name,
        "version": node.version,
        "genesisHash": hex_of(ledger.genesis_hash),
        "time": blocks.time_at(ledger, ledger.head_number),
        "best": {"number": hex(ledger.head_number), "hash": hex_of(ledger.head)},
        "finalized": {"number": hex(ledger.finalized_number), "hash": hex_of(ledger.finalized)},
        "blockMilliseconds": blocks.mean_block_milliseconds(node.ledger),
        "issuance": str(balances.ISSUANCE.get(state)),
        "treasury": str(balances.free(state, treasury.ACCOUNT)),
        "hasFaucet": node.faucet is not None,
        "peers": node.peer_count(),
        "isSyncing": node.is_syncing(),
        "sync": render_sync_state(node),
        "clockOffset": round(node.clock_offset(), 1),
        "pool": len(node.pool),
        **figures,
        "workers": {
            **{role: len(workers.ROSTER.get(state, role) or ()) for role in workers.ROLES},
            "holder": len(blobs.ROSTER.get(state)),
        },
        "validators": len(session.MEMBERS.get(state)) or 1,
    }


def _count(indexes: Indexes | None) -> CountedJson:
    if indexes is None:
        return {
            "indexed": None,
            "extrinsics": None,
            "events": None,
            "accounts": None,
            "tasks": None,
            "disputes": None,
            "paid": None,
            "slashed": None,
        }
    tasks: Any = {"total": indexes.counter("tasks")}
    tasks.update({status: indexes.counter("task:" + status) for status in TaskStatus})
    counted: Any = {"total": indexes.counter("disputes")}
    counted.update({status: indexes.counter("dispute:" + status) for status in DisputeStatus})
    return {
        "indexed": {"number": hex(indexes.cursor.number), "from": indexed_from(indexes)},
        "extrinsics": indexes.counter("extrinsics"),
        "events": indexes.counter("events"),
        "accounts": indexes.counter("accounts"),
        "tasks": tasks,
        "disputes": counted,
        "paid": str(indexes.counter("paid")),
        "slashed": str(indexes.counter("slashed")),
    }


# --- search


@TABLE.method("explorer_search", query=TEXT)
def search(node: NodeView, query: str) -> list[MatchJson]:
    """Search for blocks, extrinsics, accounts, tasks, disputes and placements, best match first. The query is a number,
    an address or hash or a prefix of one, or a part of a task's name. Addresses and hashes may be abbreviated, as in
    ``5DWgEQ…iHSDK1``. If nothing matches and the index does not cover the whole chain, the call fails instead of
    returning an empty list."""
    indexes = require_index(node)
    text = query.strip()
    beginning, cut, end = text.replace("...", "\N{HORIZONTAL ELLIPSIS}").partition("\N{HORIZONTAL ELLIPSIS}")
    matches = [*_search_numbers(node, text), *_search_account(node, text), *_search_names(node, indexes, text)]
    matches += _search_addresses(indexes, beginning, end)
    matches += [hit for hit in _search_hashes(node, indexes, beginning) if not cut or hit["id"].endswith(end.lower())]
    if not matches and re.fullmatch("(0x)?[0-9a-f]{64}", text.lower()):
        require_unpruned(indexes, bytes.fromhex(text[-64:]))
    if not matches:
        require_whole_index(indexes, repr(text[:80]))
    return matches[:MAX_MATCHES]


def _match(kind: Kind, id_: str, label: str) -> MatchJson:
    return {"kind": kind, "id": id_, "label": label}


def _search_numbers(node: NodeView, text: str) -> Iterator[MatchJson]:
    digits = re.sub("(?<=[0-9])[\\s,](?=[0-9])", "", text).removeprefix("#")  # as pages group them
    if not re.fullmatch(r"[0-9]{1,15}", digits):
        return
    number = int(digits)
    hash_ = node.ledger.hash_at(number)
    if hash_ is not None:
        yield _match("block", hex_of(hash_), f"block {number}")
    dispute = disputes.DISPUTES.get(node.ledger.state(), number)
    if dispute is not None:
        yield _match("dispute", str(number), f"dispute {number}, {dispute.status.replace('_', ' ')}")


def _search_account(node: NodeView, text: str) -> Iterator[MatchJson]:
    with suppress(SolventError):
        account = from_ss58(text)
        owner = session.KEY_OWNERS.get(node.ledger.state(), account)
        if owner is not None:
            yield _match("account", to_ss58(owner), f"{to_ss58(owner)}, the owner of this session key")
        yield _match("account", to_ss58(account), to_ss58(account))


def _search_addresses(indexes: Indexes, beginning: str, end: str) -> Iterator[MatchJson]:
    """Find accounts by their address's prefix and suffix, since pages show addresses without their middle."""
    between = accounts_from(beginning) if SHORTEST_PREFIX <= len(beginning) < LENGTH else None
    if between is None:
        return
    first, last = (int.from_bytes(bound, "big") for bound in between)
    before = b"A" + (first - 1).to_bytes(32, "big") if first else b""
    match_count = 0
    for key, _ in islice(indexes.rows(b"A", before, newest_first=False), MAX_SCAN):
        address = to_ss58(key[1:])
        if int.from_bytes(key[1:], "big") > last or match_count == MAX_MATCHES // 4:
            return
        if address.startswith(beginning) and address.endswith(end):
            match_count += 1
            yield _match("account", address, address)


def _search_names(node: NodeView, indexes: Indexes, text: str) -> Iterator[MatchJson]:
    """Find tasks by a part of their name, those that begin so first. The index also has their former names."""
    if not text or not text.isascii():
        return
    state, prefix = node.ledger.state(), name_prefix(text)
    beginning = (key for key, _ in indexes.rows(prefix, newest_first=False))
    scanned = (key for key, _ in islice(indexes.rows(name_prefix(""), newest_first=False), MAX_NAMES_SCANNED))
    within = (key for key in scanned if prefix[1:] in key[1:-33] and not key.startswith(prefix))
    for key in islice(chain(beginning, within), MAX_NAMES_READ):
        task, called = key[-32:], key[1:-33]
        name = tasks.NAMES.get(state, task)
        if name is not None and name.lower().encode() == called:
            yield _match("task", hex_of(task), f"{name}, task {hex_of(task)}")


def _search_hashes(node: NodeView, indexes: Indexes, text: str) -> Iterator[MatchJson]:
    digits = text.lower().removeprefix("0x")
    if not re.fullmatch(f"[0-9a-f]{{{SHORTEST_PREFIX},64}}", digits):
        return
    even = bytes.fromhex(digits[: len(digits) // 2 * 2])
    if len(digits) == 64 and indexes.get(b"b" + even) is None:  # the index has only executed blocks
        header = node.ledger.header(even)
        if header is not None and node.ledger.hash_at(header.number) == even:
            yield _match("block", hex_of(even), f"block {header.number} {hex_of(even)}")
    for letter, kind in SEARCHED:
        matches = 0
        for key, value in indexes.rows(letter + even, newest_first=False):
            if not key[1:].hex().startswith(digits):
                continue
            shown = to_ss58(key[1:]) if kind == "account" else hex_of(key[1:])
            where = f" {place_of(value)[0]}" if kind == "block" else ""
            yield _match(kind, shown, f"{kind}{where} {shown}")
            matches += 1
            if matches == MAX_MATCHES // 4:
                break


# --- blocks


@TABLE.method("explorer_blocks", limit=LIMIT, cursor=CURSOR)
def list_blocks(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[BlockSummaryJson]:
    """List the blocks of the best chain that this node has executed, newest first."""
    ledger = node.ledger
    return _page_of_blocks(node, limit, cursor, lambda hash_, _: blocks.summarize(ledger, blocks.load(ledger, hash_)))


@TABLE.method("explorer_storedBlocks", limit=LIMIT, cursor=CURSOR)
def list_stored_blocks(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[StoredBlockJson]:
    """List the blocks of the best chain, newest first, including those that were downloaded after a warp sync."""
    return _page_of_blocks(node, limit, cursor, partial(blocks.summarize_stored, node.ledger))


def _page_of_blocks(
    node: NodeView, limit: int | None, cursor: bytes | None, show: Callable[[bytes, Block], T]
) -> PageJson[T]:
    """Return a page of blocks. If the list ends above genesis, ``indexedFrom`` of its last page says where."""
    ledger = node.ledger
    newest = ledger.head_number if cursor is None else int.from_bytes(cursor[:8], "big") - 1
    ends_at = None

    def summaries() -> Iterator[tuple[bytes, T]]:
        nonlocal ends_at
        for number in range(min(newest, ledger.head_number), -1, -1):
            hash_ = ledger.hash_at(number)
            stored = ledger.block(hash_) if hash_ else None
            if hash_ is not None and stored is not None:
                with suppress(NoSuchBlock):
                    yield number.to_bytes(8, "big"), show(hash_, stored)
                    continue
            ends_at = hex(number + 1)
            return

    page: PageJson[T] = page_of(summaries(), limit, lambda summary: summary)
    return {**page, "indexedFrom": ends_at}


@TABLE.method("explorer_block", block=NUMBER_OR_HASH)
def block(node: NodeView, block: int | bytes) -> BlockDetailJson | None:
    """Return a block by number or hash, with all its extrinsics and events, or null if there is none. If the block may
    be older than the node's oldest block, the call fails instead of returning null.
    A node that joined by warp sync may have downloaded older blocks without executing them. For those blocks, the
    answer lacks the results of execution, and ``unexecuted`` is set."""
    ledger = node.ledger
    hash_ = block if isinstance(block, bytes) else ledger.hash_at(block)
    if hash_ is None:
        if isinstance(block, int) and block <= ledger.head_number:
            raise NoSuchBlock(
                f"block {block} is not stored on this node; its oldest block is {ledger.store.oldest_block()}"
            )
        return None
    if ledger.header(hash_) is None:
        oldest = ledger.store.oldest_block()
        if oldest > 1:
            raise NoSuchBlock(f"block {hex_of(hash_)} is not stored on this node; its oldest block is {oldest}")
        return None
    stored = ledger.block(hash_)
    if stored is not None and ledger.outcome(hash_) is None:
        first = None if node.indexes is None else indexed_from(require_index(node))
        return blocks.detail_downloaded(ledger, hash_, stored, first)
    return blocks.detail(ledger, blocks.load(ledger, hash_))


@TABLE.method("explorer_extrinsic", hash=HASH)
def extrinsic(node: NodeView, hash: bytes) -> ExtrinsicJson | PendingJson | None:
    """Return an included or pending signed extrinsic by hash, or null if there is none. The call fails instead of
    returning null if the index does not cover the whole chain, or if the extrinsic may be in a pruned block. It also
    fails if the node has not executed the extrinsic's block: `explorer_storedExtrinsic` finds such an extrinsic."""
    indexes = require_index(node)
    place = indexes.extrinsic(hash)
    if place is not None:
        executed = blocks.at_height(node.ledger, place[0])
        return blocks.extrinsic_of(node.ledger, executed, place[1])
    entry = node.pool.get(hash)
    if entry is None:
        _require_absence_known(indexes, hash)
        return None
    return {**blocks.write_out(entry.raw), "pending": True}


@TABLE.method("explorer_storedExtrinsic", hash=HASH)
def stored_extrinsic(node: NodeView, hash: bytes) -> StoredExtrinsicJson | None:
    """Return an included signed extrinsic by hash, without its result, or null if there is none. It also finds those of
    blocks that were downloaded after a warp sync. If the index does not cover the whole chain, or the hash may be in a
    pruned block, the call fails instead of returning null."""
    indexes = require_index(node)
    place = indexes.extrinsic(hash)
    if place is None:
        _require_absence_known(indexes, hash)
        return None
    return blocks.stored_extrinsic_at(node.ledger, *place)


def _require_absence_known(indexes: Indexes, hash_: bytes) -> None:
    require_unpruned(indexes, hash_)
    require_whole_index(indexes, f"extrinsic {hex_of(hash_)}")


@TABLE.method("explorer_extrinsics", limit=LIMIT, cursor=CURSOR)
def list_extrinsics(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[ListedExtrinsicJson]:
    """List signed extrinsics, newest first, without their events. Byte strings in arguments are truncated to 128 bytes,
    as in `explorer_block`; `explorer_extrinsic` returns them in full."""

    def show(key: bytes, _: bytes) -> ListedExtrinsicJson:
        height, index = place_of(key)
        shown = blocks.list_extrinsic(node.ledger, blocks.at_height(node.ledger, height), index)
        return {**shown, "arguments": blocks.shorten(shown["arguments"])}

    return rows_page(require_index(node), b"e", limit, cursor, show)


@TABLE.method("explorer_events", kind=optional(TEXT), limit=LIMIT, cursor=CURSOR)
def list_events(node: NodeView, kind: str | None, limit: int | None, cursor: bytes | None) -> PageJson[EventJson]:
    """List events, newest first, optionally only those of a pallet or of one kind, such as ``balances.Transferred``."""
    indexes = require_index(node)
    streams = [_places(indexes, kind_prefix(pallet, name), cursor) for pallet, name in _event_kinds(kind)]
    places = merge(*streams, reverse=True)

    def show(place: bytes) -> EventJson:
        height, position = place_of(place)
        return blocks.event_of(blocks.at_height(node.ledger, height), position)

    return page_of(((place, place) for place in places), limit, show, indexes)


def _places(indexes: Indexes, prefix: bytes, cursor: bytes | None) -> Iterator[bytes]:
    for key, _ in indexes.rows(prefix, prefix + cursor if cursor else b""):
        yield key[-12:]


def _event_kinds(kind: str | None) -> list[tuple[str, str]]:
    """Return the (pallet, name) pairs that a filter matches. Raises -32602 if there are none."""
    pallet, dot, name = (kind or "").partition(".")
    chosen = [
        (known.name, event)
        for known in registry.PALLETS
        for event in known.events
        if (not kind or known.name == pallet) and (not dot or event == name)
    ]
    if not chosen:
        raise InvalidParameter("kind", f"unknown event kind {kind!r}; state_getMetadata lists all events")
    return chosen
