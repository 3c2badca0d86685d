"""Several datasets in a trainer of Sentence Transformers, which takes each batch from one of them.

All steps compute one loss. So the datasets must share it, and their columns may differ only by name.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from torch import Tensor, nn

from solvent.ml.capture.frontends.trainers.callers import is_users_hook
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer

DATASET_NAME = "dataset_name"
READS_BATCHES = ("compute_loss", "collect_features")
"""The trainer's methods that see the names in a batch."""
IN_TURN = "or train on one dataset after the other, with a call for each"


def get_loss(trainer: Any, batch: Mapping[str, Any]) -> Any:
    """Return the loss of the dataset that a batch is from."""
    return trainer.loss[batch[DATASET_NAME]] if isinstance(trainer.loss, dict) else trainer.loss


def find_shared_loss(trainer: Any) -> dict[str, nn.Module]:
    """Return as ``loss`` the one that all datasets name, if it has parameters of its own, such as a guide's."""
    by_dataset = getattr(trainer, "loss", None)
    if not isinstance(by_dataset, dict) or len(set(map(id, by_dataset.values()))) != 1:
        return {}
    loss = next(iter(by_dataset.values()))
    has_own_parameters = isinstance(loss, nn.Module) and set(loss.parameters()) - set(trainer.model.parameters())
    return {"loss": loss} if has_own_parameters else {}


def rename_like(trainer: Any, batch: dict[str, Any], first: Mapping[str, Any]) -> dict[str, Any]:
    """Return a batch with the dataset's and the columns' names of the ``first``. The loss takes columns by position.

    :raises UnsupportedTrainer: if the two batches need different losses.
    """
    if not isinstance(trainer.train_dataset, dict) or not hasattr(trainer, "collect_features"):
        return batch
    if list(batch) == list(first) and batch.get(DATASET_NAME) == first.get(DATASET_NAME):
        return batch
    loss = get_loss(trainer, batch)
    first_loss = get_loss(trainer, first)
    if loss is not first_loss:
        raise UnsupportedTrainer(
            f"the dataset {first[DATASET_NAME]!r} has one {type(first_loss).__name__} and {batch[DATASET_NAME]!r} has "
            f"{'another' if type(loss) is type(first_loss) else 'one'} {type(loss).__name__}, but all steps of a task "
            f"compute one loss: give all datasets the same loss object, {IN_TURN}"
        )
    if _describe(batch) != _describe(first):
        raise UnsupportedTrainer(
            f"the datasets in train_dataset give different inputs ({_list_columns(trainer)}), but all steps of a task "
            f"compute one loss: give all the same number of columns, type of label, and routes, {IN_TURN}"
        )
    for method in READS_BATCHES:
        if is_users_hook(trainer, method):
            raise UnsupportedTrainer(
                f"{type(trainer).__name__} overrides {method}, which can tell the datasets in train_dataset apart, but "
                f"all steps of a task compute one loss: concatenate the datasets, {IN_TURN}"
            )
    renamed = dict(zip(first, batch.values(), strict=True))
    if DATASET_NAME in first:
        renamed[DATASET_NAME] = first[DATASET_NAME]
    return renamed


def _describe(batch: Mapping[str, Any]) -> list[Any]:
    """Describe each field without its column's name: by its last word, and by its type or constant value."""
    description = []
    for name, value in batch.items():
        if name != DATASET_NAME:
            kind = (value.dtype, value.ndim) if isinstance(value, Tensor) else value
            description.append((name.rpartition("_")[2], int if type(kind) is int else kind))
    return description


def _list_columns(trainer: Any) -> str:
    columns = {name: dataset.column_names or () for name, dataset in trainer.train_dataset.items()}
    return "; ".join(f"{name!r} has {', '.join(names)}" for name, names in columns.items())
