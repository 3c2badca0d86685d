"""A genesis file is refused in one line, or a node runs on it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import trio
from click.testing import CliRunner

from solvent.cli.chain import build_spec
from solvent.node.config import NodeConfig, development_genesis, has_one_author
from solvent.node.genesis_check import validate_startable
from solvent.node.network_service import NetworkNode
from solvent.node.networks import CHAINS, NetworkConfig, local_genesis
from solvent.node.service import Node
from solvent.node.session_keys import SessionKeys
from solvent.rpc.transport.health import check_health
from solvent.runtime.genesis import GenesisError, expand_parameters, raw_genesis
from solvent.runtime.parameters import TESTNET
from solvent.runtime.releases.versions import newest_sealed
from tests.support.node import solvent
from tests.support.validators import network_genesis, session_signer


def change(genesis: dict[str, Any], group: str, **values: int) -> dict[str, Any]:
    return genesis | {"parameters": genesis["parameters"] | {group: genesis["parameters"].get(group, {}) | values}}


NO_SLOTS = change(local_genesis(), "block", slot_milliseconds=0)
REFUSED = {
    "slot_milliseconds: must be at least 1": NO_SLOTS,
    "must be at least 1, not 0": raw_genesis(change(development_genesis(), "block", slot_milliseconds=0)),
    "block.slot_milliseconds = 4611686018427387904": change(local_genesis(), "block", slot_milliseconds=2**62),
    "must be at most slot_milliseconds (2000)": change(local_genesis(), "block", minimum_period_milliseconds=2001),
    "block.length_limit = 10": change(local_genesis(), "block", length_limit=10),
    "not 5 / 4": change(local_genesis(), "consensus", primary_numerator=5),
    "not 0 / 0": change(local_genesis(), "consensus", primary_numerator=0, primary_denominator=0),
    "needs runtime version 99": local_genesis() | {"upgrades": {"99": 1}},
    "exactly one author, //Alice": development_genesis() | {"authorities": list(development_genesis()["balances"])},
}


@pytest.mark.parametrize("words", REFUSED)
def test_build_spec_refuses_what_would_stop_a_node(words: str, tmp_path: Path) -> None:
    (tmp_path / "genesis.json").write_text(json.dumps(REFUSED[words]))
    result = CliRunner().invoke(build_spec.command, ["--chain", str(tmp_path / "genesis.json")], catch_exceptions=False)
    assert result.exit_code == 1
    (line,) = result.output.splitlines()
    assert words in line


@pytest.mark.extended
@pytest.mark.parametrize(
    "text", ["[" * 100_000, json.dumps(local_genesis() | {"upgrades": {"9" * 5000: 1}})], ids=["nesting", "digits"]
)
def test_a_file_beyond_the_limits_of_python_is_refused_in_one_line(text: str, tmp_path: Path) -> None:
    (tmp_path / "genesis.json").write_text(text)
    result = CliRunner().invoke(build_spec.command, ["--chain", str(tmp_path / "genesis.json")])
    assert result.exit_code == 1
    assert "is not a genesis file" in result.output


def test_files_that_work_are_accepted() -> None:
    for genesis in (build() for build in CHAINS.values()):
        if genesis["authorities"]:
            validate_startable(genesis)
    validate_startable(local_genesis() | {"upgrades": {"99": 2}})
    validate_startable(change(local_genesis(), "block", minimum_period_milliseconds=2000))
    validate_startable(change(local_genesis(), "consensus", primary_numerator=0))
    validate_startable(change(development_genesis(), "consensus", primary_denominator=0))


@pytest.mark.extended
def test_a_node_refuses_such_a_file_in_one_line(tmp_path: Path) -> None:
    (tmp_path / "genesis.json").write_text(json.dumps(NO_SLOTS))
    result = solvent("node", "--chain", str(tmp_path / "genesis.json"), "--tmp")
    assert result.returncode == 1
    assert result.stderr == "Error: parameters.block.slot_milliseconds: must be at least 1, not 0\n"


async def run_briefly(folder: Path, genesis: dict[str, Any]) -> None:
    """Run a chain's only validator until it has some blocks, which with long slots it never does."""
    config = NodeConfig(folder, genesis, rpc_port=0, seal_seconds=0.02, pace_seconds=0.0)
    node: Node | NetworkNode
    if has_one_author(genesis):
        node = Node(config)
    else:
        keys = SessionKeys([session_signer("Alice")])
        node = NetworkNode(NetworkConfig(config, keys, listen="/ip4/127.0.0.1/tcp/0", quiet_slots=0))
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        with trio.move_on_after(3):
            while node.ledger.head_number < 8:
                await trio.sleep(0.02)
        check_health(node)
        node.stop()


@pytest.mark.slow
@pytest.mark.parametrize("is_development", [False, True])
@pytest.mark.parametrize("group", ["block", "consensus", "fees"])
def test_a_node_runs_on_every_extreme_value_that_is_accepted(is_development: bool, group: str, tmp_path: Path) -> None:
    network = change(network_genesis(["Alice"]), "consensus", epoch_slots=2, era_sessions=1)
    network = change(network, "block", slot_milliseconds=50) | {"upgrades": {str(newest_sealed()): 1}}
    base = development_genesis() if is_development else network
    started = 0
    for name in expand_parameters(TESTNET)[group]:
        for value in (0, 2**32 - 1, 2**63 - 1):
            genesis = change(base, group, **{name: value})
            try:
                validate_startable(genesis)
            except GenesisError:
                continue
            print(name, value)
            trio.run(run_briefly, tmp_path / f"{name}-{value}", genesis)
            started += 1
    assert started >= 8
