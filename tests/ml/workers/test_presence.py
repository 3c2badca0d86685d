"""Workers renew their leases while they run, and the market goes on when their machines are switched off."""

from __future__ import annotations

from dataclasses import replace

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Sent
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.cli.worker.metrics import WorkerCollector
from solvent.runtime.codec import replace as change
from solvent.runtime.pallets import balances, caps, proofs, system, tasks, workers
from solvent.runtime.pallets.workers import consent, presence
from solvent.runtime.parameters import TOKEN
from tests.ml.workers.home_machines import DAY, HOUR, MINUTE, SUBMITTER, TERMS, open_market, submit_with_floor

SOLVERS = ("//Solver0", "//Solver1")
VERIFIERS = ("//Verifier0", "//Verifier1")
SOLVER = SOLVERS[0]
KEY = (account(SOLVER), workers.SOLVER)


def play(market: PalletMarket, blocks: int) -> list[Sent]:
    """Let blocks pass, and return their calls."""
    end = market.number + blocks
    sent = []
    while market.number < end:
        sent += market.advance(end)
    return sent


def begin_job(market: PalletMarket, role: str, matmul_blocks: int) -> tuple[bytes, str]:
    """Submit a task, and return its id and the worker of a role, once that has begun to compute."""
    for name, player in market.players.items():
        if player.role == role:
            market.set_conduct(name, matmul_blocks=matmul_blocks)
    task_id = market.submit(SUBMITTER, TERMS)
    market.run(lambda: any(player.heavy for player in market.players.values()))
    return task_id, next(name for name, player in market.players.items() if player.heavy)


def require_settled_unfined(market: PalletMarket, task_id: bytes) -> None:
    task = market.run_to_status(task_id, *tasks.OVER)
    assert (task.status, task.attempt, task.slashes) == ("settled", 1, ())


