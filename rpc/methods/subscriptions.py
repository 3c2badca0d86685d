"""RPC subscriptions. They have no queues: when the connection is ready, each polls the chain for what is new.

A slow client therefore costs nothing. It gets up to `MAX_HEADS` new heads, or only the newest if it has missed more,
and a task's complete timeline in batches. `poll` returns the results to send now, and `is_over` ends the subscription
after them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Generic, Protocol, TypeVar

from solvent.chain.ledger import Ledger
from solvent.rpc.answers.basic_types import HashJson
from solvent.rpc.answers.chain import BlockNewsJson, HeaderJson
from solvent.rpc.answers.disputes import DisputeSummaryJson
from solvent.rpc.answers.node import ChangeSetJson, WatchJson
from solvent.rpc.answers.tasks import TimelineNewsJson
from solvent.rpc.index.rows import place_key
from solvent.rpc.methods.author import submit_extrinsic
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import HASH, HEX, NUMBER, list_of
from solvent.rpc.table import MethodTable
from solvent.rpc.views import blocks
from solvent.rpc.views import tasks as task_views
from solvent.rpc.views.blocks import NoSuchBlock
from solvent.rpc.views.disputes import descent
from solvent.rpc.views.pages import require_index
from solvent.rpc.views.render import hex_of, render_header
from solvent.rpc.views.timeline import entries_after, last_place
from solvent.runtime.block import Extrinsic, decode_extrinsic, extrinsic_hash
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.pallets import disputes, tasks

TABLE = MethodTable()
MAX_HEADS = 16
"""Heads that are announced one by one; of more, only the newest."""
MAX_KEYS = 100
PORTION = 50
MAX_SCAN = 4096
"""Blocks that one look for an extrinsic goes through."""


T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class Subscription(Protocol[T_co]):
    """One subscriber's position in a stream of results. Mutable."""

    is_over: bool

    def poll(self, node: NodeView) -> Sequence[T_co]:
        """Return the new results. This is cheap if there are none."""


class Heads(Generic[T]):
    """New heads, best or finalized, shown by ``show`` (hash, blocks skipped)."""

    is_over = False

    def __init__(self, head: Callable[[Ledger], bytes], show: Callable[[Ledger, bytes, int], T]) -> None:
        self._head, self._show = head, show
        self._last: bytes | None = None
        self._number = -1
        self._unshown = 0

    def poll(self, node: NodeView) -> Sequence[T]:
        ledger = node.ledger
        head = self._head(ledger)
        if head == self._last:
            return ()
        fresh, skipped = [head], 0
        header = ledger.header(head)
        assert header is not None
        number = header.number
        while self._last is not None and header is not None and header.number > self._number + 1:
            if len(fresh) == MAX_HEADS:
                fresh, skipped = [head], number - self._number - 1
                break
            parent, header = header.parent, ledger.header(header.parent)
            if header is not None:  # below a block that was downloaded with its state there may be none
                fresh.append(parent)
        self._last, self._number = head, number
        shown = []
        for hash_ in reversed(fresh):
            try:
                shown.append(self._show(ledger, hash_, skipped + self._unshown))
            except NoSuchBlock:  # the target of a warp sync was not executed, and has no summary
                self._unshown += skipped + 1
            else:
                self._unshown = 0
        return shown


@lru_cache(maxsize=64)
def _show_header(ledger: Ledger, hash_: bytes, skipped: int) -> HeaderJson:
    header = ledger.header(hash_)
    assert header is not None
    return render_header(header)


def _show_summary(ledger: Ledger, hash_: bytes, skipped: int) -> BlockNewsJson:
    return {**blocks.summarize(ledger, blocks.load(ledger, hash_)), "skipped": skipped}


@TABLE.subscription("chain_subscribeNewHeads", "chain_unsubscribeNewHeads", "chain_newHead")
def subscribe_new_heads(node: NodeView) -> Subscription[HeaderJson]:
    """Subscribe to the headers of new best blocks, starting with the current one."""
    return Heads(lambda ledger: ledger.head, _show_header)


@TABLE.subscription("chain_subscribeFinalizedHeads", "chain_unsubscribeFinalizedHeads", "chain_finalizedHead")
def subscribe_finalized_heads(node: NodeView) -> Subscription[HeaderJson]:
    """Subscribe to the headers of finalized blocks, starting with the current one."""
    return Heads(lambda ledger: ledger.finalized, _show_header)


@TABLE.subscription("explorer_subscribeBlocks", "explorer_unsubscribeBlocks", "explorer_block")
def subscribe_blocks(node: NodeView) -> Subscription[BlockNewsJson]:
    """Subscribe to summaries of new best blocks, starting with the current one. ``skipped`` counts omitted blocks."""
    return Heads(lambda ledger: ledger.head, _show_summary)


