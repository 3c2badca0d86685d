"""A task's page from its proof on: what the proof waits for, the audit's progress, and how long the model is kept."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import build_order
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.search import is_unstaked
from tests.explorer.browser import NO_SOCKET, PHONE, Browser
from tests.explorer.recorded import RecordedNode
from tests.explorer.staged import StagedNode
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View
from tests.scenarios.market import SUBMITTER, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import secret_key_of

VERIFIERS = ("//Verifier1", "//Verifier2")
SHORT_WEEK = {"disputes": {"clock_blocks": 70}, "market": {"verifier_search_blocks": 70}}


class WatchedTask:
    """A task whose full audit has two shares, on a market that a test advances. Mutable."""

    def __init__(self, window: Browser, folder: Path) -> None:
        self.window, self.chain = window, LedgerChain(SHORT_WEEK)
        self.market = Market(folder, chain=self.chain)
        self.view = View(self.chain, folder)
        self.node = StagedNode(self.view)
        self.chain.skip(1)
        rules, options = Rules.of(system.RULES_VERSION), tasks.Options(full_audit=True)
        order = build_order(rules, self.chain.state, SUBMITTER, tiny_task(audits=1, verifiers=2), {}, options=options)
        for blob in order.blobs:
            self.chain.put_blob(blob, secret_key_of(SUBMITTER))
        for call in order.calls:
            assert self.chain.submit(SUBMITTER, call).ok
        self.id = order.task

    def train(self, solver: str, strategy: str = "honest") -> None:
        """Let a solver begin. It is drawn only while there are verifiers, who then leave."""
        for name in VERIFIERS:
            self.market.verifier(name)
        self.market.solver(solver, strategy)
        self.market.run_until(self.id, "training")
        self.market.leave(*VERIFIERS)

    def has_audit(self, status: str) -> bool:
        board = proofs.AUDITS.get(self.chain.state, self.id)
        return board is not None and any(audit.status == status for audit in board.audits)

    def has_model(self, status: str | None) -> bool:
        kept = tasks.KEPT_MODELS.get(self.chain.state, self.id)
        return (kept and kept.status) == status

    def show_when(self, condition: Callable[[], bool]) -> None:
        """Let the workers work until a condition holds, and open the task's page."""
        self.window.driver.get("about:blank")
        self.market.run(condition, 300)
        while self.view.indexes.advance():
            pass
        self.node.blobs = {f"0x{root.hex()}": blob for root, blob in self.chain.blobs.items()}
        self.window.open(f"task/0x{self.id.hex()}")


@pytest.fixture
def watched(window: Browser, tmp_path: Path) -> Iterator[WatchedTask]:
    task = WatchedTask(window, tmp_path)
    with closing(task.view.indexes), task.node:
        window.base = task.node.url
        yield task
        assert window.errors(NO_SOCKET) == []
        window.driver.get("about:blank")


def panel(window: Browser, title: str) -> str:
    return window.one(f"[key='section-{title}']").text


def test_a_proof_is_followed_from_its_model_through_its_audit_to_the_release(
    watched: WatchedTask, window: Browser
) -> None:
    watched.train("//Solver1")
    watched.show_when(lambda: watched.has_model("awaited"))
    window.wait_for("waiting for the model", "No verifier is drawn until", "deliver the model")
    assert "for a verifier" not in window.text

    watched.show_when(lambda: watched.has_model("kept"))
    window.wait_for(
        "0 of 4 segments passed, waiting for a verifier", "needs 2 more verifiers", "The model is now stored"
    )

    watched.market.verifier("//Verifier1")
    watched.show_when(lambda: watched.has_audit("opened"))
    window.wait_for("give its verdict", "being replayed")
    assert "hidden" not in panel(window, "Proof")

    watched.show_when(lambda: watched.has_audit("called"))
    window.resize(PHONE)
    window.wait_for("reveal its witness", "of 4 segments passed")
    assert window.overflow() <= 0

    watched.show_when(lambda: watched.market.task(watched.id).status == "settled")
    kept = tasks.KEPT_MODELS.get(watched.chain.state, watched.id)
    assert kept is not None
    window.wait_for("4 of 4 segments passed", f"keep the model until block {kept.until}")
    assert window.all("[key='section-Waiting for']") == []
    assert "storage" in panel(window, "Cost").split("transaction")[0]
    window.one("[key='section-Model'] .aside a").click()
    window.wait_for("1 node stores the model of task")

    watched.show_when(lambda: watched.has_model(None))
    window.wait_for("Nobody has to keep the model")


@pytest.mark.thorough
def test_a_proof_waits_until_its_stake_is_unlocked_and_the_escrow_pays_the_audit_that_voids_it(
    watched: WatchedTask, window: Browser
) -> None:
    watched.train("//Mallory", "corrupt")
    watched.show_when(lambda: is_unstaked(watched.chain.state, watched.id))
    window.wait_for("the solver's stake was unlocked")

    watched.market.verifier("//Verifier1")
    watched.market.verifier("//Verifier2")
    watched.show_when(lambda: watched.market.task(watched.id).status == "failed")
    window.wait_for("The proof is void")
    assert "audit repaid" in panel(window, "Cost")
    assert window.all("[key='section-Waiting for'], [key='section-Model']") == []


def test_an_open_dispute_shows_the_deadline_of_its_absent_party(recorded: RecordedNode, window: Browser) -> None:
    task, dispute = recorded.answers["tasks_get"], recorded.answers["disputes_get"]
    statistics: Any = recorded.answers["explorer_statistics"]
    statistics["blockMilliseconds"] = 2000
    deadline = int(statistics["finalized"]["number"], 16) + 47 * 1800
    for shown in (dispute, *task["disputes"]):
        shown.update(status="open", waitsFor="defender", deadline=str(deadline), ended=None)
    dispute.update(clocks={"defender": "302400", "challenger": "1800"}, leaf=None, verdict=None)
    task.update(status="disputed")
    task["proof"].update(phase="auditing")
    (worker,) = recorded.answers["workers_get"]["roles"]
    for is_overdue in (True, False):
        worker.update(overdue=is_overdue, lastSeen={"block": "0x7", "time": None})
        for path, words in (("task/0x00", ("move in dispute #0",)), ("dispute/0", ("7 days", "60 minutes"))):
            window.open(path)
            window.wait_for("in 47 hours", *words)
            assert ("last seen block 7" in window.text) == is_overdue
    assert window.errors(NO_SOCKET) == []


def test_a_task_that_settled_unaudited_on_runtime_7_says_so(recorded: RecordedNode, window: Browser) -> None:
    task = recorded.answers["tasks_get"]
    task.update(model=None)
    task["result"]["audited"] = False
    entries = recorded.answers["tasks_timeline"]["items"]
    ended, replaced = (entry for entry in entries if entry["kind"] == "verifier_drawn")
    ended.update(kind="search_ended", fields={"passed": "0", "wanted": "1"})
    replaced.update(kind="verifier_replaced", fields={**replaced["fields"], "reason": "declined", "penalty": "0"})
    window.open("task/0x00")
    window.wait_for("settled without its whole audit", "No more verifiers were found: 0 of 1", "replaced (declined).")
    assert "every segment is replayed" not in window.one("[key='section-Assurance'] .aside").text.lower()
    assert window.all("[key='section-Model']") == []
    assert window.errors(NO_SOCKET) == []
