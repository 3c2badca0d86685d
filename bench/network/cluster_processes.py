"""A benchmark cluster of local processes: on the loopback interface or, as root, each in its own network namespace.

In the second case the benchmark moves into a new namespace with a bridge, and each node has a link to that bridge that
can be cut. Everything disappears when the last process exits.
"""

from __future__ import annotations

import ctypes
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from solvent.bench.network.cluster import NODES, VALIDATORS, ChainView, ClusterError
from solvent.cli.node.testnet import arguments_of, write_network
from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client, ClientError
from solvent.runtime.genesis import canonical_json

CLONE_NEWNET = 0x4000_0000
SUBNET = "10.30.34"
PORT, RPC_PORT = 30333, 9944
START_SECONDS = 60.0
PLUG_IN = 'ip link set lo up; until ip link show eth0 >/dev/null 2>&1; do sleep 0.05; done; \
ip address add "$0"/24 dev eth0; ip link set eth0 up; exec "$@"'
"""Run in a node's own namespace, before the node: wait for the link, then assign the address."""


def can_isolate() -> bool:
    """Return whether every node can have a network of its own."""
    return os.geteuid() == 0 and all(shutil.which(tool) for tool in ("ip", "unshare"))


def ip(*arguments: str) -> None:
    """Change this namespace's network. Raises `ClusterError`."""
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise ClusterError(f"ip {' '.join(arguments)}: {done.stderr.strip()}")


def move_into_own_network() -> None:
    """Leave the machine's network for a new one with a bridge. Call it before any thread is started."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise ClusterError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    ip("link", "set", "lo", "up")
    ip("link", "add", "bridge", "type", "bridge")
    ip("address", "add", f"{SUBNET}.1/24", "dev", "bridge")
    ip("link", "set", "bridge", "up")


class ProcessCluster:
    """Implements `solvent.bench.network.cluster.Cluster`. Mutable: nodes come and go."""

    kind = "processes"

    def __init__(self, folder: Path, children: ChildProcesses, isolated: bool, balances: dict[str, str]) -> None:
        self.can_disconnect = isolated
        self.poll_seconds = 0.1
        self.folder, self.processes = folder, children
        ports = [(PORT, RPC_PORT) if isolated else (reserve_port(), reserve_port()) for _ in NODES]
        members = write_network(folder, ports)
        _add_balances(folder / "genesis.json", balances)
        if isolated:
            members = [replace(member, host=f"{SUBNET}.{number}") for number, member in enumerate(members, start=11)]
        self.members = {member.name: member for member in members}
        self.clients = {name: Client(member.url, timeout=1.0, patience=0.0) for name, member in self.members.items()}
        assert tuple(self.members) == NODES

    def close(self) -> None:
        """Close the connections. `ChildProcesses` stops the nodes."""
        for client in self.clients.values():
            client.close()

    def poll(self, node: str, heights: Sequence[int]) -> ChainView | None:
        try:
            client = self.clients[node]
            hashes = client.call("chain_getBlockHash", list(heights))
            known = {
                height: block_hash for height, block_hash in zip(heights, hashes, strict=True) if block_hash is not None
            }
            return ChainView(client.finalized_number(), known)
        except ClientError:
            return None

    def start(self, node: str) -> None:
        member = self.members[node]
        arguments = arguments_of(self.folder, member, list(self.members.values()))
        inside = ["unshare", "--net", "--", "sh", "-c", PLUG_IN, member.host] if self.can_disconnect else []
        child = self.processes.start(node, *arguments, inside=inside)
        if self.can_disconnect:
            self._plug_in(node, child.process.pid)

    def _plug_in(self, node: str, pid: int) -> None:
        """Link the bridge to a node's network namespace, once the node has one."""
        deadline = time.monotonic() + START_SECONDS
        own = Path("/proc/self/ns/net").readlink()
        while Path(f"/proc/{pid}/ns/net").readlink() == own:
            if time.monotonic() > deadline:
                raise ClusterError(f"{node} did not get its own network namespace")
            time.sleep(0.01)
        ip("link", "add", link_name(node), "type", "veth", "peer", "name", "eth0", "netns", str(pid))
        ip("link", "set", link_name(node), "master", "bridge", "up")

    def stop(self, node: str) -> None:
        self.processes.stop(node)
        self._unplug(node)

    def kill(self, node: str) -> None:
        child = self.processes.children.pop(node)
        child.signal(signal.SIGKILL)
        child.process.wait()
        self._unplug(node)

    def _unplug(self, node: str) -> None:
        """Remove a node's link. The system would remove it with the namespace, but not at once."""
        with suppress(ClusterError):
            if self.can_disconnect:
                ip("link", "delete", link_name(node))

    def pause(self, node: str) -> None:
        self.processes.children[node].signal(signal.SIGSTOP)

    def resume(self, node: str) -> None:
        self.processes.children[node].signal(signal.SIGCONT)

    def disconnect(self, node: str) -> None:
        ip("link", "set", link_name(node), "down")

    def reconnect(self, node: str) -> None:
        ip("link", "set", link_name(node), "up")


def _add_balances(genesis: Path, balances: dict[str, str]) -> None:
    config = json.loads(genesis.read_text(encoding="utf-8"))
    config["balances"] |= balances
    genesis.write_text(canonical_json(config), encoding="utf-8")


def link_name(node: str) -> str:
    """Return the name of the bridge's end of a node's link."""
    return f"to-{node}"


@contextmanager
def running_processes(isolated: bool, balances: dict[str, str] | None = None) -> Iterator[ProcessCluster]:
    """Four validators and a full node, all answering, in a folder that is removed afterwards.

    ``balances`` are further accounts in the genesis: address -> units.
    """
    with (
        tempfile.TemporaryDirectory(prefix="solvent-bench-", ignore_cleanup_errors=True) as folder,
        ChildProcesses(Path(folder) / "logs") as children,
    ):
        cluster = ProcessCluster(Path(folder), children, isolated, balances or {})
        try:
            for node in (*VALIDATORS, NODES[-1]):
                cluster.start(node)
            deadline = time.monotonic() + START_SECONDS
            while any(cluster.poll(node, ()) is None for node in NODES):
                for child in children.dead():
                    raise ClusterError(f"{child.name} exited unexpectedly:\n{child.tail()}")
                if time.monotonic() > deadline:
                    raise ClusterError(f"not all nodes answered within {START_SECONDS:.0f} seconds")
                time.sleep(0.2)
            yield cluster
        finally:
            for child in children.children.values():
                child.signal(signal.SIGCONT)
            cluster.close()
