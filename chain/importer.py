"""The block import queue: cheap checks on arrival, then execution as a job that can be paused.

A block goes through *stages*. On arrival its seal is checked. One from up to two slots ahead is *early* and waits for
its slot; one without a known parent is an *orphan* and waits for it. With its parent executed the claim on its slot is
checked; if it notes more as final than this node knows, it is *held* until it does, or until it is old enough that it
cannot mislead anyone; ancestors of a block that is *promised*, because its justification came first, need not wait.
Then it is *ready*, and blocks execute one at a time. A block that proves invalid is remembered by its hash, and so are
its descendants; the peers that sent it are penalized. Every set is bounded by `ImportLimits`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property

from cachetools import FIFOCache

from solvent.chain.consensus.slots import SlotClock, slot_of_header, verify_slot
from solvent.chain.effects import Effect, Punish
from solvent.chain.execution import Execution
from solvent.chain.ledger import Ledger, StatePruned, UnknownBlock
from solvent.runtime.block import Block, Header, Inherent, decode_extrinsic, extrinsics_root, header_hash, slot_of
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError, InvalidBlock, InvalidExtrinsic
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import randomness, system
from solvent.runtime.seals import validate_seal
from solvent.runtime.state import State

HOLD_SLOTS = 32
"""A block that old is imported whatever it notes as final: honest authors held it back when it could mislead them."""
PARENT_RETRY_SECONDS = 2.0
"""How often a missing parent is asked for again."""
INVALID_POINTS = 100
"""What sending an invalid block costs: a ban."""
REPEATED_POINTS = 25
"""What sending a block costs that is known to be invalid here; the sender may not know."""


@dataclass(frozen=True, slots=True)
class ImportLimits:
    """Bounds of an importer, in blocks, and in bytes of their bodies."""

    ready: int = 512
    waiting: int = 512
    waiting_per_peer: int = 128
    waiting_bytes: int = 64 * 1024 * 1024
    bad: int = 4096
    authors: int = 1024
    promised: int = 4096


@dataclass(frozen=True, slots=True)
class Imported:
    """A block became part of the ledger. ``justification`` came along with it and is for the voter to judge."""

    hash: bytes
    header: Header
    peer: str
    justification: bytes


@dataclass(frozen=True, slots=True)
class Missing:
    """A block's parent is unknown: the peer that sent the block should have it."""

    hash: bytes
    number: int
    peer: str


@dataclass(frozen=True, slots=True)
class Equivocation:
    """One authority sealed two different headers for one slot (`solvent.runtime.pallets.offences`)."""

    first: Header
    second: Header


ImportEffect = Effect | Imported | Missing | Equivocation


@dataclass(frozen=True)
class Arrival:
    """A block in the import queue, with its sender and its size in bytes."""

    hash: bytes
    block: Block
    peer: str
    justification: bytes
    size: int

    @property
    def header(self) -> Header:
        return self.block.header

    @cached_property
    def slot(self) -> int:
        return slot_of_header(self.header)


@dataclass(frozen=True, slots=True)
class ExecutionFailure:
    """A block that its slot's author has sealed, and why it failed to execute."""

    number: int
    reason: str


