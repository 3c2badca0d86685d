"""The module paths and public names of every release still import, unless a module of the user has that path."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compat.released_names import DELETED, NEED_DASK, NEED_TRANSFORMERS, list_lost_names

ROOT = Path(__file__).resolve().parent.parent
START = (ROOT / "deploy" / "solvent.pth").read_text(encoding="utf-8")
RELEASED = ROOT / "tests" / "compat" / "data" / "0.1.0" / "modules.txt"
"""Every module of that release, but its examples: py-libp2p installs a package of that name."""
EVERY_NAME = f"""
import warnings
from importlib import import_module
from pathlib import Path
from solvent.moved import new_name
warnings.simplefilter("ignore")
for old in Path({str(RELEASED)!r}).read_text().split():
    if old in {DELETED!r}:
        continue
    found = import_module(old)
    assert found is import_module(new_name(old)) or hasattr(found, "__path__"), old
from ml import capture
assert capture.capture_task
"""


@pytest.fixture
def elsewhere(tmp_path: Path) -> Path:
    """A folder of a user, whose Python has Solvent installed."""
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "solvent").symlink_to(ROOT / "solvent")
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


def run(folder: Path, code: str) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": str(folder.parent / "site")}
    command = [sys.executable, "-c", START + code]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.extended
def test_every_old_name_leads_to_its_module(elsewhere: Path) -> None:
    done = run(elsewhere, EVERY_NAME)
    assert done.returncode == 0, done.stderr


@pytest.mark.extended
def test_released_modules_import_with_their_public_names() -> None:
    assert not list_lost_names(without=NEED_TRANSFORMERS + NEED_DASK), "add a row to solvent/compat/names.txt"


@pytest.mark.extended
def test_an_old_name_warns_and_runs_as_a_program(elsewhere: Path) -> None:
    assert "ml.artifacts is solvent.ml.training.artifacts now" in run(elsewhere, "import ml.artifacts").stderr
    program = "import runpy; sys.argv[1:] = ['--help']; runpy.run_module('ml.capture_file', run_name='__main__')"
    assert "solvent.ml.capture.compile_file" in run(elsewhere, program).stdout


@pytest.mark.extended
def test_modules_of_a_user_come_first(elsewhere: Path) -> None:
    (elsewhere / "ml").mkdir()
    (elsewhere / "ml" / "__init__.py").write_text("MINE = True")
    (elsewhere / "runtime").mkdir()
    (elsewhere / "cli.py").write_text("MINE = True")
    done = run(
        elsewhere, "import cli, ml, runtime, solvent.cli.main, solvent.ml.exact.backend; assert cli.MINE and ml.MINE"
    )
    assert done.returncode == 0, done.stderr
    assert "No module named 'ml.capture'" in run(elsewhere, "import ml.capture").stderr
    assert "runtime.crypto is solvent.runtime.crypto now" in run(elsewhere, "import runtime.crypto").stderr, (
        "a folder without modules hid the released ones"
    )


def test_in_a_checkout_an_old_name_gives_no_second_copy() -> None:
    done = run(
        ROOT, "import runtime.codec, ml.artifacts, solvent.runtime.codec; assert runtime.codec is solvent.runtime.codec"
    )
    assert done.returncode == 0, done.stderr
