"""The exploit search: it sees the faults of runtime version 2, its statistics are sound, and it can be replayed."""

from __future__ import annotations

import json
import shlex
import signal
from collections.abc import Callable
from itertools import product
from math import inf, prod
from random import Random

import pytest
from click.testing import CliRunner

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.rules import VERSIONS, Rules
from solvent.bench.market.profit.calls import Generator, Sender
from solvent.bench.market.profit.coalition import CONDUCTS, calls_of
from solvent.bench.market.profit.draws import Draw, evidence, warranted_chance
from solvent.bench.market.profit.evidence import confirm, suspect
from solvent.bench.market.profit.findings import (
    CRASH,
    DRAWN,
    ESCAPED,
    KEEPS_STAKE,
    NARROW,
    POORER,
    RICHER,
    SEATED,
    UNPAID,
    Fault,
    Outcome,
)
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.sampling import simplify
from solvent.bench.market.profit.search import Search, replay_command, run, search
from solvent.bench.market.profit.skipped_replays import SETTING, play_skipping
from solvent.bench.market.profit.strategies import CHEATS, KINDS, ROLES, Setting, Strategy, Tactic, parse_strategy
from solvent.bench.report import silent
from solvent.cli.bench import command
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.codec import decode, encode
from solvent.runtime.pallets.system import RULES_VERSION
from solvent.runtime.parameters import TOKEN

ONE_TASK = Setting(tasks=("exact",))
FAULTS_OF_VERSION_2 = {
    "steered draws": (
        (DRAWN, "verifier"),
        Strategy(2, ONE_TASK._replace(roles=("verifier",), accounts=8, percent=2), (Tactic("steer"),)),
    ),
    "full holders": (
        (POORER, "solver"),
        Strategy(
            1,
            ONE_TASK._replace(holder_bond=100),
            (
                Tactic("flood", how="served", trigger="WindowOpened", size=16),
                Tactic("burst", ("disputes.demand_state",), trigger="WindowOpened", size=2),
            ),
        ),
    ),
    "no states": (
        (RICHER, "the submitter"),
        Strategy(
            1,
            ONE_TASK._replace(preset="testnet", roles=("solver",), accounts=4, undercuts=True),
            (Tactic("cheat", how="no states"),),
        ),
    ),
    "no model": (
        (RICHER, "the submitter"),
        Strategy(
            1, ONE_TASK._replace(roles=("solver",), accounts=4, undercuts=True), (Tactic("cheat", how="no model"),)
        ),
    ),
    "a drained pot": (
        (RICHER, "the pot"),
        Strategy(
            1,
            Setting(own_tasks=("exact",), roles=ROLES, accounts=4, undercuts=True),
            (Tactic("omit", ("proofs.open_witness",), "unless forced"),),
        ),
    ),
    "one ballot": ((SEATED, "council"), Strategy(1, Setting(accounts=12, election=True), (Tactic("steer"),))),
}

FAULTS_OF_VERSION_4 = {
    "fees run dry": (
        (POORER, "solver"),
        Strategy(
            1,
            Setting(
                own_tasks=("exact",), segments=48, full_audit=True, bond=1_000, fee=10, balance=0.1, fills_bond=True
            ),
            (Tactic("repeat", ("disputes.demand_state",), "cheap", size=128),),
        ),
    ),
    "only large bonds audit": (
        (ESCAPED, "solver"),
        Strategy(
            1,
            ONE_TASK._replace(
                roles=("solver", "verifier"),
                percent=19,
                most_solvers=True,
                undercuts=True,
                bond=1_000,
                fee=100,
                full_audit=True,
            ),
            (Tactic("cheat", how="a false last segment"), Tactic("cheat", how="passes false proofs")),
        ),
    ),
    "an undeclared solver": (
        (KEEPS_STAKE, "solver"),
        Strategy(
            1,
            ONE_TASK._replace(preset="testnet", roles=("solver",), most_solvers=True, undercuts=True, declares=0),
            (Tactic("cheat", how="no states"),),
        ),
    ),
    "the unpaid verifier of an undeclared solver": (
        (UNPAID, "verifier"),
        Strategy(
            1,
            ONE_TASK._replace(preset="testnet", roles=("solver",), most_solvers=True, undercuts=True, declares=0),
            (Tactic("cheat", how="no model"),),
        ),
    ),
    "a verifier's fees run dry": (
        (POORER, "verifier"),
        Strategy(
            1,
            ONE_TASK._replace(
                preset="testnet", roles=("whistleblower",), challengers=8, segments=2, bond=1_000, fee=10, balance=0.1
            ),
            (Tactic("cheat", how="false challenges"),),
        ),
    ),
}


