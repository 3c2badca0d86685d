"""The shipped workers against parties that try to take their bond, reward or time, with mainnet's amounts."""

from __future__ import annotations

import math
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import TaskTerms, key_of
from solvent.connection import blobs as downloads
from solvent.ml.privacy.keys import public_keys, seal_keys
from solvent.ml.workers.admission.declining import SPARE_BLOCKS, downloading_before
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.runtime.pallets import balances, blobs, disputes, groups, jackpot, proofs, tasks
from solvent.runtime.parameters import TOKEN
from tests.ml.workers.shipped_workers import (
    BALANCE,
    FEES,
    FRIENDS,
    HOLDERS,
    SALT,
    SOLVER,
    SUBMITTER,
    VERIFIER,
    WATCHER,
    decide,
    playing,
)
from tests.runtime.pallets.blobs.preset_markets import phase

pytestmark = pytest.mark.extended


def gain(market: PalletMarket, *names: str) -> int:
    return sum(market.wealth(name) - BALANCE for name in names)


def bet(market: PalletMarket, task: bytes, friends: list[str]) -> None:
    market.run(lambda: phase(market, task) == "window")
    sent = market.step([(one, jackpot.Commit(task, account(VERIFIER), SALT)) for one in friends])
    assert all(one.ok for one in sent)


def test_all_bets_on_an_audit_cost_more_than_its_verifiers_stake() -> None:
    with playing(verifier="rubber-stamp") as market:
        task = market.submit(SUBMITTER, TaskTerms(fee=10_000 * TOKEN))
        bet(market, task, FRIENDS)
        assert gain(market, *FRIENDS) < -market.task(task).estimate.verifier_lock


@pytest.mark.parametrize("fee", [10, 10_000])
def test_a_whistleblower_makes_no_bet_that_costs_more_than_it_can_win(fee: int) -> None:
    with playing(verifier="false-alarm") as market:
        task = market.submit(SUBMITTER, TaskTerms(fee=fee * TOKEN))
        bet(market, task, FRIENDS[:13])
        market.run(lambda: phase(market, task) != "window")
        assert "finding" in market.log()
        assert gain(market, WATCHER) == 0


def test_a_bet_that_finds_nothing_costs_the_audits_fee() -> None:
    with playing() as market:
        task, friend, who = market.submit(SUBMITTER, TaskTerms(audits=8)), FRIENDS[0], account(VERIFIER)
        market.run(lambda: phase(market, task) == "window")
        shown = proofs.AUDITS.get(market.state, task).audits[0].witness
        market.step(
            [(friend, jackpot.Commit(task, who, jackpot.commitment_of(task, who, shown, SALT, account(friend))))]
        )
        market.run(lambda: any(one.exposed for _, one in jackpot.ROUNDS.items(market.state)))
        assert market.step([(friend, jackpot.Reveal(task, who, shown, SALT, 0))])[0].ok
        assert decide(market, task) == "done"
        assert -gain(market, friend) == pytest.approx(market.task(task).estimate.verifier_fee, abs=FEES)


