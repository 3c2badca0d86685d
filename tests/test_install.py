"""`deploy/install.py` with real pip, in a new environment and without an index."""

from __future__ import annotations

import os
import runpy
import shutil
import subprocess
import venv
import zipfile
from pathlib import Path

import pip
import pytest

SCRIPT = Path(__file__).resolve().parent.parent / "deploy" / "install.py"


def write_wheel(folder: Path) -> Path:
    path = folder / "sample-1-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr("sample.py", "")
        wheel.writestr("samples/tests/unused.py", "")
        wheel.writestr("sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
        wheel.writestr("sample-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("sample-1.dist-info/RECORD", "")
    return path


@pytest.mark.extended
def test_pips_output_goes_to_a_log_and_is_shown_only_after_a_failure(tmp_path: Path) -> None:
    environment = tmp_path / "venv"
    venv.create(environment, symlinks=True)
    (tmp_path / "pip").symlink_to(Path(pip.__file__).parent)  # installing pip would take seconds
    clone = tmp_path / "clone"
    for folder in ("deploy", "solvent", "ml"):
        (clone / folder).mkdir(parents=True)
    (clone / "constraints.txt").touch()
    (clone / "ml" / "own.py").touch()
    (clone / "solvent" / "ml").symlink_to("../ml")
    script = shutil.copy(SCRIPT, clone / "deploy")

    def install(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [environment / "bin/python", script, "a sample", "--no-index", *arguments]
        variables = {**os.environ, "PYTHONPATH": str(tmp_path)}
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    done = install(str(write_wheel(tmp_path)))
    assert (done.returncode, len(done.stdout.splitlines()), done.stderr) == (0, 2, "")
    assert list(environment.rglob("sample.*.pyc"))
    assert [path.suffix for path in environment.rglob("unused.*")] == [".py"]
    assert list(clone.rglob("own.*.pyc"))
    assert "Successfully installed sample-1" in (environment / "install.log").read_text()

    failed = install("no-such-package")
    assert failed.returncode == 1
    assert "No matching distribution found for no-such-package" in failed.stderr
    assert "install.log" in failed.stderr
    assert "Successfully" not in failed.stderr


def test_an_extra_includes_other_extras_without_asking_an_index_for_solvent() -> None:
    requirements = runpy.run_path(str(SCRIPT))["list_requirements"]("dev")
    names = {requirement.partition(">")[0] for requirement in requirements}
    assert {"pytest", "s3fs", "pyarrow"} <= names
    assert not [name for name in names if name.startswith("solvent")]
