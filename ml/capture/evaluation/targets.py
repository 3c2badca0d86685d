"""Choosing the scorer that fits a model's outputs and their targets, and converting the targets for it."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
from torch import nn

from solvent.formats.evaluation_format import CLASSIFICATION, REGRESSION, TOKENS
from solvent.ml.capture.evaluation.binding import CannotEvaluate
from solvent.ml.capture.evaluation.own_loss import MULTI_LABEL, SOFT_LABELS
from solvent.ml.capture.evaluation.rows import Rows
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.samples.sample_fields import Array

RAGGED_REGRESSION = (
    "regression on targets of different lengths is not supported, since their padding would be scored: evaluate the "
    "rows of each length separately"
)


def choose_scorer(model: nn.Module, output_shape: tuple[int, ...], targets: Array) -> str:
    if np.prod(output_shape) != targets[0].size:
        return TOKENS if len(output_shape) == 2 else CLASSIFICATION
    if np.isin(targets, (0, 1)).all() and not has_one_label(model):
        if targets[0].size > 1:
            raise _refuse_label_vectors(targets)
        raise CannotEvaluate(
            'the model has an output for each target, and all targets are 0 or 1: pass scorer="classification" if '
            'its one output is a logit, or scorer="regression" (SOLVENT_SCORER in a task file)'
        )
    return REGRESSION


def fit_targets(model: nn.Module, scorer: str, output_shape: Shape, rows: Rows, named_classes: int) -> Rows:
    """Return the rows with their last field, the target, as the scorer reads it. Raises `CannotEvaluate`.

    :param named_classes: how many classes the data names, if its labels were numbered when it was read.
    """
    name, targets = next(reversed(rows.data.fields.items()))
    targets = _convert_targets(model, scorer, output_shape, targets)
    if scorer == REGRESSION and name in rows.lengths:
        raise CannotEvaluate(RAGGED_REGRESSION)
    if scorer == CLASSIFICATION and 0 < named_classes < _count_classes(output_shape):
        raise CannotEvaluate(
            f"the model has {_count_classes(output_shape):,} classes, but the data names only {named_classes:,}, so "
            f"their numbers may not be those of the training ({rows.data.note}): pass the pair (train, test), or use "
            "integer labels"
        )
    return replace(rows, data=replace(rows.data, fields=rows.data.fields | {name: targets}))


def has_one_label(model: nn.Module) -> bool:
    """By default, Transformers trains a model with one label by its squared error."""
    return getattr(getattr(model, "config", None), "num_labels", None) == 1


def _refuse_label_vectors(targets: Array) -> CannotEvaluate:
    is_one_hot = np.allclose(targets.sum(-1), 1)
    return CannotEvaluate(f"{SOFT_LABELS}; {MULTI_LABEL}" if is_one_hot else MULTI_LABEL)


def _count_classes(output_shape: tuple[int, ...]) -> int:
    """A single logit decides between two classes."""
    return max(output_shape[-1] if output_shape else 1, 2)


def _convert_targets(model: nn.Module, scorer: str, output_shape: tuple[int, ...], targets: Array) -> Array:
    """Return the targets in the dtype and shape that a scorer reads. Raises `CannotEvaluate` if they do not fit."""
    fits = {
        CLASSIFICATION: len(output_shape) <= 1 and targets[0].size == 1,
        REGRESSION: np.prod(output_shape) == targets[0].size,
        TOKENS: len(output_shape) == 2 and targets.shape[1:] == output_shape[:1],
    }
    if scorer == CLASSIFICATION and fits[REGRESSION] and not fits[scorer]:
        raise _refuse_label_vectors(targets)
    if not fits[scorer]:
        raise CannotEvaluate(
            f"a row has outputs of shape {list(output_shape)} and targets of shape {list(targets.shape[1:])}, but "
            "classification takes [classes] and [], tokens take [positions, classes] and [positions], and regression "
            "takes the same shape twice"
        )
    if scorer == REGRESSION:
        return targets.astype(np.float32).reshape(len(targets), -1)

    if isinstance(model, nn.Sequential) and isinstance(model[-1], nn.Sigmoid | nn.Softmax):
        raise CannotEvaluate(f"the model ends in {type(model[-1]).__name__}, but scores need logits: pass model[:-1]")
    classes = _count_classes(output_shape)
    is_valid = (targets == np.floor(targets)) & (targets >= 0) & (targets < classes)
    if scorer == TOKENS:
        is_valid |= targets == IGNORED
    if not is_valid.all():
        raise CannotEvaluate(
            f"row {np.argwhere(~is_valid)[0, 0]:,} has the label {targets[~is_valid][0]}, but the model's classes are "
            f"0 to {classes - 1}: remove the rows without a valid label"
        )
    if (targets == IGNORED).all():
        raise CannotEvaluate("no row has a token to score")
    return targets.astype(np.int32) if scorer == TOKENS else targets.astype(np.int32).reshape(-1)
