"""The economics benchmark: the default incentives hold, a seed is reproducible, and too small a stake is detected."""

from __future__ import annotations

import json

import pytest

import solvent.bench.market.economics.safety_margins
from solvent.bench.market.economics.best_response import Market, drawn_share
from solvent.bench.market.economics.incentives import Beliefs, TaskKind, cheating_gain, count_chances, sampling_chance
from solvent.bench.market.economics.modes import sustainable_jackpots
from solvent.bench.market.economics.safety_margins import judge, settle
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import LIVE_MARKET, PARTS
from solvent.runtime.pallets.proofs.draw import draw_segments

ALONE = Beliefs(stamped=0.2, rivals=[1.0], sybils=[1.0])


def test_no_fraction_of_cheating_pays_with_the_defaults() -> None:
    for segments in (3, 10, 100, 1000):
        job = TaskKind(LIVE_MARKET, segments)
        assert all(cheating_gain(job, bad, ALONE, 0.03 * job.fee) < 0 for bad in range(1, segments + 1))


def test_cheating_pays_if_the_stake_is_too_small() -> None:
    job = TaskKind(replace(LIVE_MARKET, solver_lock=0, outside_gain=0, catch_chance=PARTS), 1000, max_audits=1)
    assert max(cheating_gain(job, bad, ALONE, 0.5 * job.fee) for bad in (1, 1000)) > 0


def test_the_chance_of_auditing_bad_segments_is_that_of_the_chains_draw() -> None:
    job, bad = TaskKind(LIVE_MARKET, 20), {3, 9, 14}
    draws = [draw_segments(number.to_bytes(32, "big"), 21, job.audits) for number in range(2000)]
    assert sum(not bad.isdisjoint(drawn) for drawn in draws) / 2000 == pytest.approx(sampling_chance(job, 3), abs=0.04)


def test_no_fraction_of_cheating_pays_in_a_tolerant_task_either() -> None:
    for segments in (3, 10, 100, 1000):
        job = TaskKind(LIVE_MARKET, segments, tolerant=True)
        assert job.audit_fee > 3 * TaskKind(LIVE_MARKET, segments).audit_fee * (segments > 3)
        assert all(cheating_gain(job, bad, ALONE, 0.03 * job.fee) < 0 for bad in range(1, segments + 1))


@pytest.mark.parametrize("max_audits", [0, 10], ids=["sampled", "full"])
def test_a_caught_cheat_loses_more_by_falling_silent(max_audits: int) -> None:
    playing, silent = (TaskKind(LIVE_MARKET, 10, max_audits=max_audits, silent=silent) for silent in (False, True))
    for bad in range(1, 11):
        gain = 0.03 * playing.fee
        assert cheating_gain(silent, bad, ALONE, gain) < cheating_gain(playing, bad, ALONE, gain) < 0


def test_a_smaller_share_for_the_pot_would_not_cover_a_replay_with_two_whistleblowers() -> None:
    earned = {
        (one["jackpot_share"], one["identities"]): one["earned"] for one in sustainable_jackpots(TaskKind(LIVE_MARKET))
    }
    assert earned[2.5, 2] > 1 > earned[1.9, 2]


def test_probabilities_of_counts_add_up() -> None:
    assert count_chances([0.5, 0.5]) == [0.25, 0.5, 0.25]


@pytest.mark.extended
def test_a_simulated_market_converges_to_honesty_and_is_reproducible() -> None:
    first, again = (settle(TaskKind(LIVE_MARKET), 7, 1500) for _ in range(2))
    assert first.rounds == again.rounds
    assert (first.cheated, first.stamped < 0.2) == (0.0, True)
    assert judge(first)["cheating loses"][0]


@pytest.mark.extended
def test_an_honest_market_stays_honest_if_caught_workers_fall_silent() -> None:
    market = Market.open(TaskKind(LIVE_MARKET), 7)
    for number in range(1000):
        market.play(number)
    market.job = TaskKind(LIVE_MARKET, silent=True)
    results = [market.play(number) for number in range(1000, 1500)]
    assert not any(result.cheated or result.stamped for result in results)


def test_sybil_identities_win_no_more_draws() -> None:
    once, often = drawn_share(1, 600), drawn_share(10, 600)
    assert often == pytest.approx(once, abs=0.05)


@pytest.mark.thorough
@pytest.mark.extended
def test_the_report_survives_json(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(solvent.bench.market.economics.safety_margins, "FACTORS", (0.1, 1.0))
    report = solvent.bench.market.economics.safety_margins.run(quick=True, rounds=400)
    figures = json.loads(json.dumps(report.to_document()))["figures"]
    assert set(figures["promises"]) >= {"cheating loses", "the pot keeps its level"}
    assert all({len(row) for row in table.rows} == {len(table.columns)} for table in report.tables)
