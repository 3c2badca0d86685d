"""Cutting a part out of a recorded training, as a task that starts from the proof of the part before it.

The chain lets a task continue only a settled one. So such a part is a training of its own: it has its steps' batches,
scalars and programs, and its init program copies the state that it is given. Its lineage shows where that comes from.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from solvent.formats.step_programs import cut_steps
from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.submitter.tasks.results import Base
from solvent.ml.training.bundle import DATA_FILE, RECORD_FILE, SCALARS_FILE, Bundle
from solvent.ml.training.cut_inputs import cut_inputs
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.local import read_inputs
from solvent.ml.training.proof import build_copy_program, state_layout
from solvent.ml.training.tensor_files import write_tensors
from solvent.ml.training.tensors import Layout, Tensors
from solvent.runtime import codec
from solvent.runtime.commitments import state_leaf
from solvent.runtime.pallets import proofs
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.trees import Tree

TRACED_AT_ONCE = 256
"""The most tensors in one call that shows a part's lineage, which keeps that call far below a block's size."""


@dataclass(frozen=True)
class PartBundle(Bundle):
    """A part that starts from the final state of a ``predecessor``. Without one, it can only be priced."""

    predecessor: Base | None = field(compare=False)

    @cached_property
    def has_weights(self) -> bool:
        return self.predecessor is not None

    @property
    def start(self) -> Tensors:
        assert self.predecessor is not None
        return self.predecessor.view_end()

    @property
    def start_task(self) -> bytes:
        return self.predecessor.task if self.predecessor else b""

    @cached_property
    def start_roots(self) -> dict[str, bytes]:
        return dict(self.predecessor.roots) if self.predecessor else dict.fromkeys(self.start_layout, bytes(32))


def cut_part(whole: Bundle, folder: Path, steps: range, predecessor: Base | None) -> PartBundle:
    """Write the bundle of some ``steps`` of a recorded training into a folder."""
    inputs = cut_inputs(read_inputs(whole), whole.record.batch_size, steps)
    copy_bundle(whole, folder, ignored=(DATA_FILE, SCALARS_FILE, RECORD_FILE))
    write_tensors(folder / DATA_FILE, inputs.fields)
    write_atomically(folder / SCALARS_FILE, inputs.scalars.tobytes())
    record = codec.replace(
        whole.record,
        train=cut_steps(whole.record.train, steps),
        steps=len(steps),
        samples=len(steps) * whole.record.batch_size,
        data_root=data_root_of(inputs.fields, whole.record.fields),
    )
    if check_steps(record.train).first.root != whole.programs.first.root:  # only that one reads whole held-out batches
        record = codec.replace(record, test_samples=0)
    # As for a continued task, the folder keeps the training's own init program, by which its frozen weights are read.
    write_atomically(folder / RECORD_FILE, codec.encode(record))
    copy = build_copy_program(state_layout(whole.programs.first))
    return PartBundle(folder, codec.replace(record, init=codec.encode(copy)), predecessor)


def trace_part(task_id: bytes, predecessor: bytes, layout: Layout, roots: dict[str, bytes]) -> list[proofs.TraceStart]:
    """Return the calls which prove that a part starts from the final state of its predecessor."""
    names = sorted(layout)
    tree = Tree([state_leaf(name, *layout[name], roots[name]) for name in names])
    tensors = []
    for index, name in enumerate(names):
        dtype, shape = layout[name]
        path = tree.path(index)
        tensors.append(proofs.Shared(name, dtype, shape, roots[name], index, path, index, path))
    width = len(names)
    return [
        proofs.TraceStart(task_id, predecessor, "", width, width, tuple(tensors[first : first + TRACED_AT_ONCE]))
        for first in range(0, width, TRACED_AT_ONCE)
    ]