class StorageChanges:
    """The values at some keys, whenever one of them changes."""

    is_over = False

    def __init__(self, keys: list[bytes]) -> None:
        self._keys = list(dict.fromkeys(keys))
        self._known: dict[bytes, bytes | None] | None = None
        self._head = b""

    def poll(self, node: NodeView) -> Sequence[ChangeSetJson]:
        head = node.ledger.head
        if head == self._head:
            return ()
        self._head = head
        state = node.ledger.state_at(head)
        values = {key: state.get(key) for key in self._keys}
        known = self._known
        changed = [key for key in self._keys if known is None or values[key] != known[key]]
        self._known = values
        if not changed:
            return ()
        shown = [[hex_of(key), None if (value := values[key]) is None else hex_of(value)] for key in changed]
        return [{"block": hex_of(head), "changes": shown}]


@TABLE.subscription("state_subscribeStorage", "state_unsubscribeStorage", "state_storage", keys=list_of(HEX, MAX_KEYS))
def subscribe_storage(node: NodeView, keys: list[bytes]) -> Subscription[ChangeSetJson]:
    """Subscribe to storage keys. The first notification has all values; later ones have those that a new best block
    changed."""
    return StorageChanges(keys)


@lru_cache(maxsize=64)
def _changed_by(ledger: Ledger, block: bytes) -> frozenset[bytes] | None:
    keys = ledger.changed_by(block)
    return None if keys is None else frozenset(keys)


class Changes:
    """The best block, whenever something under some prefixes has changed."""

    is_over = False

    def __init__(self, prefixes: list[bytes]) -> None:
        self._prefixes = tuple(dict.fromkeys(prefixes))
        self._head = b""

    def poll(self, node: NodeView) -> Sequence[HashJson]:
        before, self._head = self._head, node.ledger.head
        if self._head == before or not self._may_differ(node.ledger, before):
            return ()
        return [hex_of(self._head)]

    def _may_differ(self, ledger: Ledger, before: bytes) -> bool:
        """Return whether the watched state may differ from that after the previous best block."""
        hash_ = self._head
        for _ in range(MAX_HEADS):
            header, keys = ledger.header(hash_), _changed_by(ledger, hash_)
            if header is None or keys is None or any(key.startswith(self._prefixes) for key in keys):
                return True
            if header.parent == before:
                return False
            hash_ = header.parent
        return True


@TABLE.subscription(
    "state_subscribeChanges", "state_unsubscribeChanges", "state_changes", prefixes=list_of(HEX, MAX_KEYS)
)
def subscribe_changes(node: NodeView, prefixes: list[bytes]) -> Subscription[HashJson]:
    """Subscribe to changes under storage ``prefixes``. Sends the best block's hash immediately, and again whenever a
    new best block changes a matching key, so that a client need not inspect every block."""
    return Changes(prefixes)


@lru_cache(maxsize=256)
def _hashes_in(ledger: Ledger, block: bytes) -> frozenset[bytes]:
    stored = ledger.block(block)
    return frozenset(extrinsic_hash(raw) for raw in stored.body) if stored else frozenset()


class Watch:
    """A subscription to the status of one extrinsic."""

    def __init__(self, node: NodeView, raw: bytes) -> None:
        self.is_over = False
        self._raw, self._hash = raw, extrinsic_hash(raw)
        self._floor = node.ledger.finalized_number
        self._scanned = node.ledger.head
        self._included: tuple[int, bytes] | None = None
        self._is_announced = False

    def poll(self, node: NodeView) -> Sequence[WatchJson]:
        results: list[WatchJson] = []
        if not self._is_announced:
            self._is_announced = True
            results.append("ready")
        if self._included is not None and node.ledger.hash_at(self._included[0]) != self._included[1]:
            results.append({"retracted": hex_of(self._included[1])})
            self._included, self._scanned = None, b""
        if self._included is None:
            self._look(node.ledger)
            if self._included is not None:
                results.append({"inBlock": hex_of(self._included[1])})
            elif self._hash not in node.pool:
                results.append(self._lost(node))
                self.is_over = True
        if self._included is not None and node.ledger.finalized_number >= self._included[0]:
            results.append({"finalized": hex_of(self._included[1])})
            self.is_over = True
        return results

    def _look(self, ledger: Ledger) -> None:
        """Scan the blocks of the best chain since the last poll."""
        hash_, scanned = ledger.head, 0
        while hash_ != self._scanned and scanned < MAX_SCAN:
            header = ledger.header(hash_)
            if header is None or header.number <= self._floor:
                break
            if self._hash in _hashes_in(ledger, hash_):
                self._included = (header.number, hash_)
                break
            hash_, scanned = header.parent, scanned + 1
        self._scanned = ledger.head

    def _lost(self, node: NodeView) -> WatchJson:
        """Return why an extrinsic is neither in a block nor in the pool."""
        item = decode_extrinsic(self._raw)
        if isinstance(item, Extrinsic):
            usurper = node.pool.by_nonce(item.signer, item.nonce)
            if usurper is not None:
                return {"usurped": hex_of(usurper.hash)}
        try:
            node.ledger.validate(self._raw)
        except InvalidExtrinsic:
            return "invalid"
        return "dropped"


