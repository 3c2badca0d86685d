"""An account's history: its filter and its CSV file, on a chain where it is longer than two pages."""

from __future__ import annotations

import csv
import json
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import TOKEN
from tests.explorer.browser import NO_SOCKET, Browser
from tests.explorer.recorded import RecordedNode, Refused
from tests.explorer.staged import StagedNode
from tests.rpc.market_chains import HolderAndJackpotChain, LedgerChain
from tests.rpc.view import View
from tests.scenarios.market import BALANCES, SUBMITTER
from tests.support.chain import account

OWNER = to_ss58(account("//Owner"))
RECEIVED = 999_997_483_215_021
SENT = 1_000_000_001
REMARKS = 130
DAY_MILLISECONDS = 86_400_000
FORMULAS = ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "\r=1", "  =1", "\uff1d1", '=HYPERLINK("a","b")']
AWKWARD_TEXT = 'a,b "c"\r\nd;=1+1 \u202e\x1b[2J \U0001f600'


@pytest.fixture(scope="module")
def long_history(one_browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[View]:
    """Two transfers and a failed one on 1 January 1970, and a day later many remarks."""
    chain = LedgerChain(rules=system.FIRST_RULES)
    assert chain.submit("//Alice", balances.Transfer(account("//Owner"), RECEIVED)).ok
    assert chain.submit("//Owner", balances.Transfer(account("//Bob"), SENT)).ok
    assert not chain.submit("//Owner", balances.Transfer(account("//Charlie"), RECEIVED)).ok
    chain.began += DAY_MILLISECONDS
    for _ in range(REMARKS):
        chain.submit("//Owner", system.Remark(b""))
    view = View(chain, tmp_path_factory.mktemp("history"))
    while view.indexes.advance():
        pass
    yield view
    view.indexes.close()


@pytest.fixture
def owner(long_history: View, window: Browser) -> Iterator[View]:
    """The long history, with the browser on its account's page."""
    with StagedNode(long_history) as node:
        window.base = node.url
        window.open(f"account/{OWNER}")
        yield long_history


def choose(window: Browser, kind: str) -> None:
    next(button for button in window.all(".filters button") if button.text == kind).click()


def enter(window: Browser, name: str, value: str) -> None:
    window.script(
        "arguments[0].value = arguments[1]; arguments[0].dispatchEvent(new Event('input'))",
        window.one(f".history-filter [name={name}]"),
        value,
    )


def wait_for_blocks(window: Browser, numbers: list[int]) -> None:
    links = "[...document.querySelectorAll('.history-head a[href^=\"#/block/\"]')]"
    window.wait(lambda: window.script(f"return {links}.map((link) => Number(link.text))") == numbers, str(numbers))


def save(window: Browser, folder: Path) -> list[dict[str, str]]:
    folder.mkdir(exist_ok=True)
    with window.download("#save-csv", folder).open(encoding="utf-8", newline="") as file:
        return list(csv.DictReader(file, strict=True))


def balance_change(rows: list[dict[str, str]]) -> Decimal:
    return sum((Decimal(row["balance_change"] or 0) for row in rows), Decimal(0)) * TOKEN


def test_the_filter_finds_entries_beyond_the_first_pages(owner: View, window: Browser) -> None:
    newest = owner.ledger.head_number
    wait_for_blocks(window, list(range(newest, newest - 20, -1)))
    choose(window, "transfers")
    wait_for_blocks(window, [3, 2, 1])
    assert not window.all(".more")
    choose(window, "failed")
    wait_for_blocks(window, [3])
    choose(window, "governance")
    window.wait_for("No entry matches this filter")
    choose(window, "all")
    window.one(".more button").click()
    wait_for_blocks(window, list(range(newest, newest - 40, -1)))
    window.one(".history-filter [name=text]").send_keys("//bob")
    wait_for_blocks(window, [2])
    for shown, block in (("received", 1), ("1.000000001", 2), ("999,997.48 from", 1)):
        enter(window, "text", shown)
        wait_for_blocks(window, [block])
    enter(window, "text", "")
    enter(window, "to", "1970-01-01")
    wait_for_blocks(window, [3, 2, 1])
    enter(window, "from", "1970-01-02")
    window.wait_for("No entry matches this filter")
    assert window.errors(NO_SOCKET) == []


def test_another_accounts_history_starts_with_an_empty_filter(owner: View, window: Browser) -> None:
    window.one(".history-filter [name=text]").send_keys("remark")
    window.script("location.hash = arguments[0]", f"#/account/{to_ss58(account('//Bob'))}")
    wait_for_blocks(window, [2])
    assert window.one(".history-filter [name=text]").get_property("value") == ""


def test_the_csv_file_has_the_whole_history_with_exact_amounts(owner: View, window: Browser, tmp_path: Path) -> None:
    rows = save(window, tmp_path / "all")
    assert len({row["extrinsic"] for row in rows}) == REMARKS + 3
    assert balance_change(rows) == balances.free(owner.ledger.state(), account("//Owner"))
    first = rows[0]
    assert (first["time"], first["block"], first["call"]) == ("1970-01-01T00:16:41.000Z", "1", "balances.transfer")
    assert (first["to"], first["amount"]) == (OWNER, "999997.483215021")
    window.wait_for(f"Saved {REMARKS + 3} entries, back to block 1.")

    choose(window, "transfers")
    rows = save(window, tmp_path / "transfers")
    transfers = [row["balance_change"] for row in rows if row["event"] == "balances.Transferred"]
    assert transfers == ["999997.483215021", "-1.000000001"]
    assert {row["block"]: row["result"] for row in rows} == {"1": "ok", "2": "ok", "3": "failed"}
    assert window.errors(NO_SOCKET) == []


@pytest.mark.parametrize("suri", [SUBMITTER, "//Mallory", "//Whistle"])
def test_the_changes_add_up_through_escrows_slashes_and_jackpots(
    holder_chain: HolderAndJackpotChain, window: Browser, tmp_path: Path, suri: str
) -> None:
    window.open(f"account/{to_ss58(account(suri))}")
    now = balances.account(holder_chain.chain.state, account(suri))
    assert balance_change(save(window, tmp_path)) == now.free + now.held - BALANCES[suri]


def test_the_filter_finds_a_tasks_entries_by_its_name(recorded: RecordedNode, window: Browser) -> None:
    history = recorded.answers["explorer_accountHistory"]
    history["next"] = None
    history["items"][1]["taskNames"] = ["My Tiny run"]
    window.open(f"account/{OWNER}")
    enter(window, "text", "tiny")
    wait_for_blocks(window, [int(history["items"][1]["block"], 16)])


def test_text_in_a_csv_file_stays_text(recorded: RecordedNode, window: Browser, tmp_path: Path) -> None:
    item = recorded.answers["explorer_accountHistory"]["items"][0]
    fields = {"name": AWKWARD_TEXT}
    item["events"] = [{**item["events"][0], "pallet": text, "name": "Named", "fields": fields} for text in FORMULAS]
    recorded.answers["explorer_accountHistory"].update(items=[item], next=None)
    window.open("account/5")
    rows = save(window, tmp_path)
    assert [row["event"] for row in rows] == [f"'{text}.Named" for text in FORMULAS]
    for row in rows:
        assert json.loads(row["fields"]) == fields
        assert row["fields"].isprintable()
        assert ";" not in row["fields"]


def test_nothing_is_saved_if_a_page_of_the_history_fails(recorded: RecordedNode, window: Browser) -> None:
    first_page = {**recorded.answers["explorer_accountHistory"], "next": "00"}

    def history(params: Any) -> Any:
        if params["cursor"]:
            raise Refused(-32603, "Internal error")
        return first_page

    recorded.answers["explorer_accountHistory"] = history
    window.open("account/5")
    window.wait_for("The search stopped after 3 entries: Internal error")
    window.one("#save-csv").click()
    window.wait_for("Nothing was saved")


def test_a_payment_has_a_direction_a_counterparty_and_its_task(
    holder_chain: HolderAndJackpotChain, window: Browser
) -> None:
    task = holder_chain.result("tasks_get", "0x" + holder_chain.first.hex())
    (pay,) = (payment for payment in task["payments"] if payment["role"] == "solver")
    window.open(f"account/{pay['account']}")
    enter(window, "text", "tasks.settled")
    head = window.wait(lambda: next((head for head in window.all(".history-head") if "received" in head.text), None))
    assert f"payment for task {task['task'][:10]}" in head.text
    assert "from //Submitter" in " ".join(head.text.split())
    assert window.one(".history-head .good-text data").get_attribute("value") == pay["amount"]
    assert "runtime hook" not in window.text
