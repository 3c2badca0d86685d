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

SEEDED = replace(NO_FINGERPRINT, weights="weights", has_derived_seed=True, seed=1, draws="draws", stream="later")
LOADED = Note("mine", "chain", 0.0, model="result")
PAID = EarlierTask(b"task", LOADED, True, True, SEEDED, Verdict.SAME, is_alive=True)
REDRAWN = PAID._replace(has_same_start=False)
UPLOADED = REDRAWN._replace(begins_alike=False)
UNKNOWN = PAID._replace(verdict=Verdict.UNKNOWN)
MISREAD = PAID._replace(verdict=Verdict.DIFFERENT, may_be_misread=True)
CASES: dict[str, tuple[Rule, dict[str, Any], bool, EarlierTask]] = {
    "the same script": (Rule.REPEATED, {}, False, PAID),
    "no seed": (Rule.REPEATED, {"seed": None}, False, PAID),
    "a name": (Rule.NAMED, {}, True, UPLOADED),
    "an unseeded restart": (Rule.RESTARTED, {"seed": None}, False, REDRAWN),
    "a trainer's new head": (Rule.RESTARTED, {"is_loop": True}, False, REDRAWN),
    "a crash": (Rule.RESTARTED, {"seed": None}, False, UPLOADED._replace(note=replace(LOADED, model=""))),
    "other uploaded weights": (Rule.OTHER_WEIGHTS, {"seed": None}, False, UPLOADED),
    "built before seeding": (Rule.OTHER_WEIGHTS, {"draws": "", "stream": NOTHING_DRAWN}, False, UPLOADED),
    "a failed task": (Rule.RESUBMITTED, {}, False, PAID._replace(is_alive=False)),
    "another compiler": (Rule.OTHER_COMPILER, {}, False, UNKNOWN),
    "a replay without a verdict": (Rule.UNDECIDED, {}, False, UNKNOWN._replace(was_replayed=True)),
    "the task's id": (Rule.REPEATED, {}, True, UNKNOWN._replace(was_replayed=True, is_confirmed=True)),
    "another version": (Rule.OTHER_VERSION, {}, False, MISREAD),
    "another version under the name": (Rule.OTHER_VERSION, {}, True, MISREAD),
    "another version with other draws": (Rule.OTHER_VERSION, {}, False, REDRAWN._replace(may_be_misread=True)),
    "another version with another seed": (Rule.UNPAID, {"seed": 2}, False, MISREAD),
    "another version's id": (Rule.REPEATED, {}, True, MISREAD._replace(is_confirmed=True)),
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
