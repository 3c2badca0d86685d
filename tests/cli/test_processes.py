"""Child processes run the Solvent that started them, and their logs stay small."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from solvent.cli.processes import MAX_LOG_BYTES, Child, solvent_command
from solvent.node import VERSION


def test_modules_in_the_working_directory_do_not_replace_installed_ones(tmp_path: Path) -> None:
    for name in ("solvent.py", "click.py"):
        (tmp_path / name).write_text("raise SystemExit('the wrong module')")
    done = subprocess.run(solvent_command("--version"), cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == (f"solvent, version {VERSION}\n", "")


def test_a_child_continues_its_log_after_a_rotation(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    lines = tmp_path / "lines"
    os.mkfifo(lines)
    log.write_bytes(bytes(MAX_LOG_BYTES + 1))
    child = Child("node", ["cat", str(lines)], log)
    child.rotate_log()
    lines.write_text("later\n")
    child.process.wait()
    child.rotate_log()
    assert log.read_text() == "later\n"
    assert (tmp_path / "node.log.1").stat().st_size == MAX_LOG_BYTES + 1
