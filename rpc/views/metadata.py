"""Runtime metadata as JSON, built from the declarations that the executive runs."""

from __future__ import annotations

import inspect
from functools import lru_cache
from typing import Any

from solvent.rpc.answers.node import (
    ConstantJson,
    FieldJson,
    MetadataJson,
    PalletJson,
    RecordJson,
    RuntimeVersionJson,
    StorageJson,
)
from solvent.rpc.views.encodings import describe_encoding
from solvent.rpc.views.record_docs import list_fields
from solvent.rpc.views.render import hex_of, render_record
from solvent.runtime import registry
from solvent.runtime.codec import Record
from solvent.runtime.pallet import CallDefinition, Pallet
from solvent.runtime.pallets import system
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import Map, storage_prefix


@lru_cache(maxsize=2)
def build_metadata(parameters: Parameters) -> MetadataJson:
    """Build the metadata: all pallets in order, and the network's parameters."""
    return {"version": runtime_version(), "pallets": [_pallet(pallet, parameters) for pallet in registry.PALLETS]}


def runtime_version() -> RuntimeVersionJson:
    """Return the runtime's name and version, in Substrate's format."""
    return {
        "specName": "solvent",
        "implName": "solvent-python",
        "specVersion": system.SPEC_VERSION,
        "implVersion": 0,
        "authoringVersion": 1,
        "transactionVersion": 1,
        "apis": [],
    }


def _pallet(pallet: Pallet, parameters: Parameters) -> PalletJson:
    return {
        "name": pallet.name,
        "storage": [_storage(pallet.name, name, item) for name, item in pallet.storage.items()],
        "calls": [_call(definition) for definition in pallet.calls.values()],
        "inherents": [_call(definition) for definition in pallet.inherents.values()],
        "events": [_event(name, kind) for name, kind in pallet.events.items()],
        "errors": [{"name": name, "docs": inspect.getdoc(kind) or ""} for name, kind in pallet.errors.items()],
        "constants": _constants(parameters) if pallet is system.PALLET else [],
    }


def _constants(parameters: Parameters) -> list[ConstantJson]:
    shown: list[ConstantJson] = []
    for group, values in render_record(parameters).items():
        fields = values if isinstance(values, dict) else {"": values}
        shown += [{"name": f"{group}.{name}".rstrip("."), "value": value} for name, value in fields.items()]
    return shown


def _storage(pallet: str, name: str, item: Any) -> StorageJson:
    is_map = isinstance(item, Map)
    kind = item.value_kind if is_map else item.kind
    described: StorageJson = {
        "name": name,
        "prefix": hex_of(storage_prefix(pallet, name)),
        "kind": "map" if is_map else "value",
        "value": _kind(kind),
        "valueEncoding": describe_encoding(kind),
    }
    if is_map:
        described["key"], described["keyEncoding"] = _kind(item.key_kind), describe_encoding(item.key_kind)
    return described


def _call(definition: CallDefinition) -> RecordJson:
    documentation = inspect.getdoc(definition.handler) or ""
    return _record(definition.name, definition.arguments, documentation)


def _event(name: str, kind: type[Record]) -> RecordJson:
    lines = [inspect.getdoc(kind) or "", "", *list_fields(kind)]
    return _record(name, kind, "\n".join(lines).rstrip())


def _record(name: str, kind: type[Record], documentation: str) -> RecordJson:
    annotations = vars(kind).get("__annotations__", {})
    fields: list[FieldJson] = [
        {"name": field, "type": _kind(annotations.get(field, "bytes"))} for field in kind.__struct_fields__
    ]
    return {"name": name, "fields": fields, "docs": documentation, "encoding": describe_encoding(kind)}


def _kind(kind: Any) -> str:
    """Return a type's name as in the runtime's source, for compatibility with earlier responses."""
    if isinstance(kind, str):
        return kind
    text = kind.__name__ if isinstance(kind, type) and not hasattr(kind, "__args__") else str(kind)
    for left_out in ("solvent.runtime.codec.", "typing.", ", title='account'"):
        text = text.replace(left_out, "")
    return text
