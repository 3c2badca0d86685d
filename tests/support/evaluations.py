"""Evaluations for tests: running one without a chain, and a dishonest program."""

from __future__ import annotations

import tempfile
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self
from unittest import mock

import numpy as np
import torch
from torch import Tensor, nn

from solvent.formats.evaluation_format import COLUMNS, TABLE_PREFIX
from solvent.ml.backend.scores import Evaluation, read_evaluation
from solvent.ml.capture.evaluation import compiler, programs
from solvent.ml.capture.evaluation.config import describe_evaluation
from solvent.ml.training.local import local_job, run_locally
from tests.support.notebook import Notebook


class MergingLora(nn.Linear):
    """A layer of 6 inputs and 2 outputs that merges its adapter in ``eval()``, as loralib's do."""

    def __init__(self, adapter: float = 0.0) -> None:
        super().__init__(6, 2)
        self.weight.requires_grad = False
        self.adapter = nn.Parameter(adapter * torch.eye(2, 6))
        self.is_merged = False

    def train(self, mode: bool = True) -> Self:
        if mode == self.is_merged:
            self.weight.data += (-1 if mode else 1) * self.adapter.data
            self.is_merged = not mode
        return super().train(mode)

    def forward(self, features: Tensor) -> Tensor:
        return super().forward(features) + (0 if self.is_merged else features @ self.adapter.T)


def evaluate_locally(model: Any, data: Any, **settings: Any) -> Evaluation:
    """Do what `solvent.evaluate` does, but run the task's program in this process."""
    config = describe_evaluation(model, data, **settings)
    if config.doubt:
        warnings.warn(config.doubt, stacklevel=2)
    with tempfile.TemporaryDirectory() as folder:
        bundle = compiler.compile_evaluation(config, Path(folder), compiler.choose_interval(config))
        _, state = run_locally(bundle, 0, 1, lambda *_: None)
        job, _ = local_job(bundle, bundle.programs, 0)
    tables = {name: np.asarray(state[TABLE_PREFIX + name]).tobytes() for name in COLUMNS[config.scorer]}
    return read_evaluation(b"", config.scorer, tables, job.data, 0)


def terms_of(notebook: Notebook) -> dict[str, Any]:
    """Return the keywords of `solvent.evaluate` for a notebook's market."""
    return {"account": notebook.me, "budget": 50, "request": notebook.terms["request"]}


@contextmanager
def copying_labels() -> Iterator[None]:
    """Compile programs that get every label right, as a submitter with a patched compiler would."""
    honest = programs.score_batch

    def flatter(scorer: str, outputs: Tensor, targets: Tensor) -> programs.Scored:
        scored = honest(scorer, outputs, targets)
        perfect = {"correct": scored.columns["tokens"]} if "tokens" in scored.columns else {"predicted": targets}
        return scored._replace(columns=scored.columns | perfect)

    with mock.patch.object(programs, "score_batch", flatter), mock.patch.object(compiler, "check_step", return_value=0):
        yield
