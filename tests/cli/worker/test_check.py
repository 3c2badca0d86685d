"""``solvent worker check``: what is missing, before a worker begins to pay fees."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.client import proxy
from solvent.cli.ports import reserve_port
from solvent.cli.worker import readiness
from solvent.cli.worker.main import command
from tests.support.node import dev_process


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with dev_process("--tmp", "--quiet") as (_, address):
        yield address


def run_check(*arguments: str) -> tuple[int, dict[str, Any]]:
    """Exit code, and what is said under each name."""
    done = CliRunner().invoke(command, ["check", *arguments, "--max-disk", "1GiB", "--max-memory", "64MiB", "--json"])
    return done.exit_code, {one["name"]: one for one in json.loads(done.stdout)["checks"]}


@pytest.mark.extended
def test_a_ready_machine_passes_the_check(url: str, tmp_path: Path) -> None:
    code, found = run_check("--from", "//Solver", "--url", url, "--work-dir", str(tmp_path / "work"))
    assert {name for name, one in found.items() if one["ok"] is False} == set()
    assert code == 0
    assert "solvent worker verifier" in found["market"]["found"]
    assert found["kernels"]["found"].endswith("is bit-exact")
    assert "times what deadlines" in found["speed"]["found"]
    assert not (tmp_path / "work").exists(), "nothing is written"


@pytest.mark.extended
def test_each_missing_requirement_is_printed_with_a_remedy(url: str, tmp_path: Path) -> None:
    config = tmp_path / "verifier.toml"
    config.write_text(f'from = "//Nobody"\nurl = "{url}"\nbond = 500\n')
    code, found = run_check("verifier", "--config", str(config))
    assert code == 1
    assert found["money"]["do"].startswith("send it 500.1 SOLV or more (solvent tx transfer --from //Alice --to 5")
    _, found = run_check("--from", "//Solver", "--url", url, "--bond", "1")
    assert found["money"]["do"] == "set --bond to 10 SOLV or more"
    nowhere = f"http://127.0.0.1:{reserve_port()}"
    _, found = run_check("--url", nowhere)
    assert "`solvent key generate`" in found["key"]["do"]
    assert found["node"]["found"] == f"no node answers at {nowhere}"


@pytest.mark.extended
def test_the_risk_has_a_line_and_a_json_key(url: str) -> None:
    arguments = ["check", "--from", "//Solver", "--url", url, "--bond", "640", "--max-stake", "2"]
    risk = json.loads(CliRunner().invoke(command, [*arguments, "--json"]).stdout)["risk"]
    assert (risk["stakes"], risk["capped"]) == (str(128 * 10**9), False)
    assert f"note  risk     {risk['text']}\n" in CliRunner().invoke(command, arguments).stdout


@pytest.mark.extended
def test_a_proxy_cannot_register_with_a_bond_above_its_cap(url: str, tmp_path: Path) -> None:
    out = tmp_path / "worker.proxy"
    adding = ["add", "--from", "//Dave", "--kind", "worker", "--cap", "300", "--out", str(out), "--url", url]
    assert CliRunner().invoke(proxy.command, adding).exit_code == 0
    _, found = run_check("--from", f"@{out}", "--url", url, "--bond", "1000")
    assert found["money"]["found"] == "a bond of 1,000 SOLV is above the proxy's cap of 300 SOLV"
    _, found = run_check("--from", f"@{out}", "--url", url)
    assert found["money"]["ok"], "the default bond stays within the cap"
    assert "at most the proxy's cap of 300 SOLV" in found["risk"]["found"]


def test_a_busy_machine_fails_only_a_memory_limit_that_was_asked_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "available_memory", lambda: readiness.MIN_MEMORY_BYTES)
    assert readiness._check_memory(None).is_good
    assert "--max-memory 768MiB" in readiness._check_memory(2 * readiness.MIN_MEMORY_BYTES).advice
