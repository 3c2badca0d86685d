"""A real ledger with a settled task of three step programs, whose first solver cheated in the cheapest."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.ml.submitter.tasks.keepers import needs_placement
from solvent.runtime.pallets import tasks
from solvent.runtime.releases.versions import newest_version
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import SUBMITTER, Market
from tests.scenarios.tiny_plan import CHEAP_STEP, tiny_plan
from tests.support.chain import secret_key_of


class PlanChain:
    def __init__(self, folder: Path) -> None:
        self.plan = plan = tiny_plan()
        market: Any = Market(folder, chain=LedgerChain(rules=newest_version()))
        market.verifier("//Verifier1")
        market.solver("//Mallory", "corrupt", step=CHEAP_STEP)
        for blob in (plan.data_blob, plan.scalars_blob):
            market.chain.put_blob(blob, secret_key_of(SUBMITTER))
        for call in plan.list_calls():
            assert market.chain.submit(SUBMITTER, call).ok
        if needs_placement(market.chain, plan.id):
            assert market.chain.submit(SUBMITTER, tasks.PlaceData(plan.id, len(plan.data_blob))).ok
        market.run_until(plan.id, "training", "proved")
        market.verifier("//Verifier2")
        market.solver("//Solver1")
        self.record = market.run_until(plan.id, "settled")
        self.chain = market.chain
        self.task = "0x" + plan.id.hex()
        self.view = View(market.chain, folder)

    def ask(self, method: str, *params: Any) -> Any:
        while self.view.indexes.advance():
            pass
        return ask(self.view, method, *params)
