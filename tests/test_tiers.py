"""What `make test` has to keep when tests move to the slower tiers."""

from __future__ import annotations

import ast
import re
from functools import cache
from itertools import accumulate
from pathlib import Path

import pytest

from tests.support.source_tree import PACKAGES, by_folder
from tests.support.tiers import LONG_STORIES, ROOT, find_marking_mistake, get_folder, may_select_from, read_markers

SLOWER = re.compile(r"mark\.(story|slow|extended(?!\(except_cases))\b")
IMPORT = re.compile(r"^(?:from|import) (solvent[\w.]*)(?: import (\([^)]*\)|.*))?", re.MULTILINE)
TESTED_THROUGH = {
    "ml.api": "ml.train",
    "ml.backend.folders": "ml.train",
    "ml.capture.frontends.trainers.guards": "ml.capture.frontends.trainers",
    "ml.capture.frontends.trainers.libraries": "ml.capture.frontends.trainers",
    "ml.capture.lowering": "ml.capture.trace.standard_step",
    "ml.certificates": "cli.verify",
    "ml.submitter.train_call.trainers": "ml.submitter.train_call",
    "ml.training.saved_models": "ml.submitter.outputs",
    "solvent.certificates": "cli.verify",
}
"""Packages that tests reach only through a module that uses them."""
WHOLE_TASKS = {
    "test_honest_task.py": "test_an_honest_task_is_trained_audited_rechecked_and_paid",
    "test_cheats.py": "test_one_wrong_multiplication_costs_the_solver_its_stake_and_the_task_is_trained_by_another",
}


@cache
def fast_tests(path: Path) -> list[str]:
    """The test functions of a file that `make test` runs, all or some of their cases."""
    if get_folder(path) != "tests":
        return []
    tree = ast.parse(path.read_text(encoding="utf-8"))
    for node in tree.body:
        is_mark = isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark"
        if is_mark and SLOWER.search(ast.unparse(node)):
            return []
    tests = [node for node in tree.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    return [
        test.name
        for test in tests
        if test.name.startswith("test_") and not any(SLOWER.search(ast.unparse(one)) for one in test.decorator_list)
    ]


def subjects(path: Path) -> list[str]:
    """What a test file is about: the package that its folder mirrors, and all that it imports of Solvent."""
    found = IMPORT.findall(path.read_text(encoding="utf-8"))
    imported = [by_folder(f"{module}.{name}") for module, names in found for name in re.split(r"\W+", names)]
    return [".".join(path.parent.relative_to(ROOT / "tests").parts), *imported]


def enclosing_packages(names: list[str]) -> set[str]:
    """Each dotted name and its prefixes: `a.b` gives `a` and `a.b`."""
    return {prefix for name in set(names) for prefix in accumulate(name.split("."), "{}.{}".format)}


def test_every_package_and_subpackage_has_a_fast_test() -> None:
    tests = sorted((ROOT / "tests").rglob("test_*.py"))
    files = {path: enclosing_packages(subjects(path)) for path in tests}

    def is_tested(package: str) -> bool:
        about = (path for path, names in files.items() if package in names)
        return any(map(fast_tests, about))

    folders = [path.parent for top in (*PACKAGES, "bench") for path in (ROOT / top).rglob("__init__.py")]
    packages = [".".join(folder.relative_to(ROOT).parts) for folder in folders]
    assert len(packages) > len(PACKAGES)
    assert [package for package in packages if not is_tested(TESTED_THROUGH.get(package, package))] == []


def test_marks_that_would_put_a_test_into_the_wrong_step_are_found(tmp_path: Path) -> None:
    path = tmp_path / "test_sample.py"
    path.write_text("".join(f"@pytest.mark.{marker}\n" for marker in ("extended", "thorough")))
    assert find_marking_mistake(path, {"extended", "thorough", "trio"}) is None
    assert "story in this file" in find_marking_mistake(path, {"story"})
    assert "extended or story too" in find_marking_mistake(path, {"thorough"})


def test_a_file_is_not_imported_if_all_its_tests_belong_to_another_step(tmp_path: Path) -> None:
    whole, partial = tmp_path / "test_whole.py", tmp_path / "test_partial.py"
    mark = "pytest.mark.{}".format
    whole.write_text(f"pytestmark = {mark('extended')}  # and not {mark('slow')}\n")
    partial.write_text(f"@{mark('extended')}\n")
    assert not may_select_from(whole, "not extended and not story")
    assert may_select_from(partial, "not extended and not story")
    assert may_select_from(whole, "extended and not slow")
    assert may_select_from(whole, "not extended or slow")
    assert not may_select_from(partial, "story")
    slow = tmp_path / "test_slow.py"
    slow.write_text(f"pytestmark = {mark('slow')}\n")
    assert may_select_from(slow, "not extended and not slow"), "or only the full run would notice a broken import"
    assert "which this test lacks" in find_marking_mistake(whole, set())


@pytest.mark.parametrize("file", WHOLE_TASKS)
def test_a_task_is_trained_audited_and_disputed_among_the_fast_tests(file: str) -> None:
    assert WHOLE_TASKS[file] in fast_tests(ROOT / "tests" / "scenarios" / file)


def test_the_files_that_start_first_have_stories() -> None:
    assert [name for name in LONG_STORIES if "story" not in read_markers(ROOT / name)] == []
