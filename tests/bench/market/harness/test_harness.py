"""The pallets-only market: shipped workers finish every kind of task, and its shortcuts change no outcome."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import MemoryChain
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VERSIONS, Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.runtime.pallets import balances, disputes, proofs, system, tasks, transaction_payment
from solvent.runtime.parameters import PRESETS, TOKEN

SUBMITTER, SOLVER, VERIFIERS, WATCHER = "//Submitter", "//Solver", ("//Verifier0", "//Verifier1"), "//Watcher"
HOLDERS = tuple(f"//Holder{number}" for number in range(3))
PEOPLE = (SUBMITTER, SOLVER, *VERIFIERS, WATCHER, *HOLDERS)
DRAFT = system.RULES_VERSION


def open_market(version: int = DRAFT, preset: str = "mainnet", **options: Any) -> PalletMarket:
    market = PalletMarket(Rules.of(version), preset, dict.fromkeys(PEOPLE, 200_000 * TOKEN), **options)
    market.solver(SOLVER, bond=50_000 * TOKEN)
    for name in VERIFIERS:
        market.verifier(name, bond=50_000 * TOKEN)
    market.whistleblower(WATCHER)
    for name in HOLDERS if preset == "mainnet" else ():
        market.holder(name)
    for _ in range(4):
        market.step()
    return market


@pytest.fixture(params=VERSIONS)
def market(request: pytest.FixtureRequest) -> Iterator[PalletMarket]:
    with open_market(request.param, faster=10) as opened:
        yield opened
        opened.check()


def wealths(market: PalletMarket) -> dict[str, int]:
    return {name: market.wealth(name) for name in PEOPLE}


@pytest.mark.thorough(except_cases=[f"{DRAFT}-mainnet", f"{DRAFT}-dev"])
@pytest.mark.extended
@pytest.mark.parametrize(
    ("version", "preset"), [*((one, "mainnet") for one in VERSIONS), (DRAFT, "testnet"), (DRAFT, "dev")]
)
def test_the_default_task_pays_its_solver_a_thousand_tokens(version: int, preset: str) -> None:
    with open_market(version, preset) as market:
        name = market.submit(SUBMITTER, TaskTerms())
        task = market.run_until(name, *tasks.OVER)
        market.check()
    assert task.status == "settled"
    assert market.payments(name)[account(SOLVER), "solver"] == pytest.approx(1_000 * TOKEN, rel=1e-6)
    assert market.players[SOLVER].gas == task.estimate.gas
    assert sum(market.players[one].gas for one in VERIFIERS) == task.estimate.audit_gas


@pytest.mark.thorough(except_cases=[str(VERSIONS[0])])
@pytest.mark.extended
def test_tolerant_private_and_continued_tasks_settle(market: PalletMarket) -> None:
    base = market.submit(SUBMITTER, TaskTerms())
    market.run_until(base, "auditing")
    plans = TaskTerms(mode="tolerant"), TaskTerms(readers=(SOLVER, *VERIFIERS)), TaskTerms(base=base)
    names = [market.submit(SUBMITTER, plan) for plan in plans]
    assert all(sent.ok for sent in market.step())
    market.run_until(base, "settled")
    names.append(market.submit(SUBMITTER, TaskTerms(base=base)))
    assert [market.run_until(name, *tasks.OVER).status for name in names] == ["settled"] * 4
    assert [market.task(name).spec.base for name in names[2:]] == [b"", base]
    assert {market.task(name).spec.start for name in names[2:]} == {market.task(base).final_root}
    assert not any(market.slashes(name) for name in names)


@pytest.mark.extended
def test_a_skipped_segment_is_refuted_in_a_real_dispute(market: PalletMarket) -> None:
    market.set_conduct(SOLVER, false_segments={2})
    name = market.submit(SUBMITTER, TaskTerms(segments=3))
    task = market.run_until(name, "disputed")
    market.run(lambda: bool(market.slashes(name)))
    assert (market.dispute().segment, market.dispute().status) == (2, disputes.CHALLENGER_WON)
    assert market.dispute().moves > 0
    assert market.slashes(name) == {account(SOLVER): task.estimate.solver_lock}


@pytest.mark.extended
def test_a_solver_that_shares_nothing_answers_demands_through_the_holders(market: PalletMarket) -> None:
    market.set_conduct(SOLVER, shares=False)
    name = market.submit(SUBMITTER, TaskTerms(audits=1))
    assert market.run_until(name, *tasks.OVER).status == "settled"
    assert "state_placed" in market.workers[SOLVER].session.log.names()
    assert not market.slashes(name)


@pytest.mark.extended
def test_a_player_can_hold_back_a_call_and_knows_of_its_forced_error() -> None:
    with open_market(preset="dev", parameters={"market": {"forced_rarity": 1}}) as market:
        for one in VERIFIERS:
            market.set_conduct(one, filter=lambda _, call: None if isinstance(call, proofs.OpenWitness) else call)
        name = market.submit(SUBMITTER, TaskTerms())
        market.run_until(name, "auditing")
        (audit,) = proofs.AUDITS.get(market.state, name).audits
        verifier = market.names[audit.verifier]
        assert market.is_forced(verifier, name) is None
        market.run(lambda: market.is_forced(verifier, name) is not None)
        assert market.is_forced(verifier, name)
        assert not market.step()
        (due,) = market.due(verifier)
        assert isinstance(due, proofs.OpenWitness)
        market.set_conduct(verifier, filter=None)
        assert [(sent.who, sent.call, sent.ok) for sent in market.step()] == [(verifier, due, True)]


@pytest.mark.extended
@pytest.mark.parametrize(("version", "preset"), [(DRAFT, "mainnet"), (DRAFT, "dev")])
def test_a_fork_that_executes_every_block_ends_like_one_that_skips_idle_ones(version: int, preset: str) -> None:
    with open_market(version, preset, faster=10) as skipping:
        name = skipping.submit(SUBMITTER, TaskTerms())
        with skipping.fork() as executing:
            skipping.run_until(name, "settled")
            while executing.number < skipping.number:
                executing.step()
    assert executing.task(name) == skipping.task(name)
    assert wealths(executing) == wealths(skipping)


@pytest.mark.parametrize("preset", PRESETS)
def test_a_jump_leaves_the_state_of_empty_blocks(preset: str) -> None:
    rules = Rules.of(DRAFT)
    jumping = MemoryChain(rules, rules.genesis(preset, {}, parameters={"block": {"hash_count": 8}}))
    for _ in range(4):
        jumping.step()
    executing = jumping.fork()
    assert jumping.jump(24) == 24
    for _ in range(24):
        executing.step()
    rules.check(jumping.state)
    for value in (system.NUMBER, system.FINALIZED, system.CLOCK, system.CLOCK_LIMIT, transaction_payment.MULTIPLIER):
        assert value.get(jumping.state) == value.get(executing.state)
    assert list(system.LINKS.items(jumping.state)) == list(system.LINKS.items(executing.state))


def test_calls_cost_fees_unless_they_are_dry_runs_and_a_fork_changes_nothing() -> None:
    rules = Rules.of(DRAFT)
    chain = MemoryChain(rules, rules.genesis("mainnet", {SUBMITTER: 10 * TOKEN}))
    too_much = balances.Transfer(account(SOLVER), 20 * TOKEN)
    assert chain.dry_run(SUBMITTER, too_much).code == "InsufficientBalance"
    with chain.block():
        assert not chain.send(SUBMITTER, too_much, unless_failing=True).ok
    assert (chain.wealth(SUBMITTER), chain.sent) == (10 * TOKEN, [])
    failed, unpaid = chain.step([(SUBMITTER, too_much), (SOLVER, too_much)])
    assert (failed.code, unpaid.code, unpaid.fee) == ("InsufficientBalance", "unaffordable", 0)
    assert chain.wealth(SUBMITTER) == 10 * TOKEN - failed.fee < 10 * TOKEN
    rules.check(chain.state)


# --- time and accidents

MATMUL_BLOCKS = 10
SEGMENT_BLOCKS = 4 * 2 * MATMUL_BLOCKS
"""A segment has four steps of two matmuls."""


def begin_slow_training(market: PalletMarket) -> bytes:
    """Return a task of two segments, whose training has begun in the last block."""
    market.set_conduct(SOLVER, matmul_blocks=MATMUL_BLOCKS)
    task = market.submit(SUBMITTER, TaskTerms(segments=2, audits=1, training_blocks=1_000))
    market.run(lambda: market.players[SOLVER].heavy == 1)
    return task


@pytest.mark.extended
@pytest.mark.parametrize(("accident", "segments_left"), [("none", 0.5), ("restart", 1), ("loss", 2)])
def test_a_slow_training_takes_the_blocks_of_the_steps_that_are_not_on_disk(
    accident: str, segments_left: float
) -> None:
    with open_market() as market:
        task = begin_slow_training(market)
        market.play(lambda: False, SEGMENT_BLOCKS * 3 // 2)
        if accident != "none":
            market.restart(SOLVER, loses_folder=accident == "loss")
            market.step()
        began = market.number
        market.run_to_status(task, "proved")
        assert market.number - began == segments_left * SEGMENT_BLOCKS


def test_a_closed_market_leaves_no_job_behind() -> None:
    with open_market() as market:
        begin_slow_training(market)
        threads = [thread for thread in threading.enumerate() if thread.name == "slow job"]
    assert threads
    for thread in threads:
        thread.join(60)
        assert not thread.is_alive()


def test_a_lost_node_takes_only_the_blobs_that_nobody_else_has() -> None:
    with open_market() as market:
        own, shared = (market.connection(SOLVER).put_blob(blob, b"") for blob in (b"own", b"shared"))
        market.connection(SUBMITTER).put_blob(b"shared", b"")
        market.restart(SOLVER, loses_blobs=True)
        assert not market.connection(WATCHER).is_served(own)
        assert market.connection(WATCHER).is_served(shared)
