"""Each line of docs/design/guarantees.md has a test, listed in attacks.toml, in which an opponent tries to break it."""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1]
PAGE = (TESTS.parent / "docs" / "design" / "guarantees.md").read_text("utf-8")
ATTACKS = {
    line["guarantee"]: line["tests"]
    for line in tomllib.loads(Path(__file__).with_name("attacks.toml").read_text("utf-8"))["line"]
}
WITHOUT_PROMISES = ("What everything assumes", "What you cannot rely on", "Adversaries")
LINK = re.compile(r"\[([^]]*)]\([^)]*\)")
NOT_ALWAYS_RUN = re.compile(r"(?<!marks=)pytest\.mark\.(skip|skipif|xfail|slow)\b|\bpytest\.(skip|xfail)\(")
NOT_IN_ORDINARY_RUN = re.compile(r"(?<!marks=)pytest\.mark\.thorough\b(?!\(except_cases)")


def list_guarantees(page: str) -> Iterator[str]:
    """Yield what the page promises, without links: every line but the assumptions, which are nested bullets."""
    for section in page.split("\n## ")[1:]:
        title, *lines = filter(None, section.splitlines())
        if title in WITHOUT_PROMISES:
            continue
        for line in lines:
            if not line.startswith("    - "):
                yield LINK.sub(r"\1", line.removeprefix("- **").removesuffix("**"))


@cache
def list_tests_without(marks: re.Pattern[str], file: str) -> set[str]:
    """Return the tests of a file that have none of these marks."""
    path = TESTS / file
    if not path.exists():
        return set()
    statements = ast.parse(path.read_text("utf-8")).body
    sources = (ast.unparse(statement) for statement in statements if isinstance(statement, ast.Assign))
    if any(source.startswith("pytestmark") and marks.search(source) for source in sources):
        return set()
    functions = (statement for statement in statements if isinstance(statement, ast.FunctionDef))
    running = (function.name for function in functions if not marks.search(ast.unparse(function)))
    return {name for name in running if name.startswith("test_")}


def is_without(marks: re.Pattern[str], test: str) -> bool:
    file, _, name = test.partition("::")
    return name in list_tests_without(marks, file)


def find_gaps(page: str, attacks: Mapping[str, Sequence[str]]) -> list[str]:
    guarantees = list(list_guarantees(page))
    gaps = [f"no test tries to break: {text}" for text in guarantees if not attacks.get(text)]
    gaps += [f"the page no longer says: {text}" for text in attacks if text not in guarantees]
    for text, tests in attacks.items():
        gaps += [f"missing, slow or skipped: {test}" for test in tests if not is_without(NOT_ALWAYS_RUN, test)]
        if not any(is_without(NOT_IN_ORDINARY_RUN, test) for test in tests):
            gaps.append(f"no test of the ordinary run tries to break: {text}")
    return gaps


def test_every_guarantee_has_a_test_that_tries_to_break_it() -> None:
    gaps = find_gaps(PAGE, ATTACKS)
    assert not gaps, "\n".join([*gaps, "Write the test, or check that it fits the new words, and update attacks.toml."])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("\n- **A true claim", "\n- **Nothing ever fails.**\n- **A true claim"),
        ("\n## As a worker\n", "\n## As a worker\n\n- Nothing ever fails.\n"),
        ("\n## As a worker\n", "\n## As a holder\n\n| Nothing ever fails. | Nothing. |\n\n## As a worker\n"),
        ("wins its dispute.", "wins its dispute at once."),
    ],
    ids=["a guarantee", "a bullet", "a section", "other words"],
)
def test_a_new_promise_is_noticed(old: str, new: str) -> None:
    new_gaps = set(find_gaps(PAGE.replace(old, new), ATTACKS)) - set(find_gaps(PAGE, ATTACKS))
    assert any(gap.startswith("no test tries to break") for gap in new_gaps)


@pytest.mark.parametrize(
    "test",
    [
        "guarantees/test_worker.py::test_that_was_removed",
        "guarantees/test_removed.py::test_anything",
        "runtime/pallets/proxy/test_theft.py::test_a_thief_takes_at_most_the_cap_in_many_more_games",
    ],
)
def test_a_test_that_does_not_run_is_noticed(test: str) -> None:
    assert f"missing, slow or skipped: {test}" in find_gaps(PAGE, ATTACKS | {"A true claim wins its dispute.": [test]})


def test_a_guarantee_with_only_thorough_tests_is_noticed() -> None:
    text = "A true claim wins its dispute."
    thorough = "runtime/market/test_any_calls.py::test_whatever_happens_invariants_hold_and_every_task_ends"
    gap = f"no test of the ordinary run tries to break: {text}"
    assert gap in find_gaps(PAGE, ATTACKS | {text: [thorough]})
    assert gap not in find_gaps(PAGE, ATTACKS | {text: [thorough, *ATTACKS[text]]})
