"""Block sync: download missing blocks from several untrusted peers in parallel.

Far behind, the node downloads *ranges* of heights above its head from several peers at once. It passes them to the
importer in order, as fast as that accepts them (back-pressure). Near the head it fetches *wanted* blocks by hash:
announced blocks, missing parents and vote targets. A range that does not attach to a known block is requested from
another peer. If no peer's range attaches, the node is on the wrong branch: it steps back, twice as far each time, down
to the finalized block, which every honest chain contains. Late, empty, unlinked and invalid responses lower their
sender's score, and the request goes to another peer.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any, Literal

from cachetools import FIFOCache

from solvent.chain.consensus.slots import EARLY_SLOTS, SlotClock, slot_of_header
from solvent.chain.effects import Ask, Punish
from solvent.chain.importer import INVALID_POINTS, ImportEffect, Importer
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    BLOCK_RANGE,
    MAX_RANGE,
    MAX_RESPONSE_BYTES,
    BlockData,
    BlockRequest,
    BlockResponse,
    FromHash,
    FromNumber,
    MalformedMessage,
    Status,
    decode_message,
)
from solvent.chain.network.requests import Requests
from solvent.runtime.block import header_hash

FOLLOW_GAP = 32
"""Announced blocks that are no higher than this above the head are fetched one by one."""
MAX_RANGES = 8
"""Ranges that are asked for or wait for the importer: 512 blocks. The lowest missing one may come on top."""
RANGES_PER_PEER = 2
MAX_WANTED = 64
MAX_ATTEMPTS = 8
RETRY_SECONDS = 0.3
"""An announcement may come before its sender has the block: it is asked again after so long."""
MALFORMED_POINTS, UNLINKED_POINTS, USELESS_POINTS = 50, 50, 0
"""What answers cost: bytes without meaning, blocks that do not follow each other or were not asked for. An answer that
is late, empty or of another chain may come from an honest peer: others are asked, and nobody is blamed."""
PAUSE_SECONDS = 30.0
"""How long a peer whose chain lacks our finalized block, or the trusted checkpoint, is left alone."""

SyncStage = Literal["synced", "connecting", "checkpoint", "proofs", "state", "blocks"]
"""What a node waits for: nothing, a first peer, a trusted block, a warp's validator sets or state, or newer blocks."""


@dataclass(frozen=True, slots=True)
class SyncState:
    """A node's sync progress: its starting block, its best block, and the best block that peers report.

    ``downloaded`` is the share of a state that a warp has got so far, None when the node does not warp. ``missing`` are
    older blocks that are still to come. `solvent.node.sync_watch` fills in the fields that have defaults.
    """

    starting: int
    current: int
    highest: int
    is_syncing: bool
    downloaded: float | None
    missing: int
    stage: SyncStage = "synced"
    proved: int = 0
    """The block up to which a running warp has verified the validator sets."""
    remaining_seconds: float | None = None
    """An estimate for this stage; None if there is none."""
    is_advancing: bool = False
    """Whether the node is syncing, and has recently made progress."""


@dataclass(slots=True)
class PeerState:
    """The chain status that a peer reported."""

    best_number: int
    best_hash: bytes
    finalized_number: int
    oldest_block: int = 1
    """From this height on it has all blocks."""
    paused_until: float = 0.0
    ranges: int = 0


@dataclass(slots=True, eq=False)
class Range:
    """Consecutive heights that one peer is asked for. ``blocks`` are there once it has answered."""

    start: int
    count: int
    peer: str = ""
    blocks: tuple[BlockData, ...] = ()
    refused: set[str] = field(default_factory=set)
    """Peers that had no use for this range."""


@dataclass(slots=True, eq=False)
class MissingBlock:
    """A block to fetch by its hash, with the ancestors that are missing too."""

    number: int
    count: int
    peers: list[str]
    attempts: int = 0
    is_asked: bool = False
    not_before: float = 0.0


