"""Child processes run the Solvent that started them."""

from __future__ import annotations

import subprocess
from pathlib import Path

from solvent.cli.processes import solvent_command
from solvent.node import VERSION


def test_modules_in_the_working_directory_do_not_replace_installed_ones(tmp_path: Path) -> None:
    for name in ("solvent.py", "click.py"):
        (tmp_path / name).write_text("raise SystemExit('the wrong module')")
    done = subprocess.run(solvent_command("--version"), cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == (f"solvent, version {VERSION}\n", "")
