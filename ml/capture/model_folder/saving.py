"""Find out how a model is saved (`solvent.formats.model_format`), by watching its own ``save_pretrained``.

That method is given a one-element marker for each tensor. Its files then show which tensors it keeps, and their names.
"""

from __future__ import annotations

import io
import json
import re
import warnings
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch
from safetensors.torch import load_file
from torch import Tensor, nn

from solvent.certificates.folder import MAX_FILE_BYTES
from solvent.certificates.parsing import MAX_JSON_BYTES
from solvent.certificates.redirects import ADAPTER_CONFIG, MODULES_FILE
from solvent.formats.model_format import (
    ADAPTER_FILE,
    ADAPTER_NAME,
    CONFIG_FILES,
    MODEL_CONFIG,
    MODEL_FILE,
    MODULE_WEIGHTS,
    ModelFormat,
    digest_names,
)
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales

SAVERS = ("PreTrainedModel", "PeftModel")
"""The base classes whose ``save_pretrained`` takes a ``state_dict``."""
LIBRARIES = ("transformers", "peft", "sentence_transformers")
WRAPPERS = ("SentenceTransformer", "CrossEncoder", "SparseEncoder", "MultiVectorEncoder")
"""The classes that save their own files around those of an inner Transformers model."""
MAX_MODULE_ELEMENTS = (MAX_FILE_BYTES - MAX_JSON_BYTES) // 4
"""The most numbers that fit into a module's weights file, beside its header."""
SETS, PATHS = ("target_modules", "exclude_modules"), ("base_model_name_or_path", "_name_or_path")
"""Entries of a configuration whose order is arbitrary, and those that may be paths on the submitter's machine."""
UNSAVED = "_solvent_unsaved"
"""A module's attribute that names the children which are no part of the result, such as a reference model."""
ADAPTER_PREFIX = "base_model.model."
"""How the names in an adapter's file begin."""
MODULE_COPY = ".original_module."
"""A part of the names in a module that PEFT keeps unchanged beside its trained copy (``modules_to_save``)."""
FIRST_MARKER = 2**20
"""The value of the first tensor's marker. No real tensor is likely to look like one."""


def describe_format(model: nn.Module, names: Collection[str], updated: Collection[str] = ()) -> ModelFormat | None:
    """Return the format of a model whose task has the tensors ``names``; None if it saves all under these names.

    The format may be too large for a task: `solvent.ml.capture.model_folder.companions.fix_companions` makes it fit.

    :param updated: the names of the tensors that a training step changes.
    """
    with exposing_scales(model):
        return _describe_format(model, names, updated)


def _describe_format(model: nn.Module, names: Collection[str], updated: Collection[str]) -> ModelFormat | None:
    own = {id(tensor): name for name, tensor in (*model.named_parameters(), *model.named_buffers())}
    persistent = {id(tensor) for tensor in _list_persistent(model)} & own.keys()
    plain = ModelFormat(digest_names(names), sorted(own[key] for key in own.keys() - persistent))
    in_modules = _name_module_tensors(model)
    inner = persistent - set(in_modules.values())
    saver = find_saver(model, inner)
    saved = None
    if saver is not None and set(own.values()) == set(names):
        saved = _watch_saving(saver, own, plain)
    if saved is None:
        plain = replace(plain, unfixed=_list_loader_files(model, saver))
        return plain if plain.transient or plain.unfixed else None
    if saved.weights_file == ADAPTER_FILE:
        saved = _with_base_buffers(saved, saver, own, updated)
    module_tensors = {name: own[key] for name, key in in_modules.items()}
    return replace(saved, saved=saved.saved | module_tensors, unfixed=list_own_code([saver]))


def describe_unsaved_training(model_format: ModelFormat | None, updated: Collection[str]) -> str:
    """Return a warning if training changes tensors that the model's library does not save; else nothing."""
    if model_format is None or not model_format.saved:
        return ""
    unsaved = sorted({*updated} - {*model_format.saved.values()})
    if not unsaved:
        return ""
    return (
        f"Warning: Training changes tensors that the model's library does not save, such as {unsaved[0]}, so "
        "`solvent verify` will not confirm the folder. `solvent task result --state` writes them."
    )


def _list_loader_files(model: nn.Module, saver: Any) -> list[str]:
    """Return the file by which a model's library would load it, and which a plain ``state_dict`` lacks."""
    if list_modules(model):
        return [MODULES_FILE]
    if saver is None:
        return []
    return [ADAPTER_CONFIG if _is_adapted(saver) else MODEL_CONFIG]


