"""The inputs of a local run whose trainer has saved checkpoints, by which a later call continues its lineage.

They are kept beside the run's saved states, and are pruned with those.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from solvent.machine.atomic_files import write_atomically
from solvent.ml.local.folders import LocalResult
from solvent.ml.local.held_results import LATER_CALL_PREFIX, STATE_FILE, Workspace
from solvent.ml.local.run import LocalRun
from solvent.ml.local.saved_states import INPUTS_FOLDER
from solvent.ml.submitter.tasks.task_files import copy_bundle
from solvent.ml.training.bundle import Bundle, BundleRecord
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.pallets.tasks import TaskSpec

RUNS_FILE = "runs.bin"
NOT_INPUTS = (STATE_FILE, f"{LATER_CALL_PREFIX}*", "compared")


class _StoredRun(Record):
    """A run's spec, which may end before its bundle does, and the record that was fitted to its start."""

    spec: TaskSpec
    record: BundleRecord
    is_private: bool


class _StoredRuns(Record):
    """The runs of a lineage, the oldest first. Each has its bundle in the folder with its position."""

    runs: tuple[_StoredRun, ...]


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
    lineage: _StoredRuns = decode((folder / RUNS_FILE).read_bytes(), _StoredRuns)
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
