"""What programs may rely on, read from the Solvent that Python finds.

``python -m tests.compat.surface`` prints it as JSON. With ``--record VERSION`` it is written to
``data/VERSION/surface.json.xz``, and `test_surface.py` holds the next release to it.

A surface has five parts, each a table by name, and `breaks.py` has a rule for each:

- ``python``: the public names (`public_names.py`). A callable is its parameters, an exception its ancestors.
- ``methods``: the parameters of each RPC method and of each function of the JavaScript package, in order.
- ``takes``: what commands, RPC methods and genesis files accept, as JSON schemas.
- ``gives``: what RPC methods answer, as JSON schemas.
- ``exact``: what is written to disks and wires or asked for by name: records, calls, events, storage, metrics,
  the settings of task files, and the names of the JavaScript package.
"""

from __future__ import annotations

import argparse
import enum
import inspect
import json
import lzma
import pkgutil
import re
import sys
import typing
from collections.abc import Iterable, Iterator
from importlib import import_module
from itertools import count
from pathlib import Path
from types import UnionType
from typing import Any, get_args, get_origin
from unittest.mock import MagicMock

import click

from tests.compat.public_names import find_public_names
from tests.compat.sources import find_javascript, find_settings

Surface = dict[str, dict[str, Any]]
Fact = tuple[str, str, Any]
"""Part, name, and what there is to say."""

DATA = Path(__file__).parent / "data"
"""A folder for each release, named by its version."""
SURFACE_FILE = "surface.json.xz"
ENCODING = (
    "solvent.runtime.registry",
    "solvent.runtime.vm.program",
    "solvent.chain.network.messages",
    "solvent.chain.storage.store",
    "solvent.chain.sync.warp",
    "solvent.ml.training.bundle",
)
"""Modules that bring all records with them."""
OF_THE_MACHINE = "solvent simulate --jobs"
"""The one option whose default is the number of cores."""


def read_surface(python: Iterable[str] = ()) -> Surface:
    """All of it; of Python the given names as far as they exist, else every public one."""
    surface: Surface = {part: {} for part in ("python", "methods", "takes", "gives", "exact")}
    for read in READERS:
        for part, name, said in read():
            surface[part][name] = said
    for name in python or sorted(find_public_names()):
        try:
            surface["python"][name] = describe(pkgutil.resolve_name(name))
        except (ImportError, AttributeError):
            continue  # the comparison misses it
    return surface


# --- Python


def describe(value: Any) -> str | list[str] | None:
    """The parameters of what can be called, the ancestors of an exception, None for the rest."""
    if inspect.isclass(value) and issubclass(value, BaseException):
        return [base.__name__ for base in value.__mro__]
    if not (inspect.isclass(value) or inspect.isroutine(value)) or isinstance(value, enum.EnumMeta):
        return None
    try:
        parameters = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return None
    return signature(each for one in parameters for each in spell_out(one, value))


def spell_out(parameter: inspect.Parameter, function: Any) -> list[tuple[str, Any, bool]]:
    """A parameter as `signature` takes it; for ``**keywords: Unpack[Table]``, each key of that table."""
    unpacked = re.fullmatch(r"Unpack\[(\w+)]", str(parameter.annotation))
    if unpacked is None:
        return [(parameter.name, parameter.kind, parameter.default is not parameter.empty)]
    table = getattr(import_module(function.__module__), unpacked[1])
    return [(name, parameter.KEYWORD_ONLY, name in table.__optional_keys__) for name in table.__annotations__]


def signature(parameters: Iterable[tuple[str, Any, bool]]) -> str:
    """``(suri, password=None)``: names, kinds, and which may be left out."""
    plain = [
        inspect.Parameter(name, kind, default=None if is_optional else inspect.Parameter.empty)
        for name, kind, is_optional in parameters
    ]
    return str(inspect.Signature(plain))


# --- commands, RPC methods, genesis files


