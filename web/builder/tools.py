"""Running the build's tools, and keeping what they made."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

WEB = Path(__file__).resolve().parents[1]
ROOT = WEB.parent
CACHE = ROOT / "build" / "verifier-cache"


class BuildError(Exception):
    """The page cannot be built. The message says why."""


def run_tool(*command: str | Path, folder: Path | None = None) -> None:
    """Run a program in a folder. Raises `BuildError` with its output if it fails."""
    try:
        subprocess.run(command, cwd=folder, check=True, capture_output=True, text=True)
    except FileNotFoundError:
        raise BuildError(f"{command[0]} is not installed. On Debian: apt-get install nodejs npm") from None
    except subprocess.CalledProcessError as error:
        raise BuildError(f"{command[0]} failed:\n{(error.stdout + error.stderr)[-4000:]}") from None


def make_once(folder: Path, fill: Callable[[Path], object]) -> Path:
    """Return a folder of the cache. If it is missing, ``fill`` makes it, under another name until it is complete."""
    if not folder.exists():
        print(f"Preparing {folder.name}", flush=True)
        folder.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=folder.parent) as scratch:
            draft = Path(scratch, "draft")
            draft.mkdir()
            fill(draft)
            if not folder.exists():  # another build may share the cache
                draft.rename(folder)
    return folder
