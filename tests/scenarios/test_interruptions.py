"""Workers that are killed, a node that restarts and a chain that changes forks in the middle of audits and disputes."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import disputes, tasks
from solvent.runtime.pallets.disputes import CHALLENGER_WON, Dispute
from solvent.runtime.pallets.tasks import compute_task_id
from tests.scenarios.market import Market
from tests.scenarios.real_nodes import answers, start_node, wait
from tests.scenarios.restarting_market import RestartingMarket
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.audit import require_sound_chain
from tests.support.chain import TestChain, account


class Snapshot:
    """A block of a test's chain to which it can go back."""

    def __init__(self, chain: TestChain) -> None:
        self.kept = dict(chain.backend.entries), dict(chain.nodes), chain.head, list(chain.blocks)

    def restore(self, chain: TestChain) -> None:
        entries, nodes, chain.head, blocks = self.kept
        chain.backend.entries, chain.nodes, chain.blocks = dict(entries), dict(nodes), list(blocks)


@pytest.mark.extended
def test_workers_killed_after_every_turn_still_audit_dispute_and_settle(tmp_path: Path) -> None:
    market = RestartingMarket(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))
    assert (market.dispute().status, market.dispute().challenger) == (CHALLENGER_WON, account("//Verifier1"))
    market.solver("//Solver1")
    market.verifier("//Verifier2")
    task = market.run_until(name, "settled")
    assert task.solver == account("//Solver1")
    assert set(market.slashes(name)) == {account("//Mallory")}


def test_a_chain_that_changes_forks_in_the_middle_of_a_dispute_ends_in_the_same_verdict(tmp_path: Path) -> None:
    """Every few blocks the last ones are abandoned with the moves in them; the workers go on from what is left."""
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.chain.items(disputes.DISPUTES)))
    chain, undone = market.chain.chain, 0
    kept: list[Snapshot] = []

    def abandon() -> bool:
        nonlocal undone
        kept.append(Snapshot(chain))
        if len(kept) % 3 == 0 and market.dispute().moves and undone < 6:
            moves = market.dispute().moves
            kept[-2].restore(chain)
            undone += moves - market.dispute().moves
        return market.dispute().status == CHALLENGER_WON

    market.run(abandon)
    assert undone >= 3
    market.run(lambda: bool(market.slashes(name)))
    assert market.slashes(name)[account("//Mallory")] == market.task(name).estimate.solver_lock
    assert market.chain.read(disputes.VERDICTS, 0).reason == "wrong_result"


@pytest.mark.slow
def test_both_sides_killed_and_the_node_restarted_in_the_middle_of_a_dispute(tmp_path: Path) -> None:
    port = reserve_port()
    with ChildProcesses(tmp_path / "logs") as processes, Client(f"http://127.0.0.1:{port}", patience=0.5) as client:
        start_node(processes, tmp_path, port)
        wait(lambda: answers(client))
        run_dispute_scenario(processes, client, tmp_path, port)
    require_sound_chain(tmp_path / "chain")


def run_dispute_scenario(processes: ChildProcesses, client: Client, folder: Path, port: int) -> None:
    common = ("--url", client.url, "--work-dir", str(folder / "workers"))

    def start(name: str, role: str, *options: str) -> None:
        processes.start(name, "worker", role, *options, *common)

    def dispute() -> Dispute | None:
        found: Dispute | None = client.read(disputes.DISPUTES, 0) if answers(client) else None
        return found

    sides = (("verifier", "verifier", "--from", "//Verifier"), ("eve", "solver", "--from", "//Eve", *CORRUPT))
    for side in sides:
        start(*side)
    name = submit_tiny(client)
    wait(lambda: (found := dispute()) is not None and found.moves >= 3, 60.0, processes.children["eve"].tail)
    for side in sides:
        processes.children[side[0]].signal(signal.SIGKILL)
        processes.children[side[0]].process.wait()
    processes.stop("node")
    start_node(processes, folder, port)
    wait(lambda: answers(client))
    before = dispute()
    assert before is not None
    assert before.status == "open"
    for side in sides:
        start(*side)
    wait(lambda: (found := dispute()) is not None and found.status != "open", 90.0, processes.children["verifier"].tail)
    found = dispute()
    assert found is not None
    assert (found.status, found.defender) == (CHALLENGER_WON, public_key(derive_seed("//Eve")))
    assert client.read(disputes.VERDICTS, 0).reason == "wrong_result"
    wait(lambda: bool(client.read(tasks.TASKS, name).slashes), 60.0)


CORRUPT = ("--strategy", "corrupt")


def submit_tiny(client: Client) -> bytes:
    """A tiny task, all of whose segments are audited."""
    tiny, seed = tiny_task(), derive_seed("//Submitter")
    for blob in (tiny.data_blob, tiny.scalars_blob):
        client.put_blob(blob, seed)
    submission = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
    outcome = client.submit_and_wait(seed, "tasks", submission)
    assert outcome.ok, outcome.error
    return compute_task_id(tiny.spec)
