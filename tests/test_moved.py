"""The module paths and public names of every release still import, unless a module of the user has that path."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compat.released_names import DELETED, NEED_DASK, NEED_TRANSFORMERS, list_lost_names
from tests.support.sealed import unpack_release

ROOT = Path(__file__).resolve().parent.parent
START = (ROOT / "deploy" / "solvent.pth").read_text(encoding="utf-8")
RELEASED_START = """import sys
find = lambda name, path, target: __import__("solvent.moved").moved.find(name, path) if name.startswith("ml") else None
sys.meta_path.insert(0, type("SolventsOldNames", (), {"find_spec": find}))
"""
"""What ``solvent.pth`` did up to 0.6.0. An editable installation keeps that file after ``git pull``."""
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
OTHER_PROGRAM = """
from importlib import import_module
for name in ("ml", "ml.mine", "ml.artifacts", "ml.workers.solver"):
    try:
        print(import_module(name).__name__)
    except ImportError as error:
        print(error)
print(sorted(sys.modules.keys() - {"_solvent_moved", "__future__"}))
"""
OTHER_FINDERS = """
from importlib.machinery import ModuleSpec
class Delegating:
    def find_spec(*call):
        others = [finder for finder in sys.meta_path if finder not in (Delegating, Legacy)]
        return next(filter(None, (finder.find_spec(*call) for finder in others)), None)
class Legacy:
    find_module = lambda *call: None
class Providing:
    find_spec = lambda name, *rest: ModuleSpec(name, None, is_package=True) if name == "ml" else None
sys.meta_path[:] = [Delegating, *sys.meta_path, Legacy, Providing]
import ml
assert "solvent" not in sys.modules
"""


@pytest.fixture
def elsewhere(tmp_path: Path) -> Path:
    """A folder of a user, whose Python has Solvent installed."""
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "solvent").symlink_to(ROOT / "solvent")
    (tmp_path / "site" / "_solvent_moved.py").symlink_to(ROOT / "solvent" / "moved.py")
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


def run(folder: Path, code: str, start: str = START) -> subprocess.CompletedProcess[str]:
    """Run a program with the libraries of this environment, but with ``start`` in place of its ``.pth`` files."""
    libraries = [entry for entry in sys.path if entry.endswith("-packages")]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(folder.parent / "site"), *libraries])}
    command = [sys.executable, "-S", "-c", start + code]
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


@pytest.mark.parametrize(
    "files",
    [
        "ml.py",
        "ml/__init__.py ml/mine.py",
        "ml/__init__.py ml/workers/notes.txt",
        "ml/mine.py",
        "ml/workers/mine.py",
        "../site/ml/mine.py ml/notes.txt",
        "ml.py solvent.py",
        "solvent.py",
        "solvent/__init__.py solvent/moved.py",
    ],
)
def test_a_program_with_its_own_modules_runs_as_without_the_hook(elsewhere: Path, files: str) -> None:
    for name in files.split():
        (elsewhere / name).parent.mkdir(parents=True, exist_ok=True)
        (elsewhere / name).write_text("print('executed', __name__)")
    expected = run(elsewhere, OTHER_PROGRAM, start="import os, sys")
    done = run(elsewhere, OTHER_PROGRAM)
    assert (done.returncode, done.stdout, done.stderr) == (0, expected.stdout, "")


def test_the_hook_works_among_a_programs_own_finders(elsewhere: Path) -> None:
    done = run(elsewhere, OTHER_FINDERS)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("start", [RELEASED_START, START + START], ids=["released", "read twice"])
def test_an_old_name_imports_with_any_start_file(elsewhere: Path, start: str) -> None:
    done = run(elsewhere, "import ml.torch_version as module; print(module.__name__)", start)
    assert done.stdout == "solvent.ml.torch_version\n", done.stderr


def test_in_a_checkout_an_old_name_gives_no_second_copy(elsewhere: Path) -> None:
    checkout = elsewhere.with_name("checkout")
    checkout.symlink_to(ROOT)
    code = "import runtime.codec, ml.artifacts, solvent.runtime.codec; assert runtime.codec is solvent.runtime.codec"
    done = run(checkout, code)
    assert done.returncode == 0, done.stderr


@pytest.mark.extended
@pytest.mark.parametrize("release", ["0.2.0", "0.4.0", "0.5.0", "0.6.0"])
def test_an_earlier_release_on_the_path_keeps_its_old_names(elsewhere: Path, release: str) -> None:
    checkout = unpack_release(release, elsewhere.with_name("checkout"), "solvent", "runtime")
    code = "import runtime.codec, solvent.runtime.codec; assert runtime.codec is solvent.runtime.codec"
    done = run(checkout, f"{code}; print(solvent.__file__)")
    assert done.stdout.startswith(str(checkout)), done.stderr
