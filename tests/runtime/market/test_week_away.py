"""Workers that are switched off for almost a week lose no stake, and nobody earns if they stay away."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Any

import pytest

from solvent.bench.market.harness import chain
from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.submitter.tasks.accusations import advise_on_accusation, find_accusation
from solvent.ml.workers.outage.obligations import list_obligations
from solvent.runtime.pallets import balances, blobs, disputes, proofs, system, workers
from solvent.runtime.pallets.tasks.duties import MISSED_MOVE
from solvent.runtime.parameters import TOKEN

HOUR = 1_800
DAY = 24 * HOUR
WEEK = 7 * DAY
FUNDS = 2_000_000 * TOKEN
BOND = 100_000 * TOKEN
FEES = 5 * TOKEN
"""More than the transaction fees of a worker in one of these tests."""
SUBMITTER, SOLVER, VERIFIER, SECOND, STRANGER = "//Submitter", "//Solver", "//Verifier", "//Second", "//Stranger"
SMALL = TaskTerms(segments=2, interval=2, audits=2)
FULL = TaskTerms(segments=3, interval=2, audits=1, full_audit=True)
TOLERANT = TaskTerms(mode="tolerant", segments=2, interval=2, audits=2)


class Homes(PalletMarket):
    """One solver and one verifier on `mainnet`, with the real week."""

    def __init__(self, version: int = system.RULES_VERSION, **market: int) -> None:
        people = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER, SECOND, STRANGER), FUNDS)
        market = {"forced_rarity": 2**31, **market}
        parameters = {"blobs": {"receipts": 0}, "consensus": {"epoch_slots": 10**6}, "market": market}
        super().__init__(Rules.of(version), "mainnet", people, parameters=parameters)
        self.solver(SOLVER, bond=BOND)
        self.verifier(VERIFIER, bond=BOND)
        self.wait(5)

    def wait(self, blocks: int) -> None:
        self.play(lambda: False, blocks)

    def board(self, task: bytes) -> Any:
        return self.rules.proofs.AUDITS.get(self.state, task)

    def until_audit(self, task: bytes, *statuses: str) -> None:
        self.run(lambda: self.board(task) and any(audit.status in statuses for audit in self.board(task).audits))

    def switch_off(self, blocks: int, *names: str) -> None:
        """Let time pass without these workers, and without the others, whose renewals would take most of it."""
        others = [name for name in (SOLVER, VERIFIER, SECOND, STRANGER) if name in self.players and name not in names]
        self.set_all(names, offline=True)
        self.wait(50)
        self.set_all(others, offline=True)
        self.wait(blocks - 50)
        self.set_all(others, offline=False)

    def set_all(self, names: Any, offline: bool) -> None:
        for name in names:
            self.set_conduct(name, offline=offline)

    def come_back(self, name: str) -> None:
        """Start a worker in a new process, with only its files."""
        self.set_conduct(name, offline=False)
        self.restart(name)

    def gain(self, name: str) -> int:
        return self.wealth(name) - FUNDS

    def slashed(self, task: bytes) -> set[str]:
        return {self.names[slash.account] for slash in self.task(task).slashes}

    def paid_as(self, task: bytes) -> set[str]:
        return {payment.role for payment in self.task(task).payments}


@pytest.fixture(autouse=True, scope="module")
def _hash_each_block_once() -> Iterator[None]:
    """All tests skip the same blocks, and a week of their hashes does not fit into the harness's own cache."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(chain, "_page", cache(chain._page.__wrapped__))
        yield


@pytest.fixture
def homes() -> Iterator[Homes]:
    with Homes() as market:
        yield market
        market.check()


def catch_cheat(homes: Homes, status: str = "disputing", terms: TaskTerms = SMALL) -> bytes:
    homes.set_conduct(SOLVER, false_segments=(2,))
    task = homes.submit(SUBMITTER, terms)
    homes.until_audit(task, status)
    return task


