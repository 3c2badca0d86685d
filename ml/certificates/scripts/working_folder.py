"""The working directory of a ``--task`` script that was published in a folder's ``reproduce/``."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from solvent.certificates.folder import INPUTS_FOLDER


def build_working_folder(script: Path, arguments: Sequence[str], certified: Path, scratch: Path) -> Path:
    """Return the folder to run a script in: the current one, unless the script is in ``reproduce/``.

    Such a script gets a folder of links to the files there, so that what it saves does not change the ``certified``
    folder. What it names, but ``reproduce/`` lacks, is taken from beside the script, or from the current folder.
    """
    published = (certified / INPUTS_FOLDER).resolve()
    beside = script.parent.resolve()  # in a hub's cache, the script itself is a link to elsewhere
    if not beside.is_relative_to(published) or Path.cwd().is_relative_to(published):
        return Path.cwd()
    if sys.platform == "win32":  # links need a privilege there
        return published
    folder = scratch.absolute() / INPUTS_FOLDER
    shutil.copytree(published, folder, copy_function=os.symlink, dirs_exist_ok=True)
    for directory, _, _ in os.walk(folder):
        Path(directory).chmod(0o700)  # the published ones may be read-only
    text = " ".join([os.fsdecode(script.read_bytes()), *(f"'{argument}'" for argument in arguments)])
    for entry in (*beside.iterdir(), *Path.cwd().iterdir()):
        is_named = re.search(rf"""["'=](\./)?{re.escape(entry.name)}["'/]""", text)
        if is_named and not os.path.lexists(folder / entry.name):
            (folder / entry.name).symlink_to(entry)
    return folder


def anchor_arguments(arguments: Sequence[str]) -> list[str]:
    """Return a script's arguments with each path above the current folder made absolute."""
    return [re.sub(r"^(--[\w-]+=)?(?=\.\./)", lambda match: f"{match[0]}{Path.cwd()}/", one) for one in arguments]
