"""RPC responses about tasks that continue each other."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import newest_version
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import Market
from tests.scenarios.task_parts import FIRST, first_part, last_part, with_uploaded_layer
from tests.scenarios.tiny import HIDDEN, PIXELS, STEPS, program_bytes


@pytest.fixture
def market(tmp_path: Path) -> Market:
    market = Market(tmp_path, chain=LedgerChain(rules=newest_version()))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


@pytest.fixture
def view(market: Market, tmp_path: Path) -> Iterator[View]:
    view = View(market.chain, tmp_path)  # type: ignore[arg-type]
    yield view
    view.indexes.close()


@pytest.mark.extended
def test_a_task_names_its_ancestors_and_a_settled_one_its_successors(market: Market, view: View) -> None:
    def result(method: str, *params: Any) -> Any:
        return ask(view, method, *params)["result"]

    base = market.submit(first_part())
    final = market.run_until(base, "settled").final_root
    tiny = last_part(market, base)
    name = market.submit(tiny)
    market.run_until(name, "settled")
    shown, before = result("tasks_get", "0x" + name.hex()), result("tasks_get", "0x" + base.hex())

    ancestor = {"task": "0x" + base.hex(), "mode": "exact", "firstStep": 0, "steps": FIRST}
    assert shown["lineage"] == [{**ancestor, "finalRoot": "0x" + final.hex()}]
    assert shown["brought"] is None
    assert (before["lineage"], before["continuedBy"]) == ([], ["0x" + name.hex()])
    (segment,) = shown["proof"]["segments"]
    assert (segment["segment"], segment["firstStep"], segment["steps"]) == (1, FIRST, STEPS - FIRST)
    assert segment["start"] == "0x" + final.hex()
    kinds = [entry["kind"] for entry in result("tasks_timeline", "0x" + base.hex(), 100)["items"]]
    assert "continued" in kinds

    spec, program = "0x" + encode(tiny.spec).hex(), "0x" + program_bytes(tiny.program).hex()
    estimate = result("tasks_estimate", spec, program, "0x")
    assert estimate["audit"]["pool"]["stake"] == shown["pool"]["pool"]["stake"]
    assert estimate | {"audit": None} == shown["estimate"]


@pytest.mark.extended
def test_a_refused_estimate_says_which_amounts_the_runtime_has_rounded(view: View) -> None:
    tiny = first_part()
    options = tasks.Options(deterred=123_456 * TOKEN)
    encoded = (encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), encode(options))
    refusal = ask(view, "tasks_estimate", *("0x" + part.hex() for part in encoded))["error"]
    assert "not about 123,500 SOLV" in refusal["message"]


def test_a_task_and_its_successors_name_the_weights_uploaded_for_the_first(market: Market, view: View) -> None:
    layer = {"w1": np.ones((PIXELS, HIDDEN), np.float32)}
    tiny = with_uploaded_layer(layer)
    base = market.submit(dataclasses.replace(tiny, spec=replace(tiny.spec, steps=FIRST, audits=2)), layer)
    market.run_until(base, "settled")
    after = market.submit(last_part(market, base))
    brought = {"task": "0x" + base.hex(), "root": "0x" + tiny.spec.start.hex(), "tensors": 1}
    for name in (base, after):
        shown = ask(view, "tasks_get", "0x" + name.hex())["result"]
        assert shown["brought"] == {**brought, "bytes": str(4 * PIXELS * HIDDEN)}
    assert ask(view, "tasks_get", "0x" + base.hex())["result"]["proof"]["segments"][0]["start"] == brought["root"]
