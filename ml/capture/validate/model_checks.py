"""Checks of the user's models and optimizers: what cannot be traced, and what may be an oversight."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

import numpy as np
import torch
from torch.nn.modules.batchnorm import _BatchNorm
from torch.nn.modules.dropout import _DropoutNd
from torch.utils.data import DataLoader, default_collate

from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.optim.kinds import LibraryKind, find_kind
from solvent.ml.capture.optim.optimizers import validate_definition
from solvent.ml.capture.user_step.eager import Trainable, Training
from solvent.ml.capture.user_step.objective import LABELS, TARGETS
from solvent.ml.capture.user_step.step_arguments import find_all
from solvent.ml.capture.validate.labels import IGNORED, NOTHING_LEARNED, find_unlabelled
from solvent.ml.samples.recording import Recording
from solvent.ml.samples.sample_fields import describe_even_split
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.differences import Difference, Kind


def validate_built(built: Any) -> None:
    """Raise `TaskFileError` if a model among these objects cannot be traced, or an optimizer has state."""
    models = list(find_all(built, torch.nn.Module))
    if any(torch.nn.parameter.is_lazy(parameter) for model in models for parameter in model.parameters()):
        raise TaskFileError("the model has uninitialised lazy layers: call it once on a batch first")
    if any(isinstance(module, torch.jit.ScriptModule) and _has_weights(module) for module in models):
        raise TaskFileError(
            "TorchScript models cannot be traced: build the model from its Python classes, and copy the weights with "
            "model.load_state_dict(scripted.state_dict())"
        )
    for optimizer in find_all(built, torch.optim.Optimizer):
        if isinstance(find_kind(optimizer), LibraryKind):  # before anything reads a learning rate that may be None
            validate_definition(optimizer)
        if any(kept.get("step", kept.get("momentum_buffer") is not None) for kept in optimizer.state.values()):
            raise TaskFileError(
                f"{type(optimizer).__name__} has state from earlier steps, which the task would lose: create a new "
                "optimizer to continue from the model's current weights, or pass advance=True to solvent.train"
            )


def _has_weights(model: torch.nn.Module) -> bool:
    return any(True for _ in model.parameters())


def find_suspicious_settings(training: Trainable, data: Dataset, recording: Recording | None = None) -> Iterator[str]:
    """Yield notes about settings that may be oversights. A ``recording`` has the samples before they were padded."""
    samples = [batch.fields for batch in recording.batches] if recording else [data.fields]
    layers = dict(training.model.named_modules())
    still = [name for name, layer in layers.items() if not layer.training and has_modes(layer)]
    sets_modes = recording is not None and recording.own_loop is not None
    if still and not sets_modes and any(layer.training for layer in layers.values()):
        others = f" and {len(still) - 1:,} more" if len(still) > 1 else ""
        yield (
            f"Dropout or batch norm stays in eval(): {still[0]}{others}. Call model.train() first to train all layers."
        )
    rates = training.rates or [group["lr"] for optimizer in training.optimizers for group in optimizer.param_groups]
    if rates and not any(map(np.any, rates)):
        yield f"{NOTHING_LEARNED}, because the learning rate is 0 at every step."
    if not isinstance(training, Training):
        yield from find_unlabelled(samples, [])
        return
    objective = training.objective
    labels = [argument.field for argument in objective.targets] or [
        argument.field for argument in objective.inputs if argument.parameter in LABELS
    ]
    yield from find_unlabelled(samples, labels, getattr(objective.loss, "ignore_index", IGNORED))


def list_field_doubts(training: Trainable, data: Dataset) -> Iterator[Difference]:
    """Yield the ways in which the standard step probably misreads the fields of the data."""
    if not isinstance(training, Training):
        return
    objective = training.objective
    inputs, targets = ([argument.field for argument in some] for some in (objective.inputs, objective.targets))
    if targets and inputs[0] in TARGETS:
        text = f"Fields are matched by order: {inputs[0]} is the model's input and {targets[0]} is the target."
        yield Difference(Kind.DATA, f"{text} If that is wrong, put the input first.")
    unscaled = {*data.types, *(inputs[:1] if objective.prepare else ())}
    scaled = [name for name in inputs if data.fields[name].dtype == np.uint8 and name not in unscaled]
    whole = [name for name in targets if data.fields[name].dtype == np.uint8]
    if scaled and (whole or any(data.fields[name][:1000].max() < 128 for name in scaled)):  # unlike plain images
        text = f"uint8 inputs ({', '.join(scaled)}) are divided by 255; int32, floats and targets are not scaled."
        yield Difference(Kind.DATA, f"{text} To choose the scale yourself, convert the fields to floats.")


def describe_dropped(config: TrainingConfig, used: Collection[str]) -> str:
    """Return a note that names the fields of the user's data which the training does not use; empty if none."""
    names = dict.fromkeys((*config.train.fields, *_list_texts(config.given and config.given.data)))
    dropped = ", ".join(name for name in names if name not in used)
    return dropped and f"Fields that the training does not read are dropped: {dropped}{describe_even_split(names)}."


def _list_texts(source: Any) -> list[str]:
    """Return the columns of text in a tokenized dataset, unless a ``collate_fn`` may read them."""
    if isinstance(source, DataLoader) and source.collate_fn is default_collate:
        source = source.dataset
    kinds = getattr(source, "features", None)  # of a `datasets.Dataset`, whose rows need not be read
    if not isinstance(kinds, Mapping) or "input_ids" not in kinds:
        return []
    return [name for name, kind in kinds.items() if "string" in repr(kind)]


def has_modes(layer: torch.nn.Module) -> bool:
    """Return whether a layer computes something else in ``eval()``."""
    return isinstance(layer, _BatchNorm) or (isinstance(layer, _DropoutNd) and layer.p > 0)