def read_commands() -> Iterator[Fact]:
    """Every command as an object: its options by their flags, its arguments by their places."""

    def walk(name: str, command: click.Command) -> Iterator[Fact]:
        ctx = click.Context(command)
        fields: dict[str, Any] = {}
        required: list[str] = []
        places = (f"argument {place}" for place in count(1))
        for one in command.params:
            flags = [*one.opts, *one.secondary_opts] if isinstance(one, click.Option) else [next(places)]
            schema = option_schema(one, ctx)
            if f"{name} {flags[0]}" == OF_THE_MACHINE:
                schema["default"] = None
            fields |= dict.fromkeys(flags, schema)
            required += [flags[0]] if one.required else []
            if one.envvar:
                yield "exact", f"${one.envvar} for {name} {flags[0]}", None
        yield "takes", name, {"properties": fields, "required": required}
        if isinstance(command, click.Group):
            for child in command.list_commands(ctx):
                yield from walk(f"{name} {child}", command.get_command(ctx, child) or command)

    return walk("solvent", import_module("solvent.cli.root").solvent)


def option_schema(one: click.Parameter, ctx: click.Context) -> dict[str, Any]:
    """What may stand there. An option that may not be repeated has at most one item."""
    default = one.get_default(ctx, call=False)
    is_plain = isinstance(default, (bool, int, float, str))
    schema: dict[str, Any] = {"default": default if is_plain else None}
    schema["type"] = "switch" if isinstance(one, click.Option) and one.is_flag else "value"
    if isinstance(one.type, click.Choice):
        schema["enum"] = [str(getattr(choice, "value", choice)) for choice in one.type.choices]
    if isinstance(one.type, (click.IntRange, click.FloatRange)):
        bounds = {"minimum": one.type.min, "maximum": one.type.max}
        schema |= {name: bound for name, bound in bounds.items() if bound is not None}
    return schema if one.multiple or one.nargs == -1 else schema | {"maxItems": 1}


def read_methods() -> Iterator[Fact]:
    table, version = import_module("solvent.rpc.methods.registry").TABLE, import_module("solvent.node.config").VERSION
    openrpc = import_module("solvent.rpc.openrpc")
    document = openrpc.build_document(table, version)
    for method in document["methods"]:
        name, parameters = method["name"], method["params"]
        either = inspect.Parameter.POSITIONAL_OR_KEYWORD
        yield "methods", name, signature((one["name"], either, not one["required"]) for one in parameters)
        yield "takes", name, {"properties": {one["name"]: one["schema"] for one in parameters}}
        yield "gives", name, method["result"]["schema"]
        if not any(tag["name"] == "unsafe" for tag in method["tags"]):
            yield "exact", f"{name} for strangers", None
        if "x-notification" in method:
            yield "exact", f"{name} ends by", method["x-unsubscribe"]
            yield "exact", f"{name} notifies as", method["x-notification"]["name"]
            yield "gives", f"{name} notifies", method["x-notification"]["result"]
    for name, schema in document["components"]["schemas"].items():
        yield "gives", name, schema
    for code, _ in openrpc.ERRORS:
        yield "exact", f"RPC error {code}", None


def read_genesis() -> Iterator[Fact]:
    genesis = import_module("solvent.runtime.genesis")
    for name, fields in {"genesis file": genesis.FIELDS, "raw genesis file": genesis.RAW_FIELDS}.items():
        kinds = {field: {"type": kind.__name__} for field, kind in (fields | genesis.OPTIONAL_FIELDS).items()}
        yield "takes", name, {"properties": kinds, "required": list(fields)}
    authority = list(genesis.AUTHORITY_FIELDS)
    yield "takes", "authority in a genesis file", {"properties": {one: {} for one in authority}, "required": authority}


# --- what is encoded, and metrics


def read_records() -> Iterator[Fact]:
    """Each record with its fields is a name of its own: another layout is another record, and the old one stays."""
    for module in ENCODING:
        import_module(module)

    def walk(base: type) -> Iterator[type]:
        for kind in base.__subclasses__():
            yield kind
            yield from walk(kind)

    for kind in walk(import_module("solvent.runtime.codec").Record):
        # Without those of tests, and of the index, which is made again when its records change.
        if not kind.__module__.startswith(("tests.", "solvent.rpc.")):
            hints = typing.get_type_hints(kind, include_extras=True)
            fields = ", ".join(f"{name}: {layout(hints[name])}" for name in kind.__struct_fields__)
            yield "exact", f"record {kind.__struct_config__.tag}({fields})", None


