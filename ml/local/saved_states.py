"""The states that local runs save, so that a killed run resumes. They are a cache: each can be computed again.

A run's folder is named by the digest of its inputs and seed. A file has all that is needed to resume after one step,
is written atomically, and has its checksum in its name. So equal runs share a folder without a lock.
"""

from __future__ import annotations

import re
import shutil
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.machine.atomic_files import delete_abandoned
from solvent.machine.directories import data_path
from solvent.ml import training
from solvent.ml.backend.inputs.cache_holds import read_limit

if TYPE_CHECKING:
    from solvent.ml.training.tensors import Tensors

FILE_NAME = re.compile(r"([0-9]+)-([0-9a-f]{64})\.safetensors")
"""The number of steps that are done, and the root of the file's tensors."""
INPUTS_FOLDER = "inputs"
"""In a run's folder, its programs and rows, if it keeps them. They are deleted with its last state."""


def states_folder() -> Path:
    """Return the directory with a folder for each local run."""
    return data_path("states")


def prune_states(limit: int, kept: Collection[Path] = ()) -> int:
    """Delete saved states, the oldest first, down to ``limit`` bytes. Return the bytes freed."""
    files = []
    input_bytes = Counter[Path]()
    for folder in states_folder().glob("*"):
        with suppress(OSError):  # another process is pruning it
            delete_abandoned(folder / "*")
            files += [(path.stat().st_mtime_ns, path.stat().st_size, path) for path in _list_files(folder).values()]
            input_bytes[folder] = sum(path.stat().st_size for path in (folder / INPUTS_FOLDER).rglob("*"))
    excess = sum(size for _, size, _ in files) + input_bytes.total() - limit
    freed = 0
    for _, size, path in sorted(files):
        if freed < excess and path not in kept:
            with suppress(OSError):  # Windows cannot delete a file that is mapped
                path.unlink()
                freed += size
            if not _list_files(path.parent):
                shutil.rmtree(path.parent, ignore_errors=True)
                freed += input_bytes[path.parent]
    return freed


def _list_files(folder: Path) -> dict[int, Path]:
    """Return a run's files by their step."""
    with suppress(OSError):
        return {int(match[1]): path for path in folder.iterdir() if (match := FILE_NAME.fullmatch(path.name))}
    return {}


class SavedStates:
    """The files of one run. Mutable.

    :ivar files: Those that were there at the start or have been written since, by step. Any may have been pruned.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.files = _list_files(folder)

    @property
    def has_sibling(self) -> bool:
        """Whether another run has saved a state whose folder has the same name up to the dash."""
        prefix, _, _ = self.folder.name.partition("-")
        return any(folder != self.folder and _list_files(folder) for folder in self.folder.parent.glob(f"{prefix}-*"))

    def choose_limit(self) -> int:
        """Return the most bytes for the states of all runs. They must leave room for a trainer's own checkpoints."""
        with suppress(OSError):  # another process has pruned the folder
            return min(read_limit(), shutil.disk_usage(self.folder).free // 2)
        return read_limit()

    def read(self, step: int) -> Tensors | None:
        """Memory-map the tensors that were saved after a step; None if they are gone or damaged."""
        from solvent.ml.training.checkpoints.partial_checkpoints import note_roots

        path = self.files.get(step)
        if path is None:
            return None
        with suppress(OSError, training.tensors.ArtifactError):
            tensors = note_roots(training.tensor_files.map_file(path))
            if path == self._name_file(step, tensors):
                return tensors
        self.delete(step)
        return None

    def write(self, step: int, tensors: Tensors) -> None:
        """Save tensors, for this user alone. Raises `OSError`."""
        self.folder.mkdir(0o700, parents=True, exist_ok=True)
        path = self._name_file(step, tensors)
        training.tensor_files.write_tensors(path, tensors, is_cached=False)
        self.files[step] = path

    def delete(self, step: int) -> None:
        """Delete the file of a step, if there is one."""
        if path := self.files.pop(step, None):
            with suppress(OSError):
                path.unlink()

    def delete_all(self) -> None:
        """Delete the run's folder."""
        self.files.clear()
        shutil.rmtree(self.folder, ignore_errors=True)

    def _name_file(self, step: int, tensors: Tensors) -> Path:
        return self.folder / f"{step}-{training.hashing.compute_state_root(tensors).hex()}.safetensors"
