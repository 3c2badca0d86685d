"""Tasks of several step programs: how they are stored, submitted, priced and pruned."""

from __future__ import annotations

from fractions import Fraction
from math import comb
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from solvent.runtime.codec import encode, replace
from solvent.runtime.market_parameters import DEV_MARKET, PARTS
from solvent.runtime.pallets import balances, proofs, proxy, system, tasks, workers
from solvent.runtime.pallets.tasks import programs, storage, stored_programs
from solvent.runtime.pallets.tasks.footprints import LAUNCH_BYTES, NODE_BYTES
from solvent.runtime.pallets.tasks.pricing import coverage_of
from solvent.runtime.pallets.tasks.reserves import RESERVES
from solvent.runtime.pallets.tasks.stored_programs import deposit_reason
from solvent.runtime.parameters import DEV
from solvent.runtime.releases.quotes import pool_as_of, price_as_of
from solvent.runtime.releases.versions import draft_version
from solvent.runtime.vm.gas import gas_units, recomputation_time
from solvent.runtime.vm.plan import PackedPlan, StepPlan, compute_plan_root, join_programs
from solvent.runtime.vm.program import Named
from solvent.runtime.vm.schedule import require_schedule
from tests.runtime.market.market import SPEC, SUBMITTER, WHISTLEBLOWERS, checked, init_program, with_salt
from tests.runtime.market.plans import (
    CHEAP,
    ORDER,
    PLANNED,
    PROGRAMS,
    STEPS,
    PlanMarket,
    list_stores,
    planned,
    with_work,
)
from tests.runtime.pallets.private_market import PUBLIC, keys_for
from tests.runtime.pallets.tasks.continued import END, FINAL
from tests.support.chain import account

INIT = checked(init_program())
OTHER = WHISTLEBLOWERS[0]
PACKED = encode(PackedPlan(tuple(map(encode, PROGRAMS)), ORDER))
SKEWED_STEPS = join_programs([checked(CHEAP), checked(with_work(20_000))], bytes(20) + b"\1" * 10 + bytes(10))
SKEWED = replace(
    SPEC, program=SKEWED_STEPS.root, steps=40, checkpoint_interval=10, training_blocks=50, price_limit=400_000
)
"""Segment 3 of 4 has nearly all the work."""


@pytest.fixture(autouse=True)
def short_retention(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "RETENTION", 12)
    monkeypatch.setattr(stored_programs, "UNUSED_BLOCKS", 6)


def empty_market() -> PlanMarket:
    return PlanMarket(solvers=0, verifiers=0, spec=PLANNED)


def list_deposits(market: PlanMarket, who: str = SUBMITTER) -> list[int]:
    return [balances.held(market.state, account(who), deposit_reason(one.root)) for one in STEPS.programs[1:]]


def count_programs(market: PlanMarket) -> int:
    return len(list(tasks.PROGRAMS.keys(market.state)))


# --- storing


def test_a_deposit_is_held_once_and_returns_with_the_submission() -> None:
    market = empty_market()
    market.send(*list_stores())
    market.send(*list_stores())
    assert list_deposits(market) == [tasks.compute_deposit(DEV, len(call.program)) for call in list_stores()]
    market.send(planned())
    assert list_deposits(market) == [0, 0]
    market.skip(8)
    assert count_programs(market) == 4, "the task keeps them past their expiry"


def test_a_program_that_no_task_names_expires_unless_it_is_renewed() -> None:
    market = empty_market()
    renewed, _ = list_stores()
    market.send(*list_stores())
    market.skip(3)
    market.send(renewed)
    market.skip(3)
    assert [bool(deposit) for deposit in list_deposits(market)] == [True, False]
    assert "program 2 of the plan" in market.reject(SUBMITTER, planned(), "UnknownProgram").error.message
    market.skip(3)
    assert (list_deposits(market), count_programs(market)) == ([0, 0], 0)
    assert not list(tasks.FACTS.keys(market.state))


