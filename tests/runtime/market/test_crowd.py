"""Whatever a crowd does: no block fails, every invariant holds, no unit is lost, nobody honest loses anything, no lie
that somebody looks at settles, and in the end everything is over."""

from __future__ import annotations

import functools
from collections.abc import Iterator

import pytest

from solvent.runtime.pallets import (
    balances,
    blobs,
    disputes,
    jackpot,
    profiles,
    proofs,
    reports,
    system,
    tasks,
    workers,
)
from solvent.runtime.pallets.workers.consent import ANY_STAKE
from solvent.runtime.parameters import PARTS
from tests.runtime.market import referee
from tests.runtime.market.actors import due_calls, random_call
from tests.runtime.market.availability_actors import receipts
from tests.runtime.market.crowd import HONEST, LAG, SOLVERS, VERIFIERS, Act, Crowd, heights
from tests.runtime.market.endings import is_at_stake
from tests.runtime.market.market import BOND
from tests.support.finality import finalized_by

QUEUES = (
    profiles.storage.APPOINTMENTS,
    blobs.storage.DUES,
    blobs.storage.RELEASES,
    disputes.storage.DEMAND_DUES,
    tasks.TURNS,
    proofs.APPOINTMENTS,
    proofs.REVELATIONS,
    reports.ACCUSATIONS,
    disputes.storage.REVELATIONS,
    disputes.storage.TIMEOUTS,
)

MANY = range(100, 110)
STRETCH = 16
"""Blocks that are all full, so that the clock of deadlines stands still, or all have room."""


def play(seed: int, blocks: int) -> Crowd:
    """So many blocks of a crowd's doings, and then silence of all but the validator until no stake is locked.

    Only proofs that lack a verifier are left then. So the workers return, until everything is over. A refuted
    verifier never returns to its proof, whose search never ends, so new verifiers join if that takes long.
    """
    crowd = Crowd(seed)
    room = system.parameters(crowd.state).block.normal_share
    for number in range(blocks):
        if number % STRETCH == 0:
            is_full = crowd.seeded_random("full", number).random() < 0.4
            crowd.narrow_blocks(normal_share=PARTS if is_full else room)
        odd = [random_call(crowd) for _ in range(crowd.dice.randrange(3))]
        crowd.author(*due_calls(crowd), *odd)
    crowd.narrow_blocks(normal_share=room)
    crowd.is_watched = False
    for _ in range(600):
        if not is_at_stake(crowd):
            break
        crowd.author(*(act for act in receipts(crowd) if act[0] == "//Alice"))
    assert not is_at_stake(crowd), "a stake or a task without a proof waits for ever"
    for number in range(600):
        if not any(True for _ in crowd.live()):
            break
        asks = [(name, workers.SetAsk("verifier", 400_000, 8)) for name in VERIFIERS] if number % 50 == 0 else []
        crowd.author(*asks, *(new_verifiers() if number == 300 else ()), *due_calls(crowd))
    assert not [task.status for _, task in crowd.live()], "not over"
    end = last_due(crowd) + LAG  # deadlines that demands had put off stay queued after their task's end
    while crowd.number <= end:
        crowd.author()
    assert not last_due(crowd), "a deadline of a task that is over is renewed"
    return crowd


def new_verifiers() -> Iterator[Act]:
    """The honest solvers begin to audit tasks of every kind."""
    for name in sorted(HONEST.intersection(SOLVERS)):
        yield name, workers.Register("verifier", BOND, 400_000, 8)
        yield name, workers.Declare("verifier", system.RULES_VERSION)
        yield name, workers.SetTerms("verifier", ANY_STAKE, True)
        yield name, workers.TakeTolerant("verifier", True)


def last_due(crowd: Crowd) -> int:
    """The last height at which anything is due but to be forgotten, which takes a week; 0 if nothing is."""
    soon = crowd.number + tasks.storage.RETENTION // 2
    return max((when for queue in QUEUES for when, _ in queue.pending(crowd.state) if when < soon), default=0)


def run(seed: int, blocks: int) -> Crowd:
    with referee.registered(), finalized_by(heights(seed).__getitem__):
        crowd = play(seed, blocks)
    assert all(task.status in tasks.OVER for _, task in tasks.TASKS.items(crowd.state))
    for left in (
        workers.LOCKS,
        disputes.GAMES,
        disputes.COMMITMENTS,
        jackpot.ROUNDS,
        proofs.DISPUTES,
        blobs.PLACEMENTS,
    ):
        assert list(left.items(crowd.state)) == []
    assert {reason[:5] for _, reason in balances.HOLDS.keys(crowd.state)} <= {b"bond:", blobs.HOLDER_REASON[:5]}
    return crowd


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["2"])
@pytest.mark.parametrize("seed", [1, 2])
def test_in_a_random_market_no_honest_player_loses_and_no_checked_lie_settles(seed: int) -> None:
    run(seed, 150)


@functools.cache
def events_of(seed: int) -> frozenset[str]:
    """The events that a longer crowd meets with. Each crowd is run once, whoever asks first."""
    return frozenset(run(seed, 200).seen)


@pytest.mark.slow
@pytest.mark.parametrize("seed", MANY)
def test_a_longer_random_market_keeps_the_same_invariants(seed: int) -> None:
    assert "Settled" in events_of(seed)


@pytest.mark.slow
@pytest.mark.timeout(1800)  # alone, it has to run all crowds itself
def test_many_random_markets_cover_the_markets_events() -> None:
    """Some events take a rare coincidence, so more crowds are run as long as one is missing."""
    pallets = (tasks, profiles, proofs, disputes, reports, jackpot)
    declared = {name for pallet in pallets for name in pallet.PALLET.events}
    missing = declared - {"Progressed", "Located", "MovePlayed", "WitnessForfeited"}  # no crowd aims at these
    missing -= {"VerifierWithheld"}  # only in a full audit, which no crowd asks for
    missing -= {"SearchEnded"}  # only in blocks of earlier runtimes
    for seed in range(MANY.start, MANY.start + 4 * len(MANY)):
        missing -= events_of(seed) if missing else set()
    assert not missing
