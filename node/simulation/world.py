"""The base of every simulated network: machines, the links between them, and one virtual clock.

Everything happens on one heap of timed events and in the order of the packets, so that the same seed gives the same
history. `Simulation` adds faults; `solvent.bench.market.harness.network` puts a market for training on it.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable

from solvent.chain.ledger import Ledger
from solvent.node.simulation.machine import Machine
from solvent.p2p.memory import Delivery, Link, MemoryNetwork
from solvent.runtime import crypto


class VerifiedSignatures:
    """Remembers which signatures are valid: what one simulated node has checked, the others need not. Mutable.

    (VRF proofs are remembered by `solvent.chain.consensus.slots` in any node.)
    """

    def __init__(self) -> None:
        self._known: dict[tuple[bytes, bytes, bytes], bool] = {}

    def verify(self, public: bytes, signature: bytes, message: bytes) -> bool:
        """Verify a signature as `solvent.runtime.crypto.verify` does, with a cache."""
        key = (public, signature, message)
        if key not in self._known:
            self._known[key] = crypto.verify(*key)
        return self._known[key]


class SimulatedWorld:
    """What machines need around them (`solvent.node.simulation.machine.World`). Mutable: time passes."""

    def __init__(self, seed: int, link: Link, now: float) -> None:
        """Create a world at time ``now``, in Unix seconds."""
        self.now = now
        self.network = MemoryNetwork(seed, link)
        self.machines: list[Machine] = []
        self.events = 0
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = 0

    def run_until(self, end: float) -> None:
        """Deliver packets and run due actions in time order, up to a given time."""
        while True:
            arrival = self.network.next_time()
            moment = self._heap[0][0] if self._heap else None
            if arrival is not None and (moment is None or arrival <= moment):
                if arrival > end:
                    break
                self.now = max(self.now, arrival)
                for delivery in self.network.pop_due(arrival):
                    self.deliver(delivery)
            elif moment is None or moment > end:
                break
            else:
                self.now = max(self.now, moment)
                self.events += 1
                heapq.heappop(self._heap)[2]()
        self.now = end

    def deliver(self, delivery: Delivery) -> None:
        """Hand a packet to the machine that it is for."""
        self.events += 1
        self.machines[int(delivery.target.removeprefix("node"))].on_delivery(delivery)

    def is_cut(self, first: Machine, second: Machine) -> bool:
        """Return whether two machines cannot reach each other."""
        return False

    def connect(self, first: Machine, second: Machine) -> None:
        """Connect two machines, unless one is down, has banned the other, or cannot reach it."""
        is_banned = first.name in second.banned or second.name in first.banned
        if first is second or not (first.is_up and second.is_up) or is_banned or self.is_cut(first, second):
            return
        self.network.connect(first.name, second.name, self.now)

    # --- what machines tell

    def at(self, moment: float, action: Callable[[], None]) -> None:
        """Schedule an action for a later virtual time."""
        self._sequence += 1
        heapq.heappush(self._heap, (moment, self._sequence, action))

    def on_finalized(self, machine: Machine, ledger: Ledger) -> None:
        """Observe that a machine has written a new finalized head to its disk."""

    def on_published(self, machine: Machine, topic: str, data: bytes) -> None:
        """Observe a message that a machine has authored."""

    def on_broken(self, machine: Machine, reason: str) -> None:
        """Observe that a machine has proof of a finality failure, or cannot do the requested warp sync."""
        raise AssertionError(f"{machine.name}: {reason}")

    def on_blamed(self, machine: Machine, peer: str, points: int, reason: str) -> None:
        """Observe that a machine has penalized a peer."""
        raise AssertionError(f"{machine.name} holds {points} points against the honest {peer}: {reason}")

    def on_restarted(self, machine: Machine) -> None:
        """Reconnect a machine that has restarted."""
        for other in self.machines:
            self.connect(machine, other)