def test_a_whistleblower_posts_no_bond_that_leaves_it_nothing_for_its_moves() -> None:
    with playing(verifier="rubber-stamp") as market:
        market.set_conduct(SOLVER, trains=False)
        task = market.submit(SUBMITTER, TaskTerms(segments=1, audits=1))
        found = market.run_to_status(task, "training")
        bond = disputes.compute_bond(market.state, found.price * tasks.longest_replay(found.spec, found.estimate))
        market.step([(WATCHER, balances.Transfer(account(FRIENDS[0]), BALANCE - bond - TOKEN // 50))])
        decide(market, task)
        assert market.wealth(WATCHER) > bond
        assert "TooPoor" in market.log()


def test_a_sham_dispute_about_a_pass_earns_nothing_and_costs_a_bettor_nothing() -> None:
    """The verifier loses its stake by silence, which rewards nobody."""
    with playing(verifier="rubber-stamp") as market:
        task, friend = market.submit(SUBMITTER, TaskTerms()), FRIENDS[0]
        market.run(lambda: any(jackpot.ROUNDS.items(market.state)))
        segment = proofs.AUDITS.get(market.state, task).audits[0].segments[1]
        market.step([(friend, disputes.Commit(task, disputes.commitment_of(task, segment, SALT, account(friend))))])
        market.run(lambda: phase(market, task) == "hearing")
        market.play(lambda: False, 4)
        calls = disputes.Reveal(0, segment, SALT), jackpot.ContestPass(task, account(VERIFIER), segment)
        assert all(one.ok for one in market.step([(friend, call) for call in calls]))
        market.run(lambda: bool(market.slashes(task)))
        assert market.slashes(task) == {account(VERIFIER): market.task(task).estimate.verifier_lock}
        assert {verdict.reason for _, verdict in disputes.VERDICTS.items(market.state)} == {"silence"}
        assert gain(market, friend) <= 0
        assert gain(market, WATCHER) > -FEES


def test_a_whistleblower_that_is_taken_off_a_private_tasks_allowlist_finishes_its_dispute() -> None:
    with playing(verifier="rubber-stamp") as market:
        market.set_conduct(SOLVER, trains=False)
        task = market.submit(SUBMITTER, TaskTerms(segments=1, audits=1, readers=(SOLVER, VERIFIER, WATCHER)))
        market.run(lambda: disputes.NEXT.get(market.state) > 0)
        keys, readers = (key_of(SUBMITTER), bytes(32)), map(account, (SUBMITTER, SOLVER, VERIFIER))
        assert market.step([(SUBMITTER, groups.ChangeKeys(task, seal_keys(keys, readers), public_keys(keys)[1]))])[0].ok
        assert decide(market, task) == "void"
        assert gain(market, WATCHER) > market.task(task).estimate.solver_lock // 2 - FEES


@pytest.mark.parametrize("readers", [(SOLVER, VERIFIER, WATCHER), ()], ids=["private", "public"])
def test_a_whistleblower_that_refuses_private_tasks_checks_only_public_ones(readers: tuple[str, ...]) -> None:
    with playing(verifier="rubber-stamp") as market:
        market.workers[WATCHER].private = False
        market.set_conduct(SOLVER, trains=False)
        task = market.submit(SUBMITTER, TaskTerms(segments=1, audits=1, readers=readers))
        assert decide(market, task) == ("done" if readers else "void")
        if readers:
            assert gain(market, WATCHER) == 0
        else:
            assert gain(market, WATCHER) > market.task(task).estimate.solver_lock // 2 - FEES


def test_a_misstated_magnitude_is_refuted_after_its_solver_has_stopped_serving_the_states() -> None:
    with playing(solver="understate") as market:
        market.set_conduct(VERIFIER, filter=lambda _, call: None if isinstance(call, disputes.Commit) else call)
        task = market.submit(
            SUBMITTER, TaskTerms(mode="tolerant", segments=30, interval=2, audits=1, fee=1_000 * TOKEN)
        )
        market.run(lambda: any(disputes.COMMITMENTS.items(market.state)) or phase(market, task) == "void")
        market.set_offline(SOLVER)
        assert decide(market, task) == "void"
        assert gain(market, WATCHER) > 0


def test_a_download_ends_in_time_for_a_demand_or_a_decline(monkeypatch: pytest.MonkeyPatch) -> None:
    limits: list[float] = []
    monkeypatch.setattr(withheld_checkpoints, "_fetch_served", lambda *_: limits.append(downloads.seconds_left()))
    with playing() as market:
        market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: bool(limits))
        session = market.workers[VERIFIER].session
        with downloading_before(session, session.clock() + 1_000):
            assert downloads.seconds_left() == pytest.approx(2 * (1_000 - SPARE_BLOCKS), abs=30)
    assert limits[0] < withheld_checkpoints.GRACE_SECONDS + 1, "a tiny state has no more, however far the deadline is"
    assert downloads.seconds_left() == math.inf


def test_a_solver_delivers_the_states_of_two_tasks_one_after_the_other() -> None:
    with playing() as market:
        market.leave(WATCHER)
        names = [market.submit(SUBMITTER, TaskTerms(salt=salt)) for salt in (1, 2)]
        market.run(lambda: all(phase(market, name) == "window" for name in names))
        market.step([(FRIENDS[0], disputes.DemandState(name, 2, b"")) for name in names])
        most = 0
        while demands := [one for _, one in disputes.DEMANDS.items(market.state) if one.open]:
            most = max(most, sum(one.answered for one in demands))
            market.step()
        assert most == 1
        assert [decide(market, name) for name in names] == ["done", "done"]


def test_a_holder_earns_nothing_by_demanding_audited_states() -> None:
    with playing() as market:
        task = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: phase(market, task) == "window")
        free = proofs.list_audited_states(market.task(task).spec, proofs.AUDITS.get(market.state, task))
        assert all(one.ok for one in market.step([(HOLDERS[0], disputes.DemandState(task, one, b"")) for one in free]))
        market.run(lambda: not proofs.AUDITS.get(market.state, task).disputes)
        demands = [disputes.DEMANDS.get(market.state, disputes.DemandKey(task, one)) for one in free]
        placed = [blobs.PLACEMENTS.get(market.state, one.placement) for one in demands]
        assert [(one.status, one.pot) for one in placed] == [("placed", 0)] * 3


def test_a_busy_solver_starts_an_accepted_task_before_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(task: bytes, work: Any, heavy: bool = False) -> bool:
        player.retries |= heavy
        return not heavy and run_at_once(task, work)

    with playing() as market:
        player = market.players[SOLVER]
        run_at_once, player.run = player.run, run
        monkeypatch.setattr(type(player), "heavy", property(lambda asked: int(asked is player)))
        task = market.submit(SUBMITTER, TaskTerms())
        assert decide(market, task) == "done"
        assert market.slashes(task) == {}
