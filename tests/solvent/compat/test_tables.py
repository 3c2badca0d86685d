"""Every row of the tables takes effect, and old names occur nowhere else."""

from __future__ import annotations

import re

import pytest

from solvent.compat.tables import MOVED_MODULES, OLD_NAMES, SPLIT_MODULES, read_rows
from tests.compat.old_names import (
    ROOT,
    SOURCES,
    find_aliases,
    find_references,
    is_old,
    list_defined,
    list_files,
    name_module,
)
from tests.compat.released_names import NEED_DASK, NEED_TRANSFORMERS, find_ineffective_rows

TESTS_OF_OLD_NAMES = ("tests.compat.", "tests.solvent.compat.", "tests.ml.submitter.compat.", "tests.test_moved")
LAZY_PACKAGES = {"solvent", "solvent.ml.training", "solvent.ml.training.saved_models", "solvent.ml.training.weights"}
"""Their ``__getattr__`` imports today's names on first use."""
ABOUT_AN_OLD_NAME = re.compile(r"\b[Nn]ames? (of \S+ )?(in|of) releases?\b|\bwas (here|a \w+) in releases?\b")


@pytest.mark.parametrize("table", ["modules.txt", "names.txt", "keywords.txt"])
def test_a_table_is_sorted_and_has_one_row_for_an_old_name(table: str) -> None:
    old_names = [old for old, _ in read_rows(table)]
    assert old_names == sorted(set(old_names))


def test_rows_lead_from_paths_that_are_gone_to_paths_of_today() -> None:
    assert not MOVED_MODULES.keys() & SOURCES.keys()
    assert SPLIT_MODULES.keys() <= SOURCES.keys()
    divided = {old for old, successors in MOVED_MODULES.items() if len(successors) > 1}
    named = {path for successors in (MOVED_MODULES | SPLIT_MODULES).values() for path in successors}
    assert not (named | OLD_NAMES.keys()) - SOURCES.keys() - divided


@pytest.mark.extended
def test_a_row_leads_to_a_name_of_today_and_hides_none() -> None:
    for module, names in OLD_NAMES.items():
        for old, new in names.items():
            home, name = new.split(":")
            assert name in list_defined(home), new
            assert module not in SOURCES or old not in list_defined(module), f"{module}:{old}"
    for old in MOVED_MODULES:
        package, _, name = old.rpartition(".")
        # Importing the old path assigns the module to this name.
        assert package not in SOURCES or name not in list_defined(package), old


@pytest.mark.extended
def test_every_row_takes_effect() -> None:
    assert not list(find_ineffective_rows(without=NEED_TRANSFORMERS + NEED_DASK))


@pytest.fixture(scope="module")
def references() -> dict[str, list[tuple[int, str]]]:
    """Module -> what it refers to."""
    files = SOURCES | {name_module(file): file for file in list_files("tests", "deploy")}
    return {
        module: list(find_references(module, file.read_text(encoding="utf-8")))
        for module, file in files.items()
        if not module.startswith(TESTS_OF_OLD_NAMES)
    }


@pytest.mark.extended
def test_solvent_uses_no_old_name(references: dict[str, list[tuple[int, str]]]) -> None:
    """A sealed runtime gets no rows, so a draft that relied on one would break when it is sealed."""
    uses = [f"{module}:{line} {path}" for module, found in references.items() for line, path in found if is_old(path)]
    assert not uses, "\n".join(uses)


@pytest.mark.extended
def test_no_source_file_has_an_alias(references: dict[str, list[tuple[int, str]]]) -> None:
    used = {path for module in SOURCES for _, path in references[module]}
    used.add("solvent.__version__")  # Python's convention, not an old name
    aliases = []
    for module, file in SOURCES.items():
        if module.startswith(("solvent.compat", "solvent.examples")):  # a task file's names are its settings
            continue
        source = file.read_text(encoding="utf-8")
        found = [name for name in find_aliases(source) if f"{module}.{name}" not in used]
        found += [match[0] for match in ABOUT_AN_OLD_NAME.finditer(source)]
        if "__getattr__" in source and "__getattr__" in list_defined(module) and module not in LAZY_PACKAGES:
            found.append("__getattr__")
        aliases += [f"{file.relative_to(ROOT)}: {name}" for name in found]
    assert not aliases, "delete these, and give the public ones a row in solvent/compat/:\n" + "\n".join(aliases)


@pytest.mark.parametrize(
    "source",
    [
        "import runtime.crypto",
        "from solvent import blobs",
        "from solvent.chain.store import Outcome",
        "from solvent.errors import TooPoor",
        "from solvent import errors as sdk_errors; sdk_errors.TooPoor",
        "from solvent.cli.output import console",
        "from solvent.rpc.views.tasks import row_of; row_of(name=1)",
        "patch('solvent.errors.TooPoor')",
    ],
)
def test_each_kind_of_use_is_found(source: str) -> None:
    assert any(is_old(path) for _, path in find_references("script", source))


@pytest.mark.parametrize(
    ("source", "aliases"),
    [
        ("old = new", ["old"]),
        ("old = other.new", ["old"]),
        ("from other import name as name", ["name"]),
        ("class A:\n def new(self): ...\n old = new", ["A.old"]),
        ("short = other.long_name; print(short)", []),
    ],
)
def test_each_kind_of_alias_is_found(source: str, aliases: list[str]) -> None:
    assert list(find_aliases(source)) == aliases