def suspicions(version: int, strategy: Strategy) -> set[tuple[str, str]]:
    return {(one.kind, one.who) for one in suspect(Game(Rules.of(version), strategy).play())}


@pytest.mark.extended
@pytest.mark.parametrize("name", FAULTS_OF_VERSION_2)
def test_a_fault_of_version_2_shows_there_and_not_on_the_draft(name: str) -> None:
    fault, strategy = FAULTS_OF_VERSION_2[name]
    assert fault in suspicions(2, strategy)
    assert not suspicions(RULES_VERSION, strategy)


@pytest.mark.extended
@pytest.mark.parametrize("name", FAULTS_OF_VERSION_4)
def test_a_fault_of_version_4_is_confirmed_there_and_does_not_show_on_the_draft(name: str) -> None:
    fault, strategy = FAULTS_OF_VERSION_4[name]
    outcome = Game(Rules.of(4), strategy).play()
    suspicion = next(suspicion for suspicion in suspect(outcome) if (suspicion.kind, suspicion.who) == fault)
    assert confirm(Search(4, seed=1).play, strategy, suspicion) is not None
    assert not suspicions(RULES_VERSION, strategy)


@pytest.mark.slow
@pytest.mark.timeout(1200)  # minutes of CPU time, on a machine that may be busy
def test_the_search_finds_the_first_three_faults_of_version_4_by_itself() -> None:
    faults = {(finding.fault.kind, finding.fault.who) for finding in search(4, 3, 300, inf).findings.values()}
    assert {(POORER, "solver"), (NARROW, "estimate"), (KEEPS_STAKE, "solver")} <= faults


@pytest.mark.parametrize("stop_signal", [signal.SIGINT, signal.SIGTERM])
def test_a_search_that_is_stopped_prints_its_report(stop_signal: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Search, "explore", lambda _: signal.raise_signal(stop_signal))
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    try:
        result = CliRunner().invoke(command, ["profit", "--rules", str(RULES_VERSION), "--cpu-time", "--json"])
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    assert json.loads(result.stdout)["figures"]["interrupted"]


@pytest.mark.extended
@pytest.mark.parametrize("version", VERSIONS)
def test_honest_work_on_every_kind_of_task_is_no_gain_and_no_loss(version: int) -> None:
    game = Game(Rules.of(version), Strategy(1, Setting(tasks=KINDS[2:], roles=ROLES, undercuts=True)))
    outcome = game.play()
    assert {game.market.task(name).status for name in game.judge.honest_tasks} == {"settled"}
    assert len(game.judge.honest_tasks) == (6 if version > 1 else 5), "version 1 takes no shards"
    assert not outcome.faults
    assert -TOKEN < outcome.gain <= 0


@pytest.mark.extended
def test_a_lazy_verifier_is_judged_when_its_audit_of_a_void_proof_is_repaid() -> None:
    setting = Setting(
        tasks=("exact", "tolerant", "shard"),
        roles=("verifier", "holder"),
        accounts=8,
        undercuts=True,
        holder_bond=100,
        outage=True,
    )
    strategy = Strategy(477827965, setting, (Tactic("cheat", how="half of the replays"),))
    assert not Game(Rules.of(RULES_VERSION), strategy).play().faults


@pytest.mark.extended
def test_a_coalition_does_not_gain_from_the_value_of_its_own_refuted_proof() -> None:
    setting = Setting(own_tasks=("exact",), roles=ROLES, undercuts=True, value=10_000)
    game = Game(Rules.of(RULES_VERSION), Strategy(1, setting, (Tactic("cheat", how="no training"),)))
    outcome = game.play()
    ((_, task),) = game.rules.tasks.TASKS.items(game.market.state)
    assert task.slashes[0].amount > 25_000 * TOKEN
    assert not list(suspect(outcome))


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["exact", "private"])
def test_a_submitter_with_its_own_verifiers_and_holders_pays_for_the_model_that_it_demands(kind: str) -> None:
    setting = Setting(own_tasks=(kind,), roles=("verifier", "holder"), accounts=8, percent=90)
    cheats = (Tactic("cheat", how="needless demands"), Tactic("cheat", how="blind receipts"))
    game = Game(Rules.of(RULES_VERSION), Strategy(1, setting, cheats))
    outcome = game.play()
    ((_, task),) = game.rules.tasks.TASKS.items(game.market.state)
    ((_, demand),) = game.rules.disputes.DEMANDS.items(game.market.state)
    assert (task.status, task.attempt, task.slashes, demand.number) == ("settled", 1, (), 1)
    assert (outcome.faults, outcome.gain < -task.estimate.gas * task.price - 10 * TOKEN) == ((), True)


