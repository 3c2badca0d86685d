"""The wheel, built from the source distribution, and the editable one: their files, and what a user's project sees."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import venv
import zipfile
from pathlib import Path

import pytest

import solvent
from tests.support.archives import extract_tar
from tests.support.checkouts import build, copy_checkout, tracked_files
from tests.support.node import running_node

pytestmark = pytest.mark.story  # all in one step, which builds the wheel once

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = [link.name for link in (ROOT / "solvent").iterdir() if link.is_symlink()]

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
VERSIONS = """
from importlib.metadata import version
import solvent
print(solvent.__version__, version("solvent"))
"""
FOLDERS_OF_THE_CLONE = """
from importlib.machinery import PathFinder
print(*filter(PathFinder.find_spec, ["cli", "ml", "tests", "docs", "setup", "solvent"]))
"""
WITHOUT_IMPORT = """
import sys
from importlib.util import find_spec
print(*[name for name in sys.modules if "solvent" in name and not name.startswith("__editable__")])
print(*filter(find_spec, ["chain", "cli", "ml", "node", "p2p", "rpc", "runtime"]))
"""
"""An editable installation also has setuptools' own finder, which maps only the name ``solvent``."""


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A clean checkout of the files as they are, under the name that ``git clone`` gives it."""
    return copy_checkout(tmp_path_factory.mktemp("home") / "solvent")


@pytest.fixture(scope="module")
def wheel(clone: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    archive = build(clone, "build_sdist", folder)
    extract_tar(archive, folder)
    sources = folder / archive.name.removesuffix(".tar.gz")
    (sources / "build" / "lib").mkdir(parents=True)
    (sources / "build" / "lib" / "stale.pth").write_text("import sys")  # what an earlier installation has left
    return build(sources, "build_wheel", folder)


@pytest.fixture(scope="module")
def site(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel's files, with the checkout's compiled extensions, which take minutes to build."""
    folder = tmp_path_factory.mktemp("site")
    with zipfile.ZipFile(wheel) as files:
        files.extractall(folder)
    for compiled in (*ROOT.glob("ml/exact/*.so"), *ROOT.glob("runtime/*.so")):
        shutil.copy(compiled, folder / "solvent" / compiled.relative_to(ROOT))
    return folder


@pytest.fixture(scope="module", params=["wheel", "editable"])
def python(request: pytest.FixtureRequest, clone: Path, wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The interpreter of a virtual environment that has only Solvent."""
    folder = tmp_path_factory.mktemp("environment")
    venv.create(folder, symlinks=True)
    [packages] = folder.glob("lib/*/site-packages")
    with zipfile.ZipFile(build(clone, "build_editable", folder) if request.param == "editable" else wheel) as files:
        files.extractall(packages)
    return folder / "bin" / "python"


def run_script(python: Path, folder: Path, source: str) -> list[str]:
    """Return the words that a script in a folder prints."""
    (folder / "script.py").write_text(source)
    done = subprocess.run([python, "-E", "script.py"], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def run(site: Path, folder: Path, *arguments: str) -> str:
    """What Python prints in a folder, with the wheel's `solvent` before the checkout's."""
    command, environment = [sys.executable, *arguments], {**os.environ, "PYTHONPATH": str(site)}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout


def test_the_wheel_holds_every_file_of_the_packages_and_takes_only_its_own_names(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as files:
        held = set(files.namelist())
    expected = {f"solvent/{name}" for name in tracked_files() if name.split("/")[0] in PACKAGES}
    expected |= {name for name in tracked_files() if name.startswith("solvent/") and not (ROOT / name).is_symlink()}
    assert not expected - held
    assert {name.split("/")[0] for name in held} == {"solvent", wheel.name.split("-py3")[0] + ".dist-info"}


def test_a_script_beside_the_clone_finds_solvent_and_its_version(python: Path, clone: Path) -> None:
    assert run_script(python, clone.parent, VERSIONS) == [solvent.__version__] * 2


def test_a_program_that_does_not_import_solvent_gets_none_of_it(python: Path, tmp_path: Path) -> None:
    assert run_script(python, tmp_path, WITHOUT_IMPORT) == []


def test_no_other_folder_of_the_clone_is_on_the_path(python: Path, tmp_path: Path) -> None:
    assert run_script(python, tmp_path, FOLDERS_OF_THE_CLONE) == ["solvent"]


def test_an_installation_leaves_other_programs_alone(python: Path, tmp_path: Path) -> None:
    (tmp_path / "solvent.py").write_text("print('executed')")
    (tmp_path / "cli.py").write_text("VALUE = 42")
    assert run_script(python, tmp_path, "import cli; print(cli.VALUE)") == ["42"]


def test_a_users_mypy_sees_the_type_of_every_exported_name(python: Path, clone: Path, tmp_path: Path) -> None:
    # Reading all the modules that these import would take half a minute.
    defining = {getattr(solvent, name).__module__ for name in solvent.__all__}
    homes = ",".join(["solvent", "solvent.ml.api.decorators", *defining])
    settings = tmp_path / "mypy.ini"
    settings.write_text(f"[mypy]\n[mypy-solvent.*]\nfollow_imports = skip\n[mypy-{homes}]\nfollow_imports = normal")
    lines = ["import solvent", *(f"reveal_type(solvent.{name})" for name in solvent.__all__), "solvent.Client(9944)"]
    command = [sys.executable, "-m", "mypy", "--config-file", settings, "--python-executable", python]
    command += ["-c", "\n".join(lines)]
    environment = os.environ | {"PYTHONPATH": ""}
    done = subprocess.run(command, cwd=clone.parent, env=environment, capture_output=True, text=True, check=False)
    assert done.stdout.count("Revealed type is") == len(solvent.__all__), done.stdout + done.stderr
    assert 'Revealed type is "Any"' not in done.stdout
    [error] = [line for line in done.stdout.splitlines() if ": error:" in line]
    assert 'Argument 1 to "Client" has incompatible type "int"' in error


@pytest.mark.thorough
def test_a_clone_without_symbolic_links_builds_the_same_wheel(wheel: Path, tmp_path: Path) -> None:
    def list_checksums(path: Path) -> dict[str, int]:
        with zipfile.ZipFile(path) as files:
            return {file.filename: file.CRC for file in files.infolist()}

    archive = build(copy_checkout(tmp_path / "clone", has_links=False), "build_sdist", tmp_path)
    extract_tar(archive, tmp_path)
    built = build(tmp_path / archive.name.removesuffix(".tar.gz"), "build_wheel", tmp_path)
    assert list_checksums(built) == list_checksums(wheel)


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
