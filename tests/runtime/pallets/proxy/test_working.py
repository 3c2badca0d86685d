"""The shipped workers with nothing but a proxy key."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness import tasks as harness_tasks
from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.privacy.keys import seal_keys
from solvent.runtime.pallets import caps, disputes, proxy, workers
from solvent.runtime.parameters import TOKEN
from tests.runtime.market.market import SHORT
from tests.runtime.pallets.proxy.stolen import KEY, OWNER, SOLVER, SUBMITTER, VERIFIER, ProxiedMarket

pytestmark = pytest.mark.extended
CAP, BOND = 40 * TOKEN, 10_000 * TOKEN
QUICK = {"market": SHORT | {"pool_blocks": 30}}
PLAN = TaskTerms(segments=3, interval=2, fee=2 * TOKEN)


def open_market(role: str, cap: int = CAP) -> ProxiedMarket:
    market = ProxiedMarket(caps.WORKER, cap, parameters=QUICK)
    market.own(workers.Register(role, BOND, 1, 0))
    market.join(OWNER, role)
    return market


@pytest.mark.thorough(except_cases=["solver-3", "verifier-3"])
@pytest.mark.parametrize("task_count", [3, 12])
@pytest.mark.parametrize("role", workers.ROLES)
def test_honest_work_does_not_use_up_the_cap(role: str, task_count: int) -> None:
    with open_market(role) as market:
        market.join(*((VERIFIER, "verifier") if role == "solver" else (SOLVER, "solver")))
        before = market.wealth(OWNER)
        for salt in range(task_count):
            market.run_until(market.submit(SUBMITTER, PLAN._replace(salt=salt)), "settled")
            assert market.proxy.lost == caps.at_risk(market.state, account(OWNER), market.proxy) == 0
        assert market.wealth(OWNER) > before
        market.check()


@pytest.mark.parametrize(("role", "opponent"), [("solver", "accuse"), ("verifier", "corrupt")])
def test_at_its_cap_a_worker_takes_no_job_and_still_wins_its_open_dispute(role: str, opponent: str) -> None:
    with open_market(role) as market:
        market.join(*((VERIFIER, "verifier") if role == "solver" else (SOLVER, "solver")), opponent)
        task = market.submit(SUBMITTER, PLAN)
        market.run(lambda: workers.locked(market.state, account(OWNER), task) > 0)
        used = market.proxy.cap - caps.headroom(market.state, account(OWNER), market.proxy)
        market.own(proxy.AddProxy(account(KEY), caps.WORKER, used))
        second = market.submit(SUBMITTER, PLAN._replace(salt=1))

        def is_decided() -> bool:
            if disputes.VERDICTS.contains(market.state, 0):
                return True
            assert not workers.locked(market.state, account(OWNER), second)
            return False

        market.run(is_decided)
        won = disputes.DEFENDER_WON if role == "solver" else disputes.CHALLENGER_WON
        assert [one.status for _, one in disputes.DISPUTES.items(market.state)][:1] == [won]
        assert workers.require_worker(market.state, account(OWNER), role).slashed == 0
        market.check()


def test_a_worker_warns_once_when_most_of_its_cap_is_spent() -> None:
    with open_market("solver") as market:
        market.tip = CAP * 4 // 5
        market.step([(OWNER, workers.SetAsk("solver", 2, 1))])
        market.tip = 0
        for _ in range(3):
            market.wake(OWNER)
            market.step()
        assert market.log().count("cap near") == 1


@pytest.mark.parametrize("is_shared", [True, False])
def test_a_proxy_trains_a_private_task_that_is_shared_with_it_and_declines_another(
    is_shared: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxies = {account(OWNER): account(KEY)} if is_shared else {}
    monkeypatch.setattr(harness_tasks, "seal_keys", lambda keys, accounts, _: seal_keys(keys, accounts, proxies))
    with open_market("solver") as market:
        market.join(VERIFIER, "verifier")
        market.step()
        task = market.run_until(
            market.submit(SUBMITTER, PLAN._replace(readers=(OWNER, VERIFIER))), "settled", "expired"
        )
        assert (task.status == "settled") == is_shared
        assert ("not with this proxy" in market.log()) != is_shared
        assert workers.require_worker(market.state, account(OWNER), "solver").slashed == 0
