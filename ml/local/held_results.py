"""The local results that models hold in this process. A later call continues one, or certifies it."""

from __future__ import annotations

import weakref
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp

from torch import nn

from solvent.ml.backend.inputs.cache_holds import holding_weights
from solvent.ml.backend.objects.digests import digest_weight_roots
from solvent.ml.backend.objects.origin import StateDigests
from solvent.ml.local.folders import LocalResult
from solvent.ml.training.hashing import get_root, note_root
from solvent.ml.training.large_arrays import LARGE, find_read_only_mapping
from solvent.ml.training.tensor_files import map_file, write_tensors
from solvent.ml.training.tensors import Tensors

STATE_FILE = "final.safetensors"
LATER_CALL_PREFIX = "call-"
"""How the names of the folders begin that a workspace has within its first."""


class Workspace:
    """A temporary folder for the compiled calls of one model. It is deleted with this object, or at exit."""

    def __init__(self) -> None:
        contexts = ExitStack()
        self._folder = contexts.enter_context(holding_weights())
        self._is_used = False
        weakref.finalize(self, contexts.close)

    def make_folder(self) -> Path:
        """Return an empty folder. The cache keeps the weights of the first one, which the later ones inherit."""
        if self._is_used:
            return Path(mkdtemp(prefix=LATER_CALL_PREFIX, dir=self._folder))
        self._is_used = True
        return self._folder


@dataclass(frozen=True)
class HeldResult:
    """The local tasks that led to a model's weights, the oldest first, and the last one's final ``state``."""

    lineage: tuple[LocalResult, ...]
    state: Tensors
    digests: StateDigests
    """Of the model and the optimizer, when they had just got that state."""
    workspace: Workspace
    """Has the bundles of the lineage."""


_HELD = weakref.WeakKeyDictionary[nn.Module, HeldResult]()


def find_held(model: nn.Module) -> HeldResult | None:
    """Return the result of the latest local call with a model, unless its weights have changed since."""
    held = _HELD.get(model)
    return held if held is not None and held.digests.weights == digest_weight_roots(model) else None


def remember_held(model: nn.Module, held: HeldResult) -> None:
    """Keep a result for as long as its model lives, or until the next one."""
    _HELD[model] = held


def move_to_disk(state: Tensors, folder: Path) -> Tensors:
    """Return an equal state that takes little memory. Its roots must be cached, and stay so."""
    in_memory = {name: array for name, array in state.items() if find_read_only_mapping(array) is None}
    if sum(array.nbytes for array in in_memory.values()) < LARGE:
        return state
    try:
        write_tensors(folder / STATE_FILE, in_memory, is_cached=False)
    except OSError:  # the model is trained, so a full disk must not fail the call
        return state
    mapped = map_file(folder / STATE_FILE)
    return state | {name: note_root(mapped[name], root) for name in in_memory if (root := get_root(state[name]))}