@TABLE.subscription(
    "author_submitAndWatchExtrinsic", "author_unwatchExtrinsic", "author_extrinsicUpdate", extrinsic=HEX
)
def submit_and_watch(node: NodeView, extrinsic: bytes) -> Subscription[WatchJson]:
    """Submit an extrinsic and subscribe to its status.

    - ``ready``: the node has accepted the extrinsic.
    - ``inBlock``: the extrinsic is in a block of the best chain.
    - ``retracted``: that block has left the best chain.
    - ``finalized``: the extrinsic is in a finalized block.
    - ``usurped``: another extrinsic with the same signer and nonce has replaced it in the transaction pool.
    - ``dropped``: the extrinsic is still valid, but has left the transaction pool.
    - ``invalid``: the extrinsic is no longer valid, and has left the transaction pool.
    """
    watch = Watch(node, extrinsic)
    submit_extrinsic(node, extrinsic)
    return watch


class Timeline:
    """New entries of a task's timeline, none left out."""

    is_over = False

    def __init__(self, node: NodeView, task: bytes) -> None:
        self._task = task
        self._place = last_place(require_index(node), task)
        self._block = b""
        self._is_announced = False

    def poll(self, node: NodeView) -> Sequence[TimelineNewsJson]:
        indexes = require_index(node)
        height = int.from_bytes(self._place[:8], "big")
        if self._block and node.ledger.hash_at(height) != self._block:
            self._place, self._block = place_key(node.ledger.finalized_number + 1, -1), b""
        entries = list(entries_after(node, indexes, self._task, self._place, PORTION))
        if not entries and self._is_announced:
            return ()
        self._is_announced = True
        if entries:
            self._place = entries[-1][0]
            self._block = bytes.fromhex(entries[-1][1]["blockHash"][2:])
        state = node.ledger.state()
        task = tasks.TASKS.get(state, self._task)
        summary = None if task is None else task_views.summarize(node, state, self._task, task)
        return [{"task": summary, "entries": [entry for _, entry in entries]}]


@TABLE.subscription("tasks_subscribeTimeline", "tasks_unsubscribeTimeline", "tasks_timeline", task=HASH)
def subscribe_timeline(node: NodeView, task: bytes) -> Subscription[TimelineNewsJson]:
    """Subscribe to a task. Sends its summary immediately, and again with each batch of new timeline entries."""
    return Timeline(node, task)


class DisputeUpdates:
    """A subscription to a dispute's summary, sent after each move."""

    is_over = False

    def __init__(self, number: int) -> None:
        self._number = number
        self._last: Any = ()

    def poll(self, node: NodeView) -> Sequence[DisputeSummaryJson | None]:
        state = node.ledger.state()
        dispute = disputes.DISPUTES.get(state, self._number)
        if dispute == self._last:
            return ()
        self._last = dispute
        try:
            return [None if dispute is None else descent.summarize(node, state, self._number, dispute)]
        except NoSuchBlock:
            return ()


@TABLE.subscription("disputes_subscribe", "disputes_unsubscribe", "disputes_update", dispute=NUMBER)
def subscribe_dispute(node: NodeView, dispute: int) -> Subscription[DisputeSummaryJson | None]:
    """Subscribe to a dispute. Sends its summary immediately, after each move, and when it ends."""
    return DisputeUpdates(dispute)


class Requests:
    """A subscription to new requests for blobs that the node lacks."""

    is_over = False

    def __init__(self, node: NodeView) -> None:
        self._heard = node.blobs.wanted.count
        self._is_announced = False

    def poll(self, node: NodeView) -> Sequence[list[HashJson]]:
        wanted = node.blobs.wanted
        if wanted.count == self._heard and self._is_announced:
            return ()
        roots, self._heard, self._is_announced = wanted.since(self._heard), wanted.count, True
        return [[hex_of(root) for root in roots]]


@TABLE.subscription("blobs_subscribeWanted", "blobs_unsubscribeWanted", "blobs_requests")
def subscribe_wanted(node: NodeView) -> Subscription[list[HashJson]]:
    """Subscribe to requests for blobs that this node lacks, instead of polling ``blobs_wanted``. The first notification
    is an empty list; earlier requests are not reported."""
    return Requests(node)
