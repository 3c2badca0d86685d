"""Checking per-row results against PyTorch, for the compiler and for `solvent verify --spot-check`.

Each row runs alone and without padding, and is scored in float64 by other code than the program's. So a difference also
shows a model whose results depend on the batch or on the padding.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from solvent.formats.evaluation_format import CLASSIFICATION, REGRESSION
from solvent.ml.capture.evaluation.binding import predict
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.programs import as_logits
from solvent.ml.capture.user_step.eager import as_tensors
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.samples.sample_fields import Array

TOLERANCE = 1e-4
"""How far a result may be from PyTorch's, relative to its size. For a loss, that is at least 1 for each token."""
Results = Mapping[str, Array]
"""One row's numbers, by column."""


class Comparison(NamedTuple):
    """The ``differences`` between some rows' results and PyTorch's, as phrases by row."""

    differences: dict[int, str]
    ties: list[int]
    """The rows that agree only because their best logits are equal up to rounding."""


def compare_rows(config: EvaluationConfig, results: Iterable[tuple[int, Results]]) -> Comparison:
    """Compare the results of some rows with PyTorch's. Call it within `as_evaluated`."""
    comparison = Comparison({}, [])
    targets = config.rows.data.fields[config.target]
    spread = np.nan_to_num(targets.std(0, np.float64))  # of each output, since R² weighs all alike
    for row, claimed in results:
        batch = as_tensors(config.rows.take_unpadded(row))
        with torch.no_grad():
            outputs = predict(config.model, config.objective, batch, config.output)
        if config.scorer == REGRESSION:
            difference = _compare_numbers(claimed, outputs, targets[row], spread)
            is_tie = False
        elif config.scorer == CLASSIFICATION:
            difference, is_tie = _compare_class(claimed, as_logits(outputs)[0].double(), int(targets[row]))
        else:
            difference, is_tie = _compare_tokens(claimed, outputs, batch[config.target][0].long())
        if difference:
            comparison.differences[row] = difference
        elif is_tie:
            comparison.ties.append(row)
    return comparison


def find_impossible(config: EvaluationConfig, tables: Results) -> str:
    """Describe a result that no model can have on these rows; empty if there is none. No row is run.

    Otherwise one row that a sample misses could give any loss, perplexity or R².
    """
    targets = config.rows.data.fields[config.target].reshape(len(config.rows), -1)
    if config.scorer == REGRESSION:
        is_wrong = {"target": (tables["target"] != targets) & ~(np.isnan(tables["target"]) & np.isnan(targets))}
    elif config.scorer == CLASSIFICATION:
        is_wrong = {"label": tables["label"] != targets, "loss": tables["loss"] < -TOLERANCE}
    else:
        tokens = (targets != IGNORED).sum(1, keepdims=True)
        is_wrong = {
            "tokens": tables["tokens"] != tokens,
            "log_likelihood": tables["log_likelihood"] > TOLERANCE * tokens,
            "correct": tables["correct"] > tokens,
        }
    for column, cells in is_wrong.items():
        if cells.any():
            return f"in row {np.argwhere(cells)[0, 0]:,}, {column} is {tables[column][cells][0]:.7g}"
    return ""


def _compare(claimed: Results, column: str, expected: Array | float, allowance: Array | float = 0.0) -> str:
    """Describe how a column differs from what is expected; empty if it does not."""
    values = claimed[column].reshape(-1)
    wanted = np.broadcast_to(expected, values.shape)
    with np.errstate(invalid="ignore"):
        is_near = np.isfinite(wanted) & (np.abs(values - wanted) <= allowance)
    agrees = is_near | (values == wanted) | (np.isnan(values) & np.isnan(wanted))
    if agrees.all():
        return ""
    return f"{column} is {values[~agrees][0]:.7g}, and {wanted[~agrees][0]:.7g} in PyTorch"


def _compare_numbers(claimed: Results, outputs: Tensor, target: Array, spread: Array) -> str:
    predicted = outputs.double().reshape(-1).numpy()
    if predicted.size != target.size:
        return f"it has {target.size:,} outputs, and {predicted.size:,} in PyTorch"
    # A large offset must not hide errors of the size of the targets' differences, so it counts only for its rounding.
    allowance = TOLERANCE * (spread + np.abs(predicted - target)) + 16 * np.finfo(np.float32).eps * np.abs(predicted)
    return _compare(claimed, "target", target) or _compare(claimed, "predicted", predicted, allowance)


def find_best(logits: Tensor) -> Tensor:
    """Return which classes may have the best logit, up to rounding."""
    top = logits.amax(-1, keepdim=True)
    return logits >= top - TOLERANCE * (1 + top.abs() / 10)


def _compare_class(claimed: Results, logits: Tensor, label: int) -> tuple[str, bool]:
    loss = -float(logits.log_softmax(0)[label])
    predicted = int(logits.argmax())
    stated = float(claimed["predicted"].item())
    is_tie = stated != predicted and stated in find_best(logits).nonzero().flatten().tolist()
    differences = (
        _compare(claimed, "label", label),
        "" if is_tie else _compare(claimed, "predicted", predicted),
        _compare(claimed, "loss", loss, TOLERANCE * (1 + loss)),
    )
    return next(filter(None, differences), ""), is_tie


def _compare_tokens(claimed: Results, outputs: Tensor, targets: Tensor) -> tuple[str, bool]:
    is_scored = targets != IGNORED
    logits = outputs.reshape(len(targets), -1)[is_scored].double()
    tokens = targets[is_scored][:, None]
    log_likelihood = float(logits.log_softmax(-1).gather(1, tokens).sum())
    correct = int((logits.argmax(-1) == tokens[:, 0]).sum())

    best = find_best(logits)
    may_be_correct = best.gather(1, tokens)[:, 0]
    must_be_correct = may_be_correct & (best.sum(-1) == 1)
    stated = float(claimed["correct"].item())
    is_tie = stated != correct and stated in range(int(must_be_correct.sum()), int(may_be_correct.sum()) + 1)
    differences = (
        _compare(claimed, "tokens", len(tokens)),
        _compare(claimed, "log_likelihood", log_likelihood, TOLERANCE * (len(tokens) - log_likelihood)),
        "" if is_tie else _compare(claimed, "correct", correct),
    )
    return next(filter(None, differences), ""), is_tie
