"""The search for profit: what paid under the first rules, and that a short search of today's finds nothing."""

from __future__ import annotations

import pytest

from solvent.bench.market.profit import describe, replay, run, search, shrink
from solvent.bench.market.profit_game import Line, Move
from solvent.bench.market.profit_scene import SOLVERS, STRANGER, SUBMITTER, VERIFIERS
from solvent.bench.market.profit_tasks import Start
from solvent.bench.report import silent
from solvent.runtime.pallets import system, workers

POORER, RICHER, POT = "an honest worker is poorer", "a coalition earns by it", "the pot empties"


def moves(moment: str, act: str, *people: str) -> tuple[Move, ...]:
    return tuple(Move(1, moment, who, act) for who in people)


OLD = {
    "a submitter is refunded after the training": (POORER, Line(0, Start(pot=100_000, price=3 * 10**5), (), ())),
    "its own verifiers step back": (POORER, Line(0, Start(), VERIFIERS, moves("training", "pause", *VERIFIERS))),
    "a task that nobody can do": (POORER, Line(0, Start(has_data=False), (), ())),
    "a stake fished by a demand": (
        RICHER,
        Line(
            0,
            Start(is_available=True),
            (STRANGER,),
            (*moves("window", "away", *SOLVERS), *moves("window", "demand", STRANGER)),
        ),
    ),
    "a bet without cover": (POORER, Line(0, Start(is_poor=True), VERIFIERS, moves("auditing", "make up", *VERIFIERS))),
    "an accused solver without money for a dispute": (
        RICHER,
        Line(0, Start(mode="tolerant", is_short=True), VERIFIERS, moves("auditing", "accuse", *VERIFIERS)),
    ),
    "a verifier without money for a dispute": (
        POORER,
        Line(0, Start(steps=(1001, 1000), is_short=True), SOLVERS, moves("training", "lie", *SOLVERS)),
    ),
    "a pot emptied by honest tolerant tasks": (
        POT,
        Line(0, Start(mode="tolerant", pot=100_000, price=3 * 10**3), (), ()),
    ),
    "an emptied pot": (POT, Line(0, Start(steps=(1001, 1000), pot=100_000, price=3 * 10**3), (), ())),
}


@pytest.mark.extended(except_cases=["a submitter is refunded after the training"])
@pytest.mark.parametrize("name", OLD)
def test_what_paid_under_the_first_rules_does_not_under_todays(name: str) -> None:
    kind, line = OLD[name]
    lines = [line._replace(seed=seed) for seed in range(4)]  # not every draw shows it
    assert any(one.kind == kind for line in lines for one in replay(1, line))
    assert not any(replay(system.RULES_VERSION, line) for line in lines)


@pytest.mark.extended
@pytest.mark.parametrize("friends", [(STRANGER,), (SUBMITTER, VERIFIERS[0]), (SUBMITTER, STRANGER)])
def test_demands_in_a_task_for_chosen_workers_cost_an_honest_solver_nothing(friends: tuple[str, ...]) -> None:
    """Also if its submitter takes the keys from it before."""
    start = Start(is_available=True, is_closed=True)
    locked = moves("auditing", "lock out", SUBMITTER) if SUBMITTER in friends else ()
    for moment in ("auditing", "window"):
        line = Line(0, start, friends, (*locked, *moves(moment, "demand", friends[-1])))
        assert not any(replay(system.RULES_VERSION, line._replace(seed=seed)) for seed in range(3))


def test_a_liar_whose_friends_are_all_the_verifiers_meets_one_who_becomes_a_verifier() -> None:
    """Nobody else could refute a tolerant proof. His friends pause, or turn the audit down."""
    line = Line(
        36,
        Start(mode="tolerant"),
        (SOLVERS[0], *VERIFIERS),
        (
            *moves("training", "lie", SOLVERS[0]),
            *moves("training", "pause", *VERIFIERS[:2]),
            *moves("auditing", "decline", VERIFIERS[2]),
        ),
    )
    assert not replay(system.RULES_VERSION, line)


def test_in_a_task_for_chosen_people_one_of_them_becomes_that_verifier() -> None:
    played = (*moves("training", "lie", *SOLVERS), *moves("training", "pause", *VERIFIERS))
    line = Line(0, Start(mode="tolerant", is_closed=True), (*SOLVERS, *VERIFIERS), played)
    assert not replay(system.RULES_VERSION, line)


@pytest.mark.extended
def test_a_short_search_finds_nothing_under_todays_rules() -> None:
    played, found = search(system.RULES_VERSION, seed=1, games=50, seconds=600, progress=silent)
    assert played == 50
    assert not [(one.finding, describe(one.line)) for one in found]


@pytest.mark.parametrize("mode", ["exact", "tolerant"])
def test_a_rule_that_does_not_hold_shows(mode: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Solvers lie: were their stakes not taken, nobody would repay their verifiers."""
    line = Line(0, Start(mode=mode), SOLVERS, moves("training", "lie", *SOLVERS))
    assert not replay(system.RULES_VERSION, line)
    monkeypatch.setattr(workers, "slash", lambda *_: 0)
    assert POORER in {one.kind for one in replay(system.RULES_VERSION, line)}


def test_a_line_is_cut_down_to_what_it_takes() -> None:
    _, line = OLD["a task that nobody can do"]
    needless = moves("assigned", "pause", *VERIFIERS)
    padded = line._replace(coalition=VERIFIERS, moves=needless, start=Start(has_data=False, verifiers=2, pot=100_000))
    (finding, *_) = replay(1, padded)
    found = shrink(1, padded, finding)
    assert (found.line, found.finding.kind) == (line, POORER)


def test_the_report_has_each_line_for_programs() -> None:
    report = run(quick=True, progress=silent, minutes=0.02, rules=1)
    assert report.figures["rules"] == 1
    assert report.figures["games"] > 0
    for one in report.figures["lines"]:
        assert one["amount"] > 0
        assert one["start"].keys() == Start()._asdict().keys()


@pytest.mark.slow
def test_honest_tasks_cost_no_more_than_a_tenth_more_than_under_the_first_rules() -> None:
    for costs in run(quick=True, progress=silent, costs=True).figures["costs"].values():
        before, after = costs[0], costs[-1]
        assert before.pop("largest_reserve") == 0, "workers had to keep that money free, and nobody told them"
        assert all(after[name] <= 1.1 * before[name] for name in before)
