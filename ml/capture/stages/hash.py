"""Stage 4 of the compiler: encode the programs, hash the samples, and collect the weights to upload."""

from __future__ import annotations

from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.trace.half_weights import build_start
from solvent.ml.capture.trace.standard_step import CapturedTask
from solvent.ml.progress import stage
from solvent.ml.training.bundle import (
    BundleRecord,
    ModelTensor,
    hash_weights,
)
from solvent.ml.training.datasets.data import Dataset, data_root_of
from solvent.ml.training.hashing import note_root
from solvent.runtime.codec import encode


def hash_task(compilation: Compilation, caches_weights: bool) -> None:
    """Build all that identifies the task, and that its price depends on."""
    captured = compilation.captured
    compilation.record = build_record(
        compilation.padded,
        compilation.train,
        compilation.test,
        compilation.batch_size,
        len(captured.scalars),
        compilation.evaluation_batch,
    )
    compilation.forms = compilation.encode_forms()
    compilation.scalars = captured.scalars.astype("<f4").tobytes()
    start = build_start(captured, compilation.training.tensors, compilation.halves) if compilation.has_weights else {}
    if caches_weights:  # their cache needs the roots; this shows progress, and keeps few of them in memory
        start = {name: note_root(start[name].view(), root) for name, root in hash_weights(start).items()}
    compilation.start = start


def build_record(
    captured: CapturedTask, train: Dataset, test: Dataset, batch_size: int, steps: int, evaluation_batch: int
) -> BundleRecord:
    """Hash the samples, and assemble a bundle's record."""
    with stage("hashing the data", len(train), "samples") as advance:
        data_root = data_root_of(train.fields, train.layout, advance)
    return BundleRecord(
        train=captured.encode_steps(),
        init=encode(captured.init),
        evaluation=encode(captured.evaluation),
        evaluation_batch=evaluation_batch,
        data_root=data_root,
        samples=len(train),
        test_samples=len(test),
        fields=train.layout,
        batch_size=batch_size,
        steps=steps,
        scalar_names=captured.scalar_names,
        model_tensors=tuple(ModelTensor(state, name) for state, name in sorted(captured.model_tensors.items())),
    )
