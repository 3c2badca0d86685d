"""The evaluation that a task file describes: the model that ``build`` returns, on the test set of its ``DATA``.

A training's file serves as it is. For an evaluation alone, ``build`` returns only the model, and every row counts.
"""

from __future__ import annotations

import runpy
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn

from solvent.formats.evaluation_format import CLASSIFICATION, REGRESSION
from solvent.ml.capture.evaluation.config import EvaluationConfig, describe_evaluation, is_trainer, split_trainer
from solvent.ml.capture.evaluation.rows import Rows, read_names, read_training_rows
from solvent.ml.capture.frontends.settings import TaskFile, refuse_script
from solvent.ml.capture.frontends.task_file import split_objects
from solvent.ml.capture.host.child_process import warn
from solvent.ml.capture.host.source_lines import describe_error
from solvent.ml.capture.init.provenance import noting_origins
from solvent.ml.progress import stage
from solvent.ml.samples.sources import TaskFileError, call_source, split_source
from solvent.ml.training.datasets.data import ColumnNames
from solvent.runtime.errors import SolventError

REGRESSION_LOSSES = (nn.MSELoss, nn.L1Loss, nn.SmoothL1Loss, nn.HuberLoss)


@dataclass(frozen=True)
class EvaluationFile:
    """What a task file has built. ``data`` is None if it has no rows to evaluate."""

    path: Path
    model: nn.Module
    data: Any
    trains: bool
    """Whether the file also describes a training."""
    settings: Mapping[str, Any]
    """Keywords of `describe_evaluation`."""
    source: Any = None
    """The file's ``DATA``, whose columns other data must have too."""
    trainer: Any = None
    """The ``Trainer`` that the file builds, if it does."""

    def describe(self, model: nn.Module | None = None, data: Path | None = None, **settings: Any) -> EvaluationConfig:
        """Return the file's evaluation, or that of another ``model`` or other ``data``. Raises `SolventError`."""
        if data is None and self.data is None:
            raise TaskFileError(f"{self.path} has no test set: make DATA a pair (train, test), or pass --data")
        overrides = {name: value for name, value in settings.items() if value is not None}
        source = {"beside": self.path.parent, "is_split": self.trains} if data is None else {}
        with _running(self.path):
            if data is not None:
                overrides["training"] = self._read_names()
            return describe_evaluation(
                self.model if model is None else model, data or self.data, **{**self.settings, **source, **overrides}
            )

    def read_training_rows(self, seed: int) -> Rows:
        """Return the rows that the file trains on, as a ``seed`` augments them. Raises `SolventError`."""
        with _running(self.path):
            # The loader for evaluation may be a cached one, of the `eval_dataset`.
            source = self.trainer.get_test_dataloader(self.trainer.train_dataset) if self.trainer else self.source
            return read_training_rows(source, self.model, self.path.parent, self.settings.get("target"), seed)

    def _read_names(self) -> ColumnNames | None:
        if self.source is None:
            return None
        try:
            names = read_names(self.source, self.path.parent, self.settings.get("target"))
        except Exception:  # a reader may have only the test set; the data's note then lists its order
            return None
        is_pair = isinstance(self.source, tuple) and _has_test_set(self.source)
        if names is None or self.trains or is_pair:
            return names
        return replace(names, classes=())  # a test set may lack some


def read_evaluation_file(path: Path) -> EvaluationFile:
    """Run a task file in this process, and build its model. Raises `TaskFileError`."""
    refuse_script(path)
    with stage(f"running {path.name}"), _running(path):
        names = TaskFile(runpy.run_path(str(path)), partial(warn, str(path)), has_steps=True).names
        if not callable(names.get("build")):
            raise TaskFileError(f"{path} has no function build() that returns the model")
        with noting_origins():
            built = names["build"]()
        return from_built(path, built, names)


def from_built(path: Path, built: Any, names: Mapping[str, Any]) -> EvaluationFile:
    """Describe what the ``build`` of a file with these settings has returned. Raises `TaskFileError`."""
    settings = {
        "scorer": names.get("SOLVENT_SCORER"),
        "batch_size": names.get("EVALUATION_BATCH"),
        "output": names.get("SOLVENT_OUTPUT"),
    }
    if settings["output"] is not None:  # a trainer's file may use this name for something else
        settings["target"] = names.get("TARGET")
    if is_trainer(built):
        trains = built.train_dataset is not None
        if built.eval_dataset is None:
            return EvaluationFile(path, built.model, None, trains, settings, trainer=built)
        model, loader, processor = split_trainer(built)
        return EvaluationFile(path, model, loader, trains, settings | {"processor": processor}, trainer=built)

    settings |= {"target": names.get("TARGET"), "preprocess": names.get("PREPROCESS")}
    if isinstance(built, nn.Module):
        data = call_source(names.get("DATA"))
        return EvaluationFile(path, built, data, False, settings, data)
    model, loss, *_ = split_objects(built)
    settings["scorer"] = settings["scorer"] or _name_scorer(loss)
    settings["loss"] = loss if callable(loss) else None
    data = call_source(names.get("DATA"))
    return EvaluationFile(path, model, data if data is not None and _has_test_set(data) else None, True, settings, data)


def _has_test_set(data: Any) -> bool:
    """Return whether a training holds rows out. It always does so with files."""
    splits = data if isinstance(data, tuple) else (data,)
    return all(isinstance(split, str | Path) for split in splits) or split_source(data)[1] is not None


def _name_scorer(loss: Any) -> str | None:
    if isinstance(loss, nn.BCEWithLogitsLoss) or loss is torch.nn.functional.binary_cross_entropy_with_logits:
        return CLASSIFICATION
    return REGRESSION if isinstance(loss, REGRESSION_LOSSES) else None


@contextmanager
def _running(path: Path) -> Iterator[None]:
    """Let a file's code import its neighbours, keep what it prints out of a command's output, and report its errors."""
    folder = str(path.resolve().parent)
    sys.path.append(folder)
    try:
        with redirect_stdout(sys.stderr):
            yield
    except SolventError:
        raise
    except (Exception, SystemExit) as error:  # an exit must not pass for the command's own exit code
        raise TaskFileError(f"{path} raised an error:\n{describe_error(error, path)}") from None
    finally:
        sys.path.remove(folder)
