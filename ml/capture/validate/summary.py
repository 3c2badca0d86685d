"""What a training runs, in two or three sentences. Solvent never sees a handwritten loop, so its user must compare."""

from __future__ import annotations

from collections.abc import Sequence, Sized

import numpy as np
from torch.utils.data import DataLoader, IterableDataset

from solvent.ml.capture.batches.arrangement import BatchObjective, count_rows
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.user_step.eager import Training
from solvent.ml.capture.user_step.objective import describe_call, find_objective
from solvent.ml.capture.user_step.step_arguments import ALL_FIELDS, BuiltObjects
from solvent.ml.samples.recording import Recording
from solvent.ml.samples.sample_fields import field_names
from solvent.ml.training.datasets.data import Dataset

LISTED_COLUMNS = 40
"""Of a wider table, only so many columns are named: the first and the last ones."""


def describe_standard_step(config: TrainingConfig, training: Training, data: Dataset) -> str:
    """Say which field of ``data`` goes to which argument; empty if a library's trainer makes the call."""
    objective = training.objective
    if isinstance(objective, BatchObjective):
        if config.given is None:
            return ""
        objective = find_objective(training.model, config.given.loss, list(data.fields))
    inputs = [argument.field for argument in objective.inputs]
    call = describe_call(objective, training.model, _show_fields(config, data, inputs))
    clipping = "" if config.clip_norm is None else f", with gradients clipped to norm {config.clip_norm:g}"
    return f"Each update steps {type(training.optimizer).__name__} on {call}{clipping}."


def describe_custom_step(config: TrainingConfig, built: BuiltObjects) -> str:
    """Say which field goes to which argument of the user's ``step``."""
    shown = _show_fields(config, config.train, built.data) | {ALL_FIELDS: "all fields"}
    objects = built.places[: len(built.given)]
    fields = [f"{parameter}={shown[field]}" for parameter, field in built.names.items()]
    return f"Each update calls step({', '.join((*objects, *fields))})."


def _show_fields(config: TrainingConfig, data: Dataset, inputs: Sequence[str]) -> dict[str, str]:
    """Return each field as the user knows it, with what is done to the ``inputs`` among them."""
    names = list(config.train.fields)
    are_unnamed = names == field_names(len(names))
    shown = {name: f"field {number}" if are_unnamed else name for number, name in enumerate(names)}
    for name in inputs:
        if config.preprocess is not None and name == inputs[0]:
            shown[name] = f"preprocess({shown[name]})"
        elif data.fields[name].dtype == np.uint8 and name not in data.types:
            shown[name] += " / 255"
    return shown


def describe_updates(config: TrainingConfig) -> str:
    """Say how many updates a training has, and on which batches."""
    source = config.given.data if config.given else None
    updates = "1 update" if config.steps == 1 else f"{config.steps:,} updates"
    if config.arrangement:
        return f"The whole training has {updates}, on {_describe_recorded(source, config.arrangement.recording)}."

    samples = len(config.train)
    size = config.batch_size
    return f"The whole training has {updates}, on full batches of {size:,} from {samples:,} shuffled samples."


def _describe_recorded(loader: object, recording: Recording) -> str:
    if not isinstance(loader, DataLoader) or loader.batch_size is None:
        rows = [count_rows(batch.fields) for batch in recording.batches]
        return f"batches of up to {max(rows):,} rows, {sum(rows):,} rows in all"
    dataset = loader.dataset
    if isinstance(dataset, IterableDataset) or not isinstance(dataset, Sized):
        return f"batches of up to {loader.batch_size:,} from a stream of samples"
    return f"batches of up to {loader.batch_size:,} from a dataset of {len(dataset):,} samples"


def describe_columns(data: Dataset) -> str:
    """Name the columns of a table that make up the field ``features``; empty for other data."""
    names = list(map(repr, data.columns.features))
    if not names or "features" not in data.fields:
        return ""
    if len(names) > LISTED_COLUMNS:
        half = LISTED_COLUMNS // 2
        names[half:-half] = [f"{len(names) - LISTED_COLUMNS:,} more"]
    return f"The input columns (features) are {', '.join(names)}."
