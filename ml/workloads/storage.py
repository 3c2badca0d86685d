"""The files of a training in shards: each shard's samples and bundles, and the states that merges still read."""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from pathlib import Path

import numpy as np

from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.results import Base
from solvent.ml.training.bundle import (
    DATA_FILE,
    ENVIRONMENT_FILE,
    FRESH_FILE,
    RECORD_FILE,
    SCALARS_FILE,
    START_FILE,
    TEST_FILE,
    Bundle,
    save_repository,
)
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.datasets.selection import SELECTION_FILE, save_selection
from solvent.ml.training.hashing import hash_tensors, join_roots
from solvent.ml.training.job import epoch_order
from solvent.ml.training.local_tensors import LOCAL_TENSORS_FILE, REFERENCE_FILE
from solvent.ml.training.tensor_files import map_tensors, parse_tensors, write_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, samples_layout
from solvent.runtime.codec import encode, replace
from solvent.runtime.vm.job import DataSource
from solvent.runtime.vm.program import Program

FIRST = "first"
"""The folder of a shard before its first round, in the workload's."""
DEALT = "dealt"
"""That of the samples which were dealt last."""
OPTIONAL_FILES = (LOCAL_TENSORS_FILE, REFERENCE_FILE, ENVIRONMENT_FILE, FRESH_FILE, SELECTION_FILE)


@dataclass(frozen=True)
class InMemoryStartBundle(Bundle):
    """A bundle whose start state stays in memory, since a round's tasks share most of it."""

    tensors: Tensors = field(compare=False)

    @property
    def start(self) -> Tensors:
        return dict(self.tensors)


def cut_samples(whole: Bundle, folder: Path, shards: int) -> list[Bundle]:
    """Split a bundle into folders. Shard k has every ``shards``-th sample from the k-th, so that sorted samples
    are spread evenly. Raises `InvalidRequest` if there are too few."""
    record = whole.record
    least = record.samples // shards
    if least < record.batch_size:
        raise InvalidRequest(
            f"{record.samples:,} samples in {shards} parts leave {least:,} for each, and a batch has "
            f"{record.batch_size:,}: use fewer parts"
        )
    return [_cut(whole, folder / f"shard-{shard}" / FIRST, slice(shard, None, shards)) for shard in range(shards)]


def deal_samples(whole: Bundle, folder: Path, places: range) -> Bundle:
    """Return the bundle with the samples at ``places`` in a sequence of shuffled epochs, until the next call."""
    record = whole.record
    passes, within = np.divmod(np.arange(places.start, places.stop, places.step), record.samples)
    rows = [
        _shuffle(record.data_root, record.samples, int(number))[within[passes == number]]
        for number in np.unique(passes)
    ]
    return _cut(whole, folder / DEALT, np.sort(np.concatenate(rows)))


@lru_cache(maxsize=2)
def _shuffle(root: bytes, samples: int, number: int) -> np.ndarray:
    return epoch_order(DataSource(root, samples, (), root, 1), number)


def _cut(whole: Bundle, folder: Path, rows: slice | np.ndarray) -> Bundle:
    layout = samples_layout(whole.record.fields, whole.record.samples)
    fields = {name: array[rows] for name, array in map_tensors(whole.data_file, layout).items()}
    write_tensors(folder / DATA_FILE, fields)
    save_selection(folder, whole.data_file, np.arange(whole.record.samples)[rows])
    link_common(whole, folder, SCALARS_FILE, START_FILE)
    save_repository(folder, whole.repository)
    count = len(next(iter(fields.values())))
    record = replace(whole.record, samples=count, data_root=data_root_of(fields, whole.record.fields))
    write_atomically(folder / RECORD_FILE, encode(record))
    return Bundle.open(folder)


def next_steps(shard: Bundle, folder: Path, first: int, steps: int, merge: Program | None, start: Tensors) -> Bundle:
    """Return a shard's bundle for ``steps`` steps from step ``first``. It starts from the output of the ``merge``
    program on the tensors ``start``; without a merge, these are the task file's uploaded weights."""
    record, width = shard.record, len(shard.record.scalar_names)
    rows = np.frombuffer(shard.scalars, "<f4").reshape(record.steps, width)[first : first + steps]
    folder.mkdir(parents=True, exist_ok=True)
    link_common(shard, folder, DATA_FILE)
    write_atomically(folder / SCALARS_FILE, rows.tobytes())
    if merge is None:
        link(shard.folder / START_FILE, folder / START_FILE)
        save_repository(folder, shard.repository)  # later rounds find the base with the nodes
    else:
        record = replace(record, init=encode(merge))
    record = replace(record, steps=steps)
    write_atomically(folder / RECORD_FILE, encode(record))
    return InMemoryStartBundle(folder, record, start)


def link_common(bundle: Bundle, folder: Path, *others: str) -> None:
    """Link into a folder the files that score, complete and certify a task's model, and ``others``."""
    present = [name for name in OPTIONAL_FILES if (bundle.folder / name).exists()]
    for name in (TEST_FILE, *present, *others):
        link(bundle.folder / name, folder / name)


def delete_samples(bundle: Bundle, kept: Bundle) -> None:
    """Delete a submitted task's samples, also from its ``kept`` copy, or every shard of every round would keep them."""
    for copy in (bundle, kept):
        (copy.folder / DATA_FILE).unlink(missing_ok=True)
    link_common(bundle, kept.folder)


def link(source: Path, target: Path) -> None:
    """Link a read-only file into another folder."""
    target.unlink(missing_ok=True)
    try:
        os.link(source, target)
    except OSError:  # another disk, or one without links
        shutil.copyfile(source, target)


FROZEN_FILE = "frozen"


class EndStateFolder:
    """A folder of states, named by their roots in hex. Mutable.

    ``frozen`` names the tensors that never change. Those that the task file ``brought`` are not stored again.
    """

    def __init__(self, folder: Path, frozen: Collection[str], brought: Tensors | None = None) -> None:
        self.folder, self._frozen = folder, frozen
        self._brought = {name: array for name, array in (brought or {}).items() if name in frozen}

    @cached_property
    def common(self) -> Tensors:
        """The frozen tensors of the first stored state, which all files omit."""
        return self._brought | self._read(FROZEN_FILE)

    def _read(self, name: str) -> Tensors:
        try:
            return note_roots(parse_tensors((self.folder / name).read_bytes()))
        except (FileNotFoundError, ArtifactError):
            return {}

    def read(self, task: bytes, root: str) -> Base | None:
        """Read a task's final state; None if it is missing or damaged."""
        state = dict(sorted((self.common | self._read(root)).items()))
        roots = hash_tensors(state)
        return Base(task, state, roots) if state and join_roots(state, roots).hex() == root else None

    def keep(self, base: Base, root: str) -> None:
        """Store a task's final state."""
        if new := {name: array for name, array in base.end.items() if name in self._frozen and name not in self.common}:
            self.common.update(new)
            write_tensors(self.folder / FROZEN_FILE, {x: y for x, y in self.common.items() if x not in self._brought})
        there = hash_tensors(self.common)
        own = {name: array for name, array in base.end.items() if there.get(name) != base.roots[name]}
        write_tensors(self.folder / root, own)

    def leave(self, roots: Collection[str]) -> None:
        """Delete all states except these."""
        for path in self.folder.glob("*"):
            if path.name not in (*roots, FROZEN_FILE):
                path.unlink()
