"""The thread count of the workers of ``solvent dev``."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.node import dev
from solvent.node.config import development_genesis
from solvent.runtime.genesis import build_genesis


@pytest.mark.parametrize(("given", "threads"), [(["--threads", "3"], "3"), ([], "5")])
def test_workers_get_the_given_threads_or_the_usable_cores(
    given: list[str], threads: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[tuple[Any, ...]] = []
    monkeypatch.setattr(dev, "count_cores", lambda: 5)
    ledger = SimpleNamespace(state=lambda: build_genesis(development_genesis()))
    node = SimpleNamespace(rpc_port=1, ledger=ledger, seal_first_block=lambda: None)
    monkeypatch.setattr(dev, "Node", lambda *_: node)
    monkeypatch.setattr(dev, "run_node", lambda node, start, stop: start())
    for quiet in ("print_welcome", "configure_logging"):
        monkeypatch.setattr(dev, quiet, lambda *_: None)
    monkeypatch.setattr(dev.ChildProcesses, "start", lambda _, *arguments: started.append(arguments))
    assert CliRunner().invoke(dev.command, ["--tmp", "--workers", *given], catch_exceptions=False).exit_code == 0
    assert [one[one.index("--threads") + 1] for one in started] == [threads] * 3


def test_threads_without_workers_are_refused() -> None:
    result = CliRunner().invoke(dev.command, ["--tmp", "--threads", "2"])
    assert result.exit_code == 2
    assert "add --workers" in result.output