class Sync:
    """Block sync. Mutable; after every event call `advance`, which delivers arrived blocks and requests missing
    ones."""

    def __init__(self, ledger: Ledger, importer: Importer, requests: Requests[Any], clock: SlotClock) -> None:
        self._ledger = ledger
        self._importer = importer
        self._requests = requests
        self._clock = clock
        self._ceiling = 2**63
        """No chain that goes through the finalized block can be higher: it has at most a block in every slot."""
        self.peers: dict[str, PeerState] = {}
        self._ranges: list[Range] = []
        """By ascending height."""
        self._next: int | None = None
        """The height after the last range; None while following."""
        self._step_back = 1
        self._wanted: FIFOCache[bytes, MissingBlock] = FIFOCache(MAX_WANTED)

    # --- reading

    @property
    def target(self) -> int:
        """The height that the peers have."""
        return max((peer.best_number for peer in self.peers.values()), default=0)

    @property
    def credible_target(self) -> int:
        """The height that at least half of the peers report and can have. One liar cannot move it far, and even many
        cannot stop an up-to-date validator from authoring by making it seem behind."""
        heights = sorted(peer.best_number for peer in self.peers.values())
        return min(heights[(len(heights) - 1) // 2], self._ceiling) if heights else 0

    @property
    def is_behind(self) -> bool:
        """Whether most peers are far ahead; this node makes no blocks meanwhile."""
        return self.credible_target > self._ledger.head_number + FOLLOW_GAP

    @property
    def oldest_wanted(self) -> int | None:
        """The lowest block that peers ahead have, if it is too high to continue from. Only a warp sync helps then."""
        oldest = [peer.oldest_block for peer in self.peers.values() if peer.best_number > self._ledger.head_number]
        return min(oldest) if oldest and min(oldest) > self._ledger.head_number + 1 else None

    @property
    def is_idle(self) -> bool:
        """Whether nothing is being downloaded or waits to be imported."""
        return not self._ranges and not self._wanted and not self._importer.has_work

    def wake_at(self, now: float) -> float:
        """Return when a block is next requested again; infinity if none is."""
        moments = (wanted.not_before for wanted in self._wanted.values() if not wanted.is_asked)
        return min((moment for moment in moments if moment > now), default=float("inf"))

    # --- events

    def on_status(self, peer: str, status: Status, now: float) -> None:
        """Record a peer's chain status."""
        known = self.peers.get(peer)
        if known is None:
            numbers = (status.finalized_number, status.oldest_block)
            self.peers[peer] = PeerState(status.best_number, status.best_hash, *numbers)
        elif known.paused_until <= now:
            known.oldest_block = status.oldest_block
            known.best_number = status.best_number
            known.best_hash = status.best_hash
            known.finalized_number = max(known.finalized_number, status.finalized_number)
        if status.best_number > self._ledger.finalized_number:
            self.want(status.best_hash, status.best_number, peer)

    def on_announced(self, peer: str, hash_: bytes, number: int) -> None:
        """Handle a peer's announcement of a block that it has."""
        known = self.peers.get(peer)
        if known is not None and number >= known.best_number:
            known.best_number = number
            known.best_hash = hash_
        self.want(hash_, number, peer)

    def on_gone(self, peer: str) -> None:
        """Handle a peer that disconnected or misbehaved: request its pending and unimported blocks from others.
        Everything else is kept, or peers that come and go could keep a node from ever catching up."""
        self.peers.pop(peer, None)
        for range_ in self._ranges:
            if range_.peer == peer:
                range_.peer = ""
                range_.blocks = ()

    def want(self, hash_: bytes, number: int, peer: str = "") -> None:
        """Fetch a block, from that peer if possible, unless downloading history will bring it anyway."""
        is_known = self._ledger.header(hash_) is not None or self._importer.is_pending(hash_)
        distance = number - self._ledger.head_number
        if is_known or self._importer.is_bad(hash_) or number <= self._ledger.finalized_number or distance > FOLLOW_GAP:
            return
        wanted = self._wanted.get(hash_)
        if wanted is None:
            count = min(max(distance, 1), MAX_RANGE)
            wanted = self._wanted[hash_] = MissingBlock(number, count, [])
        if peer and peer not in wanted.peers and len(wanted.peers) < MAX_ATTEMPTS:
            wanted.peers.append(peer)

    def want_ancestors(self, hash_: bytes, number: int, peer: str) -> None:
        """Fetch a missing parent, and its ancestors down to the finalized block."""
        self.want(hash_, number, peer)
        wanted = self._wanted.get(hash_)
        if wanted is not None:
            wanted.count = min(max(number - self._ledger.finalized_number, 1), MAX_RANGE)

    def advance(self, now: float) -> list[ImportEffect]:
        """Deliver the blocks that have arrived to the importer, and request the missing ones."""
        final = self._ledger.header(self._ledger.finalized)
        assert final is not None
        self._ceiling = final.number + self._clock.slot_at(now) + EARLY_SLOTS - slot_of_header(final)
        effects = self._deliver(now)
        effects += self._ask_ranges(now)
        # The next range is about to be imported, and may have the wanted blocks.
        if not (self._ranges and self._ranges[0].blocks):
            effects += self._ask_wanted(now)
        return effects

    # --- ranges

    def _deliver(self, now: float) -> list[ImportEffect]:
        """Hand ranges to the importer in order, each once it has reached the last block of the one before."""
        effects: list[ImportEffect] = []
        while self._ranges and self._ranges[0].blocks and not self._importer.has_backlog:
            first = self._ranges[0]
            if not self._attaches(first.blocks[0]):
                self._detach(first, now)
                return effects
            del self._ranges[0]
            self._step_back = 1
            for data in first.blocks:
                effects += self._importer.submit(data.block, first.peer, now, data.justification)
        if not self._ranges and self.target < (self._next or 0) and not self._importer.has_work:
            self._next = None
        return effects

    def _attaches(self, data: BlockData) -> bool:
        parent = data.block.header.parent
        return self._ledger.header(parent) is not None or self._importer.is_pending(parent)

    def _detach(self, range_: Range, now: float) -> None:
        """Handle a range that attaches to no known block: ask another peer, or step back, or stop asking its peer."""
        if range_.start > self._ledger.head_number + 1 and not self._importer.has_work:
            self.restart()  # what came before it was refused
            return
        range_.refused.add(range_.peer)
        culprit = range_.peer
        range_.blocks = ()
        range_.peer = ""
        if self._peers_with_block(range_.start, range_.refused, now):
            return
        lowest = self._ledger.finalized_number + 1
        self.restart()
        if range_.start > lowest:
            self._next = max(range_.start - self._step_back * 2, lowest)
            self._step_back *= 2
            return
        self._step_back = 1
        self._pause(culprit, now)

    def _pause(self, peer: str, now: float) -> None:
        if peer in self.peers:
            self.peers[peer].paused_until = now + PAUSE_SECONDS
            self.peers[peer].best_number = self._ledger.finalized_number

    def _check_against_checkpoint(self, peer: str, blocks: tuple[BlockData, ...], now: float) -> Punish | None:
        """Pause a peer whose blocks the checkpoint rules out, and return its fault.

        An honest peer may be on a fork that is not final, so only one that has finalized such a block is banned.
        """
        for place, item in enumerate(blocks):
            header = item.block.header
            if self._importer.is_excluded(header.number, header_hash(header)):
                self._pause(peer, now)
                is_final = any(later.justification for later in blocks[place:])
                points = INVALID_POINTS if is_final else USELESS_POINTS
                return Punish(peer, points, f"block {header.number} does not lead to the trusted checkpoint")
        return None

    def restart(self) -> None:
        """Forget what was downloaded and not imported."""
        self._ranges = []
        self._next = None
        for peer in self.peers.values():
            peer.ranges = 0

    def _ask_ranges(self, now: float) -> list[ImportEffect]:
        effects: list[ImportEffect] = []
        for place, range_ in enumerate(self._ranges):
            if not range_.peer and not self._peers_with_block(range_.start, range_.refused, now):
                self._next = range_.start  # nobody has it, or what follows
                del self._ranges[place:]
                break
            # A short response splits its range, so the list's length does not bound the responses that are kept.
            if not range_.peer and (place == 0 or self._count_requested() < MAX_RANGES):
                effects += self._ask_range(range_, now)
        while len(self._ranges) < MAX_RANGES and self._wants_range():
            start = self._ledger.head_number + 1 if self._next is None else self._next
            range_ = Range(start, min(MAX_RANGE, self.target - start + 1))
            asked = self._ask_range(range_, now)
            if not asked:
                break
            self._ranges.append(range_)
            self._next = start + range_.count
            effects += asked
        return effects

    def _count_requested(self) -> int:
        """Return the number of ranges whose response is awaited or kept."""
        return sum(1 for range_ in self._ranges if range_.peer)

    def _wants_range(self) -> bool:
        if self._next is None:
            return self.target > self._ledger.head_number + FOLLOW_GAP
        return self._next <= self.target

    def _ask_range(self, range_: Range, now: float) -> list[Ask]:
        peer = self._choose_peer(range_.start, range_.refused, now)
        if peer is None:
            return []
        range_.peer = peer
        self.peers[peer].ranges += 1
        request = BlockRequest(FromNumber(range_.start), range_.count)
        take = partial(self._on_range, range_, peer)
        return [self._requests.ask(peer, BLOCK_RANGE, request, MAX_RESPONSE_BYTES, now, take)]

    def _peers_with_block(self, number: int, refused: set[str], now: float) -> list[str]:
        """Return the peers that report having the block at that height, and have not failed to serve it."""
        return [
            peer
            for peer, state in self.peers.items()
            if state.oldest_block <= number <= state.best_number and peer not in refused and state.paused_until <= now
        ]

    def _choose_peer(self, number: int, refused: set[str], now: float) -> str | None:
        """Choose the least busy peer that may be asked now."""
        free = [
            (self.peers[peer].ranges, peer)
            for peer in self._peers_with_block(number, refused, now)
            if self.peers[peer].ranges < RANGES_PER_PEER and self._requests.has_room(peer)
        ]
        return min(free)[1] if free else None

    def _on_range(self, range_: Range, peer: str, data: bytes | None, now: float) -> list[ImportEffect]:
        if peer in self.peers:
            self.peers[peer].ranges = max(self.peers[peer].ranges - 1, 0)
        if range_ not in self._ranges or range_.peer != peer:
            return []
        blocks, fault = read_blocks(peer, data, lambda blocks: blocks[0].block.header.number == range_.start)
        if fault is None and len(blocks) > range_.count:
            fault = Punish(peer, UNLINKED_POINTS, "more blocks than were requested")
        fault = fault or self._check_against_checkpoint(peer, blocks, now)
        if fault is not None:
            if peer in self.peers:
                self.peers[peer].best_number = range_.start - 1
            range_.refused.add(peer)
            range_.peer = ""
            return [fault] if fault.points else []
        range_.blocks = blocks
        missing = range_.count - len(blocks)
        if missing:
            range_.count = len(blocks)
            self._ranges.insert(self._ranges.index(range_) + 1, Range(range_.start + len(blocks), missing))
        return []

    # --- wanted blocks

    def _ask_wanted(self, now: float) -> list[ImportEffect]:
        effects: list[ImportEffect] = []
        for hash_, wanted in list(self._wanted.items()):
            gone = self._ledger.header(hash_) is not None or self._importer.is_pending(hash_)
            if gone or wanted.number <= self._ledger.finalized_number or wanted.attempts >= MAX_ATTEMPTS:
                del self._wanted[hash_]
            elif not wanted.is_asked and wanted.not_before <= now:
                effects += self._ask_block(hash_, wanted, now)
        return effects

    def _ask_block(self, hash_: bytes, wanted: MissingBlock, now: float) -> list[Ask]:
        candidates = [peer for peer in wanted.peers if peer in self.peers and self._requests.has_room(peer)]
        if not candidates and not wanted.peers:
            ranked = sorted((-state.best_number, peer) for peer, state in self.peers.items())
            able = [peer for _, peer in ranked if self._requests.has_room(peer)]
            candidates = able[wanted.attempts % len(able) :] if able else []
        if not candidates:
            if not any(peer in self.peers for peer in wanted.peers):
                wanted.attempts += 1
            wanted.peers = [peer for peer in wanted.peers if peer in self.peers]
            return []
        peer = candidates[0]
        wanted.is_asked = True
        wanted.attempts += 1
        request = BlockRequest(FromHash(hash_), wanted.count)
        take = partial(self._on_wanted, hash_, wanted, peer)
        return [self._requests.ask(peer, BLOCK_RANGE, request, MAX_RESPONSE_BYTES, now, take)]

    def _on_wanted(
        self, hash_: bytes, wanted: MissingBlock, peer: str, data: bytes | None, now: float
    ) -> list[ImportEffect]:
        wanted.is_asked = False
        blocks, fault = read_blocks(peer, data, lambda blocks: header_hash(blocks[-1].block.header) == hash_)
        fault = fault or self._check_against_checkpoint(peer, blocks, now)
        if fault is not None:
            wanted.not_before = now + RETRY_SECONDS
            wanted.peers = [*(other for other in wanted.peers if other != peer), peer]
            return [fault] if fault.points else []
        self._wanted.pop(hash_, None)
        return [
            effect for item in blocks for effect in self._importer.submit(item.block, peer, now, item.justification)
        ]


def read_blocks(
    peer: str, data: bytes | None, is_what_was_asked: Callable[[tuple[BlockData, ...]], bool]
) -> tuple[tuple[BlockData, ...], Punish | None]:
    """Return the blocks of an answer, each the parent of the next; or what is wrong with it."""
    if data is None:
        return (), Punish(peer, USELESS_POINTS, "a block request timed out")
    try:
        blocks = decode_message(BlockResponse, data).blocks
    except MalformedMessage as error:
        return (), Punish(peer, MALFORMED_POINTS, f"a malformed response: {error}")
    if not blocks:
        return (), Punish(peer, USELESS_POINTS, "it did not serve blocks that it announced")
    headers = [item.block.header for item in blocks]
    linked = all(
        later.number == earlier.number + 1 and later.parent == header_hash(earlier)
        for earlier, later in pairwise(headers)
    )
    if not linked or not is_what_was_asked(blocks):
        return (), Punish(peer, UNLINKED_POINTS, "blocks that were not requested, or are not consecutive")
    return blocks, None
