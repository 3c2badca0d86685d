"""JSON schemas and short names for RPC response types, derived from their Python types.

A typed dictionary becomes a component of its own, named after its class without ``Json``; the rest is written in place.
"""

from __future__ import annotations

import inspect
import types
from typing import Any, Literal, NotRequired, TypeVar, Union, get_args, get_origin, get_type_hints, is_typeddict

from solvent.rpc.answers.basic_types import Form, Rendered, Word
from solvent.rpc.views.record_docs import field_docs
from solvent.runtime.codec import Record

Schema = dict[str, Any]
COMPONENTS = "#/components/schemas/"
_PRIMITIVES: dict[Any, str] = {
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    type(None): "null",
}
_BYTES = {"type": "string", "pattern": "^0x([0-9a-f]{2})*$"}
_DECIMAL = {"type": "string", "pattern": "^-?[0-9]+$"}


class Components:
    """Collects the components that schemas refer to. Mutable."""

    def __init__(self) -> None:
        self.schemas: dict[str, Schema] = {}
        self.kinds: dict[str, Any] = {}
        """Name of a typed dictionary -> itself."""

    def schema(self, kind: Any) -> Schema:
        """Return the schema of a type. Raises `TypeError` for one that no answer has."""
        origin, arguments = get_origin(kind), get_args(kind)
        if kind is Any:
            return {}
        if kind in _PRIMITIVES:
            return {"type": _PRIMITIVES[kind]}
        if hasattr(kind, "__metadata__"):
            return self._marked(arguments[0], kind.__metadata__[0])
        if origin in (Union, types.UnionType):
            return {"anyOf": [self.schema(argument) for argument in arguments]}
        if origin is Literal:
            return {"type": "string", "enum": list(arguments)}
        if origin is NotRequired:
            return self.schema(arguments[0])
        if origin is list:
            return {"type": "array", "items": self.schema(arguments[0])}
        if origin is dict:
            return {"type": "object", "additionalProperties": self.schema(arguments[1])}
        if is_typeddict(origin or kind):
            return self._refer(kind)
        raise TypeError(f"no schema for {kind!r}")

    def _marked(self, kind: Any, mark: Any) -> Schema:
        if isinstance(mark, Form):
            return {"type": "string", "pattern": mark.pattern}
        if isinstance(mark, Rendered):
            return self._refer(mark.record)
        if isinstance(mark, Word) and mark.closed:
            return {"type": "string", "enum": list(mark.words)}
        if isinstance(mark, Word):
            return {"type": "string", "description": f"{', '.join(mark.words)}; later releases may add values"}
        return self.schema(kind)

    def _refer(self, kind: Any) -> Schema:
        name = name_of(kind)
        if self.kinds.get(name, kind) != kind:
            raise TypeError(f"two types are named {name}: {kind!r} and {self.kinds[name]!r}")
        if name not in self.schemas:
            self.schemas[name], self.kinds[name] = {}, kind
            self.schemas[name] = _record(kind) if _is_record(kind) else self._object(kind)
        return {"$ref": COMPONENTS + name}

    def _object(self, kind: Any) -> Schema:
        cls = get_origin(kind) or kind
        fields = fields_of(kind)
        return {
            "type": "object",
            "description": inspect.cleandoc(cls.__doc__ or "").replace("\n", " "),
            "properties": {name: self.schema(field_type) for name, field_type in fields.items()},
            "required": [name for name, field_type in fields.items() if is_required(kind, name, field_type)],
            "additionalProperties": False,
        }


def fields_of(kind: Any) -> dict[str, Any]:
    """Return the fields of a typed dictionary with their types, those of its bases first."""
    cls = get_origin(kind) or kind
    bound: dict[Any, Any] = dict(zip(getattr(cls, "__parameters__", ()), get_args(kind), strict=False))
    return {name: _bind(field_type, bound) for name, field_type in get_type_hints(cls, include_extras=True).items()}


def is_required(kind: Any, name: str, field: Any) -> bool:
    """Return whether every such object has that field."""
    return name in (get_origin(kind) or kind).__required_keys__ and get_origin(field) is not NotRequired