def test_one_account_cannot_take_away_what_another_has_stored() -> None:
    market = empty_market()
    market.send(*list_stores(), sender=OTHER)
    market.skip(3)
    market.send(*list_stores(recompute=True))
    market.send(*list_stores(), sender=WHISTLEBLOWERS[1])
    market.skip(2)
    assert list_deposits(market, OTHER) == [0, 0]
    market.send(planned(recompute=True))
    assert all(list_deposits(market, WHISTLEBLOWERS[1]))


def test_tasks_share_a_plan_until_the_last_is_pruned() -> None:
    market = empty_market()
    second = with_salt(1, PLANNED)
    market.send(*list_stores(), planned(), tasks.Cancel(market.task))
    market.skip(8)
    market.send(planned(second), sender=OTHER)
    market.skip(8)
    assert not tasks.TASKS.contains(market.state, market.task)
    assert count_programs(market) == 4
    market.send(tasks.Cancel(tasks.compute_task_id(second)), sender=OTHER)
    market.skip(14)
    left = (tasks.PROGRAMS, tasks.PLANS, tasks.FACTS, tasks.SEGMENT_OPERATIONS, storage.USES, tasks.SUMMARIES)
    assert not [stored.name for stored in left if list(stored.keys(market.state))]


def test_a_chain_without_plans_has_no_new_entries() -> None:
    market = PlanMarket(solvers=0, verifiers=0)
    market.send(market.submission())
    assert market.state.get(stored_programs.EXPIRIES.cursor.key) is None
    assert not list(tasks.SEGMENT_OPERATIONS.keys(market.state))


def test_an_invalid_or_unpaid_program_is_not_stored() -> None:
    market = empty_market()
    storing = list_stores()[0]
    market.reject(SUBMITTER, replace(storing, program=storing.program[:-1]), "InvalidProgram")
    market.reject(SUBMITTER, replace(storing, program=PACKED), "InvalidProgram")
    market.reject(SUBMITTER, replace(storing, distinct_nodes=storing.distinct_nodes - 1), "InvalidProgram")


def test_a_submitters_proxy_may_store_and_submit() -> None:
    assert proxy.is_permitted("submitter", "tasks", "store_program")
    assert proxy.is_permitted("submitter", "tasks", "submit_with_plan")
    assert not proxy.is_permitted("worker", "tasks", "store_program")


# --- submitting


def _with_plan(plan: StepPlan, **changes: Any) -> tasks.SubmitWithPlan:
    return replace(planned(replace(PLANNED, program=compute_plan_root(plan), **changes)), plan=plan)


def test_a_submission_that_does_not_fit_its_plan_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()  # the programs must outlast all these blocks
    market = empty_market()
    idle = checked(replace(CHEAP, state=(Named("w", 0),)))
    market.send(*list_stores(), tasks.StoreProgram(encode(idle.program), 3, False))
    first, second, third = (program.root for program in STEPS.programs)
    tolerant = replace(PLANNED, mode="tolerant", precision="bf16", tau_max=1000)
    for call, code, message in (
        (planned(tolerant), "InvalidSpec", "a tolerant task has one step program"),
        (planned(replace(PLANNED, program=first)), "InvalidSpec", "the spec names another"),
        (planned().submission, "InvalidSpec", "the spec names another"),
        (_with_plan(StepPlan((second, third), b"\0\1")), "InvalidSpec", "the plan starts with another"),
        (_with_plan(StepPlan((first, second), b"\0\2")), "InvalidSpec", "must use each"),
        (_with_plan(StepPlan((), b"")), "InvalidSpec", "2 to 8 programs"),
        (_with_plan(StepPlan((first, idle.root), b"\0\1")), "InvalidSpec", "program 1 of the plan differs"),
        (planned(recompute=True), "UnknownProgram", "stored without `recompute`"),
        (replace(planned(), omits_frozen=True), "InvalidSpec", "keeps no tensor"),
    ):
        assert message in market.reject(SUBMITTER, call, code).error.message


def test_only_workers_of_version_8_are_drawn() -> None:
    market = PlanMarket(spec=PLANNED)
    market.author(*[(f"//Solver{number}", workers.Declare("solver", 7)) for number in range(2)])
    market.send(*list_stores(), planned())
    assert tasks.required_version_of(market.state, market.task) == tasks.PLANS_SINCE == 8
    market.skip(4)
    assert market.record.status == "pooled"
    market.declare()
    market.until("assigned")


