"""A submitter learns that solvers have declined its task, whether another could take it, and what to check."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.client import Client
from solvent.ml.submitter.tasks.snapshots import Snapshot, Watcher, take_snapshot
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks.inputs import has_data
from solvent.runtime.parameters import TOKEN

SUBMITTER, VERIFIER = "//Submitter", "//Verifier"
FIRST, SECOND, EXPENSIVE, SMALL_BOND = "//First", "//Second", "//Expensive", "//SmallBond"
TERMS = TaskTerms(fee=100 * TOKEN)

pytestmark = pytest.mark.extended


@contextmanager
def open_market() -> Iterator[PalletMarket]:
    people = dict.fromkeys((SUBMITTER, VERIFIER, FIRST, SECOND, EXPENSIVE, SMALL_BOND), 1_000_000 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "testnet", people, faster=20) as market:
        market.price = TERMS.limit
        market.verifier(VERIFIER)
        market.solver(FIRST)
        market.play(lambda: False, 5)
        yield market


def submit_without_data(market: PalletMarket, terms: TaskTerms = TERMS) -> bytes:
    """Submit a task whose data no solver can fetch, although validators have signed for them."""
    task = market.submit(SUBMITTER, terms)
    market.step()
    market.run(lambda: has_data(market.state, task))
    for host in market.hosts.of[market.task(task).spec.data_blob]:
        market.set_offline(host)
    return task


def list_passed(market: PalletMarket, task: bytes) -> tuple[bytes, ...]:
    return tasks.PASSED.get(market.state, task) or ()


def decline_at_once(market: PalletMarket, task: bytes) -> None:
    solver = market.names[market.run_to_status(task, "assigned").solver]
    assert market.step([(solver, tasks.Decline(task))])[0].ok


def connect(market: PalletMarket) -> Client:
    return cast(Client, market.connection(SUBMITTER))


def poll(watcher: Watcher, task: bytes) -> tuple[Snapshot, list[str]]:
    snapshot = watcher.poll([task])[task]
    assert snapshot is not None
    return snapshot, [str(notice) for notice in watcher.advise(task, snapshot)]


def test_a_declined_task_says_how_many_declined_and_who_is_left() -> None:
    with open_market() as market:
        market.solver(EXPENSIVE, price=TERMS.limit + 1)
        market.solver(SMALL_BOND, bond=system.parameters(market.state).market.minimum_bond)
        task = submit_without_data(market)
        watcher = Watcher(connect(market))
        snapshot, notices = poll(watcher, task)
        assert (snapshot.declines, notices) == (None, [])

        decline_at_once(market, task)
        snapshot, (notice,) = poll(watcher, task)
        assert snapshot.stage == "waiting for another solver (1 solver declined; no other could take it)"
        assert "does not record why" in notice
        assert "`solvent node check`" in notice
        assert f"`solvent task cancel 0x{task.hex()}`" in notice
        assert poll(watcher, task)[1] == [], "it is said once"

        market.solver(SECOND)
        decline_at_once(market, task)
        assert poll(watcher, task)[0].stage.endswith("(2 solvers declined; no other could take it)")


@pytest.mark.thorough
def test_an_expired_task_says_how_many_declined() -> None:
    with open_market() as market:
        market.solver(EXPENSIVE, price=TERMS.limit + 1)
        market.solver(SMALL_BOND, bond=system.parameters(market.state).market.minimum_bond)
        task = submit_without_data(market)
        decline_at_once(market, task)
        market.solver(SECOND)
        decline_at_once(market, task)
        market.run(lambda: market.task(task).status == "expired", blocks=market.task(task).deadline)
        assert take_snapshot(connect(market), task).failure.endswith("at its price limit (2 solvers declined)")


@pytest.mark.thorough
def test_cancelling_is_not_advised_while_solvers_are_asked_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.submitter.tasks.snapshots.fetch_silences", lambda *_: ())  # this market has no RPC
    with open_market() as market:
        market.solver(SECOND)
        market.play(lambda: False, 5)
        task = submit_without_data(market)
        watcher = Watcher(connect(market))
        market.run(lambda: bool(list_passed(market, task)))
        snapshot, (notice,) = poll(watcher, task)
        assert snapshot.stage.endswith("(1 solver declined; 1 other could take it)")
        assert "cancel" not in notice

        market.run_to_status(task, "assigned")
        snapshot, notices = poll(watcher, task)
        assert (snapshot.stage, notices) == ("assigned (1 solver declined)", [])

        market.run(lambda: len(list_passed(market, task)) == 2)
        (notice,) = poll(watcher, task)[1]
        assert "are asked again" in notice
        assert "cancel" not in notice


@pytest.mark.thorough
@pytest.mark.parametrize("leaves_at", ["assigned", "training"])
def test_a_solver_that_missed_a_deadline_is_not_said_to_have_declined(leaves_at: str) -> None:
    with open_market() as market:
        market.set_conduct(FIRST, offline=True)
        task = market.submit(SUBMITTER, TERMS)
        market.run_to_status(task, "assigned")
        if leaves_at == "training":
            assert market.step([(FIRST, tasks.Accept(task))])[0].ok
        market.run(lambda: bool(market.task(task).slashes))
        snapshot, notices = poll(Watcher(connect(market)), task)
        assert (snapshot.declines, notices) == (None, [])


@pytest.mark.thorough
def test_a_private_task_counts_only_its_readers_and_cannot_tell_silence_from_declining() -> None:
    with open_market() as market:
        market.solver(SECOND)
        task = submit_without_data(market, TERMS._replace(readers=(FIRST, VERIFIER)))
        market.run(lambda: account(FIRST) in list_passed(market, task))
        snapshot, _ = poll(Watcher(connect(market)), task)
        assert snapshot.stage.endswith("(1 solver declined or did not answer; no other could take it)")
