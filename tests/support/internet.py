"""Machines on a small internet inside this one: network namespaces, NAT, delay, and a disk for each. It needs root.

No namespace has a name or a link to the real network, and all end with this process. The delay is made here, between
TUN devices, since not every kernel has netem. TCP itself is the kernel's, so its windows and buffers count.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import select
import shutil
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from solvent.bench.network.cluster_processes import CLONE_NEWNET, ip

SUBNET, HOME_SUBNET = "198.18.0", "192.168.1"
MTU = "32000"
"""Large packets, so that Python can forward them."""
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
NAT = """table ip home {
    chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; }
    chain in { type filter hook prerouting priority 0; iifname "wan" ct state new drop; }
}"""
OWN_DISK = (
    'mount --bind "$0" "$0/.." && cd "${0%/*}" && '
    'exec env HOME="$PWD" XDG_DATA_HOME="$PWD/share" XDG_CACHE_HOME="$PWD/cache" TMPDIR="$PWD/tmp" "$@"'
)
"""Mounts one machine's folder over the folder of all, which hides the others."""


def is_possible() -> bool:
    """Return whether this process may build machines, and has the tools."""
    return os.geteuid() == 0 and Path("/dev/net/tun").exists() and all(map(shutil.which, ("ip", "nft", "unshare")))


def _call(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def _open_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextmanager
def _inside(namespace: int | None) -> Iterator[None]:
    """Move this thread into a namespace, or a new one. The sockets and processes that it makes there stay there."""
    before = _open_namespace()
    try:
        if namespace is None:
            _call("unshare", CLONE_NEWNET)
        else:
            _call("setns", namespace, CLONE_NEWNET)
        yield
    finally:
        _call("setns", before, CLONE_NEWNET)
        os.close(before)


@dataclass(frozen=True)
class Machine:
    """A machine. ``address`` is its own or its router's; its processes find ``disk`` at `Internet.disk`."""

    address: str
    disk: Path
    namespace: int

    @contextmanager
    def entered(self) -> Iterator[list[str]]:
        """Use this machine's network in this thread; yield the prefix that gives a command this machine's disk."""
        with _inside(self.namespace):
            yield ["unshare", "--mount", "--", "sh", "-c", OWN_DISK, str(self.disk)]


class Internet(ExitStack):
    """Machines that are all ``round_trip`` seconds apart, with their disks in the folder ``disk``. Mutable."""

    def __init__(self, disk: Path, round_trip: float) -> None:
        super().__init__()
        self.disk, self._delay = disk, round_trip / 2
        self._devices: dict[bytes, int] = {}
        self._files = self.enter_context(ExitStack())
        self._is_over = threading.Event()
        forwarding = threading.Thread(target=self._forward, daemon=True)
        forwarding.start()
        self.callback(forwarding.join)
        self.callback(self._is_over.set)

    def add(self, name: str, is_behind_nat: bool = False) -> Machine:
        """Add a machine. Behind NAT it has a router of its own, which drops every connection from outside."""
        address = f"{SUBNET}.{len(self._devices) + 1}"
        namespace = outer = self._add_namespace()
        with _inside(outer):
            device = self._keep(os.open("/dev/net/tun", os.O_RDWR))
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
            _configure("wan", address)
        if is_behind_nat:
            namespace = self._add_home(outer)
        self._devices = {**self._devices, socket.inet_aton(address): device}
        (self.disk / name / "tmp").mkdir(parents=True)
        return Machine(address, self.disk / name, namespace)

    def _keep(self, descriptor: int) -> int:
        self._files.callback(os.close, descriptor)
        return descriptor

    def _add_namespace(self) -> int:
        with _inside(None):
            ip("link", "set", "lo", "up")
            return self._keep(_open_namespace())

    def _add_home(self, router: int) -> int:
        home = self._add_namespace()
        with _inside(router):
            ip("link", "add", "lan", "type", "veth", "peer", "name", "eth0", "netns", f"/proc/{os.getpid()}/fd/{home}")
            _configure("lan", f"{HOME_SUBNET}.1")
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")  # of the router's namespace only
            subprocess.run(["nft", "-f", "-"], input=NAT, text=True, check=True)
        with _inside(home):
            _configure("eth0", f"{HOME_SUBNET}.2")
            ip("route", "add", "default", "via", f"{HOME_SUBNET}.1")
        return home

    def _forward(self) -> None:
        """Give each packet to the device with its destination address, after the delay."""
        under_way: deque[tuple[float, int, bytes]] = deque()
        while not self._is_over.is_set():
            wait = max(under_way[0][0] - time.monotonic(), 0.0) if under_way else 0.1
            for device in select.select(list(self._devices.values()), [], [], wait)[0]:
                packet = os.read(device, 2**16)
                if packet[0] >> 4 == 4 and (target := self._devices.get(packet[16:20])) is not None:
                    under_way.append((time.monotonic() + self._delay, target, packet))
            while under_way and under_way[0][0] <= time.monotonic():
                with suppress(OSError):  # a lost packet
                    os.write(*under_way.popleft()[1:])


def _configure(device: str, address: str) -> None:
    ip("address", "add", f"{address}/24", "dev", device)
    ip("link", "set", device, "mtu", MTU, "up")