def test_a_private_task_can_have_a_plan() -> None:
    market = empty_market()
    private = tasks.SubmitFor(planned().submission, "", keys_for(SUBMITTER, OTHER), (), PUBLIC)
    market.send(*list_stores())
    market.reject(SUBMITTER, replace(planned(), submission=private, omits_frozen=True), "InvalidSpec")
    market.send(replace(planned(), submission=private))
    assert tasks.required_version_of(market.state, market.task) == tasks.PLANS_SINCE


def test_a_continued_task_is_priced_from_its_own_place_in_the_order() -> None:
    market = PlanMarket(spec=PLANNED)
    market.checkpoints = lambda mark=0: (bytes(32), b"1" * 32, b"2" * 32, END)  # type: ignore[method-assign]
    market.to_settled()
    spec = with_salt(1, PLANNED, init_program=b"", base=market.task, start=END, first_step=2, steps=3, audits=1)
    spec = replace(spec, checkpoint_interval=2)
    counted = tasks.SubmitCounted(tasks.Submit(encode(spec), encode(PROGRAMS[0]), b"", FINAL), 8)
    market.send(replace(planned(), submission=counted))
    operations = tasks.SEGMENT_OPERATIONS.get(market.state, tasks.compute_task_id(spec))
    assert operations == (2 * STEPS.programs[2].gas, STEPS.programs[1].gas)


@pytest.mark.parametrize("recompute", [False, True])
def test_a_client_computes_what_the_chain_stores_from_the_facts(recompute: bool) -> None:
    market = empty_market()
    options = tasks.Options(recompute=recompute)
    market.send(*list_stores(recompute=recompute), planned(recompute=recompute))
    submission = encode(PLANNED), PACKED, encode(init_program())
    _, price = price_as_of(draft_version(), submission, system.parameters(market.state), options)
    assert price == market.record.estimate
    assert pool_as_of(market.state, submission, options) is not None
    footprint = tasks.compute_footprint(PLANNED, (STEPS, INIT), recompute=recompute)
    assert tasks.FOOTPRINTS.get(market.state, market.task) == footprint
    stored = [storage.RECOMPUTATION.get(market.state, program.root) for program in STEPS.programs]
    assert stored == [recomputation_time(program) if recompute else None for program in STEPS.programs]


def test_a_quote_refuses_a_further_program_that_the_chain_would_not_store(monkeypatch: pytest.MonkeyPatch) -> None:
    last = STEPS.programs[-1].summary
    monkeypatch.setattr(programs, "measure_index", lambda summary: 2 * programs.MAX_INDEX_BYTES * (summary == last))
    assert STEPS.first.summary != last
    market = empty_market()
    market.reject(SUBMITTER, list_stores()[-1], "InvalidProgram")
    with pytest.raises(tasks.InvalidProgram, match="index has"):
        price_as_of(draft_version(), (encode(PLANNED), PACKED, encode(init_program())), DEV)


def test_runtime_7_refuses_a_plan_and_says_why() -> None:
    with pytest.raises(tasks.InvalidSpec, match="needs runtime version 8, and this network runs version 7"):
        price_as_of(7, (encode(PLANNED), PACKED, encode(init_program())), DEV)


@pytest.mark.parametrize("recompute", [False, True])
def test_memory_is_that_of_the_largest_program_and_the_others_bookkeeping(recompute: bool) -> None:
    smaller, largest = checked(with_work(15_000)), checked(with_work(20_000))
    steps = join_programs([smaller, largest], b"\0\1")
    both, alone = (tasks.compute_footprint(SKEWED, (one, INIT), recompute=recompute) for one in (steps, largest))
    launches = require_schedule(smaller).launches if recompute else 0
    assert both == replace(alone, memory=alone.memory + NODE_BYTES * len(smaller.nodes) + LAUNCH_BYTES * launches)


# --- prices


