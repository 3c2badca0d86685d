"""States that a solver withholds: demanded, placed or lost, and who pays for what."""

from __future__ import annotations

import itertools

import pytest

from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, blobs, disputes, proofs, tasks, workers
from solvent.runtime.pallets.blobs.placements import process_releases
from solvent.runtime.pallets.disputes.demands import BEACON_BLOCKS
from solvent.runtime.pallets.disputes.storage import StateDelivered, StateWithheld
from solvent.runtime.pallets.tasks.reserves import RESERVES, reserves_of
from solvent.runtime.parameter_migration import migrate_parameters
from solvent.runtime.parameters import MAINNET
from solvent.runtime.weights import CALLS
from tests.runtime.market.market import WHISTLEBLOWERS, secret_of
from tests.runtime.pallets.blobs.withholding_markets import OUTSIDER, WEEK, WithholdingMarket, tensor
from tests.support.chain import account


@pytest.fixture
def market() -> WithholdingMarket:
    return WithholdingMarket()


def test_a_solver_that_withholds_a_drawn_state_loses_its_lock_and_the_task_finds_another_one(
    market: WithholdingMarket,
) -> None:
    verifier = market.to_drawn()
    solver, others = market.solver, [suri for suri in market.auditors("opened") if suri != verifier]
    lock = workers.locked(market.state, account(solver), market.task)
    before = {suri: market.owned(suri) for suri in (solver, verifier, *others)}
    market.submit(verifier, market.demand(verifier))
    fees = before[solver] - market.owned_after_tab(solver)
    assert 0 < fees < 10**9 // 50
    assert market.record.status == "disputed"
    withheld = market.until_event(StateWithheld)
    assert (withheld.solver, withheld.demander) == (account(solver), account(verifier))
    assert market.until_void().share == 0
    assert market.owned(solver) == before[solver] - lock - fees
    assert market.owned(verifier) == before[verifier]
    assert all(market.owned(suri) > before[suri] - 10**9 // 10 for suri in others), "no more than fees"
    assert market.record.status == "pooled"
    assert account(solver) in market.record.excluded
    assert all(workers.locked(market.state, account(suri), market.task) == 0 for suri in before)


def test_a_demanded_state_that_is_placed_lets_the_verifier_replay_and_the_solver_pays_the_holders(
    market: WithholdingMarket,
) -> None:
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    deadline = market.audit(verifier).deadline
    market.submit(verifier, market.demand(verifier))
    assert market.audit(verifier).deadline > deadline, "the time until the state is there is not the verifier's"
    market.submit(market.solver, market.answer_demand(segment))
    name = market.record_of(segment).placement
    pot = balances.held(market.state, account(market.solver), blobs.pot_reason(name))
    assert pot > 0
    market.sign_state(segment)
    market.until_event(StateDelivered)
    assert market.record.status == "auditing"
    for one in market.auditors("opened"):
        market.give_verdict(one)
    solver = market.solver
    market.until("settled")
    assert not balances.held(market.state, account(solver), blobs.pot_reason(name))
    assert blobs.PLACEMENTS.get(market.state, name) is None


def test_a_proof_of_which_many_states_were_placed_releases_them_in_portions(market: WithholdingMarket) -> None:
    """Anybody may have every state placed: what is left to do when the proof ends must not fill one block."""
    verifier = market.to_drawn()
    market.submit(verifier, market.demand(verifier))
    segment, others = market.drawn(verifier), [bytes([number]) * 32 for number in range(12)]
    market.submit(market.solver, market.answer_demand(segment))
    name, state = market.record_of(segment).placement, market.state
    for other in others:
        state.put(blobs.PLACEMENTS.key(other), encode(blobs.Placement(name, "failed", 2, 0, 0, (), 0, 0, 0)))
    ctx = Context(state, market.number + 1, market.number, bytes(32), bytes(32))
    blobs.release_all(ctx, (name, *others))
    left = [other for other in others if blobs.PLACEMENTS.contains(state, other)]
    assert 0 < len(left) < len(others)
    assert ctx.weight == (1 + len(others) - len(left)) * CALLS["blobs.deadline"]
    process_releases(ctx)
    assert not any(blobs.PLACEMENTS.contains(state, other) for other in others)


def test_a_solver_that_gives_a_state_to_its_demander_alone_does_not_keep_it_from_disputing(
    market: WithholdingMarket,
) -> None:
    """Else it would only have to place the state late: the verifier would be punished for a dispute that it could not
    begin, and the false segment would pass."""
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    market.submit(verifier, market.demand(verifier))
    market.give_verdict(verifier, segment)
    market.submit(verifier, disputes.Open(market.task, segment))
    assert (market.board.disputes, market.audit(verifier).status) == (2, "disputing")
    market.reject(verifier, disputes.Open(market.task, segment), "AlreadyDisputed")
    market.submit(market.solver, market.answer_demand(segment))
    market.sign_state(segment)
    market.until_event(StateDelivered)
    assert (market.board.disputes, market.audit(verifier).status) == (1, "disputing")


def test_a_verifier_that_waits_for_a_state_which_somebody_else_demanded_has_as_much_time(
    market: WithholdingMarket,
) -> None:
    """Else a friend of the solver could demand every state first, and have the verifiers miss their deadlines."""
    verifier = market.to_drawn()
    segment, deadline = market.drawn(verifier), market.audit(verifier).deadline
    market.submit(OUTSIDER, disputes.DemandState(market.task, segment, b""))
    market.reject("//Verifier4", disputes.DemandState(market.task, segment, b"a secret"), "AlreadyDemanded")
    market.submit(verifier, market.demand(verifier))
    assert market.audit(verifier).deadline > deadline
    market.reject(verifier, market.demand(verifier), "AlreadyDemanded")
    assert (market.board.disputes, market.record_of(segment).demander) == (1, account(OUTSIDER))
    market.submit(market.solver, market.answer_demand(segment))
    market.sign_state(segment)
    market.until_event(StateDelivered)
    assert market.board.disputes == 0


@pytest.mark.extended
def test_a_verifier_outlasts_a_committee_whose_beacon_is_late(market: WithholdingMarket) -> None:
    """Crowded blocks hold the clock back, and beacons go by block numbers: else a cheat could shed its verifier."""
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    market.submit(verifier, market.demand(verifier))
    market.submit(market.solver, market.answer_demand(segment))
    name, state, late = market.record_of(segment).placement, market.state, market.audit(verifier).deadline + 10
    blobs.PLACEMENTS.put(state, name, replace(blobs.PLACEMENTS.get(state, name), since=late))
    market._commit(state.changes())
    market.sign_state(segment)
    market.until_event(StateDelivered)
    assert market.number > late
    assert market.audit(verifier).status == "opened"
    assert market.audit(verifier).deadline >= market.number + market.record.estimate.verdict_blocks


def test_a_solver_pays_holders_for_no_more_states_than_its_price_covers(market: WithholdingMarket) -> None:
    """Else a submitter's verifiers could demand their states and leave, one after the other."""
    verifier = market.to_drawn()
    state, reserves = market.state, reserves_of(market.state, market.record)
    RESERVES.put(state, market.task, replace(reserves, demands=10**7))
    market._commit(state.changes())
    pots = []
    for segment in [one for one in market.segments(verifier) if one][:2]:
        market.submit(verifier, disputes.DemandState(market.task, segment, secret_of(verifier)))
        market.submit(market.solver, market.answer_demand(segment))
        name = market.record_of(segment).placement
        pots.append(balances.held(market.state, account(market.solver), blobs.pot_reason(name)))
    assert pots == [10**7, 0]
    assert blobs.asked_validators(market.state, name)


def test_nothing_but_the_registered_state_can_be_placed(market: WithholdingMarket) -> None:
    verifier = market.to_drawn()
    segment = market.drawn(verifier)
    market.reject(market.solver, market.answer_demand(segment), "NotDemanded")
    market.submit(verifier, market.demand(verifier))
    market.reject(market.solver, market.answer_demand(segment, tensor_root(b"another")), "WrongState")
    market.reject(market.solver, disputes.PlaceState(market.task, segment, ()), "WrongState")
    market.reject(verifier, market.answer_demand(segment), "NotTheSolver")
    market.submit(market.solver, market.answer_demand(segment))
    market.reject(market.solver, market.answer_demand(segment), "NotDemanded")


def test_a_demander_that_did_not_draw_the_segment_pays_its_holders_if_the_solver_delivers(
    market: WithholdingMarket,
) -> None:
    market.to_drawn()
    before, solver = market.owned(OUTSIDER), market.solver
    fee = market.pay_for_demand(OUTSIDER, disputes.DemandState(market.task, 2, b""))
    name = market.record_of(2).placement
    pot = balances.held(market.state, account(OUTSIDER), blobs.pot_reason(name))
    bond = balances.held(market.state, account(OUTSIDER), disputes.demand_reason(name))
    assert bond == disputes.parameters(market.state).bond
    assert market.submit(solver, market.answer_demand(2)).fee == 0
    earned = market.owned(solver)
    placement = blobs.PLACEMENTS.get(market.state, name)
    assert placement is not None
    assert (placement.payer, placement.pot) == (account(OUTSIDER), pot)
    market.sign_state(2)
    market.until_event(StateDelivered)
    for verifier in market.auditors("opened"):
        market.give_verdict(verifier)
    assert market.owned(solver) == earned + placement.pay, "its upload is repaid, and gains nothing"
    market.until("settled")
    assert market.owned(OUTSIDER) == before - fee - 3 * placement.pay - bond // 20


def test_on_a_live_network_a_state_is_due_as_soon_as_a_move_in_a_dispute() -> None:
    """Silence costs as much. What a network has chosen itself stays."""
    live = migrate_parameters(MAINNET)
    assert live.blobs.answer_blocks == live.disputes.clock_blocks == 1_800
    assert live.disputes.reveal_blocks == live.disputes.clock_blocks
    assert 2 * live.blobs.challenge_blocks == live.market.verdict_blocks, "verifiers outlast silent holders"
    own = replace(MAINNET.blobs, answer_blocks=77, challenge_blocks=78)
    chosen = replace(MAINNET, blobs=own, disputes=replace(MAINNET.disputes, reveal_blocks=7))
    assert migrate_parameters(chosen) == chosen
    assert migrate_parameters(live) == live


def test_an_outsiders_deposit_is_refunded_if_the_solver_misses_its_deadline(market: WithholdingMarket) -> None:
    market.to_drawn()
    before = market.owned(OUTSIDER)
    fee = market.pay_for_demand(OUTSIDER, disputes.DemandState(market.task, 2, b""))
    market.until_event(StateWithheld)
    market.until_void()
    assert market.owned(OUTSIDER) == before - fee


def test_invalid_demands_are_refused(market: WithholdingMarket) -> None:
    verifier = market.to_drawn()
    ask = disputes.DemandState
    market.reject(OUTSIDER, ask(market.task, 0, b""), "UnknownSegment")
    market.reject(OUTSIDER, ask(market.task, 6, b""), "UnknownSegment")
    market.reject(market.solver, ask(market.task, 1, b""), "RoleConflict")
    market.reject(verifier, ask(market.task, 1, bytes(32)), "WrongSecret")
    undrawn = next(segment for segment in range(1, 5) if segment not in market.segments(verifier))
    market.reject(verifier, ask(market.task, undrawn, secret_of(verifier)), "RoleConflict")
    market.submit(verifier, market.demand(verifier))
    market.reject(OUTSIDER, ask(market.task, market.drawn(verifier), b""), "AlreadyDemanded")
    market.reject(OUTSIDER, ask(bytes(32), 1, b""), "UnknownTask")


def test_demands_that_end_one_after_the_other_are_all_resolved_before_the_solver_pays(
    market: WithholdingMarket,
) -> None:
    verifier = market.to_drawn()
    segment, solver = market.drawn(verifier), market.solver
    other = next(one for one in range(1, 5) if one != segment)
    market.submit(verifier, market.demand(verifier))
    market.skip(3)
    market.submit(OUTSIDER, disputes.DemandState(market.task, other, b""))
    name = market.record_of(other).placement
    market.until_event(StateWithheld)
    last = next(one for one in range(1, 5) if one not in (segment, other))
    market.reject(OUTSIDER, disputes.DemandState(market.task, last, b""), "WindowClosed")
    voided = market.until_void()
    assert (voided.solver, voided.challengers) == (account(solver), (account(verifier), account(OUTSIDER)))
    assert not balances.held(market.state, account(OUTSIDER), blobs.pot_reason(name))
    assert not list(proofs.DISPUTES.items(market.state))


def take_other_jobs(market: WithholdingMarket, count: int) -> None:
    ctx = Context(market.state, market.number, market.number, bytes(32), bytes(32))
    for number in range(count):
        workers.lock(ctx, account(market.solver), workers.SOLVER, bytes([number]) * 32, 1)
    market._commit(ctx.state.changes())


def test_a_solver_has_a_week_and_the_time_for_this_tasks_earlier_deliveries_whatever_its_other_jobs() -> None:
    market = WithholdingMarket(bytes_per_block=2, maximum_bytes=2_000_000)
    market.to_placed()
    market.to_window()
    take_other_jobs(market, 5)
    outsiders = [suri for suri in WHISTLEBLOWERS if suri not in market.auditors("passed")]
    transfer = len(tensor(0)) // 2
    for ahead, outsider in enumerate(outsiders[:2]):
        market.submit(outsider, disputes.DemandState(market.task, ahead + 1, b""))
        deadline = market.record_of(ahead + 1).deadline
        first_demand = proofs.board.AWAITED.get(market.state, market.task).since
        assert deadline == first_demand + WEEK + ahead * (BEACON_BLOCKS + transfer)
        assert deadline < market.board.window < deadline + 1_000


def test_a_window_outlasts_a_demand_from_before_it_opened() -> None:
    """Else a cheat could have a friend demand a state early, and deliver it after the window."""
    market = WithholdingMarket(answer_blocks=1_000)
    market.to_drawn()
    market.submit(OUTSIDER, disputes.DemandState(market.task, 1, b""))
    for verifier in market.auditors("opened"):
        market.give_verdict(verifier)
    market.until_event(proofs.WindowOpened)
    assert market.board.window > market.record_of(1).deadline + market.record.estimate.challenge_blocks


def test_the_window_outlasts_an_appeal_after_a_slow_first_delivery(market: WithholdingMarket) -> None:
    market.to_placed()
    market.to_window()
    audited = proofs.list_audited_states(market.spec, market.board)
    segment = next(one for one in range(1, tasks.segment_count(market.spec)) if one not in audited)
    demand = disputes.DemandState(market.task, segment, b"")
    market.submit(OUTSIDER, demand)
    market.skip(WEEK - 3)
    market.submit(market.solver, market.answer_demand(segment))
    market.sign_state(segment)
    market.until_event(StateDelivered)
    blocks_left = market.board.window - market.number - 1
    market.submit(OUTSIDER, demand)
    assert market.board.window > market.record_of(segment).deadline + blocks_left


def test_a_verifier_that_waits_for_one_state_may_wait_for_a_later_one_too(market: WithholdingMarket) -> None:
    """Else friends of the solver could demand one that it drew at once, and another after many others."""
    verifier = market.to_drawn()
    first, second = [segment for segment in market.segments(verifier) if segment][:2]
    secret = secret_of(verifier)
    market.submit(OUTSIDER, disputes.DemandState(market.task, first, b""))
    market.submit(verifier, disputes.DemandState(market.task, first, secret))
    market.submit("//Verifier4", disputes.DemandState(market.task, second, b""))
    market.submit(verifier, disputes.DemandState(market.task, second, secret))
    assert market.audit(verifier).deadline > market.record_of(second).deadline
    market.reject(verifier, disputes.DemandState(market.task, second, secret), "AlreadyDemanded")


@pytest.mark.extended
def test_states_demanded_at_once_are_delivered_one_after_the_other_and_the_window_waits(
    market: WithholdingMarket,
) -> None:
    market.to_placed()
    market.to_window()
    segments = range(1, tasks.segment_count(market.spec))
    outsiders = [suri for suri in WHISTLEBLOWERS if suri not in market.auditors("passed")][: len(segments)]
    window, first, deadlines = market.board.window, market.number + 1, []
    for segment, suri in zip(segments, outsiders, strict=False):
        market.submit(suri, disputes.DemandState(market.task, segment, b""))
        deadlines.append(market.record_of(segment).deadline)
    waits = {later - earlier for earlier, later in itertools.pairwise(deadlines)}
    assert waits == {BEACON_BLOCKS}, "the one before takes that long"
    assert market.board.window - deadlines[-1] > window - first, "the last demander can still replay"
    for segment, _ in zip(segments, outsiders, strict=False):
        market.submit(market.solver, market.answer_demand(segment))
        market.sign_state(segment)
    while market.board.disputes:
        market.skip(1)
    assert market.board.window == window + market.number - first, "only the time that was spent waiting"
    assert not proofs.demands.BACKLOG.contains(market.state, account(market.solver))
    market.until("settled")
