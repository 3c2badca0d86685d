"""A party's other tasks add no time to its deadlines in a dispute. Its week is enough for them."""

from __future__ import annotations

import random

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.tasks import TRAINING
from solvent.runtime.codec import replace
from solvent.runtime.dispute.moves import Phase
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, workers
from solvent.runtime.pallets.disputes.clocks import replay_blocks
from solvent.runtime.pallets.disputes.storage import REPLAYS, TASK_REPLAYS
from solvent.runtime.pallets.tasks import storage
from tests.ml.dispute.odd_programs import dot
from tests.runtime.market.shams import (
    SEGMENTS,
    SOLVER,
    VERIFIER,
    ShamMarket,
    with_matmul,
)
from tests.runtime.market.tolerant import Tolerant
from tests.runtime.pallets.blobs.preset_markets import upgraded

HUGE = with_matmul(2**14)
"""A segment of it takes over 8,000 blocks to replay."""


def dispute_all_segments(market: ShamMarket, task: bytes) -> list[int]:
    segments = range(1, SEGMENTS + 1)
    market.fail(task, *segments)
    return [market.open(task, segment) for segment in segments]


def time_for_replays(market: ShamMarket, number: int) -> int:
    """Return the blocks until the clock of the party whose turn it is starts."""
    return max(market.dispute(number).since - market.clock, 0)


def dispute_a_small_task_beside_a_huge_one(market: ShamMarket) -> int:
    huge = market.prove(HUGE)
    for number in dispute_all_segments(market, huge):
        market.post_root(number)
    small = market.prove()
    market.fail(small, 1)
    return market.open(small, 1)


def test_a_huge_task_postpones_neither_side_of_another_tasks_dispute() -> None:
    with ShamMarket() as market:
        number = dispute_a_small_task_beside_a_huge_one(market)
        assert time_for_replays(market, number) <= 2
        market.post_root(number)
        assert time_for_replays(market, number) <= 2
        market.check()


@pytest.mark.parametrize("waits_for", ["defender", "challenger"])
def test_the_upgrade_shortens_a_deadline_that_another_task_has_postponed(waits_for: str) -> None:
    with ShamMarket(5) as market:
        number = dispute_a_small_task_beside_a_huge_one(market)
        if waits_for == "challenger":
            market.post_root(number)
        assert time_for_replays(market, number) > 30_000
        in_huge_task = [market.dispute(earlier).deadline for earlier in range(number)]
        upgraded(market)
        assert 0 < time_for_replays(market, number) <= 6
        assert [market.dispute(earlier).deadline for earlier in range(number)] == in_huge_task
        assert not list(REPLAYS.items(market.state))
        clock_blocks = disputes.parameters(market.state).clock_blocks
        market.run(lambda: market.dispute(number).status != disputes.OPEN, clock_blocks + 10)
        market.check()


def test_a_defender_that_holds_back_its_reveal_uses_up_none_of_the_challengers_time() -> None:
    with ShamMarket() as market:
        task = market.prove(HUGE)
        market.fail(task, 1)
        number = market.open(task, 1)
        one_replay = time_for_replays(market, number)
        market.post_root(number, delay=one_replay - 10)
        assert time_for_replays(market, number) == one_replay


def finish_with_shared_machine(queues: list[list[int]]) -> list[list[int]]:
    """Return when each replay ends, if a worker runs one thread for each task and all threads are equally fast."""
    totals = [sum(queue) for queue in queues]
    finished = []
    for queue in queues:
        done_in_task = [sum(queue[: index + 1]) for index in range(len(queue))]
        finished.append([sum(min(total, done) for total in totals) for done in done_in_task])
    return finished


@pytest.mark.parametrize("seed", range(5))
def test_a_solver_of_the_minimum_speed_meets_all_deadlines_of_simultaneous_disputes_in_many_tasks(seed: int) -> None:
    chance = random.Random(seed)
    sides = [chance.randrange(6_000, 14_000) for _ in range(chance.randint(4, 8))]
    with ShamMarket(week=168 * 1_800) as market:
        task_ids = [market.prove(with_matmul(side)) for side in sides]
        numbers = [dispute_all_segments(market, task) for task in task_ids]
        speed = disputes.parameters(market.state).gas_per_block
        replays = [market.task(task).estimate.gas // SEGMENTS // speed for task in task_ids]
        finished = finish_with_shared_machine([[replay] * SEGMENTS for replay in replays])
        for task_numbers, task_finished in zip(numbers, finished, strict=True):
            for number, blocks in zip(task_numbers, task_finished, strict=True):
                assert market.clock + blocks < market.dispute(number).deadline


def slow_tolerant_market() -> Tolerant:
    """A network on which a replay of the tiny segment takes several blocks."""
    return Tolerant(gas_per_block=8_000)


def audit_blocks(market: Tolerant) -> int:
    """The time for all replays of one segment."""
    blocks = market.record.estimate.challenge_blocks - workers.parameters(market.state).challenge_blocks
    assert blocks > 5
    return blocks


@pytest.mark.extended
def test_both_sides_of_a_dispute_about_a_comparison_have_the_time_to_replay_what_it_compares() -> None:
    market = slow_tolerant_market()
    market.to_drawn()
    verifier = market.auditors()[0]
    segment = market.accuse(verifier)
    market.submit(market.solver, market.contest(verifier, segment, len(market.claims(verifier, segment)) - 1))
    assert market.dispute().since - market.number >= audit_blocks(market)
    market.skip(market.dispute().since - market.number)
    market.answer()
    assert market.dispute().since - market.number >= audit_blocks(market)


def test_a_high_minimum_speed_does_not_shorten_the_time_for_a_trace() -> None:
    terms = 2**24
    with ShamMarket() as market:
        task = market.prove(replace(TRAINING, nodes=(*TRAINING.nodes, dot(terms))))
        market.fail(task, 1)
        game = disputes.GAMES.get(market.state, market.open(task, 1))
        long_sum = len(TRAINING.inputs) + len(TRAINING.nodes)
        at_trace = replace(game, phase=Phase.TRACE_ROOT, value=long_sum)
        ctx = Context(market.state, market.number, market.clock, b"", b"")
        seconds = 2 * replay_blocks(ctx, at_trace, speed=10**12)
        assert seconds >= 40e-6 * terms


@pytest.mark.extended
def test_each_further_accusation_gives_its_solver_the_time_for_its_replays() -> None:
    market = slow_tolerant_market()
    market.to_drawn()
    deadlines = []
    for verifier in market.auditors()[:2]:
        deadlines.append(market.found(verifier, market.accuse(verifier)).until)
    assert deadlines[1] - deadlines[0] >= audit_blocks(market)


def test_replay_queues_are_pruned_with_their_disputes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "RETENTION", 20)
    with ShamMarket() as market:
        task = market.prove(with_matmul(2**12))
        for number in dispute_all_segments(market, task):
            market.post_root(number)
        assert set(TASK_REPLAYS.keys(market.state)) == {(task, account(SOLVER)), (task, account(VERIFIER))}
        market.run(lambda: not list(disputes.GAMES.keys(market.state)))
        market.play(lambda: False, 100)
        assert not list(TASK_REPLAYS.keys(market.state))
