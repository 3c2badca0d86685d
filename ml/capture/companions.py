"""Save the files that a model needs besides its weights and configuration: its tokenizer, processor or pooling.

The libraries write them. They are then made independent of the process and the machine, since a task fixes their
digests (`ModelFormat.companions`) and publishes them.
"""

from __future__ import annotations

import json
import shutil
import warnings
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

from torch import nn

from solvent.ml.capture.saving import find_saver, list_modules
from solvent.ml.training.companions import MAX_COMPANION_BYTES, pack_companions, read_companions, sha256_of
from solvent.model_format import MAX_ENCODED, ModelFormat, are_valid_companions, digest_names, is_companion_path
from solvent.runtime.commitments import tensor_root

SIDES = ("padding_side", "truncation_side")
SETTINGS_FILES = ("tokenizer_config.json", "processor_config.json")
"""The endings of the names of the files in which Transformers notes where it loaded an object from."""
LOADING_KEYS = ("is_local", "local_files_only", "cache_dir")
PATH_ENDINGS = ("_file", "name_or_path")


def fix_companions(
    model: nn.Module, processor: Any, names: Collection[str], model_format: ModelFormat | None, folder: Path
) -> ModelFormat | None:
    """Save a model's companions to ``folder``, and return its format with their digests.

    Files that a task may not fix, such as a tokenizer's own code, are saved without a digest.

    :param processor: the trainer's tokenizer or processor, or None.
    :param names: the names of the task's tensors.
    """
    shutil.rmtree(folder, ignore_errors=True)
    try:
        _save(model, processor, model_format, folder)
    except Exception as error:  # the user's own class may raise anything, and training does not need these files
        shutil.rmtree(folder, ignore_errors=True)
        warnings.warn(f"the tokenizer or processor cannot be saved, so the result has none: {error!r}", stacklevel=2)
    files = {path: data for path, data in read_companions(folder).items() if is_companion_path(path)}
    if not files:
        return model_format
    blob = pack_companions(files)
    complete = replace(
        model_format or ModelFormat(digest_names(names)),
        companions={path: sha256_of(data) for path, data in files.items()},
        companions_blob=tensor_root(blob).hex(),
    )
    is_within_limits = len(blob) <= MAX_COMPANION_BYTES and len(complete.encode()) <= MAX_ENCODED
    return complete if is_within_limits and are_valid_companions(complete.companions) else model_format


def _save(model: nn.Module, processor: Any, model_format: ModelFormat | None, folder: Path) -> None:
    if list_modules(model) and model_format is not None and model_format.files:
        _save_wrapper(model, folder)
        for file in model_format.module_files:  # these are the weights before training
            (folder / file).unlink()
    elif processor is not None:
        with _stating_sides([processor]):
            processor.save_pretrained(str(folder))
    for path in folder.rglob("*.json"):
        if path.name == "tokenizer.json":
            _forget_last_call(path)
        elif path.name.endswith(SETTINGS_FILES):
            _write_json(path, _without_origin(json.loads(path.read_bytes())))


def _save_wrapper(model: Any, folder: Path) -> None:
    """Write what a Sentence Transformer saves besides its inner model."""
    modules = list_modules(model)
    processors = [value for module in modules.values() for value in vars(module).values()]
    with (
        mock.patch.object(find_saver(model, set()), "save_pretrained"),
        mock.patch.dict(vars(model), _modules=modules),
        _stating_sides(processors),
    ):
        model.save_pretrained(str(folder), create_model_card=False)


@contextmanager
def _stating_sides(processors: Iterable[Any]) -> Iterator[None]:
    """Make tokenizers save on which side they pad and truncate. One that was assigned after construction is otherwise
    saved only as part of the last call's state, which `_forget_last_call` removes."""
    with ExitStack() as stack:
        for processor in processors:
            for candidate in (processor, *getattr(processor, "__dict__", {}).values()):
                attributes = getattr(candidate, "__dict__", {})
                if "init_kwargs" in attributes and all(side in attributes for side in SIDES):
                    sides = {side: attributes[side] for side in SIDES}
                    stack.enter_context(mock.patch.dict(candidate.init_kwargs, sides))
        yield


def _forget_last_call(path: Path) -> None:
    """Remove the truncation and padding of a fast tokenizer's last call. Transformers sets both again in each call."""
    tokenizer = json.loads(path.read_bytes())
    _write_json(path, tokenizer | {"truncation": None, "padding": None}, indent=None)


def _without_origin(settings: Any) -> Any:
    """Return settings without the entries that say from where and how they were loaded."""
    if not isinstance(settings, dict):
        return settings
    return {
        key: _without_origin(value)
        for key, value in settings.items()
        if key not in LOADING_KEYS and not (key.endswith(PATH_ENDINGS) and isinstance(value, str))
    }


def _write_json(path: Path, document: Any, indent: int | None = 2) -> None:
    path.write_bytes(json.dumps(document, indent=indent).encode() + b"\n")