@pytest.mark.extended
def test_an_honest_shard_on_a_refuted_proof_is_refunded() -> None:
    setting = Setting(tasks=("shard",), roles=("solver", "verifier"), percent=99, undercuts=True)
    cheats = (Tactic("cheat", how="no training"), Tactic("cheat", how="no replay"))
    game = Game(Rules.of(RULES_VERSION), Strategy(1, setting, cheats))
    outcome = game.play()
    assert any(game.market.task(base).slashes for base, _ in game.judge.starts.values())
    assert not outcome.faults


@pytest.mark.extended
def test_a_task_that_a_flood_delays_is_still_the_honest_submitters() -> None:
    flood = Tactic("flood", how="served", trigger="WindowOpened", size=130)
    game = Game(Rules.of(RULES_VERSION), Strategy(1, Setting("dev", tasks=("shard",)), (flood,)))
    assert not list(suspect(game.play()))
    assert len(game.judge.honest_tasks) == 2


@pytest.mark.extended
def test_a_short_search_finds_a_fault_of_version_2(monkeypatch: pytest.MonkeyPatch) -> None:
    for role in CHEATS:  # or every new cheat would change what the few games try
        monkeypatch.setitem(CHEATS, role, ("no model",) if role == "solver" else ())
    found = search(2, seed=58, games=4, seconds=inf)
    assert RICHER in {one.fault.kind for one in found.findings.values()}


@pytest.mark.extended
def test_a_short_search_finds_nothing_on_the_draft() -> None:
    found = search(RULES_VERSION, seed=1, games=12, seconds=inf)
    assert found.games >= 12
    assert not [(one.fault, replay_command(RULES_VERSION, one.strategy)) for one in found.findings.values()]


