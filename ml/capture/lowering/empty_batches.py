"""Finding out whether a loss may get a batch in which it ignores every label.

A mean with class weights needs one more operation for such a batch. A program without it is right for all other data,
and keeps its bytes, by which paid tasks and certificates are recognised.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import numpy as np

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.exact.executor import Executor
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.job import standalone_job
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Program

_SAMPLES = ContextVar[tuple[Dataset, np.ndarray | None] | None]("samples", default=None)


@contextmanager
def lowering_for(samples: Dataset, order: np.ndarray | None) -> Iterator[None]:
    """Lower steps in this block for these samples, which they read in this ``order``, or else shuffled."""
    token = _SAMPLES.set((samples, order))
    try:
        yield
    finally:
        _SAMPLES.reset(token)


def may_ignore_all(builder: Builder, is_ignored: Ref) -> bool:
    """Return whether a mask may be true everywhere in some step. It may if it depends on more than the samples."""
    known = _SAMPLES.get()
    program = _isolate(builder, is_ignored)
    if known is None or not program.inputs or any(source.kind != "batch" for source in program.inputs):
        return True
    samples, order = known
    size = program.inputs[0].shape[0]
    checked = check_program(program)
    executor = Executor(checked)
    job = standalone_job(checked)

    def compute_masks(rows: np.ndarray) -> Iterator[np.ndarray]:
        for batch_rows in np.resize(rows, (-(-len(rows) // size), size)):
            batch = {source.name: samples.fields[source.name][batch_rows] for source in program.inputs}
            yield executor.run_step({}, job, 0, batch, ()).metrics["mask"]

    if order is not None:
        return any(mask.all() for mask in compute_masks(order))
    unlabelled = sum(_count_unlabelled(mask, size) for mask in compute_masks(np.arange(len(samples))))
    return 2 * unlabelled >= min(size, len(samples))  # a batch that spans two epochs may have a sample twice


def _count_unlabelled(mask: np.ndarray, size: int) -> int:
    """Return at most how many of a batch's ``size`` samples have no label, whichever dimension counts them."""
    if mask.size % size:
        return size * int(mask.any())
    return int(max(mask.reshape(size, -1).all(axis=1).sum(), mask.reshape(-1, size).all(axis=0).sum()))


def _isolate(builder: Builder, mask: Ref) -> Program:
    """Return a program that computes only a mask, and has only the inputs that it reads."""
    scratch = copy.deepcopy(builder)
    # Only inputs of the state can be left out, so all pose as such.
    originals = {str(index): source for index, source in enumerate(builder.inputs)}
    scratch.inputs = tuple(replace(source, kind="state", name=name) for name, source in originals.items())
    program = scratch.program({}, {"mask": scratch.materialise(mask).value}, optional=originals)
    return replace(program, inputs=tuple(originals[source.name] for source in program.inputs))
