"""A worker on a chain whose runtime is too old: it waits for the upgrade, and is not drawn meanwhile."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.chain.runtime_upgrades.schedule import upgrades_to_come
from solvent.client import Client
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.service import supported_runtimes
from solvent.ml.workers.service.departure import has_departed
from solvent.ml.workers.service.node_wait import NodeWait
from solvent.ml.workers.service.session import Session, run
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.pallets import system, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import newest_sealed
from tests.scenarios.market import InlineJobs

SOLVER = "//Solver"
KEY = (account(SOLVER), workers.SOLVER)
OFFER = Offer(1, 1_000 * TOKEN)


class Node(LedgerConnection):
    """A ledger with the RPC methods that a waiting worker calls. Mutable."""

    url = "node"
    is_syncing = False

    def call(self, method: str) -> dict[str, Any]:
        if method == "system_health":
            return {"isSyncing": self.is_syncing}
        upgrades = upgrades_to_come(self.state, self.ledger.head_number, self.ledger.upgrades)
        listed = [{"version": upgrade.version, "height": hex(upgrade.height)} for upgrade in upgrades]
        return {"version": system.RUNTIME_VERSION.get(self.state), "upgrades": listed}

    def send(self, call: Any) -> None:
        assert self.submit(secret_key_of(SOLVER), "workers", call).ok


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.workers.service.session.RETRY_SECONDS", 0.0)
    monkeypatch.setattr("solvent.ml.workers.service.session.IDLE_POLLS", 0)


def open_node(version: int) -> Node:
    return Node({SOLVER: 10_000 * TOKEN}, rules=version)


def run_solver(node: Node, folder: Path, *steps: Callable[[], object]) -> Session:
    """Run a solver, with one of the steps before each of its rounds."""
    pending = list(steps)
    log = EventLog("solver", stream=io.StringIO())
    session = Session(node, secret_key_of(SOLVER), folder, log, InlineJobs(), stopped=lambda: not pending)
    node_wait = NodeWait(session, cast(Client, node), workers.SOLVER)

    def must_wait(head: Any) -> bool:
        pending.pop(0)()
        return node_wait.must_wait(head)

    run(Solver(session, OFFER), must_wait=must_wait)
    return session


def idle() -> None:
    pass


@pytest.mark.parametrize(("sealed", "oldest"), [(7, 7), (8, 7), (9, 8)])
def test_the_oldest_supported_runtime_follows_a_seal(sealed: int, oldest: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supported_runtimes, "newest_sealed", lambda: sealed)
    assert supported_runtimes.oldest_supported() == oldest


@pytest.mark.extended
def test_a_worker_registers_in_the_first_block_of_a_new_chain(tmp_path: Path) -> None:
    node = open_node(newest_sealed())
    session = run_solver(node, tmp_path, idle)
    assert session.log.names()[0] == "registered"
    assert workers.TERMS.get(node.state, KEY) is not None


@pytest.mark.extended
@pytest.mark.parametrize("version", [1, 6])
def test_a_worker_says_once_that_the_network_must_upgrade_and_sends_nothing(version: int, tmp_path: Path) -> None:
    node = open_node(version)
    node.ledger.upgrades[newest_sealed()] = 50
    node.skip(1)
    session = run_solver(node, tmp_path, idle, idle, idle)
    assert (session.log.names(), node.head().number) == (["refused"], 1)
    assert f"runs runtime version {version}" in session.metrics.refusal
    assert "run Solvent 0.7.0" in session.metrics.refusal


@pytest.mark.extended
@pytest.mark.parametrize("version", [1, 6])
def test_a_registered_worker_pauses_its_ask_until_the_upgrade(version: int, tmp_path: Path) -> None:
    node = open_node(version)
    node.send(workers.Register(workers.SOLVER, OFFER.bond, OFFER.price, OFFER.capacity))

    def upgrade() -> None:
        assert workers.WORKERS.get(node.state, KEY).capacity == 0
        node.ledger.upgrades[newest_sealed()] = node.head().number + 1

    session = run_solver(node, tmp_path, idle, idle, upgrade, idle)
    assert workers.WORKERS.get(node.state, KEY).capacity == OFFER.capacity
    assert workers.KNOWLEDGE.get(node.state, KEY).rules == newest_sealed()
    assert (session.log.names().count("refused"), session.metrics.refusal) == (1, "")


@pytest.mark.extended
def test_a_waiting_worker_stops_if_its_owner_unbonds(tmp_path: Path) -> None:
    node = open_node(6)
    node.send(workers.Register(workers.SOLVER, OFFER.bond, OFFER.price, OFFER.capacity))
    session = run_solver(node, tmp_path, idle, lambda: node.send(workers.Unbond(workers.SOLVER, OFFER.bond)), idle)
    assert session.log.names()[-1] == "left_the_market"
    assert has_departed(session)


@pytest.mark.extended
def test_the_old_runtime_of_a_syncing_node_is_not_taken_for_the_networks(tmp_path: Path) -> None:
    node = open_node(6)
    node.send(workers.Register(workers.SOLVER, OFFER.bond, OFFER.price, OFFER.capacity))
    node.is_syncing = True
    assert run_solver(node, tmp_path, idle, idle).log.names() == ["waiting_for_node"]
