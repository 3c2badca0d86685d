"""The state machine of a networked node: it takes events and the time, and returns effects.

`ChainNode` joins ledger, pool, importer, sync, author and finality. Its event loop (trio in `node/service.py`, a heap
of timed events in `node/simulation/simulator.py`) calls the ``on_`` methods with monotonic seconds, carries the effects
out in order, calls `work` while `has_work`, and `on_time` at `wake_at`. At most one `Commit` comes with a call, as the
first effect: it must be written before anything else is done with the node, because the ledger reads the database
directly. Whatever follows from a committed change therefore waits inside for the next `work`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Literal

from solvent.chain.consensus.evidence import EvidenceBook
from solvent.chain.consensus.finality import Finality, FinalityBroken, FinalityEffect, FinalizeBlock, Outdated
from solvent.chain.consensus.keyring import Keyring
from solvent.chain.consensus.presence import PresenceNotice, PresenceReporter
from solvent.chain.consensus.slot_author import SlotAuthor
from solvent.chain.consensus.slots import SlotClock
from solvent.chain.effects import Commit, Effect, Judge, NewBest, NewFinalized, Punish
from solvent.chain.grandpa.effects import NeedBlock, ReportEquivocation, RequestCatchUp
from solvent.chain.importer import Equivocation, Imported, Importer, ImportLimits, Missing
from solvent.chain.ledger import Ledger
from solvent.chain.network.clock_drift import STEADY_SLOTS, ClockDriftDetector
from solvent.chain.network.finality_requests import FinalityRequests
from solvent.chain.network.gossip import judge_announcement, take_extrinsics
from solvent.chain.network.messages import (
    BLOCKS,
    EXTRINSICS,
    POOL,
    READINESS,
    STATUS,
    VOTES,
    Announce,
    Extrinsics,
    MalformedMessage,
    Votes,
    decode_message,
    encode_message,
)
from solvent.chain.network.peer_status import BAN_POINTS, StatusPoller
from solvent.chain.network.propagation import Propagation
from solvent.chain.network.requests import Requests
from solvent.chain.network.serve import answer, build_status
from solvent.chain.pool import Pool
from solvent.chain.runtime_upgrades.readiness import ReadinessExchange
from solvent.chain.storage.db import Batch
from solvent.chain.sync.block_sync import Sync, SyncState
from solvent.chain.sync.history import History
from solvent.chain.sync.state_download import DOWNLOAD
from solvent.chain.sync.trusted_checkpoint import CheckpointEffect, TrustedChain
from solvent.chain.sync.warp import Warp, WarpOptions, WarpRefused, discard_proofs
from solvent.runtime.pallets import system
from solvent.runtime.pallets.offences import HeaderEquivocation

WIPE_BATCH_SIZE = 2048

NodeEffect = (
    Effect | Imported | Missing | Equivocation | FinalityEffect | WarpRefused | CheckpointEffect | PresenceNotice
)
"""Internal effects. Callers get only `Effect`, `Equivocation`, `ReportEquivocation`, `KeyInUse`, `FinalityBroken`,
`WarpRefused`, `CheckpointEffect` and `PresenceNotice`."""
Step = Callable[[float], list[NodeEffect]]
_VERDICTS: dict[bool | None, Literal["accept", "ignore", "reject"]] = {True: "accept", False: "ignore", None: "reject"}


class ChainNode:
    """The state machine of a networked node. Mutable; the module's docstring describes how to drive it."""

    def __init__(
        self,
        ledger: Ledger,
        pool: Pool,
        keys: Keyring | None = None,
        limits: ImportLimits | None = None,
        gossip_seconds: float = 1.0,
        warp: WarpOptions | None = None,
        quiet_slots: int = 0,
    ) -> None:
        """Create a node. It is a validator while one of its ``keys`` is in the set, and otherwise a full node.

        For the first ``quiet_slots`` in which it has peers and is in sync, it signs nothing, and listens for another
        node that signs with one of its keys. Whenever it detects one, it emits `KeyInUse`; then call `silence`. With
        ``warp`` it first downloads the state of a finalized block, if its peers are far ahead. The caller decides
        whether that is safe (`solvent.chain.sync.warp.choose_warp`).
        """
        self.ledger, self.pool = ledger, pool
        self.clock = SlotClock(system.parameters(ledger.state()).block.slot_milliseconds)
        self.clock_watch = ClockDriftDetector(self.clock, STEADY_SLOTS)
        self.importer = Importer(ledger, self.clock, ledger.is_verified, limits)
        self.requests: Requests[NodeEffect] = Requests()
        self.propagation = Propagation(ledger, pool, self.requests)
        self.sync = Sync(ledger, self.importer, self.requests, self.clock)
        self._statuses = StatusPoller(ledger, self.requests, self.sync)
        self.warp = Warp(ledger, self.clock, self.requests, self.sync.peers, warp) if warp else None
        self.trusted: TrustedChain | None = None
        self.awaits_checkpoint = False
        """Whether the chain is paused, because a checkpoint may yet be given."""
        self._is_tracing = False
        self.history = History(ledger, self.requests, self.sync.peers)
        self.keys = Keyring() if keys is None else keys
        self.readiness = ReadinessExchange(ledger, self.keys, self.clock, self.requests)
        self._quiet_slots, self._quiet_until = quiet_slots, -1.0
        self.is_quiet = quiet_slots > 0
        """Whether it still signs nothing, and listens for another node with its keys."""
        self.finality = Finality(ledger, self.clock, self.keys, gossip_seconds, self.is_quiet)
        self._finality_requests = FinalityRequests(ledger, self.finality, self.requests)
        self.evidence = EvidenceBook(ledger)
        self.author = SlotAuthor(ledger, pool, self.clock, self.keys, self.evidence)
        self._presence = PresenceReporter(ledger, pool, self.propagation, self.clock, self.keys)
        self._started_at = ledger.head_number
        self._todo: deque[Step] = deque()
        self._is_advance_due = False
        """Whether a commit or a new checkpoint has come since the last sync request."""
        if self.warp is None or self.warp.download is None:
            self._todo.append(self._wipe_spare_state)

    def trust(self, checkpoint: bytes) -> None:
        """Accept only a chain that contains this block, by warp or by full sync. It replaces an earlier checkpoint."""
        self.awaits_checkpoint = False
        self._is_advance_due = True
        if self.warp is not None and self.is_warping:
            self.warp.restart(checkpoint)
            return
        self.trusted = TrustedChain(self.ledger, self.requests, self.sync.peers, checkpoint)
        self.importer.is_excluded = self.trusted.excludes
        self._is_tracing = not self.trusted.is_traced

    # --- driving

    @property
    def is_warping(self) -> bool:
        """Whether the chain is paused until a state is downloaded."""
        return self.warp is not None and self.warp.is_active

    @property
    def seeks_checkpoint(self) -> bool:
        """Whether the chain is paused until a checkpoint and its ancestors are known."""
        return self.awaits_checkpoint or self._is_tracing

    @property
    def unserved_checkpoint(self) -> bytes | None:
        """The checkpoint, while no peer has served it."""
        if self.warp is not None and self.is_warping:
            return self.warp.unserved_checkpoint
        return self.trusted.checkpoint if self.trusted is not None and self.trusted.number is None else None

    @property
    def _is_paused(self) -> bool:
        """Whether nothing is imported, signed or finalized."""
        return self.is_warping or self.seeks_checkpoint

    @property
    def is_behind(self) -> bool:
        """Whether most peers are far ahead, or the trusted checkpoint is still to come."""
        lacks_checkpoint = self.trusted is not None and not self.trusted.is_reached
        return self.sync.is_behind or self.seeks_checkpoint or lacks_checkpoint

    @property
    def sync_state(self) -> SyncState:
        """This node's sync progress."""
        download = self.warp.download if self.warp is not None else None
        share = (0.0 if download is None else download.share) if self.is_warping else None
        head = self.ledger.head_number
        highest, is_syncing = max(head, self.sync.credible_target), self.is_warping or self.is_behind
        return SyncState(self._started_at, head, highest, is_syncing, share, self.history.missing)

    @property
    def has_work(self) -> bool:
        """Whether `work` would do something."""
        warping = self.warp is not None and self.warp.has_work
        return bool(self._todo) or self._is_advance_due or self.author.has_work or warping or self._can_import

    @property
    def _can_import(self) -> bool:
        return self.importer.has_work and not self.seeks_checkpoint

    def wake_at(self, now: float) -> float:
        """Return when to call `on_time` next, if nothing happens before."""
        deadlines = [
            self.clock.start_of(self.clock.slot_at(now) + 1),
            self.requests.wake_at(),
            self.importer.wake_at(now),
            self.sync.wake_at(now),
            self.finality.wake_at(now),
            self.propagation.wake_at(),
        ]
        return max(min(deadlines), now)

    def work(self, now: float, out_of_time: Callable[[], bool] = lambda: False) -> list[NodeEffect]:
        """Do a little pending work: follow-ups first, then authoring, then an import."""
        if not self._todo and not self._is_advance_due:
            if self.author.has_work:
                self._todo.append(lambda later: self._author(later, out_of_time))
            elif self.warp is not None and self.warp.has_work:
                self._todo.append(self._warp)
            elif self._can_import:
                self._todo.append(lambda later: [*self.importer.work(later, out_of_time)])
        return self._run(now)

    def _run(self, now: float, *steps: Step) -> list[NodeEffect]:
        """Take the steps and what follows from them, up to and including the first that commits."""
        self._todo.extend(steps)
        self._is_advance_due = True
        effects: list[NodeEffect] = []
        is_committed = False
        while not is_committed and (self._todo or self._is_advance_due):
            if not self._todo:
                self._todo.append(self._advance)
                self._is_advance_due = False
            for effect in self._todo.popleft()(now):
                is_committed = is_committed or isinstance(effect, Commit)
                if self._schedule_follow_ups(effect):
                    effects.append(effect)
        self._is_advance_due = is_committed
        effects.sort(key=lambda effect: not isinstance(effect, Commit))
        return effects

    def _schedule_follow_ups(self, effect: NodeEffect) -> bool:
        """Schedule an effect's internal follow-ups, and return whether the caller gets the effect too."""
        match effect:
            case NewBest():
                self._todo.append(lambda now: self._on_new_best(effect, now))
            case NewFinalized():
                self._todo.append(lambda now: [*self.finality.on_finalized(now), *self.importer.on_finalized(now)])
                self._todo.append(lambda now: [*self.evidence.on_finalized()])
            case Equivocation(first, second):
                self._todo.append(lambda now: [*self.evidence.add(HeaderEquivocation(first, second))])
            case ReportEquivocation(evidence):
                self._todo.append(lambda now: [*self.evidence.add(evidence)])
            case Imported(_, _, peer, justification):
                if justification:
                    self._todo.append(lambda now: [*self.finality.on_justification(justification, peer, now)])
                else:
                    self._todo.append(lambda now: [*self.finality.on_best_block(now)])
                return False
            case Missing(hash_, number, peer):
                self.sync.want_ancestors(hash_, number, peer)
                return False
            case NeedBlock(hash_, number):
                self.sync.want_ancestors(hash_, number, "")
                if hash_ == self.finality.voter.promised:
                    self._todo.append(lambda now: [*self.importer.on_promised(hash_, now)])
                return False
            case Outdated():
                return False
            case RequestCatchUp(request):
                self._todo.append(lambda now: [*self._finality_requests.ask_votes(self._statuses.peers, request, now)])
                return False
            case FinalizeBlock(hash_, justification):
                self._todo.appendleft(lambda now: self._finalize(hash_, justification))
                return False
            case FinalityBroken() if self.trusted is not None and not self.trusted.is_final:
                # Former validators can sign a conflict at no cost, and the checkpoint says which side is right.
                self._todo.append(lambda now: [*self.finality.restart(now)])
                return False
            case Punish(peer, points, _) if points >= BAN_POINTS:
                self.sync.on_gone(peer)
            case _:
                pass
        return True

    def _advance(self, now: float) -> list[NodeEffect]:
        """Ask for what is missing: the state while warping, else the blocks ahead; when there are none, older ones."""
        if self.warp is not None and self.warp.is_active:
            requested = self.warp.advance(now)
            if not self.is_warping:  # the gap is too small to warp, or the warp was abandoned
                self._todo.append(self._wipe_spare_state)
                if self.warp.checkpoint is not None:
                    self.trust(self.warp.checkpoint)
            return [*requested]
        if self.awaits_checkpoint:
            return []
        if self.trusted is not None and self._is_tracing:
            return self._follow_checkpoint(self.trusted) if self.trusted.is_traced else [*self.trusted.advance(now)]
        effects: list[NodeEffect] = [*self.sync.advance(now)]
        if not effects and self.sync.is_idle:
            effects += self.history.advance(now)
        return effects

    def _follow_checkpoint(self, trusted: TrustedChain) -> list[NodeEffect]:
        """End the search for a checkpoint's ancestors, and drop what came before they were known."""
        self._is_tracing = False
        self.importer.clear()
        self.sync.restart()
        self._todo.append(lambda now: [discard_proofs(self.ledger)])
        self._todo.append(lambda now: [*self.finality.restart(now)])
        return [*self.ledger.discard(trusted.excludes)]

    def _warp(self, now: float) -> list[NodeEffect]:
        """Advance the warp sync. When it ends, all components restart from its block."""
        assert self.warp is not None
        effects = self.warp.work()
        self._statuses.ask_all(now)  # to learn which peers have the current state
        self._todo.append(self._ask_statuses)
        if not self.warp.is_active:
            self._todo += [self._restart_after_warp, self._wipe_spare_state]
        return [*effects]

    def _restart_after_warp(self, now: float) -> list[NodeEffect]:
        self.history.on_jump()
        return [*self.finality.restart(now)]

    def _wipe_spare_state(self, now: float) -> list[NodeEffect]:
        """Delete one batch of the spare state generation."""
        batch: Batch = {}
        if self.is_warping or not self.ledger.store.spare_columns.stage_wipe(batch, WIPE_BATCH_SIZE):
            return []
        batch[DOWNLOAD] = None
        self._todo.append(self._wipe_spare_state)
        return [Commit(batch)]

    # --- peers

    def on_peer_connected(self, peer: str, now: float) -> list[NodeEffect]:
        """Handle a new peer, which can now be sent requests."""
        self._statuses.on_peer_connected(peer, now)
        self.readiness.on_peer_connected(peer)
        return self._run(now, self._ask_statuses, lambda later: [*self.propagation.ask(peer, later)])

    def on_peer_disconnected(self, peer: str, now: float) -> list[NodeEffect]:
        """Handle a peer's disconnection."""
        self._statuses.on_gone(peer)
        self.clock_watch.forget(peer)
        self._finality_requests.on_gone(peer)
        self.sync.on_gone(peer)
        return self._run(now, lambda later: self.requests.on_gone(peer, later))

    def on_gossip(self, topic: str, data: bytes, peer: str, message: bytes, now: float) -> list[NodeEffect]:
        """Handle a gossiped message. One `Judge` with its id ``message`` follows, from this call or a later one."""
        return self._run(now, lambda later: self._on_gossip(topic, data, peer, message, later))

    def _on_gossip(self, topic: str, data: bytes, peer: str, message: bytes, now: float) -> list[NodeEffect]:
        if self._is_paused:
            return [Judge(message, "ignore")]  # nothing can be judged without the state
        try:
            if topic == BLOCKS:
                verdict, wanted = judge_announcement(self.ledger, self.importer, self.clock, data, now)
                if wanted is not None:
                    self.sync.on_announced(peer, *wanted)
                header = decode_message(Announce, data).header
                if verdict != "reject" and header.number > self.ledger.head_number:
                    self.clock_watch.note(peer, header, now)
                return [Judge(message, verdict), *self.importer.observe(header), *self.author.observe(header)]
            if topic == EXTRINSICS:
                items = decode_message(Extrinsics, data).items
                if self.importer.is_overloaded(now):
                    return [Judge(message, "ignore")]  # blocks first; what waits in a peer's pool comes again
                return [Judge(message, take_extrinsics(self.ledger, self.pool, items, now))]
            if topic == VOTES:
                relay, effects = self.finality.on_gossip(decode_message(Votes, data), now)
                is_outdated = Outdated() in effects and peer in self._statuses.peers
                requests = self._finality_requests.follow_later_set(peer, now) if is_outdated else []
                return [Judge(message, _VERDICTS[relay]), *effects, *requests]
        except MalformedMessage:
            return [Judge(message, "reject")]
        return [Judge(message, "ignore")]

    def on_request(self, peer: str, protocol: str, data: bytes, now: float) -> tuple[bytes | None, list[NodeEffect]]:
        """Return the response to a peer's request (None refuses it), from committed data, and the effects."""
        try:
            if protocol == STATUS:
                effects = self._run(now, lambda later: [*self._statuses.on_status(peer, data, later)])
                return encode_message(build_status(self.ledger)), effects
            if protocol == POOL:
                return self.propagation.answer(peer, data, now), []
            if protocol == READINESS:
                return self.readiness.answer(data), []
            return answer(self.ledger, self.finality, protocol, data), []
        except MalformedMessage as error:
            return None, [Punish(peer, 50, f"a malformed request: {error}")]

    def on_response(self, ticket: int, data: bytes | None, now: float) -> list[NodeEffect]:
        """Handle the response to an `Ask`, or None if it failed."""
        return self._run(now, lambda later: self.requests.on_response(ticket, data, later))

    # --- timers and local requests

    def on_time(self, now: float) -> list[NodeEffect]:
        """Run the timers: deadlines, early blocks, votes, and this node's own slot."""
        if self._is_paused:
            return self._run(now, self.requests.on_time, self._ask_statuses)
        steps: list[Step] = [
            self.requests.on_time,
            lambda later: [*self.importer.on_time(later)],
            lambda later: [*self.finality.on_time(later)],
            self._ask_statuses,
            lambda later: [*self._finality_requests.on_time(self.sync.peers, later)],
            lambda later: [*self.readiness.on_time(later, self._statuses.peers, may_sign=not self.is_quiet)],
            lambda later: [*self.propagation.on_time(later, () if self.is_behind else self._statuses.peers)],
        ]
        if self.is_quiet:
            steps.append(self._end_quiet_period)
        elif not self.is_behind:
            self.author.on_time(now, self.importer.is_overloaded(now))
            steps.append(lambda later: [*self._presence.on_time(later)])
        return self._run(now, *steps)

    def _end_quiet_period(self, now: float) -> list[NodeEffect]:
        """Start signing once no other node has used these keys for long enough. Old messages prove nothing."""
        is_cut_off = not self._statuses.peers and len(self.finality.voter.voters) > 1
        if self.is_behind or is_cut_off or self._quiet_until < 0:
            self._quiet_until = self.clock.start_of(self.clock.slot_at(now) + self._quiet_slots)
        if now < self._quiet_until:
            return []
        self.is_quiet = False
        return [*self.finality.speak(now)]

    def silence(self, now: float) -> list[NodeEffect]:
        """Sign nothing more with the keys that are here, and follow the chain as a full node."""
        self.keys.clear()
        return self._run(now, lambda later: [*self.finality.restart(later)])

    def submit(self, raw: bytes, now: float) -> tuple[bytes, list[NodeEffect]]:
        """Submit an extrinsic of this node's user, and return its hash. Raises `PoolError` or `InvalidExtrinsic`."""
        hash_ = self.pool.submit(raw, self.ledger.head_number, now)
        return hash_, [*self.propagation.send(raw, now)]

    # --- steps

    def _ask_statuses(self, now: float) -> list[NodeEffect]:
        return [*self._statuses.on_time(now, self.is_warping)]

    def _author(self, now: float, out_of_time: Callable[[], bool]) -> list[NodeEffect]:
        layer, effects = self.author.work(now, out_of_time)
        if layer is not None:
            self._todo.append(lambda later: [*self.importer.on_parent(layer.hash, later)])
        return [*effects]

    def _on_new_best(self, change: NewBest, now: float) -> list[NodeEffect]:
        for hash_ in change.enacted:
            block = self.ledger.block(hash_)
            if block is not None:
                self.pool.on_block(block.body, change.number)
        if change.retracted:
            self.pool.on_reorganisation(change.returned, change.number)
        return [*self.finality.on_best_block(now)]

    def _finalize(self, hash_: bytes, justification: bytes) -> list[NodeEffect]:
        is_new = self.ledger.is_live(hash_) and hash_ != self.ledger.finalized
        return [*self.ledger.finalize(hash_, justification)] if is_new and not self.seeks_checkpoint else []
