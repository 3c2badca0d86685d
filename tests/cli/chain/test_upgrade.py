"""``solvent upgrade``: a dry run of the next runtime on a copy shows what it would change."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from solvent.cli.chain.upgrade import command
from solvent.node.service import Node
from solvent.node.upgrades import describe_rules
from solvent.runtime import registry
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, system
from solvent.runtime.releases.versions import draft_version, newest_sealed
from tests.support.chain import account
from tests.support.ledger import ALICE, DevChain
from tests.support.node import running_node


def run(*arguments: str) -> Result:
    return CliRunner().invoke(command, arguments)


@pytest.fixture
def folder(tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    """The data of a chain with three transfers, in one block each: of the newest sealed version, or the given one."""
    version = getattr(request, "param", newest_sealed())
    with DevChain(tmp_path / "data" / "db", upgrades={str(version): 1} if version > 1 else {}) as chain:
        for _ in range(3):
            chain.transfer(ALICE, account("//Bob"), 5 * 10**9)
            chain.seal()
    return tmp_path / "data"


@pytest.mark.parametrize("folder", [1], indirect=True)
def test_an_upgrade_that_changes_nothing_is_reported_as_such(folder: Path) -> None:
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    done = run("--try", "--base-path", str(folder))
    assert done.exit_code == 0, done.output
    changed = done.output.split("The upgrade itself changes ")[1].splitlines()[0].split(", ")
    assert {"system.parameters (1)", "system.spec_version (1)"} <= set(changed)
    assert "Blocks 1 to 3: 3 extrinsics, all would have the same result" in done.output
    assert "unchanged" in done.output
    assert {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()} == before


def test_results_that_an_upgrade_would_change_are_named(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(ctx: Context, origin: bytes, args: balances.Transfer) -> None:
        raise balances.InsufficientBalance("in the draft nobody is rich enough")

    calls = registry.BY_NAME["balances"].calls
    monkeypatch.setitem(calls, "transfer", replace(calls["transfer"], handler=refuse, weight=9_000_000))
    done = run("--try", "--base-path", str(folder), "--blocks", "2")
    assert "Blocks 2 to 3: 2 extrinsics, 2 would have a different" in done.output
    assert "block 2, balances.transfer: ok would be balances.InsufficientBalance" in done.output
    trial: dict[str, Any] = json.loads(run("--try", "--base-path", str(folder), "--json").stdout)
    assert len(trial["differences"]) == 2
    assert int(trial["feesAfter"]) > int(trial["feesBefore"])
    assert trial["entries"]["balances.accounts"] >= 2


def test_a_kept_copy_continues_under_the_next_runtime_and_the_original_does_not(folder: Path, tmp_path: Path) -> None:
    done = run("--try", "--base-path", str(folder), "--keep", str(tmp_path / "copy"))
    assert "solvent --draft-runtime dev --base-path" in done.output
    for path, version in ((folder, newest_sealed()), (tmp_path / "copy", draft_version())):
        with running_node(path, seal_seconds=3600.0) as (node, client):
            assert isinstance(node, Node)
            outcome = client.submit_and_wait(ALICE, "balances", balances.Transfer(account("//Bob"), 5))
            assert (outcome.ok, outcome.block_number) == (True, 4)
            assert system.RUNTIME_VERSION.get(node.ledger.state()) == version


def test_a_running_node_reports_its_runtime_and_allows_an_upgrade_dry_run(tmp_path: Path) -> None:
    with running_node(tmp_path / "data", seal_seconds=3600.0) as (_, client):
        client.submit_and_wait(ALICE, "balances", balances.Transfer(account("//Bob"), 5))
        done = run("--url", client.url)
        assert f"Runtime  draft {draft_version()} (for throw-away chains)" in done.output
        tried = run("--try", "--base-path", str(tmp_path / "data"))
        assert tried.exit_code == 1
        assert "no newer runtime version" in tried.output


def test_an_impossible_dry_run_is_explained(tmp_path: Path) -> None:
    assert "there is no chain in" in run("--try", "--base-path", str(tmp_path)).output
    assert "--keep requires --try" in run("--keep", str(tmp_path / "new")).output


@pytest.mark.usefixtures("sealed_only")
def test_the_draft_is_tried_only_on_request(folder: Path) -> None:
    done = run("--try", "--base-path", str(folder))
    assert done.exit_code == 1
    assert "solvent --draft-runtime upgrade --try" in done.output


@pytest.mark.parametrize("folder", [1], indirect=True)
def test_a_development_chain_upgrades_itself_to_the_newest_sealed_runtime(
    folder: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "solvent.node")
    with running_node(folder, seal_seconds=3600.0) as (node, client):
        assert f"version {newest_sealed()} activates at block 4, soon" in describe_rules(node.ledger)
        assert "the draft runs only on new chains" in describe_rules(node.ledger)
        assert client.submit_and_wait(ALICE, "balances", balances.Transfer(account("//Bob"), 5)).ok
        assert system.RUNTIME_VERSION.get(node.ledger.state()) == newest_sealed()
    assert f"runtime version {newest_sealed()} is active from block 4" in caplog.text
