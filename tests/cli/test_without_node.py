"""Without libp2p and plyvel the client works, and a command that needs them says what to do."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from solvent.cli import node_packages, root
from solvent.cli.output import print_json
from tests.support.node import running_node
from tests.support.other_systems import WITHOUT_NODE, WITHOUT_POSIX
from tests.support.tiers import ROOT


@pytest.mark.extended
def test_the_client_and_every_help_work(tmp_path: Path) -> None:
    script = (ROOT / "tests/support/reader_client.py").read_text("utf-8")
    program = f"{WITHOUT_NODE}{WITHOUT_POSIX}sys.modules['numpy'] = None\n{script}"
    with running_node(tmp_path / "node") as (_, client):
        done = subprocess.run([sys.executable, "-c", program, client.url], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.extended
def test_a_command_that_imports_libp2p_late_names_the_extra() -> None:
    program = WITHOUT_NODE + "from solvent.cli.main import main; main()"
    command = [sys.executable, "-c", program, "node", "check", "--chain", "local"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "pip install '.[node]'" in done.stderr


@pytest.mark.parametrize(
    ("platform", "minor", "command", "advice"),
    [
        ("darwin", 13, "dev --base-path chain", "pip install '.[node]'"),
        ("darwin", 13, "node --chain local --base-path chain", "pip install '.[node]'"),
        ("linux", 14, "demo", "pip install '.[node]'"),
        ("linux", 14, "testnet 4 --out net", "coincurve 21 does not install on Python 3.14"),
        ("win32", 13, "dev --base-path chain", "WSL2"),
        ("win32", 13, "worker verifier --from //Verifier", "WSL2"),
    ],
)
def test_advice_fits_the_platform_and_precedes_any_file(
    platform: str, minor: int, command: str, advice: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_packages, "sys", SimpleNamespace(platform=platform, version_info=(3, minor)))
    monkeypatch.setattr(node_packages, "find_spec", lambda _: None)
    monkeypatch.chdir(tmp_path)
    before = set(tmp_path.iterdir())
    result = CliRunner().invoke(root.solvent, command.split(), catch_exceptions=False)
    assert result.exit_code == 1
    assert advice in result.stderr
    assert set(tmp_path.iterdir()) == before


def test_json_survives_the_code_page_of_windows() -> None:
    command = click.Command("show", callback=lambda: print_json(["é 模型\x7f"]))
    printed = CliRunner(charset="cp1252").invoke(command, catch_exceptions=False).stdout_bytes
    assert json.loads(printed) == ["é 模型\x7f"]
    assert b"\x7f" not in printed