def bet_blindly(homes: Homes) -> bytes:
    """Return a task whose verifier must answer a bet that was made without a replay."""
    task = homes.submit(SUBMITTER, SMALL)
    homes.run(lambda: homes.board(task) and homes.board(task).phase == "window")
    homes.set_conduct(VERIFIER, offline=True)
    homes.step(first=[(STRANGER, homes.rules.jackpot.Commit(task, account(VERIFIER), bytes(32)))])
    homes.run(lambda: homes.board(task).phase == "revealing")
    return task


@pytest.mark.extended
@pytest.mark.parametrize("status", ["failed", "disputing"])
def test_an_accuser_that_returns_within_the_week_wins(homes: Homes, status: str) -> None:
    task = catch_cheat(homes, status)
    homes.switch_off(WEEK - HOUR, VERIFIER)
    homes.come_back(VERIFIER)
    homes.run_to_status(task, "pooled")
    assert homes.slashed(task) == {SOLVER}
    assert homes.gain(VERIFIER) > homes.task(task).estimate.solver_lock // 2


@pytest.mark.extended
def test_a_verifier_opens_its_witness_after_almost_a_week(homes: Homes) -> None:
    task = homes.submit(SUBMITTER, SMALL)
    homes.until_audit(task, "sealed")
    homes.switch_off(WEEK - HOUR, VERIFIER)
    homes.come_back(VERIFIER)
    assert not homes.run_to_status(task, "settled").slashes
    assert homes.gain(VERIFIER) > 0


@pytest.mark.extended
def test_a_solver_refutes_a_false_verdict_after_almost_a_week(homes: Homes) -> None:
    homes.leave(VERIFIER)
    homes.join(SECOND, "verifier", "accuse")
    task = homes.submit(SUBMITTER, SMALL)
    homes.until_audit(task, "failed")
    homes.switch_off(WEEK - HOUR, SOLVER)
    homes.come_back(SOLVER)
    homes.run(lambda: homes.task(task).slashes)
    assert homes.slashed(task) == {SECOND}


@pytest.mark.extended
def test_a_cheat_that_falls_silent_repays_the_audit_and_rewards_nobody(homes: Homes) -> None:
    task = catch_cheat(homes, "failed")
    homes.switch_off(WEEK - HOUR, SOLVER)
    notice = advise_on_accusation(task, find_accusation(homes.board(task)), system.parameters(homes.state))
    assert "segment 2 of the solver's proof is false" in notice
    assert "for 7 days or more" in notice
    record = homes.run_to_status(task, "pooled")
    assert [slash.amount for slash in record.slashes] == [record.estimate.solver_lock]
    assert homes.paid_as(task) <= {"audit_repaid", "jackpot"}
    assert abs(homes.gain(VERIFIER) - record.estimate.verifier_fee) < FEES
    assert not find_accusation(homes.board(task))


@pytest.mark.extended
@pytest.mark.parametrize("status", ["failed", "disputing"])
def test_the_successor_of_an_accuser_that_stays_away_audits_its_segment(homes: Homes, status: str) -> None:
    false_segments = tuple(range(1, 11))
    homes.set_conduct(SOLVER, false_segments=false_segments)
    task = homes.submit(SUBMITTER, TaskTerms(segments=10, interval=2, audits=1))
    homes.until_audit(task, status)
    failed = homes.board(task).audits[0].failed
    homes.switch_off(WEEK + HOUR, VERIFIER)
    assert homes.board(task).required == failed
    assert homes.gain(SOLVER) <= 0, "the cheat does not get the accuser's bond"
    assert not homes.paid_as(task)
    homes.verifier(SECOND, bond=BOND)
    homes.run(lambda: len(homes.board(task).audits) > 1 and homes.board(task).audits[1].segments)
    assert set(failed) < set(homes.board(task).audits[1].segments)


