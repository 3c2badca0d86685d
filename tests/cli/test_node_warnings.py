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
AT_HEAD = {"currentBlock": 32, "highestBlock": 32, "staleSeconds": None}


@pytest.mark.parametrize(
    ("health", "sync", "warning"),
    [
        pytest.param({}, {}, "", id="current"),
        pytest.param({"peers": 0}, {}, "", id="only validator"),
        pytest.param({"shouldHavePeers": False}, {"staleSeconds": 86_400}, "", id="development"),
        pytest.param({}, {"staleSeconds": 600}, "10 minutes old.", id="halted"),
        pytest.param({"isSyncing": True}, {"highestBlock": 5000}, "block 32 of 5,000", id="syncing"),
        pytest.param({"peers": 0}, {"staleSeconds": 86_400}, "24 hours old, and has no peers", id="alone"),
        pytest.param({"peers": 0}, {"currentBlock": 0}, "no blocks yet", id="empty"),
    ],
)
def test_a_command_warns_once_if_its_node_is_behind(
    monkeypatch: pytest.MonkeyPatch, health: dict[str, Any], sync: dict[str, Any], warning: str
) -> None:
    results = {
        "system_health": HEALTHY | health,
        "system_syncState": AT_HEAD | sync,
        "chain_getBlockHash": "0x" + "11" * 32,
        "chain_getBlockEvents": {"events": []},
    }

    def answer(request: httpx.Request) -> httpx.Response:
        call = json.loads(request.content)
        return httpx.Response(200, json={"id": call["id"], "result": results[call["method"]]})

    monkeypatch.setattr(Endpoint, "_build_transport", lambda _: httpx.MockTransport(answer))
    result = CliRunner().invoke(solvent, ["query", "events", "--json"])
    assert json.loads(result.stdout) == {"events": []}
    assert len(result.stderr.splitlines()) == bool(warning)
    assert warning in result.stderr
