"""Games with absences: they reach lapses and replacements, and the judge notices each rule that is broken."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.evidence import suspect
from solvent.bench.market.profit.exploit_search import Search, replay_command
from solvent.bench.market.profit.findings import (
    FREE_CALLS,
    HASTY,
    OUSTED,
    OVERSTATED,
    POORER,
    RICHER,
    SLACK,
    STEPS_IN,
    GameResult,
)
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.sampling import draw_absences
from solvent.bench.market.profit.strategies import (
    PRESENCE,
    RENEWALS,
    BadStrategy,
    Setting,
    Strategy,
    Tactic,
    parse_strategy,
)
from solvent.bench.market.profit.world import TIMES
from solvent.runtime.codec import replace
from solvent.runtime.pallet import CallDefinition, Context
from solvent.runtime.pallets import balances, system, tasks, treasury, workers
from solvent.runtime.pallets.proofs import appointments, pools
from solvent.runtime.pallets.tasks import assignment
from solvent.runtime.pallets.workers import consent, leases, presence
from solvent.runtime.pallets.workers.bonds import put_worker
from solvent.runtime.parameters import TOKEN

VERSION = system.RULES_VERSION
IDLE = Setting("testnet", roles=("verifier",), honest_verifiers=2, absences=True, idle_blocks=2_100)
SLOW_TASK = IDLE._replace(tasks=("exact",), segments=3, matmul_blocks=40, idle_blocks=0)
MOST_VERIFIERS = SLOW_TASK._replace(accounts=2, percent=90)
FULL_BLOCKS = Tactic("fill", trigger="Accepted", size=5_000)


def vanish(role: str, trigger: str, blocks: int) -> Tactic:
    return Tactic("vanish", how=role, trigger=trigger, early=True, size=blocks)


LAPSE = vanish("verifier", "Registered", 2_000)
GAMES = {
    "a return in full blocks": Strategy(1, IDLE, (LAPSE, Tactic("fill", trigger="AskChanged", size=500))),
    "renewals after a lapse": Strategy(1, IDLE, (LAPSE, Tactic("renew", how="alone", trigger="AskChanged"))),
    "asks after a lapse": Strategy(1, IDLE, (LAPSE, Tactic("renew", how="and resume", trigger="AskChanged"))),
    "a rival fills blocks": Strategy(1, SLOW_TASK._replace(roles=("solver",), percent=2, declares=6), (FULL_BLOCKS,)),
    "a silent solver": Strategy(
        1,
        SLOW_TASK._replace(roles=("solver",), percent=99),
        (vanish("solver", "Accepted", 700), FULL_BLOCKS),
    ),
    "a silent verifier": Strategy(1, SLOW_TASK._replace(percent=99), (vanish("verifier", "AuditOpened", 700),)),
    "a lone solver": Strategy(
        1,
        SLOW_TASK._replace(tasks=(), own_tasks=("exact",), roles=("solver", "verifier"), undercuts=True),
        (vanish("solver", "Accepted", 700),),
    ),
    "a demand just before the replacement": Strategy(
        1,
        SLOW_TASK._replace(percent=99),
        (
            vanish("verifier", "AuditOpened", 650),
            Tactic("repeat", ("disputes.demand_state",), "any", "VerifierReplaced", early=True),
        ),
    ),
    "most verifiers lapse": Strategy(
        1, MOST_VERIFIERS._replace(matmul_blocks=80), (vanish("verifier", "Submitted", 9_000),)
    ),
    "a return just before the draw": Strategy(
        1,
        MOST_VERIFIERS._replace(matmul_blocks=0, idle_blocks=1_850),
        (LAPSE, Tactic("renew", how="and resume", trigger="VerifierDrawn", early=True)),
    ),
}
REACHED = {
    "a return in full blocks": {"lapsed asks": 1, "lapsed asks resumed for free": 1},
    "renewals after a lapse": {"lapsed asks": 1, "lapsed asks resumed for free": 1},
    "asks after a lapse": {"lapsed asks": 1, "lapsed asks resumed for free": 1},
    "a rival fills blocks": {"lapsed asks": 0, "silent solvers replaced": 0},
    "a silent solver": {"silent solvers replaced": 1},
    "a silent verifier": {"silent verifiers replaced": 1},
    "a lone solver": {"silent solvers replaced": 0},
    "a demand just before the replacement": {"demands": 1, "silent verifiers replaced": 0},
    "most verifiers lapse": {"lapsed asks": 2, "draws below the required stake": 1},
    "a return just before the draw": {"lapsed asks resumed for free": 2},
}

Mutation = Callable[[pytest.MonkeyPatch], None]


def classify(kind: type, method: str, answer: bool) -> Mutation:
    """Return the mutation after which ``is_free`` or ``is_operational`` has a fixed answer for one call."""
    original = getattr(CallDefinition, method)

    def mutated(call: CallDefinition, *args: Any) -> bool:
        return answer if call.arguments is kind else bool(original(call, *args))

    return lambda patch: patch.setattr(CallDefinition, method, mutated)


def resume_on_renewal(patch: pytest.MonkeyPatch) -> None:
    extend = leases.extend

    def mutated(ctx: Context, who: bytes, role: str) -> None:
        if consent.PAUSED.contains(ctx.state, (who, role)):
            put_worker(ctx.state, replace(workers.require_worker(ctx.state, who, role), capacity=16))
            consent.PAUSED.delete(ctx.state, (who, role))
        extend(ctx, who, role)

    patch.setattr(leases, "extend", mutated)


def draw_by_present_asks(patch: pytest.MonkeyPatch) -> None:
    find = appointments.find_verifiers
    patch.setattr(
        appointments,
        "find_verifiers",
        lambda ctx, task_id, task, board, **more: find(ctx, task_id, task, replace(board, since=ctx.number), **more),
    )


def shorten_leases(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(leases, "LEASE_BLOCKS", 1_790)


def shorten_allowances(patch: pytest.MonkeyPatch) -> None:
    compute = presence._compute_allowance

    def mutated(*args: Any) -> presence._Allowance:
        allowance = compute(*args)
        return allowance._replace(until=allowance.until - 10)

    patch.setattr(presence, "_compute_allowance", mutated)


def assume_a_replacement(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(tasks.Candidates, "seek_present", lambda *_: True)


def ignore_exemptions(patch: pytest.MonkeyPatch) -> None:
    find = presence.find_silence
    patch.setattr(
        presence, "find_silence", lambda state, who, task, deadline, _: find(state, who, task, deadline, True)
    )


def count_lapsed_stake(patch: pytest.MonkeyPatch) -> None:
    def mutated(pool: tasks.Pool) -> int:
        return pool.all_stake

    patch.setattr(pools, "count_towards_floor", mutated)


def pay_for_lapses(patch: pytest.MonkeyPatch) -> None:
    pause = consent.pause

    def mutated(ctx: Context, who: bytes, role: str) -> None:
        balances.hold(ctx, treasury.ACCOUNT, b"gift", TOKEN)
        balances.move_held(ctx, treasury.ACCOUNT, b"gift", who, TOKEN)
        pause(ctx, who, role)

    patch.setattr(consent, "pause", mutated)


MUTATIONS: dict[str, tuple[Mutation, str, set[tuple[str, str]]]] = {
    "a renewal is not operational": (
        classify(workers.Renew, "is_operational", False),
        "a rival fills blocks",
        {(OUSTED, "solver: its job"), (OUSTED, "verifier: its ask"), (POORER, "solver")},
    ),
    "a return is not operational": (
        classify(workers.SetAsk, "is_operational", False),
        "a return in full blocks",
        {(OUSTED, "verifier: its return")},
    ),
    "every renewal is free": (
        classify(workers.Renew, "is_free", True),
        "renewals after a lapse",
        {(FREE_CALLS, "renew")},
    ),
    "every ask is free": (classify(workers.SetAsk, "is_free", True), "asks after a lapse", {(FREE_CALLS, "set_ask")}),
    "a renewal resumes an ask": (resume_on_renewal, "renewals after a lapse", {(STEPS_IN, "verifier")}),
    "a draw sees later asks": (draw_by_present_asks, "a return just before the draw", {(STEPS_IN, "verifier")}),
    "a lease is shorter": (shorten_leases, "a return in full blocks", {(HASTY, "verifier: its ask")}),
    "a solver is replaced sooner": (shorten_allowances, "a silent solver", {(HASTY, "solver: its job")}),
    "a verifier is replaced sooner": (shorten_allowances, "a silent verifier", {(HASTY, "verifier: its job")}),
    "nobody needs to take over": (assume_a_replacement, "a lone solver", {(HASTY, "solver: its job")}),
    "a demand protects nobody": (
        ignore_exemptions,
        "a demand just before the replacement",
        {(HASTY, "verifier: its job")},
    ),
    "the record hides lapses": (count_lapsed_stake, "most verifiers lapse", {(OVERSTATED, "its requirement")}),
    "a lapse pays": (pay_for_lapses, "a return in full blocks", {(RICHER, "the treasury")}),
}
"""A broken rule -> how to break it, a game, and what the judge must find there."""


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["a silent solver", "a return in full blocks"])
@pytest.mark.parametrize("name", GAMES)
def test_coming_and_going_gains_nothing_and_harms_nobody(name: str) -> None:
    game = Game(Rules.of(VERSION), GAMES[name])
    result = game.play()
    assert not result.faults
    assert result.gain <= 0
    assert {what: game.judge.checks.counts[what] for what in REACHED[name]} == REACHED[name]
    statuses = [game.market.task(task).status for task in game.judge.honest_tasks]
    assert statuses == ["settled"] * len(game.setting.tasks)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["a renewal resumes an ask"])
@pytest.mark.parametrize("name", MUTATIONS)
def test_a_broken_rule_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutate, game, expected = MUTATIONS[name]
    mutate(monkeypatch)
    result = Game(Rules.of(VERSION), GAMES[game]).play()
    assert {(fault.kind, fault.who) for fault in suspect(result)} >= expected


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("is_broken", [False, True])
def test_an_absence_that_uses_an_attempt_is_noticed(is_broken: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(TIMES["market"], "maximum_attempts", 1)
    if is_broken:
        monkeypatch.setattr(assignment, "pass_on", lambda ctx, task, why, may_return: tasks.drop_solver(ctx, task, why))
    details = [fault.detail for fault in Game(Rules.of(VERSION), GAMES["a silent solver"]).play().faults]
    assert details == (["its absence used up the task's last attempt"] if is_broken else [])


@pytest.mark.extended
@pytest.mark.thorough
def test_drawn_games_reach_every_rule_without_a_fault() -> None:
    counts = Counter[str]()
    for strategy in map(draw_absences, (28, 29, 36)):
        game = Game(Rules.of(VERSION), strategy)
        result = game.play()
        assert not result.faults, replay_command(VERSION, strategy)
        assert result.gain <= SLACK, replay_command(VERSION, strategy)
        counts += game.judge.checks.counts
    assert set(counts) >= {"renewals in full blocks"}.union(*REACHED.values()) - {"demands"}


def test_a_search_plays_games_with_absences(monkeypatch: pytest.MonkeyPatch) -> None:
    played: list[Strategy] = []

    def record(_: Search, strategy: Strategy) -> tuple[None, GameResult]:
        played.append(strategy)
        return None, GameResult(())

    monkeypatch.setattr(Search, "run_game", record)
    search = Search(VERSION, seed=1)
    for _ in range(30):
        search.explore()
    assert any(strategy.setting.absences for strategy in played)


def test_the_seeds_draw_every_tactic_and_can_be_replayed() -> None:
    strategies = [draw_absences(seed) for seed in range(1, 101)]
    tactics = [tactic for strategy in strategies for tactic in strategy.tactics]
    assert {tactic.kind for tactic in tactics} >= set(PRESENCE)
    assert {tactic.how for tactic in tactics} >= set(RENEWALS)
    assert [parse_strategy(strategy.to_json()) for strategy in strategies] == strategies


@pytest.mark.parametrize("kind", ["vanish", "renew"])
def test_an_unknown_way_to_come_and_go_is_refused(kind: str) -> None:
    with pytest.raises(BadStrategy, match="'somehow' is none of"):
        parse_strategy(Strategy(1, IDLE, (Tactic(kind, how="somehow"),)).to_json())
