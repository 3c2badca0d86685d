"""A model's own loss on a few rows, and the known losses of an output and a target that have the same value."""

from __future__ import annotations

import math
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.formats.evaluation_format import CLASSIFICATION, REGRESSION, TOKENS
from solvent.ml.capture.user_step.eager import as_tensors
from solvent.ml.capture.user_step.objective import IGNORED, Loss, ObjectiveError, Preprocess, find_objective
from solvent.ml.capture.validate.coercion import types_of
from solvent.ml.training.datasets.data import Dataset

MULTI_LABEL = (
    "multi-label classification is not supported: a row has an output and a target for each of several labels. "
    'To score the outputs as numbers, pass scorer="regression" (SOLVENT_SCORER in a task file)'
)
CLASSES_FIRST = (
    "the model's own loss takes its outputs as [classes, positions], but a score takes [positions, classes]: evaluate "
    "a model that returns logits.transpose(1, 2)"
)
SOFT_LABELS = "the targets are probabilities or one-hot vectors, but classification needs one class index for each row"


class Reading(NamedTuple):
    """What a loss says about an output and a target."""

    scorer: str
    is_shifted: bool = False
    """Whether each position predicts the target of the next one."""
    obstacle: str = ""
    """Why no scorer computes that."""


def compute_own_loss(model: nn.Module, loss: Loss | None, data: Dataset, preprocess: Preprocess | None) -> float | None:
    """Return the model's loss on these rows with all their fields, or its training's ``loss``; None without one."""
    try:
        objective = find_objective(model, loss, list(data.fields), preprocess, types_of(data))
    except ObjectiveError:
        return None
    # Integers from a table may be quantities: the first input, or the target of a regression.
    first, *_, last = data.fields
    for floats in ((), (last,), (first,)):
        typed = replace(objective, types={**objective.types, **dict.fromkeys(floats, torch.float32)})
        with ExitStack() as stack, torch.no_grad(), warnings.catch_warnings(action="ignore"):
            for module in model.modules():  # Transformers stores what it infers from the first labels
                config = getattr(module, "config", None)
                if hasattr(config, "problem_type"):
                    stack.callback(setattr, config, "problem_type", config.problem_type)  # type: ignore[union-attr]
            try:
                value = float(typed.compute(model, as_tensors(data.fields)))
            except ObjectiveError:
                return None
            except Exception:  # whatever the user's code raises
                continue
            return value if math.isfinite(value) else None
    return None


def read_loss(value: float, outputs: Tensor, targets: Tensor, scorer: str | None) -> Reading | None:
    """Return the first reading, for this ``scorer`` or any, whose loss has this value as a mean or as a sum."""
    if not targets.is_floating_point():
        targets = targets.long()  # the number of classes may not fit a narrow type
    for reading, losses in _list_losses(outputs.float(), targets):
        if scorer not in (None, reading.scorer):
            continue
        for reduced in (losses.mean(), losses.sum()):
            if math.isclose(float(reduced), value, rel_tol=1e-5, abs_tol=1e-7):
                return reading
    return None


def read_ignored_label(loss: Loss | None, targets: np.ndarray) -> str:
    """Return an obstacle if a loss object ignores a label that these targets have, and that a score would count."""
    label = getattr(loss, "ignore_index", getattr(loss, "keywords", {}).get("ignore_index"))
    if not isinstance(label, int) or label == IGNORED or not (targets == label).any():
        return ""
    return _describe_ignored(label, has_tokens=targets[0].size > 1)


def _describe_ignored(label: int, has_tokens: bool) -> str:
    advice = f"replace it by {IGNORED}" if has_tokens else "remove those rows"
    return f"the model's own loss ignores the label {label}, but the score would count it: {advice}"


def _list_losses(outputs: Tensor, targets: Tensor) -> Iterator[tuple[Reading, Tensor]]:
    if outputs.numel() == targets.numel():
        yield from _list_elementwise_losses(outputs, targets.reshape(outputs.shape).float())
    elif outputs.ndim == 2 and targets.numel() == len(outputs):
        yield from _list_class_losses(Reading(CLASSIFICATION), outputs, targets.flatten())
    elif outputs.ndim == 3 and targets.shape == outputs.shape[:2]:
        yield from _list_class_losses(Reading(TOKENS), outputs, targets)
        yield from _list_class_losses(Reading(TOKENS, is_shifted=True), outputs[:, :-1], targets[:, 1:])
        if outputs.shape[1] == outputs.shape[2]:
            yield from _list_class_losses(Reading(TOKENS, obstacle=CLASSES_FIRST), outputs.transpose(1, 2), targets)


def _list_elementwise_losses(outputs: Tensor, targets: Tensor) -> Iterator[tuple[Reading, Tensor]]:
    for function in (functional.mse_loss, functional.l1_loss, functional.smooth_l1_loss):
        yield Reading(REGRESSION), function(outputs, targets, reduction="none")
    is_single = outputs[0].numel() == 1
    binary = functional.binary_cross_entropy_with_logits(outputs, targets, reduction="none")
    yield Reading(CLASSIFICATION, obstacle="" if is_single else MULTI_LABEL), binary
    with suppress(RuntimeError):  # the outputs are no probabilities
        of_probabilities = functional.binary_cross_entropy(outputs, targets, reduction="none")
        if ((targets == 0) | (targets == 1)).all():  # else it may reconstruct an image
            yield Reading(CLASSIFICATION, obstacle="" if is_single else MULTI_LABEL), of_probabilities
    if not is_single:
        yield Reading(CLASSIFICATION, obstacle=SOFT_LABELS), -(outputs.log_softmax(-1) * targets).sum(-1)


def _list_class_losses(reading: Reading, logits: Tensor, targets: Tensor) -> Iterator[tuple[Reading, Tensor]]:
    is_scored = (targets >= 0) & (targets < logits.shape[-1])
    labels = targets[is_scored].long()
    losses = functional.cross_entropy(logits[is_scored], labels, reduction="none")
    yield reading, losses
    # Of many labels, some would match by chance. One that pads is frequent, or the first or the last class.
    suspects = {0, logits.shape[-1] - 1, *labels.mode().values.reshape(-1).tolist()} if len(labels) else set()
    for label in sorted(suspects):
        obstacle = _describe_ignored(label, has_tokens=reading.scorer == TOKENS)
        yield reading._replace(obstacle=obstacle), losses[labels != label]
