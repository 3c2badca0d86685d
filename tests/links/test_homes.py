"""A submitter, a solver and a verifier in three homes, who share tasks through the only public node.

public                  the only validator, and everybody's boot node
the three homes         behind NAT, each with a node of its own
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from statistics import median

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from solvent.cli.dispute_report import read_disputes
from solvent.cli.node.testnet import write_network
from solvent.cli.processes import ChildProcesses, die_with_parent
from solvent.client import Client
from solvent.node.blobs.search import MISSES_AT_ONCE, SEARCHES_PER_PEER
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.releases.versions import newest_sealed
from tests.links.world import MARKS, PORT, RPC_PORT, WORKERS, World, write_task
from tests.support.internet import Internet
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, *MARKS]

ROUND_TRIP = 0.05
HOMES = ("submitter", *WORKERS)
LARGE_BYTES, SMALL_BYTES = 200_000_000, 1_000_000
BLOB_CAPACITY = "2GiB"
"""The validator's. It is less than the free disk space, which other processes change."""
CHEAT = "//Eve"


@pytest.fixture
def world(tmp_path: Path, sealed_only: None) -> Iterator[World]:
    with Internet(tmp_path / "disk", ROUND_TRIP) as net, ChildProcesses(tmp_path / "logs") as processes:
        made = World(net, processes)
        found_network(made, tmp_path / "staging")
        for home in HOMES:
            made.start_node(home)
        for home in HOMES:
            with made.machines[home].entered(), Client() as node:
                made.wait(f"the {home}'s node follows the chain", node.finalized_number)
                assert node.read(system.RUNTIME_VERSION) == newest_sealed()
        yield made
        for child in processes.children.values():
            print(f"--- {child.name}\n{child.tail(6)}")
    shutil.rmtree(tmp_path / "disk")  # gigabytes


def found_network(world: World, staging: Path) -> None:
    validator, _ = write_network(staging, 2 * [(PORT, RPC_PORT)], parameters={"consensus": {"beacon_outputs": 3}})
    genesis = json.loads((staging / "genesis.json").read_text("utf-8")) | {"upgrades": {str(newest_sealed()): 1}}
    for name in ("public", *HOMES):
        world.machines[name] = world.net.add(name, is_behind_nat=name in HOMES)
        (world.machines[name].disk / "genesis.json").write_text(json.dumps(genesis), "utf-8")
    shutil.move(staging / validator.name, world.machines["public"].disk / "public")
    password = str(world.net.disk / "public" / "password")
    world.start_node("public", "--validator", "--password-file", password, "--blob-capacity", BLOB_CAPACITY)
    world.bootnodes = ["--bootnodes", replace(validator, host=world.machines["public"].address).address]


def scrape() -> dict[str, float]:
    """Return the metrics of the entered machine's node, by name and label values."""
    page = httpx.get("http://127.0.0.1:9615/metrics", timeout=60, trust_env=False).text
    samples = (sample for family in text_string_to_metric_families(page) for sample in family.samples)
    return {" ".join((sample.name, *sample.labels.values())): sample.value for sample in samples}


def account(suri: str) -> bytes:
    return public_key(derive_seed(suri))


def start_worker(world: World, chain: Client, role: str, suri: str, *options: str) -> None:
    world.start(role, suri.strip("/"), "worker", role, "--from", suri, "--bond", "100000", *options)
    world.wait(f"{suri} has registered", lambda: chain.read(workers.WORKERS, (account(suri), role)))


def submit(world: World, chain: Client, model_bytes: int, *options: str) -> bytes:
    before = {name for name, _ in chain.items(tasks.TASKS)}
    write_task(world.machines["submitter"].disk / "task.py", model_bytes)
    paying = ("--from", "//Submitter", "--yes", "--checkpoint-interval", "2")
    consent = () if "--for" in options else ("--public",)
    world.run("submitter", "task", "submit", "task.py", *paying, *consent, *options)
    (name,) = until(lambda: {name for name, _ in chain.items(tasks.TASKS)} - before)
    return name


def require_settled(world: World, chain: Client, name: bytes) -> None:
    """Wait until a task has settled at its first attempt."""
    world.wait("settled", lambda: chain.read(tasks.TASKS, name).status == "settled")
    task, height = chain.read(tasks.TASKS, name), chain.head().number
    assert (task.attempt, task.slashes) == (1, ())
    assert {account(suri) for suri in WORKERS.values()} <= {paid.account for paid in task.payments if paid.amount}
    world.wait("the settlement is final", lambda: chain.finalized_number() >= height)


def require_result(world: World, chain: Client, name: bytes, model_bytes: int) -> None:
    """Fetch a settled task's model at the submitter's home, and wait until that has released it."""
    assert chain.read(tasks.KEPT_MODELS, name).status == tasks.ModelStatus.KEPT
    file = f"{name.hex()}.safetensors"
    world.run("submitter", "task", "result", name.hex(), "--out", file, "--from", "//Submitter")
    assert (world.machines["submitter"].disk / file).stat().st_size >= model_bytes
    until(lambda: chain.read(tasks.KEPT_MODELS, name) is None)


