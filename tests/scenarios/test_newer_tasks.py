"""Workers of different releases on one chain: each is drawn for what it knows, and loses nothing by the rest."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import required_version
from solvent.runtime.state import Map, Value
from solvent.runtime.vm.operator_base import Feature
from tests.scenarios.market import BOND, EVER, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account

NOW = system.RULES_VERSION
RELEASED = "//Solver2"


@pytest.fixture
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    """Its chain runs the draft under the number that it gets when it is sealed, and workers have that release."""
    monkeypatch.setattr("solvent.runtime.releases.versions.newest_sealed", lambda: NOW)
    return Market(tmp_path)


def pretend(market: Market, monkeypatch: pytest.MonkeyPatch, item: Value[Any] | Map[Any, Any], value: object) -> None:
    """Let the node answer so when workers ask for that item of the state."""
    read = market.chain.read
    monkeypatch.setattr(market.chain, "read", lambda one, key=EVER: value if one is item else read(one, key))


def test_a_task_for_a_newer_runtime_skips_a_released_worker(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    form = required_version.Form(Feature(NOW, "a test"), lambda spec: True)
    monkeypatch.setattr(required_version, "FORMS", (form,))
    market.chain.chain.submit(RELEASED, workers.Register("solver", 5 * BOND, 1, 4))  # says nothing, and never accepts
    market.chain.chain.submit("//Verifier2", workers.Register("verifier", 5 * BOND, 1, 4))
    solver, verifier = market.solver("//Solver1"), market.verifier("//Verifier1")
    name = market.submit(tiny_task())
    task = market.run_until(name, "settled")
    assert (task.solver, task.attempt, task.slashes) == (account("//Solver1"), 1, ())
    assert market.bond(RELEASED, "solver") == market.bond("//Verifier2", "verifier") == 5 * BOND
    for worker in (solver, verifier):
        assert worker.session.log.names().count("rules_declared") == 1


def test_an_outdated_worker_refuses_a_task_and_names_the_version_that_it_needs(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    name = market.submit(tiny_task())
    while market.task(name).status != "assigned":
        market.chain.chain.skip(1)
    pretend(market, monkeypatch, tasks.NEEDS, NOW + 1)
    solver.turn()
    reason = str(dict(solver.session.log.recent)["declined"]["reason"])
    assert f"needs runtime version {NOW + 1}, and this release supports versions up to {NOW}: " in reason
    assert account("//Solver1") in market.task(name).excluded, "it has declined, and is not asked again"