class Importer:
    """The block import queue. Mutable; `submit` adds blocks, and `work` executes them while `has_work` is true."""

    def __init__(
        self,
        ledger: Ledger,
        clock: SlotClock,
        is_verified: Callable[[Context, bytes], bool] | None = None,
        limits: ImportLimits | None = None,
    ) -> None:
        self._ledger, self._clock, self._is_verified = ledger, clock, is_verified
        self.limits = limits or ImportLimits()
        self.is_excluded: Callable[[int, bytes], bool] = lambda number, hash_: False
        """Whether the trusted checkpoint rules out a block of this height and hash."""
        self.last_failure: ExecutionFailure | None = None
        self._ready: dict[bytes, Arrival] = {}
        """In the order of execution."""
        self._waiting: dict[bytes, Arrival] = {}
        """Early, orphaned and held blocks, oldest first."""
        self._children: dict[bytes, list[bytes]] = {}
        """Unknown or unfinished parent -> the waiting blocks on top of it."""
        self._waiting_bytes = 0
        self._bad: FIFOCache[bytes, None] = FIFOCache(self.limits.bad)
        self._authored: FIFOCache[tuple[int, bytes], Header] = FIFOCache(self.limits.authors)
        self._promised: FIFOCache[bytes, None] = FIFOCache(self.limits.promised)
        """Blocks that a verified justification makes final once they are imported."""
        self._current: tuple[Arrival, Execution] | None = None
        self._busy_since = float("inf")
        self._next_parent_request = 0.0
        self._parent_requests = 0

    # --- reading

    @property
    def has_work(self) -> bool:
        """Whether `work` would do something."""
        return self._current is not None or bool(self._ready)

    @property
    def has_backlog(self) -> bool:
        """Whether another block is queued behind the next one to finish. Block sync hands over nothing meanwhile.

        Orphans and held blocks are no backlog, since any peer could then stop the sync by sending some.
        """
        executable = [*self._ready]
        if self._current is not None:
            executable.append(self._current[0].hash)
        return len(executable) > 1 or any(hash_ in self._children for hash_ in executable)

    def is_overloaded(self, now: float) -> bool:
        """Return whether the importer is overloaded: it has had blocks to execute for a whole slot without a break."""
        return now - self._busy_since > self._clock.slot_milliseconds / 1000

    def is_bad(self, hash_: bytes) -> bool:
        """Return whether a block proved invalid here."""
        return hash_ in self._bad

    def is_pending(self, hash_: bytes) -> bool:
        """Return whether a block has arrived and is not executed yet."""
        current = self._current is not None and self._current[0].hash == hash_
        return current or hash_ in self._waiting or hash_ in self._ready

    def wake_at(self, now: float) -> float:
        """Return when the next early block is due; infinity if none waits."""
        current = self._clock.slot_at(now)
        starts = (self._clock.start_of(arrival.slot) for arrival in self._waiting.values() if arrival.slot >= current)
        return min((start for start in starts if start > now), default=float("inf"))

    # --- events

    def submit(self, block: Block, peer: str, now: float, justification: bytes = b"") -> list[ImportEffect]:
        """Queue a block from a peer, with its justification if it has one."""
        hash_, header = header_hash(block.header), block.header
        if self.is_bad(hash_):
            return [Punish(peer, REPEATED_POINTS, f"block {header.number} is known to be invalid")]
        is_known = self._ledger.header(hash_) is not None or self.is_pending(hash_)
        if is_known or header.number <= self._ledger.finalized_number or self.is_excluded(header.number, hash_):
            return []
        if header.extrinsics_root != extrinsics_root(block.body):
            # The header may well be valid: the hash must not be remembered as bad for what this peer did to the body.
            return [Punish(peer, INVALID_POINTS, f"the body of block {header.number} does not match its header")]
        size = sum(len(raw) for raw in block.body) + 1024
        arrival = Arrival(hash_, block, peer, justification, size)
        try:
            slot = arrival.slot
            validate_seal(header, self._ledger.genesis_hash, self._ledger.verify)
        except InvalidBlock as error:
            return self._reject(arrival, str(error))
        if self._clock.judge(slot, now) == "too early":
            return []
        if self.is_bad(header.parent):
            return self._reject(arrival, "its parent is invalid")
        effects = self._route(arrival, now)
        return [*effects, *self.on_promised(hash_, now)] if hash_ in self._promised else effects

    def clear(self) -> None:
        """Drop all blocks that have arrived and are not executed yet."""
        self._ready, self._waiting, self._children = {}, {}, {}
        self._waiting_bytes = 0
        self._current = None
        self._busy_since = float("inf")

    def observe(self, header: Header) -> list[Equivocation]:
        """Check an announced header for an equivocation, even if its block is never fetched."""
        try:
            claim = slot_of(header.digest)
            known = self._authored.get((claim.slot, claim.author))
            if known is None or known == header:
                return []
            validate_seal(header, self._ledger.genesis_hash, self._ledger.verify)
        except InvalidBlock:
            return []
        return [Equivocation(known, header)]

    def on_promised(self, hash_: bytes, now: float) -> list[ImportEffect]:
        """Note a block that is final once it arrives, so that its ancestors are not held for their finality notes."""
        self._promised[hash_] = None
        has_grown = False
        while hash_ in self._waiting:
            hash_ = self._waiting[hash_].header.parent
            has_grown = has_grown or hash_ not in self._promised
            self._promised[hash_] = None
        return self._reroute_waiting(now) if has_grown else []

    def on_time(self, now: float) -> list[ImportEffect]:
        """Release early blocks that are due and held ones that are old enough, and request orphans' parents again."""
        return [*self._reroute_waiting(now), *self._request_parent_again(now)]

    def on_finalized(self, now: float) -> list[ImportEffect]:
        """Handle new finality: release held blocks, and drop blocks on abandoned forks."""
        for hash_ in list(self._promised):
            if self._ledger.header(hash_) is not None:
                del self._promised[hash_]
        stale = [
            arrival for arrival in self._waiting.values() if arrival.header.number <= self._ledger.finalized_number
        ]
        for arrival in stale:
            self._stop_waiting(arrival)
        return self._reroute_waiting(now)

    def work(self, now: float, out_of_time: Callable[[], bool]) -> list[ImportEffect]:
        """Execute whole extrinsics until ``out_of_time``, at most to the end of one block."""
        busy_since = self._busy_since
        effects = self._work(now, out_of_time)
        self._busy_since = busy_since if self.has_work else float("inf")
        return effects

    def _work(self, now: float, out_of_time: Callable[[], bool]) -> list[ImportEffect]:
        if self._current is None:
            started = self._start()
            if self._current is None:
                return started
        arrival, execution = self._current
        try:
            while execution.step():
                if out_of_time():
                    return []
            layer = execution.finish()
            self._current = None
            # An old block need not survive a crash: peers have it, so it would only be fetched again.
            is_fresh = arrival.slot > self._clock.slot_at(now) - HOLD_SLOTS
            done: list[ImportEffect] = [*self._ledger.on_executed(layer, journal=is_fresh)]
        except InvalidBlock as error:
            self._current = None
            # If finality left this branch while the block ran, the failure says nothing about the block.
            return self._fail(arrival, error) if self._ledger.is_live(arrival.header.parent) else []
        done.append(Imported(arrival.hash, arrival.header, arrival.peer, arrival.justification))
        return [*done, *self.on_parent(arrival.hash, now)]

    def on_parent(self, hash_: bytes, now: float) -> list[ImportEffect]:
        """Release the blocks that waited for a block, which was just imported or authored here."""
        effects: list[ImportEffect] = []
        for child in list(self._children.get(hash_, ())):
            arrival = self._waiting[child]
            self._stop_waiting(arrival)
            effects += self._route(arrival, now)
        return effects

    # --- stages

    def _route(self, arrival: Arrival, now: float) -> list[ImportEffect]:
        """Put a block into the stage where it belongs now."""
        header = arrival.header
        slot = arrival.slot
        parent = self._ledger.header(header.parent)
        if parent is None:
            self._wait(arrival)
            if self.is_pending(header.parent) or arrival.hash not in self._waiting:
                return []
            return [Missing(header.parent, header.number - 1, arrival.peer)]
        try:
            state = State(self._ledger.state_at(header.parent))
        except (UnknownBlock, StatePruned):
            return []
        try:
            consensus = system.parameters(state).consensus
            verify_slot(header, parent, randomness.epoch_at(state, slot), consensus)
            noted = noted_finality(arrival.block)
        except InvalidBlock as error:
            return self._reject(arrival, str(error))
        effects: list[ImportEffect] = [*self._find_equivocation(header, slot)]
        is_fresh = slot > self._clock.slot_at(now) - HOLD_SLOTS
        is_held = noted > self._ledger.finalized_number and is_fresh and arrival.hash not in self._promised
        if is_held or slot > self._clock.slot_at(now):
            self._wait(arrival)
        elif len(self._ready) < self.limits.ready:
            self._busy_since = min(self._busy_since, now)
            self._ready[arrival.hash] = arrival
        return effects

    def _reroute_waiting(self, now: float) -> list[ImportEffect]:
        """Route again every waiting block whose parent is known."""
        effects: list[ImportEffect] = []
        for arrival in list(self._waiting.values()):
            if self._ledger.header(arrival.header.parent) is not None:
                self._stop_waiting(arrival)
                effects += self._route(arrival, now)
        return effects

    def _request_parent_again(self, now: float) -> list[ImportEffect]:
        """Request one missing parent again, round-robin, since no peer may have had it the first time.

        Otherwise an orphan would wait for ever, and so would its descendants.
        """
        if now < self._next_parent_request:
            return []
        self._next_parent_request = now + PARENT_RETRY_SECONDS
        orphans = [
            arrival
            for arrival in self._waiting.values()
            if self._ledger.header(arrival.header.parent) is None and not self.is_pending(arrival.header.parent)
        ]
        if not orphans:
            return []
        self._parent_requests += 1
        orphan = orphans[self._parent_requests % len(orphans)]
        return [Missing(orphan.header.parent, orphan.header.number - 1, orphan.peer)]

    def _start(self) -> list[ImportEffect]:
        arrival = self._ready.pop(next(iter(self._ready)))
        try:
            self._current = (arrival, Execution(self._ledger, arrival.block, self._is_verified, is_sealed=True))
        except (UnknownBlock, StatePruned):
            return []
        except InvalidBlock as error:
            return self._fail(arrival, error)
        return []

    def _fail(self, arrival: Arrival, error: InvalidBlock) -> list[ImportEffect]:
        self.last_failure = ExecutionFailure(arrival.header.number, str(error))
        return self._reject(arrival, str(error))

    def _reject(self, arrival: Arrival, reason: str) -> list[ImportEffect]:
        """Mark an invalid block and its descendants as bad, and penalize the peers that sent any of them."""
        effects: list[ImportEffect] = []
        rejected = [arrival]
        while rejected:
            bad = rejected.pop()
            self._bad[bad.hash] = None
            why = reason if bad is arrival else "it descends from an invalid block"
            effects.append(Punish(bad.peer, INVALID_POINTS, f"block {bad.header.number}: {why}"))
            for child in list(self._children.get(bad.hash, ())):
                rejected.append(self._waiting[child])
                self._stop_waiting(self._waiting[child])
        return effects

    def _find_equivocation(self, header: Header, slot: int) -> Iterator[Equivocation]:
        key = (slot, slot_of(header.digest).author)
        known = self._authored.setdefault(key, header)
        if known != header:
            yield Equivocation(known, header)

    # --- the waiting set

    def _wait(self, arrival: Arrival) -> None:
        """Queue a block for later. A peer over its share loses its oldest block; then the oldest of all is dropped."""
        of_peer = [other for other in self._waiting.values() if other.peer == arrival.peer]
        if len(of_peer) >= self.limits.waiting_per_peer:
            self._stop_waiting(of_peer[0])
        self._waiting[arrival.hash] = arrival
        self._children.setdefault(arrival.header.parent, []).append(arrival.hash)
        self._waiting_bytes += arrival.size
        while len(self._waiting) > self.limits.waiting or self._waiting_bytes > self.limits.waiting_bytes:
            self._stop_waiting(next(iter(self._waiting.values())))

    def _stop_waiting(self, arrival: Arrival) -> None:
        del self._waiting[arrival.hash]
        self._waiting_bytes -= arrival.size
        siblings = self._children[arrival.header.parent]
        siblings.remove(arrival.hash)
        if not siblings:
            del self._children[arrival.header.parent]


def noted_finality(block: Block) -> int:
    """Return the height that a block notes as final, or 0. Raises `InvalidBlock` for malformed bytes."""
    if not block.body:
        return 0
    try:
        item = decode_extrinsic(block.body[0])
        if isinstance(item, Inherent) and (item.call.pallet, item.call.name) == ("system", "note_finalized"):
            noted: system.NoteFinalized = decode(item.call.arguments, system.NoteFinalized)
            return noted.number
    except (InvalidExtrinsic, CodecError) as error:
        raise InvalidBlock(f"the first item of block {block.header.number} is malformed: {error}") from None
    return 0
