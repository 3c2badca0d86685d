"""The event loop of a networked node: it passes network and timer events to `ChainNode`, and performs its effects.

Every call into the chain is followed at once by its effects, without a checkpoint in between, so no task sees the chain
half changed; `_drive` alone executes blocks, a slice at a time. The time comes from `solvent.node.clock`.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import trio
from cachetools import FIFOCache

from solvent.chain.consensus.finality import FinalityBroken
from solvent.chain.consensus.keyring import KeyInUse, Keyring
from solvent.chain.consensus.presence import PresenceNotice
from solvent.chain.consensus.signing_memory import signing_memory
from solvent.chain.consensus.slots import is_primary
from solvent.chain.effects import Ask, Commit, Judge, Leave, NewBest, NewFinalized, Publish, Punish, ReportDefect
from solvent.chain.grandpa.effects import ReportEquivocation
from solvent.chain.importer import Equivocation
from solvent.chain.network import messages
from solvent.chain.network.messages import MalformedMessage, UpgradeSchedule, decode_message, encode_message
from solvent.chain.network.requests import TIMEOUT
from solvent.chain.network_node import ChainNode, NodeEffect
from solvent.chain.storage.state_window import remember_window, restore_window
from solvent.chain.sync.block_sync import SyncState
from solvent.chain.sync.trusted_checkpoint import CheckpointConflict, CheckpointUnchecked
from solvent.chain.sync.warp import CheckpointNeeded, WarpOptions, WarpRefused, choose_warp, has_begun_sync, has_passed
from solvent.node.base import OVERLOAD_SLICE_SECONDS, SLICE_SECONDS, BaseNode, log_defect, slice_is_over
from solvent.node.blobs.exchange import BlobExchange
from solvent.node.blobs.sentries import BlobRelay, Sentries
from solvent.node.blobs.validator import ValidatorHolder
from solvent.node.clock import NodeClock, format_time
from solvent.node.invited_warp import InvitedSync, recall_checkpoint
from solvent.node.load import LoadMeter
from solvent.node.networks import (
    MAX_BOOTNODES,
    QUIET_SLOTS,
    NetworkConfig,
    load_node_key,
    load_peers,
    read_bootnodes,
    save_peers,
)
from solvent.node.round_state import round_state
from solvent.node.session_keys import describe_lost_key
from solvent.node.stall import LOOK_SECONDS, StallWatch
from solvent.node.sync_watch import SyncWatch
from solvent.node.upgrade_schedules import ScheduleWatch
from solvent.node.upgrades import UpgradeReminder, warn_of_upgrades
from solvent.p2p.addresses import parse_address
from solvent.p2p.host import Contacts, SocketHost
from solvent.p2p.interface import (
    Incoming,
    Limits,
    NetworkError,
    PeerConnected,
    PeerDisconnected,
    RequestRefused,
    Verdict,
)
from solvent.rpc.node_view import FoundBlob, PeerView, RelayCounts
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import trusted_checkpoint
from solvent.runtime.pallets.session import possession_message
from solvent.runtime.releases.versions import UnknownRules

TOPICS = (messages.VOTES, messages.BLOCKS, messages.EXTRINSICS)
"""The order is the priority in which gossip is looked at."""
PROTOCOLS = (
    messages.STATUS,
    messages.BLOCK_RANGE,
    messages.FINALITY,
    messages.CATCH_UP,
    messages.WARP,
    messages.STATE,
    messages.POOL,
    messages.READINESS,
)
SHORTEST_WAIT = 0.002
"""Seconds between two looks at the clock, so that a deadline that stays overdue cannot keep the thread."""
WARNING_SECONDS = 60.0
"""Between two warnings of a clock that is off."""
CHECKPOINT_SECONDS = 20.0
"""Between two warnings that no peer has the checkpoint."""
MAX_UNJUDGED = 8192
"""Messages whose verdict is still to come; the host gives up on older ones by itself."""
FULL_SYNC_INSTEAD = "executing blocks, since warp sync is not possible: %s"

logger = logging.getLogger("solvent.node")


class ChainBroken(SolventError):
    """The network finalized two conflicting blocks; no program can decide which one is right."""


class NetworkNode(BaseNode):
    """One node of a network, a validator when it has a session key. Mutable; `run` serves until it is told to stop."""

    def __init__(self, config: NetworkConfig, on_finalized: Callable[[int, bytes], None] = lambda *_: None) -> None:
        """Open the node as `BaseNode` does, with a new node key if needed. ``on_finalized`` gets each final head."""
        bootnodes = config.all_bootnodes
        super().__init__(config.node, is_primary)
        self._settle_state_window(config)
        self._keys, self._is_public = config.keys, bool(config.public)
        warp = self._choose_warp(config)
        self.chain = ChainNode(
            self.ledger,
            self.pool,
            Keyring(config.keys.signers if config.keys else ()),
            warp=warp,
            quiet_slots=self._quiet_slots(config),
        )
        self._invited: InvitedSync | None = None
        if config.inviter is not None and (self._is_joining(config) if warp is None else warp.is_invited):
            self._invited = InvitedSync(self.chain, config.inviter, self._dispatch)
        elif warp is None and (checkpoint := self._choose_checkpoint(config)):
            self.chain.trust(checkpoint)
        folder = config.folder
        self.host = SocketHost(
            config.node_key or load_node_key(folder),
            self.ledger.genesis_hash.hex(),
            TOPICS,
            config.listen,
            contacts=Contacts(
                bootnodes,
                known=load_peers(folder),
                save=partial(save_peers, folder),
                public=config.public,
                reserved=config.reserved,
                reserved_only=config.reserved_only,
            ),
            limits=replace(Limits(), connections_per_address=config.connections_per_address),
        )
        self.exchange = BlobExchange(self.host, self.blobs, relay_bandwidth=config.relay_bandwidth)
        self._sentries = Sentries(self.host, self.exchange) if config.reserved_only else None
        if config.reserved and not config.reserved_only:
            BlobRelay(self.host, self.exchange, self.host.reserved.addresses)
        for protocol in PROTOCOLS:
            self.host.serve(f"/{protocol}", partial(self._answer, protocol))
        self.schedules = ScheduleWatch(self.ledger, self.genesis)
        self.host.serve(f"/{messages.UPGRADES}", self._answer_schedule)
        self._has_bootnodes = bool(bootnodes or config.reserved)
        self._on_finalized = on_finalized
        self.on_sync_state: Callable[[SyncState], None] = lambda _: None
        """Gets the sync progress every few seconds."""
        self._sync_watch = SyncWatch(self.chain)
        self._upgrade_reminder = UpgradeReminder(self.ledger)
        self._unjudged: FIFOCache[bytes, Incoming] = FIFOCache(MAX_UNJUDGED)
        self._nursery: trio.Nursery | None = None
        self._is_warned = False
        self._next_warning = 0.0
        self._clock = NodeClock()
        self._next_reminder = self._now() + CHECKPOINT_SECONDS
        self._due = 0.0

    def _settle_state_window(self, config: NetworkConfig) -> None:
        store = self.ledger.store
        if not config.is_state_window_default:
            remember_window(store)
            return
        restore_window(store)
        if store.window != config.node.state_window:
            logger.warning(
                "continuing with --state-pruning %s, so that this database loses no history; pass a smaller number "
                "to prune it",
                store.window or "archive",
            )

    def _choose_checkpoint(self, config: NetworkConfig) -> bytes | None:
        """Return the checkpoint for executing blocks, unless it may be among the old blocks that are missing.

        Peers may have pruned it too, and a restarted node would then wait for ever. Only an explicit checkpoint for
        full sync is never skipped.
        """
        checkpoint = config.checkpoint or trusted_checkpoint(self.config.genesis)
        may_warp = config.warp or (config.inviter is not None and not config.is_full_sync)
        if checkpoint is not None and may_warp and has_passed(self.ledger, checkpoint):
            return None
        if config.checkpoint and not config.warp:
            return config.checkpoint
        lacks_blocks = self.ledger.store.oldest_block() > 1
        if checkpoint is not None and lacks_blocks and self.ledger.header(checkpoint) is None:
            logger.warning(
                "this node lacks old blocks, so it skips the checkpoint 0x%s; to check its chain, pass --sync full "
                "and a recent --checkpoint",
                checkpoint.hex(),
            )
            return None
        return checkpoint

    def _is_joining(self, config: NetworkConfig) -> bool:
        """Return whether the inviter supplies the checkpoint: at a first sync, and until that has finalized it."""
        if config.inviter is None or config.checkpoint or trusted_checkpoint(self.config.genesis):
            return False
        return self.ledger.finalized_number == 0 or recall_checkpoint(self.ledger) is not None

    def _choose_warp(self, config: NetworkConfig) -> WarpOptions | None:
        """Plan a warp sync, if one is asked for or is the default. Raises `CheckpointNeeded` only at a first start:
        the command that has started a node must restart it after any downtime."""
        is_archive = self.ledger.store.window is None
        is_new_full_node = self.ledger.finalized_number == 0 and config.keys is None and not is_archive
        is_default = config.inviter is not None and is_new_full_node and not config.is_full_sync
        if not config.warp and not is_default:
            return None
        genesis = self.config.genesis
        checkpoint = config.checkpoint or trusted_checkpoint(genesis)
        is_required = config.warp and not has_begun_sync(self.ledger)
        try:
            options = choose_warp(self.ledger, genesis.get("launched"), checkpoint, time.time())
        except SolventError as error:
            if isinstance(error, CheckpointNeeded) and checkpoint is None and config.inviter is not None:
                return WarpOptions(is_invited=True)
            if not is_required:
                logger.warning(FULL_SYNC_INSTEAD, error)
                return None
            self._listener.close()
            self._database.close()
            raise
        if options is None:
            return None
        return replace(options, is_required=is_required, is_invited=self._is_joining(config))

    def _quiet_slots(self, config: NetworkConfig) -> int:
        """Return how many slots to listen for another machine that signs with the same key. By default it listens only
        if this one has never signed, as after losing its data directory."""
        if config.quiet_slots is not None or config.keys is None:
            return config.quiet_slots or 0
        return 0 if signing_memory(self._database) else QUIET_SLOTS

    def describe_lost_key(self) -> str:
        """Return advice if this validator lacks an active session key with which it has signed, or else ""."""
        if self._keys is None:
            return ""
        loaded = [signer.public for signer in self._keys.signers]
        return describe_lost_key(self._database, self.ledger.state(), loaded, self.config.base_path / "keystore")

    # --- what solvent.rpc.node_view.NodeView asks for

    def submit(self, raw: bytes) -> bytes:
        """Submit an extrinsic to the pool, and gossip it."""
        hash_, effects = self.chain.submit(raw, self._now())
        self._dispatch(effects)
        self.bell.ring()
        return hash_

    async def find_blob(self, root: bytes) -> FoundBlob:
        """Return a blob that this node or one of its peers stores."""
        return await self.exchange.find(root)

    async def find_owed_blob(self, root: bytes) -> FoundBlob:
        if self._sentries is not None:
            return await self._sentries.find(root)
        return await self.exchange.find(root, is_owed=True)

    def peer_count(self) -> int:
        return len(self.host.peers())

    def peers(self) -> Sequence[PeerView]:
        peer_states = self.chain.sync.peers
        shown = []
        for peer in self.host.peers():
            status = peer_states.get(peer.id)
            best = (status.best_hash, status.best_number, status.finalized_number) if status else (b"", 0, 0)
            shown.append(PeerView(peer.id, self.host.address_of(peer.id), *best))
        return shown

    def relay_counts(self) -> RelayCounts:
        return self.exchange.relay_counts

    def peer_id(self) -> str:
        return self.host.id

    def addresses(self) -> Sequence[str]:
        return self.host.addresses()

    def bootnodes(self) -> Sequence[str]:
        """Return this node, the peers that share its public host, and the genesis file's boot nodes: one address each.

        Nodes behind one public address meet at private ones, so peer discovery may never pass the public ones on.
        """
        own = [parse_address(text) for text in self.host.addresses()[:1]]
        beside = [
            announced for announced in self.host.announced.values() if announced.host in {mine.host for mine in own}
        ]
        chosen: dict[str, str] = {}
        for address in (*own, *(beside if self._is_public else ()), *read_bootnodes(self.genesis)):
            chosen.setdefault(address.peer, str(address))
        return list(chosen.values())[:MAX_BOOTNODES]

    def session_keys(self) -> Collection[bytes]:
        return self.chain.keys.public_keys

    def rotate_keys(self, owner: bytes | None) -> tuple[bytes, bytes]:
        if self._keys is None:
            return super().rotate_keys(owner)
        signer = self._keys.generate()
        self.chain.keys.add(signer)
        if self._nursery is not None:
            self._nursery.start_soon(ValidatorHolder(self, signer).run)
        logger.warning(
            "generated session key %s; it signs once it is in the active validator set", to_ss58(signer.public)
        )
        consent = b"" if owner is None else signer.sign(possession_message(self.ledger.genesis_hash, owner))
        return signer.public, consent

    def rules_heard(self) -> Mapping[bytes, int]:
        return self.chain.readiness.heard(self._now())

    def now(self) -> float:
        return self._now()

    def wall_time(self) -> float:
        return self._clock.unix_time()

    def is_syncing(self) -> bool:
        return self.sync_state().is_syncing or self.chain.clock_watch.is_behind()

    def clock_offset(self) -> float:
        return self.chain.clock_watch.offset()

    def timing_problems(self) -> list[str]:
        problems = (self._describe_silence(), self.chain.clock_watch.describe_overload())
        return [problem for problem in problems if problem]

    def _describe_silence(self) -> str:
        until = self.chain.author.silent_until(self._now())
        if until is None:
            return ""
        return (
            f"this validator authors nothing until {format_time(until)}: it has signed the slot before that time, and "
            "must not sign any twice. Its clock was ahead then, or is behind now"
        )

    def sync_state(self) -> SyncState:
        return self._sync_watch.get_state(self._now())

    def round_state(self) -> Any:
        return round_state(self.chain.finality.voter, self.chain.finality.set_id)

    # --- tasks

    async def _start(self, nursery: trio.Nursery) -> None:
        await nursery.start(self._join)

    async def _join(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the network host until `stop`."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self.host.run)
            await nursery.start(self.exchange.run)
            self._nursery = nursery
            nursery.start_soon(self._receive)
            nursery.start_soon(self._drive)
            nursery.start_soon(self._watch_for_stall)
            nursery.start_soon(LoadMeter().run, self._check_clock)
            nursery.start_soon(self._watch_sync)
            if self._invited is not None:
                nursery.start_soon(self._invited.run)
            for signer in self._keys.signers if self._keys else ():
                nursery.start_soon(ValidatorHolder(self, signer).run)
            task_status.started()
            await self._stop.wait()
            nursery.cancel_scope.cancel()

    async def _receive(self) -> None:
        while True:
            event = await self.host.receive()
            now = self._now()
            match event:
                case PeerConnected(peer):
                    assert self._nursery is not None
                    self._nursery.start_soon(self._compare_schedules, peer.id)
                    self._dispatch(self.chain.on_peer_connected(peer.id, now))
                case PeerDisconnected(id):
                    self._dispatch(self.chain.on_peer_disconnected(id, now))
                case Incoming(id, topic, data, source):
                    self._unjudged[id] = event
                    self._dispatch(self.chain.on_gossip(topic, data, source, id, now))
            await trio.lowlevel.checkpoint()

    async def _drive(self) -> None:
        """Run the chain until it needs a runtime version that this release lacks, which is no fault of any peer."""
        try:
            await self._go_on()
        except UnknownRules as error:
            self.fail(error)

    async def _go_on(self) -> None:
        """Execute pending work in time slices, and call the chain's `on_time` when it is due."""
        while True:
            now = self._now()
            if now >= self._due:
                self._due = float("inf")
                self._dispatch(self.chain.on_time(now))
                self._warn_of_pruned_peers()
                self._warn_of_checkpoint(now)
            if self.chain.has_work:
                seconds = OVERLOAD_SLICE_SECONDS if self.chain.importer.is_overloaded(now) else SLICE_SECONDS
                self._dispatch(self.chain.work(self._now(), slice_is_over(seconds)))
                await trio.lowlevel.checkpoint()
            else:
                self._wake = trio.Event()
                with trio.move_on_after(max(self._due - self._now(), SHORTEST_WAIT)):
                    await self._wake.wait()

    async def _watch_for_stall(self) -> None:
        watch = StallWatch(
            self.chain, self.schedules, self._has_bootnodes, self._now(), self.host.reserved, self.describe_lost_key
        )
        while True:
            await trio.sleep(LOOK_SECONDS)
            peers = [peer.id for peer in self.host.peers()]
            watch.look(peers, self.host.foreign_bootnodes, self._now(), self.host.bootnode_problems)

    async def _watch_sync(self) -> None:
        while True:
            await trio.sleep(LOOK_SECONDS)
            self._sync_watch.look(self._now())
            self.on_sync_state(self.sync_state())

    async def _compare_schedules(self, peer: str) -> None:
        request = encode_message(self.schedules.build_schedule())
        limit = messages.MAX_BYTES[UpgradeSchedule]
        try:
            answer = await self.host.request(peer, f"/{messages.UPGRADES}", request, limit=limit, timeout=TIMEOUT)
            self.schedules.on_schedule(peer, decode_message(UpgradeSchedule, answer))
        except (NetworkError, MalformedMessage) as error:
            logger.debug("%s did not send its schedule of upgrades: %s", peer, error)

    async def _answer_schedule(self, peer: str, data: bytes) -> bytes:
        try:
            self.schedules.on_schedule(peer, decode_message(UpgradeSchedule, data))
        except MalformedMessage as error:
            raise RequestRefused(f"a malformed schedule: {error}") from None
        return encode_message(self.schedules.build_schedule())

    def _warn_of_pruned_peers(self) -> None:
        lowest = self.chain.sync.oldest_wanted
        if lowest is not None and not self.chain.is_warping and not self._is_warned:
            self._is_warned = True
            logger.warning("peers have pruned the blocks below %d; restart with --sync warp", lowest)

    def _warn_of_checkpoint(self, now: float) -> None:
        checkpoint = self.chain.unserved_checkpoint if self._invited is None else None
        if checkpoint is not None and self.peer_count() and now >= self._next_reminder:
            self._next_reminder = now + CHECKPOINT_SECONDS
            advice = "nothing is imported until one does; check --checkpoint and --bootnodes, or the genesis file"
            logger.warning("no peer has the checkpoint 0x%s, and %s", checkpoint.hex(), advice)

    def _check_clock(self, is_overloaded: bool) -> None:
        """Compare the clock with the peers', and warn periodically of what keeps this node from acting in time."""
        watch = self.chain.clock_watch
        watch.on_load(is_overloaded)
        if self._clock.confirm_jump(self.wall_time() - watch.offset()):
            return  # the offset was measured against the time before the jump
        problems = self.timing_problems()
        if wrong := watch.describe():
            lost = "; peers will reject this validator's blocks" if self.chain.keys.public_keys else ""
            problems.append(wrong + lost)
        if problems and trio.current_time() >= self._next_warning:
            self._next_warning = trio.current_time() + WARNING_SECONDS
            for problem in problems:
                logger.warning("%s", problem)

    async def _answer(self, protocol: str, peer: str, data: bytes) -> bytes:
        answer, effects = self.chain.on_request(peer, protocol, data, self._now())
        self._dispatch(effects)
        if answer is None:
            raise RequestRefused("not available on this node")
        return answer

    async def _ask(self, ask: Ask) -> None:
        answer: bytes | None = None
        try:
            answer = await self.host.request(
                ask.peer, f"/{ask.protocol}", ask.data, limit=ask.limit, timeout=ask.timeout
            )
        except NetworkError as error:
            logger.debug("%s request to %s failed: %s", ask.protocol, ask.peer, error)
        self._dispatch(self.chain.on_response(ask.ticket, answer, self._now()))

    # --- effects

    def _now(self) -> float:
        now = self._clock.now()
        self.chain.clock.offset = self._clock.offset
        return now

    def _dispatch(self, effects: Sequence[NodeEffect]) -> None:
        """Perform effects in order, then wake `_drive`."""
        for effect in effects:
            self._carry_out(effect)
        self._due = min(self._due, self.chain.wake_at(self._now()))
        self._wake.set()

    def _carry_out(self, effect: NodeEffect) -> None:
        match effect:
            case Commit(batch):
                self._commit(batch)
            case Publish(topic, data):
                self._publish(topic, data)
            case Judge(message, verdict):
                incoming = self._unjudged.pop(message, None)
                if incoming is not None:
                    self.host.answer(incoming, Verdict(verdict))
            case Ask():
                if self._nursery is not None:
                    self._nursery.start_soon(self._ask, effect)
            case Punish(peer, points, reason):
                logger.info("peer %s penalized by %d points: %s", peer, points, reason)
                self.host.report(peer, -points, reason)
            case Leave(peer, reason):
                logger.info("disconnecting from %s: %s", peer, reason)
                self.host.disconnect(peer)
            case NewBest(hash_, number):
                self.bell.ring()
                logger.debug("best block %d 0x%s", number, hash_.hex())
            case NewFinalized(hash_, number):
                self.bell.ring()
                if self._upgrade_reminder.is_due(number):
                    warn_of_upgrades(self.ledger, self.rules_heard())
                self._on_finalized(number, hash_)
            case ReportDefect(block, defect):
                log_defect(block, defect)
            case Equivocation(first, _):
                logger.warning("equivocation: a validator sealed two blocks for one slot, at height %d", first.number)
            case ReportEquivocation(evidence):
                logger.warning("equivocation: a validator voted twice in one stage of a round: %s", evidence.first.vote)
            case KeyInUse(key, what):
                self._fall_silent(key, what)
            case FinalityBroken(reason):
                self.fail(ChainBroken(reason))
            case WarpRefused(reason, is_fatal=False):
                logger.warning(FULL_SYNC_INSTEAD, reason)
            case CheckpointConflict(reason) if self._invited is not None:
                logger.warning("%s", reason)  # its next answer may agree
            case WarpRefused(reason) | CheckpointConflict(reason):
                self.fail(CheckpointNeeded(reason))
            case CheckpointUnchecked(reason) | PresenceNotice(reason):
                logger.warning("%s", reason)
            case _:
                logger.debug("no handler for %s", effect)

    def _fall_silent(self, key: bytes, what: str) -> None:
        """Stop signing, but keep running: a supervisor would restart a node that exits, and it would then
        equivocate."""
        if key not in self.chain.keys:
            return
        logger.error(
            "%s was signed with this node's session key %s, but not by this node: another machine uses the key, or "
            "this node lost its signing history. To avoid being slashed, this node has stopped signing and only "
            "follows the chain. Stop the other machine and restart this node, or register a new key with solvent "
            "validator rotate-key",
            what,
            to_ss58(key),
        )
        self._dispatch(self.chain.silence(self._now()))

    def _publish(self, topic: str, data: bytes) -> None:
        try:
            self.host.publish(topic, data)
        except NetworkError as error:
            logger.warning("cannot publish on %s: %s", topic, error)
