"""Save the files that a model needs besides its weights and configuration: its tokenizer, processor or pooling.

The libraries write them. They are then made independent of the process and the machine, since a task fixes their
digests (`ModelFormat.companions`) and publishes them.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from torch import nn

from solvent.certificates.statement import CARD_FILE
from solvent.formats.model_format import (
    MAX_UNFIXED,
    MODEL_CONFIG,
    ModelFormat,
    digest_names,
    is_companion_path,
    is_storable,
)
from solvent.ml.capture.model_folder.saving import find_saver, list_modules, list_own_code
from solvent.ml.patching import assigning_by_setattr, assigning_items, do_nothing
from solvent.ml.training.saved_models.companions import MAX_COMPANION_BYTES, pack_companions, read_companions, sha256_of
from solvent.runtime.commitments import tensor_root
from solvent.text.user_warnings import warn_user

SIDES = ("padding_side", "truncation_side")
SETTINGS_FILES = ("tokenizer_config.json", "processor_config.json")
"""The endings of the names of the files in which Transformers notes where it loaded an object from."""
LOADING_KEYS = ("is_local", "local_files_only", "cache_dir")
PATH_ENDINGS = ("_file", "name_or_path")


def find_processor(trainer: Any) -> Any:
    """Return the tokenizer or processor that ``Trainer.save_model`` saves; None if there is none."""
    processor = getattr(trainer, "processing_class", None)
    if processor is None:
        return getattr(getattr(trainer, "data_collator", None), "tokenizer", None)
    return processor


def fix_companions(
    model: nn.Module, processor: Any, names: Collection[str], model_format: ModelFormat | None, folder: Path
) -> ModelFormat | None:
    """Save a model's companions to ``folder``, and return its format with their digests.

    Files that a task may not fix, such as a tokenizer's own code, are saved without a digest, and listed as unfixed.

    :param processor: the trainer's tokenizer or processor, or None.
    :param names: the names of the task's tensors.
    """
    shutil.rmtree(folder, ignore_errors=True)
    try:
        _save(model, processor, model_format, folder)
    except Exception as error:  # the user's own class may raise anything, and training does not need these files
        shutil.rmtree(folder, ignore_errors=True)
        warn_user(f"the tokenizer or processor cannot be saved, so the result has none: {error!r}")
    files = read_companions(folder)
    if model_format is None and not files:
        return None
    model_format = model_format or ModelFormat(digest_names(names))
    fixable = {path: data for path, data in files.items() if is_companion_path(path)}
    unfixed = files.keys() - {*fixable, *model_format.files, CARD_FILE}
    if files and not any(path.endswith(".py") for path in unfixed):
        unfixed.update(list_own_code(_list_processors(model, processor)))
    variants = _list_variants(_with_unfixed(model_format, unfixed), fixable, folder)
    return next(filter(is_storable, variants))


def _list_variants(model_format: ModelFormat, files: dict[str, bytes], folder: Path) -> Iterator[ModelFormat]:
    """Yield formats that fix less and less, since an init program has little room. Each lists what it leaves out."""
    yield _with_companions(model_format, files)
    if MODEL_CONFIG in model_format.files:  # as with thousands of labels
        texts = dict(model_format.files)
        configuration = texts.pop(MODEL_CONFIG).encode()
        folder.mkdir(parents=True, exist_ok=True)
        (folder / MODEL_CONFIG).write_bytes(configuration)
        yield _with_companions(replace(model_format, files=texts), files | {MODEL_CONFIG: configuration})
    without_companions = _with_unfixed(model_format, files)
    yield without_companions
    without_files = _with_unfixed(replace(without_companions, files={}), model_format.files)
    yield without_files
    yield ModelFormat(model_format.model, model_format.transient, unfixed=without_files.unfixed)
    yield ModelFormat(model_format.model, unfixed=without_files.unfixed)


def _with_companions(model_format: ModelFormat, files: dict[str, bytes]) -> ModelFormat:
    if not files:
        return model_format
    blob = pack_companions(files)
    if len(blob) > MAX_COMPANION_BYTES:
        return _with_unfixed(model_format, files)
    digests = {path: sha256_of(data) for path, data in files.items()}
    return replace(model_format, companions=digests, companions_blob=tensor_root(blob).hex())


def _with_unfixed(model_format: ModelFormat, paths: Iterable[str]) -> ModelFormat:
    return replace(model_format, unfixed=sorted({*model_format.unfixed, *paths})[:MAX_UNFIXED])


def _list_processors(model: nn.Module, processor: Any) -> list[Any]:
    """Return the tokenizers and processors of a trainer or of a Sentence Transformer's modules, with their parts."""
    outer = [processor, *(value for module in list_modules(model).values() for value in vars(module).values())]
    inner = [value for candidate in outer for value in getattr(candidate, "__dict__", {}).values()]
    candidates = {id(candidate): candidate for candidate in (*outer, *inner)}.values()
    return [candidate for candidate in candidates if _is_processor(candidate)]


def _is_processor(candidate: Any) -> bool:
    """Return whether an object saves itself, and is not a model's configuration."""
    return hasattr(type(candidate), "save_pretrained") and not hasattr(type(candidate), "model_type")


def _save(model: nn.Module, processor: Any, model_format: ModelFormat | None, folder: Path) -> None:
    if list_modules(model) and model_format is not None and model_format.files:
        save_wrapper(model, folder)
        for file in model_format.module_files:  # these are the weights before training
            (folder / file).unlink()
    elif processor is not None:
        with _stating_sides(_list_processors(model, processor)):
            processor.save_pretrained(str(folder))
    for path in folder.rglob("*.json"):
        if path.name == "tokenizer.json":
            _forget_last_call(path)
        elif path.name.endswith(SETTINGS_FILES):
            _write_json(path, _without_origin(json.loads(path.read_bytes())))


def save_wrapper(model: Any, folder: Path) -> None:
    """Write what a Sentence Transformer saves besides its inner model."""
    modules = list_modules(model)
    with (
        assigning_by_setattr(find_saver(model, set()), "save_pretrained", do_nothing),
        assigning_items(vars(model), _modules=modules),
        _stating_sides(_list_processors(model, None)),
    ):
        model.save_pretrained(str(folder), create_model_card=False)


@contextmanager
def _stating_sides(processors: Iterable[Any]) -> Iterator[None]:
    """Make tokenizers save on which side they pad and truncate. One that was assigned after construction is otherwise
    saved only as part of the last call's state, which `_forget_last_call` removes."""
    with ExitStack() as stack:
        for processor in processors:
            attributes = getattr(processor, "__dict__", {})
            if "init_kwargs" in attributes and all(side in attributes for side in SIDES):
                sides = {side: attributes[side] for side in SIDES}
                stack.enter_context(assigning_items(processor.init_kwargs, **sides))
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
