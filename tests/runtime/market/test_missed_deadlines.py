"""What a missed deadline costs at each stage, and that the manual's table agrees."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from solvent.runtime.codec import encode, replace
from solvent.runtime.market_parameters import DEV_MARKET, LIVE_MARKET, PARTS
from solvent.runtime.pallets import balances, tasks, treasury, workers
from solvent.runtime.pallets.tasks.duties import (
    ACCEPT_AUDIT,
    ACCEPT_TASK,
    DEFENCES,
    DUTIES,
    FOLLOW_UP,
    OPEN_WITNESS,
    REPLAY,
    TRAIN,
)
from solvent.runtime.pallets.tasks.pricing import FETCHED_BYTES, carried_bytes, data_blocks
from solvent.runtime.parameter_migration import migrate_parameters
from solvent.runtime.parameters import DEV, MAINNET, TESTNET
from tests.runtime.market.market import SPEC, TOKEN, Market, checked, init_program, training_program
from tests.runtime.market.tolerant import TOLERANT, Tolerant
from tests.runtime.market.upgrades import upgrade_from_version_1
from tests.support.chain import account

DOCUMENT = Path(__file__).resolve().parents[3] / "docs" / "design" / "incentives.md"
ALONE = replace(SPEC, verifiers=1, price_limit=20_000_000)


def name_parameters(group: str) -> SimpleNamespace:
    """Return a stand-in for a group of parameters, each of which is its own name."""
    return SimpleNamespace(**{field: f"`{group}.{field}`" for field in getattr(MAINNET, group).__struct_fields__})


def table() -> Iterator[str]:
    """The rows of docs/design/incentives.md, which name the parameter behind each deadline and fine."""
    names: Any = SimpleNamespace(**{group: name_parameters(group) for group in ("market", "blobs", "disputes")})
    fields = [(group, field) for group in vars(names) for field in vars(getattr(names, group))]
    times = {number: f"`{group}.{field}`" for number, (group, field) in enumerate(fields)} | {10**6: "a week"}
    numbered: Any = SimpleNamespace(block=MAINNET.block, **{group: SimpleNamespace() for group in vars(names)})
    for number, (group, field) in enumerate(fields):
        setattr(getattr(numbered, group), field, number)
    numbered.disputes.clock_blocks = 10**6
    yield "| who | must | within | or loses |"
    yield "|---|---|---|---|"
    for one in (*DUTIES, *DEFENCES):
        parameter = times[one.blocks(numbered)]
        time = ", plus time for ".join(filter(None, (parameter, one.besides)))
        lost = one.parts(names.market) if isinstance(one, tasks.Duty) else one.stake
        yield f"| {one.who} | {one.deed} | {time} | {'its fee' if lost == PARTS else lost} |"


def test_the_table_in_the_manual_matches_the_runtime() -> None:
    rows = "\n".join(table())
    assert rows in DOCUMENT.read_text(encoding="utf-8"), f"docs/design/incentives.md should say:\n{rows}"


def test_nobody_loses_more_than_its_fee_by_silence_alone() -> None:
    for market in (DEV_MARKET, LIVE_MARKET):
        assert all(0 < duty.parts(market) <= PARTS for duty in DUTIES)


def rich(pot: int) -> Market:
    """One verifier audits, and the pot would pay a full jackpot."""
    market = Market(verifiers=3, spec=ALONE)
    market.submit("//Alice", balances.Transfer(treasury.POT, pot * TOKEN))
    return market


def seal(market: Market) -> None:
    """The verifier gives its verdict, and opens no witness."""
    (verifier,) = market.to_opened().auditors()
    market.submit(verifier, market.verdict(verifier))


def fail_segment(market: Market) -> None:
    """The verifier calls a segment false, and does not dispute it."""
    (verifier,) = market.to_opened().auditors()
    market.give_verdict(verifier, market.segments(verifier)[-1])


@pytest.mark.parametrize("pot", [1, 10_000])
@pytest.mark.parametrize(
    ("duty", "drive"),
    [
        (ACCEPT_TASK, Market.to_assigned),
        (TRAIN, Market.to_training),
        (ACCEPT_AUDIT, Market.to_auditing),
        (REPLAY, Market.to_opened),
        (OPEN_WITNESS, seal),
        (FOLLOW_UP, fail_segment),
    ],
)
def test_an_offline_worker_loses_a_part_of_the_fee_however_full_the_pot_is(
    pot: int, duty: tasks.Duty, drive: Callable[[Market], object]
) -> None:
    market = rich(pot)
    drive(market)
    record, estimate = market.record, market.record.estimate
    is_solver = duty.who == "solver"
    who = market.solver if is_solver else market.auditors()[0]
    fee = estimate.gas * record.price if is_solver else estimate.verifier_fee
    while not market.worker(who).faults:
        market.skip(1)
    assert market.worker(who).slashed == fee * duty.parts(DEV_MARKET) // PARTS
    assert market.worker(who).locked == 0


def test_deadlines_leave_time_for_data_transfers() -> None:
    """A gigabyte of weights, and a checkpoint after every step: 101 GiB to publish, at half a MiB a second."""
    width = 2**28
    train, init = training_program(width, 1), init_program(width)
    data = replace(SPEC.data, fields=(replace(SPEC.data.fields[0], shape=(width,)),), batch_size=1, sample_count=3)
    roots = {"program": checked(train).root, "init_program": checked(init).root, "data": data, "price_limit": 1}
    spec = replace(SPEC, **roots, steps=100, checkpoint_interval=1, audits=10, verifiers=1, training_blocks=200_000)
    _, estimate = tasks.validate_submission(encode(spec), encode(train), encode(init), LIVE_MARKET)
    gib = 1024 * 1024 * 1024 // FETCHED_BYTES
    assert estimate.training_blocks >= 101 * gib
    assert estimate.verdict_blocks >= LIVE_MARKET.verdict_blocks + 10 * gib
    assert estimate.challenge_blocks >= LIVE_MARKET.challenge_blocks + gib
    assert data_blocks(spec, 4 * width) == 4 * gib
    long = replace(spec, steps=300)
    with pytest.raises(tasks.InvalidSpec, match="make longer segments"):
        tasks.validate_submission(encode(long), encode(train), encode(init), LIVE_MARKET)


def test_the_bytes_allowed_per_block_follow_bandwidth_and_block_time() -> None:
    """Half a MiB a second among strangers, whatever the slots; 16 where one author makes all blocks."""
    slow = replace(MAINNET.block, slot_milliseconds=6_000)
    assert [carried_bytes(block) for block in (MAINNET.block, slow)] == [FETCHED_BYTES, 3 * FETCHED_BYTES]
    assert carried_bytes(DEV.block) == 16 * 1024 * 1024


def test_large_states_are_not_waited_for_on_a_chain_on_one_machine() -> None:
    width = 2**26
    train, init = training_program(width, 1), init_program(width)
    roots = {"program": checked(train).root, "init_program": checked(init).root}
    data = replace(SPEC.data, fields=(replace(SPEC.data.fields[0], shape=(width,)),), batch_size=1, sample_count=3)
    submission = encode(replace(SPEC, **roots, data=data, training_blocks=200_000)), encode(train), encode(init)
    windows = [
        tasks.validate_submission(*submission, network.market, carried=carried_bytes(network.block))[1].challenge_blocks
        for network in (TESTNET, DEV)
    ]
    assert windows[0] - windows[1] == 256 - 16


def test_a_solver_gets_the_estimated_time_even_if_the_spec_omits_transfer_time() -> None:
    """Clients that know nothing of it go on: the chain gives more than they ask for."""
    market = Market().to_assigned()
    state, record = market.state, market.record
    tasks.TASKS.put(state, market.task, replace(record, estimate=replace(record.estimate, training_blocks=50)))
    market._commit(state.changes())
    market.submit(market.solver, tasks.Accept(market.task))
    assert market.record.deadline == market.number - 1 + 50 > market.number + SPEC.training_blocks


def test_a_full_pot_does_not_raise_a_verifiers_stake_above_the_estimate() -> None:
    """What is asked of their bonds when the solver is drawn is what is locked later."""
    market = Market(verifiers=3, spec=replace(SPEC, verifiers=1, price_limit=200_000_000))
    market.submit("//Alice", balances.Transfer(treasury.POT, 10_000 * TOKEN))
    market.to_auditing()
    (verifier,) = market.auditors()
    assert market.stake(verifier) == market.record.estimate.verifier_lock


@pytest.mark.parametrize("accepts", [False, True])
def test_a_fine_goes_to_the_treasury_and_repays_no_profile(accepts: bool) -> None:
    """The profile may have been paid to the submitter's own verifier, which would then earn from the outage."""
    market = Tolerant(spec=replace(TOLERANT, price_limit=5_000_000))
    market.to_training() if accepts else market.to_assigned()
    before, solver = market.owned("//Submitter"), market.solver
    market.until("pooled")
    fine = market.record.estimate.solver_fee // (10 if accepts else 100)
    assert market.events(workers.Slashed) == [workers.Slashed(account(solver), "solver", market.task, fine, fine)]
    assert market.owned("//Submitter") == before


def test_a_solver_that_was_training_at_the_upgrade_still_repays_the_profile() -> None:
    market = Tolerant(spec=replace(TOLERANT, price_limit=5_000_000))
    market.to_pooled()
    profile = sum(payment.amount for payment in market.record.payments)
    market.to_training()
    upgrade_from_version_1(market)
    before = market.owned("//Submitter")
    market.until("pooled")
    (penalty,) = (slash.amount for slash in market.record.slashes)
    assert penalty == min(profile, market.record.estimate.solver_fee), "never more than the fee"
    assert market.owned("//Submitter") - before == penalty


def test_nobody_can_shorten_a_challenge_window_on_a_development_chain() -> None:
    """It makes five blocks a second at most. Networks whose blocks come at their time keep their figures."""
    assert migrate_parameters(DEV).market.challenge_blocks >= 6 * 5
    assert migrate_parameters(TESTNET).market == TESTNET.market
