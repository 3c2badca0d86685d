"""The inputs of a local run whose trainer has saved checkpoints, by which a later call continues its lineage.

They are kept beside the run's saved states, and are pruned with those.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.local.folders import LocalResult
from solvent.ml.local.held_results import LATER_CALL_PREFIX, STATE_FILE, Workspace
from solvent.ml.local.run import LocalRun
from solvent.ml.local.saved_states import INPUTS_FOLDER
from solvent.ml.training.bundle import Bundle, BundleRecord
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.pallets.tasks import TaskSpec

RUNS_FILE = "runs.bin"
NOT_INPUTS = (STATE_FILE, f"{LATER_CALL_PREFIX}*", "compared")
STOP_SUFFIX = ".json"


@dataclass(frozen=True)
class Stop:
    """A state of a run that was loaded: the number of its ``updates``, and the digest of the ``optimizer``."""

    updates: int
    optimizer: str


class _StoredRun(Record):
    """A run's spec, which may end before its bundle does, and the record that was fitted to its start."""

    spec: TaskSpec
    record: BundleRecord
    is_private: bool


class _StoredRuns(Record):
    """The runs of a lineage, the oldest first. Each has its bundle in the folder with its position."""

    runs: tuple[_StoredRun, ...]


def name_stop(weights: str) -> str:
    """Return the name of the file that tells where a run had the weights with a digest."""
    return hashlib.blake2b(weights.encode(), digest_size=16).hexdigest() + STOP_SUFFIX


def write_stop(states: Path, weights: str, stop: Stop) -> None:
    """Store where the run with this folder of states had some weights. Raises `OSError`."""
    write_atomically(states / name_stop(weights), json.dumps(asdict(stop)).encode())


def read_stop(states: Path, weights: str) -> Stop | None:
    """Return what `write_stop` has stored; None if that is missing or damaged."""
    try:
        stored = json.loads((states / name_stop(weights)).read_bytes())
        return Stop(stored["updates"], stored["optimizer"])
    except (OSError, ValueError, TypeError, KeyError):
        return None


def store_run(run: LocalRun, ancestors: Sequence[LocalResult], is_private: bool) -> None:
    """Keep the inputs of a run and its ancestors, unless that has been done. Raises `OSError`."""
    if run.saved is None or (folder := run.saved.folder / INPUTS_FOLDER).joinpath(RUNS_FILE).exists():
        return
    lineage = [(task.spec, bundle, task.is_private) for task, bundle in ancestors]
    lineage.append((run.spec, run.bundle, is_private))
    for position, (_, bundle, _) in enumerate(lineage):
        copy_bundle(bundle, folder / str(position), NOT_INPUTS)
    runs = tuple(_StoredRun(spec, bundle.record, private) for spec, bundle, private in lineage)
    write_atomically(folder / RUNS_FILE, encode(_StoredRuns(runs)))


def reopen_run(states: Path, device: str, workspace: Workspace) -> tuple[LocalRun, tuple[LocalResult, ...], bool]:
    """Return the run with this folder of states, its ancestors, and whether it is private.

    :raises SolventError: or `OSError`, if its inputs are gone or damaged.
    """
    folder = states / INPUTS_FOLDER
    stored_runs = (folder / RUNS_FILE).read_bytes()
    lineage: _StoredRuns = decode(stored_runs, _StoredRuns, max_bytes=len(stored_runs))  # each run adds its programs
    *earlier, last = lineage.runs
    ancestors: list[LocalResult] = []
    base = None

    def open_next(stored: _StoredRun) -> LocalRun:
        bundle = Bundle(workspace.make_folder(), stored.record)
        copy_bundle(Bundle(folder / str(len(ancestors)), stored.record), bundle.folder)
        return LocalRun(bundle, stored.spec.seed, stored.spec.checkpoint_interval, device=device, base=base)

    for stored in earlier:
        run = open_next(stored)
        with run.showing_progress():
            result, state = run.finish(stored.spec.steps, stored.is_private)
        ancestors.append(result)
        base = result.task, state
    run = open_next(last)
    if run.spec != last.spec:
        raise ArtifactError(f"{folder} has the inputs of another run")
    return run, tuple(ancestors), last.is_private
