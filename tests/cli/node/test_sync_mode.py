"""Which commands warp sync, and which take their checkpoint from the join URL."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.node import main
from solvent.node.network_service import NetworkNode
from solvent.node.networks import local_genesis

JOIN = "--join http://127.0.0.1:1"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "variable", "warps"),
    [
        (JOIN, "", True),
        (JOIN, "full", False),
        (f"{JOIN} --sync full", "", False),
        (f"{JOIN} --state-pruning archive", "", False),
        (f"{JOIN} --alice", "", False),
        (f"{JOIN} --alice", "warp", True),
        ("--chain local", "", False),
    ],
)
def test_only_a_joining_full_node_warps_by_default(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: str, variable: str, warps: bool
) -> None:
    started = []

    def run_node(node: NetworkNode, *_: object) -> None:
        started.append((node.chain.is_warping, node.chain.awaits_checkpoint))
        node._listener.close()
        node._database.close()

    monkeypatch.setattr(main, "load_invited", lambda *_: local_genesis())
    monkeypatch.setattr(main, "configure_logging", lambda *_: None)
    monkeypatch.setattr("solvent.node.base.run_node", run_node)
    arguments = [*options.split(), "--base-path", str(tmp_path), "--rpc-port", "0", "--no-index"]
    result = CliRunner().invoke(main.command, arguments, env={"SOLVENT_SYNC": variable})
    assert started == [(warps, JOIN in options)], result.output
