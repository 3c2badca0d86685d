"""The training metrics of TRL's trainers: which tensors a step reports, and how they get back into the trainer.

TRL's own code computes them in the traced step, and its own ``log`` averages them over the batches. Only those are
reported that cost next to nothing, and that padding does not change. Entropy and token accuracy need every logit.

With ``precompute_ref_log_probs``, the first step's rewards are rounding errors instead of 0. Its ``rewards/accuracies``
compares those, so it can have any value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping
from contextlib import contextmanager, suppress
from typing import Any

import numpy as np
from torch import Tensor

from solvent.ml.capture.frontends.trainers.metrics import Gathered
from solvent.ml.capture.frontends.trainers.step_reports import ROW_WEIGHTS, BatchReports
from solvent.ml.capture.trace.reported_tensors import mark_reported
from solvent.ml.capture.user_step.side_effects import UnreadItem
from solvent.ml.patching import assigning

TOKEN_COUNT = "num_tokens"
OF_PAIRS = (
    "rewards/chosen",
    "rewards/rejected",
    "rewards/accuracies",
    "rewards/margins",
    "logps/chosen",
    "logps/rejected",
)
OF_REWARD_MODELS = ("min_reward", "mean_reward", "max_reward", "accuracy", "margin")
REPORTED = {
    "DPOTrainer": OF_PAIRS,
    "RewardTrainer": OF_REWARD_MODELS,
    "KTOTrainer": ("kl",),
    "ORPOTrainer": (*OF_PAIRS, "nll_loss"),
    "CPOTrainer": (*OF_PAIRS, "nll_loss"),
}
"""By a trainer's class, the metrics that its step reports under TRL's names."""
EXTREMES = {"min_reward": np.min, "max_reward": np.max}
BY_ROW = ("ORPOTrainer", "CPOTrainer")
"""The trainers whose steps report `OF_PAIRS` for each row, since their batches have filler rows."""
KTO_ROWS = ("rewards", "logps")
"""What KTO's step reports for each row, in the order in which TRL sums them."""
IS_DESIRABLE = "is_desirable"

Table = MutableMapping[str, list[Any]]
"""A trainer's values of each metric since its last log."""


def find_table(trainer: Any) -> Table | None:
    """Return where a trainer of TRL collects its training metrics; None for other trainers."""
    if not _list_trl_classes(trainer):
        return None
    tables = getattr(trainer, "_stored_metrics" if _find_kind(trainer) in BY_ROW else "_metrics", None)
    with suppress(KeyError, TypeError):  # a subclass may keep something else there
        table = tables["train"]  # type: ignore[index]
        return table if isinstance(table, dict) else None
    return None


def _list_trl_classes(trainer: Any) -> list[str]:
    return [kind.__name__ for kind in type(trainer).__mro__ if kind.__module__.startswith("trl.")]


def _find_kind(trainer: Any) -> str:
    """Return the key of `REPORTED` for a trainer; empty if it has none."""
    return next((name for name in _list_trl_classes(trainer) if name in REPORTED), "")


@contextmanager
def collecting_metrics(trainer: Any, names: set[str]) -> Iterator[None]:
    """Discard the metrics of the loss in this block, but add their names to ``names``. A trace reports some of them."""
    table = find_table(trainer)
    if table is None:
        yield
        return
    earlier = dict(table)
    table.clear()
    try:
        with _reporting_kto_rows(trainer):
            yield
        names.update(table)
        for name in REPORTED.get(_find_kind(trainer), ()):
            match table.get(name):
                case [UnreadItem(tensor=tensor) | Gathered(tensor=tensor)]:
                    mark_reported(name, tensor)
    finally:
        table.clear()
        table.update(earlier)


@contextmanager
def _reporting_kto_rows(trainer: Any) -> Iterator[None]:
    """Report the rewards and log-probabilities that KTO sums in this block. Both of its selections have all rows."""
    if _find_kind(trainer) != "KTOTrainer":
        yield
        return
    summed: list[Tensor] = []
    own_sum = Tensor.nansum

    def nansum(tensor: Tensor, *args: Any, **kwargs: Any) -> Tensor:
        if not summed or tensor is not summed[-1]:  # each of PyTorch's modes passes the call on
            summed.append(tensor)
        return own_sum(tensor, *args, **kwargs)

    with assigning(Tensor, nansum=nansum):
        yield
    if len(summed) == 2 * len(KTO_ROWS):
        for name, tensor in zip(KTO_ROWS, summed, strict=False):
            mark_reported(name, tensor)


def count_tokens(inputs: Mapping[str, Any]) -> int | None:
    """Return the tokens of a batch as TRL counts them; None if it does not show them."""
    if "attention_mask" in inputs:
        return int(inputs["attention_mask"].sum())
    return int(inputs["position_ids"].numel()) if "position_ids" in inputs else None


def read_batch_metrics(trainer: Any, reports: BatchReports) -> dict[str, float | None]:
    """Return the known metrics of a batch. One is None if TRL has no value for such a batch."""
    kind = _find_kind(trainer)
    metrics: dict[str, float | None] = {}
    for name in filter(reports.has, REPORTED.get(kind, ())):
        if name in EXTREMES:
            metrics[name] = float(EXTREMES[name](reports.read(name)))
        elif kind in BY_ROW and name in OF_PAIRS:
            if _has_rows(reports, name):
                metrics[name] = reports.average_rows(reports.read(name))
        elif len(reports.read(name)) == reports.step_count:
            metrics[name] = reports.average_steps(name)
    if kind == "ORPOTrainer" and _has_rows(reports, "logps/chosen", "logps/rejected"):
        metrics |= _compute_odds(reports)
    if kind == "KTOTrainer" and _has_rows(reports, IS_DESIRABLE, *KTO_ROWS):
        metrics |= _average_by_label(reports)
    return metrics


def _has_rows(reports: BatchReports, *names: str) -> bool:
    """Return whether these reports have one value for each row, which a subclass may have changed."""
    if not reports.has(ROW_WEIGHTS, *names):
        return False
    return all(len(reports.read(name)) == len(reports.read(ROW_WEIGHTS)) for name in names)


def _compute_odds(reports: BatchReports) -> dict[str, float]:
    """Return ORPO's metrics of the log odds. The step's own means of them include the filler rows."""
    chosen = reports.read("logps/chosen")
    rejected = reports.read("logps/rejected")
    with np.errstate(all="ignore"):
        log_odds = chosen - rejected - np.log(-np.expm1(chosen)) + np.log(-np.expm1(rejected))
        log_ratios = -np.logaddexp(0, -log_odds)
    return {"log_odds_chosen": reports.average_rows(log_odds), "log_odds_ratio": reports.average_rows(log_ratios)}


def _average_by_label(reports: BatchReports) -> dict[str, float | None]:
    """Return KTO's metrics of the desirable and the undesirable rows. A batch may lack either kind."""
    is_desirable = reports.read(IS_DESIRABLE) != 0
    is_real = reports.read(ROW_WEIGHTS) != 0
    metrics: dict[str, float | None] = {}
    for label, is_selected in (("chosen", is_desirable), ("rejected", ~is_desirable)):
        has_rows = (is_selected & is_real).any()
        for name in KTO_ROWS:
            metrics[f"{name}/{label}"] = reports.average_rows(reports.read(name), is_selected) if has_rows else None
    chosen = metrics["rewards/chosen"]
    rejected = metrics["rewards/rejected"]
    metrics["rewards/margins"] = None if chosen is None or rejected is None else chosen - rejected
    return metrics
