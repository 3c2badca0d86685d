"""The public Python names: those in the API reference, and the pallets' calls, events, errors and storage items.

A name is written as `pkgutil.resolve_name` takes it, such as ``solvent.client:Client.call``.
"""

from __future__ import annotations

import inspect
import pkgutil
import re
from collections.abc import Iterator
from importlib import import_module
from symtable import symtable
from types import ModuleType
from typing import Any

from deploy.api_reference import BLOCK, PAGE, parse_entry

PALLETS = "solvent.runtime.pallets"


def find_public_names() -> set[str]:
    """Return the names that are public by today's reference and pallets."""
    listed = set(find_listed(PAGE.read_text("utf-8")))
    return {*listed, *find_exports(listed), *find_pallet_items()}


def find_listed(reference: str) -> Iterator[str]:
    """Yield the names that the entries of a reference page show. Raises `ValueError` if an entry cannot be read."""
    for entry in map(parse_entry, BLOCK.findall(reference)):
        owner = pkgutil.resolve_name(entry.path)
        if isinstance(owner, ModuleType):
            prefix = f"{entry.path}:"
        else:
            name = ":".join(entry.path.rsplit(".", 1))
            prefix = f"{name}."
            yield name
        for member in filter_members(owner, entry.pattern) if entry.members is None else entry.members:
            if not hasattr(owner, member):
                raise ValueError(f"the reference lists {entry.path}.{member}, which does not exist")
            yield prefix + member
            value = getattr(owner, member)
            if inspect.isclass(value):
                yield from (f"{prefix}{member}.{inner}" for inner in filter_members(value, entry.pattern))


def filter_members(owner: Any, pattern: str) -> list[str]:
    """Return the members of a module or class that match a pattern. Like the page, it omits inherited ones."""
    if isinstance(owner, ModuleType):
        members = offered_by(owner)
    elif inspect.isclass(owner):
        members = list(vars(owner))
    else:
        return []
    return [name for name in members if re.search(pattern, name)]


def offered_by(module: ModuleType) -> list[str]:
    """Return what a module exports, or else defines. A pallet's package imports only in order to export."""
    if "__all__" in vars(module):
        return list(module.__all__)
    is_pallet_package = hasattr(module, "__path__") and module.__name__.startswith(f"{PALLETS}.")
    symbols = symtable(inspect.getsource(module), module.__name__, "exec").get_symbols()
    names = [
        symbol.get_name() for symbol in symbols if symbol.is_assigned() or (is_pallet_package and symbol.is_imported())
    ]
    return [name for name in names if not name.startswith("_") and hasattr(module, name)]


def find_exports(listed: set[str]) -> Iterator[str]:
    """Yield the short names of listed objects, such as ``solvent:Client.call``."""
    sdk = import_module("solvent")
    for name in listed:
        module, _, path = name.partition(":")
        outer = path.partition(".")[0]
        if outer in sdk.__all__ and getattr(sdk, outer) is getattr(import_module(module), outer):
            yield f"solvent:{path}"


def find_pallet_items() -> Iterator[str]:
    """Yield the name of each call, event, error and storage item: in its pallet's package, or else in its module.

    The storage inside a queue or a sweep has no Python name. The surface records only its encoding.
    """
    items = []
    for pallet in import_module("solvent.runtime.registry").PALLETS:
        items += [call.arguments for call in (pallet.calls | pallet.inherents).values()]
        items += [*pallet.events.values(), *pallet.errors.values(), *pallet.storage.values()]
    for item in items:
        if inspect.isclass(item) and not item.__module__.startswith(PALLETS):
            yield f"{item.__module__}:{item.__name__}"
    identities = {id(item) for item in items}
    for found in pkgutil.walk_packages(import_module(PALLETS).__path__, f"{PALLETS}."):
        module = import_module(found.name)
        package = import_module(found.name.rpartition(".")[0])
        for name in offered_by(module):
            value = getattr(module, name)
            if id(value) in identities and getattr(package, name, None) is not value:
                yield f"{found.name}:{name}"
