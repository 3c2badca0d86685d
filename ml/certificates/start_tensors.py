"""Finding the tensors that a replay starts from, by their certified roots, and noting whose each one is.

The reader's files are searched first. So a tensor counts as the publisher's only if the reader does not have it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import numpy as np

from solvent.certificates import NotChecked, Verified
from solvent.certificates.claims import WEIGHTS
from solvent.certificates.evidence import count, quote, show_hash
from solvent.certificates.folder import OR_LINKED, refuse_pointer
from solvent.certificates.records import SettledTask
from solvent.certificates.weights import MODEL_PREFIX, Leaf
from solvent.ml.certificates.folder_tensors import read_leaves
from solvent.ml.certificates.reader_base import download, list_cached, list_named_bases, list_weights
from solvent.ml.certificates.reader_inputs import Options, TaskOutcome
from solvent.ml.certificates.segments import IS_BROWSER, CannotReplay
from solvent.ml.progress import stage
from solvent.ml.training.hashing import hash_tensors, note_root
from solvent.ml.training.large_arrays import keep_on_disk
from solvent.ml.training.saved_models.input_files import read_start_leaves, read_start_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, dtype_name
from solvent.ml.training.weights.base_files import TensorIdentity, find_tensors
from solvent.ml.training.weights.start_weights import list_names
from solvent.ml.training.weights.weight_cache import read_shared
from solvent.runtime.commitments import state_tree

PUBLISHER = "the publisher"
BASE = "your copy of the base model"
READER_TASK = "your --task"
COMPARED_VALUES = 65_536
Leaves = Mapping[str, Leaf]


class MissingBase(CannotReplay):
    """Nobody has some tensors of a start. A base model may have them."""


class HashedState:
    """A state's ``tensors`` by leaf, its ``leaves`` by name, and its ``root``."""

    def __init__(self, state: Tensors) -> None:
        roots = hash_tensors(state)
        self.leaves = {name: Leaf(dtype_name(state[name]), state[name].shape, roots[name]) for name in sorted(state)}
        self.tensors = {leaf: state[name] for name, leaf in self.leaves.items()}
        self.root = state_tree((name, *leaf) for name, leaf in self.leaves.items()).root


