"""What ``solvent node`` takes over from the earlier runs in its data directory."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.chain.consensus.slot_author import AUTHORED
from solvent.chain.storage.db import Database
from solvent.cli.node import main
from solvent.node import base
from solvent.node.network_service import NetworkNode
from solvent.rpc.transport.health import check_health
from solvent.runtime.codec import encode

pytestmark = pytest.mark.extended

Start = Callable[..., tuple[int | None, list[str]]]
FIRST_SLOT_OF_2100 = 4_102_444_800 // 2


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    """A function that opens a node with some options, and returns its state window and its health problems."""
    seen = []

    def inspect(node: NetworkNode, *_: object) -> None:
        seen.append((node.ledger.store.window, check_health(node)["problems"]))
        node._listener.close()
        node._database.close()

    def start(*options: str) -> tuple[int | None, list[str]]:
        arguments = ["--chain", "local", "--alice", "--base-path", str(tmp_path), "--rpc-port", "0", *options]
        done = CliRunner().invoke(main.command, arguments, catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return seen.pop()

    monkeypatch.setattr(base, "run_node", inspect)
    monkeypatch.setattr(main, "configure_logging", lambda *_: None)
    return start


def test_an_archive_stays_one_until_a_number_is_given(start: Start) -> None:
    runs = [(), ("--state-pruning", "archive"), (), ("--state-pruning", "4096"), ()]
    assert [start(*options)[0] for options in runs] == [4096, None, None, 4096, 4096]


def test_a_validator_that_has_signed_a_future_slot_is_unhealthy_until_then(start: Start, tmp_path: Path) -> None:
    _, before = start()
    with Database(tmp_path / "db") as database:
        database.write({AUTHORED: encode(FIRST_SLOT_OF_2100 - 1)})
    _, after = start()
    [problem] = set(after) - set(before)
    assert "authors nothing until 2100-01-01 00:00:00 UTC" in problem
    assert "block" not in problem, "clients would take the node for stalled"
