"""End-to-end check of a runtime upgrade on a network of containers, in which one validator lacks the new runtime.

The network of ``docker-compose.yml`` begins on release 0.1.0 and trains a task there. Then its operators install the
current code on one node after the other, with the block of the upgrade in the genesis file; one of the four validators
stays behind until the others have passed that block. The workers stay on 0.1.0 throughout.
"""

from __future__ import annotations

import json
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from solvent.bench.network.cluster import FULL, VALIDATORS, ClusterError
from solvent.bench.network.cluster_docker import ROOT, call_inside, docker, have_all_authored, require, wait
from solvent.bench.report import Progress, Report, Table, silent

RELEASE = "46e6386"
"""The commit of 0.1.0."""
OLD = ":0.1.0"
"""What follows the name of an image with the release."""
PROJECT = "solvent-upgrade"
*LEADING, LAST = VALIDATORS
"""The validators that install today's code in time, and the one that does not."""
READERS = (FULL, "rpc-2")
NODES = (*VALIDATORS, *READERS)
WORKERS = ("solver", "verifier")
NOTICE = 60
"""Blocks from the first installation to the upgrade."""
STEPS = 100_000
"""Enough that the task is not settled before the upgrade, on a fast machine either."""
FOLDER = "/data/network"
"""What `solvent testnet 4 --out` writes, in a volume of all nodes: a folder each, with its keys and its data."""


class MixedNetwork:
    """The services of ``docker-compose.yml`` with an image of either release each. Mutable."""

    def __init__(self, folder: Path) -> None:
        self.file = folder / "compose.json"
        described = docker("compose", "--project-name", PROJECT, "--profile", "cli", "config", "--format", "json")
        self.described = json.loads(described)
        for service in self.described["services"].values():
            service.pop("build", None)
            service["image"] += OLD
            if service.get("command"):  # the release knows only the old spelling, and today's build both
                service["command"] = ["--suri" if word == "--from" else word for word in service["command"]]
        for node in NODES:
            self.described["services"][node]["volumes"] = [{"type": "volume", "source": FULL, "target": "/data"}]
        self.genesis: dict[str, Any] = {}

    def compose(self, *arguments: str) -> str:
        self.file.write_text(json.dumps(self.described), encoding="utf-8")
        return docker("compose", "--project-name", PROJECT, "--file", str(self.file), *arguments)

    def begin(self) -> None:
        """Let the release make keys and a genesis file, and start everything on it."""
        self.compose("run", "--rm", "--no-deps", FULL, "testnet", str(len(VALIDATORS)), "--out", FOLDER)
        self.genesis = json.loads(self._read("genesis.json"))
        peers = dict(re.findall(r"/tcp/(\d+)/p2p/(\w+)", self._read("commands.sh")))
        services = self.described["services"]
        addresses = [services[node]["networks"]["solvent"]["ipv4_address"] for node in VALIDATORS]
        boot = [f"/ip4/{host}/tcp/30333/p2p/{peers[port]}" for host, port in zip(addresses, sorted(peers), strict=True)]
        for node in NODES:
            role = ["--validator", "--password-file", f"{FOLDER}/{node}/password"]
            services[node]["command"] = [
                *("node", "--chain", f"{FOLDER}/genesis.json", "--base-path", f"{FOLDER}/{node}", "--name", node),
                *(role if node in VALIDATORS else ["--rpc-external"]),
                *(word for address in boot for word in ("--bootnodes", address)),
            ]
        self.compose("up", "--detach", "--wait", *NODES, *WORKERS)

    def _read(self, name: str) -> str:
        return self.compose("run", "--rm", "--no-deps", "--entrypoint", "cat", FULL, f"{FOLDER}/{name}")

    def install(self, node: str) -> None:
        """Upgrade a node to the current code, on its own data and with the current genesis file."""
        service = self.described["services"][node]
        service["image"] = service["image"].removesuffix(OLD)
        service["command"][2] = file = f"{FOLDER}/{node}/genesis.json"
        write = "import pathlib, sys; pathlib.Path(sys.argv[1]).write_text(sys.argv[2])"
        self.compose("exec", "-T", node, "python", "-c", write, file, json.dumps(self.genesis))
        self.compose("up", "--detach", "--wait", "--no-deps", node)

    def call(self, node: str, method: str, *parameters: Any) -> Any:
        """Return a node's response to a JSON-RPC call."""
        return call_inside(self.compose, node, method, *parameters)

    def finalized(self, node: str) -> int:
        header = self.call(node, "chain_getHeader", self.call(node, "chain_getFinalizedHead"))
        return int(header["number"], 16)

    def task(self) -> Any:
        """Return the newest task, as a line."""
        return self.call(FULL, "tasks_list", None, None, 1)["items"][0]


