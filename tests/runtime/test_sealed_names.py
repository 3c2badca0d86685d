"""Whatever is looked up in a sealed runtime by today's name is found there."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from operator import attrgetter
from typing import Any, get_args, get_type_hints

import pytest

from solvent.chain.rules import Executive
from solvent.runtime import registry
from solvent.runtime.codec import Record
from solvent.runtime.pallets import system, tasks
from solvent.runtime.releases import DIGESTS, SHARED
from solvent.runtime.releases.archives import import_sealed, read_archive
from solvent.runtime.releases.sealed_names import SEALED_NAMES, draft_name, renames_since, sealed_name
from solvent.runtime.releases.versions import REHEARSED, as_of, draft_version, import_runtime, name_in_runtime
from tests.runtime.market.market import Market, submission
from tests.support.sealed import ROOT, sealing

AS_OF = re.compile(r"\bas_of\([^,]+,\s+([\w.]+),?\s*\)")
MODULE_ATTRIBUTE = re.compile(r'(?:\bimport_runtime\([^"\n]+|\.module\()"([\w.]+)"\)(?:\.|, ")(\w+)')
HARNESS_ATTRIBUTE = re.compile(rf"\brules\.(executive|registry|{'|'.join(registry.BY_NAME)})(?:\.|, \")(\w+)")
INDIRECT_LOOKUPS = (
    "pallets.balances:spendable",
    "pallets.governance:FIGURES",
    "pallets.nonces:REMEMBERED",
    "pallets.system:PARAMETERS",
    "pallets.tasks.storage:RETENTION",
    "pallets.transaction_payment:compute_next_multiplier",
    "registry:BY_NAME",
)
"""What ``bench/market`` looks up through a variable, which the patterns do not find."""

FIRST_VERSIONS = {
    "deadlines:AHEAD": 2,
    "executive:is_upgrade_due": 2,
    "executive:upgrade": 2,
    "pallets.blobs:ReportMissing": 4,
    "pallets.council": 2,
    "pallets.democracy": 2,
    "pallets.disputes.demands:DELIVERY_CHARGE": 2,
    "pallets.disputes.demands:compute_delivery_price": 4,
    "pallets.governance": 2,
    "pallets.nonces": 2,
    "pallets.proofs.silence": 7,
    "pallets.tasks.models": 8,
    "pallets.tasks.options:weigh_options": 4,
    "pallets.tasks.outlines": 8,
    "pallets.tasks.programs:weigh_plan": 8,
    "pallets.tasks.programs:weigh_reading": 7,
    "pallets.tasks.silence": 7,
    "pallets.tasks.spec:Options": 4,
    "pallets.tasks.storage:RETENTION": 2,
    "pallets.workers:RESERVED": 2,
    "pallets.workers:spare_bond": 2,
    "pallets.workers.presence:find_silence": 7,
    "vm.check:Summary": 7,
    "vm.plan": 8,
}
"""A module or definition that version 1 lacks -> the first version that has it."""


def list_lookups() -> set[str]:
    """Return the definitions that the sources take from `import_runtime`, directly or through the harness."""
    names = {f"executive:{name}" for name in vars(Executive) if not name.startswith("_")}
    for source in read_sources().values():
        names.update(f"{module}:{name}" for module, name in MODULE_ATTRIBUTE.findall(source))
        for module, name in HARNESS_ATTRIBUTE.findall(source):
            names.add(f"pallets.{module}:{name}" if module in registry.BY_NAME else f"{module}:{name}")
    return names.union(INDIRECT_LOOKUPS)


def list_as_of_functions() -> Iterator[Any]:
    for module, source in read_sources().items():
        for expression in AS_OF.findall(source):
            yield attrgetter(expression)(import_module(module))


@cache
def read_sources() -> dict[str, str]:
    """Return the sources that may look something up in an archive, by module."""
    sources = {}
    for folder in ("bench", "chain", "cli", "ml", "node", "rpc", "runtime", "solvent"):
        for path in (ROOT / folder).rglob("*.py"):
            source = path.read_text("utf-8")
            if "releases.versions" in source or "rules." in source:
                module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
                sources[module if folder == "solvent" else f"solvent.{module}"] = source
    return sources


def list_records(annotation: Any) -> Iterator[type]:
    if isinstance(annotation, type) and issubclass(annotation, Record):
        yield annotation
    for argument in get_args(annotation):
        yield from list_records(argument)


def find(version: int, name: str) -> Any:
    """Return a module or definition of a runtime version by today's name, or None."""
    module_name, _, attribute = name.partition(":")
    try:
        module = import_runtime(version, module_name)
        return getattr(module, attribute) if attribute else module
    except (ModuleNotFoundError, AttributeError):
        return None


def is_expected(version: int, name: str) -> bool:
    module = name.partition(":")[0]
    return version >= FIRST_VERSIONS.get(name, FIRST_VERSIONS.get(module, 1))


@pytest.mark.extended
@pytest.mark.parametrize("version", [*DIGESTS, pytest.param(draft_version(), id="draft")])
def test_every_attribute_that_is_looked_up_exists_from_its_first_version(version: int) -> None:
    names = list_lookups()
    assert {"pallet:InvariantBroken", "pallets.tasks:TASKS", "executive:apply_extrinsic"} <= names
    found = {name for name in names if find(version, name) is not None}
    assert found == {name for name in names if is_expected(version, name)}