def _is_adapted(saver: Any) -> bool:
    return any(kind.__name__ == "PeftModel" for kind in type(saver).__mro__)


def list_own_code(objects: Iterable[Any]) -> list[str]:
    """Name a source file for each object whose class is not a library's. A loader would silently take another class."""
    classes = {type(instance) for instance in objects}
    return sorted(f"{kind.__name__}.py" for kind in classes if kind.__module__.partition(".")[0] not in LIBRARIES)


def _list_persistent(module: nn.Module) -> Iterator[Tensor]:
    """Yield the tensors of a ``state_dict``, without that method: its overrides may copy them, or take no arguments."""
    yield from module.parameters(recurse=False)
    buffers = module.named_buffers(recurse=False, remove_duplicate=False)
    yield from (buffer for name, buffer in buffers if name not in module._non_persistent_buffers_set)
    for name, child in module._modules.items():
        if child is not None and name not in vars(module).get(UNSAVED, ()):
            yield from _list_persistent(child)


def list_modules(model: nn.Module) -> dict[str, Any]:
    """Return the modules that a Sentence Transformer saves, by name; none for any other model."""
    if not any(kind.__name__ in WRAPPERS for kind in type(model).__mro__):
        return {}
    return {name: module for name, module in model._modules.items() if name not in vars(model).get(UNSAVED, ())}


def _name_module_tensors(model: nn.Module) -> dict[str, int]:
    """Return the ids of the tensors that a Sentence Transformer's later modules save, by their saved names."""
    tensors: dict[str, int] = {}
    for index, module in enumerate(list_modules(model).values()):
        prefix = f"{index}_{type(module).__name__}/"
        if index and MODULE_WEIGHTS.fullmatch(prefix + MODEL_FILE) and _saves_state_dict(module):
            tensors |= {prefix + name: id(tensor) for name, tensor in module.state_dict(keep_vars=True).items()}
    return tensors


def _saves_state_dict(module: Any) -> bool:
    """Return whether a module has tensors, and saves exactly these, in a file that a certificate can cover."""
    with TemporaryDirectory(prefix="solvent-") as folder, suppress(Exception):  # whatever the user's class raises
        tensors = module.state_dict()
        if 0 < sum(tensor.numel() for tensor in tensors.values()) <= MAX_MODULE_ELEMENTS:
            module.save(folder)
            written = load_file(Path(folder, MODEL_FILE))
            has_names = written.keys() == tensors.keys()
            return has_names and all(tensor.equal(tensors[name].cpu()) for name, tensor in written.items())
    return False


def find_saver(model: nn.Module, persistent: set[int]) -> Any:
    """Return the outermost Hugging Face model in a module, if it has all of the module's tensors."""
    savers = (module for module in model.modules() if any(kind.__name__ in SAVERS for kind in type(module).__mro__))
    saver = next(savers, None)
    return saver if saver and persistent <= {id(tensor) for tensor in (*saver.parameters(), *saver.buffers())} else None


def _watch_saving(saver: Any, own: dict[int, str], plain: ModelFormat) -> ModelFormat | None:
    """Return the format that ``save_pretrained`` writes; None unless it only selects and renames tensors, and keeps
    all that are trained. Checkpoint conversions that join or split tensors are left out: loading accepts both forms."""
    if _is_adapted(saver) and saver.active_adapters != [ADAPTER_NAME]:
        return None  # a loader activates only that adapter
    trained = {own[id(parameter)] for parameter in saver.parameters() if parameter.requires_grad} - {*plain.transient}
    for options in ({}, {"save_original_format": False}):
        with TemporaryDirectory(prefix="solvent-") as folder, suppress(Exception):  # whatever markers make it raise
            saved = _save_markers(saver, own, Path(folder), plain, options)
            if trained <= set(saved.saved.values()):
                is_state_dict = saved.saved == {name: name for name in {*own.values()} - {*plain.transient}}
                return replace(saved, saved={}) if is_state_dict else saved
    return None


def _with_base_buffers(adapter: ModelFormat, saver: Any, own: dict[int, str], updated: Collection[str]) -> ModelFormat:
    """Add the base model's buffers, such as the statistics of batch normalization.

    PEFT does not save them, so its adapter loads as another model. It does load them. They are saved even if this
    task leaves them alone, since an earlier training of the same model may have changed them.
    """
    of_base = {name for name in own.values() if ADAPTER_NAME not in name.split(".") and MODULE_COPY not in name}
    unsaved = {*updated, *of_base} - {*adapter.transient, *adapter.saved.values()}
    buffers = {
        ADAPTER_PREFIX + name.removeprefix(ADAPTER_PREFIX): own[id(buffer)]
        for name, buffer in saver.named_buffers()
        if own[id(buffer)] in unsaved
    }
    return replace(adapter, saved=adapter.saved | buffers)


