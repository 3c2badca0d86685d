"""Task files whose ``build`` returns a trainer or a ``LightningModule``."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from solvent.ml.capture.config import DEFAULT_STEPS, TrainingConfig
from solvent.ml.capture.frontends.trainers import LIGHTNING, find_loop, is_bare_module
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales

OF_THE_TRAINER = (
    "LEARNING_RATES",
    "SCHEDULE_INTERVAL",
    "CLIP_NORM",
    "PREPROCESS",
    "TARGET",
    "FEATURES",
    "MAPPED",
)
"""The settings that cannot be combined with a trainer."""
SCRIPT = "call solvent.train(trainer) in a script"
LIBRARY_MODULES = ("transformers.trainer", *LIGHTNING)


def may_build_trainer(path: Path) -> bool:
    """Return whether a task file that has run uses one of the libraries, or its ``build`` could import one."""
    is_loaded = any(name in sys.modules for name in LIBRARY_MODULES)
    return is_loaded or re.search(rb"Trainer|[Ll]ightning", path.read_bytes()) is not None


def is_trainer(value: Any) -> bool:
    """Return whether a value is a trainer of one of the libraries."""
    return any(isinstance(value, getattr(sys.modules.get(name), "Trainer", ())) for name in LIBRARY_MODULES)


def find_built_loop(built: Any, data: Any, steps: int | None, epochs: int | None) -> LibraryLoop | None:
    """Return the loop in what ``build`` returned. ``data`` is the file's ``DATA``: a loader, or a pair of them.

    ``steps`` and ``epochs`` count only for a module without a trainer. Raises `UnsupportedTrainer`.
    """
    built_objects = built if isinstance(built, tuple | list) else [built]
    loaders = data if isinstance(data, tuple) else [data]
    objects = [*built_objects, *loaders]
    if not is_bare_module(objects):
        return find_loop(*objects)
    if epochs:
        return find_loop(*objects, epochs=epochs)
    return find_loop(*objects, steps=steps or DEFAULT_STEPS, epochs=epochs)


def from_loop(
    loop: LibraryLoop,
    names: Mapping[str, Any],
    warn: Callable[[str], None],
    for_verification: bool = False,
    **settings: Any,
) -> TrainingConfig:
    """Record a task file's trainer. A task has no replay, so callbacks and evaluation do not run.

    :param for_verification: the task is only compared with a certified one. That may be any part of the schedule, so
        it does not matter what would choose the part.
    :raises UnsupportedTrainer: if they would decide about the result, or a setting contradicts the trainer.
    """
    local = {} if for_verification else loop.list_local()
    deciding = [name for name, decides in local.items() if decides]
    if deciding:
        raise UnsupportedTrainer(f"{', '.join(deciding)} cannot run in a task file: remove it, or {SCRIPT}")
    if local:
        warn(f"A task file only trains, without {', '.join(local)}. To run them too, {SCRIPT}.")
    with exposing_scales(loop.model):
        config = loop.record(position=loop.find_position(loop.seed), **settings)
    for name in OF_THE_TRAINER:
        value = names.get(name)
        repeats_trainer = name == "CLIP_NORM" and value == config.clip_norm
        if value is not None and not repeats_trainer:
            raise UnsupportedTrainer(f"{name} cannot be combined with a trainer, which decides that: remove it")
    return replace(config, may_stop=loop.has_early_stopping()) if for_verification else config
