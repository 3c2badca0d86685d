"""What `make test` has to keep when tests move to the slower tiers."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from tests.support.ci_steps import get_folder
from tests.support.tiers import MARKERS
from tests.test_architecture import ARROWS, ROOT, by_folder

SLOWER = re.compile(r"mark\.(story|slow|extended(?!\(except_cases))\b")
IMPORT = re.compile(r"^(?:from|import) (solvent[\w.]*)(?: import (\([^)]*\)|.*))?", re.MULTILINE)
TESTED_THROUGH = {
    "ml.capture.frontends.trainers.guards": "ml.capture.frontends.trainers",
    "ml.capture.frontends.trainers.libraries": "ml.capture.frontends.trainers",
    "ml.capture.lowering": "ml.capture.task",
    "ml.certificates": "cli.verify",
    "ml.training.saved_models": "ml.submitter.outputs",
    "solvent.certificates": "cli.verify",
}
"""Packages that tests reach only through a module that uses them."""
WHOLE_TASKS = {
    "test_honest_life.py": "test_an_honest_task_is_trained_audited_rechecked_and_paid",
    "test_cheats.py": "test_one_wrong_multiplication_costs_the_solver_its_stake_and_the_task_is_trained_by_another",
}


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


def test_every_package_and_subpackage_has_a_fast_test() -> None:
    files = {path: subjects(path) for path in sorted((ROOT / "tests").rglob("test_*.py"))}

    def is_tested(package: str) -> bool:
        about = (path for path, names in files.items() if any(f"{name}.".startswith(f"{package}.") for name in names))
        return any(map(fast_tests, about))

    folders = [path.parent for top in (*ARROWS, "bench") for path in (ROOT / top).rglob("__init__.py")]
    packages = [".".join(folder.relative_to(ROOT).parts) for folder in folders]
    assert len(packages) > len(ARROWS)
    assert [package for package in packages if not is_tested(TESTED_THROUGH.get(package, package))] == []


def test_no_fast_test_is_marked_thorough(request: pytest.FixtureRequest) -> None:
    """`make test` does not look at that marker, so such a test would stay in the ordinary run."""
    wrong = []
    for item in request.session.items:
        markers = {mark.name for mark in item.iter_markers()}.intersection(MARKERS)
        if markers == {"thorough"} and get_folder(item.path) == "tests":
            wrong.append(item.nodeid)
    assert not wrong, "also mark these extended or story"


@pytest.mark.parametrize("file", WHOLE_TASKS)
def test_a_task_is_trained_audited_and_disputed_among_the_fast_tests(file: str) -> None:
    assert WHOLE_TASKS[file] in fast_tests(ROOT / "tests" / "scenarios" / file)