def test_the_solver_is_paid_the_sum_and_each_verifier_its_segments() -> None:
    market = PlanMarket(spec=SKEWED, verifiers=6)
    market.steps = SKEWED_STEPS
    market.to_window()
    by_segment = [INIT.gas, *(sum(SKEWED_STEPS.at(10 * k + step).gas for step in range(10)) for k in range(4))]
    price = market.record.estimate
    assert price.gas == gas_units(INIT.gas) + gas_units(sum(by_segment[1:]))
    assert price.audit_gas == gas_units(INIT.gas) + SKEWED.audits * gas_units(by_segment[3])
    for audit in market.board.audits:
        assert audit.gas == sum(gas_units(by_segment[segment]) for segment in audit.segments)
    reserves = RESERVES.get(market.state, market.task)
    bond = tasks.dispute_bond(system.parameters(market.state), SKEWED.price_limit * gas_units(by_segment[3]))
    assert reserves is not None
    assert reserves.verifier == bond
    market.until("settled")
    (paid,) = [payment.amount for payment in market.record.payments if payment.role == "solver"]
    assert paid == price.gas * market.record.price


def test_deadlines_leave_time_for_the_slowest_segment_and_for_the_sum() -> None:
    slow = replace(DEV_MARKET, gas_per_block=10, training_gas_per_block=10)
    spec = replace(SKEWED, training_blocks=100_000)
    cheap, expensive = (tasks.estimate(spec, program, INIT, slow) for program in SKEWED_STEPS.programs)
    mixed = tasks.estimate(spec, SKEWED_STEPS, INIT, slow)
    assert (mixed.verdict_blocks, mixed.challenge_blocks) == (expensive.verdict_blocks, expensive.challenge_blocks)
    assert mixed.training_blocks == pytest.approx((3 * cheap.training_blocks + expensive.training_blocks) / 4, abs=1)


def test_a_full_audit_offers_the_jackpot_of_its_most_expensive_sample() -> None:
    operations = tasks.list_segment_operations(SKEWED, SKEWED_STEPS)
    assert proofs.shares.most_expensive_sample(replace(SKEWED, audits=1), range(5), operations) == [3]


def _compute_detection(false: int, segments: int, audits: int, verifiers: int) -> Fraction:
    """Return the exact chance of being caught, by the hypergeometric law of each verifier's draw."""
    unnoticed = 1 - Fraction(DEV_MARKET.catch_chance, PARTS)
    draws = (comb(false, hit) * comb(segments - false, audits - hit) * unnoticed**hit for hit in range(audits + 1))
    return 1 - (sum(draws, Fraction()) / comb(segments, audits)) ** verifiers


@pytest.mark.extended
@given(
    order=st.lists(st.integers(0, 1), min_size=2, max_size=24).map(bytes).filter(lambda order: len(set(order)) == 2),
    interval=st.integers(1, 4),
    segments=st.integers(2, 24),
    audits=st.integers(1, 3),
    verifiers=st.integers(1, 2),
    full_audit=st.booleans(),
    deterred=st.sampled_from([0, 10**9]),
)
def test_skipping_the_most_expensive_segments_never_pays(
    order: bytes, interval: int, segments: int, audits: int, verifiers: int, full_audit: bool, deterred: int
) -> None:
    steps = join_programs(SKEWED_STEPS.programs, order)
    spec = replace(SKEWED, program=steps.root, steps=segments * interval, checkpoint_interval=interval)
    spec = replace(spec, audits=min(audits, segments), verifiers=verifiers, price_limit=10**7)
    options = tasks.Options(full_audit=full_audit, deterred=deterred)
    try:
        price = tasks.estimate(spec, steps, INIT, DEV_MARKET, options=options)
    except tasks.SpecError:
        assert deterred, "only a value can be too high for the price"
        return
    promised = tasks.assurance_of(spec, price, DEV_MARKET, options).deterred
    assert promised >= deterred
    costs = sorted((steps.count_operations(k * interval, interval) for k in range(segments)), reverse=True)
    for false in range(1, segments + 1):
        saved = Fraction(sum(costs[:false]) * spec.price_limit, 1000)
        risked = price.solver_fee + Fraction(price.solver_lock, 2)
        assert _compute_detection(false, *coverage_of(spec, options)) * risked >= saved + promised
