"""The wheel, built from the source distribution: every file is in it, and it works beside a user's own `ml`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.support.archives import extract_tar
from tests.support.node import running_node

pytestmark = pytest.mark.story  # all in one step, which builds the wheel once

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = [link.name for link in (ROOT / "solvent").iterdir() if link.is_symlink()]
BUILD = "import sys; from setuptools import build_meta; print(getattr(build_meta, sys.argv[1])(sys.argv[2]))"

MODEL = """
from torch import nn
def network():
    return nn.Linear(6, 3)
"""
TASK = """
import numpy as np
from torch import nn, optim
from ml.model import network
BATCH_SIZE, STEPS = 10, 2
def DATA():
    samples = {"x": np.zeros((30, 6), "float32"), "y": np.zeros(30, "int32")}
    return samples, samples
def build():
    model = network()
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.01)
"""
PROGRAM = """
import sys
import cli, ml.model, runtime
from solvent import Client
assert cli.MINE and runtime.MINE
with Client(sys.argv[1]) as client:
    print(sys.modules["solvent"].__file__, client.finalized_number())
"""


def tracked_files() -> list[str]:
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=True)
    return [name for name in listed.stdout.split("\0") if name and (ROOT / name).exists()]


def build(folder: Path, what: str, out: Path) -> Path:
    """Let setuptools build in a folder, without compiled kernels; what it says is shown when it fails."""
    environment = {**os.environ, "SOLVENT_WITHOUT_KERNELS": "1"}
    command = [sys.executable, "-c", BUILD, what, str(out)]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    return out / done.stdout.split()[-1]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built as from a clean checkout of the files as they are."""
    folder = tmp_path_factory.mktemp("wheel")
    for name in tracked_files():
        (folder / "checkout" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, folder / "checkout" / name, follow_symlinks=False)
    archive = build(folder / "checkout", "build_sdist", folder)
    extract_tar(archive, folder)
    return build(folder / archive.name.removesuffix(".tar.gz"), "build_wheel", folder)


@pytest.fixture(scope="module")
def site(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel's files, with the checkout's compiled extensions, which take minutes to build."""
    folder = tmp_path_factory.mktemp("site")
    with zipfile.ZipFile(wheel) as files:
        files.extractall(folder)
    for compiled in (*ROOT.glob("ml/exact/*.so"), *ROOT.glob("runtime/*.so")):
        shutil.copy(compiled, folder / "solvent" / compiled.relative_to(ROOT))
    return folder


def run(site: Path, folder: Path, *arguments: str) -> str:
    """What Python prints in a folder, with the wheel's `solvent` before the checkout's."""
    command, environment = [sys.executable, *arguments], {**os.environ, "PYTHONPATH": str(site)}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout


def test_the_wheel_holds_every_file_of_the_packages_and_takes_one_name(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as files:
        held = {name.partition(".data/purelib/")[2] or name for name in files.namelist()}
    expected = {f"solvent/{name}" for name in tracked_files() if name.split("/")[0] in PACKAGES}
    expected |= {name for name in tracked_files() if name.startswith("solvent/") and not (ROOT / name).is_symlink()}
    assert not expected - held
    assert {name.split("/")[0] for name in held} == {
        "solvent",
        "solvent.pth",
        wheel.name.split("-py3")[0] + ".dist-info",
    }


def test_the_wheel_works_in_a_folder_that_has_packages_of_the_same_names(site: Path, tmp_path: Path) -> None:
    project = tmp_path / "project"
    sources = {
        "ml/__init__.py": "",
        "ml/model.py": MODEL,
        "runtime/__init__.py": "MINE = True",
        "cli.py": "MINE = True",
        "task.py": TASK,
        "program.py": PROGRAM,
    }
    for name, source in sources.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(source)
    run(site, project, "-m", "solvent.cli.main", "task", "compile", "task.py", "--out", "compiled")
    assert (project / "compiled" / "bundle.task").stat().st_size > 500
    with running_node(tmp_path / "node") as (_, client):
        assert str(site) in run(site, project, "program.py", client.url)


@pytest.mark.thorough
def test_the_wheel_copies_the_examples_and_runs_the_demo_in_an_empty_folder(site: Path, tmp_path: Path) -> None:
    copied = json.loads(run(site, tmp_path, "-m", "solvent.cli.main", "examples", "--json"))["files"]
    assert len(copied) == len([name for name in tracked_files() if name.startswith("examples/")])
    assert all((tmp_path / file["path"]).read_bytes() == (ROOT / file["path"]).read_bytes() for file in copied)
    outcome = json.loads(run(site, tmp_path, "-m", "solvent.cli.main", "demo", "--steps", "10", "--json"))
    assert outcome["ok"]
    assert [(tmp_path / task["model"]).is_file() for task in outcome["tasks"]] == [True, True]
