"""The folders and markers that assign a test to a CI step."""

from __future__ import annotations

import re
import tomllib
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
OWN_FOLDERS = [name for name in PROJECT["tool"]["pytest"]["ini_options"]["norecursedirs"] if name.startswith("tests/")]
MARKERS = ("extended", "story", "thorough", "slow")
LONG_STORIES = (
    "tests/scenarios/test_demo.py",
    "tests/cli/task/test_verify.py",
    "tests/solvent/test_guides.py",
    "tests/node/test_network.py",
    "tests/compat/test_workers.py",
    "tests/compat/test_continuing.py",
    "tests/scenarios/test_processes.py",
    "tests/test_wheel.py",
    "tests/ml/submitter/pricing/test_assurance.py",
    "tests/compat/test_sockets.py",
    "tests/cli/client/test_setup.py",
)
"""The files whose ordinary stories take longest, from the longest down."""


def get_folder(path: Path) -> str:
    """Return the folder that pytest must be given to collect a file."""
    return next((folder for folder in OWN_FOLDERS if str(path).startswith(f"{ROOT}/{folder}/")), "tests")


@cache
def read_markers(path: Path) -> frozenset[str]:
    """Return the markers that a file's text names."""
    text = path.read_text("utf-8")
    return frozenset(marker for marker in MARKERS if f"mark.{marker}" in text)


@cache
def read_module_markers(path: Path) -> frozenset[str]:
    """Return the markers that a file gives all its tests, in a ``pytestmark`` of one line."""
    lines = re.findall(r"^pytestmark = ([^#\n]*)", path.read_text("utf-8"), re.MULTILINE)
    return frozenset(marker for marker in MARKERS if lines and f"mark.{marker}" in lines[-1])


def list_conditions(expression: str) -> list[str]:
    """Return the terms of ``-m EXPRESSION``, such as ``not slow``. It finds none unless all operators are ``and``."""
    terms = expression.split(" and ")
    return terms if all(re.fullmatch(r"(not )?\w+", term) for term in terms) else []


def find_required_markers(expression: str) -> set[str]:
    """Return the markers that ``-m EXPRESSION`` requires of a test."""
    return set(MARKERS).intersection(list_conditions(expression))


def may_select_from(path: Path, expression: str) -> bool:
    """Return whether ``-m EXPRESSION`` may select a test of this file, to judge by its text.

    ``not thorough`` and ``not slow`` exclude no file, so that the ordinary run still imports such tests.
    """
    excluded = {f"not {marker}" for marker in read_module_markers(path) & {"extended", "story"}}
    return find_required_markers(expression) <= read_markers(path) and excluded.isdisjoint(list_conditions(expression))


def except_cases(cases: list[pytest.Function], mark: pytest.Mark) -> None:
    """Take a mark off those cases of one test function that it lists. Fails the collection if that is not possible."""
    function = cases[0].originalname
    ids = mark.kwargs.get("except_cases")
    if mark.args or len(mark.kwargs) > 1 or not ids or not isinstance(ids, list | tuple):
        pytest.fail(f"{function}: the only argument of {mark.name} is except_cases=[ID, ...]", pytrace=False)
    if any(cases[0].parent.iter_markers(mark.name)):
        pytest.fail(f"{function}: except_cases has no effect while its module or class is {mark.name}", pytrace=False)
    by_id = {case.name.removeprefix(function)[1:-1]: case for case in cases}
    if unknown := [name for name in ids if name not in by_id]:
        pytest.fail(f"{function} has no cases {unknown}: choose its except_cases from {list(by_id)}", pytrace=False)
    for name in set(ids):
        by_id[name].own_markers.remove(mark)


def find_marking_mistake(path: Path, markers: set[str]) -> str | None:
    """Return why a test of this file with these markers would not run in the step that they name, if that is so."""
    tiers = markers.intersection(MARKERS)
    if unwritten := sorted(tiers - read_markers(path)):
        return f"write pytest.mark.{unwritten[0]} in this file: its step imports only files that have this text"
    if missing := sorted(read_module_markers(path) - tiers):
        return f"the file's pytestmark names {missing[0]}, which this test lacks: mark the tests one by one instead"
    if tiers == {"thorough"} and get_folder(path) == "tests":
        return "mark it extended or story too: `make test` does not leave out thorough tests"
    return None
