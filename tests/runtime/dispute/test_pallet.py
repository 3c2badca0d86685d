"""Disputes on chain: bonds, clocks, slashes, parallel challengers, and calls that must fail without a trace."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.dispute.moves import MAX_MOVE_BYTES, Party, PostChunk, Reveal, Select
from solvent.runtime.dispute.records import Reason
from solvent.runtime.pallets import balances, disputes, system
from tests.runtime.dispute.dispute_market import (
    ALICE,
    BOB,
    CHEAT,
    HONEST,
    DisputeMarket,
)
from tests.runtime.market.market import (
    SUBMITTER,
    TOKEN,
)
from tests.support import probe
from tests.support.chain import account


def decided(market: DisputeMarket) -> disputes.DisputeDecided:
    (event,) = market.events(disputes.DisputeDecided)
    return event


def test_a_cheating_solver_loses_its_stake_to_the_challenger_and_the_task_returns_to_the_pool() -> None:
    market = DisputeMarket()
    number = market.open()
    opened = market.events(disputes.DisputeOpened)[0]
    assert opened.bond == market.dispute().bond
    (reveal_fee,) = (moved.amount for moved in market.events(balances.HeldMoved) if moved.amount)
    assert balances.held(market.state, account(ALICE), disputes.bond_reason(number)) == opened.bond - reveal_fee
    moves = market.play()
    event = decided(market)
    assert (event.winner, event.reason) == ("challenger", Reason.WRONG_OPERAND)
    assert event.evidence.operator == "state w"
    dispute = market.dispute()
    assert (dispute.status, dispute.moves) == ("challenger_won", moves)
    assert balances.held(market.state, account(ALICE), disputes.bond_reason(number)) == 0
    voided = market.voided()
    assert voided.challengers == (account(ALICE),)
    assert voided.share == market.record.estimate.solver_lock // 2 > 0
    assert market.owned(ALICE) > market.rich[ALICE]
    assert market.owned(market.accused) < market.rich[market.accused]
    assert market.record.status in ("pooled", "assigned")
    assert account(market.accused) in market.record.excluded
    assert market.owned(SUBMITTER) == market.rich[SUBMITTER]


def test_a_false_challenge_pays_its_bond_to_the_solver_and_clears_nothing() -> None:
    market = DisputeMarket(HONEST)
    market.open_all((ALICE, 2), (BOB, 2))
    bond = market.dispute().bond
    market.play(challenger=market.challenger(CHEAT))
    assert decided(market).winner == "defender"
    fees = bond - decided(market).bond
    assert fees > 0
    assert decided(market).to_treasury == 10**9 // 2 - fees, "the moves' fees come out of the treasury's part"
    assert market.dispute().status == "defender_won"
    assert market.owned(market.accused) > market.rich[market.accused]
    assert market.dispute(1).status == "open"


@pytest.mark.extended(except_cases=["5"])
@pytest.mark.thorough(except_cases=["5"])
@pytest.mark.parametrize("moves", range(8))
def test_a_party_that_stops_after_any_move_loses_by_timeout(moves: int) -> None:
    market = DisputeMarket()
    market.open()
    assert market.play(moves=moves) == moves
    dispute = market.dispute()
    silent = dispute.waits_for
    market.skip(dispute.deadline - market.number)
    assert market.dispute().status == "open", "its last block is not over"
    market.skip(1)
    market.skip(1)
    verdict = disputes.VERDICTS.get(market.state, 0)
    assert verdict is not None
    assert (verdict.winner, verdict.reason) == (Party(silent).opponent, Reason.SILENCE)
    assert market.dispute().status == f"{verdict.winner}_won"


def test_a_move_gives_a_worker_a_day_and_a_third_party_the_time_that_it_has_waited() -> None:
    market = DisputeMarket()
    market.open()
    before = market.dispute()
    market.skip(20)
    market.play(moves=1)
    after = market.dispute()
    day = before.defender_blocks // 7
    assert before.defender_blocks + day - after.defender_blocks in (20, 21)
    assert after.challenger_blocks - before.challenger_blocks in (20, 21)


@pytest.mark.extended
def test_all_correct_challengers_play_to_the_end_and_share_the_reward() -> None:
    market = DisputeMarket(clock_blocks=200)
    others = ["//Verifier3", "//Verifier4"]
    market.open_all((ALICE, 2), *((who, 2) for who in others))
    for number in range(3):
        market.play(number)
        assert market.dispute(number).status == "challenger_won"
        assert market.record.slashes == (), "the others have not ended yet"
    voided = market.voided()
    assert voided.share == market.record.estimate.solver_lock // 2 // 4
    assert voided.challengers == tuple(account(who) for who in (ALICE, *others))


def test_the_whole_descent_can_be_read_from_the_chain() -> None:
    market = DisputeMarket()
    market.open()
    moves = market.play()
    log = [disputes.MOVES.get(market.state, (0, number)) for number in range(moves)]
    assert all(move is not None for move in log)
    kinds = [move.kind for move in log if move is not None]
    assert kinds[0] == "SegmentRoot"
    assert kinds[-2:] == ["SelectOperand", "OpenOperand"]
    assert {move.level for move in log if move is not None} == {"segment", "step", "tensor"}
    verdict = disputes.VERDICTS.get(market.state, 0)
    assert verdict is not None
    assert [(level.level, level.width) for level in verdict.trail] == [("segment", 3), ("step", 7), ("tensor", 1)]
    assert disputes.GAMES.get(market.state, 0) is None
    assert disputes.LINES.get(market.state, market.task) is None


def test_ineligible_accounts_cannot_open_a_dispute() -> None:
    market = DisputeMarket()
    market.reject(market.solver, disputes.Open(market.task, 2), "CommitFirst")
    market.reject(ALICE, disputes.Open(market.task, 2), "CommitFirst")
    market.reject(market.auditors()[0], disputes.Open(market.task, 2), "RoleConflict")
    market.reject(ALICE, disputes.Open(bytes(32), 2), "UnknownTask")
    for suri in (market.solver, market.auditors()[0]):
        market.reject(suri, market.commitment(suri), "RoleConflict")
    market.reject(ALICE, disputes.Commit(bytes(32), bytes(32)), "UnknownTask")
    for segment in (3, 2, 2):
        market.submit(ALICE, market.commitment(segment=segment))
    market.to_hearing()
    market.reject(ALICE, market.reveal_call(3, before=3), "UnknownSegment")
    market.submit(ALICE, market.reveal_call(before=2))
    market.reject(ALICE, market.reveal_call(), "AlreadyDisputed")


def test_a_challenger_without_the_bond_is_refused() -> None:
    market = DisputeMarket(bond=50 * TOKEN)
    market.submit(ALICE, balances.Transfer(account(SUBMITTER), market.owned(ALICE) - 49 * TOKEN))
    market.reject(ALICE, market.commitment(), "InsufficientBalance")


def test_illegal_moves_leave_no_trace() -> None:
    market = DisputeMarket()
    market.open()
    turn = market.next_play()
    assert turn is not None
    solver, good = turn
    market.reject(ALICE, good, "InvalidMove")
    market.reject(BOB, good, "NotAParty")
    market.reject(solver, replace(good, dispute=7), "UnknownDispute")
    market.reject(solver, replace(good, number=1), "StaleMove")
    market.reject(solver, replace(good, move=Reveal((bytes(32),))), "InvalidMove")
    market.reject(solver, replace(good, move=PostChunk(bytes(MAX_MOVE_BYTES))), "InvalidMove")
    wrong: Record = replace(good.move, root=bytes(32))  # type: ignore[type-var]
    market.reject(solver, replace(good, move=wrong), "InvalidMove")
    market.submit(solver, good)
    market.reject(solver, good, "StaleMove")
    turn = market.next_play()
    assert turn is not None
    assert len(encode(turn[1])) < MAX_MOVE_BYTES


def test_a_move_after_the_end_is_refused() -> None:
    market = DisputeMarket()
    market.open()
    market.play()
    market.reject(ALICE, disputes.Play(0, market.dispute().moves, Select(0)), "DisputeEnded")


def test_moves_are_operational_for_the_party_in_turn_only() -> None:
    market = DisputeMarket()
    market.open()
    dispute = market.dispute()
    assert disputes.is_turn_of(dispute, dispute.defender)
    assert not disputes.is_turn_of(dispute, dispute.challenger)
    definition = disputes.PALLET.calls["play"]
    play = disputes.Play(0, 0, Select(0))
    assert definition.is_operational(market.state, dispute.defender, play)
    assert not definition.is_operational(market.state, dispute.challenger, play)
    assert not definition.is_operational(market.state, dispute.defender, replace(play, dispute=9))


def test_a_window_that_ends_with_a_challenge_waits_for_its_verdict() -> None:
    market = DisputeMarket(clock_blocks=1_000)
    market.open()
    market.play(moves=2)
    market.skip(20)
    assert (market.record.status, market.board.phase) == ("disputed", "hearing")
    market.play()
    assert decided(market).winner == "challenger"
    market.voided()
    assert market.record.status == "pooled"


def test_no_clock_runs_until_the_replay_for_a_root_can_be_done() -> None:
    market = DisputeMarket(gas_per_block=1_000)
    market.open()
    now, opened = system.CLOCK.get(market.state), market.dispute()
    assert (opened.since, opened.deadline) == (now + 1, now + 1 + 60), "a million operations or less are one block"
    market.play(moves=1)
    assert (market.dispute().waits_for, market.dispute().defender_blocks) == ("defender", 60), (
        "it came within that block"
    )
    market.play(moves=1)
    clock, selecting = system.CLOCK.get(market.state), market.dispute()
    assert (selecting.waits_for, selecting.since) == ("challenger", clock + 1), "its replay begins with its turn"
    while disputes.require_open(market.state, 0)[1].phase != "step_root":
        market.play(moves=1)
    assert market.dispute().since == system.CLOCK.get(market.state) + 1


@pytest.mark.extended
@pytest.mark.thorough
def test_replays_that_several_disputes_require_of_one_party_are_queued() -> None:
    market = DisputeMarket(HONEST, gas_per_block=1)
    market.open_all((ALICE, 2), ("//Verifier3", 1), (BOB, 2))
    first, second, third = (market.dispute(number) for number in range(3))
    assert first.since < second.since < third.since
    assert third.since - second.since == first.since - first.opened + 1 > 1
    assert third.deadline - third.since == 60, "the whole clock, from when it has had time for all three"
    market.skip(third.deadline - system.CLOCK.get(market.state) - 2)
    assert [market.dispute(number).status for number in range(3)] == ["challenger_won", "challenger_won", "open"]


@pytest.mark.extended
def test_nobody_loses_by_timeout_while_somebody_else_fills_the_blocks() -> None:
    market = DisputeMarket(HONEST, clock_blocks=20)
    market.open_all((ALICE, 2), (BOB, 2))
    market.play(moves=2)
    assert market.dispute().waits_for == "challenger"
    market.narrow_blocks(weight_limit=9_000_000)
    with probe.registered(probe.PALLET):
        market.submit(ALICE, probe.Write((account(ALICE),), ""))
        for _ in range(3 * 20):
            market.submit(ALICE, probe.Move(5_000_000))  # an operational call that succeeds
        assert [market.dispute(number).status for number in (0, 1)] == ["open", "open"]
        market.play(1, moves=2)
        assert market.dispute(1).waits_for == "challenger", "the solver has answered in time"
        market.skip(3 * 20)
        assert [market.dispute(number).status for number in (0, 1)] == ["defender_won", "defender_won"]
