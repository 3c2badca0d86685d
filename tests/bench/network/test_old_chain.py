"""An old chain has the age and history that were asked for, and is valid."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from solvent.bench.network.old_chain import produce_old_chain
from solvent.bench.network.sync import build_genesis_file, count_downloads
from solvent.chain.ledger import open_ledger
from solvent.chain.storage.db import Database
from solvent.runtime.pallets import session, tasks, timestamp
from solvent.runtime.state import State

pytestmark = pytest.mark.extended

WEEKEND = 60 * 3600


@pytest.mark.thorough
def test_a_new_node_imports_an_old_chain_with_a_task_and_a_guest_validator(tmp_path: Path) -> None:
    genesis, signers = build_genesis_file()
    before = time.time()
    chain = produce_old_chain(tmp_path, 150, ended_ago=WEEKEND, stride=30, tasks=1, guest_terms=1)
    with Database(tmp_path / "db") as database:
        ledger = open_ledger(database, genesis)
        state = ledger.state()
        assert before - 2 <= timestamp.NOW.get(state) / 1000 + WEEKEND <= time.time()
        assert [tasks.require_task(state, task).status for task in chain.tasks] == ["settled"]
        assert {member.key for member in session.MEMBERS.get(state)} == {signer.public for signer in signers}
        earlier = [State(ledger.state_at(ledger.hash_at(number) or b"")) for number in range(150)]
        assert {len(session.MEMBERS.get(past)) for past in earlier} == {4, 5}
        assert count_downloads(genesis, ledger) == 150


def test_a_chain_that_is_too_short_for_its_history_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="ask for more blocks"):
        produce_old_chain(tmp_path, 5, stride=30, guest_terms=1)
