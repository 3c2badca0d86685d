"""Batches of nested tuples, lists and dictionaries as flat fields, and back."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from torch import Tensor


def flatten(batch: Any) -> dict[str, Any]:
    """Return the values in a batch by their paths: ``labels``, ``batch_0``, ``query_input_ids``."""
    fields: dict[str, Any] = {}
    _map_fields(batch, fields.__setitem__)
    return fields


def nest(fields: Mapping[str, Any], like: Any) -> Any:
    """Return fields in the form of the batch ``like``. A flat dictionary may have gained or lost fields by packing."""
    if isinstance(like, Mapping) and not any(map(_is_nested, like.values())):
        return _mapping_like(like, dict(fields))
    return _map_fields(like, lambda name, _: fields[name])


def _map_fields(nested: Any, function: Callable[[str, Any], Any], path: str = "") -> Any:
    if not _is_nested(nested):
        return function(path or "batch", nested)
    if isinstance(nested, Mapping):
        prefix = f"{path}_" if path else ""
        entries = {key: _map_fields(value, function, f"{prefix}{key}") for key, value in nested.items()}
        return _mapping_like(nested, entries)
    items = [_map_fields(item, function, f"{path or 'batch'}_{index}") for index, item in enumerate(nested)]
    is_named_tuple = hasattr(nested, "_fields")
    return type(nested)(*items) if is_named_tuple else type(nested)(items)


def _is_nested(nested: Any) -> bool:
    """Return whether a part of a batch holds fields. A list without tensors, such as of file names, is one value."""
    if isinstance(nested, Mapping):
        return True
    return isinstance(nested, tuple | list) and any(isinstance(item, Tensor) or _is_nested(item) for item in nested)


def _mapping_like(like: Any, entries: dict[Any, Any]) -> Any:
    return entries if isinstance(like, dict) else type(like)(entries)