@pytest.mark.extended
def test_a_home_that_sleeps_before_each_of_its_moves_wins(homes: Homes) -> None:
    """The cheat moves whenever the verifier has switched off. The first absence has used up nearly the whole week."""
    task = catch_cheat(homes)
    nights = 0
    while homes.dispute(0).status == disputes.OPEN:
        if homes.dispute(0).waits_for == "challenger":
            assert homes.dispute(0).challenger_blocks <= WEEK
            moves = homes.dispute(0).moves
            homes.switch_off((DAY if nights else WEEK) - HOUR, VERIFIER, SOLVER)
            homes.set_all((SOLVER, VERIFIER), offline=False)
            homes.run(lambda moves=moves: homes.dispute(0).moves > moves or homes.dispute(0).ended)
            nights += 1
        else:
            homes.step()
    assert nights > 1
    assert homes.slashed(task) <= {SOLVER}
    assert homes.dispute(0).status == disputes.CHALLENGER_WON


@pytest.mark.extended
def test_a_bettor_gets_the_time_that_the_verifier_has_used(homes: Homes) -> None:
    task = bet_blindly(homes)
    homes.switch_off(WEEK - HOUR, VERIFIER)
    homes.come_back(VERIFIER)
    homes.wait(20)
    assert abs(homes.board(task).window - homes.clock - WEEK) < 30
    homes.switch_off(WEEK, SOLVER, VERIFIER)
    assert not homes.run_to_status(task, "settled").slashes
    assert homes.gain(STRANGER) < 0


@pytest.mark.extended
def test_a_bet_against_a_verifier_that_stays_away_wins_nothing(homes: Homes) -> None:
    task = bet_blindly(homes)
    homes.switch_off(WEEK + 2 * HOUR, VERIFIER)
    assert homes.slashed(task) == {VERIFIER}
    assert -FEES < homes.gain(STRANGER) < 0


@pytest.mark.extended
def test_a_verifier_whose_clock_runs_out_is_not_called_a_liar(homes: Homes) -> None:
    catch_cheat(homes)
    homes.switch_off(WEEK - HOUR, VERIFIER)
    reasons: list[str] = []

    def is_replaced() -> bool:
        reasons.extend(event.reason for event in homes.events() if isinstance(event, proofs.VerifierReplaced))
        return bool(reasons)

    homes.run(is_replaced)
    assert reasons == [MISSED_MOVE]


@pytest.mark.extended
def test_an_accusation_stands_after_a_week_and_pays_only_the_audit(homes: Homes) -> None:
    task = catch_cheat(homes, "accusing", TOLERANT)
    before = len(homes.task(task).payments)
    homes.switch_off(WEEK, SOLVER)
    assert not homes.slashed(task)
    record = homes.run_to_status(task, "pooled")
    assert homes.slashed(task) == {SOLVER}
    assert {payment.role for payment in record.payments[before:]} <= {"audit_repaid", "jackpot"}


# --- demands


def list_demands(homes: Homes) -> list[Any]:
    """Return the open demands, without that for the model."""
    demands = (demand for _, demand in homes.rules.disputes.DEMANDS.items(homes.state))
    return [demand for demand in demands if demand.open and demand.demander != account(SUBMITTER)]


def leave_after_proof(homes: Homes, terms: TaskTerms = SMALL) -> bytes:
    """Return a task whose solver has served nothing but its model, and is switched off."""
    homes.set_conduct(SOLVER, shares=False)
    task = homes.submit(SUBMITTER, terms)
    homes.until_audit(task, "drawn")
    homes.set_conduct(SOLVER, offline=True)
    return task


def demand_of_absent_solver(homes: Homes) -> bytes:
    task = leave_after_proof(homes)
    homes.run(lambda: list_demands(homes))
    return task


def demand_of_absent_verifier(homes: Homes) -> bytes:
    task = leave_after_proof(homes, FULL)
    homes.run(lambda: homes.board(task).phase == "window")
    homes.set_conduct(VERIFIER, offline=True)
    homes.join(STRANGER, "whistleblower")
    homes.run(lambda: list_demands(homes))
    return task


