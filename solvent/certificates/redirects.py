"""Finding the settings in a covered configuration that send a loader to files or code that nothing covers.

The chain fixes a configuration's text, but the submitter wrote it. ``"transformers_weights": "other.safetensors"``
would make the certified weights irrelevant.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterator
from typing import Any

from solvent.certificates.evidence import InvalidCertificate
from solvent.certificates.parsing import parse_json

ADAPTER_CONFIG = "adapter_config.json"
MODULES_FILE = "modules.json"
SPECIAL_TOKENS_FILE = "special_tokens_map.json"
"""Transformers takes any entry of this file as a setting of the tokenizer."""
LABEL_KEYS = ("id2label", "label2id")
BASE_KEY = "base_model_name_or_path"
REDIRECTING_KEY = re.compile(r"transformers_weights|custom_pipelines|subfolder|.+_files?|.+_name_or_path")
"""The keys whose value is a file, a folder or a repository. A bare ``_name_or_path`` is only a label."""
OWN_CLASS = re.compile(r"\w+\.\w+", re.ASCII)
"""A class in a Python file of the folder. That file is never harmless; ``owner/repo--file.Class`` is elsewhere."""
MODULE_CLASS = re.compile(r"sentence_transformers(\.\w+)+", re.ASCII)
MODULE_FOLDER = re.compile(r"(\w[\w-]*(/\w[\w-]*)*)?", re.ASCII)


def is_configuration(path: str) -> bool:
    """Return whether a file has settings, as opposed to a vocabulary or a template."""
    name = posixpath.basename(path).lower()
    return name in (MODULES_FILE, SPECIAL_TOKENS_FILE) or (name.endswith(".json") and "config" in name)


def find_redirects(path: str, text: bytes, harmless: Collection[str] = ()) -> list[str]:
    """Return the keys of a configuration file that point outside the covered files. Raises `InvalidCertificate`.

    :param harmless: The files that the folder's publisher may edit. Whatever its key, no setting may name one.
    """
    document = parse_json(text, path)
    if posixpath.basename(path).lower() == MODULES_FILE:
        return sorted(set(_find_foreign_modules(document)))
    if path == ADAPTER_CONFIG and isinstance(document, dict):
        document.pop(BASE_KEY, None)  # every adapter has one, and the findings name it
    keys = set()
    for key, value in _walk(document):
        if _is_redirect(key, value) or any(target in harmless for target in _list_targets(path, value)):
            keys.add(key)
    return sorted(keys)


def read_base_name(adapter_config: str) -> str:
    """Return the base model that an adapter's configuration names; empty if it names none."""
    try:
        document = parse_json(adapter_config.encode(), ADAPTER_CONFIG)
    except InvalidCertificate:
        return ""
    name = document.get(BASE_KEY) if isinstance(document, dict) else None
    return name if isinstance(name, str) else ""


def _walk(document: Any) -> Iterator[tuple[str, Any]]:
    """Yield the keys and values of all objects in a document, at any depth. A classifier's labels are only text."""
    pending = [document]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            settings = {key: entry for key, entry in value.items() if key not in LABEL_KEYS}
            yield from settings.items()
            pending += settings.values()
        elif isinstance(value, list):
            pending += value


def _list_targets(path: str, value: Any) -> Iterator[str]:
    """Yield the files that a value in the configuration ``path`` names, from the folder's top or from beside it."""
    for text in value if isinstance(value, list) else [value]:
        if isinstance(text, str):
            yield posixpath.normpath(text)
            yield posixpath.normpath(posixpath.join(posixpath.dirname(path), text))


def _is_redirect(key: str, value: Any) -> bool:
    if not value or isinstance(value, int | float):
        return False
    if key == "auto_map":
        return not all(isinstance(name, str) and OWN_CLASS.fullmatch(name) for name in _list_classes(value))
    if key.endswith("_implementation"):
        return "/" in str(value)  # a kernel's repository on the hub
    return bool(REDIRECTING_KEY.fullmatch(key))


def _list_classes(auto_map: Any) -> list[Any]:
    """Return the entries of an ``auto_map``. A tokenizer has a pair of classes, of which one may be null."""
    classes = []
    for entry in auto_map.values() if isinstance(auto_map, dict) else [auto_map]:
        classes += entry if isinstance(entry, list) else [entry]
    return [name for name in classes if name is not None]


def _find_foreign_modules(modules: Any) -> Iterator[str]:
    if not isinstance(modules, list) or not all(isinstance(module, dict) for module in modules):
        raise InvalidCertificate(f"{MODULES_FILE} is not a list of modules")
    for module in modules:
        for key, pattern in (("type", MODULE_CLASS), ("path", MODULE_FOLDER)):
            if not isinstance(module.get(key), str) or not pattern.fullmatch(module[key]):
                yield key
