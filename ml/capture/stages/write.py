"""Stage 7 of the compiler: write the bundle, with the files that the trained model's folder will need."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

import torch
from torch import nn

from solvent.formats.model_format import ModelFormat
from solvent.ml.capture.init.initializers import find_scalar_bounds
from solvent.ml.capture.model_folder.base_models import find_repository
from solvent.ml.capture.model_folder.companions import fix_companions
from solvent.ml.capture.model_folder.fresh_tensors import list_fresh_tensors
from solvent.ml.capture.model_folder.hyperparameters import describe_hyperparameters
from solvent.ml.capture.model_folder.reloading import check_reloading
from solvent.ml.capture.model_folder.saving import describe_format, describe_unsaved_training
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.stages.prepare import get_objects
from solvent.ml.progress import stage
from solvent.ml.training.bundle import (
    COMPANIONS,
    MAY_STOP_FILE,
    Bundle,
    ComparisonRecord,
    save_bundle,
    save_comparison,
    save_data_note,
    save_environment,
    save_format,
    save_forms,
    save_fresh_tensors,
    save_hyperparameters,
    save_local_tensors,
    save_repository,
    save_scalar_bounds,
    save_seed,
)
from solvent.ml.training.column_names import save_column_names
from solvent.ml.training.differences import Difference, Kind
from solvent.ml.training.environment import Environment
from solvent.ml.training.weights.weight_cache import cache_state

HALF_PRECISION_NOTE = "Frozen weights stay as they are stored, in exact mode, if the network supports half precision."


def write_bundle(compilation: Compilation, folder: Path, caches_weights: bool) -> Bundle:
    """Write a compiled training into ``folder``. The user's objects must have their own dtypes and layers again."""
    config = compilation.config
    model = compilation.training.model
    names = compilation.captured.model_tensors.values()
    notes = [
        *compilation.notes,
        compilation.wrappers.note,
        HALF_PRECISION_NOTE if compilation.halves else "",
        compilation.local[-1].note if compilation.local else "",
    ]
    with stage("writing the compiled task"):
        model_format, warning = write_model_files(model, config.processor, folder, names, compilation.updated)
        folder_notes = list(filter(None, [warning, describe_unsaved_training(model_format, compilation.updated)]))
        notes += folder_notes
        compilation.refusals += [Difference(Kind.FOLDER, note.removeprefix("Warning: ")) for note in folder_notes]
        record = save_format(folder, compilation.record, model_format)
        hyperparameters = describe_hyperparameters(config, compilation.training) if compilation.shards == 1 else {}
        save_hyperparameters(folder, hyperparameters)
        save_forms(folder, compilation.forms, compilation.traced_forms, compilation.unreported_forms)
        start = cache_state(compilation.start) if caches_weights else compilation.start
        save_bundle(folder, record, compilation.train.fields, compilation.test.fields, compilation.scalars, start)

        if compilation.local:
            save_local_tensors(folder, compilation.local_tensors)
        comparison = ComparisonRecord(
            steps=compilation.compared.steps,
            note=" ".join(filter(None, notes)),
            padding=compilation.padding,
            difference=compilation.difference,
            assumption=compilation.assumption,
            summary=compilation.summary,
            loop=config.loop_name if compilation.compared.is_loop else "",
            refusals=compilation.refusals,
            shows_lengths=config.arrangement is not None and config.arrangement.length_count > 1,
        )
        save_comparison(folder, comparison)
        # With local layers, a start tensor may be made from the secret map.
        fresh = [] if compilation.local else sorted({*compilation.fresh, *list_fresh_tensors(model)})
        write_provenance(folder, get_objects(config.trainer), fresh)
        save_scalar_bounds(folder, find_scalar_bounds(model, compilation.updated))
        if config.may_stop:
            (folder / MAY_STOP_FILE).touch()
        save_seed(folder, config.seed)
        save_data_note(folder, config.train.note)
        save_column_names(folder, config.train.names)
    return Bundle(folder, record)


def write_provenance(folder: Path, objects: object, fresh: Collection[str]) -> None:
    """Write where the weights among the user's objects come from. ``fresh`` has PyTorch's names."""
    save_repository(folder, find_repository(objects))
    save_fresh_tensors(folder, [f"model.{name}" for name in fresh])
    save_environment(folder, Environment.of_process(torch.get_num_threads()))


def write_model_files(
    model: nn.Module, processor: Any, folder: Path, names: Collection[str], updated: Collection[str] = ()
) -> tuple[ModelFormat | None, str]:
    """Write a model's companions into a bundle's ``folder``. Return how the model is saved, and a warning.

    :param names: those of the task's tensors, of which a step changes the ``updated``.
    """
    model_format = describe_format(model, names, updated)
    model_format = fix_companions(model, processor, names, model_format, folder / COMPANIONS)
    return check_reloading(model, processor, model_format, folder / COMPANIONS)
