"""A warp-synced node answers like a full one, or says from which block it knows."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, nullcontext
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.client import query
from solvent.cli.worker.earnings import collect_earnings, print_earnings
from solvent.errors import RpcFailed
from solvent.rpc.errors import UNKNOWN_BLOCK
from solvent.rpc.index import seeding
from solvent.rpc.index.follower import Indexes
from solvent.rpc.methods.subscriptions import subscribe_blocks
from solvent.runtime.crypto import to_ss58
from tests.rpc.market_chains import DisputedTaskChain, HolderAndJackpotChain
from tests.rpc.view import ask
from tests.rpc.warped import WarpedView
from tests.scenarios.market import SUBMITTER
from tests.support.chain import account

pytestmark = pytest.mark.extended

Warp = Callable[..., WarpedView]


@pytest.fixture
def warp(tmp_path: Path) -> Iterator[Warp]:
    folders = (tmp_path / str(number) for number in count())
    with ExitStack() as stack:

        def open_view(full: Any, target: int | None = None, start: int = 0) -> WarpedView:
            """Return a node that has just warped from ``start`` to ``target``, by default the head."""
            while full.view.indexes.advance():
                pass
            target = target or full.chain.ledger.head_number
            view = WarpedView(full.chain, next(folders), range(start + 1, target + 1))
            stack.callback(view.indexes.close)
            view.sync_to(start)
            view.sync_to(target)
            return view

        yield open_view


def find_height(full: Any, event: str) -> int:
    """Return the block of the first such event."""
    while full.view.indexes.advance():
        pass
    return int(full.result("explorer_events", event, 100)["items"][-1]["block"], 16)


def read_present(node: Any) -> dict[str, Any]:
    """Return the answers that need the index, but describe only the state."""
    statistics = node.result("explorer_statistics")
    answers = {
        "counts": (statistics["tasks"], statistics["disputes"], statistics["time"]),
        "witnesses": node.result("jackpot_open"),
        "holds": node.result("explorer_account", to_ss58(account(SUBMITTER)))["holds"],
    }
    for filters in ((), ("settled",), ("auditing",), ("pooled",), (None, to_ss58(account(SUBMITTER)))):
        page = node.result("tasks_list", *filters)
        answers[str(filters)] = page["indexedFrom"], [task["task"] for task in page["items"]]
    for task in node.result("tasks_list")["items"]:
        task_id = task["task"]
        answers[task_id] = node.result("disputes_list", None, task_id), node.result("explorer_search", task_id[:12])[0]
    return answers


@pytest.mark.parametrize("event", ["tasks.Submitted", "disputes.MovePlayed", "tasks.Settled"])
def test_tasks_and_disputes_are_listed_wherever_the_warp_ended(
    disputed_chain: DisputedTaskChain, warp: Warp, event: str
) -> None:
    target = find_height(disputed_chain, event)
    view = warp(disputed_chain, target)
    view.sync_to(disputed_chain.chain.ledger.head_number)
    assert read_present(view) == read_present(disputed_chain)
    task = view.result("tasks_get", disputed_chain.task)
    assert (task["submitted"], task["fees"], task["indexedFrom"]) == (None, None, hex(target + 1))
    assert (
        view.result("tasks_progress", disputed_chain.task)[-1]
        == disputed_chain.result("tasks_progress", disputed_chain.task)[-1]
    )


def test_a_warp_updates_the_rows_of_an_existing_index(disputed_chain: DisputedTaskChain, warp: Warp) -> None:
    view = warp(disputed_chain, start=find_height(disputed_chain, "disputes.MovePlayed"))
    assert read_present(view) == read_present(disputed_chain)
    assert "only a part" in ask(view, "disputes_get", 0)["error"]["message"]


@pytest.mark.parametrize("event", ["tasks.Submitted", "disputes.MovePlayed"])
def test_an_index_that_an_earlier_release_began_after_a_warp_is_completed(
    disputed_chain: DisputedTaskChain, warp: Warp, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    target = find_height(disputed_chain, event)
    head = disputed_chain.chain.ledger.head_number
    with monkeypatch.context() as earlier:
        earlier.setattr(Indexes, "is_seeded", True)
        view = warp(disputed_chain, target)
        view.sync_to(head, unfinalized=3)
        assert view.result("tasks_list")["items"] == []
    view.sync_to(head, unfinalized=3)
    assert read_present(view) == read_present(disputed_chain)
    timeline = disputed_chain.result("tasks_timeline", disputed_chain.task, 100)["items"]
    later = [entry for entry in timeline if int(entry["block"], 16) > target]
    # Neither the blocks nor the state name the task of a placement that began before the warp, and has ended.
    unknown = {entry["fields"].get("placement") for entry in timeline if entry not in later} - {None}
    later = [entry for entry in later if entry["pallet"] != "blobs" or entry["fields"].get("placement") not in unknown]
    assert view.result("tasks_timeline", disputed_chain.task, len(later))["items"] == later
    curve = disputed_chain.result("tasks_progress", disputed_chain.task)
    assert view.result("tasks_progress", disputed_chain.task) == [
        point for point in curve if int(point["block"], 16) > target
    ]


def test_the_chain_may_grow_between_two_slices(
    disputed_chain: DisputedTaskChain, warp: Warp, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = find_height(disputed_chain, "disputes.DisputeOpened")
    head = disputed_chain.chain.ledger.head_number
    with monkeypatch.context() as postponed:
        postponed.setattr(Indexes, "is_seeded", True)
        view = warp(disputed_chain, target)
    monkeypatch.setattr(seeding, "SLICE_ENTRIES", 1)
    for height in range(target + 1, head):
        view.ledger.move_to(height)
        view.indexes.advance()  # the block
        view.indexes.advance()  # a slice
    view.sync_to(head)
    assert read_present(view) == read_present(disputed_chain)


def test_open_witnesses_and_placements_are_shown(holder_chain: HolderAndJackpotChain, warp: Warp) -> None:
    view = warp(holder_chain)
    assert view.result("jackpot_open")["items"]
    assert read_present(view) == read_present(holder_chain)
    task_id = "0x" + holder_chain.second.hex()
    placement = view.result("blobs_placement", task_id)
    history = {"opened": placement["opened"], "events": [], "indexedFrom": hex(view.ledger.head_number + 1)}
    assert placement == holder_chain.result("blobs_placement", task_id) | history
    assert task_id in [listed["placement"] for listed in view.result("blobs_placements")["items"]]
    assert ask(view, "blobs_placement", "0x" + holder_chain.first.hex())["error"]["code"] == UNKNOWN_BLOCK


def test_an_open_demand_is_followed_to_its_end(holder_chain: HolderAndJackpotChain, warp: Warp) -> None:
    view = warp(holder_chain, find_height(holder_chain, "disputes.StateDemanded"))
    assert {demand["status"] for demand in view.result("disputes_demands")["items"]} == {"asked"}
    view.sync_to(holder_chain.chain.ledger.head_number)
    assert "withheld" in {demand["status"] for demand in view.result("disputes_demands")["items"]}


def test_a_downloaded_block_is_shown_without_results(disputed_chain: DisputedTaskChain, warp: Warp) -> None:
    view = warp(disputed_chain, 20)
    news = subscribe_blocks(view)
    assert news.poll(view) == []
    assert view.result("governance_income") == []
    view.sync_to(21)
    assert [(block["number"], block["skipped"]) for block in news.poll(view)] == [(hex(21), 1)]
    full = disputed_chain.result("explorer_block", 3)
    block = view.result("explorer_block", 3)
    assert (full["unexecuted"], block["unexecuted"]["indexedFrom"]) == (None, hex(21))
    assert (block["time"], block["header"]) == (full["time"], full["header"])
    assert [call["arguments"] for call in block["unexecuted"]["body"]] == [call["arguments"] for call in full["body"]]
    assert view.result("explorer_search", block["hash"]) == disputed_chain.result("explorer_search", block["hash"])
    assert len(view.result("explorer_storedBlocks")["items"]) == 22
    executed = view.result("explorer_blocks")
    assert (len(executed["items"]), executed["indexedFrom"]) == (1, hex(21))


def test_totals_and_histories_name_their_first_block(disputed_chain: DisputedTaskChain, warp: Warp) -> None:
    view = warp(disputed_chain)
    first = hex(view.ledger.head_number + 1)
    solver = to_ss58(account("//Solver1"))
    for method in ("workers_standing", "workers_earnings", "explorer_accountHistory", "blobs_receipts"):
        assert view.result(method, solver)["indexedFrom"] == first
        assert disputed_chain.result(method, solver)["indexedFrom"] == "0x0"
    assert {worker["indexedFrom"] for worker in view.result("workers_list")["items"]} == {first}
    assert view.result("explorer_search", solver[:10])[0]["id"] == solver
    known = ask(view, "disputes_get", 0)["error"]["data"]
    assert known["verdict"] == disputed_chain.result("disputes_get", 0)["verdict"]


def test_commands_say_what_the_node_lacks(
    disputed_chain: DisputedTaskChain, warp: Warp, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    view = warp(disputed_chain)

    def call(method: str, *params: Any) -> Any:
        response = ask(view, method, *params)
        if "error" in response:
            raise RpcFailed(**response["error"])
        return response["result"]

    client: Any = SimpleNamespace(call=call)
    monkeypatch.setattr(query, "connect", lambda _: nullcontext(client))
    label = f"block {view.ledger.head_number + 1}"
    exit_codes = {
        "block 3": 0,
        "history //Solver1": 0,
        "stats": 0,
        f"timeline {disputed_chain.task}": 0,
        "events 3": 1,
        "dispute 0": 1,
    }
    for arguments, exit_code in exit_codes.items():
        result = CliRunner().invoke(query.command, arguments)
        assert result.exit_code == exit_code, arguments
        assert label in result.stderr + str(result.exception), arguments
    print_earnings(collect_earnings(client, account("//Solver1")))
    assert f"anything since {label}." in capsys.readouterr().out
