"""The columns that a model was trained on, whichever backend trained it."""

from __future__ import annotations

from typing import Any

from torch import nn

from solvent.client import Client
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.local.held_results import find_held
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.train_call.model_origin import find_origin
from solvent.ml.training.column_names import read_column_names
from solvent.ml.training.datasets.data import ColumnNames


def find_training_columns(client: Client | None, model: Any, request: Request) -> ColumnNames | None:
    """Return the columns that a task from this machine trained the model on, if one did."""
    if not isinstance(model, nn.Module):
        return None
    if request.start.base is None and (held := find_held(model)):
        return read_column_names(held.lineage[-1].bundle.folder)
    task_id = request.start.base or find_origin(client, model).task
    bundle = None if task_id is None else kept_bundle(task_id)
    return None if bundle is None else read_column_names(bundle.folder)
