"""Where a ``--task`` script runs. One that was published in a folder runs in a copy, so that it cannot change that."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from solvent.certificates.folder import INPUTS_FOLDER
from solvent.ml.certificates.scripts.notebooks import is_notebook

Copies = dict[Path, Path]
"""The last copy of each published file. Further copies share its bytes, unless a script has changed it."""


def prepare_script(
    script: Path, arguments: Sequence[str], certified: Path, scratch: Path, copies: Copies
) -> tuple[Path, Path]:
    """Return the file to run for a script, and its working directory.

    A published script runs in the copy's ``reproduce/``, and a notebook in its own directory, as in Jupyter. What it
    names, but lacks there, is taken from beside it, or from the current folder.
    """
    certified = certified.resolve()
    published = certified / INPUTS_FOLDER
    beside = script.parent.resolve()  # in a hub's cache, the script itself is a link to elsewhere
    current = Path.cwd()
    if not beside.is_relative_to(certified if is_notebook(script) else published):
        return script, script.parent if is_notebook(script) else current
    text = " ".join([os.fsdecode(script.read_bytes()), *(f"'{argument}'" for argument in arguments)])
    names_inputs = re.search(r"""inputs(["'/\\]|.*safetensors)""", text)
    unread = {certified / ".git", *([] if names_inputs else [published / "inputs"])}
    copier = _Copier(certified, scratch.resolve() / "folder", unread, copies)
    copier.root.parent.mkdir(parents=True, exist_ok=True)
    copier.copy(certified, copier.root)
    own = beside if is_notebook(script) else current if current.is_relative_to(published) else published
    directory = copier.locate(own)
    for entry in (*beside.iterdir(), *current.iterdir()):
        is_named = re.search(rf"""["'=](\./)?{re.escape(entry.name)}["'/\\]""", text)
        if is_named and not os.path.lexists(directory / entry.name):
            copier.provide(entry, directory / entry.name)
    for name in re.findall(r"""\.\./\.\./([^"'/\\\n]+)""", text):  # beside the folder, as seen from reproduce/
        source, target = certified.parent / name, copier.root.parent / name
        if os.path.lexists(source) and not os.path.lexists(target):
            copier.provide(source, target)
    return copier.locate(beside) / script.name, directory


@dataclass(frozen=True)
class _Copier:
    """Makes paths through which nothing in the ``certified`` folder is reached. ``root`` stands for that folder."""

    certified: Path
    root: Path
    unread: set[Path]
    copies: Copies

    def locate(self, path: Path) -> Path:
        return self.root / path.relative_to(self.certified)

    def provide(self, source: Path, target: Path) -> None:
        """Link one of the reader's files or directories, but copy what it has of the certified folder."""
        real = source if source.is_relative_to(self.certified) else source.resolve()
        if real.is_relative_to(self.certified):
            self.copy(real, target)
        elif self.certified.is_relative_to(real) and not source.is_symlink():
            target.mkdir()
            for entry in real.iterdir():
                self.provide(entry, target / entry.name)
        elif sys.platform != "win32":  # links need a privilege there
            target.symlink_to(real)

    def copy(self, source: Path, target: Path) -> None:
        """Copy a part of the certified folder."""
        if source.is_file():
            earlier = self.copies.get(source)
            if earlier and earlier.is_file() and _identify(earlier) == _identify(source):
                target.hardlink_to(earlier)
            else:
                shutil.copy2(source, target)
                target.chmod(target.stat().st_mode | 0o600)  # a published file may be read-only
            self.copies[source] = target
        elif source.is_symlink():
            real = Path(os.path.realpath(source))
            target.symlink_to(self.locate(real) if real.is_relative_to(self.certified) else real)
        elif source.is_dir() and source not in self.unread:
            target.mkdir()
            for entry in source.iterdir():
                self.copy(entry, target / entry.name)


def _identify(file: Path) -> tuple[int, int]:
    status = file.stat()
    return status.st_size, status.st_mtime_ns


def anchor_arguments(arguments: Sequence[str]) -> list[str]:
    """Return a script's arguments with each path above the current folder made absolute."""
    return [re.sub(r"^(--[\w-]+=)?(?=\.\./)", lambda match: f"{match[0]}{Path.cwd()}/", one) for one in arguments]
