"""New networks start on the newest sealed runtime, old ones keep theirs, and everybody on an old one is warned."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from click.testing import CliRunner

from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.chain.consensus.signing_memory import signing_memory
from solvent.chain.consensus.slot_author import AUTHORED
from solvent.chain.storage.db import Database
from solvent.cli.chains import PEERS, PINNED, is_used, load_chain, load_chain_for, pin_genesis
from solvent.cli.node.main import warn_of_outdated_runtime
from solvent.cli.root import solvent
from solvent.ml.workers.service.session import Session, run
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.node import networks
from solvent.node.networks import TEST_NETWORKS, local_genesis, starting_on
from solvent.runtime.codec import encode
from solvent.runtime.releases.versions import newest_sealed
from tests.scenarios.market import InlineJobs
from tests.support import validators
from tests.support.chain import secret_key_of

NEWEST = {str(newest_sealed()): 1}

pytestmark = pytest.mark.usefixtures("sealed_only")


def open_chain(folder: Path, genesis: dict[str, Any]) -> validators.Authorities:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(validators, "network_genesis", lambda *_: genesis)
        return validators.Authorities(folder / "db")


@pytest.mark.parametrize("name", ["local", "local-latest", f"local-{newest_sealed()}", "testnet", "canary", "mainnet"])
def test_every_named_network_starts_on_the_newest_runtime(name: str, tmp_path: Path) -> None:
    assert load_chain(name, template=True)["upgrades"] == NEWEST
    if name in TEST_NETWORKS:
        assert load_chain_for(name, tmp_path)["upgrades"] == NEWEST


@pytest.mark.extended
def test_the_printed_genesis_of_a_test_network_has_the_newest_runtime() -> None:
    printed = CliRunner().invoke(solvent, ["build-spec", "--chain", "testnet"]).stdout
    assert json.loads(printed)["upgrades"] == NEWEST


@pytest.mark.extended
def test_a_generated_testnet_has_the_newest_runtime(tmp_path: Path) -> None:
    assert CliRunner().invoke(solvent, ["testnet", "1", "--out", str(tmp_path)]).exit_code == 0
    assert load_chain(str(tmp_path / "genesis.json"))["upgrades"] == NEWEST


def test_after_a_seal_only_new_data_directories_start_on_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pin_genesis(load_chain_for("local", tmp_path / "old"), tmp_path / "old")
    monkeypatch.setattr(networks, "newest_sealed", lambda: 99)
    assert load_chain_for("local", tmp_path / "old")["upgrades"] == NEWEST
    assert load_chain_for("local", tmp_path / "new")["upgrades"] == {"99": 1}


@pytest.mark.extended
@pytest.mark.parametrize("is_final", [True, False])
@pytest.mark.parametrize(("name", "version"), [("local", 1), ("local-2", 2), ("local", 4), ("testnet", 1)])
def test_a_directory_without_a_genesis_file_keeps_its_runtime(
    tmp_path: Path, name: str, version: int, is_final: bool
) -> None:
    stored = starting_on(version, TEST_NETWORKS[name]())
    with open_chain(tmp_path, stored) as chain:
        head = chain.grow(2)[-1].hash
        if is_final:
            chain.finalize(head)
    genesis = load_chain_for(name, tmp_path)
    assert genesis == stored
    with open_chain(tmp_path, genesis) as chain:
        assert chain.ledger.head == head


@pytest.mark.extended
def test_the_exported_blocks_of_an_old_test_network_are_imported_by_its_name(tmp_path: Path) -> None:
    with open_chain(tmp_path, starting_on(2, local_genesis())) as chain:
        chain.finalize(chain.grow(2)[-1].hash)
    file, copy = str(tmp_path / "blocks"), tmp_path / "copy"
    for arguments in (
        ["export-blocks", "--base-path", str(tmp_path), file],
        ["import-blocks", "--chain", "local-2", "--base-path", str(copy), file],
    ):
        done = CliRunner().invoke(solvent, arguments)
        assert done.exit_code == 0, done.output
    assert load_chain_for("local", copy)["upgrades"] == {"2": 1}


@pytest.mark.parametrize("is_purged", [False, True])
@pytest.mark.parametrize(
    ("name", "version"), [("local", 1), ("testnet", 1), ("local-5", 5), ("local-latest", newest_sealed())]
)
def test_a_used_directory_without_blocks_or_a_genesis_file_keeps_what_its_name_meant(
    tmp_path: Path, name: str, version: int, is_purged: bool
) -> None:
    if is_purged:
        networks.save_peers((tmp_path / PEERS).parent, b"[]")
    else:
        with open_chain(tmp_path, TEST_NETWORKS[name]()):
            pass
    assert load_chain_for(name, tmp_path) == starting_on(version, TEST_NETWORKS[name]())


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "version", "options"),
    [("local", 1, []), ("local", 4, []), ("testnet", 1, []), ("local", 4, ["--chain", "local"])],
)
def test_a_purged_directory_keeps_its_runtime_until_it_leaves_the_network(
    tmp_path: Path, name: str, version: int, options: list[str]
) -> None:
    stored = starting_on(version, TEST_NETWORKS[name]())
    with open_chain(tmp_path, stored) as chain:
        chain.grow(2)
    purge = ["purge-chain", "--base-path", str(tmp_path), "--yes", *options]
    assert CliRunner().invoke(solvent, purge).exit_code == 0
    assert load_chain_for(name, tmp_path) == stored
    assert CliRunner().invoke(solvent, [*purge, "--leave-network"]).exit_code == 0
    assert load_chain_for(name, tmp_path)["upgrades"] == NEWEST


@pytest.mark.extended
@pytest.mark.parametrize(("name", "version"), [("local", 1), ("local-5", 5)])
def test_the_genesis_file_of_a_purged_chain_does_not_override_later_blocks(
    tmp_path: Path, name: str, version: int
) -> None:
    pin_genesis(load_chain("local"), tmp_path)
    stored = starting_on(version, local_genesis())
    with open_chain(tmp_path, stored) as chain:
        chain.grow(1)
    assert load_chain_for(name, tmp_path) == stored
    assert CliRunner().invoke(solvent, ["purge-chain", "--base-path", str(tmp_path), "--yes"]).exit_code == 0
    assert load_chain_for("local", tmp_path) == stored


@pytest.mark.extended
def test_a_numbered_name_is_trusted_over_blocks_that_show_only_a_later_upgrade(tmp_path: Path) -> None:
    with open_chain(tmp_path, starting_on(6, local_genesis())) as chain:
        chain.grow(1)
    assert load_chain_for("local-5", tmp_path)["upgrades"] == {"5": 1}


@pytest.mark.extended
@pytest.mark.parametrize("command", [["node"], ["node", "check"], ["build-spec"]])
def test_an_outdated_numbered_name_begins_no_network(tmp_path: Path, command: list[str]) -> None:
    folder = ["--base-path", str(tmp_path)] if "node" in command else []
    done = CliRunner().invoke(solvent, [*command, "--chain", "local-5", *folder])
    assert done.exit_code == 1
    assert "--chain genesis.json" in " ".join(done.output.split())
    assert not is_used(tmp_path)


@pytest.mark.extended
def test_a_node_that_fails_at_its_first_start_keeps_the_newest_runtime(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_with_database(*_: object) -> None:
        with Database(tmp_path / "db"):
            raise OSError("the port is in use")

    monkeypatch.setattr("solvent.cli.node.main._run", fail_with_database)
    done = CliRunner().invoke(solvent, ["node", "--chain", "local", "--base-path", str(tmp_path)])
    assert "the port is in use" in done.output
    assert load_chain_for("local", tmp_path)["upgrades"] == NEWEST


def test_another_networks_pinned_genesis_is_not_run_as_the_local_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pin_genesis(load_chain("testnet"), tmp_path)
    with pytest.raises(SystemExit):
        load_chain_for("local", tmp_path)
    assert "another network" in capsys.readouterr().err


@pytest.mark.parametrize("is_leaving", [False, True])
def test_only_leaving_a_network_deletes_its_genesis_and_signing_history(tmp_path: Path, is_leaving: bool) -> None:
    keys = [tmp_path / name for name in ("keystore/key.json", "network/node_key", "password")]
    network_files = [tmp_path / PINNED, tmp_path / "network/peers.json"]
    for path in (*keys, *network_files):
        path.parent.mkdir(exist_ok=True)
        path.write_text("{}")
    with Database(tmp_path / "db") as database:
        database.write({AUTHORED: encode(7)})
    options = ["--leave-network"] if is_leaving else []
    done = CliRunner().invoke(solvent, ["purge-chain", "--base-path", str(tmp_path), "--yes", *options])
    assert done.exit_code == 0, done.output
    assert all(path.exists() for path in keys)
    assert {path.exists() for path in network_files} == {not is_leaving}
    with Database(tmp_path / "db") as database:
        assert bool(signing_memory(database)) != is_leaving


@pytest.mark.extended
@pytest.mark.parametrize(
    ("upgrades", "version"), [({}, 1), ({"2": 1}, 2), (NEWEST, None), ({"2": 1, str(newest_sealed()): 50}, None)]
)
def test_a_node_warns_unless_the_newest_runtime_is_active_or_scheduled(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, upgrades: dict[str, int], version: int | None
) -> None:
    with open_chain(tmp_path, {**load_chain("local"), "upgrades": upgrades}) as chain:
        warn_of_outdated_runtime(chain.ledger)
    assert re.findall(r"runtime version (\d+) is outdated", caplog.text) == ([str(version)] if version else [])


@pytest.mark.extended
@pytest.mark.parametrize(
    ("version", "blocks", "warnings"), [(2, 1, 1), (newest_sealed(), 1, 0), (newest_sealed(), 0, 0)]
)
def test_a_worker_warns_once(version: int, blocks: int, warnings: int) -> None:
    chain = LedgerConnection({}, rules=version)
    chain.skip(blocks)
    log = EventLog("solver", stream=io.StringIO())
    turns = [True, True, True]
    session = Session(chain, secret_key_of("//Solver"), Path(), log, InlineJobs(), stopped=lambda: not turns)
    run(cast(Any, SimpleNamespace(session=session, turn=turns.pop)))
    assert log.names().count("runtime_outdated") == warnings