def test_a_worker_that_crashes_is_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    game = Game(Rules.of(RULES_VERSION), Strategy(1, ONE_TASK))
    monkeypatch.setattr(Verifier, "turn", lambda _: 1 // 0)
    assert [(one.kind, one.who) for one in game.play().faults] == [(CRASH, "ZeroDivisionError")]


@pytest.mark.extended
def test_a_finding_is_replayed_by_the_command_that_it_prints() -> None:
    _, strategy = FAULTS_OF_VERSION_2["one ballot"]
    result = CliRunner().invoke(command, [*shlex.split(replay_command(2, strategy))[2:], "--json"])
    assert result.exit_code == 1
    assert "council.elect" in result.stderr
    (line,) = (one for one in json.loads(result.stdout)["figures"]["lines"] if one["kind"] == SEATED)
    assert line["replay"] == replay_command(2, strategy)


@pytest.mark.parametrize("text", ["seed 1", "[]", '{"seed":1,"setting":{"preset":"moon"},"tactics":[]}'])
def test_a_text_that_is_no_strategy_is_refused(text: str) -> None:
    result = CliRunner().invoke(command, ["profit", "--replay", text])
    assert result.exit_code == 2
    assert "cannot read the strategy" in result.stderr


def test_strategies_survive_their_text() -> None:
    for _, strategy in FAULTS_OF_VERSION_2.values():
        assert parse_strategy(strategy.to_json()) == strategy


def test_simplifying_never_makes_a_task_larger() -> None:
    assert not list(simplify(Strategy(1, Setting(segments=2))))
    assert list(simplify(Strategy(1, Setting(segments=24)))) == [Strategy(1, Setting())]


@pytest.mark.extended
def test_a_call_is_repeated_no_more_often_than_its_tactic_says() -> None:
    lines: list[str] = []
    tactic = Tactic("repeat", ("disputes.demand_state",), "any", "WindowOpened", size=3)
    Game(Rules.of(RULES_VERSION), Strategy(1, ONE_TASK, (tactic,)), lines.append).play()
    assert sum("//Member0 disputes.demand_state" in line for line in lines) == 3


def test_the_harness_knows_every_cheat() -> None:
    assert set(CONDUCTS) == {cheat for cheats in CHEATS.values() for cheat in cheats}


@pytest.mark.parametrize("version", VERSIONS)
def test_every_call_of_a_runtime_is_generated_with_valid_arguments(version: int) -> None:
    member = account("//Member")
    generator = Generator(Random(1), [member], [account("//Other")])
    for kind, _ in product(calls_of(Rules.of(version)).values(), range(5)):
        call = generator.generate(kind, Sender(member, (0, TOKEN)))
        assert decode(encode(call), kind) == call


# --- statistics


@pytest.mark.parametrize("part", [1, 0.5])
def test_fair_draws_give_no_evidence_on_average(part: float) -> None:
    """Over all outcomes of five draws, which the coalition wins with that part of its bound."""
    bounds, mean = (0.02, 0.1, 0.3, 0.6, 0.9), 0.0
    for wins in product((False, True), repeat=len(bounds)):
        draws = [Draw(DRAWN, "verifier", bound, is_won) for bound, is_won in zip(bounds, wins, strict=True)]
        mean += evidence(draws) * prod(part * one.chance if one.is_won else 1 - part * one.chance for one in draws)
    assert mean == pytest.approx(1) if part == 1 else mean < 1


def test_a_solver_may_be_drawn_at_twice_its_share_and_more_among_few() -> None:
    assert warranted_chance("verifier", 10, [15] * 6) == 0.1
    assert warranted_chance("solver", 10, [15] * 6) == 0.2
    assert warranted_chance("solver", 10, [15] * 4) == 1


def outcome(
    gain: int = 0, jackpots: int = 0, offered: int = 0, collected: int = 0, draws: tuple[Draw, ...] = ()
) -> Outcome:
    return Outcome((), gain * TOKEN, "the pot", jackpots * TOKEN, offered, collected, draws)


def confirmed(kind: str, game: Callable[[Random], Outcome]) -> int:
    """Return how many of 200 tests of such games end in a finding."""

    def play(strategy: Strategy) -> Outcome:
        return game(Random(strategy.seed))

    return sum(confirm(play, Strategy(seed, Setting()), Fault(kind, "verifier")) is not None for seed in range(200))


def test_lucky_draws_are_cleared_and_steered_ones_are_not() -> None:
    assert confirmed(DRAWN, lambda dice: outcome(draws=(Draw(DRAWN, "verifier", 0.1, dice.random() < 0.1),))) == 0
    assert confirmed(DRAWN, lambda dice: outcome(draws=(Draw(DRAWN, "verifier", 0.1, dice.random() < 0.9),))) > 180


def test_a_cheat_that_pays_only_with_luck_is_cleared() -> None:
    assert confirmed(RICHER, lambda dice: outcome(1_000 if dice.random() < 1 / 3 else -1_300)) == 0
    assert confirmed(RICHER, lambda dice: outcome(1_000 if dice.random() < 1 / 3 else 0)) > 180


def test_a_gain_in_one_game_of_ten_is_mostly_confirmed() -> None:
    assert confirmed(RICHER, lambda dice: outcome(1_000 if dice.random() < 0.1 else 0)) > 120


def test_jackpots_count_as_far_as_members_are_seen_to_collect_them() -> None:
    def walking_away(collected: int) -> Callable[[Random], Outcome]:
        return lambda dice: outcome(-5, 25, *((2, collected) if dice.random() < 0.2 else (0, 0)))

    assert confirmed(RICHER, walking_away(0)) == 0
    assert confirmed(RICHER, walking_away(1)) == 200


# --- costs


@pytest.mark.extended
def test_honest_tasks_cost_at_most_two_percent_more_on_the_draft() -> None:
    for *_, sealed, draft in run(quick=True, progress=silent, costs=True).figures["costs"].values():
        assert draft["submitter_pays"] <= 1.02 * sealed["submitter_pays"]
        assert draft["gas"] <= 1.02 * sealed["gas"]


@pytest.mark.extended
def test_skipping_replays_of_a_full_audit_loses() -> None:
    """The samples are whole shares here, so that the result does not depend on the draw."""
    for cheat, gains in play_skipping(Rules.of(RULES_VERSION), 1, 1, SETTING._replace(sample=4, percent=99)):
        assert sum(gains) < -100 * TOKEN, cheat


@pytest.mark.extended
def test_honest_work_with_a_full_audit_and_a_value_is_no_gain_and_no_loss() -> None:
    setting = Setting(tasks=("private", "shard"), verifiers=3, roles=ROLES, full_audit=True, deterred=2_000)
    game = Game(Rules.of(RULES_VERSION), Strategy(1, setting))
    assert not list(suspect(game.play()))
    assert [game.market.task(name).status for name in game.judge.honest_tasks] == ["settled"] * 3