@pytest.mark.extended
def test_a_solver_answers_a_demand_after_almost_a_week_and_pays_for_it(homes: Homes) -> None:
    task = leave_after_proof(homes)
    homes.until_audit(task, "opened")
    before = {name: homes.wealth(name) for name in (SUBMITTER, VERIFIER)}
    homes.run(lambda: list_demands(homes))
    homes.switch_off(WEEK - HOUR, SOLVER)
    assert {name: homes.wealth(name) for name in before} == before
    homes.come_back(SOLVER)
    record = homes.run_to_status(task, "settled")
    assert not record.slashes
    assert homes.gain(VERIFIER) > record.estimate.verifier_fee - FEES


@pytest.mark.extended
def test_a_solver_that_stays_away_from_a_demand_rewards_nobody(homes: Homes) -> None:
    task = demand_of_absent_solver(homes)
    homes.switch_off(WEEK + 2 * HOUR, SOLVER)
    homes.run_to_status(task, "pooled")
    assert homes.slashed(task) == {SOLVER}
    assert homes.paid_as(task) <= {"audit_repaid", "jackpot", "storage"}
    assert abs(homes.gain(VERIFIER)) < FEES


@pytest.mark.extended
def test_a_solver_that_answers_and_goes_off_keeps_the_rest_of_its_week(homes: Homes) -> None:
    task = demand_of_absent_solver(homes)
    (demand,) = list_demands(homes)
    homes.set_conduct(SOLVER, offline=False)
    with homes.chain.block():
        (answer,) = (call for call in homes.due(SOLVER) if isinstance(call, disputes.PlaceState))
    homes.set_conduct(SOLVER, offline=True)
    assert homes.step(first=[(SOLVER, answer)])[0].ok
    homes.run(lambda: not list_demands(homes)[0].answered)
    assert blobs.status(homes.state, demand.placement) == blobs.FAILED
    homes.switch_off(demand.deadline - homes.clock - HOUR, SOLVER)
    homes.come_back(SOLVER)
    assert not homes.run_to_status(task, "settled").slashes


@pytest.mark.extended
def test_the_sample_of_a_full_audit_is_demanded_of_its_verifier(homes: Homes) -> None:
    task = demand_of_absent_verifier(homes)
    (demand,) = list_demands(homes)
    assert disputes.DEBTORS.get(homes.state, demand.placement) == account(VERIFIER)
    homes.switch_off(WEEK - HOUR, SOLVER, VERIFIER)
    homes.come_back(VERIFIER)
    assert not homes.run_to_status(task, "settled").slashes, "the solver is still off"
    log = homes.workers[STRANGER].session.log.recent
    (demanded,) = (fields["segment"] for name, fields in log if name == "state_demanded")
    assert demanded in [fields["segment"] for name, fields in log if name == "segment_replayed"]


@pytest.mark.extended
def test_a_verifier_that_stays_away_from_a_demand_is_replaced_and_the_proof_stands(homes: Homes) -> None:
    task = demand_of_absent_verifier(homes)
    homes.switch_off(WEEK + HOUR, SOLVER, VERIFIER)
    assert homes.slashed(task) == {VERIFIER}
    assert -FEES < homes.gain(STRANGER) < 0
    homes.verifier(SECOND, bond=BOND)
    record = homes.run_to_status(task, "settled")
    assert (record.solver, homes.slashed(task)) == (account(SOLVER), {VERIFIER})


@pytest.mark.extended
def test_a_bet_on_a_verifier_that_fails_a_demand_is_refunded_without_a_successor(homes: Homes) -> None:
    task = demand_of_absent_verifier(homes)
    homes.step(first=[(SECOND, homes.rules.jackpot.Commit(task, account(VERIFIER), bytes(32)))])
    assert balances.ACCOUNTS.get(homes.state, account(SECOND)).held > 0
    homes.switch_off(WEEK + HOUR, SOLVER, VERIFIER)
    assert (homes.slashed(task), homes.board(task).phase) == ({VERIFIER}, "searching")
    assert balances.ACCOUNTS.get(homes.state, account(SECOND)).held == 0


