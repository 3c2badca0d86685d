"""Games with accidents: the shipped workers survive them, and the judge notices workers that would not."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.slow_jobs import SlowJobs
from solvent.bench.market.harness.tasks import TaskTerms, build_task, key_of
from solvent.bench.market.profit.exploit_search import replay_command
from solvent.bench.market.profit.findings import LEAK, POORER
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.sampling import draw_accidents
from solvent.bench.market.profit.strategies import (
    ACCIDENTS,
    COPIES,
    ROTATIONS,
    BadStrategy,
    Setting,
    Strategy,
    Tactic,
    parse_strategy,
)
from solvent.bench.market.profit.world import LEADER, SECRET_DATASET, SUBMITTER
from solvent.cli.bench import command
from solvent.ml.privacy.encryption import seal
from solvent.runtime.pallets import system

VERSION = system.RULES_VERSION
PRIVATE = Setting(tasks=("private",), accidents=True, honest_verifiers=2, segments=2)


def list_faults(strategy: Strategy) -> set[tuple[str, str]]:
    return {(fault.kind, fault.who) for fault in Game(Rules.of(VERSION), strategy).play().faults}


@pytest.mark.extended
@pytest.mark.parametrize("seed", [3, 33, 166])
def test_honest_workers_keep_their_stakes_and_secrets(seed: int) -> None:
    """In these games, the workers of release 0.6.0 did not."""
    strategy = draw_accidents(seed)
    assert not list_faults(strategy), replay_command(VERSION, strategy)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("seed", [*range(11, 41, 2), 22, 24, 137])
def test_honest_workers_keep_them_in_further_games(seed: int) -> None:
    strategy = draw_accidents(seed)
    assert not list_faults(strategy), replay_command(VERSION, strategy)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["data-samples"])
@pytest.mark.parametrize(("part", "secret"), [("data", "samples"), ("model", "weights")])
def test_workers_that_accept_copied_keys_are_noticed(part: str, secret: str, monkeypatch: pytest.MonkeyPatch) -> None:
    strategy = Strategy(1, PRIVATE, (Tactic("copy", how=f"{part} with copied boxes", trigger="Settled"),))
    assert not list_faults(strategy)
    monkeypatch.setattr("solvent.ml.workers.inputs.private_tasks._are_owners", lambda *_: True)
    assert list_faults(strategy) == {(LEAK, secret)}


@pytest.mark.extended
@pytest.mark.thorough
def test_a_solver_whose_deliveries_wait_behind_a_replay_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A cheating verifier is drawn and disputes a segment, whose replay takes longer than the week for a demand."""
    setting = PRIVATE._replace(tasks=("exact",), roles=("verifier",), percent=90, matmul_blocks=30, week_hours=1)
    demands = Tactic("repeat", ("disputes.demand_state",), "any", "DisputeOpened")
    strategy = Strategy(1, setting, (Tactic("cheat", how="false verdicts"), demands))
    assert not list_faults(strategy)
    start = SlowJobs.start
    monkeypatch.setattr(SlowJobs, "start", lambda jobs, name, *rest: start(jobs, name.removesuffix(b"deliver"), *rest))
    assert list_faults(strategy) == {(POORER, "solver")}


@pytest.mark.extended
def test_two_private_values_are_found_wherever_the_coalition_can_read_them() -> None:
    game = Game(Rules.of(VERSION), Strategy(1, PRIVATE))
    assert not game.play().faults
    (task,) = game.judge.honest_tasks
    weights = b"odd" + game.market.final_state(SUBMITTER, task)["w"][5, 3:5].tobytes()
    samples = build_task(TaskTerms(dataset=SECRET_DATASET), {}).inputs.fields["x"][9, :2].tobytes()
    connection = game.market.connection(LEADER)
    connection.put_blob(weights, b"")
    connection.put_blob(b"".join(seal(key_of(LEADER), samples)), b"")
    game.judge.observe([], game.market.chain.step([(LEADER, system.Remark(samples))]))
    assert {(fault.who, fault.detail) for fault in game.judge.conclude().faults} == {
        ("weights", "they are in a blob"),
        ("samples", "they are in a blob"),
        ("samples", "they are in a call"),
    }


@pytest.mark.extended
def test_the_command_plays_the_game_of_its_seed_and_counts_the_accidents() -> None:
    options = ["--runtime", str(VERSION), "--accidents", "--seed", "31", "--games", "1", "--json"]
    result = CliRunner().invoke(command, ["profit", *options])
    assert result.exit_code == 0
    counts = json.loads(result.stdout)["figures"]["checked"]
    assert counts["copy: model with copied boxes"] == 1
    assert any(name.startswith(ACCIDENTS) and count for name, count in counts.items())


def test_the_seeds_draw_every_accident_and_forgery_and_can_be_replayed() -> None:
    strategies = [draw_accidents(seed) for seed in range(1, 301)]
    assert {tactic.how for strategy in strategies for tactic in strategy.tactics} >= {*ACCIDENTS, *COPIES, *ROTATIONS}
    assert [parse_strategy(strategy.to_json()) for strategy in strategies] == strategies


@pytest.mark.parametrize(("setting", "how"), [(PRIVATE, "earthquake"), (Setting(), "restart")])
def test_an_accident_that_would_not_happen_is_refused(setting: Setting, how: str) -> None:
    with pytest.raises(BadStrategy):
        parse_strategy(Strategy(1, setting, (Tactic("accident", how=how),)).to_json())