def build_images() -> None:
    """Both releases, a node and a worker of each."""
    for name in ("node", "worker"):
        docker("build", "--target", name, "--tag", f"solvent-{name}", ".", timeout=3600.0)
    with tempfile.TemporaryDirectory() as folder:
        packed = subprocess.run(["git", "archive", RELEASE], cwd=ROOT, capture_output=True, check=False)
        if packed.returncode:
            raise ClusterError(f"this clone lacks commit {RELEASE}, the release 0.1.0: run git fetch --unshallow")
        subprocess.run(["tar", "-x", "-C", folder], input=packed.stdout, check=True)
        for name in ("node", "worker"):
            docker("build", "--target", name, "--tag", f"solvent-{name}{OLD}", folder, timeout=3600.0)


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Run the whole scenario once. ``quick`` has no effect."""
    progress("building the images of both releases")
    build_images()
    with tempfile.TemporaryDirectory() as folder:
        network = MixedNetwork(Path(folder))
        try:
            return upgrade(network, progress)
        finally:
            network.compose("down", "--volumes", "--timeout", "2")


def upgrade(network: MixedNetwork, progress: Progress) -> Report:
    """Start, upgrade, and have the last validator follow. Raises `ClusterError` at the first failed check."""
    seen: list[tuple[int, str]] = []

    def note(what: str) -> None:
        seen.append((network.finalized(FULL), what))
        progress(f"  block {seen[-1][0]}: {what}")

    progress("starting four validators, two full nodes and two workers on 0.1.0")
    network.begin()
    wait("a first block is final", lambda: network.finalized(FULL) >= 1)
    # The release knows --from only as --suri.
    what = ("examples/mnist.py", "--steps", str(STEPS), "--suri", "//Submitter", "--yes")
    network.compose("run", "--rm", "cli", "task", "submit", *what)
    wait("the task has a solver", lambda: network.task()["solver"] is not None)
    note("a task submitted to 0.1.0 has a solver")

    height = network.finalized(FULL) + NOTICE
    network.genesis["upgrades"] = {"2": height}
    for node in (*LEADING, *READERS):
        network.install(node)
        note(f"{node} runs the current code")
    require(network.finalized(FULL) < height, f"installing took longer than the {NOTICE} blocks until the upgrade")
    rules = network.call(FULL, "system_rules")
    require(rules["upgrades"][0]["height"] == hex(height), f"the node does not know of the upgrade: {rules}")
    note(f"runtime version {rules['version']} is active; version 2 is scheduled for block {height}")

    wait("blocks after the upgrade are final", lambda: min(map(network.finalized, LEADING)) >= height + 4)
    require(network.call(FULL, "system_rules")["version"] == 2, "the runtime version has not changed")
    note(f"version 2 is active; {LAST} is at block {network.finalized(LAST)}; the task is {network.task()['status']}")
    require(network.task()["status"] != "settled", "the task settled before the upgrade, so the run proves nothing")
    require(network.finalized(LAST) < height, "0.1.0 finalized blocks of a runtime version that it does not support")
    wait("the task is settled", lambda: network.task()["status"] == "settled")
    note("the task is settled")

    network.install(LAST)
    began = network.finalized(FULL)
    wait(f"{LAST} has caught up", lambda: network.finalized(LAST) >= began)
    note(f"{LAST} runs the current code and has caught up")
    wait(f"{LAST} makes blocks again", lambda: have_all_authored(network.call, began))
    slashes = network.call(FULL, "explorer_events", "staking.Slashed", 10)["items"]
    require(not slashes, f"somebody was slashed: {slashes}")
    note(f"{LAST} makes blocks that are final, and nobody was slashed")
    table = Table(
        "A runtime upgrade in containers", (">final block", "seen"), tuple((str(at), what) for at, what in seen)
    )
    return Report("upgrade", {"height": height, "seen": [list(observation) for observation in seen]}, (table,))
