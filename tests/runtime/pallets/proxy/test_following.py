"""The RPC and its indexes follow calls that proxies and batches carry."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from solvent.keys import ProxySeed
from solvent.ml.workers.service.session import Session
from solvent.proxies import batch_all
from solvent.rpc.causes import find_cause
from solvent.rpc.views.disputes import recall
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, caps, proxy, system
from solvent.runtime.releases.versions import newest_version
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import BALANCE, SUBMITTER, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account, secret_key_of


class AllProxied(Market):
    """Everybody signs with a proxy."""

    def session(self, name: str, role: str, *args: Any, **options: Any) -> Session:
        kind = caps.SUBMITTER if name == SUBMITTER else caps.WORKER
        assert self.chain.submit(name, proxy.AddProxy(account(f"{name}//key"), kind, BALANCE // 2)).ok
        session = super().session(name, role, *args, **options)
        return replace(session, secret_key=ProxySeed(secret_key_of(f"{name}//key"), account(name)))


@pytest.mark.extended
def test_a_dispute_between_proxies_is_reported_as_one_between_their_accounts(tmp_path: Path) -> None:
    market = AllProxied(tmp_path, chain=LedgerChain(rules=newest_version()))
    market.chain.skip(2)
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    task = market.submit(tiny_task())
    market.run(lambda: market.task(task).slashes != ())
    mallory, view = to_ss58(account("//Mallory")), View(market.chain, tmp_path)
    try:
        while view.indexes.advance():
            pass
        dispute = ask(view, "disputes_get", 0)
        assert mallory in str(dispute.get("result")), dispute
        assert recall._submission(view.ledger, view.indexes, task) is not None
        entries = ask(view, "tasks_timeline", "0x" + task.hex())["result"]["items"]
        (accepted,) = (one for one in entries if (one["pallet"], one["name"]) == ("tasks", "Accepted"))
        assert accepted["signer"] == mallory
        (call,) = ask(view, "chain_getBlock", accepted["blockHash"])["result"]["block"]["calls"][1:]
        assert (call["call"], call["signer"], call["proxyFor"]) == (
            "accept",
            to_ss58(account("//Mallory//key")),
            mallory,
        )
        (listed,) = ask(view, "proxy_list", mallory)["result"]
        assert (
            int(listed["spent"])
            == proxy.require_key(market.state, account("//Mallory"), account("//Mallory//key")).lost
        )
        assert int(listed["spent"]) > market.task(task).slashes[0].amount
    finally:
        view.indexes.close()


@pytest.mark.extended
def test_a_workers_standing_names_the_cap_that_keeps_it_from_a_task(tmp_path: Path) -> None:
    market = AllProxied(tmp_path, chain=LedgerChain(rules=newest_version()))
    market.chain.skip(2)
    market.solver("//Solver1")
    lost = proxy.require_key(market.state, account("//Solver1"), account("//Solver1//key")).lost
    assert market.chain.submit("//Solver1", proxy.AddProxy(account("//Solver1//key"), caps.WORKER, lost + 1)).ok
    market.submit(tiny_task())
    market.chain.skip(3)
    view = View(market.chain, tmp_path)
    try:
        assert "left of the proxy's cap" in str(ask(view, "workers_standing", to_ss58(account("//Solver1"))))
    finally:
        view.indexes.close()


def test_each_event_of_a_batch_leads_to_its_own_call() -> None:
    chain = LedgerChain(rules=newest_version())
    chain.skip(2)
    calls = batch_all(("system", system.Remark(b"")), ("balances", balances.Transfer(account("//Bob"), 1)))
    assert chain.submit(SUBMITTER, calls).ok
    block, events = chain.ledger.block(chain.ledger.head), system.EVENTS.get(chain.state)
    assert block is not None
    causes = {one.name: find_cause(block.body, events, at).name for at, one in enumerate(events) if one.extrinsic > 0}
    assert (causes["Remarked"], causes["Transferred"]) == ("remark", "transfer")
