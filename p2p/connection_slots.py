"""Inbound connection slots: limits on the number of connections, in total and by source address.

Each inbound connection holds a slot from its first byte to its last. A slot is *pending* during the
handshake. If all slots are pending, the oldest is evicted, so that idle sockets cannot lock out new peers. A slot whose
handshake has finished is never evicted.
"""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from solvent.p2p.addresses import subnet_of
from solvent.p2p.interface import Limits


@dataclass(eq=False, slots=True)
class ConnectionSlot:
    """One inbound connection. ``scope`` ends its handshake."""

    host: str
    subnet: str
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    pending: bool = True


class ConnectionSlots:
    """The inbound connections of one node, oldest first. Mutable."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._places: list[ConnectionSlot] = []

    def __len__(self) -> int:
        return len(self._places)

    @property
    def pending(self) -> int:
        return sum(slot.pending for slot in self._places)

    def admit(self, host: str, is_reserved: bool = False) -> ConnectionSlot | None:
        """Give a slot to a connection from ``host``, or return None if none is available.

        The host of a reserved peer (``is_reserved``) always gets one for its handshake.
        """
        limits = self._limits
        subnet = subnet_of(host)
        from_subnet = sum(slot.subnet == subnet for slot in self._places if subnet)
        established = len(self._places) - self.pending
        is_full = from_subnet >= limits.connections_per_subnet or established >= limits.inbound_connections
        if is_full and not is_reserved:
            return None
        from_host = [slot for slot in self._places if slot.host == host]
        waiting = [slot for slot in from_host if slot.pending]
        is_host_full = len(from_host) >= limits.connections_per_address and not is_reserved
        if is_host_full or len(waiting) >= limits.pending_per_address:
            if not waiting:
                return None
            self._evict(waiting[0])
        elif self.pending >= limits.pending_handshakes:
            self._evict(next(slot for slot in self._places if slot.pending))
        slot = ConnectionSlot(host, subnet)
        self._places.append(slot)
        return slot

    def on_connected(self, place: ConnectionSlot) -> bool:
        """Mark a handshake as finished. Return False if there is no slot for another connection after all."""
        if place not in self._places or len(self._places) - self.pending >= self._limits.inbound_connections:
            return False
        place.pending = False
        return True

    def release(self, place: ConnectionSlot) -> None:
        """Release a connection's slot. This does nothing if it was evicted."""
        if place in self._places:
            self._places.remove(place)

    def _evict(self, place: ConnectionSlot) -> None:
        self._places.remove(place)
        place.scope.cancel()
