"""A dispute about a verifier's profile of a task that no solver has been given yet, as a node reports it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import disputes
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import Market
from tests.scenarios.tiny import tolerant_task
from tests.support.chain import account

TENTH = 100_000_000


def test_a_dispute_about_a_profile_is_listed_and_described_by_its_claim(tmp_path: Path) -> None:
    chain = LedgerChain({"disputes": {"clock_blocks": 40}})
    market: Any = Market(tmp_path, chain=chain)  # type: ignore[arg-type]
    market.verifier("//Verifier1", "false-unfit")
    market.whistleblower("//Whistle")
    name = market.submit(tolerant_task("bf16", TENTH))
    market.run(lambda: bool(market.slashes(name)))
    view, task = View(chain, tmp_path), "0x" + name.hex()
    while view.indexes.advance():
        pass
    liar, whistleblower = (to_ss58(account(suri)) for suri in ("//Verifier1", "//Whistle"))
    stake = str(market.slashes(name)[account("//Verifier1")])

    (listed,) = ask(view, "disputes_list")["result"]["items"]
    shown = ask(view, "disputes_get", 0)["result"]
    task_view = ask(view, "tasks_get", task)["result"]

    assert (listed["kind"], listed["part"], listed["status"]) == ("profile", 1, disputes.CHALLENGER_WON)
    assert task_view["disputes"] == [listed]
    assert (shown["kind"], shown["challenger"], shown["defender"]) == ("profile", whistleblower, liar)
    assert (shown["claim"]["firstStep"], shown["claim"]["steps"]) == (0, market.task(name).spec.checkpoint_interval)
    assert shown["verdict"]["evidence"]["opcode"] == "FMA_F32"
    assert shown["slashes"] == [{"account": liar, "role": "verifier", "amount": stake}]
    assert shown["payments"][0]["account"] == whistleblower
    assert sum(int(one["amount"]) for one in shown["payments"]) == int(stake)
