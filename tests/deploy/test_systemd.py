"""The units in ``deploy/systemd``: systemd accepts them, and their commands have the options that they use."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.node import ROOT, solvent

UNITS = {
    "solvent-node.service": "solvent-node.service",
    "solvent-worker@solver.service": "solvent-worker@.service",
    "solvent-worker@verifier.service": "solvent-worker@.service",
}
pytestmark = pytest.mark.story


def read(unit: str) -> str:
    return (ROOT / "deploy" / "systemd" / UNITS[unit]).read_text(encoding="utf-8")


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd; make test-deploy insists on it")
@pytest.mark.parametrize("unit", UNITS)
def test_systemd_verifies_the_unit_without_a_warning(unit: str, tmp_path: Path) -> None:
    installed = read(unit).replace("/opt/solvent/bin", str(Path(sys.executable).parent))
    (tmp_path / UNITS[unit]).write_text(installed, encoding="utf-8")
    command = ["systemd-analyze", "verify", str(tmp_path / unit)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@pytest.mark.parametrize("unit", UNITS)
def test_the_command_has_the_options_that_the_unit_gives(unit: str) -> None:
    (line,) = re.findall(r"^ExecStart=\S+ (.*)$", read(unit), re.MULTILINE)
    for name, default in re.findall(r'^Environment="(\w+)=(.*)"$', read(unit), re.MULTILINE):
        line = line.replace(f"${name}", default)
    role = unit.removesuffix(".service").partition("@")[2]
    shown = solvent(*line.partition(" --")[0].replace("%i", role).split(), "--help").stdout
    assert set(re.findall(r"--[\w-]+", line)) <= set(re.findall(r"--[\w-]+", shown))


@pytest.mark.parametrize("unit", UNITS)
def test_the_unit_uses_only_specifiers_that_systemd_247_knows(unit: str) -> None:
    assert set(re.findall(r"%(.)", read(unit))) <= {"i", "S"}
