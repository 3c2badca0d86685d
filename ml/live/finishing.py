"""Turning a journal into an ordinary task: a bundle, and the roots of its checkpoints. No step runs again."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path

import numpy as np

from solvent.certificates.evidence import LocalTask
from solvent.machine.atomic_files import write_atomically, write_pieces
from solvent.ml.backend.inputs.embedded_tensors import upload_rows
from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.capture.batches.step_shapes import build_order
from solvent.ml.live.checkpoints import choose_interval
from solvent.ml.live.engine import compute_first_state
from solvent.ml.live.journal import Journal
from solvent.ml.live.plan import Plan
from solvent.ml.live.shelves import Shelf
from solvent.ml.local.folders import LocalResult, build_local_spec
from solvent.ml.progress import stage
from solvent.ml.training import bundle as bundles
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.datasets.repeated_rows import INDEX, map_samples
from solvent.ml.training.hashing import compute_state_root, hash_tensors, join_roots
from solvent.ml.training.job import epoch_order
from solvent.ml.training.large_arrays import allocate_array
from solvent.ml.training.tensor_files import FILE_ORDER, PIECE_BYTES, encode_header, write_tensors
from solvent.ml.training.tensors import DTYPES, Tensors, samples_layout
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.vm.job import DataSource, Field

OF_FIRST_PROGRAM = (
    bundles.DATA_FILE,
    bundles.TEST_FILE,
    bundles.SCALARS_FILE,
    bundles.RECORD_FILE,
    bundles.HYPERPARAMETERS_FILE,
    bundles.FORMS_FILE,
    bundles.TRACED_FORMS_FILE,
    bundles.UNREPORTED_FORMS_FILE,
)
"""The files of the first program's bundle that are about its made-up training."""


def write_bundle(journal: Journal, steps: int, plan: Plan, first: Bundle, folder: Path) -> Bundle:
    """Write the bundle of a journal's first ``steps``, whose programs are those of the ``plan``."""
    layout = plan.layout
    sample_count = steps * layout.batch_size
    copy_bundle(first, folder, OF_FIRST_PROGRAM)
    with stage("storing the batches"):
        _write_samples(journal, steps, plan, folder / bundles.DATA_FILE)
    write_tensors(folder / bundles.TEST_FILE, {name: rows[:0] for name, rows in layout.allocate_batch().items()})

    order = np.frombuffer(journal.order[:steps], np.uint8)
    table = plan.allocate_scalars(steps)
    for index in range(len(plan.programs)):
        table[np.ix_(order == index, plan.list_columns(index))] = journal.map_records(index, steps)["scalars"]
    write_atomically(folder / bundles.SCALARS_FILE, table.tobytes())

    samples = map_samples(folder / bundles.DATA_FILE, samples_layout(layout.fields, sample_count))
    with stage("hashing the data", sample_count, "samples") as advance:
        data_root = data_root_of(samples, layout.fields, advance)
    record = replace(
        first.record,
        train=plan.pack(build_order(order) if len(plan.programs) > 1 else b"\0"),
        init=plan.init,
        data_root=data_root,
        samples=sample_count,
        fields=layout.fields,
        batch_size=layout.batch_size,
        steps=steps,
        scalar_names=plan.scalar_names,
    )
    write_atomically(folder / bundles.RECORD_FILE, encode(record))
    return upload_rows(Bundle(folder, record))


def build_result(journal: Journal, plan: Plan, first: Bundle, bundle: Bundle, state: Tensors) -> LocalResult:
    """Return the task of a bundle that `write_bundle` has written, and that ends in ``state``."""
    steps = bundle.record.steps
    assert bundle.seed is not None
    spec = build_local_spec(bundle, bundle.seed, RECORDED_ORDER, choose_interval(steps))
    # A checkpoint has the roots of the tensors that the programs until then could change.
    first_roots = hash_tensors(compute_first_state(first) | plan.make_constants())
    inner = range(spec.checkpoint_interval, steps, spec.checkpoint_interval)
    changed = journal.read_roots(inner)
    roots = [join_roots(state, first_roots | (changed[step] if step else {})) for step in (0, *inner)]
    return LocalResult(LocalTask(spec, (*roots, compute_state_root(state)), False), bundle)


