"""What CONTRIBUTING.md says about adding an operator is enough: done to a copy of the sources, everything follows."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.runtime.releases.versions import newest_sealed, next_version

ROOT = Path(__file__).parents[1]
PLACES = {"runtime/vm/opcodes.py": "\n\nOPCODES = ", "runtime/vm/operators_indexing.py": "\nOPERATORS = ("}
"""What a block is entered before; other blocks end their file."""
USE = """
import numpy as np, torch
from solvent.ml.exact import selftest
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.capture.lowering import RULES
from solvent.ml.exact.numpy.backend import NumpyBackend
from tests.ml.exact.kernel_cases import execute, one_operator

assert "aten.erfc.default" in RULES
for backend in (*(CpuBackend(1, name) for name in INSTRUCTION_SETS), NumpyBackend()):
    selftest.check(backend)
    x = np.array([[1, 2, 4], [3, -1, 0.5]], np.float32)
    found = execute(one_operator("row_product", (), [x]), [x], backend=backend)[1]
    assert np.frombuffer(found, np.float32).tolist() == [8, -1.5]
"""


def enter(root: Path, block: str) -> None:
    """Put a block of the document where its first line says."""
    first, text = block.split("\n", 1)
    name, _, where = first.strip("#/* ").partition(", ")
    path = root / name
    source = path.read_text()
    if where == "OPERATORS":
        end = source.rindex(")")
        path.write_text(f"{source[:end]}{text}{source[end:]}")
        return
    head, anchor, tail = source.partition(PLACES.get(name, "\0"))
    path.write_text(f"{head.rstrip()}\n{text if text[0] == ' ' else f'{chr(10)}{chr(10)}{text}'}{anchor}{tail}")


def delete_erfc_rule(root: Path) -> None:
    """Delete the lowering rule that the document's new opcode replaces."""
    path = root / "ml/capture/lowering/powers.py"
    source, count = re.subn(r'@lowers\("aten\.erfc\.default"\)\n.*?\n\n\n', "", path.read_text(), flags=re.DOTALL)
    assert count == 1
    path.write_text(source)


def set_rules_version(root: Path, version: int) -> None:
    path = root / "runtime/pallets/system.py"
    source, count = re.subn(r"(?m)^RULES_VERSION = \d+", f"RULES_VERSION = {version}", path.read_text())
    assert count == 1
    path.write_text(source)


@pytest.mark.slow
@pytest.mark.timeout(1200)  # compiling the kernels takes a busy machine minutes
def test_one_entry_and_one_kernel_are_enough(tmp_path: Path) -> None:
    section = (ROOT / "CONTRIBUTING.md").read_text().split("\n## Adding an operator\n")[1]
    blocks = re.findall(r"```(?:python|c)\n(.*?)```", section, re.DOTALL)
    assert len(blocks) == 6
    ignore = shutil.ignore_patterns("__pycache__", "*.so")
    linked = [path.name for path in (ROOT / "solvent").iterdir() if path.is_symlink()]
    for folder in (*linked, "solvent", "tests"):
        shutil.copytree(ROOT / folder, tmp_path / folder, ignore=ignore, symlinks=True)
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    version = next_version(newest_sealed())
    set_rules_version(tmp_path, version)
    for block in blocks:
        enter(tmp_path, block.replace("since=2", f"since={version}"))
    delete_erfc_rule(tmp_path)
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}

    def run(*arguments: str) -> None:
        done = subprocess.run(
            [sys.executable, *arguments], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]

    run("setup.py", "build_ext", "--inplace")
    run("-c", USE)
    generic = (
        "tests/ml/exact/test_hostile_programs.py",
        "tests/ml/exact/test_cuda.py",
        "tests/ml/exact/test_kernels_general.py",
        "tests/runtime/vm/test_operators_int8.py",
        "tests/runtime/vm/test_since.py",
    )
    run(
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        *generic,
        "-k",
        "row_product or ERFC or has_a_kernel or unary_operation or released_runtimes or first_runtime_version",
    )
