"""Client commands warn once, on stderr, if their node is behind."""

from __future__ import annotations

import json
from typing import Any

import httpx
import pytest
from click.testing import CliRunner

from solvent.cli.root import solvent
from solvent.connection.endpoint import Endpoint

HEALTHY = {"peers": 3, "isSyncing": False, "shouldHavePeers": True}
AT_HEAD = {"currentBlock": 32, "highestBlock": 32}
DAY_OLD = ["the best block is 86400 seconds old"]


@pytest.mark.parametrize(
    ("health", "sync", "problems", "warning"),
    [
        pytest.param({}, {"staleSeconds": None}, [], "", id="current"),
        pytest.param({"peers": 0}, {}, ["the node has no peers"], "", id="only validator"),
        pytest.param({"shouldHavePeers": False}, {}, DAY_OLD, "", id="development"),
        pytest.param({}, {"staleSeconds": 600}, [], "10 minutes old.", id="halted"),
        pytest.param({"isSyncing": True}, {"highestBlock": 5000}, [], "block 32 of 5,000", id="syncing"),
        pytest.param({"peers": 0}, {}, DAY_OLD, "24 hours old, and has no peers", id="earlier release"),
        pytest.param({"peers": 0}, {"currentBlock": 0}, [], "no blocks yet", id="empty"),
    ],
)
def test_a_command_warns_once_if_its_node_is_behind(
    monkeypatch: pytest.MonkeyPatch, health: dict[str, Any], sync: dict[str, Any], problems: list[str], warning: str
) -> None:
    results = {
        "system_health": HEALTHY | health,
        "system_syncState": AT_HEAD | sync,
        "chain_getBlockHash": "0x" + "11" * 32,
        "chain_getBlockEvents": {"events": []},
    }

    def answer(request: httpx.Request) -> httpx.Response:
        if request.url.path == "/health":
            return httpx.Response(503 if problems else 200, json={"best": 32, "finalized": 32, "problems": problems})
        call = json.loads(request.content)
        return httpx.Response(200, json={"id": call["id"], "result": results[call["method"]]})

    monkeypatch.setattr(Endpoint, "_build_transport", lambda _: httpx.MockTransport(answer))
    result = CliRunner().invoke(solvent, ["query", "events", "--json"])
    assert json.loads(result.stdout) == {"events": []}
    assert len(result.stderr.splitlines()) == bool(warning)
    assert warning in result.stderr
