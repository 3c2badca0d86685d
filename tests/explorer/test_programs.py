"""The pages of a deep program."""

from __future__ import annotations

from pathlib import Path

from solvent.runtime.vm.program import MAX_EXACT_NODES
from tests.explorer.browser import PHONE, Browser
from tests.explorer.staged import StagedNode
from tests.rpc.deep_chain import LongProgramChain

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
