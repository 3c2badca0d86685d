"""The stops of Lightning's ``Trainer``: which checkpoints it keeps, and recording and repeating its validations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import torch

from solvent.ml.capture.frontends.trainers.callers import is_users_hook
from solvent.ml.capture.frontends.trainers.libraries.lightning_support import is_kind
from solvent.ml.capture.frontends.trainers.patching import list_overridden, surrounding
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy, MetricTables
from solvent.ml.patching import assigning

OF_OUTPUTS = ("on_validation_batch_start", "on_validation_batch_end", "on_validation_epoch_end")
"""The hooks that see the batches of a validation, or usually read what its steps have collected."""
OF_OUTPUTS_IN_MODULE = (*OF_OUTPUTS, "on_validation_end", "on_train_epoch_end")


def list_savers(library: Any, callbacks: Sequence[Any]) -> list[Any]:
    """Return the instances of ``ModelCheckpoint`` among some callbacks."""
    return [callback for callback in callbacks if is_kind(library, callback, ["ModelCheckpoint"])]


def read_keep_policy(library: Any, module: Any, callbacks: Sequence[Any]) -> KeepPolicy:
    """Return which checkpoints a trainer with these callbacks keeps."""
    savers = list_savers(library, callbacks)
    keeps_all = any(saver.save_top_k == -1 for saver in savers)
    hooks = [(module, name) for name in OF_OUTPUTS_IN_MODULE]
    hooks += [(callback, name) for callback in callbacks for name in OF_OUTPUTS]
    validates = bool(list_overridden(module, library.LightningModule, "validation_step"))
    return KeepPolicy(
        checkpoints=None if keeps_all else sum(saver.save_top_k + bool(saver.save_last) for saver in savers),
        settings=" ".join(sorted({f"{saver.state_key} {saver.save_top_k}" for saver in savers})),
        needs_every_state=validates and any(is_users_hook(owner, name) for owner, name in hooks),
    )


@contextmanager
def reserving_names(library: Any, trainer: Any) -> Iterator[set[str]]:
    """Yield a set for the paths of skipped checkpoints, which count as taken until the trainer removes them.

    ``ModelCheckpoint`` numbers equal names by the files that exist, and ranks its checkpoints by their names.
    """
    reserved: set[str] = set()
    own_exists = library.callbacks.ModelCheckpoint.file_exists
    own_remove = trainer.strategy.remove_checkpoint

    def file_exists(saver: Any, filepath: Any, trainer: Any) -> bool:
        return str(filepath) in reserved or bool(own_exists(saver, filepath, trainer))

    def remove_checkpoint(filepath: Any) -> None:
        reserved.discard(str(filepath))
        own_remove(filepath)

    with (
        assigning(library.callbacks.ModelCheckpoint, file_exists=file_exists),
        assigning(trainer.strategy, remove_checkpoint=remove_checkpoint),
    ):
        yield reserved


@contextmanager
def recording_validation(loop: Any) -> Iterator[MetricTables]:
    """Collect the metrics of the validation ``loop``'s run in this block: for callbacks, loggers and the bar."""
    tables: MetricTables = []

    @contextmanager
    def noting_metrics() -> Iterator[None]:
        metrics = loop._results.metrics(on_step=False)
        for reader in ("callback", "log", "pbar"):
            tables.append({name: torch.as_tensor(value).tolist() for name, value in metrics[reader].items()})
        yield

    with surrounding(loop, "_on_evaluation_end", noting_metrics):
        yield tables


@torch.no_grad()
def repeat_validation(loop: Any, tables: MetricTables) -> Any:
    """Run a validation ``loop`` with its hooks, and with recorded metrics in place of its batches."""
    if not tables:  # it had no batches
        return []
    device = loop.trainer.lightning_module.device

    def as_tensors(table: dict[str, Any]) -> dict[str, torch.Tensor]:
        return {name: torch.tensor(value, device=device) for name, value in table.items()}

    def read_metrics(*_: Any) -> dict[str, Any]:
        of_callbacks, of_loggers, of_bar = tables
        return {"callback": as_tensors(of_callbacks), "log": as_tensors(of_loggers), "pbar": dict(of_bar)}

    loop.setup_data()
    loop.on_run_start()
    loop.on_iteration_done()
    with assigning(loop._results, metrics=read_metrics):
        return loop.on_run_end()
