"""The pages of a deep program, and of a task of several programs."""

from __future__ import annotations

from pathlib import Path

from solvent.runtime.vm.program import MAX_EXACT_NODES
from tests.explorer.browser import PHONE, Browser
from tests.explorer.staged import StagedNode
from tests.rpc.deep_chain import LongProgramChain
from tests.rpc.plan_chain import PlanChain
from tests.scenarios.tiny_plan import CHEAP_STEP

NODE_ROWS = "main > section:nth-of-type(1) tbody tr"


def turn(window: Browser, label: str) -> None:
    next(button for button in window.all(".pager button") if button.text == label).click()


def test_a_reader_pages_through_the_longest_program(window: Browser, tmp_path: Path) -> None:
    chain = LongProgramChain(tmp_path, MAX_EXACT_NODES)
    with StagedNode(chain.view) as node:
        window.base = node.url
        window.open(f"task/{chain.task}")
        window.wait_for("65\u202f536", "full graph")
        assert "without runtime version 4" not in window.text
        window.open(f"program/{chain.root}")
        window.wait_for("1 to 200 of 65\u202f536", "matmul")
        assert len(window.all(NODE_ROWS)) == 200
        turn(window, "Last")
        window.wait_for("65\u202f401 to 65\u202f536 of 65\u202f536", "65\u202f535", "Next state", "loss")
        assert len(window.all(NODE_ROWS)) == 136
        turn(window, "Previous")
        window.wait_for("65\u202f201 to 65\u202f400 of 65\u202f536")
        window.resize(PHONE)
        window.wait(lambda: window.overflow() <= 0)


def test_a_task_lists_its_programs_and_a_dispute_links_that_of_its_step(window: Browser, tmp_path: Path) -> None:
    chain = PlanChain(tmp_path)
    assert "result" in chain.ask("disputes_get", 0)
    steps = chain.plan.steps

    def list_linked() -> list[bytes]:
        return [bytes.fromhex(link.get_attribute("href")[-64:]) for link in window.all("main a[href*='program/']")]

    with StagedNode(chain.view) as node:
        window.base = node.url
        window.open(f"task/{chain.task}")
        window.wait_for("one for each shape of batch", "1 0 0 2 0 1 0 0 2 0 1 0")
        assert list_linked() == [chain.plan.init_program.root, *(program.root for program in steps.programs)]
        window.resize(PHONE)
        window.wait(lambda: window.overflow() <= 0)
        window.open("dispute/0")
        window.wait(lambda: list_linked() == [steps.at(CHEAP_STEP).root])
