"""`.ci/paths`: a change to a thorough test, or to what it uses, makes `.ci/run --since` run that test."""

from __future__ import annotations

import ast
import re
import subprocess
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

import pytest

from tests.support.ci_steps import STEPS, find_steps
from tests.support.tiers import ROOT, read_markers

THOROUGH_STEPS = {row.split()[0] for row in STEPS.strip().splitlines() if row.split()[1] == "thorough"}
PAGES = sorted((ROOT / "docs").rglob("*.md"))
LINES = (ROOT / ".ci" / "paths").read_text("utf-8").splitlines()
ROWS = [line.split() for line in LINES if line and not line.startswith("#")]


def find_row(path: str) -> list[str] | None:
    return next((row for row in ROWS if fnmatchcase(path, row[0])), None)


def find_added_steps(path: Path) -> set[str]:
    _, *areas = find_row(path.relative_to(ROOT).as_posix()) or ("", "all")
    return THOROUGH_STEPS if areas == ["all"] else {f"thorough-{area}" for area in areas}


@cache
def list_imported_files(path: Path) -> set[Path]:
    """Return the files of this repository that a file imports itself."""
    stems = []
    for node in ast.walk(ast.parse(path.read_text("utf-8"))):
        if isinstance(node, ast.Import):
            stems += [ROOT.joinpath(*alias.name.split(".")) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            start = path.parents[node.level - 1] if node.level else ROOT
            module = start.joinpath(*(node.module or "").split("."))
            stems += [module, *(module / alias.name for alias in node.names)]
    files = (file for stem in stems for file in (stem.with_suffix(".py"), stem / "__init__.py"))
    return {file.resolve() for file in files if file.is_file()}  # solvent/ml is a link to ml/


def list_dependencies(test: Path) -> Iterator[Path]:
    """Yield a test file, its helpers and conftests, and the sources that these import and the pages that they name."""
    # The imports of tests/conftest.py only prepare the process, and are the same for all tests.
    conftests = [folder / "conftest.py" for folder in test.parents if ROOT / "tests" in folder.parents]
    waiting = [test, *filter(Path.exists, conftests)]
    seen = set(waiting)
    while waiting:
        path = waiting.pop()
        yield path
        if path.is_relative_to(ROOT / "tests"):
            named = re.findall(r"[\w-]+\.md\b", path.read_text("utf-8"))
            yield from (page for page in PAGES if page.name in named)
            waiting += list_imported_files(path) - seen
            seen.update(waiting)


@pytest.mark.extended
def test_a_change_to_what_a_thorough_test_uses_adds_its_step() -> None:
    missing = {}
    tests = [path for path in sorted((ROOT / "tests").rglob("test_*.py")) if "thorough" in read_markers(path)]
    assert tests
    for test in tests:
        tiers = read_markers(test) & {"extended", "story"} or {"none"}
        steps = {step for tier in tiers for step in find_steps(test, (tier, "thorough"))}
        assert steps <= THOROUGH_STEPS, f"no thorough step has the folder of {test.relative_to(ROOT)}"
        for path in list_dependencies(test):
            for step in steps - find_added_steps(path):
                problem = f"the row of {path.relative_to(ROOT)} needs `{step.removeprefix('thorough-')}`"
                missing[problem] = test.relative_to(ROOT)
    assert not missing, "\n".join(f".ci/paths: {what}, for {test}" for what, test in sorted(missing.items()))


def test_every_row_names_steps_that_exist() -> None:
    for pattern, *areas in ROWS:
        steps = {f"thorough-{area}" for area in areas}
        assert areas in (["all"], ["none"]) or (steps and steps <= THOROUGH_STEPS), pattern


@pytest.mark.extended
def test_every_row_is_the_first_to_match_some_file() -> None:
    files = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")
    used = [find_row(file) for file in files]
    assert [row[0] for row in ROWS if row not in used] == []
