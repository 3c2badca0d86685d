"""How the objects that a call of `solvent.train` ends with differ from the folder of their task.

A task fixes its configuration and tokenizer before training. A callback may change them afterwards, and a repeated call
with other ones may find its training paid. The folder then has the model that was trained, and the user holds another.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from torch import nn

from solvent.formats.model_format import ALTERED_MODEL, ModelFormat
from solvent.ml.backend.folders.format_changes import compare_formats
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.capture.model_folder.companions import fix_companions
from solvent.ml.capture.model_folder.reloading import check_reloading
from solvent.ml.capture.model_folder.saving import describe_format

OTHER_MODEL = (
    "Warning: The certified folder has the model as it was trained, and may give other outputs than the one that you "
    "hold, which differs in {differences}. A task fixes these before training, so it has neither a callback's changes "
    "nor those of a repeated call. Save your model with its library, without a certificate; or make the changes before "
    "the call, and train again under another `name`."
)


def describe_unsaved_changes(
    read_trained: Callable[[list[str]], ModelFormat], model: nn.Module, processor: Any, tried: ModelFormat | None = None
) -> str:
    """Return a warning if a model or its tokenizer is not what the folder of its task has; else nothing.

    :param read_trained: returns that folder's format, given the names of the model's tensors.
    :param tried: a format whose trial load need not be repeated, since only saved tensors have changed since then.
    """
    names = [name for name, _ in (*model.named_parameters(), *model.named_buffers())]
    current = _describe_current_format(model, processor, names, tried)
    if current is None:
        return ""
    paths = compare_formats(read_trained(names), current)
    differences = ["code or settings that are not saved" if path == ALTERED_MODEL else path for path in paths]
    return OTHER_MODEL.format(differences=", ".join(differences)) if differences else ""


@collecting_only_new_objects()
def _describe_current_format(
    model: nn.Module, processor: Any, names: list[str], tried: ModelFormat | None
) -> ModelFormat | None:
    """Return the format that a task would fix now. The compiler has given its warnings already."""
    with TemporaryDirectory(prefix="solvent-") as scratch, warnings.catch_warnings(action="ignore"):
        folder = Path(scratch, "companions")
        model_format = fix_companions(model, processor, names, describe_format(model, names), folder)
        if model_format != tried:
            model_format, _ = check_reloading(model, processor, model_format, folder)
    return model_format
