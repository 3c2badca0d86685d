"""Peer addresses and the address book. It does no I/O; the caller passes times, in milliseconds.

An *address* is text such as ``/ip4/192.0.2.1/tcp/30333/p2p/12D3KooW...`` (multiformats/multiaddr): ``ip4``, ``ip6`` or
``dns``, one TCP port, and the id of who should answer. The *address book* remembers which of them answered, so that a
restarted node finds its network again. Addresses reported by untrusted peers are kept apart from tried ones, and cannot
evict a peer that answered. One *group* of addresses (the first 16 bits of an IPv4 address, 32 of an IPv6 one) holds
only `PER_GROUP` entries, and one *subnet* (24 bits, or 48) of the public internet only `PER_SUBNET`, so that filling
the book takes addresses from all over the world.

The *reach* of an address is its scope: this machine, a private network, or the internet. Addresses with a smaller reach
than a peer's own are neither sent to it nor accepted from it. Otherwise an untrusted peer could make this node dial
services on its own machine.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from random import Random

from solvent.p2p.interface import AddressInvalid, PeerId

CAPACITY = 1024
PER_GROUP = 32
PER_SUBNET = 4
FIRST_RETRY = 2_000
LAST_RETRY = 600_000
MAX_FAILURES = 10
"""The consecutive failures after which an untrusted address is dropped."""
SHORT_VISIT = 30_000
"""Who answers and is gone within that time is dialled less and less often."""
ALL_INTERFACES = ("0.0.0.0", "::")
_ADDRESS_BYTES = 200


@dataclass(frozen=True, slots=True)
class Address:
    """A parsed address. ``peer`` is empty where none was given (to listen, it need not be)."""

    kind: str
    host: str
    port: int
    peer: PeerId

    def __str__(self) -> str:
        base = f"/{self.kind}/{self.host}/tcp/{self.port}"
        return f"{base}/p2p/{self.peer}" if self.peer else base

    @property
    def group(self) -> str:
        """The address's group. Addresses of one group probably belong to one owner."""
        if self.kind == "dns":
            return self.host
        return group_of(self.host)

    @property
    def subnet(self) -> str:
        """As `subnet_of`; empty for a name."""
        return "" if self.kind == "dns" else subnet_of(self.host)


def unmapped(host: str) -> str:
    """Return a socket's remote IP address without its zone, and as IPv4 if it is an IPv4 peer of an IPv6 socket."""
    host = host.partition("%")[0]
    return host.removeprefix("::ffff:") if "." in host else host


def address_scope(host: str) -> int:
    """Return an IP address's scope: 0 for this machine, 1 for a private network, 2 for the internet."""
    ip = ipaddress.ip_address(host)
    ip = getattr(ip, "ipv4_mapped", None) or ip
    return 0 if ip.is_loopback or ip.is_unspecified else 2 if ip.is_global else 1


def subnet_of(host: str) -> str:
    """Return the /24 or /48 that an IP address belongs to; empty within a private network, which has one owner."""
    ip = ipaddress.ip_address(host)
    return str(ipaddress.ip_network((ip, 24 if ip.version == 4 else 48), strict=False)) if ip.is_global else ""


def group_of(host: str) -> str:
    """Return the network that an IP address belongs to: /16 or /32."""
    ip = ipaddress.ip_address(host)
    return str(ipaddress.ip_network((ip, 16 if ip.version == 4 else 32), strict=False))


def parse_address(text: str) -> Address:
    """Return the parts of an address. Raises `AddressInvalid`, saying which part is wrong."""
    components = text.split("/")
    if len(text) > _ADDRESS_BYTES or len(components) not in (5, 7) or components[0] or components[3] != "tcp":
        raise AddressInvalid(
            f"{text[:_ADDRESS_BYTES]!r} is not a multiaddress such as /ip4/192.0.2.1/tcp/30333/p2p/PEER"
        )
    kind = "dns" if components[1] in ("dns", "dns4", "dns6") else components[1]
    if kind not in ("ip4", "ip6", "dns"):
        raise AddressInvalid(f"{text}: expected ip4, ip6 or dns, got {components[1]!r}")
    host = components[2]
    if kind != "dns":
        try:
            host = str(ipaddress.IPv4Address(host) if kind == "ip4" else ipaddress.IPv6Address(host))
        except ValueError:
            raise AddressInvalid(f"{text}: {host!r} is not a valid {kind} address") from None
    if not (components[4].isascii() and components[4].isdigit() and int(components[4]) < 65536):
        raise AddressInvalid(f"{text}: {components[4]!r} is not a port")
    peer = ""
    if len(components) == 7:
        peer = components[6]
        if components[5] != "p2p" or not (peer.isascii() and peer.isalnum()):
            raise AddressInvalid(f"{text}: the address must end with /p2p/ and a peer id")
    return Address(kind, host, int(components[4]), peer)