def layout(kind: Any) -> str:
    """A type as it is encoded; a record within another by its name."""
    origin, arguments = get_origin(kind), get_args(kind)
    if hasattr(kind, "__metadata__"):
        limits = {name: getattr(kind.__metadata__[0], name, None) for name in ("ge", "le", "min_length", "max_length")}
        said = " ".join(f"{name}={limit}" for name, limit in limits.items() if limit is not None)
        return f"{layout(arguments[0])}<{said}>"
    if origin in (typing.Union, UnionType):
        return " | ".join(map(layout, arguments))
    if arguments:
        return f"{origin.__name__}[{', '.join('...' if one is ... else layout(one) for one in arguments)}]"
    return str(getattr(kind, "__name__", repr(kind)))


def read_pallets() -> Iterator[Fact]:
    for pallet in import_module("solvent.runtime.registry").PALLETS:
        for name, call in (pallet.calls | pallet.inherents).items():
            yield "exact", f"call {pallet.name}.{name}", layout(call.arguments)
        for name, kind in pallet.events.items():
            yield "exact", f"event {pallet.name}.{name}", layout(kind)
        for name in pallet.errors:
            yield "exact", f"error {pallet.name}.{name}", None
        for name, item in pallet.storage.items():
            kinds = (item.key_kind, item.value_kind) if hasattr(item, "key_kind") else (item.kind,)
            yield "exact", f"storage {pallet.name}.{name}", " -> ".join(map(layout, kinds))
    for opcode in import_module("solvent.runtime.vm.opcodes").Opcode:
        yield "exact", f"opcode {opcode.name}", int(opcode)
    for name in import_module("solvent.runtime.vm.operators").OPERATORS:
        yield "exact", f"operator {name}", None


def read_metrics() -> Iterator[Fact]:
    """What Prometheus gets of a node and of a worker that have done one of everything."""
    state = import_module("solvent.runtime.state")
    node, gate, session = MagicMock(), MagicMock(), MagicMock()
    node.name = node.version = "1"
    node.ledger.state.return_value = state.State(state.MemoryBackend())
    gate.answered = {("method", False): 1}
    session.address = "5"
    session.metrics.ended = {"settled": 1}
    session.metrics.calls = {("call", True): 1}
    session.metrics.progress = {b"": MagicMock()}
    collectors = (
        import_module("solvent.rpc.transport.metrics").NodeCollector(node, gate),
        import_module("solvent.cli.worker.metrics").WorkerCollector(session, "solver"),
    )
    for family in (family for collector in collectors for family in collector.collect()):
        for sample in family.samples:
            yield "exact", f"metric {sample.name}", sorted(sample.labels)


# --- task files and the JavaScript package


def read_task_files() -> Iterator[Fact]:
    for name in find_settings(Path(import_module("solvent.ml.capture").__path__[0])):
        yield "exact", f"task file setting {name}", None


def read_javascript() -> Iterator[Fact]:
    folder = Path(import_module("solvent.rpc").__path__[0]) / "explorer" / "client"
    for name, said in find_javascript(folder):
        if isinstance(said, list):
            yield "methods", f"JavaScript {name}", signature(said)
        else:
            yield "exact", f"JavaScript {name}", said


READERS = (
    read_commands,
    read_methods,
    read_genesis,
    read_records,
    read_pallets,
    read_metrics,
    read_task_files,
    read_javascript,
)


# --- recorded surfaces


def find_releases(file: str) -> list[str]:
    """The versions whose folder has this file."""
    return sorted(path.parent.name for path in DATA.glob(f"*/{file}"))


def load_surface(version: str) -> Surface:
    return json.loads(lzma.decompress((DATA / version / SURFACE_FILE).read_bytes()))


def main() -> None:
    parser = argparse.ArgumentParser(description="Print the public surface of this Solvent, or record it.")
    parser.add_argument("--record", metavar="VERSION", help=f"write it to tests/compat/data/VERSION/{SURFACE_FILE}")
    version = parser.parse_args().record
    if version is not None and not re.fullmatch(r"\d+\.\d+\.\d+", version):
        parser.error(f"{version!r} is not a version such as 0.3.0")
    if version in find_releases(SURFACE_FILE):
        parser.error(f"the surface of {version} is recorded already, and a release does not change")
    text = json.dumps(read_surface(), indent=1, sort_keys=True)
    if version is None:
        sys.stdout.write(text)
        return
    (DATA / version).mkdir(exist_ok=True)
    (DATA / version / SURFACE_FILE).write_bytes(lzma.compress(text.encode()))


if __name__ == "__main__":
    main()
