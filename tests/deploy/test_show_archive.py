"""Git shows a sealed runtime as source, once the documented setting is made."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.runtime.releases.archives import archive_path, read_archive
from tests.support.sealed import ROOT, sealing

SCRIPT = ROOT / "deploy" / "show_archive.py"


def git(folder: Path, *arguments: str) -> str:
    # A hook's GIT_DIR or the user's settings must not reach the test's repository.
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.org", *arguments]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=True).stdout


def show(path: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-I", "-S", str(SCRIPT), str(path)]
    return subprocess.run(command, capture_output=True, encoding="utf-8", check=False)


def commit_seal(clone: Path, version: int, fee: int) -> None:
    source = f"from solvent.runtime.releases.v{version}.weights import CALLS\n\nFEE = {fee}\n"
    sources = {f"v{version}/__init__.py": "", f"v{version}/fees.py": source}
    (clone / f"runtime/releases/v{version}.zip").write_bytes(sealing().pack(sources))
    git(clone, "add", "runtime")
    git(clone, "commit", "-m", f"Seal version {version}")


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_git_shows_a_seal_and_the_difference_of_two_archives_as_source(tmp_path: Path) -> None:
    (tmp_path / "runtime/releases").mkdir(parents=True)
    (tmp_path / "deploy").mkdir()
    shutil.copy(SCRIPT, tmp_path / "deploy")
    shutil.copy(ROOT / ".gitattributes", tmp_path)
    git(tmp_path, "init")
    commit_seal(tmp_path, 8, fee=7)
    commit_seal(tmp_path, 9, fee=8)
    assert "Binary files" in git(tmp_path, "show")

    (setting,) = re.findall(r"git (config diff\..*)", (ROOT / "CONTRIBUTING.md").read_text("utf-8"))
    git(tmp_path, *shlex.split(setting))
    for folder in (tmp_path, tmp_path / "runtime"):
        shown = git(folder, "show").splitlines()
        assert {"+vN/fees.py", "+    FEE = 8"} <= set(shown)
    difference = git(tmp_path, "diff", "-U0", "HEAD:runtime/releases/v8.zip", "HEAD:runtime/releases/v9.zip")
    assert difference.endswith("@@ vN/fees.py\n-    FEE = 7\n+    FEE = 8\n")
    assert difference.count("\n@@") == 1


def test_every_line_of_a_real_archive_is_shown() -> None:
    shown = show(archive_path(1)).stdout.replace("releases.vN", "releases.v1")
    _, *files = re.split(r"(?m)^vN/(.*)\n", shown)
    sources = [re.sub(r"(?m)^    ", "", text).removesuffix("\n") for text in files[1::2]]
    assert {f"v1/{path}": source for path, source in zip(files[::2], sources, strict=True)} == read_archive(1)


def test_control_characters_and_imports_of_other_versions_stay_visible(tmp_path: Path) -> None:
    path = tmp_path / "v9.zip"
    path.write_bytes(sealing().pack({"v9/fees.py": "FEE = 0\r# \x1b[2K\nfrom solvent.runtime.releases.v90 import a"}))
    assert show(path).stdout == "vN/fees.py\n    FEE = 0\\r# \\x1b[2K\n    from solvent.runtime.releases.v90 import a\n"


def test_a_damaged_archive_is_reported_without_a_traceback(tmp_path: Path) -> None:
    path = tmp_path / "v9.zip"
    path.write_bytes(b"not a zip file")
    result = show(path)
    assert (result.returncode, result.stdout) == (1, "")
    assert result.stderr.startswith(f"cannot read the archive {path}")
