"""Compiled tasks with gradient accumulation, small enough for seconds."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import torch
from torch import nn

from solvent.bench.market.harness.tasks import TinyTask
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import local_job, programs
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_root
from tests.ml.capture.batches.recorded import record
from tests.scenarios.tiny import tiny_task

UPDATES = (9, 1, 4, 2)
"""The micro-batches of each update."""
STEPS = sum(UPDATES)
INTERVAL = 6
"""The steps between checkpoints. Both fall within an update."""


@dataclass(frozen=True, kw_only=True)
class CompiledTask(TinyTask):
    """A task, and the weights that its init program reads. Its spec is valid only if there are none."""

    uploaded: Tensors


def build_model(case: str) -> nn.Sequential:
    """Return a model with a frozen first layer. int8 gains only in wide layers."""
    width = 256 if case == "int8" else 8
    middle = nn.BatchNorm1d(width) if case == "batch norm" else nn.Identity()
    first = nn.Linear(4, width).requires_grad_(False)
    second = nn.Linear(width, width).requires_grad_(False)
    layers = (first, nn.Linear(width, width), middle, nn.Tanh(), nn.Dropout(0.2), second, nn.Linear(width, 1))
    return nn.Sequential(*layers)


def compute_loss(model: nn.Module, batch: dict[str, torch.Tensor]) -> torch.Tensor:
    return (model(batch["x"]) - batch["y"]).square().mean()


def compile_bundle(case: str, folder: Path) -> Bundle:
    """Compile ``dropout``, ``batch norm`` or ``int8``. All have dropout, AdamW and clipping."""
    torch.manual_seed(0)
    model = build_model(case)
    rows = 256 if case == "int8" else 4
    updates = [
        [({"x": torch.randn(rows, 4), "y": torch.randn(rows, 1)}, 1 / count) for _ in range(count)] for count in UPDATES
    ]
    optimizer = torch.optim.AdamW([weight for weight in model.parameters() if weight.requires_grad], lr=0.01)
    settings = {"clip_norm": 0.3, "compare": False, "matmul": "int8" if case == "int8" else "float32"}
    config = from_recording(record(updates), model, compute_loss, optimizer, **settings)
    return compile_task(config, folder)


@cache
def compile_case(case: str = "dropout") -> CompiledTask:
    """Return a case of `compile_bundle` as a task for the market."""
    with TemporaryDirectory() as folder:
        bundle = compile_bundle(case, Path(folder))
        uploaded = {name: np.array(array) for name, array in bundle.start.items()}
        train, init = programs(bundle)
        job, inputs = local_job(bundle, train, 0)
        fields = {name: np.array(array) for name, array in inputs.arrays.items()}
    spec = replace(
        tiny_task().spec,
        program=train.root,
        init_program=init.root,
        data=job.data,
        data_blob=tensor_root(encode_tensors(fields)),
        scalar_names=job.scalar_names,
        scalars_root=job.scalars_root,
        scalars_blob=job.scalars_root,
        scalar_rows=STEPS,
        steps=STEPS,
        checkpoint_interval=INTERVAL,
    )
    return CompiledTask(spec, train, init, Inputs(fields, inputs.table), uploaded=uploaded)
