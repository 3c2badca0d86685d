"""The manual's table of repeated calls is what `decide` does."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest

from solvent.ml.submitter.accounting.task_names import Note
from solvent.ml.submitter.inputs.equivalence import Verdict
from solvent.ml.submitter.train_call.reuse.decision import EarlierTask, Rule, decide
from solvent.ml.submitter.train_call.reuse.fingerprint import NO_FINGERPRINT
from solvent.ml.submitter.train_call.reuse.search import DOUBTS, QUESTIONS
from solvent.ml.submitter.train_call.reuse.seeds import NOTHING_DRAWN
from tests.support.sealed import ROOT

SEEDED = replace(
    NO_FINGERPRINT, weights="weights", has_derived_seed=True, seed=1, draws="draws", stream="later", reinitializes=False
)
LOADED = Note("mine", "chain", 0.0, model="result")
PAID = EarlierTask(b"task", LOADED, True, True, SEEDED, Verdict.SAME, is_alive=True, was_delivered=True)
REDRAWN = PAID._replace(has_same_start=False)
UPLOADED = REDRAWN._replace(begins_alike=False)
INTERRUPTED = REDRAWN._replace(was_delivered=False)
RELEASED = REDRAWN._replace(fingerprint=replace(SEEDED, reinitializes=None))
"""A task of a release that drew fresh weights by default."""
UNKNOWN = PAID._replace(verdict=Verdict.UNKNOWN)
MISREAD = PAID._replace(verdict=Verdict.DIFFERENT, may_be_misread=True)
CASES: dict[str, tuple[Rule, dict[str, Any], bool, EarlierTask]] = {
    "the same script": (Rule.REPEATED, {}, False, PAID),
    "no seed": (Rule.REPEATED, {"seed": None}, False, PAID),
    "a name": (Rule.OTHER_START, {}, True, UPLOADED),
    "a name after a crash": (Rule.RESTARTED, {}, True, INTERRUPTED),
    "a name with another seed": (Rule.NAME_TAKEN, {"seed": 2}, True, PAID),
    "an unseeded ensemble": (Rule.OTHER_START, {"seed": None}, False, REDRAWN),
    "an unseeded copy": (Rule.SECOND_MODEL, {"seed": None}, False, PAID._replace(was_loaded_by_this_process=True)),
    "a named copy": (Rule.REPEATED, {"seed": None}, True, PAID._replace(was_loaded_by_this_process=True)),
    "a second epoch": (Rule.SECOND_EPOCH, {}, True, PAID._replace(is_held=True)),
    "a trainer's new head": (Rule.OTHER_START, {"is_loop": True}, False, REDRAWN),
    "a crash": (Rule.RESTARTED, {"seed": None}, False, INTERRUPTED),
    "another base after a crash": (Rule.OTHER_START, {"seed": None}, False, INTERRUPTED._replace(begins_alike=False)),
    "a name with another base after a crash": (Rule.OTHER_START, {}, True, INTERRUPTED._replace(begins_alike=False)),
    "an earlier release's script": (Rule.REDRAWN, {"seed": None}, False, RELEASED),
    "its next model": (Rule.OTHER_START, {"seed": None}, False, RELEASED._replace(was_loaded_by_this_process=True)),
    "its name with other draws": (Rule.OTHER_START, {}, True, RELEASED),
    "its name with other weights": (Rule.OTHER_START, {"seed": None}, True, RELEASED._replace(begins_alike=False)),
    "built before seeding": (Rule.OTHER_START, {"draws": "", "stream": NOTHING_DRAWN}, False, UPLOADED),
    "a failed task": (Rule.RESUBMITTED, {}, False, PAID._replace(is_alive=False)),
    "another compiler": (Rule.OTHER_COMPILER, {}, False, UNKNOWN),
    "a replay without a verdict": (Rule.UNDECIDED, {}, False, UNKNOWN._replace(was_replayed=True)),
    "the task's id": (Rule.CONFIRMED, {}, True, UNKNOWN._replace(was_replayed=True, is_confirmed=True)),
    "another version": (Rule.OTHER_VERSION, {}, False, MISREAD),
    "another version under the name": (Rule.OTHER_VERSION, {}, True, MISREAD),
    "another version with other draws": (Rule.OTHER_VERSION, {}, False, REDRAWN._replace(may_be_misread=True)),
    "another version with another seed": (Rule.UNPAID, {"seed": 2}, False, MISREAD),
    "another version's id": (Rule.CONFIRMED, {}, True, MISREAD._replace(is_confirmed=True)),
    "other data under the name": (Rule.NAME_TAKEN, {}, True, PAID._replace(verdict=Verdict.DIFFERENT)),
    "other data": (Rule.UNPAID, {}, False, PAID._replace(verdict=Verdict.DIFFERENT)),
    "another seed": (Rule.UNPAID, {"seed": 2}, False, PAID),
    "an ensemble": (Rule.UNPAID, {}, False, REDRAWN),
}
"""The rule, how the call differs from a seeded one, whether it is named, and the earlier task."""


@pytest.mark.parametrize("case", CASES)
def test_a_call_gets_the_rule_that_describes_it(case: str) -> None:
    rule, changes, is_named, task = CASES[case]
    assert decide(replace(SEEDED, **changes), is_named, [task]).rule is rule


def test_the_manual_has_a_row_for_each_rule_and_no_other() -> None:
    page = (ROOT / "docs/reference/models.md").read_text(encoding="utf-8")
    section = page.split("## Repeated calls\n")[1].split("\n## ")[0]
    _, *rows = re.findall(r"^\| (.+) \| (.+) \|$", section, re.MULTILINE)
    assert rows == [(rule.condition, rule.action) for rule in Rule]
    assert {rule for rule, *_ in CASES.values()} == set(Rule)
    assert {*QUESTIONS, *DOUBTS} == {rule for rule in Rule if rule.action == "ask"}
