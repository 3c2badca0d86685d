"""The network host on real sockets: py-libp2p (TCP, Noise, Yamux, GossipSub 1.1) as a `solvent.p2p.interface.Host`.

The library runs under a supervisor, which rebuilds it if it crashes. Scores, the address book, the inbox and the
handlers outlive that.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from random import Random

import trio
from libp2p.identity.identify.identify import ID as IDENTIFY
from libp2p.peer.id import ID
from libp2p.peer.peerinfo import info_from_p2p_addr
from libp2p.tools.anyio_service import background_trio_service
from multiaddr import Multiaddr

from solvent.p2p import dial_problems
from solvent.p2p.addresses import Address, AddressBook, parse_address, parse_public_address, subnet_of
from solvent.p2p.base_host import BaseHost, now_milliseconds
from solvent.p2p.containment import Guard, GuardedHost, create_keys, protocol_name
from solvent.p2p.dial_back import DialBack, is_libp2p_node
from solvent.p2p.discovery import ASK_SECONDS, PeerExchange
from solvent.p2p.engine import Engine, Notifee, close_host, first_error, reserve, resolve
from solvent.p2p.identify import OTHER_CHAIN_BAN_MILLISECONDS, PACED, PARTING_SECONDS, confirm, is_alive, read_identity
from solvent.p2p.interface import (
    AddressInUse,
    AddressInvalid,
    AnswerInvalid,
    GossipParameters,
    Incoming,
    Limits,
    NetworkError,
    Peer,
    PeerBanned,
    PeerConnected,
    PeerDisconnected,
    PeerId,
    PeerUnreachable,
    StreamHandler,
    Verdict,
)
from solvent.p2p.pubsub import GuardedPubsub
from solvent.p2p.reachability import list_hidden
from solvent.p2p.requests import Responder, ask, open_pipe
from solvent.p2p.reserved import ReservedPeers

_log = logging.getLogger(__name__)
VIOLATION_POINTS = -50
_CHOSEN_PEERS = 4
"""Peers that a node dials however many have dialled it."""
_KEPT_BOOTNODES = 4
"""Boot nodes that a node stays connected to if nobody dials it. Two such nodes exchange blobs through a common peer."""
_REACH_SECONDS = 5.0
_MAINTENANCE_SECONDS = 2.0
_RESTART_SECONDS = 1.0
_CLOSE_SECONDS = 5.0
_NO_ADDRESS = "/ip4/0.0.0.0"
"""An address without a port, which peers ignore. In place of none, the library would announce the real one."""


@dataclass(frozen=True, slots=True)
class Contacts:
    """The peers that a node dials while it has fewer than ``target_peers``. ``save`` is called to store the address
    book, and ``known`` is the stored one. ``public`` are the node's own addresses, which it announces to them.

    ``reserved`` are the addresses of its reserved peers (`solvent.p2p.reserved`). With ``reserved_only`` it has no
    other peers, asks for no addresses, and announces none.
    """

    bootnodes: tuple[str, ...] = ()
    target_peers: int = 24
    known: bytes = b"[]"
    save: Callable[[bytes], None] = lambda data: None
    public: tuple[str, ...] = ()
    reserved: tuple[str, ...] = ()
    reserved_only: bool = False


async def _answer_nothing(peer: PeerId, question: bytes) -> bytes:
    return b""


class SocketHost(BaseHost):
    """The `solvent.p2p.interface.Host` on TCP. Mutable. ``network`` keeps chains apart: it is part of every topic and
    protocol. ``secret_key`` is the node key of 32 bytes, no account's."""

    def __init__(
        self,
        secret_key: bytes,
        network: str,
        topics: tuple[str, ...],
        listen: str = "/ip4/127.0.0.1/tcp/0",
        *,
        contacts: Contacts | None = None,
        limits: Limits | None = None,
        parameters: GossipParameters | None = None,
    ) -> None:
        self._keys = create_keys(secret_key)
        super().__init__(ID.from_pubkey(self._keys.public_key).to_base58(), topics, limits)
        self._parameters = parameters or GossipParameters()
        self._prefix = f"/solvent/{network}"
        contacts = contacts or Contacts()
        self._listen, self._target_peers = parse_address(listen), contacts.target_peers
        self._public = tuple(str(parse_public_address(address)) for address in contacts.public)
        self._random = Random(secret_key)
        self.reserved = ReservedPeers(self._id, contacts.reserved, contacts.reserved_only)
        if contacts.reserved_only:
            contacts = replace(contacts, bootnodes=(), known=b"[]")
        self.book = AddressBook(self._id, self._random, contacts.save, hidden=self.reserved.addresses)
        self.book.load(contacts.known)
        self.bootnode_problems: dict[str, str] = {}
        """The latest reason why each boot node or reserved node is not a peer, by its address. See `dial_problems`."""
        for bootnode in contacts.bootnodes:
            if parse_address(bootnode).peer not in self.reserved and not self.book.learn(bootnode, trusted=True):
                is_itself = parse_address(bootnode).peer == self._id
                self.bootnode_problems[bootnode] = dial_problems.ITSELF if is_itself else dial_problems.INCOMPLETE
        bootnodes = dict.fromkeys(parse_address(bootnode).peer for bootnode in contacts.bootnodes)
        self._kept_bootnodes = [peer for peer in bootnodes if self.book.is_trusted(peer)][:_KEPT_BOOTNODES]
        self._responder = Responder(self._limits)
        self._dialled: set[PeerId] = set()
        self._next_reach = 0.0
        self._hosts: dict[PeerId, str] = {}
        self._since: dict[PeerId, int] = {}
        self.announced: dict[PeerId, Address] = {}
        """The first address that each connected peer claims, unverified."""
        self._confirmed: dict[PeerId, Address] = {}
        """Where this node has reached each connected peer, if it has."""
        self._engine: Engine | None = None
        self.restarts = 0
        self.foreign_bootnodes: set[PeerId] = set()
        self.mistaken_bootnodes: dict[PeerId, PeerId] = {}
        """Boot nodes at whose address another peer answered, and that peer."""
        self._exchange = PeerExchange(self, self.book)
        DialBack(self)
        self.serve(PACED, _answer_nothing)

    def addresses(self) -> tuple[str, ...]:
        return (
            ()
            if self._engine is None
            else tuple(f"{address}/p2p/{self._id}" for address in (*self._public, self._listen))
        )

    # Running.

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Raises `AddressInUse` when the first attempt to listen fails."""
        started = False
        while True:
            try:
                async with reserve(self._listen) as self._listen, self._built() as engine:
                    self._engine = engine
                    if not started:
                        started = True
                        task_status.started()
                    await self._heartbeat(engine)
            except Exception as error:
                if not started:
                    raise first_error(error) from None
                _log.exception("the network host failed; restarting it in %s s", _RESTART_SECONDS)
            finally:
                ended, self._engine = self._engine, None
                self._confirmed.clear()
                for peer in () if ended is None else tuple(ended.peers):
                    self.inbox.put_peer(PeerDisconnected(peer))
            self.restarts += 1
            await trio.sleep(_RESTART_SECONDS)

    @asynccontextmanager
    async def _built(self) -> AsyncIterator[Engine]:
        """Build the library's objects, run them, and take them down in an order that frees every socket."""
        guard = Guard(self._limits, self._is_welcome, self._on_violation, self._on_mismatch, self.reserved)
        announced = (_NO_ADDRESS,) if self.reserved.is_exclusive else (*self._public, str(self._listen))
        host = GuardedHost(self._keys, guard, announced)
        topics = tuple(f"{self._prefix}/{topic}" for topic in self._topics)
        pubsub = GuardedPubsub(
            host, topics, self._limits, self._parameters, self._on_message, self._on_violation, self.reserved.addresses
        )
        for protocol in self._responder.handlers:
            self._register(host, protocol)
        base = str(Address(self._listen.kind, self._listen.host, self._listen.port, ""))
        async with host.run([Multiaddr(base)]):
            try:
                if not host.get_network().listeners:
                    raise AddressInUse(f"cannot listen on {base}")
                async with background_trio_service(pubsub), background_trio_service(pubsub.gossip):
                    await pubsub.wait_until_ready()
                    for topic in topics:
                        await pubsub.subscribe(topic)
                    async with trio.open_nursery() as nursery:
                        engine = Engine(host, pubsub, guard, nursery)
                        host.get_network().register_notifee(
                            Notifee(partial(self._on_connected, engine), partial(self._on_disconnected, engine))
                        )
                        nursery.start_soon(pubsub.send_out)
                        nursery.start_soon(self._maintain, engine)
                        yield engine
                        nursery.cancel_scope.cancel()
            finally:
                with trio.move_on_after(_CLOSE_SECONDS, shield=True):
                    await close_host(host)

    async def _heartbeat(self, engine: Engine) -> None:
        while True:
            await trio.sleep(1.0)
            for name in self.inbox.overdue(trio.current_time()):
                self._judge(engine, name, None, Verdict.IGNORE)

    async def _maintain(self, engine: Engine) -> None:
        """Dial the reserved peers, and others until there are enough, and enough outbound ones. Inbound peers may fill
        the remaining slots."""
        reserved = self.reserved.addresses
        while True:
            for peer in reserved.keys() - engine.peers.keys() - self._dialled:
                self._start_dial(engine, reserved[peer])
            missing = self._target_peers - len(engine.peers.keys() - reserved.keys())
            missing_outbound = min(self._target_peers, _CHOSEN_PEERS) - len(self._chosen(engine))
            self._dial_some(engine, max(missing, missing_outbound) - len(self._dialled - reserved.keys()))
            if self._target_peers and not any(peer.inbound for peer in engine.peers.values()):
                self._redial_bootnodes(engine)
            await trio.sleep(_MAINTENANCE_SECONDS)

    def _redial_bootnodes(self, engine: Engine) -> None:
        for peer in self._kept_bootnodes:
            address = self.book.get_due(peer, now_milliseconds())
            if address is not None and peer not in engine.peers and peer not in self._dialled:
                self._start_dial(engine, address)

    def _chosen(self, engine: Engine) -> list[PeerId]:
        """Return the peers that this node has chosen from its address book, and dialled."""
        return [peer.id for peer in engine.peers.values() if not peer.inbound and peer.id not in self.reserved]

    def _dial_some(self, engine: Engine, count: int) -> list[PeerId]:
        """Start dialling up to ``count`` addresses of the book, and return their peer ids."""
        crowded = {subnet_of(self._hosts[peer]) for peer in self._chosen(engine) if peer in self._hosts}
        taken = engine.peers.keys() | self._dialled
        addresses = self.book.candidates(count, taken, now_milliseconds(), crowded) if count > 0 else []
        for address in addresses:
            self._start_dial(engine, address)
        return [address.peer for address in addresses]

    def _start_dial(self, engine: Engine, address: Address) -> None:
        self._dialled.add(address.peer)
        engine.nursery.start_soon(self._try_dial, address)

    async def reach_out(self, count: int) -> bool:
        engine, now = self._engine, trio.current_time()
        room = self._limits.inbound_connections - len(self.peers())
        if engine is None or now < self._next_reach or room <= 0:
            return False
        self._next_reach = now + _REACH_SECONDS
        dialled = self._dial_some(engine, min(count, room))
        with trio.move_on_after(_REACH_SECONDS):
            while any(peer in self._dialled for peer in dialled):
                await trio.sleep(0.05)
        return any(peer in engine.peers for peer in dialled)

    async def _try_dial(self, address: Address) -> None:
        try:
            await self.dial(str(address))
        except NetworkError as error:
            _log.debug("dialling %s: %s", address, error)
        finally:
            self._dialled.discard(address.peer)

    def describe_bootnodes(self) -> dict[str, str]:
        """Return a copy of `bootnode_problems`, in which a boot node whose first dial is still open is silent."""
        waiting = filter(None, map(self._get_named_address, self._dialled))
        return {str(address): dial_problems.SILENT for address in waiting} | self.bootnode_problems

    def _get_named_address(self, peer: PeerId) -> Address | None:
        """Return the address that the operator gave for a boot node or reserved node; None for other peers."""
        return self.book.get(peer) if self.book.is_trusted(peer) else self.reserved.addresses.get(peer)

    def _note_problem(self, peer: PeerId, problem: str) -> None:
        """Record why a named node is not a peer. Another chain or id is the cause of all that fails afterwards."""
        address = self._get_named_address(peer)
        is_explained = peer in self.foreign_bootnodes or peer in self.mistaken_bootnodes
        if address is None or is_explained:
            return
        self.bootnode_problems[str(address)] = problem
        if peer in self.reserved:
            self.reserved.on_problem(peer, problem)

    # What the library tells.

    def _is_welcome(self, peer: PeerId, host: str) -> bool:
        """Return whether a peer is allowed; "" is one before its handshake. Named nodes are exempt from a ban of
        their address."""
        if peer and not self.reserved.allows(peer):
            return False
        now = now_milliseconds()
        is_barred = self.scores.is_address_banned(host, now) and self._get_named_address(peer) is None
        return peer != self._id and not self.scores.is_banned(peer, now) and not is_barred

    def _on_violation(self, peer: PeerId, reason: str) -> None:
        self.report(peer, VIOLATION_POINTS, reason)
        self.disconnect(peer)

    def _on_mismatch(self, expected: PeerId, actual: PeerId) -> None:
        """Warn once if a named node's address belongs to another peer."""
        address = self._get_named_address(expected)
        if address is None or expected in self.mistaken_bootnodes:
            return
        self._note_problem(expected, f"has the wrong peer id, since {actual} answers there: correct its address")
        self.mistaken_bootnodes[expected] = actual
        if expected not in self.reserved:
            advice = "correct the address in --bootnodes if that is the node you mean"
            _log.warning("the boot node %s has the wrong peer id: %s answers there; %s", address, actual, advice)

    def _on_message(self, peer: PeerId, topic: str, data: bytes, name: bytes) -> bool:
        message = Incoming(name, topic.removeprefix(f"{self._prefix}/"), data, peer)
        return self.inbox.put(message, trio.current_time())

    def _on_connected(self, engine: Engine, peer: Peer) -> None:
        """Handle a new connection. A peer's first one makes it connected."""
        self._hosts[peer.id] = parse_address(peer.address).host
        if peer.id not in engine.peers:
            self._since[peer.id] = now_milliseconds()
            engine.peers[peer.id] = peer
            if not peer.inbound:
                self._confirmed[peer.id] = parse_address(peer.address)
            self.inbox.put_peer(PeerConnected(peer))
            engine.nursery.start_soon(self._care_for, engine, peer)

    def _on_disconnected(self, engine: Engine, peer: PeerId) -> None:
        """Handle a closed connection. A peer's last one disconnects it."""
        if peer in engine.peers and not engine.host.get_network().get_connections(ID.from_base58(peer)):
            del engine.peers[peer]
            del self._hosts[peer]
            self.announced.pop(peer, None)
            self._confirmed.pop(peer, None)
            now = now_milliseconds()
            self.book.on_left(peer, now - self._since.pop(peer, now), now)
            self._note_problem(
                peer, dial_problems.BANNED if self.scores.is_banned(peer, now) else dial_problems.HUNG_UP
            )
            engine.cared_for.pop(peer, trio.CancelScope()).cancel()
            self.inbox.put_peer(PeerDisconnected(peer))

    async def _care_for(self, engine: Engine, peer: Peer) -> None:
        """Identify a peer, then ping it until it stops responding [12] or disconnects."""
        with trio.CancelScope() as scope:
            if engine.peers.get(peer.id) is not peer:
                return
            engine.cared_for[peer.id] = scope
            await self._learn_address(engine, peer)
            next_ask = trio.current_time()
            while True:
                if trio.current_time() >= next_ask and not self.reserved.is_exclusive:
                    next_ask = trio.current_time() + ASK_SECONDS
                    await self._ask_for_peers(peer.id)
                await trio.sleep(self._limits.ping_seconds)
                if not await is_alive(engine.host, peer.id, self._random.randbytes(32), self._limits):
                    self.disconnect(peer.id)
                    return

    async def _learn_address(self, engine: Engine, peer: Peer) -> None:
        try:
            with trio.move_on_after(self._limits.ping_timeout_seconds):
                seen_at = self._hosts.get(peer.id, "")
                async with open_pipe(engine.host, peer.id, str(IDENTIFY)) as pipe:
                    named, networks, public = await read_identity(pipe, peer.id, seen_at)
                if networks and self._prefix not in networks:
                    engine.nursery.start_soon(self._disconnect_foreign, peer.id, min(networks))
                    return
                if peer.id in self.reserved:  # its address is not for others
                    self.reserved.on_identified(peer.id)
                    return
                if (public or named) and peer.id in engine.peers:
                    self.announced[peer.id] = public or named[0]
                if peer.inbound:
                    confirmed = await confirm(public, seen_at) if public else None
                    self.book.on_seen(peer.id, confirmed or next(iter(named), None))
                    if confirmed is not None:
                        self._on_confirmed(engine, peer, confirmed)
                    elif named:
                        engine.nursery.start_soon(self._dial_back, engine, peer, named[0])
        except Exception as error:
            _log.debug("identify of %s: %r", peer.id, error)

    async def _dial_back(self, engine: Engine, peer: Peer, address: Address) -> None:
        """Check the port that an inbound peer names at its own IP address. Behind NAT, that takes seconds to fail."""
        if await is_libp2p_node(address.host, address.port):
            self._on_confirmed(engine, peer, address)

    def _on_confirmed(self, engine: Engine, peer: Peer, address: Address) -> None:
        if engine.peers.get(peer.id) is peer:
            self._confirmed[peer.id] = address

    async def _disconnect_foreign(self, peer: PeerId, network: str) -> None:
        """Disconnect a node of another chain, without a penalty for others at its address."""
        level = logging.DEBUG
        if self._get_named_address(peer) is not None:
            self.foreign_bootnodes.add(peer)
            level = logging.WARNING
        _log.log(level, "%s is on another chain (%.25s, not %.25s); check --chain", peer, network, self._prefix)
        await trio.sleep(PARTING_SECONDS)
        self.scores.ban(peer, "", OTHER_CHAIN_BAN_MILLISECONDS, now_milliseconds())
        self.disconnect(peer)

    async def _ask_for_peers(self, peer: PeerId) -> None:
        try:
            await self._exchange.ask(peer)
        except NetworkError as error:
            _log.debug("addresses from %s: %s", peer, error)

    # What the node asks for.

    async def dial(self, address: str) -> PeerId:
        target = parse_address(address)
        if not target.peer:
            raise AddressInvalid(f"{address} has no peer id; append /p2p/PEER")
        if not self.reserved.allows(target.peer):
            raise PeerBanned(f"{target.peer} is not a reserved peer, and this node takes no others")
        if not self._is_welcome(target.peer, target.host):
            raise PeerBanned(f"{target.peer} is banned, or is this node")
        engine = self._running()
        if target.peer in engine.peers:
            return target.peer
        reason: Exception = PeerUnreachable("no address is known for it")
        problem = dial_problems.UNRESOLVED
        for place in await resolve(target):
            if target.peer in self.reserved:
                self.reserved.hosts.add(place.host)
            try:
                if not self._is_welcome(target.peer, place.host):
                    raise PeerBanned(f"{place.host} is banned")
                await self._connect(engine, place)
            except AddressInvalid:
                self._note_problem(target.peer, dial_problems.INVALID_ID)
                raise
            except Exception as error:
                reason = first_error(error)
                problem = dial_problems.describe_dial_error(reason)
            else:
                self.book.on_answered(target.peer, target, now_milliseconds())
                return target.peer
        self._note_problem(target.peer, problem)
        self.book.on_failed(target.peer, now_milliseconds())
        raise PeerUnreachable(f"{address}: {reason}") from None

    async def _connect(self, engine: Engine, target: Address) -> None:
        """Connect to an IP address, where the peer that it names must answer."""
        try:
            info = info_from_p2p_addr(Multiaddr(str(target)))
        except Exception:
            raise AddressInvalid(f"{target}: invalid peer id") from None
        try:
            engine.host.get_peerstore().clear_addrs(info.peer_id)
        except Exception as error:
            _log.debug("no addresses of %s to remove: %r", target.peer, error)
        engine.host.swarm.unblock_peer(info.peer_id)  # a dial that failed, on either side, bars the next [10]
        with trio.fail_after(2 * self._limits.handshake_seconds):
            await engine.host.connect(info)

    def _running(self) -> Engine:
        if self._engine is None:
            raise PeerUnreachable("the network host is not running")
        return self._engine

    def peers(self) -> tuple[Peer, ...]:
        return () if self._engine is None else tuple(self._engine.peers.values())

    def hidden_from(self, requester: PeerId) -> tuple[PeerId, ...]:
        peers = {peer.id: peer for peer in self.peers()}
        if requester not in peers:
            return ()
        hidden = list_hidden(peers.values(), self._confirmed, peers[requester])
        return tuple(peer for peer in hidden if peer not in self.reserved)

    def publish(self, topic: str, data: bytes) -> None:
        self._check_message(topic, data)
        if self._engine is not None:
            self._engine.pubsub.post(f"{self._prefix}/{topic}", data)

    def answer(self, message: Incoming, verdict: Verdict) -> None:
        if self._engine is not None:
            self._judge(self._engine, message.id, message, verdict)

    def _judge(self, engine: Engine, name: bytes, message: Incoming | None, verdict: Verdict) -> None:
        if not self.inbox.judged(name):
            return
        if verdict is Verdict.ACCEPT:
            engine.pubsub.relay(name)
        else:
            engine.pubsub.drop(name)
        if message is not None:
            self._credit(message.source, message.topic, verdict)

    def serve_stream(self, protocol: str, handler: StreamHandler) -> None:
        self._responder.handlers[f"{self._prefix}{protocol}"] = handler
        if self._engine is not None:
            self._register(self._engine.host, f"{self._prefix}{protocol}")

    def _register(self, host: GuardedHost, protocol: str) -> None:
        host.set_stream_handler(protocol_name(protocol), partial(self._responder.respond, protocol))

    @asynccontextmanager
    async def stream(
        self, peer: PeerId, protocol: str, payload: bytes, *, limit: int, timeout: float, ahead: int = 1
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        engine = self._running()
        if peer not in engine.peers:
            raise PeerUnreachable(f"{peer} is not connected")
        self._check_request(payload)
        try:
            async with ask(engine.host, peer, f"{self._prefix}{protocol}", payload, limit, timeout, ahead) as chunks:
                yield chunks
        except AnswerInvalid as error:
            self.report(peer, VIOLATION_POINTS, str(error))
            raise

    def disconnect(self, peer: PeerId) -> None:
        engine = self._engine
        if engine is not None:
            for connection in engine.host.get_network().get_connections(ID.from_base58(peer)):
                engine.nursery.start_soon(connection.muxed_conn.abort)  # type: ignore[attr-defined]

    def address_of(self, peer: PeerId) -> str:
        return self._hosts.get(peer, "")