def address_at(host: str, port: int | str, peer: PeerId = "") -> Address:
    """Return the address of a port on a host, which is an IP address or a DNS name. Raises `AddressInvalid`."""
    kind = "ip6" if ":" in host else "ip4" if host.replace(".", "").isdecimal() else "dns"
    return parse_address(f"/{kind}/{host}/tcp/{port}" + (f"/p2p/{peer}" if peer else ""))


def parse_public_address(text: str) -> Address:
    """Return an address that a node announces as its own, without a peer id. It may be given as ``HOST:PORT``. Raises
    `AddressInvalid`."""
    host, _, port = text.rpartition(":")
    address = address_at(host.strip("[]"), port) if host and "/" not in text else parse_address(text)
    if address.host in ("", *ALL_INTERFACES) or not address.port:
        raise AddressInvalid(f"{text} cannot be dialled; give the host and port at which peers reach this node")
    return Address(address.kind, address.host, address.port, "")


@dataclass(slots=True)
class _Entry:
    address: Address
    trusted: bool
    group: str = ""
    subnet: str = ""
    answered: int = 0
    is_old: bool = False
    """It answered in an earlier run, but has not in this one."""
    is_seen: bool = False
    """It dialled this node in this run, and said that it listens there."""
    failures: int = 0
    next_try: int = 0
    visits: int = 0
    """Short ones in a row."""
    heard: Address | None = None
    """Another place where the peer is said to be: the next one to try if this one fails."""
    confirmed: Address | None = None
    """Where it last answered, or where the node's owner says it is. It is tried in turn with reported ones."""

    def __post_init__(self) -> None:
        self.move_to(self.address)

    def move_to(self, address: Address) -> None:
        self.address, self.group, self.subnet = address, address.group, address.subnet