@pytest.mark.extended
def test_nobody_owes_the_states_of_a_full_audit_before_its_window(homes: Homes) -> None:
    task = leave_after_proof(homes, FULL)
    homes.until_audit(task, "opened")
    secret = homes.workers[VERIFIER].secret(task, homes.task(task).attempt)
    demands = [(STRANGER, disputes.DemandState(task, 2, b"")), (VERIFIER, disputes.DemandState(task, 2, secret))]
    assert [sent.code for sent in homes.chain.step(demands)] == ["NotOwed", "NotOwed"]


@pytest.mark.extended
def test_late_answers_use_up_one_week_and_third_parties_then_demand_only_audited_states(homes: Homes) -> None:
    task = leave_after_proof(homes, FULL)
    homes.run(lambda: homes.board(task).phase == "window")
    (free,) = proofs.list_audited_states(homes.task(task).spec, homes.board(task), of_samples=True)
    first, second = {1, 2, 3} - {free}
    assert homes.chain.step([(STRANGER, disputes.DemandState(task, first, b""))])[0].ok
    homes.switch_off(WEEK - HOUR, SOLVER, VERIFIER)
    homes.come_back(VERIFIER)
    homes.run(lambda: not list_demands(homes))
    demands = [(STRANGER, disputes.DemandState(task, segment, b"")) for segment in (second, free)]
    assert [sent.code for sent in homes.chain.step(demands)] == ["NotOwed", ""]
    assert abs(list_demands(homes)[0].deadline - homes.clock - DAY) < 5


@pytest.mark.extended
def test_a_challenger_gets_the_time_for_which_a_demand_has_held_up_the_hearing(homes: Homes) -> None:
    task = leave_after_proof(homes, FULL)
    homes.run(lambda: homes.board(task).phase == "window")
    calls = [(STRANGER, disputes.Commit(task, bytes(32))), (SECOND, disputes.DemandState(task, 2, b""))]
    assert all(sent.ok for sent in homes.chain.step(calls))
    homes.switch_off(DAY, SOLVER, VERIFIER)
    homes.come_back(VERIFIER)
    homes.run(lambda: homes.board(task).phase == "hearing")
    homes.switch_off(DAY, SOLVER, VERIFIER)
    assert homes.board(task).commitments == 1
    homes.switch_off(2 * HOUR, SOLVER, VERIFIER)
    assert homes.task(task).status == "settled"


# --- the upgrade


def upgrade(homes: Homes) -> None:
    homes.upgrade(Rules.of(system.RULES_VERSION))
    homes.check()


@pytest.mark.extended
@pytest.mark.parametrize("status", ["failed", "disputing"])
def test_the_upgrade_gives_an_accuser_its_week(status: str) -> None:
    with Homes(7) as homes:
        task = catch_cheat(homes, status)
        upgrade(homes)
        homes.switch_off(WEEK - HOUR, VERIFIER)
        homes.come_back(VERIFIER)
        homes.run_to_status(task, "pooled")
        assert homes.slashed(task) == {SOLVER}
        homes.check()


@pytest.mark.extended
def test_the_upgrade_gives_a_verifier_a_week_to_answer_a_bet() -> None:
    with Homes(7) as homes:
        task = bet_blindly(homes)
        upgrade(homes)
        homes.switch_off(WEEK - HOUR, VERIFIER)
        homes.come_back(VERIFIER)
        homes.wait(20)
        homes.switch_off(WEEK, SOLVER, VERIFIER)
        assert not homes.run_to_status(task, "settled").slashes
        homes.check()