def hinder(market: PalletMarket, name: str, obstacle: str) -> None:
    """Keep a worker's paid calls out of all blocks."""
    if obstacle == "full blocks":
        market.is_congested = True
    elif obstacle == "empty balance":
        free = balances.account(market.state, account(name)).free
        fee = market.chain.fork().step([(name, balances.Transfer(account(SUBMITTER), free // 2))])[0].fee
        kept = system.parameters(market.state).fees.existential_deposit
        assert market.step([(name, balances.Transfer(account(SUBMITTER), free - fee - kept))])[0].ok
    else:
        market.use_proxy(name, cap=10_000 * TOKEN)
        market.restart(name)
        state = market.state
        (proxy,) = caps.PROXIES.get(state, account(name))
        locked = workers.WORKERS.get(state, (account(name), market.players[name].role)).locked
        caps.PROXIES.put(state, account(name), (change(proxy, lost=proxy.cap - locked),))
        market.chain.commit(state)
    assert not market.step(last=[(name, workers.SetAsk(market.players[name].role, 1, 1))])[-1].ok


OBSTACLES = pytest.mark.parametrize("obstacle", ["full blocks", "empty balance", "spent cap"])


def test_an_idle_worker_renews_twice_an_hour_for_free() -> None:
    with open_market([SOLVER], []) as market:
        wealth = market.wealth(SOLVER)
        calls = [sent.call for sent in play(market, HOUR + MINUTE)]
        assert calls == [workers.Renew(workers.SOLVER)] * 2
        assert market.wealth(SOLVER) == wealth
        collector = WorkerCollector(market.workers[SOLVER].session, workers.SOLVER)
        metrics = {sample.name: sample.value for family in collector.collect() for sample in family.samples}
        assert metrics["solvent_worker_last_seen_block"] == workers.LEASES.get(market.state, KEY).block > HOUR
        assert not metrics["solvent_worker_ask_has_lapsed"]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["woken-spent cap", "restarted-empty balance"])
@OBSTACLES
@pytest.mark.parametrize("is_restarted", [False, True], ids=["woken", "restarted"])
def test_a_worker_that_cannot_pay_resumes_its_lapsed_ask_and_keeps_it(obstacle: str, is_restarted: bool) -> None:
    with open_market([SOLVER], []) as market:
        hinder(market, SOLVER, obstacle)
        wealth = market.wealth(SOLVER)
        market.set_conduct(SOLVER, offline=True)
        play(market, HOUR + MINUTE)
        assert workers.PAUSED.contains(market.state, KEY)

        market.set_conduct(SOLVER, offline=False)
        if is_restarted:
            market.restart(SOLVER)
        calls = [type(sent.call) for sent in play(market, HOUR + MINUTE)]
        assert calls == [workers.SetAsk, workers.Renew, workers.Renew]
        assert market.wealth(SOLVER) == wealth
        assert "this worker was absent" in market.log()


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["full blocks"])
@OBSTACLES
def test_a_draining_solver_keeps_its_task_although_it_cannot_pay_to_end_its_ask(obstacle: str) -> None:
    with open_market(SOLVERS, VERIFIERS) as market:
        task_id, name = begin_job(market, workers.SOLVER, matmul_blocks=14)
        hinder(market, name, obstacle)
        market.workers[name].offer = replace(market.workers[name].offer, capacity=0)
        require_settled_unfined(market, task_id)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("is_draining", [False, True])
@pytest.mark.parametrize("role", workers.ROLES)
def test_a_slow_worker_that_stays_online_keeps_its_job(role: str, is_draining: bool) -> None:
    with open_market(SOLVERS, VERIFIERS) as market:
        task_id, name = begin_job(market, role, matmul_blocks=14)
        if is_draining:
            market.step([(name, workers.SetAsk(role, market.price, 0))])
        renewals = [sent for sent in play(market, 11 * MINUTE) if sent.who == name and sent.call == workers.Renew(role)]
        assert len(renewals) >= 3
        require_settled_unfined(market, task_id)


@pytest.mark.extended
def test_a_task_settles_in_half_an_hour_although_its_solver_vanishes() -> None:
    with open_market(SOLVERS, VERIFIERS) as market:
        task_id, name = begin_job(market, workers.SOLVER, matmul_blocks=1)
        market.set_conduct(name, offline=True)
        settled = market.run_to_status(task_id, "settled")
        assert (settled.attempt, [slash.account for slash in settled.slashes]) == (1, [account(name)])
        assert market.number < 30 * MINUTE


@pytest.mark.extended
@pytest.mark.parametrize("role", workers.ROLES)
def test_a_replaced_worker_stops_computing_when_it_wakes_and_says_why(role: str) -> None:
    with open_market(SOLVERS, VERIFIERS, gas_per_block=1) as market:  # an audit has more time than a silence
        task_id, name = begin_job(market, role, matmul_blocks=5)
        market.set_conduct(name, offline=True)
        market.run(lambda: account(name) in market.slashes(task_id))
        market.set_conduct(name, offline=False)
        market.run(lambda: not market.players[name].heavy, blocks=50)
        assert "because the chain had not heard from this worker for too long; fined" in market.log()
        assert "refused" not in market.workers[name].session.log.names()


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["in time"])
@pytest.mark.parametrize(("solvers", "away"), [(SOLVERS, 6 * MINUTE), ([SOLVER], 90 * MINUTE)], ids=["in time", "lone"])
def test_a_restarted_solver_continues_from_its_checkpoint(solvers: list[str], away: int) -> None:
    with open_market(solvers, VERIFIERS) as market:
        task_id, name = begin_job(market, workers.SOLVER, matmul_blocks=5)
        play(market, 5 * MINUTE)
        market.set_conduct(name, offline=True)
        play(market, away)
        market.set_conduct(name, offline=False)
        market.restart(name)
        require_settled_unfined(market, task_id)
        assert dict(market.workers[name].session.log.recent)["resumed"]["step"] >= 2 * TERMS.interval


@pytest.mark.extended
def test_workers_renew_only_after_the_upgrade_and_keep_their_open_task() -> None:
    with open_market(SOLVERS, VERIFIERS, version=presence.SINCE - 1) as market:
        assert play(market, 2 * HOUR) == []
        task_id, _ = begin_job(market, workers.SOLVER, matmul_blocks=14)
        assert play(market, 5 * MINUTE) == []
        market.upgrade(Rules.of(system.RULES_VERSION))
        require_settled_unfined(market, task_id)
        sent = {(sent.who, type(sent.call), sent.fee) for sent in play(market, 3 * HOUR)}
        assert sent == {(name, workers.Renew, 0) for name in SOLVERS + VERIFIERS}


@pytest.mark.extended
@pytest.mark.thorough
def test_workers_opt_in_to_tolerant_tasks_only_after_the_upgrade() -> None:
    with open_market(SOLVERS, VERIFIERS, version=consent.TOLERANT_CONSENT_SINCE - 1) as market:
        assert play(market, 5 * MINUTE) == []
        market.upgrade(Rules.of(system.RULES_VERSION))
        play(market, 5 * MINUTE)
        assert {who for who, _ in workers.TOLERATES.keys(market.state)} == set(map(account, SOLVERS + VERIFIERS))


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["two hours"])
@pytest.mark.parametrize(("away", "seeds"), [(2 * HOUR, 1), (DAY, 6)], ids=["two hours", "a day"])
def test_workers_that_were_switched_off_hold_up_no_task(away: int, seeds: int) -> None:
    solvers = [f"//Solver{number}" for number in range(21)]
    verifiers = [f"//Verifier{number}" for number in range(21)]
    with open_market(solvers, verifiers) as market:
        for name in solvers[1:] + verifiers[1:]:
            market.set_conduct(name, offline=True)
        play(market, away)
        for seed in range(1, seeds + 1):
            with market.fork() as twin:
                twin.chain.seed = seed
                task_id = submit_with_floor(twin)
                assert not twin.run_to_status(task_id, "settled", blocks=15 * MINUTE).slashes
                assert [audit.status for audit in proofs.AUDITS.get(twin.state, task_id).audits] == ["passed"]


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("role", workers.ROLES)
@pytest.mark.parametrize(
    "terms",
    [
        TERMS._replace(readers=(*SOLVERS, *VERIFIERS)),
        TERMS._replace(mode=tasks.TOLERANT),
        TERMS._replace(full_audit=True, audits=TERMS.segments),
    ],
    ids=["private", "tolerant", "full audit"],
)
def test_a_silent_worker_is_replaced_in_other_kinds_of_task(terms: TaskTerms, role: str) -> None:
    with open_market(SOLVERS, VERIFIERS, gas_per_block=1) as market:

        def list_watched() -> list[bytes]:
            return [who for (who, _), watch in presence.WATCHES.items(market.state) if watch.role == role]

        task_id = market.submit(SUBMITTER, terms)
        market.run(lambda: bool(list_watched()))
        (silent,) = list_watched()
        market.set_conduct(market.names[silent], offline=True)
        market.run(lambda: silent in market.slashes(task_id), blocks=21 * MINUTE)
        assert [slash.account for slash in market.run_to_status(task_id, "settled").slashes] == [silent]
        assert proofs.AUDITS.get(market.state, task_id).audits[-1].status == "passed"


@pytest.mark.extended
@pytest.mark.parametrize("role", workers.ROLES)
def test_a_replaced_worker_is_absent_and_returns_for_free(role: str) -> None:
    with open_market(SOLVERS, VERIFIERS, gas_per_block=1) as market:
        task_id, name = begin_job(market, role, 5)
        key = (account(name), role)
        market.set_conduct(name, offline=True)
        market.run(lambda: account(name) in market.slashes(task_id), blocks=30 * MINUTE)
        assert presence.is_absent(market.state, *key)
        market.set_conduct(name, offline=False)
        assert [sent.fee for sent in play(market, 5) if sent.who == name] == [0]
        assert not presence.is_absent(market.state, *key)
        market.check()
