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


def _map_fields(part: Any, function: Callable[[str, Any], Any], path: str = "") -> Any:
    if not _is_nested(part):
        return function(path or "batch", part)
    if isinstance(part, Mapping):
        prefix = f"{path}_" if path else ""
        return _mapping_like(part, {key: _map_fields(one, function, f"{prefix}{key}") for key, one in part.items()})
    parts = [_map_fields(one, function, f"{path or 'batch'}_{place}") for place, one in enumerate(part)]
    return type(part)(*parts) if hasattr(part, "_fields") else type(part)(parts)


def _is_nested(part: Any) -> bool:
    """A list without tensors, such as one of file names, is one value."""
    is_sequence = isinstance(part, tuple | list) and any(isinstance(one, Tensor) or _is_nested(one) for one in part)
    return is_sequence or isinstance(part, Mapping)


def _mapping_like(like: Any, entries: dict[Any, Any]) -> Any:
    return entries if isinstance(like, dict) else type(like)(entries)
