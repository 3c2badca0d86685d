"""Amounts on the pages: exact balances, the command line's rounding, and payouts whose parts add up."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from solvent.amounts import Rounding, show_amount
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import build_order
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.treasury import POT
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import newest_version
from tests.explorer.browser import NO_SOCKET, Browser
from tests.explorer.conftest import Chain
from tests.explorer.recorded import RecordedNode
from tests.explorer.staged import StagedNode
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import SUBMITTER, Market
from tests.scenarios.tiny import tiny_task, tolerant_task
from tests.support.chain import secret_key_of


def plain(text: str) -> str:
    """Return an amount without its unit and separators, whether a page or the command line wrote it."""
    return text.replace("SOLV", "").replace("\u202f", "").replace(",", "").replace("−", "-").strip()


def units_of(text: str) -> int:
    whole, _, decimals = plain(text).partition(".")
    return int(whole + decimals.ljust(9, "0"))


def amounts_in(window: Browser, selector: str, words: str = "") -> list[int]:
    """Return the amounts that a reader sees in the first element with these words."""
    element = next(element for element in window.all(selector) if words in element.text)
    texts = window.script("return [...arguments[0].querySelectorAll('data')].map((data) => data.innerText)", element)
    return [units_of(text) for text in texts if text]  # those in a closed section have none


@pytest.mark.parametrize("rounding", ["nearest", "up", "down"])
def test_amounts_are_rounded_as_on_the_command_line(
    recorded: RecordedNode, window: Browser, rounding: Rounding
) -> None:
    generator = random.Random(0)
    amounts = [0, 2**63 - 1, 999_997_480_000_000, *(generator.getrandbits(bits % 63 + 1) for bits in range(630))]
    amounts += [10**digits - 10**less + offset for digits in range(19) for less in range(digits) for offset in (0, 1)]
    amounts += [-units for units in amounts]
    window.open()
    shown = window.script(
        "return import('./lib/format.js')"
        ".then((f) => arguments[0].map((units) => f.roundedTokens(units, arguments[1])))",
        [str(units) for units in amounts],
        rounding,
    )
    assert [plain(text) for text in shown] == [plain(show_amount(units, rounding)) for units in amounts]
    for units, text in zip(amounts, shown, strict=True):
        assert abs(units_of(text)) // TOKEN == abs(units) // TOKEN
        assert (units_of(text) == 0) == (units == 0)


def test_an_error_says_which_amounts_the_runtime_has_rounded(recorded: RecordedNode, window: Browser) -> None:
    window.open()
    error = {"code": "SpecError", "message": "the value is 12,350 SOLV; state at most 9,999 SOLV"}
    text = window.script("return import('./lib/format.js').then((f) => f.errorText(arguments[0]))", error)
    assert text == "the value is about 12,350 SOLV; state at most 9,999 SOLV"


def test_balances_are_exact(recorded: RecordedNode, window: Browser) -> None:
    free = 999_997_483_215_021
    held = 2_500_000_001
    recorded.answers["explorer_account"].update(free=str(free), held=str(held))
    recorded.answers["explorer_statistics"].update(issuance=str(free + held), treasury=str(free))
    window.open("account/5")
    assert amounts_in(window, ".figures") == [free, held, free + held]
    window.open()
    assert amounts_in(window, "[key='section-Chain totals']") == [free + held, free]


def assert_cost_adds_up(window: Browser, task: Any) -> list[int]:
    """Return the parts of the cost that the page lists."""
    parts = amounts_in(window, "[key='section-Cost']")
    total = int(window.one(".figures [key='Cost'] data").get_attribute("value") or 0)
    assert sum(parts) == total == int(task["cost"]) + int(task["fees"])
    return parts


def test_what_a_slashed_stake_paid_is_not_counted_as_paid_by_the_escrow(
    recorded: RecordedNode, window: Browser
) -> None:
    task = recorded.answers["tasks_get"]
    from_stake = {"challenger": 500, "jackpot": 70, "refund": 300}
    from_escrow = {"solver": 100, "verifier": 50, "treasury": 3, "jackpot": 40, "refund": 7}
    task["payments"] = [
        {"account": task["submitter"], "role": role, "amount": str(units)}
        for role, units in (*from_stake.items(), *from_escrow.items())
    ]
    task["estimate"]["escrow"] = "200"
    task["slashes"][0]["amount"] = "1000"
    task.update(cost="-107", fees="9")
    window.open("task/0x00")
    assert assert_cost_adds_up(window, task) == [100, 50, 3, 40, 9, -300]
    assert amounts_in(window, "[key='section-Slashes']") == [-1000, 500, 70, 130]


def test_a_cost_whose_fees_are_unknown_is_not_called_a_total(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["tasks_get"]["fees"] = None
    recorded.answers["tasks_list"]["items"][0]["fees"] = None
    window.open("task/0x00")
    window.wait_for("without fees", "index lacks them")
    assert "in total" not in window.text
    window.open("tasks")
    window.wait_for("+ fees")


def test_each_payout_appears_once_and_the_parts_add_up(chain: Chain, window: Browser) -> None:
    task = chain.result("tasks_get", chain.result("disputes_get", 0)["task"])
    window.open(f"task/{task['task']}")
    repaid = sum(units for units in assert_cost_adds_up(window, task) if units < 0)
    slashed, *shares = amounts_in(window, "[key='section-Slashes']")
    assert -slashed == sum(shares) - repaid == int(task["slashes"][0]["amount"])
    elsewhere = amounts_in(window, "[key='section-Timeline']") + amounts_in(window, ".figures")
    payouts = {int(payment["amount"]) for payment in task["payments"] if payment["role"] in ("solver", "treasury")}
    assert payouts
    assert payouts.isdisjoint(elsewhere)


@pytest.mark.thorough
def test_payouts_include_a_calibration_a_longer_window_and_a_listing_fee(window: Browser, tmp_path: Path) -> None:
    """The events that end these tasks have none of the three."""
    chain = LedgerChain(rules=newest_version())
    market: Any = Market(tmp_path, chain=chain)
    cancelled = market.submit(tiny_task(1))
    chain.submit(SUBMITTER, tasks.Cancel(cancelled))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    options = tasks.Options(challenge_blocks=40)
    tolerant = tolerant_task("bf16", 100_000_000)
    order = build_order(Rules.of(system.RULES_VERSION), chain.state, SUBMITTER, tolerant, {}, options=options)
    for blob in order.blobs:
        chain.put_blob(blob, secret_key_of(SUBMITTER))
    for call in order.calls:
        assert chain.submit(SUBMITTER, call).ok
    market.run_until(order.task, "settled")
    view = View(chain, tmp_path)
    while view.indexes.advance():
        pass
    settled, ended = (ask(view, "tasks_get", f"0x{task.hex()}")["result"] for task in (order.task, cancelled))
    (event,) = ask(view, "explorer_events", "tasks.Settled")["result"]["items"]
    moved = ask(view, "explorer_events", "balances.HeldMoved", 100)["result"]["items"]
    reason = "0x" + tasks.escrow_reason(order.task).hex()
    payouts = [move["fields"] for move in moved if move["fields"]["reason"] == reason]
    (to_solver,) = (int(payout["amount"]) for payout in payouts if payout["to"] == settled["solver"])

    with StagedNode(view) as node:
        window.base = node.url
        window.open(f"task/{settled['task']}")
        parts = assert_cost_adds_up(window, settled)
        assert to_solver in parts
        assert to_solver > int(event["fields"]["solver_paid"])
        assert int(settled["cost"]) == sum(int(payout["amount"]) for payout in payouts)
        to_pot = sum(int(payout["amount"]) for payout in payouts if payout["to"] == to_ss58(POT))
        assert parts[-2] == to_pot > 0
        window.open(f"task/{ended['task']}")
        assert assert_cost_adds_up(window, ended) == [int(ended["cost"]), int(ended["fees"])]
        assert window.errors(NO_SOCKET, "/blobs/") == []  # this node serves no loss curves
    view.indexes.close()
