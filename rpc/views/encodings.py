"""Descriptions of the chain's codec types, which a client needs to encode or decode a record.

Everything follows from the types that the codec itself decodes by, so a description cannot differ from the chain.
"""

from __future__ import annotations

import types
from enum import StrEnum
from functools import lru_cache
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from solvent.rpc.answers.node import TypedFieldJson, TypeJson, TypeName
from solvent.runtime.codec import U8, U32, U63, U64, AccountId, Hash, Record, Signature

_NAMED: dict[Any, TypeName] = {
    AccountId: "AccountId",
    Hash: "Hash",
    Signature: "Signature",
    U8: "U8",
    U32: "U32",
    U63: "U63",
    U64: "U64",
    bool: "Bool",
    bytes: "Bytes",
    int: "I64",
    str: "Text",
    type(None): "None",
}


@lru_cache(maxsize=2048)
def describe_encoding(kind: Any) -> TypeJson:
    """Return the type of the chain that a Python type stands for. Raises `TypeError` for one that is never encoded."""
    if kind in _NAMED:
        return {"name": _NAMED[kind]}
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return _bounded(describe_encoding(arguments[0]), arguments[1])
    if origin in (Union, types.UnionType):
        return {"name": "Either", "items": [describe_encoding(argument) for argument in arguments]}
    if origin is Literal:
        return {"name": "Word", "words": list(arguments)}
    if origin is tuple and arguments[1:] == (...,):
        return {"name": "List", "items": [describe_encoding(arguments[0])]}
    if origin is tuple:
        return {"name": "Tuple", "items": [describe_encoding(argument) for argument in arguments]}
    if isinstance(kind, type) and issubclass(kind, StrEnum):
        return {"name": "Word", "words": [str(member) for member in kind]}
    if isinstance(kind, type) and issubclass(kind, Record):
        fields = get_type_hints(kind, include_extras=True)
        described: list[TypedFieldJson] = [
            {"name": name, "type": describe_encoding(fields[name])} for name in kind.__struct_fields__
        ]
        return {"name": "Record", "tag": kind.__name__, "fields": described}
    raise TypeError(f"the chain has no type like {kind!r}")


def _bounded(described: TypeJson, bounds: Any) -> TypeJson:
    """Return the same type with the bounds of its length."""
    bounded = described.copy()
    if bounds.min_length is not None:
        bounded["shortest"] = bounds.min_length
    if bounds.max_length is not None:
        bounded["longest"] = bounds.max_length
    return bounded