def measure_occupied(chain: Client) -> int:
    """Return the bytes of a node's blob store that new tasks cannot have. They can evict released blobs."""
    limits = chain.call("blobs_quota", to_ss58(account("//Submitter")))
    return int(limits["capacity"] - limits["room"])


def count_large_states(world: World, machine: str) -> int:
    """Return how many times the large model fits into what a machine's node has fetched or was given."""
    files = (world.machines[machine].disk / machine / "blobs").rglob("*")
    return sum(file.stat().st_size for file in files) // LARGE_BYTES


def list_events(chain: Client) -> set[str]:
    """Return the names of all events so far."""
    hashes = (chain.block_hash(number) for number in range(1, chain.finalized_number() + 1))
    return {
        event["name"] for block in hashes for event in chain.call("chain_getBlockEvents", f"0x{block.hex()}")["events"]
    }


def test_three_homes_settle_a_large_public_task_and_a_private_one_without_a_demand(world: World) -> None:
    with world.machines["public"].entered(), Client() as chain:
        for role, suri in WORKERS.items():
            start_worker(world, chain, role, suri)
        public = submit(world, chain, LARGE_BYTES)
        readers = [word for suri in WORKERS.values() for word in ("--for", to_ss58(account(suri)))]
        private = submit(world, chain, SMALL_BYTES, *readers)
        require_settled(world, chain, private)
        require_result(world, chain, private, SMALL_BYTES)
        require_settled(world, chain, public)

        # The validator has served both tasks' first weights itself, and now keeps only the large model.
        relayed = scrape()["solvent_relay_bytes_total"]
        assert relayed // SMALL_BYTES == 1  # the private result
        assert measure_occupied(chain) // LARGE_BYTES == 1

        # A client prefers the solver's file to the validator's tensors.
        require_result(world, chain, public, LARGE_BYTES)
        assert scrape()["solvent_relay_bytes_total"] - relayed == pytest.approx(LARGE_BYTES, abs=SMALL_BYTES)
        until(lambda: measure_occupied(chain) == 0)

        events = list_events(chain)
        assert "ExtrinsicSucceeded" in events
        assert "StateDemanded" not in events
    assert {machine: count_large_states(world, machine) for machine in world.machines} == {
        "public": 2,  # the first weights, and the model's tensors
        "submitter": 2,  # the first weights, and the solver's file
        "solver": 3,  # all of these
        "verifier": 1,  # the first weights: it computes every checkpoint
    }


def test_a_cheat_at_home_loses_its_dispute(world: World) -> None:
    with world.machines["public"].entered(), Client() as chain:
        start_worker(world, chain, "solver", CHEAT, "--strategy", "corrupt")
        start_worker(world, chain, "verifier", WORKERS["verifier"])
        name = submit(world, chain, SMALL_BYTES, "--audits", "1024")
        world.wait("somebody is slashed", lambda: chain.read(tasks.TASKS, name).slashes)
        assert {slash.account for slash in chain.read(tasks.TASKS, name).slashes} == {account(CHEAT)}
        lost = [dispute for dispute in read_disputes(chain, name) if dispute.loser == account(CHEAT)]
        assert "wrong_result" in {dispute.verdict.reason for dispute in lost if dispute.verdict}


@contextmanager
def asking_for_missing_blobs(world: World, genesis: bytes) -> Iterator[None]:
    """Run a peer in a fourth home, which asks the public node without end."""
    command = [sys.executable, str(Path(__file__).with_name("insistent_peer.py")), world.bootnodes[1], genesis.hex()]
    with world.net.add("insistent", is_behind_nat=True).entered():
        peer = subprocess.Popen(command, preexec_fn=die_with_parent())
    with peer:
        try:
            yield
            assert peer.poll() is None
        finally:
            peer.kill()


def time_transfer(world: World) -> float:
    """Return the seconds in which the solver's node gets a new blob of the submitter's."""
    with world.machines["submitter"].entered(), Client() as sender:
        root = sender.put_blob(os.urandom(SMALL_BYTES), derive_seed("//Submitter"))
    with world.machines["solver"].entered(), Client() as receiver:
        began = time.monotonic()
        receiver.get_blob(root)
        return time.monotonic() - began


def test_a_home_that_asks_for_missing_blobs_without_end_slows_nobody_else(world: World) -> None:
    def count_misses() -> float:
        return scrape()["solvent_relay_searches_total missing"]

    quiet = median(time_transfer(world) for _ in range(9))
    with world.machines["public"].entered(), Client() as chain, asking_for_missing_blobs(world, chain.genesis_hash()):
        until(lambda: count_misses() > MISSES_AT_ONCE + SEARCHES_PER_PEER)  # its first burst is over
        before = count_misses()
        flooded = median(time_transfer(world) for _ in range(9))
        assert count_misses() > before
    world.note(f"a transfer took {quiet:.2f} s alone, and {flooded:.2f} s during the requests")
    assert flooded < 1.5 * quiet