class AddressBook:
    """Addresses by peer. Mutable, bounded. ``save`` is given the whole book when a dialled peer has answered.

    It never holds its own node ``me``, or the ``hidden`` peers.
    """

    def __init__(
        self,
        me: PeerId,
        random: Random,
        save: Callable[[bytes], None] = lambda data: None,
        hidden: Collection[PeerId] = (),
    ) -> None:
        self._random, self._save = random, save
        self._hidden = {me, *hidden}
        self._entries: dict[PeerId, _Entry] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, peer: PeerId) -> Address | None:
        entry = self._entries.get(peer)
        return None if entry is None else entry.address

    def get_due(self, peer: PeerId, now: int) -> Address | None:
        """Return a peer's address, unless its next dial is still delayed."""
        entry = self._entries.get(peer)
        return None if entry is None or entry.next_try > now else entry.address

    def learn(self, text: str, trusted: bool = False) -> bool:
        """Add a reported address, and return whether it was accepted. ``trusted`` ones (boot nodes) stay for ever."""
        try:
            address = parse_address(text)
        except AddressInvalid:
            if trusted:
                raise
            return False
        if not address.peer or address.port == 0 or address.peer in self._hidden:
            return False
        known = self._entries.get(address.peer)
        if known is not None:
            if trusted:
                known.trusted, known.failures, known.next_try = True, 0, 0
                known.confirmed = address
            if trusted or (not known.answered and not known.trusted and known.failures):
                return self._move(known, address)
            if address != known.address:
                known.heard = address
            return True
        if not trusted and not self._make_room(address):
            return False
        self._entries[address.peer] = _Entry(address, trusted, confirmed=address if trusted else None)
        return True

    def learn_from(self, host: str, texts: Iterable[str]) -> None:
        """Add the addresses that a peer at the IP address ``host`` reports, as far as they are within its reach."""
        for text in texts:
            try:
                address = parse_address(text)
            except AddressInvalid:
                continue
            if address.kind != "dns" and address_scope(address.host) >= address_scope(host):
                self.learn(text)

    def _move(self, entry: _Entry, address: Address) -> bool:
        """Change an entry's address unless the new group or subnet is full, and return whether it is there now."""
        if not entry.trusted and not self._is_within_limits(address):
            return False
        entry.move_to(address)
        return True

    def _is_within_limits(self, address: Address) -> bool:
        group, subnet = address.group, address.subnet
        others = [entry for peer, entry in self._entries.items() if not entry.trusted and peer != address.peer]
        if sum(entry.group == group for entry in others) >= PER_GROUP:
            return False
        return not subnet or sum(entry.subnet == subnet for entry in others) < PER_SUBNET

    def _make_room(self, address: Address) -> bool:
        if not self._is_within_limits(address):
            return False
        if len(self._entries) < CAPACITY:
            return True
        strangers = [peer for peer, entry in self._entries.items() if not entry.answered and not entry.trusted]
        lost = [peer for peer, entry in self._entries.items() if entry.failures >= MAX_FAILURES and not entry.trusted]
        if not strangers and not lost:
            return False
        del self._entries[self._random.choice(strangers or lost)]
        return True

    def on_seen(self, peer: PeerId, named: Address | None) -> None:
        """Add the listen address that an inbound peer has ``named``, at the IP address that it came from.

        The address is worth passing on but is unverified, so it can be evicted like any address from an untrusted peer.
        """
        if named is None or not self.learn(str(named)):
            return
        entry = self._entries[peer]
        if not entry.trusted and (not entry.answered or entry.failures):
            if not self._move(entry, named):
                return
            entry.failures = entry.next_try = 0
        entry.is_seen = True

    def on_answered(self, peer: PeerId, address: Address | None, now: int) -> None:
        """Record a successful dial of a peer, at ``address`` or at its stored one."""
        entry = self._entries.get(peer)
        if address is not None and address.peer == peer:
            if entry is None:
                if peer in self._hidden or not self._make_room(address):
                    return
                entry = self._entries[peer] = _Entry(address, False)
            elif not self._move(entry, address):
                return
        if entry is not None:
            entry.answered, entry.failures, entry.next_try, entry.is_old = max(now, 1), 0, 0, False
            entry.confirmed = entry.address
            self._save(self.dump())

    def on_failed(self, peer: PeerId, now: int) -> None:
        """Record a failed dial: nobody, or another peer, answered."""
        entry = self._entries.get(peer)
        if entry is None:
            return
        entry.failures += 1
        self._wait(entry, entry.failures, now)
        before = entry.address
        for following in (entry.confirmed, entry.heard):
            if following is not None and following != before and self._move(entry, following):
                if entry.heard in (None, following):  # a newer report keeps its turn
                    entry.heard = before
                break
        if entry.failures >= MAX_FAILURES and not entry.trusted and not entry.answered:
            del self._entries[peer]

    def on_left(self, peer: PeerId, stayed: int, now: int) -> None:
        """Record that a connection ended, with its duration in milliseconds. A peer that always hangs up, such as a
        node of another chain, counts as one that does not answer."""
        entry = self._entries.get(peer)
        if entry is not None:
            entry.visits = entry.visits + 1 if stayed < SHORT_VISIT else 0
            if entry.visits:
                self._wait(entry, entry.visits, now)

    def _wait(self, entry: _Entry, times: int, now: int) -> None:
        """Delay the next dial of an address, with increasing backoff."""
        delay = min(LAST_RETRY, FIRST_RETRY << min(times - 1, 20))
        entry.next_try = now + delay // 2 + self._random.randrange(delay)

    def is_trusted(self, peer: PeerId) -> bool:
        """Return whether the node's owner named the peer."""
        entry = self._entries.get(peer)
        return entry is not None and entry.trusted

    def candidates(
        self, count: int, exclude: Collection[PeerId], now: int, crowded: Collection[str] = ()
    ) -> list[Address]:
        """Return up to ``count`` addresses worth a try: half of them at random, the rest by who answered last.

        At most one is of each subnet, and none of a ``crowded`` one; trusted ones are free of that.
        """
        ready = [entry for peer, entry in self._entries.items() if peer not in exclude and entry.next_try <= now]
        self._random.shuffle(ready)
        lucky = ready[: count // 2]
        rest = sorted(ready[count // 2 :], key=lambda entry: (-int(entry.trusted), entry.failures, -entry.answered))
        chosen: list[Address] = []
        full = set(crowded) - {""}
        for entry in lucky + rest:
            if len(chosen) < count and (entry.trusted or entry.subnet not in full):
                chosen.append(entry.address)
                full |= {entry.subnet} - {""}
        return chosen

    def sample(self, count: int, reach: int = 0) -> list[str]:
        """Return addresses of peers seen in this run, for a requester whose address has that reach."""
        answered = [
            str(entry.address)
            for entry in self._entries.values()
            if (entry.is_seen or (entry.answered and not entry.is_old)) and not entry.failures
            if entry.address.kind != "dns" and address_scope(entry.address.host) >= reach
        ]
        return self._random.sample(answered, min(count, len(answered)))

    def dump(self) -> bytes:
        """Return the addresses that answered, in JSON."""
        return json.dumps([str(entry.confirmed) for entry in self._entries.values() if entry.answered]).encode()

    def load(self, data: bytes) -> None:
        """Load the output of `dump`, unless it is damaged."""
        try:
            texts = json.loads(data)
        except ValueError:
            return
        for text in texts[:CAPACITY] if isinstance(texts, list) else []:
            if isinstance(text, str) and self.learn(text):
                entry = self._entries[parse_address(text).peer]
                if not entry.answered:
                    entry.answered, entry.is_old = 1, True
                    entry.confirmed = entry.address