def _save_markers(
    saver: Any, own: dict[int, str], folder: Path, plain: ModelFormat, options: dict[str, bool]
) -> ModelFormat:
    """Save markers to a folder, and read the format from it. Raises `KeyError` if a saved tensor is not a marker."""
    kept = {key for key, name in own.items() if name not in plain.transient}
    tensors = {name: tensor for name, tensor in saver.state_dict(keep_vars=True).items() if id(tensor) in kept}
    numbers = {id(tensor): FIRST_MARKER + place for place, tensor in enumerate(tensors.values())}
    markers = {
        id(tensor): torch.full((1,) * tensor.dim(), float(numbers[id(tensor)]), device="cpu")
        for tensor in tensors.values()
    }
    with _keeping_configuration(saver), warnings.catch_warnings(action="ignore"), redirect_stderr(io.StringIO()):
        saver.save_pretrained(
            folder, state_dict={name: markers[id(tensor)] for name, tensor in tensors.items()}, **options
        )
    weights_file = ADAPTER_FILE if (folder / ADAPTER_FILE).exists() else MODEL_FILE
    by_number = {(float(number),): key for key, number in numbers.items()}
    by_key = {id(tensor): tensor for tensor in tensors.values()}

    def identify(marker: Tensor) -> str:
        key = by_number[tuple(marker.reshape(-1).tolist())]
        if marker.dim() != by_key[key].dim():
            raise KeyError(own[key])
        return own[key]

    saved = {name: identify(marker) for name, marker in load_file(folder / weights_file).items()}
    files = {name: _read_settings(folder / name, saver) for name in CONFIG_FILES if (folder / name).exists()}
    return replace(plain, weights_file=weights_file, saved=saved, files=files)


@contextmanager
def _keeping_configuration(saver: Any) -> Iterator[None]:
    """Undo what ``save_pretrained`` enters in a model's configuration."""
    configurations = [saver.config, *getattr(saver, "peft_config", {}).values()]
    before = [
        (attributes, dict(attributes))
        for attributes in (
            vars(configuration) for configuration in configurations if hasattr(configuration, "__dict__")
        )
    ]
    try:
        yield
    finally:
        for attributes, entries in before:
            attributes.clear()
            attributes.update(entries)


def _read_settings(path: Path, saver: Any) -> str:
    """Return a configuration file that is the same in every process, and shows no local path: it becomes public."""
    entries = json.loads(path.read_text("utf-8"))
    entries |= {key: sorted(entries[key]) for key in SETS if isinstance(entries.get(key), list)}
    paths = {key: Path(entries[key]) for key in PATHS if entries.get(key)}
    entries |= {key: location.name for key, location in paths.items() if location.is_absolute()}
    entries = json.loads(json.dumps(entries, sort_keys=True))
    if path.name == ADAPTER_CONFIG:
        entries |= _restore_pattern_order(entries, saver)
    return json.dumps(entries, indent=2) + "\n"


def _restore_pattern_order(entries: dict[str, Any], saver: Any) -> dict[str, Any]:
    """Return those of an adapter's sorted tables of patterns whose order matters, in the model's own order.

    A layer takes the first pattern that matches it. The other tables stay sorted, as PEFT saves them.
    """
    base = saver.get_base_model() if _is_adapted(saver) else saver
    layers = {name.replace(".base_layer", "") for name, _ in (*base.named_modules(), *base.named_parameters())}
    restored = {}
    for key, table in entries.items():
        own_table = getattr(saver.peft_config[ADAPTER_NAME], key, None)
        if not key.endswith("_pattern") or not isinstance(own_table, dict) or own_table.keys() != table.keys():
            continue
        if any(_find_pattern(table, layer) != _find_pattern(own_table, layer) for layer in layers):
            restored[key] = {pattern: table[pattern] for pattern in own_table}
    return restored


def _find_pattern(patterns: Iterable[str], layer: str) -> str | None:
    """Return the first pattern that matches a layer's whole name, or the rest of it after a dot, as in PEFT."""
    return next((pattern for pattern in patterns if re.fullmatch(rf"(.*\.)?({pattern})", layer)), None)
