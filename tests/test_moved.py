"""Old names still import where nothing else answers to them, and Solvent itself uses none of them."""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from solvent.moved import SINCE_0_2, SINCE_0_4
from tests.compat.released_names import DELETED, NEED_DASK, NEED_TRANSFORMERS, list_lost_names

ROOT = Path(__file__).resolve().parent.parent
FOLDERS = {link.name for link in (ROOT / "solvent").iterdir() if link.is_symlink()}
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
RUN_BY_THE_FIRST_RELEASE = ROOT / "tests" / "compat" / "released_node.py"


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
@pytest.mark.parametrize("version", ["0.2.0", "0.4.0"])
def test_modules_of_a_release_have_all_their_names(version: str) -> None:
    assert not list_lost_names(version, without=NEED_TRANSFORMERS + NEED_DASK)


@pytest.mark.extended
def test_every_forwarded_module_imports() -> None:
    needs_transformers = (*NEED_TRANSFORMERS, "solvent.ml.capture.frontends.trainers.libraries.hugging_face")
    assert all(import_module(old) for old in SINCE_0_2 if old not in needs_transformers)
    assert import_module("solvent.ml.capture.tracing") is import_module("solvent.ml.capture.trace.tracer")


@pytest.mark.extended
def test_a_module_of_0_4_0_is_the_same_module_under_its_old_name() -> None:
    for old, new in SINCE_0_4.items():
        if old in NEED_TRANSFORMERS:  # tests/finetuning imports it
            continue
        old_module = import_module(old)
        new_module = import_module(new)
        if hasattr(old_module, "__path__"):  # it has become a package
            names = [name for name in vars(new_module) if not name.startswith("_")]
            assert all(hasattr(old_module, name) for name in names), old
        else:
            assert old_module is new_module, old


@pytest.mark.extended
def test_an_old_name_warns_and_runs_as_a_program(elsewhere: Path) -> None:
    assert "ml.artifacts is solvent.ml.training.artifacts now" in run(elsewhere, "import ml.artifacts").stderr
    program = "import runpy; sys.argv[1:] = ['--help']; runpy.run_module('ml.capture_file', run_name='__main__')"
    assert "solvent.ml.capture.file" in run(elsewhere, program).stdout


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


@pytest.mark.extended
def test_nothing_here_imports_an_old_name() -> None:
    # Parsing every file would take ten seconds.
    may_import = re.compile(rf"\b(?:from|import)\s+(?:[\w. ]+,\s*)*(?:{'|'.join(FOLDERS)})\b")
    wrong = []
    for path in sorted({*ROOT.glob("[!.]*/**/*.py")} - {RUN_BY_THE_FIRST_RELEASE}):
        text = path.read_text(encoding="utf-8")
        if not may_import.search(text):
            continue
        for node in ast.walk(ast.parse(text)):
            names = [one.name for one in node.names] if isinstance(node, ast.Import) else []
            names += [node.module or ""] if isinstance(node, ast.ImportFrom) else []
            wrong += [
                f"{path.relative_to(ROOT)}:{node.lineno} {name}" for name in names if name.split(".")[0] in FOLDERS
            ]
    assert not wrong, "\n".join(wrong)
