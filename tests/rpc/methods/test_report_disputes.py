"""RPC responses about a tolerant task: verifiers' reports, and a dispute about one after the game is over."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import disputes
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import Market
from tests.scenarios.tiny import tolerant_task
from tests.scenarios.understated_task import understate_unseen
from tests.support.chain import account


def test_reports_are_listed_and_a_dispute_about_one_is_described_by_its_claim(tmp_path: Path) -> None:
    chain = LedgerChain({"disputes": {"clock_blocks": 40}})
    market: Any = Market(tmp_path, chain=chain)  # type: ignore[arg-type]
    market.verifier("//Verifier1", "accuse")
    market.solver("//Solver1")
    name = market.submit(tolerant_task("fp32", 100_000))
    market.run(lambda: bool(market.slashes(name)))
    view, task = View(chain, tmp_path), "0x" + name.hex()
    while view.indexes.advance():
        pass

    (report,) = ask(view, "proofs_reports", task)["result"]
    shown = ask(view, "disputes_get", 0)["result"]

    assert (report["verifier"], report["segment"], report["passed"]) == (to_ss58(account("//Verifier1")), 1, False)
    assert int(report["distance"]) > int(report["threshold"]) == 100_000
    assert (shown["kind"], shown["part"], shown["status"]) == ("report", 0, disputes.CHALLENGER_WON)
    assert (shown["claim"]["firstStep"], shown["claim"]["steps"]) == (0, market.task(name).spec.checkpoint_interval)
    assert shown["verdict"]["evidence"]["operator"] == "matmul"


@pytest.mark.extended
def test_magnitudes_are_shown_with_their_effect_and_a_dispute_about_one_is_described(tmp_path: Path) -> None:
    chain = LedgerChain({"disputes": {"clock_blocks": 40}})
    market: Any = Market(tmp_path, chain=chain)  # type: ignore[arg-type]
    (name, number), view = understate_unseen(market), View(chain, tmp_path)
    while view.indexes.advance():
        pass

    segments = ask(view, "tasks_get", "0x" + name.hex())["result"]["proof"]["segments"]
    shown = ask(view, "disputes_get", number)["result"]

    assert segments[0]["magnitude"] is None
    assert segments[1]["magnitude"] == pytest.approx(1e-6)
    moved = [one["magnitude"] for one in segments[1:]]
    assert [one["required"] for one in segments[1:]] == ["largest" if one == max(moved) else None for one in moved]
    assert (shown["kind"], shown["segment"], shown["status"]) == ("magnitude", 1, disputes.CHALLENGER_WON)
    assert shown["verdict"]["evidence"]["opcode"] == "MUL_F32"
