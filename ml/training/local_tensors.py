"""Where a compiled task keeps its secret: the weights of ``FEATURES``, or the matrix of ``MAPPED``.

Solvent's own folders hold the file itself. A folder that is compiled for the user may be published, so its file moves
to the data directory, and the folder keeps only a random name for it.
"""

from __future__ import annotations

import filecmp
import re
import secrets
from pathlib import Path

from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.machine.directories import data_path

LOCAL_TENSORS_FILE = "home.safetensors"
REFERENCE_FILE = "local_tensors.txt"
"""The file that names a compiled folder's tensors in `local_tensors_folder`."""
REFERENCE_LENGTH = 32
_REFERENCE = re.compile(f"[0-9a-f]{{{REFERENCE_LENGTH}}}")


def local_tensors_folder() -> Path:
    """Return the directory of the tensors that were moved out of compiled folders."""
    return data_path("local-tensors")


def find_local_tensors(folder: Path) -> Path | None:
    """Return the file of a compiled folder's local tensors; None if this machine has none."""
    path = folder / LOCAL_TENSORS_FILE
    if not path.is_file():
        path = find_referenced(folder) or path
    return path if path.is_file() else None


def find_referenced(folder: Path) -> Path | None:
    """Return where this machine would keep the tensors that were moved out of a folder; None if it names none."""
    if not (folder / REFERENCE_FILE).is_file():
        return None
    reference = (folder / REFERENCE_FILE).read_text("ascii", errors="replace")
    return _path_of(reference) if _REFERENCE.fullmatch(reference) else None  # the folder may be somebody else's


def move_local_tensors_out(folder: Path) -> Path | None:
    """Make a compiled folder safe to publish. Return where its local tensors now are; None if it held none."""
    source = folder / LOCAL_TENSORS_FILE
    if not source.is_file():
        return None
    local_tensors_folder().mkdir(parents=True, exist_ok=True, mode=0o700)
    stored = (path for path in local_tensors_folder().glob("*.safetensors") if _REFERENCE.fullmatch(path.stem))
    target = next((path for path in stored if filecmp.cmp(path, source, shallow=False)), None)
    if target is None:
        target = _path_of(secrets.token_hex(REFERENCE_LENGTH // 2))  # a hash would confirm a guess of the weights
        write_atomically(target, source.read_bytes(), PRIVATE)
    write_atomically(folder / REFERENCE_FILE, target.stem.encode())
    source.unlink()
    return target


def _path_of(reference: str) -> Path:
    return local_tensors_folder() / f"{reference}.safetensors"
