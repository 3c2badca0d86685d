"""Homes behind NAT are killed at random, and restarted half an hour later with the same commands.

public                      the only validator, which stays on
submitter                   submits a task every two minutes while it is on
solver-1, verifier-1        each with a node of its own, as the submitter has
solver-2, verifier-2        without one: they call the public node
"""

from __future__ import annotations

import shutil
import signal
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from solvent.cli.node.testnet import write_network
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import system, tasks, workers
from tests.links.world import MARKS, PORT, RPC_PORT, World, write_task
from tests.support.internet import Internet

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2 * 3600), *MARKS]

SEED = 1
ROUND_TRIP, MODEL_BYTES = 0.05, 1_000_000
KILLING_SECONDS, OUTAGE_SECONDS, TASK_SECONDS = 900, 1_800, 120
"""Each home is killed once within the first of these. Tasks are submitted for the first two together."""
WORKERS = {
    "solver-1": ("solver", "//Solver"),
    "verifier-1": ("verifier", "//Verifier"),
    "solver-2": ("solver", "//Charlie"),
    "verifier-2": ("verifier", "//Dave"),
}
HOMES = ("submitter", *WORKERS)
WITH_NODES = ("submitter", "solver-1", "verifier-1")


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with Internet(tmp_path / "disk", ROUND_TRIP) as net, ChildProcesses(tmp_path / "logs") as processes:
        made = World(net, processes)
        found_network(made, tmp_path / "staging")
        yield made
        for child in processes.children.values():
            print(f"--- {child.name}\n{child.tail(6)}")


def found_network(world: World, staging: Path) -> None:
    validator, _ = write_network(staging, 2 * [(PORT, RPC_PORT)])
    for name in ("public", *HOMES):
        world.machines[name] = world.net.add(name, is_behind_nat=name in HOMES)
        shutil.copy(staging / "genesis.json", world.machines[name].disk)
    shutil.move(staging / validator.name, world.machines["public"].disk / "public")
    password = str(world.net.disk / "public" / "password")
    world.start_node("public", "--validator", "--password-file", password, "--rpc-external")
    world.bootnodes = ["--bootnodes", replace(validator, host=world.machines["public"].address).address]


def switch_on(world: World, home: str) -> None:
    """Start a home's programs all at once, as its operating system would."""
    if home in WITH_NODES:
        world.start_node(home)
    if home in WORKERS:
        role, suri = WORKERS[home]
        url = () if home in WITH_NODES else ("--url", world.url_of("public"))
        world.start(home, home, "worker", role, "--from", suri, *url)
    world.note(f"{home} is on")


def kill(world: World, home: str) -> None:
    for name in {home, f"{home}-node"} & world.processes.children.keys():
        child = world.processes.children.pop(name)
        assert child.running, child.tail()
        child.signal(signal.SIGKILL)
        child.process.wait()
    world.note(f"{home} is killed")


def submit(world: World, chain: Client) -> bytes:
    """Submit a task with the default terms, once the submitter's node has caught up."""
    height = chain.finalized_number()
    with world.machines["submitter"].entered(), Client() as own:
        world.wait("the submitter's node follows the chain", lambda: own.finalized_number() > height)
    done = world.run("submitter", "task", "submit", "task.py", "--from", "//Submitter", "--public", "--yes")
    return bytes.fromhex(done["task"].removeprefix("0x"))


def follow_plan() -> Iterator[tuple[str, str]]:
    """Yield (action, home) when it is due. An outage counts from its kill, which a submission may have delayed."""
    rng, began = Random(SEED), time.monotonic()
    plan = [(rng.uniform(TASK_SECONDS, KILLING_SECONDS), "kill", home) for home in rng.sample(HOMES, len(HOMES))]
    plan += [(moment, "submit", "submitter") for moment in range(0, KILLING_SECONDS + OUTAGE_SECONDS, TASK_SECONDS)]
    off: set[str] = set()
    while plan:
        plan.sort()
        moment, action, home = plan.pop(0)
        if action == "submit" and home in off:
            continue
        time.sleep(max(began + moment - time.monotonic(), 0))
        yield action, home
        if action == "kill":
            off.add(home)
            plan.append((time.monotonic() - began + OUTAGE_SECONDS, "switch on", home))
        else:
            off.discard(home)


def test_every_task_settles_although_each_home_is_killed_for_half_an_hour(world: World) -> None:
    with world.machines["public"].entered(), Client() as chain:
        world.wait("a block is final", chain.finalized_number)
        assert system.is_draft(chain.read(system.RUNTIME_VERSION))
        for home in HOMES:
            switch_on(world, home)
        keys = [(public_key(derive_seed(suri)), role) for role, suri in WORKERS.values()]
        world.wait("the workers have registered", lambda: all(chain.read(workers.WORKERS, key) for key in keys))
        write_task(world.machines["submitter"].disk / "task.py", MODEL_BYTES)

        submitted: list[bytes] = []

        def list_statuses() -> list[str]:
            return [chain.read(tasks.TASKS, task_id).status for task_id in submitted]

        for action, home in follow_plan():
            if action == "submit":
                submitted.append(submit(world, chain))
            else:
                (kill if action == "kill" else switch_on)(world, home)
            world.note(f"block {chain.head().number}: {' '.join(list_statuses())}")

        world.wait("every task has ended", lambda: set(list_statuses()) <= set(tasks.OVER))
        assert list_statuses() == ["settled"] * len(submitted)
        for task_id in submitted:
            task = chain.read(tasks.TASKS, task_id)
            fees = {"solver": task.estimate.solver_fee, "verifier": task.estimate.verifier_fee}
            world.note(f"{task_id.hex()[:8]}: fines {[(fine.role, fine.amount) for fine in task.slashes]}, fees {fees}")
            assert all(fine.amount <= fees[fine.role] for fine in task.slashes), "a stake is larger than its job's fee"
        height = chain.head().number
        world.wait("the settlements are final", lambda: chain.finalized_number() > height)
    for task_id in submitted:
        file = f"{task_id.hex()}.safetensors"
        world.run("submitter", "task", "result", task_id.hex(), "--out", file)
        assert (world.machines["submitter"].disk / file).stat().st_size >= MODEL_BYTES
