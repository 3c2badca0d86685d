"""What a machine remembers of networks, and which genesis a client holds its node to."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from solvent.client import Client
from solvent.known_networks import KnownNetwork, forget_network, recall_networks, remember_network
from solvent.runtime.pallets import system

URL = "http://127.0.0.1:9944"


def test_workers_and_nodes_need_no_home(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    monkeypatch.setattr(Path, "home", Mock(side_effect=RuntimeError("Could not determine home directory.")))
    remember_network(URL, KnownNetwork(bytes(32)))
    assert "set SOLVENT_GENESIS" in caplog.text
    assert recall_networks([URL]) == {}
    forget_network(URL)


def test_a_late_answer_does_not_change_a_clients_genesis(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node could hold one thread's request back, and name a development chain once its genesis was accepted."""
    version = {"specVersion": system.SPEC_VERSION}

    def answer_late(_: object) -> list[Any]:
        monkeypatch.setattr(client, "batch", lambda _: ["0x" + "11" * 32, version])
        client.genesis_hash()  # as another thread would
        return ["0x" + "22" * 32, version]

    with Client(URL) as client:
        monkeypatch.setattr(client, "batch", answer_late)
        assert client.genesis_hash() == b"\x11" * 32
