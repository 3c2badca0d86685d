"""A dispute about a verifier's witness, as a node reports it after the game is over."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.runtime.pallets import balances, disputes, treasury
from solvent.runtime.parameters import TOKEN
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import Market
from tests.scenarios.tiny import tiny_task

POT = 1_000 * TOKEN


def test_a_witness_dispute_is_described_by_its_claim(tmp_path: Path) -> None:
    chain = LedgerChain({"market": {"forced_rarity": 2**31}, "disputes": {"clock_blocks": 40}})
    market: Any = Market(tmp_path, chain=chain)  # type: ignore[arg-type]
    assert chain.submit("//Submitter", balances.Transfer(treasury.POT, POT)).ok
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Solver1")
    market.whistleblower("//Whistle", extra_segments=0)
    name = market.submit(tiny_task())
    market.run(lambda: bool(market.task(name).slashes))
    dispute = market.dispute()
    assert dispute.kind == disputes.WITNESS

    view = View(chain, tmp_path)
    while view.indexes.advance():
        pass
    answer = ask(view, "disputes_get", 0)

    shown = answer["result"]
    assert (shown["kind"], shown["status"]) == ("witness", disputes.CHALLENGER_WON)
    assert shown["defender"] != shown["challenger"]
    spec = market.task(name).spec
    assert 0 < shown["claim"]["steps"] < spec.checkpoint_interval, "the claim is about a state inside the segment"
    assert shown["claim"]["firstStep"] == (dispute.segment - 1) * spec.checkpoint_interval