def _bind(kind: Any, bound: dict[Any, Any]) -> Any:
    """Return the type with its type variables replaced."""
    if isinstance(kind, TypeVar):
        return bound[kind]
    if get_origin(kind) is list:
        return list[_bind(get_args(kind)[0], bound)]  # type: ignore[misc]
    return kind


def name_of(kind: Any) -> str:
    """Return a type's name in the documents: ``Page of BlockSummary`` has the component ``PageOfBlockSummary``."""
    cls, arguments = get_origin(kind) or kind, get_args(kind)
    name: str = cls.__name__.removesuffix("Json")
    return name + (f"Of{name_of(arguments[0])}" if arguments else "")


def describe_type(kind: Any) -> str:
    """Describe a type in a few words."""
    origin, arguments = get_origin(kind), get_args(kind)
    if kind is Any:
        return "anything"
    if kind in _PRIMITIVES:
        return _PRIMITIVES[kind]
    if hasattr(kind, "__metadata__"):
        mark = kind.__metadata__[0]
        if isinstance(mark, Word):
            return " or ".join(f"`{word}`" for word in mark.words)
        return mark.name if isinstance(mark, Form) else _link(mark.record)
    if origin in (Union, types.UnionType):
        return " or ".join(describe_type(argument) for argument in arguments)
    if origin is Literal:
        return " or ".join(f"`{argument}`" for argument in arguments)
    if origin is list:
        item = describe_type(arguments[0])
        is_union = get_origin(arguments[0]) in (Union, types.UnionType)
        return f"list of ({item})" if is_union else f"list of {item}"
    if origin is NotRequired:
        return describe_type(arguments[0])
    if origin is dict:
        return "object"
    return f"page of {describe_type(arguments[0])}" if arguments else _link(kind)


def _link(kind: Any) -> str:
    return f"[{name_of(kind)}](#{name_of(kind).lower()})"


# --- records of the runtime, as `solvent.rpc.views.render.render_record` shows them


def _is_record(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Record)


def _record(kind: type[Record]) -> Schema:
    written = {
        name: field_type
        for base in reversed(kind.__mro__)
        for name, field_type in vars(base).get("__annotations__", {}).items()
    }
    fields = get_type_hints(kind)
    accounts: dict[str, Schema] = {
        "AccountId": {"type": "string"},
        "tuple[AccountId, ...]": {"type": "array", "items": {"type": "string"}},
    }
    properties = {name: accounts.get(written[name]) or _rendered(fields[name]) for name in kind.__struct_fields__}
    for name, text in field_docs(kind).items():
        # A copy, because fields of one type share their schema.
        properties[name] = {**properties[name], "description": text}
    return {
        "type": "object",
        "description": inspect.cleandoc(kind.__doc__ or "").split("\n\n")[0].replace("\n", " "),
        "properties": properties,
        "required": list(properties),
        "additionalProperties": False,
    }


def _rendered(kind: Any) -> Schema:
    """Return the schema of what `solvent.rpc.views.render.render_value` makes of a value of that type."""
    origin, arguments = get_origin(kind), get_args(kind)
    if kind is bytes:
        return _BYTES
    if kind is int:
        return _DECIMAL
    if kind in (bool, str, type(None)):
        return {"type": _PRIMITIVES[kind]}
    if origin in (Union, types.UnionType):
        return {"anyOf": [_rendered(argument) for argument in arguments]}
    if origin is Literal:
        return {"type": "string", "enum": list(arguments)}
    if origin is tuple and arguments[1:] == (...,):
        return {"type": "array", "items": _rendered(arguments[0])}
    if origin is tuple:
        return {"type": "array", "items": [_rendered(argument) for argument in arguments], "additionalItems": False}
    if _is_record(kind):
        return _record(kind)
    if isinstance(kind, type) and issubclass(kind, str):
        return {"type": "string", "enum": [str(member) for member in kind]}  # type: ignore[attr-defined]
    raise TypeError(f"no schema for {kind!r}")
