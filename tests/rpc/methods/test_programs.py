"""A task's program is summarized and paged from the chain's index, or from its bytes where there is no index."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.rpc.views import programs as program_views
from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import programs
from solvent.runtime.vm import schedule
from solvent.runtime.vm.program import MAX_NODES
from tests.rpc.deep_chain import LOSS, LongProgramChain
from tests.rpc.view import ask

LISTS = ("inputs", "nodes", "state", "metrics")

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("version", [6, 0], ids=["without an index", "with an index"])
def test_the_pages_of_a_program_add_up_to_it(version: int, tmp_path: Path) -> None:
    chain = LongProgramChain(tmp_path, 9, version)
    assert tasks.SUMMARIES.contains(chain.view.ledger.state(), chain.checked.root) == (version == 0)
    whole = chain.result("tasks_program", chain.root)
    assert whole["totals"] == {name: len(whole[name]) for name in LISTS} | {"gas": str(chain.checked.gas)}
    assert [int(node["gas"]) for node in whole["nodes"]] == list(chain.checked.node_gas)
    assert whole["metrics"] == [{"name": "loss", "value": LOSS}]
    pages = [chain.result("tasks_program", chain.root, offset, 2) for offset in range(0, 12, 2)]
    assert {name: [row for page in pages for row in page[name]] for name in LISTS} | {
        "totals": whole["totals"]
    } == whole
    assert chain.result("tasks_program", chain.root, 2**62)["nodes"] == []
    assert chain.result("tasks_program", "0x" + "00" * 32, 0, 2) is None


def test_a_deep_program_is_shown_without_a_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    chain = LongProgramChain(tmp_path, MAX_NODES + 1)
    monkeypatch.setattr(programs.CACHE, "check", lambda *_: pytest.fail("a request checked a program"))
    program_views._outlines.clear()
    figures = chain.result("tasks_get", chain.task)["program"]
    assert (figures["nodes"], figures["state"]) == (MAX_NODES + 1, [{"name": "w", "dtype": "f32", "shape": [32, 32]}])
    page = chain.result("tasks_program", chain.root, MAX_NODES, 200)
    assert [(node["node"], node["op"]) for node in page["nodes"]] == [(MAX_NODES, "neg")]
    assert "pass an offset and a limit" in ask(chain.view, "tasks_program", chain.root)["error"]["message"]


def test_an_estimate_says_why_no_worker_takes_a_deep_task(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    chain = LongProgramChain(tmp_path, MAX_NODES + 1)
    monkeypatch.setattr(schedule, "_CACHE", {})
    monkeypatch.setattr(schedule, "most_launches", lambda _: 0)
    state = chain.view.ledger.state()
    spec = tasks.require_task(state, bytes.fromhex(chain.task[2:])).spec
    init = tasks.PROGRAMS.get(state, spec.init_program)
    parts = encode(spec), encode(chain.program), init, encode(tasks.Options(recompute=True))
    error = ask(chain.view, "tasks_estimate", *(f"0x{part.hex()}" for part in parts))["error"]
    assert error["code"] == ask(chain.view, "tasks_estimate", "0x", "0x", "0x")["error"]["code"]
    assert "submit it without the option `recompute`" in error["message"]
