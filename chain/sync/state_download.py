"""State sync: download a finalized block's state in pieces from several peers, each piece with its own proof.

The places of the state's tree are cut into equal *spans*; each span's pieces are requested in order, from any idle
peer. A piece comes with a proof that it is all there is between two places (`solvent.runtime.merkle_range`), so a peer
that changes, adds or leaves out an entry is known at once, and nothing that it sent is kept. A proved piece goes into
the store's spare generation together with the *record* of how far the spans are: a restarted node resumes there.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from solvent.chain.effects import Ask, Commit, Effect, Punish
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    MAX_RESPONSE_BYTES,
    MAX_STATE_ENTRIES,
    STATE,
    MalformedMessage,
    StateRequest,
    StateResponse,
    decode_message,
)
from solvent.chain.network.requests import Requests
from solvent.chain.storage.db import Batch, DatabaseCorrupt
from solvent.chain.storage.store import META
from solvent.runtime import merkle
from solvent.runtime.block import Header, header_hash
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.merkle_range import LAST_PLACE, RangeProof, verify_range

DOWNLOAD = META + b"download"
SPANS = 16
PIECES_PER_PEER = 2
REFUSED_SECONDS = 15.0
"""How long a peer is left alone that does not give a piece; it may lack that state, or have too much to do."""
FALSE_POINTS, MALFORMED_POINTS = 100, 50
WIPED_AT_ONCE = 2048
DONE = b""
"""In place of the next place: the span is complete."""


class DownloadRecord(Record):
    """A download's progress: the block, its finality proof, and each span's next place to request."""

    target: Header
    justification: bytes
    parts: tuple[bytes, ...]


@dataclass(slots=True)
class Span:
    """The places from ``next`` to ``last`` are missing. ``peer`` is who is being asked."""

    next: int
    last: int
    peer: str = ""

    @property
    def is_complete(self) -> bool:
        return self.next > self.last


def cut_places(count: int = SPANS) -> list[Span]:
    """Divide all places into spans of equal size."""
    size = (LAST_PLACE + 1) // count
    return [Span(number * size, (number + 1) * size - 1) for number in range(count)]


class StateDownload:
    """The download of one block's state. Mutable; call `advance` to send requests until `is_complete`."""

    def __init__(
        self, ledger: Ledger, requests: Requests[Effect], target: Header, justification: bytes, is_new: bool = True
    ) -> None:
        self.target, self.justification, self.hash = target, justification, header_hash(target)
        self._ledger, self._requests = ledger, requests
        self._spare = ledger.store.spare_columns
        self._spans = cut_places()
        self._is_wiped = not is_new
        self._refused: dict[str, float] = {}
        self.is_cancelled = False
        """Whether late pieces are dropped, since they would end up in the state of a later download."""

    @classmethod
    def resume(cls, ledger: Ledger, requests: Requests[Effect]) -> StateDownload | None:
        """Resume the download that the database has begun; None if there is none."""
        data = ledger.store.database.get(DOWNLOAD)
        if data is None:
            return None
        record: DownloadRecord = decode(data, DownloadRecord)
        download = cls(ledger, requests, record.target, record.justification, is_new=False)
        for span, place in zip(download._spans, record.parts, strict=True):
            span.next = span.last + 1 if place == DONE else int.from_bytes(place, "big")
        return download

    # --- reading

    @property
    def has_work(self) -> bool:
        """Whether what an earlier download left behind is still to be deleted."""
        return not self._is_wiped

    @property
    def is_complete(self) -> bool:
        """Whether the whole state is there."""
        return self._is_wiped and all(span.is_complete for span in self._spans)

    @property
    def share(self) -> float:
        """The downloaded share of the state, from 0 to 1. Places are hashes, so entries are spread evenly."""
        return 1 - sum(span.last + 1 - span.next for span in self._spans) / (LAST_PLACE + 1)

    def is_stuck(self, peers: list[str], now: float) -> bool:
        """Return whether none of the peers that should have this state gives it."""
        is_asking = any(span.peer for span in self._spans)
        return not is_asking and all(self._refused.get(peer, 0.0) > now for peer in peers)

    # --- events

    def work(self) -> list[Effect]:
        """Delete some of what an earlier download left behind, then record the new one."""
        batch: Batch = {}
        self._is_wiped = not self._spare.stage_wipe(batch, WIPED_AT_ONCE)
        batch[DOWNLOAD] = encode(self._record()) if self._is_wiped else None
        return [Commit(batch)]

    def advance(self, peers: list[str], now: float) -> list[Effect]:
        """Request pieces from ``peers``, which report having this state."""
        effects: list[Effect] = []
        if not self._is_wiped:
            return effects
        for span in self._spans:
            peer = None if span.peer or span.is_complete else self._choose(peers, now)
            if peer is not None:
                effects.append(self._ask(span, peer, now))
        return effects

    def finish(self) -> Batch:
        """Return the part of the last batch that deletes the download record. Raises `DatabaseCorrupt` for another
        root."""
        root_node = self._spare.nodes.get(merkle.node_path(0, 0))
        root = merkle.EMPTY_ROOT if root_node is None else merkle.root_of_node(root_node)
        if root != self.target.state_root:
            raise DatabaseCorrupt(
                f"the downloaded state of block {self.target.number} has the root {root.hex()}, not "
                f"{self.target.state_root.hex()}: the data was corrupted on disk; check the disk and sync again"
            )
        return {DOWNLOAD: None}

    # --- pieces

    def _record(self) -> DownloadRecord:
        places = (DONE if span.is_complete else span.next.to_bytes(32, "big") for span in self._spans)
        return DownloadRecord(self.target, self.justification, tuple(places))

    def _choose(self, peers: list[str], now: float) -> str | None:
        busy = Counter(span.peer for span in self._spans)
        free = [
            (busy[peer], peer)
            for peer in peers
            if busy[peer] < PIECES_PER_PEER and self._refused.get(peer, 0.0) <= now and self._requests.has_room(peer)
        ]
        return min(free)[1] if free else None

    def _ask(self, span: Span, peer: str, now: float) -> Ask:
        span.peer = peer
        first = span.next.to_bytes(32, "big")
        request = StateRequest(self.hash, first, span.last.to_bytes(32, "big"), MAX_STATE_ENTRIES)

        def take(data: bytes | None, later: float) -> list[Effect]:
            span.peer = ""
            if data is None:
                self._refused[peer] = later + REFUSED_SECONDS
                return []
            return [] if self.is_cancelled else self._take(span, peer, data)

        return self._requests.ask(peer, STATE, request, MAX_RESPONSE_BYTES, now, take)

    def _take(self, span: Span, peer: str, data: bytes) -> list[Effect]:
        try:
            piece = decode_message(StateResponse, data)
        except MalformedMessage as error:
            return [Punish(peer, MALFORMED_POINTS, f"a malformed state response: {error}")]
        entries = {entry.key: entry.value for entry in piece.entries}
        leaves = [
            (int.from_bytes(merkle.hash_place(entry.key), "big"), merkle.hash_value(entry.value))
            for entry in piece.entries
        ]
        last = span.last if piece.complete or not leaves else leaves[-1][0]
        is_true = verify_range(self.target.state_root, span.next, last, leaves, RangeProof(piece.proof))
        if not is_true or not (piece.complete or leaves):
            return [
                Punish(
                    peer,
                    FALSE_POINTS,
                    f"a state response that does not match the state root of block {self.target.number}",
                )
            ]
        batch: Batch = {}
        update = merkle.update(self._spare.nodes.get, dict(entries))
        self._spare.stage_entries(batch, entries, update.nodes)
        span.next = last + 1
        batch[DOWNLOAD] = encode(self._record())
        return [Commit(batch)]