@pytest.mark.extended
@pytest.mark.thorough
def test_a_bet_on_a_proof_that_goes_back_to_the_search_is_refunded_with_its_verifiers_stake() -> None:
    with Homes(7) as homes:
        homes.verifier(SECOND, bond=BOND)
        homes.wait(5)
        task = homes.submit(SUBMITTER, SMALL._replace(verifiers=2))
        homes.run_to_status(task, "training")
        homes.set_conduct(VERIFIER, offline=True)
        homes.run(lambda: homes.board(task) and homes.board(task).phase == "window")
        assert homes.chain.step([(STRANGER, homes.rules.jackpot.Commit(task, account(SECOND), bytes(32)))])[0].ok
        upgrade(homes)
        homes.switch_off(WEEK + DAY, SOLVER, VERIFIER, SECOND)
        assert (homes.board(task).phase, workers.locked(homes.state, account(SECOND), task)) == ("searching", 0)
        assert balances.ACCOUNTS.get(homes.state, account(STRANGER)).held == 0
        homes.check()


@pytest.mark.extended
@pytest.mark.parametrize("terms", [SMALL, FULL], ids=["sampled", "full"])
def test_the_upgrade_gives_a_solver_a_week_for_an_open_demand(terms: TaskTerms) -> None:
    with Homes(7) as homes:
        task = leave_after_proof(homes, terms)
        if terms.full_audit:
            homes.run(lambda: homes.board(task).phase == "window")
            assert homes.chain.step([(STRANGER, homes.rules.disputes.DemandState(task, 2, b""))])[0].ok
        homes.run(lambda: list_demands(homes))
        upgrade(homes)
        homes.switch_off(WEEK - HOUR, SOLVER)
        homes.come_back(SOLVER)
        assert not homes.run_to_status(task, "settled").slashes
        homes.check()


@pytest.mark.extended
def test_the_upgrade_gives_an_accused_solver_its_week() -> None:
    with Homes(7) as homes:
        task = catch_cheat(homes, "accusing", TOLERANT)
        upgrade(homes)
        homes.switch_off(WEEK - HOUR, SOLVER)
        assert not homes.slashed(task)
        homes.run_to_status(task, "pooled")
        homes.check()


@pytest.mark.extended
def test_a_verifiers_owner_is_told_the_deadline_of_a_demand(homes: Homes) -> None:
    task = demand_of_absent_verifier(homes)
    of_solver, of_verifier = (list_obligations(homes.state, account(name)) for name in (SOLVER, VERIFIER))
    assert [one.duty for one in of_solver] == ["defend its proof, if that is challenged"]
    (delivery,) = (one for one in of_verifier if one.duty.startswith("deliver the demanded checkpoint"))
    homes.switch_off(delivery.deadline - homes.clock - 1, SOLVER, VERIFIER)
    assert not homes.slashed(task)
    homes.wait(HOUR)
    assert homes.slashed(task) == {VERIFIER}


@pytest.mark.extended
def test_the_upgrade_leaves_the_clocks_of_a_development_chain_alone() -> None:
    people = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER), FUNDS)
    with PalletMarket(Rules.of(7), "dev", people) as market:
        market.solver(SOLVER, bond=BOND)
        market.verifier(VERIFIER, bond=BOND)
        market.set_conduct(SOLVER, false_segments=(2,))
        market.submit(SUBMITTER, SMALL)
        market.run(lambda: (dispute := market.rules.disputes.DISPUTES.get(market.state, 0)) and dispute.moves > 3)
        for name in (SOLVER, VERIFIER):
            market.set_conduct(name, offline=True)
        before = market.rules.disputes.DISPUTES.get(market.state, 0)
        assert before.defender_blocks < system.parameters(market.state).disputes.clock_blocks
        market.upgrade(Rules.of(system.RULES_VERSION))
        after = disputes.DISPUTES.get(market.state, 0)
        assert (after.defender_blocks, after.deadline) == (before.defender_blocks, before.deadline)
