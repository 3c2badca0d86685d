"""The explorer of a node that is behind, or that has warp-synced."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

from tests.explorer.browser import NO_SOCKET, Browser
from tests.explorer.recorded import RecordedNode
from tests.explorer.staged import StagedNode
from tests.rpc.market_chains import DisputedTaskChain
from tests.rpc.warped import WarpedView


def test_a_syncing_node_says_so_until_it_has_caught_up(recorded: RecordedNode, window: Browser) -> None:
    statistics: Any = recorded.answers["explorer_statistics"]
    statistics["isSyncing"] = True
    statistics["sync"].update(stage="blocks", highestBlock=900, remainingSeconds=180)
    recorded.answers["tasks_list"]["items"] = []
    window.open("tasks")
    window.wait_for("Unknown until this node has caught up")
    assert "syncing to block 900, about 3" in window.one("#banner").text
    assert window.one(".connection-word").text == "syncing"
    statistics["isSyncing"] = False
    window.wait_for("No task has been submitted yet")
    assert not window.one("#banner").is_displayed()


def test_after_a_warp_pages_show_the_state_and_name_their_first_block(window: Browser, tmp_path: Path) -> None:
    full = DisputedTaskChain(tmp_path)
    while full.view.indexes.advance():
        pass
    downloaded = full.result("explorer_extrinsics")["items"][0]
    full.view.indexes.close()
    head = full.chain.ledger.head_number
    view = WarpedView(full.chain, tmp_path / "warped", range(1, head + 1))
    before = f"before block {head + 1}"
    since = f"since block {head + 1}"
    pages = {
        "": ("settled", before, since),
        f"task/{full.task}": ("settled", f"events {before}"),
        "dispute/0": ("cannot show the bisection", f"from block {head + 1}"),
        "block/3": ("not executed", before),
        "workers": (since,),
        "events": (f"None {since}",),
        f"extrinsic/{downloaded['hash']}": (downloaded["signer"], "does not know whether the call succeeded"),
        "extrinsic/0x" + "77" * 32: ("Not available on this node", f"block {head + 1} or later"),
    }
    with closing(view.indexes), StagedNode(view, full.chain.blobs) as node:
        view.sync_to(head)
        window.base = node.url
        for path, expected in pages.items():
            window.open(path)
            window.wait_for(*expected)
        assert window.errors(NO_SOCKET) == []
