"""Absent validators leave the set and return, and online ones stay. Most tests shorten eras and seats."""

from __future__ import annotations

import pytest

from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.executive import apply_extrinsic, validate_extrinsic
from solvent.runtime.pallets import balances, nonces, session, staking, system
from solvent.runtime.pallets.staking import presence
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.staking.lottery_network import LotteryNetwork, name
from tests.runtime.pallets.staking.network import key_of
from tests.support.chain import TestChain, account

SILENCE = 40
ERA = 8
REMOVAL = SILENCE + 2 * ERA
"""The most blocks until a silent member has left the set."""
SMALL = 3
SMALL_ACCOUNT = account(name(SMALL))
SMALL_KEY = f"{name(SMALL)}//session"
REPORT = staking.ReportPresence()


@pytest.fixture
def short_seats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(presence, "SHORTEST_SILENCE", SILENCE)
    monkeypatch.setattr(presence, "SILENCE_PER_MEMBER", 1)
    monkeypatch.setattr(presence, "NOTICE_BLOCKS", SILENCE // 2)


@pytest.fixture
def network(short_seats: None) -> LotteryNetwork:
    return build_network([11_000, 10_000, 10_000, 1_000])


def build_network(stakes: list[int], **consensus: int) -> LotteryNetwork:
    return LotteryNetwork(stakes, epoch_slots=ERA // 2, era_sessions=2, **consensus)


def leave(network: LotteryNetwork, index: int) -> None:
    network.switch_off(index)
    network.run_until(lambda: not network.is_member(index), REMOVAL)


def come_back(network: LotteryNetwork, index: int) -> None:
    network.switch_on(index)
    network.run_until(lambda: network.is_member(index), 3 * ERA)


# --- leaving and returning


def test_an_absent_validator_leaves_unslashed_and_returns_with_a_key_that_has_no_account(
    network: LotteryNetwork,
) -> None:
    network.run(20)
    leave(network, SMALL)
    assert network.number > network.presence(SMALL).seen_block + SILENCE
    assert network.absent() == [SMALL]
    assert SMALL_ACCOUNT in staking.CANDIDATES.get(network.state)
    assert staking.LEDGERS.get(network.state, SMALL_ACCOUNT) == staking.Ledger(1_000 * TOKEN, (), 0)
    come_back(network, SMALL)
    assert network.absent() == []
    assert network.presence(SMALL).expires == network.number + SILENCE
    assert not balances.ACCOUNTS.contains(network.state, account(SMALL_KEY))


def test_a_report_fits_into_a_block_that_tips_have_filled(network: LotteryNetwork) -> None:
    leave(network, SMALL)
    network.narrow_blocks(length_limit=4_000)
    report = network.sign(SMALL_KEY, REPORT)
    assert validate_extrinsic(network.state, network.head, report).operational
    remarks = [network.sign("//Eve", system.Remark(b""), tip=TOKEN, nonce=nonce) for nonce in range(40)]
    ctx = network.start_block()
    with pytest.raises(InvalidExtrinsic, match="the block is full"):
        [apply_extrinsic(ctx, remark) for remark in remarks]
    assert apply_extrinsic(ctx, report).fee == 0
    network.finish_block(ctx)
    assert network.absent() == []


def test_only_the_session_key_reports_and_only_once(network: LotteryNetwork) -> None:
    network.refuse(network.sign(SMALL_KEY, REPORT), "unaffordable")
    leave(network, SMALL)
    assert network.reject(name(SMALL), REPORT, "NoReportDue").fee > 0
    network.submit(SMALL_KEY, REPORT)
    network.refuse(network.sign(SMALL_KEY, REPORT), "unaffordable")
    network.submit("//Eve", balances.Transfer(account(SMALL_KEY), TOKEN))
    assert network.reject(SMALL_KEY, REPORT, "NoReportDue").fee > 0


def test_only_the_key_that_would_be_seated_brings_a_validator_back(network: LotteryNetwork) -> None:
    leave(network, SMALL)
    network.submit(name(SMALL), network.set_keys(name(SMALL), "//New"))
    network.refuse(network.sign("//New", REPORT), "unaffordable")
    network.next_session(session.KEY_DELAY - 1)
    network.refuse(network.sign(SMALL_KEY, REPORT), "unaffordable")
    network.running[account("//New")] = "//New"
    network.run_until(lambda: network.is_member(SMALL), 3 * ERA)
    assert account("//New") in system.AUTHORITIES.get(network.state)


def test_a_block_after_the_election_ends_the_absence(network: LotteryNetwork) -> None:
    network.switch_off(SMALL)
    network.run_until(network.absent, REMOVAL)
    ctx = network.start_block()
    ctx.author = SMALL_ACCOUNT
    presence.record_presence(ctx)
    assert not staking.is_absent(ctx.state, SMALL_ACCOUNT)


def test_a_seat_counts_from_the_seating(network: LotteryNetwork) -> None:
    network.run(SILENCE)
    network.stand("//Eve", 1_000 * TOKEN)
    network.run_until(lambda: account("//Eve") in network.members(), 4 * ERA)
    seated = network.number
    network.run_until(lambda: staking.is_absent(network.state, account("//Eve")), REMOVAL)
    assert network.number >= seated + SILENCE


def test_a_chain_with_one_author_keeps_no_presence() -> None:
    chain = TestChain()
    chain.reject("//Bob", REPORT, "NoReportDue")
    assert not list(staking.PRESENCE.keys(chain.state))
    assert staking.NEXT_TURN.get(chain.state) is None


# --- pruning


def test_chilling_prunes_the_records_of_an_absent_validator_and_of_a_member(network: LotteryNetwork) -> None:
    leave(network, SMALL)
    network.submit(name(SMALL), staking.Chill())
    network.submit(name(0), staking.Chill())
    network.refuse(network.sign(SMALL_KEY, REPORT), "unaffordable")
    network.next_era(2)
    assert network.absent() == []
    assert set(staking.PRESENCE.keys(network.state)) == {account(name(1)), account(name(2))}


def test_the_nonce_of_a_removed_key_is_pruned_and_its_report_cannot_be_replayed(
    network: LotteryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nonces, "REMEMBERED", 2)
    leave(network, SMALL)
    report = network.sign(SMALL_KEY, REPORT)
    network.author(report, (name(SMALL), staking.Chill()), (name(SMALL), session.PurgeKeys()))
    assert network.nonce(SMALL_KEY) == 1
    network.run(5)
    assert not system.NONCES.contains(network.state, account(SMALL_KEY))
    network.submit(name(SMALL), network.set_keys(name(SMALL), SMALL_KEY))
    network.refuse(report, "stale_nonce")


# --- online validators stay


def test_a_member_whose_blocks_are_all_orphaned_keeps_its_seat(network: LotteryNetwork) -> None:
    network.orphaned.add(account(SMALL_KEY))
    network.run(2 * REMOVAL)
    assert staking.earnings_of(network.state, SMALL_ACCOUNT).blocks == 0
    assert not network.ever_absent


def test_a_member_that_rotates_its_key_in_every_era_keeps_its_seat_without_blocks(network: LotteryNetwork) -> None:
    network.orphaned.add(account(SMALL_KEY))
    for number in range(10):
        suri = f"//Key{number}"
        network.running[account(suri)] = suri
        network.orphaned.add(account(suri))
        network.submit(name(SMALL), network.set_keys(name(SMALL), suri))
        network.run(ERA)
    assert not network.ever_absent
    assert account(SMALL_KEY) not in system.AUTHORITIES.get(network.state)


def test_a_fork_without_finality_removes_nobody_even_when_it_becomes_final(network: LotteryNetwork) -> None:
    network.run(10)
    network.switch_off(2, SMALL)
    network.run(2 * SILENCE)
    network.switch_on(2)
    network.run(ERA)
    assert system.FINALIZED.get(network.state) > network.presence(SMALL).expires
    network.switch_on(SMALL)
    network.run(SILENCE)
    assert not network.ever_absent


def test_blocks_without_room_for_a_report_do_not_count(network: LotteryNetwork) -> None:
    network.switch_off(SMALL)
    for _ in range(REMOVAL):
        ctx = network.start_block()
        ctx.consume(system.parameters(ctx.state).block.weight_limit)
        network.finish_block(ctx)
    assert not network.ever_absent


def test_a_weekend_without_blocks_removes_nobody_and_is_one_missed_turn(network: LotteryNetwork) -> None:
    network.run(10)
    network.skip_slots = 60 * 1_800
    network.run(REMOVAL)
    assert not network.ever_absent
    assert sum(one.due - one.authored for _, one in staking.PRESENCE.items(network.state)) == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_the_smallest_of_100_members_keeps_its_seat_by_its_blocks_alone() -> None:
    network = LotteryNetwork([1_000_000] * 99 + [1_000])
    network.switch_off(0)
    network.skip(3_000)
    assert not network.ever_absent
    network.skip(210)
    assert network.ever_absent == {account(name(0))}


# --- the budget


@pytest.mark.extended
@pytest.mark.usefixtures("short_seats")
def test_under_a_third_of_the_weight_is_removed_within_an_unbonding_period() -> None:
    network = build_network([4_000, 4_000, 2_000, 2_000])
    leave(network, 3)
    first = network.session.era
    network.switch_off(2)
    network.run_until(lambda: not network.is_member(2), 30 * ERA)
    assert network.session.era == first + staking.parameters(network.state).unbonding_eras


@pytest.mark.extended
@pytest.mark.usefixtures("short_seats")
def test_leaving_again_and_again_neither_uses_up_the_budget_nor_earns() -> None:
    network = build_network([7_000, 7_000, 5_000, 1_000], unbonding_eras=1_000)
    before = balances.account(network.state, account(name(2)))
    network.orphaned.add(key_of(name(2)))
    for _ in range(3):
        leave(network, 2)
        ctx = network.start_block()
        apply_extrinsic(ctx, network.sign("//Eve", balances.Transfer(balances.TREASURY, 10 * TOKEN)))
        staking.reserve_reward(ctx, TOKEN)
        network.finish_block(ctx)
        come_back(network, 2)
    leave(network, 2)
    leave(network, SMALL)
    assert balances.account(network.state, account(name(2))) == before
    assert staking.earnings_of(network.state, account(name(0))).task_fees > 0


@pytest.mark.usefixtures("short_seats")
def test_stake_that_is_bonded_while_absent_takes_nothing_from_the_budget() -> None:
    network = build_network([7_000, 7_000, 5_000, 1_000])
    leave(network, 2)
    network.submit(name(2), staking.BondMore(4_000 * TOKEN))
    leave(network, SMALL)
    assert network.absent() == [2, SMALL]


@pytest.mark.usefixtures("short_seats")
def test_a_member_that_exceeds_the_budget_does_not_shield_a_smaller_one() -> None:
    network = build_network([14_000, 4_000, 4_000, 1_000])
    leave(network, 1)
    network.switch_off(2)
    network.run(2 * ERA)
    leave(network, SMALL)
    assert network.absent() == [1, SMALL]


# --- the reserve


@pytest.mark.usefixtures("short_seats")
@pytest.mark.parametrize("stakes", [[10_000] * 4, [10_000, 10_000, 10_000, 1_000], [34_000, 33_000, 23_000, 10_000]])
def test_a_member_stays_in_the_set_if_its_return_would_restore_finality(stakes: list[int]) -> None:
    network = build_network(stakes)
    network.switch_off(3)
    network.run(REMOVAL)
    network.switch_off(1)
    network.run(ERA)
    stalled = system.FINALIZED.get(network.state)
    network.run(ERA)
    assert system.FINALIZED.get(network.state) == stalled
    network.switch_on(3)
    network.run(ERA)
    assert system.FINALIZED.get(network.state) > stalled
    assert not network.ever_absent


@pytest.mark.usefixtures("short_seats")
def test_one_of_five_equal_members_is_removed_but_not_a_second() -> None:
    network = build_network([10_000] * 5, unbonding_eras=2)
    leave(network, 4)
    network.switch_off(3)
    network.run(REMOVAL + 2 * ERA)
    assert network.absent() == [4]


# --- the share of due blocks


def test_each_gap_after_a_block_counts_against_the_member_that_left_it(network: LotteryNetwork) -> None:
    network.switch_off(SMALL)
    network.run(1)
    gaps = 0
    for _ in range(SILENCE):
        expected = network.slot
        network.run(1)
        gaps += session.SLOT.get(network.state) > expected
    assert network.presence(SMALL).due == gaps > 0
    assert network.presence(SMALL).authored == network.presence(SMALL).seen_block == 0
    assert all(network.presence(index).authored == network.presence(index).due > 0 for index in range(SMALL))


def test_no_block_is_due_while_authors_wait_for_finality(network: LotteryNetwork) -> None:
    network.lag = None
    network.run(presence.LAG_LIMIT + 1)
    network.skip_slots = 2
    network.run(1)
    assert all(one.authored == one.due for _, one in staking.PRESENCE.items(network.state))
