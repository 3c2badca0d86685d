"""The main hyperparameters of a training, as the user set them, for its model card.

The program does not show them. Adam's step scalars, for example, hold the learning rate after bias correction.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from solvent.ml.capture.batches.arrangement import count_rows
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.user_step.eager import Trainable, Training


def describe_hyperparameters(config: TrainingConfig, training: Trainable) -> dict[str, str]:
    """Return the hyperparameters by their titles. Those that the user's own step or hooks may change are left out."""
    hyperparameters = dict[str, str]()
    if isinstance(config.trainer, Supervised) and isinstance(training, Training):
        hyperparameters |= _describe_optimizer(training)
    hyperparameters["Optimizer updates in the schedule"] = f"{config.steps:,}"
    hyperparameters["Batch size of an update"] = _describe_batch_size(config)
    return hyperparameters


def _describe_optimizer(training: Training) -> dict[str, str]:
    groups = {
        index: group
        for index, group in enumerate(training.optimizer.param_groups)
        if any(parameter.requires_grad for parameter in group["params"])
    }
    schedules = [_list_rates(training, index) for index in groups]
    is_constant = all(len(rates) == 1 for rates in schedules)
    title = "Learning rate" if is_constant else "Learning rate, peak of the schedule"
    described = {"Optimizer": type(training.optimizer).__name__, title: _show_by_group(map(max, schedules))}
    if "weight_decay" in training.optimizer.defaults:
        described["Weight decay"] = _show_by_group(group["weight_decay"] for group in groups.values())
    if training.clip_norm is not None:
        described["Gradient clipping norm"] = f"{training.clip_norm:g}"
    return described


def _list_rates(training: Training, group: int) -> set[float]:
    """Return the learning rates that a parameter group has in the course of the training."""
    if training.rates is None:
        return {float(training.optimizer.param_groups[group]["lr"])}
    return {float(rates[group] if isinstance(rates, Sequence) else rates) for rates in training.rates}


def _show_by_group(values: Iterable[float]) -> str:
    distinct = dict.fromkeys(f"{float(value):g}" for value in values)
    return ", ".join(distinct) + (" (by parameter group)" if len(distinct) > 1 else "")


def _describe_batch_size(config: TrainingConfig) -> str:
    """Count the rows that the user's loop gave the model. The program may have packed or padded them."""
    if config.arrangement is None:
        return f"{config.batch_size:,}"
    updates = config.arrangement.recording.updates
    sizes = {sum(count_rows(batch.fields) for batch in update.batches) for update in updates}
    return f"{max(sizes):,}" if len(sizes) == 1 else f"up to {max(sizes):,}"
