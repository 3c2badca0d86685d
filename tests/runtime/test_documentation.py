"""The runtime reads as a specification: fields are documented, values are named, and each pallet has a way in."""

import ast
import importlib
import inspect
import pkgutil
import re
from types import ModuleType

import pytest

from solvent import runtime
from solvent.rpc.views.record_docs import field_docs
from solvent.runtime import pallets, registry, vm
from solvent.runtime.codec import Record
from solvent.runtime.deadlines import DeadlineQueue
from solvent.runtime.pallet import Pallet
from solvent.runtime.releases import SHARED
from solvent.runtime.sortition import Sortition
from solvent.runtime.state import Map, Value
from solvent.runtime.sweeps import Sweep


def children(package: ModuleType) -> list[str]:
    """Return the names of a package's Python modules. A plain module has none."""
    found = pkgutil.iter_modules(getattr(package, "__path__", []))
    return [module.name for module in found if not module.name.startswith("_")]


def modules_in(package: ModuleType) -> list[ModuleType]:
    """Return a package and all modules below it, without the sealed runtimes."""
    modules = [package]
    for name in children(package):
        if name != "releases":
            modules += modules_in(importlib.import_module(f"{package.__name__}.{name}"))
    return modules


def is_record(value: object) -> bool:
    return inspect.isclass(value) and issubclass(value, Record)


def resolve(node: ast.expr, module: ModuleType) -> object:
    """Return what a dotted name means in a module, or None."""
    if isinstance(node, ast.Attribute):
        return getattr(resolve(node.value, module), node.attr, None)
    return vars(module).get(node.id) if isinstance(node, ast.Name) else None


def quoted_names(module: ModuleType) -> set[str]:
    """Return the names in backticks in a module's docstring; of a dotted name, its last part."""
    return set(re.findall(r"`(?:\w+\.)*(\w+)`", module.__doc__ or ""))


def storage_names(value: object) -> set[str]:
    """Return the storage items behind a variable. A queue, a sweep or a sortition declares its own."""
    if isinstance(value, Value | Map):
        return {value.name}
    if isinstance(value, DeadlineQueue | Sweep | Sortition):
        value = vars(value)
    if isinstance(value, dict):
        return {name for member in value.values() for name in storage_names(member)}
    return set()


MODULES = modules_in(runtime)
VERSIONED = [name for name in children(runtime) if name not in (*SHARED, "releases")]
PALLET_HELPERS = {"system": [pallets.nonces], "proxy": [pallets.caps]}
"""Modules beside a pallet that declare some of its storage."""


def test_every_field_of_a_record_is_documented() -> None:
    records = {value for module in MODULES for value in vars(module).values() if is_record(value)}
    assert pallets.proofs.Audit in records
    undocumented = [
        f"{kind.__module__}.{kind.__name__}.{field}"
        for kind in records
        for field in kind.__struct_fields__
        if field not in field_docs(kind)
    ]
    assert not undocumented, f"add a string literal below {sorted(undocumented)}"


@pytest.mark.extended(except_cases=tuple(name for name in VERSIONED if name != "pallets"))
@pytest.mark.parametrize("name", VERSIONED)
def test_records_are_built_by_keyword(name: str) -> None:
    positional = []
    for module in modules_in(getattr(runtime, name)):
        for node in ast.walk(ast.parse(inspect.getsource(module))):
            if isinstance(node, ast.Call) and node.args and is_record(resolve(node.func, module)):
                positional.append(f"{module.__name__}:{node.lineno}")
    assert not positional


@pytest.mark.parametrize("pallet", registry.PALLETS, ids=lambda pallet: pallet.name)
def test_a_pallets_docstring_names_its_storage_and_calls(pallet: Pallet) -> None:
    package = getattr(pallets, pallet.name)
    quoted = quoted_names(package)
    assert not {*pallet.calls, *pallet.inherents} - quoted

    unnamed = pallet.storage.keys() - quoted
    for module in (*modules_in(package), *PALLET_HELPERS.get(pallet.name, [])):
        for name in quoted:
            unnamed -= storage_names(vars(module).get(name))
    assert not unnamed


@pytest.mark.parametrize("package", [runtime, pallets, runtime.dispute, vm], ids=lambda package: package.__name__)
def test_a_packages_map_names_its_modules(package: ModuleType) -> None:
    unnamed = [name for name in children(package) if not re.search(rf"`{name}[`.]", package.__doc__ or "")]
    assert not [name for name in unnamed if not name.startswith("operators_")]
