"""The front ends for libraries that own the training loop: Transformers, TRL, Sentence Transformers and Lightning.

None of them is imported here unless the user has passed one of its objects.

A callback's *step hook* is one that training calls for each batch or update. `UnsupportedTrainer` refuses:

- before paying, a library's callback that may affect steps (`libraries`), and a step hook whose own code names
  ``.grad`` (`callers`);
- before each part, changed weights, batches, loss or schedule, and a new length that ends no part (`loop`);
- in each update of a paid part, a difference from the recording, writing weights, using gradients, and stopping there
  (`guards.guard`).

A task file has no replay, so ``task_files.py`` also refuses callbacks that may decide the result. Unsupported training
arguments are refused in ``libraries/training_arguments.py``, and classes of trainers in
``libraries/unsupported_trainers.py``.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from solvent.ml.capture.frontends.library_versions import get_loaded_version, parse_version
from solvent.ml.capture.frontends.trainers.keywords import name_arguments
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop, UnsupportedTrainer

LIGHTNING = ("lightning.pytorch", "pytorch_lightning")
"""The two names under which Lightning is published."""


def find_loop(
    *objects: Any, steps: int | None = None, epochs: float | None = None, keywords: Mapping[str, Any] | None = None
) -> LibraryLoop | None:
    """Return the loop of a ``Trainer`` or a ``LightningModule``, or None if the objects are parts of a plain loop.

    :param objects: a Transformers trainer, and perhaps its checkpoint; or Lightning's trainer, if any, its module, and
        what ``fit`` takes after that. None is skipped.
    :param steps: with ``epochs``, the length of training for a ``LightningModule`` without a trainer.
    :param keywords: those of ``trainer.train`` or ``fit``.
    :raises UnsupportedTrainer: if something is passed that the trainer already has, or does not take.
    """
    arguments = [argument for argument in objects if argument is not None]
    if not arguments:
        return None
    if _is_instance(arguments[0], "transformers.trainer", "Trainer"):
        version = get_loaded_version("transformers")
        if parse_version(version) < (5,):
            raise UnsupportedTrainer(f"the Trainer of Transformers {version} is not supported: it needs version 5")
        from solvent.ml.capture.frontends.trainers.libraries.hugging_face import TransformersLoop

        trainer, *others = arguments
        is_checkpoint = len(others) == 1 and isinstance(others[0], str | os.PathLike | bool)
        if (others and not is_checkpoint) or steps is not None or epochs is not None:
            raise UnsupportedTrainer("a Trainer has its own optimizer, data and length: pass it alone")
        return TransformersLoop(trainer, name_arguments(trainer, "train", others, keywords or {}))
    for library in LIGHTNING:
        if is_bare_module(arguments, [library]) or _is_instance(arguments[0], library, "Trainer"):
            from solvent.ml.capture.frontends.trainers.libraries.lightning import LightningLoop

            return LightningLoop.of(sys.modules[library], arguments, steps, epochs, keywords)
    return None


def _is_instance(value: Any, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def is_bare_module(objects: Sequence[Any], libraries: Sequence[str] = LIGHTNING) -> bool:
    """Return whether the objects start with a ``LightningModule``. With an optimizer it is a model like any other."""
    if not objects or not any(_is_instance(objects[0], library, "LightningModule") for library in libraries):
        return False
    return not any(_is_instance(value, "torch.optim", "Optimizer") for value in objects)
