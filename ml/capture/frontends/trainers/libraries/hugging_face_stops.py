"""The stops of ``transformers.Trainer``: which checkpoints it keeps, and recording and repeating its evaluations."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from transformers import Trainer, TrainerCallback
from transformers.trainer_utils import PREFIX_CHECKPOINT_DIR

from solvent.ml.capture.frontends.trainers.evaluation_draws import EvaluationLoader
from solvent.ml.capture.frontends.trainers.libraries.hugging_face_support import (
    has_hook_between_updates,
    has_intervening_code,
    has_users_hook,
    list_local_features,
)
from solvent.ml.capture.frontends.trainers.metric_code import digest_metrics
from solvent.ml.capture.frontends.trainers.patching import list_overridden
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy, MetricTables
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.patching import assigning

OF_KEEPING = ("save_strategy", "save_steps", "save_total_limit", "metric_for_best_model", "greater_is_better")
"""The arguments that decide which checkpoints stay."""
OF_METRICS = ("compute_metrics", "preprocess_logits_for_metrics", "compute_loss_func", "evaluator", "data_collator")
"""The attributes of a trainer that decide an evaluation's results."""
OF_EVALUATING = re.compile(r"generat|label_names|include_for_metrics|prediction_loss_only|_full_eval|eval_metrics")
"""Finds the arguments that do."""


def read_keep_policy(trainer: Any) -> KeepPolicy:
    """Return which checkpoints a trainer keeps."""
    arguments = trainer.args
    limit = max(arguments.save_total_limit or 0, 0) or None
    if limit == 1 and arguments.metric_for_best_model:  # the best and the latest
        limit = 2
    callbacks = trainer.callback_handler.callbacks
    has_save_hook = any(list_overridden(callback, TrainerCallback, "on_save") for callback in callbacks)
    has_own_code = has_intervening_code(trainer) or is_users(type(trainer).__module__)
    return KeepPolicy(
        checkpoints=0 if arguments.save_strategy == "no" else limit,
        settings=" ".join(str(getattr(arguments, name)) for name in OF_KEEPING),
        needs_every_state=has_hook_between_updates(trainer) or has_users_hook(trainer, "on_prediction_step"),
        only_saves=not (has_save_hook or has_own_code or list_local_features(trainer)),
    )


def list_evaluation_loaders(trainer: Any, has_running_workers: bool) -> list[EvaluationLoader]:
    """Return new loaders like those of the trainer's evaluation, without Accelerate's wrappers."""
    datasets = trainer.eval_dataset
    loaders = []
    # The trainer would keep a loader whose workers persist. A custom evaluation may have data that it cannot load.
    with assigning(trainer.args, dataloader_persistent_workers=False), suppress(Exception):
        for name in datasets if isinstance(datasets, dict) else [None]:
            loader = trainer.get_eval_dataloader(name)
            loaders.append(EvaluationLoader(getattr(loader, "base_dataloader", loader), None, has_running_workers))
    return loaders


def digest_evaluation(trainer: Any) -> str:
    """Return the `digest_metrics` of a trainer."""
    arguments = {name: value for name, value in vars(trainer.args).items() if OF_EVALUATING.search(name)}
    replaced = [value for name, value in vars(trainer).items() if callable(getattr(type(trainer), name, None))]
    functions = [getattr(trainer, name, None) for name in OF_METRICS]
    return digest_metrics(trainer, trainer.model, [arguments, replaced, functions, type(trainer.model)])


def name_checkpoint(trainer: Any, step: int) -> Path:
    """Return the folder of the checkpoint after a step."""
    return Path(trainer.args.output_dir, f"{PREFIX_CHECKPOINT_DIR}-{step}")


@contextmanager
def recording_evaluation(trainer: Any, is_in_hook: Callable[[], bool]) -> Iterator[MetricTables]:
    """Collect what ``evaluate`` reports in this block: for each dataset its logs, and then its metrics.

    Hooks run again when it is repeated, so what they report or add is left out.
    """
    handler = trainer.callback_handler
    on_log = handler.on_log
    on_evaluate = handler.on_evaluate
    logged: MetricTables = [{}]
    tables: MetricTables = []

    def note_logs(arguments: Any, state: Any, control: Any, logs: dict[str, Any]) -> Any:
        if not is_in_hook():
            logged.append(copy.copy(logs))
        return on_log(arguments, state, control, logs)

    def note_metrics(arguments: Any, state: Any, control: Any, metrics: dict[str, Any]) -> Any:
        if not is_in_hook():
            tables.extend((logged[-1], copy.copy(metrics)))
        return on_evaluate(arguments, state, control, metrics)

    with assigning(handler, on_log=note_logs, on_evaluate=note_metrics):
        yield tables


def repeat_evaluation(trainer: Any, tables: MetricTables) -> dict[str, Any]:
    """Report a recorded evaluation as ``evaluate`` does, and return its metrics."""
    trainer.model.eval()
    all_metrics = {}
    for logs, metrics in zip(tables[::2], tables[1::2], strict=True):
        Trainer.log(trainer, logs)  # they have what a subclass adds
        trainer.control = trainer.callback_handler.on_evaluate(trainer.args, trainer.state, trainer.control, metrics)
        all_metrics.update(metrics)
    return all_metrics