class _Column:
    """A field of the task's samples: the rows that its samples have, and which of them each has. Mutable."""

    def __init__(self, field: Field, uses: Mapping[Shelf, Sequence[tuple[np.ndarray, np.ndarray]]], count: int) -> None:
        """:param uses: for each shelf, arrays of samples, and the numbers of their rows."""
        self.field = field
        self.index = allocate_array((count,), np.uint32)
        self._used: dict[Shelf, np.ndarray] = {}
        # The rows of later steps, and of other fields, must stay out of the file.
        for shelf, pairs in uses.items():
            self._used[shelf] = np.zeros(shelf.file.count, np.bool_)
            for _, numbers in pairs:
                self._used[shelf][numbers] = True
        self._has_blank = sum(samples.size for pairs in uses.values() for samples, _ in pairs) < count
        self.index[:] = 0
        self.row_count = int(self._has_blank)
        for shelf, pairs in uses.items():
            places = np.cumsum(self._used[shelf], dtype=np.uint32) - 1 + self.row_count
            for samples, numbers in pairs:
                self.index[samples] = places[numbers]
            self.row_count += int(self._used[shelf].sum())

    @property
    def is_repeated(self) -> bool:
        """Whether the file is smaller with the distinct rows and an index than with all samples."""
        row_bytes = tensor_bytes(self.field.dtype, self.field.shape)
        return self.row_count * row_bytes + self.index.nbytes < len(self.index) * row_bytes

    def encode_rows(self) -> Iterator[memoryview]:
        """Yield the bytes of the distinct rows if it `is_repeated`, and else those of all samples."""
        blank = np.zeros((1, *self.field.shape), DTYPES[self.field.dtype])
        numbers = {shelf: np.flatnonzero(is_used) for shelf, is_used in self._used.items()}
        wanted = np.arange(self.row_count) if self.is_repeated else self.index
        count = max(PIECE_BYTES // blank.nbytes, 1)
        for start in range(0, len(wanted), count):
            places = wanted[start : start + count].astype(np.int64) - self._has_blank
            piece = np.zeros((len(places), *self.field.shape), blank.dtype)
            for shelf, own in numbers.items():
                is_own = (places >= 0) & (places < len(own))
                region = piece[tuple(map(slice, (len(piece), *shelf.file.item.shape)))]
                region[is_own] = shelf.read(own[places[is_own]])
                places -= len(own)
            yield piece.reshape(-1).view(np.uint8).data


def _write_samples(journal: Journal, steps: int, plan: Plan, path: Path) -> None:
    """Write the samples in the inverse of the order in which the task reads them. Unread parts of a batch are 0."""
    layout = plan.layout
    count = steps * layout.batch_size
    source = DataSource(RECORDED_ORDER, count, (), RECORDED_ORDER, layout.batch_size)
    samples_of_step = epoch_order(source, 0).reshape(steps, -1)
    order = np.frombuffer(journal.order[:steps], np.uint8)
    uses: dict[str, dict[Shelf, list[tuple[np.ndarray, np.ndarray]]]] = {field.name: {} for field in layout.fields}
    for index, (program, names) in enumerate(zip(plan.programs, layout.stored_names, strict=True)):
        records = journal.map_records(index, steps)
        samples = samples_of_step[order == index]
        for place, (cut, name) in enumerate(zip(program.cuts, names, strict=True)):
            pairs = uses[name].setdefault(journal.open_shelf(cut), [])
            pairs.append((samples[:, : cut.rows], records[f"rows{place}"]))

    kinds: dict[str, tuple[str, tuple[int, ...]]] = {}
    contents: dict[str, Iterator[memoryview]] = {}
    for field in layout.fields:
        column = _Column(field, uses[field.name], count)
        kinds[field.name] = (field.dtype, (column.row_count if column.is_repeated else count, *field.shape))
        contents[field.name] = column.encode_rows()
        if column.is_repeated:
            kinds[field.name + INDEX] = ("u32", (count,))
            contents[field.name + INDEX] = iter([column.index.view(np.uint8).data])
    in_order = sorted(kinds, key=lambda name: (FILE_ORDER.index(kinds[name][0]), name))
    header = encode_header({name: kinds[name] for name in in_order})
    write_pieces(path, chain([header], *(contents[name] for name in in_order)))
