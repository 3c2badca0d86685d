"""RPC responses about pruned tasks, and fetching and continuing their models."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.task.disputes import disputes as disputes_command
from solvent.cli.task.list import _print_tasks, _run_document
from solvent.cli.task.report import show_payments, task_document
from solvent.errors import RpcFailed
from solvent.ml.submitter.tasks.settled_audits import list_unaudited
from solvent.ml.training.hashing import compute_state_root
from solvent.runtime.pallets import disputes, proofs, tasks
from solvent.runtime.pallets.tasks import storage
from solvent.runtime.releases.versions import newest_version
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import SUBMITTER, Market
from tests.scenarios.task_parts import first_part, last_part
from tests.scenarios.tiny import tiny_task

SPACE, LONG = 30, 200
GONE = {"proof": None, "program": None, "losses": None, "requirements": None, "excluded": [], "reviewers": []}
"""What a settled task has no more."""


@pytest.fixture
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    monkeypatch.setattr(storage, "RETENTION", SPACE)
    monkeypatch.setattr("solvent.runtime.pallets.tasks.calls.store_model", lambda *_: None)  # a kept one delays pruning
    market = Market(tmp_path, chain=LedgerChain(rules=newest_version()))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


@pytest.fixture
def view(market: Market, tmp_path: Path) -> Iterator[View]:
    view = View(market.chain, tmp_path)  # type: ignore[arg-type]
    yield view
    view.indexes.close()


def wait(market: Market, blocks: int = SPACE) -> None:
    for _ in range(blocks + 3):
        market.chain.chain.seal()


@pytest.mark.extended
def test_a_settled_task_is_shown_fetched_and_continued_when_most_of_it_is_pruned(market: Market, view: View) -> None:
    def shown(name: bytes) -> Any:
        return ask(view, "tasks_get", "0x" + name.hex())["result"]

    base = market.submit(first_part())
    final = market.run_until(base, "settled").final_root
    before = shown(base)
    assert before["result"] == {"manifest": before["proof"]["manifest"], "audited": True}
    wait(market)
    assert shown(base) == {**before, **GONE}, "the index knows what was paid, and how far the solver came"
    paid = sum(int(payment["amount"]) for payment in before["payments"] if payment["role"] != "refund")
    assert ask(view, "tasks_list")["result"]["items"][0]["cost"] == str(paid)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(view, "indexes", None)
        assert shown(base)["cost"] is None, "without the refund, the whole escrow would seem spent"
    refused = ask(view, "proofs_get", "0x" + base.hex())["error"]
    assert (refused["code"], "pruned" in refused["message"]) == (-32001, True)
    assert compute_state_root(market.final_state(base)) == final
    assert not list_unaudited(market.chain, base)  # type: ignore[arg-type]
    after = market.submit(last_part(market, base))
    market.run_until(after, "settled")
    assert [one["task"] for one in shown(after)["lineage"]] == ["0x" + base.hex()]


@pytest.mark.extended
def test_commands_do_not_take_the_escrow_of_a_pruned_task_for_its_cost(
    market: Market, capsys: pytest.CaptureFixture[str]
) -> None:
    name = market.submit(first_part())
    cost = task_document(name, market.run_until(name, "settled"))["cost"]
    wait(market)
    pruned = market.chain.read(tasks.TASKS, name)
    assert 0 < int(cost) < pruned.estimate.escrow
    assert task_document(name, pruned)["cost"] is None
    _print_tasks({name: pruned}, {name: pruned.status}, {}, {name: 1}, {name: 1})
    assert "unknown" in capsys.readouterr().out
    entries = [SimpleNamespace(task=name, paid=int(cost))]
    run: Any = SimpleNamespace(
        name="run",
        plan=SimpleNamespace(name="Single", parameters={}),
        evaluation_digest="",
        entries=entries,
        is_finished=True,
        fees=0,
        limit=0,
    )
    assert _run_document(run, {name: pruned}, {name: pruned.status})["paid"] == cost


def show_disputes(market: Market, view: View, task: str) -> str:
    """Return what ``solvent task disputes`` prints."""

    def call(method: str, *params: Any) -> Any:
        response = ask(view, method, *params)
        if "error" in response:
            raise RpcFailed(**response["error"])
        return response["result"]

    client = SimpleNamespace(call=call, read=market.chain.read, items=market.chain.items)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("solvent.cli.task.disputes.Client", lambda _: nullcontext(client))
        return CliRunner().invoke(disputes_command, [task], catch_exceptions=False).output


def test_a_task_that_ended_without_a_model_is_reported_as_pruned(market: Market, view: View) -> None:
    name = market.submit(tiny_task())
    market.chain.chain.submit(SUBMITTER, tasks.Cancel(name))
    wait(market)
    refused = ask(view, "tasks_get", "0x" + name.hex())["error"]
    assert refused["code"] == -32001
    assert "status was cancelled" in refused["message"]
    assert ask(view, "tasks_timeline", "0x" + name.hex())["result"]["items"]
    assert ask(view, "tasks_get", "0x" + "12" * 32)["result"] is None
    assert not list(proofs.RESULTS.keys(market.chain.state))  # type: ignore[attr-defined]


@pytest.mark.extended
def test_a_pruned_dispute_is_reconstructed_from_the_blocks_move_by_move(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(storage, "RETENTION", LONG)
    market = Market(tmp_path, chain=LedgerChain(rules=newest_version()))
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    name = market.submit(tiny_task())
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    root = market.run_until(name, "settled").final_root
    market.chain.chain.submit(SUBMITTER, disputes.ReleaseModel(name, root))  # a kept model delays pruning
    view, task = View(market.chain, tmp_path), "0x" + name.hex()  # type: ignore[arg-type]

    def shown() -> list[Any]:
        asked = [("disputes_get", 0), ("disputes_list",), ("disputes_list", None, task), ("tasks_get", task)]
        while view.indexes.advance():  # a node does this in the background
            pass
        answers = [ask(view, method, *params) for method, *params in asked]
        assert [one for one in answers if "error" in one] == []
        return [one["result"] for one in answers]

    told, *lists, about = shown()
    wait(market, LONG)
    assert disputes.OLDEST.get(market.chain.state) == 1  # type: ignore[attr-defined]
    after = shown()
    passing = {key: after[0][key] for key in ("clocks", "deadline")}
    assert after[0] == {**told, **passing}
    for then, one in zip(lists, after[1:3], strict=True):
        assert one == {**then, "items": [{**then["items"][0], **passing}]}
    assert after[3]["disputes"] == [{**about["disputes"][0], **passing}]

    [warning] = show_disputes(market, view, task).splitlines()
    assert "pruned disputes of this task (0)" in warning
    with monkeypatch.context() as patch:
        patch.setattr(view, "indexes", None)
        [warning] = show_disputes(market, view, task).splitlines()
        assert "cannot tell" in warning
    undisputed = "0x" + market.submit(first_part()).hex()
    assert show_disputes(market, view, undisputed) == "This task has no disputes.\n"
    show_payments(market.chain.read(tasks.TASKS, name))
    assert "pruned its other payments" in capsys.readouterr().out
    view.indexes.close()