@pytest.mark.extended
@pytest.mark.parametrize("version", [version for version in DIGESTS if version >= REHEARSED])
def test_every_function_of_as_of_exists_with_its_records_from_its_first_version(version: int) -> None:
    functions = set(list_as_of_functions())
    assert tasks.validate_submission in functions
    names = set(map(name_in_runtime, functions))
    for function in functions:
        for annotation in get_type_hints(function).values():
            names.update(map(name_in_runtime, list_records(annotation)))
    names = {name for name in names if name.partition(":")[0] not in SHARED}
    found = {name for name in names if find(version, name) is not None}
    assert found == {name for name in names if is_expected(version, name)}
    for name in found:
        assert draft_name(version, name_in_runtime(find(version, name))) == name


@pytest.mark.extended
@pytest.mark.parametrize("version", DIGESTS)
def test_every_sealed_module_and_error_has_a_counterpart_in_the_draft(version: int) -> None:
    for path in read_archive(version):
        module = path.removeprefix(f"v{version}/").removesuffix(".py").replace("/", ".")
        assert (ROOT / "runtime" / f"{draft_name(version, module).replace('.', '/')}.py").is_file()
    if version >= REHEARSED:  # `as_of` never runs version 1
        for pallet in import_sealed(version, "registry").PALLETS:
            for code, error in pallet.errors.items():
                name = draft_name(version, name_in_runtime(error))
                assert find(draft_version(), name) is registry.BY_NAME[pallet.name].errors[code], name


@pytest.mark.extended
@pytest.mark.parametrize("version", SEALED_NAMES)
def test_both_names_of_every_row_exist(version: int) -> None:
    assert version in DIGESTS
    for today, sealed in renames_since(version).items():
        assert draft_name(version, sealed) == today
    for today in SEALED_NAMES[version]:
        assert find(draft_version(), today) is not None, today
        assert find(version, today) is not None, today


@pytest.mark.extended
def test_calls_hooks_and_migrations_register_in_the_order_of_the_newest_archive() -> None:
    """They register on import, so sorting the imports after a rename can change the order in which hooks run."""
    version = max(DIGESTS)
    for sealed in import_sealed(version, "registry").PALLETS:
        draft = registry.BY_NAME[sealed.name]
        assert [call for call in draft.calls if call in sealed.calls] == list(sealed.calls)

        sealed_hooks = [hook.__name__ for hook in sealed.initializers + sealed.finalizers]
        draft_hooks = [hook.__name__ for hook in draft.initializers + draft.finalizers]
        assert [hook for hook in draft_hooks if hook in sealed_hooks] == sealed_hooks

        sealed_migrations = [(old.version, draft_name(version, name_in_runtime(old.apply))) for old in sealed.upgraders]
        draft_migrations = [
            (new.version, name_in_runtime(new.apply)) for new in draft.upgraders if new.version <= version
        ]
        assert draft_migrations == sealed_migrations


def test_a_row_applies_only_up_to_its_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SEALED_NAMES, 5, {"third": "first", "fees:quote": "costs:price"})
    monkeypatch.setitem(SEALED_NAMES, 6, {"third": "second"})
    for version, sealed in {2: "first:run", 5: "first:run", 6: "second:run", 7: "third:run"}.items():
        assert sealed_name(version, "third:run") == sealed
        assert draft_name(version, sealed) == "third:run"
    assert sealed_name(5, "fees:quote") == "costs:price"
    assert sealed_name(6, "fees:quote") == "fees:quote"


def rename(monkeypatch: pytest.MonkeyPatch, definition: Any) -> None:
    """Give a definition of the draft another name, and enter that in the table."""
    sealed = sealed_name(5, name_in_runtime(definition))
    module = import_module(definition.__module__)
    old = definition.__name__
    monkeypatch.delattr(module, old)
    monkeypatch.setattr(module, f"{old}_renamed", definition, raising=False)
    monkeypatch.setitem(SEALED_NAMES[5], f"{name_in_runtime(definition)}_renamed", sealed)
    if not isinstance(definition, type):  # monkeypatch cannot restore the name of a class
        monkeypatch.setattr(definition, "__name__", f"{old}_renamed")


@pytest.mark.extended
def test_as_of_translates_a_renamed_function_result_and_error(monkeypatch: pytest.MonkeyPatch) -> None:
    call = submission()
    market = system.parameters(Market().state).market
    expected = as_of(5, tasks.validate_submission)(call.spec, call.program, call.init_program, market, 5)
    for definition in (tasks.validate_submission, tasks.Estimate, tasks.InvalidProgram):
        rename(monkeypatch, definition)
    validate = as_of(5, tasks.validate_submission)
    assert validate(call.spec, call.program, call.init_program, market, 5) == expected
    with pytest.raises(tasks.InvalidProgram):
        validate(call.spec, b"", call.init_program, market, 5)


@pytest.mark.extended
def test_the_seal_finds_a_renamed_migration_only_by_its_row(monkeypatch: pytest.MonkeyPatch) -> None:
    migration = system.PALLET.upgraders[0]
    rename(monkeypatch, migration.apply)
    assert sealing().is_sealed(migration)
    monkeypatch.delitem(SEALED_NAMES[5], name_in_runtime(migration.apply))
    assert not sealing().is_sealed(migration)


@pytest.mark.extended
def test_a_renamed_attribute_is_read_and_set_in_the_sealed_module(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SEALED_NAMES[5], "deadlines:RENAMED", "deadlines:AHEAD")
    sealed = import_sealed(5, "deadlines")
    translated = import_runtime(5, "deadlines")
    monkeypatch.setattr(sealed, "AHEAD", 55)
    assert translated.RENAMED == 55
    assert translated.DeadlineQueue is sealed.DeadlineQueue
    translated.RENAMED = 77
    assert sealed.AHEAD == 77
    assert not hasattr(sealed, "RENAMED")
