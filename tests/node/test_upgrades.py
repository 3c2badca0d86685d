"""What a node logs about runtime upgrades: when, who is ready, and what to do while there is time."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.chain.consensus.slots import is_primary
from solvent.chain.ledger import open_ledger
from solvent.node.config import development_genesis
from solvent.node.upgrades import describe_rules, warn_of_late_dates, warn_of_upgrades
from solvent.runtime.pallets import system
from tests.support.ledger import DevChain
from tests.support.validators import Authorities, session_signer

DAY = 24 * 1800
"""Blocks of two seconds."""


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Authorities]:
    """Four validators with equal stakes, at block 0 of a chain with the first rules."""
    with Authorities(tmp_path / "db") as network:
        yield network


def ready(*names: str) -> dict[bytes, int]:
    return {session_signer(name).public: 2 for name in names}


def levels(caplog: pytest.LogCaptureFixture) -> list[int]:
    found = [record.levelno for record in caplog.records]
    caplog.clear()
    return found


@pytest.mark.usefixtures("sealed_only")
def test_a_starting_node_logs_the_time_of_an_upgrade_and_who_is_ready(network: Authorities) -> None:
    network.ledger.upgrades[2] = 120_000
    to_come = "version 1; version 2 activates at block 120000, in 66.7 hours"
    assert describe_rules(network.ledger) == to_come
    assert describe_rules(network.ledger, ready("Alice", "Bob", "Dave")) == f"{to_come}; 75% of the stake is ready"
    assert describe_rules(network.ledger, {}) == f"{to_come}; 0% of the stake is ready"


@pytest.mark.usefixtures("sealed_only")
def test_a_new_chain_is_described_by_the_runtime_of_its_first_block(network: Authorities) -> None:
    network.ledger.upgrades[2] = 1
    assert describe_rules(network.ledger) == "version 2 from block 1"
    assert "finality stops at that block" in describe_rules(network.ledger, ready("Alice"))
    network.ledger.upgrades[4] = 120_000
    assert describe_rules(network.ledger).startswith("version 2 from block 1; version 4 activates at block 120000")


@pytest.mark.usefixtures("sealed_only")
@pytest.mark.parametrize(("ready_stake", "total", "warns"), [(200, 300, True), (201, 300, False), (0, 0, False)])
def test_a_node_warns_unless_the_ready_stake_can_finalize(
    network: Authorities, monkeypatch: pytest.MonkeyPatch, ready_stake: int, total: int, warns: bool
) -> None:
    monkeypatch.setattr("solvent.node.upgrades.readiness", lambda *_: (ready_stake, total))
    network.ledger.upgrades[2] = 10
    assert ("finality stops at that block" in describe_rules(network.ledger, {})) == warns


def test_a_new_chain_whose_first_runtime_this_release_lacks_asks_for_another_release(network: Authorities) -> None:
    network.ledger.upgrades[system.RULES_VERSION + 1] = 1
    assert "this node stops at that block" in describe_rules(network.ledger)


def test_a_day_before_an_upgrade_that_too_few_are_ready_for_the_node_warns(
    network: Authorities, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "solvent.node")
    network.ledger.upgrades[2] = DAY + 1
    warn_of_upgrades(network.ledger, ready("Alice"))
    assert levels(caplog) == [logging.INFO]
    network.ledger.upgrades[2] = DAY
    warn_of_upgrades(network.ledger, ready("Alice", "Bob", "Dave"))
    warn_of_upgrades(network.ledger)  # just started: nobody was heard yet
    assert levels(caplog) == [logging.INFO] * 2
    warn_of_upgrades(network.ledger, ready("Alice", "Bob"))
    assert "50% of the stake is ready" in caplog.text
    assert "raise the upgrade height" in caplog.text
    assert levels(caplog) == [logging.WARNING]
    warn_of_upgrades(network.ledger, {})
    assert levels(caplog) == [logging.WARNING]


def test_a_runtime_that_this_release_lacks_always_gives_a_warning(
    network: Authorities, caplog: pytest.LogCaptureFixture
) -> None:
    network.ledger.upgrades[system.RULES_VERSION + 1] = 10 * DAY
    warn_of_upgrades(network.ledger)
    assert "install Solvent 0." in caplog.text


def test_a_missed_upgrade_is_reported_with_a_remedy(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with DevChain(tmp_path / "db", upgrades={}) as chain:
        for _ in range(4):
            chain.seal()
        warn_of_late_dates(chain.ledger, {2: 5})
        assert levels(caplog) == []
        warn_of_late_dates(chain.ledger, {2: 4})
        assert "for block 4, but the chain is already at block 4" in caplog.text


def test_a_finalized_upgrade_cannot_be_rescheduled(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with DevChain(tmp_path / "db", upgrades={"2": 2}) as chain:
        for _ in range(3):
            chain.seal()
        ledger = open_ledger(chain.database, development_genesis() | {"upgrades": {"2": 9}}, is_primary=is_primary)
        assert ledger.upgrades[2] == 2
        warn_of_late_dates(ledger, {2: 9})
        assert "version 2 at block 9: it was activated at block 2" in caplog.text
        assert "Restore 2 in the genesis file" in caplog.text
        levels(caplog)
        warn_of_late_dates(ledger, {2: 2})
        assert levels(caplog) == []
