"""The whole of Solvent on real links: every node and worker on a machine of its own, 100 ms from all others.

validator-1, validator-2    public addresses
validator-3                 behind NAT
public-1, public-2          full nodes that allow 300 calls a minute; public-1 is killed, and stays dead
submitter, solver           behind NAT, with no node of their own
verifier                    behind NAT, with a node of its own, which gets its blobs from peers
"""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from solvent.cli.node.testnet import write_network
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import tasks, workers
from tests.links.world import MARKS, PORT, RPC_PORT, WORKERS, World, write_task
from tests.support.internet import Internet
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, *MARKS]

ROUND_TRIP, CALLS_PER_MINUTE = 0.1, "300"
MODEL_BYTES = 300_000_000


def found_network(world: World, staging: Path) -> None:
    """Give each machine the genesis file and only its own keys, and start the validators and public nodes."""
    *validators, _ = write_network(staging, 4 * [(PORT, RPC_PORT)], parameters={"consensus": {"beacon_outputs": 3}})
    for name in ("validator-1", "validator-2", "validator-3", "public-1", "public-2", "submitter", *WORKERS):
        machine = world.machines[name] = world.net.add(name, name in ("validator-3", "submitter", *WORKERS))
        shutil.copy(staging / "genesis.json", machine.disk)
    reachable = [replace(one, host=world.machines[one.name].address) for one in validators[:2]]
    world.bootnodes = [word for one in reachable for word in ("--bootnodes", one.address)]
    for member in validators:
        shutil.move(staging / member.name, world.machines[member.name].disk)
        password = world.net.disk / member.name / "password"
        world.start_node(member.name, "--validator", "--password-file", str(password))
    for name in ("public-1", "public-2"):
        world.start_node(name, "--rpc-external", "--rpc-rate-limit", CALLS_PER_MINUTE)


@pytest.fixture(params=["sealed", "draft"])
def world(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[World]:
    if request.param == "sealed":
        request.getfixturevalue("sealed_only")
    with Internet(tmp_path / "disk", ROUND_TRIP) as net, ChildProcesses(tmp_path / "logs") as processes:
        made = World(net, processes)
        found_network(made, tmp_path / "staging")
        yield made
        for child in processes.children.values():
            print(f"--- {child.name}\n{child.tail(6)}")
    shutil.rmtree(tmp_path / "disk")  # gigabytes


def test_a_large_task_settles_over_real_links_when_a_node_dies_and_nobody_is_fined(world: World) -> None:
    with world.machines["validator-1"].entered(), Client() as chain:
        world.wait("a block is final", chain.finalized_number)
        public = world.url_of("public-1", "public-2")
        start_workers(world, chain, public)
        write_task(world.machines["submitter"].disk / "task.py", MODEL_BYTES)
        paying = ("--from", "//Submitter", "--url", public, "--public", "--yes")
        world.run("submitter", "task", "submit", "task.py", "--checkpoint-interval", "2", *paying)
        ((name, _),) = until(lambda: list(chain.items(tasks.TASKS)))

        world.wait("the solver has accepted", lambda: chain.read(tasks.TASKS, name).status == "training")
        victim = world.processes.children.pop("public-1-node")
        victim.signal(signal.SIGKILL)
        victim.process.wait()
        assert chain.read(tasks.TASKS, name).status != "settled"
        for status in ("auditing", "settled"):
            world.wait(status, lambda one=status: chain.read(tasks.TASKS, name).status in (one, "settled"))  # type: ignore[misc]

        task = chain.read(tasks.TASKS, name)
        assert (task.attempt, task.slashes) == (1, ())
        for role, suri in WORKERS.items():
            worker = chain.read(workers.WORKERS, (public_key(derive_seed(suri)), role))
            assert (worker.faults, worker.slashed) == (0, 0)
            assert any(payment.account == worker.account and payment.amount for payment in task.payments)
        height = chain.head().number
        world.wait("the settlement is final", lambda: chain.finalized_number() >= height)
    world.run("submitter", "task", "result", name.hex(), "--out", "model.safetensors", "--url", public)
    assert (world.machines["submitter"].disk / "model.safetensors").stat().st_size >= MODEL_BYTES


def start_workers(world: World, chain: Client, public: str) -> None:
    """Check the machines behind NAT with default options, and start their workers."""
    report = world.run("verifier", "node", "check", "--chain", world.genesis, *world.bootnodes)
    assert any("peers cannot reach" in check["found"] for check in report["checks"]), report
    world.start_node("verifier")
    world.run("solver", "worker", "check", "--from", WORKERS["solver"], "--url", public)
    for role, url in (("solver", public), ("verifier", f"http://127.0.0.1:{RPC_PORT},{public}")):
        world.start(role, role, "worker", role, "--from", WORKERS[role], "--url", url, "--bond", "100000")
    world.wait("the workers have registered", lambda: all(chain.read(workers.ROSTER, role) for role in WORKERS))