class TensorFinder:
    """Finds tensors in the reader's base, task and hub cache, and in the folder. Mutable: it keeps what it found."""

    def __init__(self, verified: Verified, options: Options, outcome: TaskOutcome) -> None:
        self._verified = verified
        self._options = options
        self._bundle = next(iter(outcome.shards.values()), outcome.training)
        self._found: dict[Leaf, np.ndarray] = {}
        self._unreadable = ""
        """Why a file of the folder could not be read."""
        self.suppliers: dict[Leaf, str] = {}
        """Who supplied each tensor that was found, as a report names them."""

    @cached_property
    def base_state(self) -> HashedState | None:
        """``--base``, if it is a file that may be a whole state."""
        if self._options.base_file is not None:
            with suppress(ArtifactError, OSError):
                return HashedState(read_shared(self._options.base_file))
        return None

    def list_start(self, task: SettledTask) -> Leaves:
        """Return the leaves of a task's start. Raises `CannotReplay`, or `InvalidCertificate` for a false list."""
        try:
            leaves = read_start_leaves(self._verified.folder, task.spec)
        except NotChecked as error:
            self._unreadable = str(error)
            leaves = None
        if leaves is not None:
            return leaves
        for state in (self.base_state, self._task_state):
            if state is not None and state.root == task.spec.start:
                return state.leaves
        raise CannotReplay(
            self._unreadable
            or f"the folder does not list its first weights{OR_LINKED}, so a base model is not enough. Pass a --task "
            f"that gives them, or the state that training started from, with root {show_hash(task.spec.start)}, as "
            "--base"
        )

    def find(self, leaves: Leaves) -> Tensors:
        """Return the tensors with these leaves.

        :raises InvalidCertificate: A file of the folder contradicts its certificate.
        :raises CannotReplay: Nobody has some of them.
        """
        with stage("finding the weights"):
            self._search_everywhere(leaves)
        missing = self._list_missing(leaves)
        if missing:
            raise CannotReplay(self._unreadable) if self._unreadable else MissingBase(self._explain(missing))
        return {name: self._found[leaf] for name, leaf in leaves.items()}

    def add_computed(self, leaves: Leaves, state: Tensors) -> None:
        """Keep the tensors with these leaves that a replay has computed."""
        wanted = {name: state[name] for name in self._list_missing(leaves) if name in state}
        self._take(leaves, HashedState(wanted).tensors, PUBLISHER)

    def doubt_unrelated_base(self) -> None:
        """Doubt a ``--base`` that had none of the tensors found, apart from constant ones, which any model may have."""
        base = self._options.base
        if base is None or self._is_in_folder(base) or self.is_base_a_start():
            return
        varied = (leaf for leaf, array in self._found.items() if not _is_constant(array))
        suppliers = {self.suppliers[leaf] for leaf in varied}
        if suppliers and _name_base(base) not in suppliers:
            self._doubt_base("--base has none of the weights that the certified task started from.")

    def is_base_a_start(self) -> bool:
        """Return whether ``--base`` is the whole state that a certified task started from."""
        starts = {task.spec.start for task in self._verified.certified.lineage.values()}
        return self.base_state is not None and self.base_state.root in starts

    def _search_everywhere(self, leaves: Leaves) -> None:
        source = self._options.source
        if self._options.base is not None:
            self._search_base(leaves, self._options.base)
        if source is not None and source.is_file():
            self._take(leaves, self._task_state.tensors, READER_TASK)
        if self._options.base is None:
            for name in list_named_bases(self._verified):
                self._search_files(leaves, list_cached(name), _name_copy(name))
        self._take(leaves, self._published, PUBLISHER)
        self._search_files(leaves, self._weights_files, PUBLISHER)
        self._take(leaves, self._task_state.tensors, PUBLISHER)  # a compiled folder only repeats the certificate

    def _search_base(self, leaves: Leaves, base: Path) -> None:
        if self.base_state is not None:
            self._take(leaves, self.base_state.tensors, PUBLISHER if self._is_in_folder(base) else BASE)
        files = list_weights(base) if base.exists() else list_cached(base.as_posix())
        errors = self._search_files(leaves, files, _name_base(base))
        missing = set(self._list_missing(leaves).values())
        if not base.exists() and missing and (not files or missing - self._published.keys() - self._saved):
            files = self._downloaded
            errors += self._search_files(leaves, files, _name_base(base))
        elif base.exists() and not files:
            errors.append(f"{base} has no safetensors file")
        for error in errors:
            self._doubt_base(f"Cannot read --base: {error.rstrip('.')}.")

    def _search_files(self, leaves: Leaves, files: Iterable[Path], supplier: str) -> list[str]:
        """Search files for what is missing. Return why some could not be read."""
        errors = []
        for file in files:
            wanted = [TensorIdentity.of(name, *leaf) for name, leaf in self._list_missing(leaves).items()]
            try:
                refuse_pointer(file, file.name)
                matches = find_tensors(file, wanted)
                arrays = dict(matches) if IS_BROWSER else keep_on_disk(matches)  # a cast tensor is in no file
                found = {Leaf(dtype_name(array), array.shape, root): array for root, array in arrays.items()}
            except NotChecked as error:
                errors.append(str(error))
            except (ArtifactError, OSError) as error:
                errors.append(f"{quote(file.name)}: {quote(str(error))}")
            else:
                self._take(leaves, found, PUBLISHER if self._is_in_folder(file) else supplier)
        return errors

    def _take(self, leaves: Leaves, tensors: Mapping[Leaf, np.ndarray], supplier: str) -> None:
        for leaf in tensors.keys() & self._list_missing(leaves).values():
            self._found[leaf] = note_root(tensors[leaf], leaf.root)
            self.suppliers[leaf] = supplier

    def _list_missing(self, leaves: Leaves) -> Leaves:
        return {name: leaf for name, leaf in leaves.items() if leaf not in self._found}

    def _is_in_folder(self, path: Path) -> bool:
        """Return whether a path is the folder's own. In a hub cache, its files are links to other places."""
        place = path if path.is_dir() else path.parent
        return path.exists() and place.resolve().is_relative_to(self._verified.folder.resolve())

    def _doubt_base(self, reason: str) -> None:
        if reason not in self._verified.findings.unconfirmed:
            self._verified.findings.doubt(WEIGHTS, reason)

    def _explain(self, missing: Leaves) -> str:
        names = list_names([quote(name.removeprefix(MODEL_PREFIX)) for name in missing], 3)
        lack = "neither --base nor the folder has" if self._options.base else "the folder lacks"
        named = "".join(f", which the folder calls {quote(name)}," for name in list_named_bases(self._verified)[:1])
        return (
            f"{lack} {count(len(missing), 'tensor')} of the start: {names}{OR_LINKED}. Pass the base "
            f"model{named} as --base. If that lacks them, the publisher can add them with --include-data"
        )

    @cached_property
    def _downloaded(self) -> list[Path]:
        assert self._options.base is not None
        try:
            return download(self._verified, self._options.base.as_posix())
        except ArtifactError as error:
            self._doubt_base(f"Cannot read --base: {error}.")
            return []

    @cached_property
    def _task_state(self) -> HashedState:
        with suppress(ArtifactError, OSError):
            if self._bundle is not None:
                # A view has no cached root, which a compiled folder could have stated falsely.
                return HashedState({name: array.view() for name, array in self._bundle.start.items()})
        return HashedState({})

    @cached_property
    def _published(self) -> dict[Leaf, np.ndarray]:
        """The start tensors that the folder carries."""
        folder = self._verified.folder
        published: dict[Leaf, np.ndarray] = {}
        for spec in {task.spec.start: task.spec for task in self._verified.certified.lineage.values()}.values():
            try:
                if leaves := read_start_leaves(folder, spec):
                    published |= HashedState(read_start_tensors(folder, spec, leaves)).tensors
            except NotChecked as error:
                self._unreadable = str(error)
        return published

    @cached_property
    def _saved(self) -> set[Leaf]:
        """The leaves of the tensors in the folder's weights."""
        model = read_leaves(self._verified)
        return {leaf for name, leaf in model.items() if name not in self._verified.weights.omitted}

    @property
    def _weights_files(self) -> list[Path]:
        model_format = self._verified.weights.model_format
        return [self._verified.folder / name for name in (model_format.weights_file, *model_format.module_files)]


def _name_base(base: Path) -> str:
    """Return the supplier that ``--base`` is. A path does not show which model it has."""
    return BASE if base.exists() else _name_copy(base.as_posix())


def _name_copy(hub_name: str) -> str:
    return f"your copy of {quote(hub_name)}"


def _is_constant(array: np.ndarray) -> bool:
    """Return whether a tensor begins with one repeated value. One in half precision has two bytes for each."""
    first = array.reshape(-1)[:COMPARED_VALUES]
    return np.array_equal(first[2:], first[:-2])
