"""A short network probe: which peers respond, whether this machine is reachable, and whether its clock is right."""

from __future__ import annotations

import logging
import os
import time
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from solvent.chain.consensus.slots import SlotClock
from solvent.chain.network.clock_drift import ClockDriftDetector
from solvent.chain.network.messages import BLOCKS, Announce, decode_message
from solvent.p2p.addresses import parse_address
from solvent.p2p.dial_back import ask_whether_reached
from solvent.p2p.host import Contacts, SocketHost
from solvent.p2p.interface import AddressInUse, Incoming, NetworkError, PeerConnected, Verdict
from solvent.p2p.reserved import ReservedPeers
from solvent.runtime.errors import SolventError

PATIENCE_SLOTS = 6
"""How long to listen for peers and their blocks."""


@dataclass
class ProbeResult:
    """The results of a network probe. Mutable while the probe runs."""

    peers: int = 0
    blocks: int = 0
    clock: str = ""
    """What is wrong with this machine's clock; empty if it is right."""
    is_taken: bool = False
    """Whether some program listens at the port already, perhaps the node itself."""
    reached: set[bool] = field(default_factory=set)
    """What peers said who tried to reach this machine."""
    foreign: set[str] = field(default_factory=set)
    """Boot nodes that are on another chain."""
    mistaken: dict[str, str] = field(default_factory=dict)
    """Boot nodes at whose address another peer answered, and that peer."""
    problems: dict[str, str] = field(default_factory=dict)
    """Why each boot node that failed is not a peer, by its address."""


def probe_network(genesis: str, listen: str, contacts: Contacts, slots: SlotClock, public_port: int = 0) -> ProbeResult:
    """Join the network of a genesis for some slots, with a temporary identity. Raises `AddressInvalid`.

    Peers are asked to dial ``public_port``, by default the one that is listened on.
    """
    # The host warns of boot nodes and reserved nodes that it cannot use. The result has the same findings.
    loggers = [logging.getLogger(source.__module__) for source in (SocketHost, ReservedPeers)]
    levels = {logger: logger.level for logger in loggers}
    for logger in loggers:
        logger.setLevel(logging.ERROR)
    try:
        return trio.run(_probe, genesis, listen, contacts, slots, public_port)
    finally:
        for logger, level in levels.items():
            logger.setLevel(level)


async def _probe(genesis: str, listen: str, contacts: Contacts, slots: SlotClock, public_port: int) -> ProbeResult:
    result = ProbeResult()
    address = parse_address(listen)
    async with trio.open_nursery() as nursery:
        host = SocketHost(os.urandom(32), genesis, (BLOCKS,), listen, contacts=contacts)
        try:
            await nursery.start(host.run)
        except AddressInUse:  # peers can still say whether they reach it
            result.is_taken = True
            anywhere = f"/{address.kind}/{address.host}/tcp/0"
            host = SocketHost(os.urandom(32), genesis, (BLOCKS,), anywhere, contacts=contacts)
            await nursery.start(host.run)
        port = public_port or address.port or parse_address(host.addresses()[0]).port
        slots_to_wait = PATIENCE_SLOTS if host.book.candidates(1, (), 0) or host.reserved.addresses else 0
        with trio.move_on_after(slots_to_wait * slots.slot_milliseconds / 1000):
            await _listen(host, result, ClockDriftDetector(slots), port)
        result.foreign = host.foreign_bootnodes
        result.mistaken = host.mistaken_bootnodes
        result.problems = host.describe_bootnodes()  # the probe may end before a dial times out
        nursery.cancel_scope.cancel()
    return result


async def _listen(host: SocketHost, result: ProbeResult, drift: ClockDriftDetector, port: int) -> None:
    """Listen until a peer has reported whether it can reach this machine, and each peer has announced a block."""
    async with trio.open_nursery() as nursery:

        async def ask(peer: str) -> None:
            with suppress(NetworkError):
                result.reached.add(await ask_whether_reached(host, peer, port))

        while not result.reached or not result.blocks:
            event = await host.receive()
            if isinstance(event, PeerConnected):
                result.peers += 1
                nursery.start_soon(ask, event.peer.id)
            elif isinstance(event, Incoming):
                with suppress(SolventError):
                    drift.note(event.source, decode_message(Announce, event.data).header, time.time())
                    result.blocks += 1
                    result.clock = drift.describe()
                host.answer(event, Verdict.IGNORE)
        nursery.cancel_scope.cancel()
