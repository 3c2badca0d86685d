"""A task's minimum speed: who is drawn for it, and which deadlines follow."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from solvent.ml.exact import speed
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.speed import promise_speed
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.min_speed import choose_deadline_options
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.runtime.codec import encode, replace
from solvent.runtime.dispute.game import open_game
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.pallets import disputes, system, tasks, workers
from solvent.runtime.pallets.disputes.clocks import start_clock
from solvent.runtime.pallets.tasks.pricing import checkpoint_bytes, state_bytes
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.pallets.tasks.speed import speed_in_gas, speed_in_operations
from solvent.runtime.parameters import PRESETS
from solvent.runtime.vm.gas import STEP_OVERHEAD
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market.market import SOLVERS, SPEC, SUBMITTER, VERIFIERS, Market, checked, submission
from tests.support.chain import account

FAST = tasks.Options(minimum_speed=10**9)
LONG = replace(SPEC, steps=2 * 10**9, scalar_rows=2 * 10**9, checkpoint_interval=10**8, training_blocks=200_000)


def price(spec: tasks.TaskSpec, options: tasks.Options) -> tasks.Estimate:
    given = submission(spec)
    return tasks.validate_submission(encode(spec), given.program, given.init_program, DEV_MARKET, options=options)[1]


def submit(market: Market, options: tasks.Options) -> None:
    given = market.submission()
    market.submit(SUBMITTER, tasks.SubmitWithOptions(tasks.SubmitCounted(given, tasks.most_distinct(given)), options))


def promise(market: Market, who: str, speed: int) -> None:
    role = "solver" if who in SOLVERS else "verifier"
    market.submit(who, workers.Declare(role, 4))
    market.submit(who, workers.SetTerms(role, 2**62, False, 0, speed))


def test_a_task_beyond_the_slowest_machine_fits_at_a_minimum_speed_and_costs_the_same() -> None:
    with pytest.raises(tasks.InvalidSpec, match="so much work needs at least"):
        price(LONG, tasks.NO_OPTIONS)
    fast, faster = price(LONG, FAST), price(LONG, tasks.Options(minimum_speed=4 * FAST.minimum_speed))
    assert fast.escrow == faster.escrow
    assert fast.training_blocks <= DEV_MARKET.maximum_training_blocks
    base = {
        "training_blocks": DEV_MARKET.minimum_training_blocks,
        "verdict_blocks": DEV_MARKET.verdict_blocks,
        "challenge_blocks": DEV_MARKET.challenge_blocks,
    }
    for name, blocks in base.items():
        assert getattr(faster, name) - blocks == pytest.approx((getattr(fast, name) - blocks) / 4, abs=1)
        assert getattr(faster, name) < getattr(fast, name)


def test_a_speed_below_the_networks_lengthens_no_deadline() -> None:
    assert price(replace(SPEC, training_blocks=99), tasks.Options(minimum_speed=1)) == price(
        replace(SPEC, training_blocks=99), tasks.NO_OPTIONS
    )


def test_only_workers_that_promise_the_speed_are_drawn() -> None:
    market = Market(solvers=3, verifiers=4, pool_blocks=100)
    for who in (SOLVERS[0], VERIFIERS[0]):
        promise(market, who, FAST.minimum_speed - 1)
    submit(market, FAST)
    market.skip(6)
    assert (market.record.status, tasks.required_version_of(market.state, market.task)) == ("pooled", 4)
    for who in (SOLVERS[2], *VERIFIERS[2:4]):
        promise(market, who, FAST.minimum_speed)
    market.to_auditing()
    assert (market.solver, sorted(market.auditors())) == (SOLVERS[2], VERIFIERS[2:4])


def test_a_disputes_replay_time_follows_the_speed_except_for_its_overhead() -> None:
    def allowed(speed: int) -> int:
        spec = replace(LONG, steps=10**7, checkpoint_interval=10**7, audits=1, verifiers=1, price_limit=10)
        market = Market(solvers=0, verifiers=0, spec=spec)
        submit(market, tasks.Options(minimum_speed=speed))
        game = open_game(tasks.claim_of(spec, market.checkpoints(), 1))
        ctx = market.start_block()
        blank = dict.fromkeys(disputes.Dispute.__struct_fields__, 0)
        parties = {"task": market.task, "defender": account(SOLVERS[0]), "challenger": account(VERIFIERS[0])}
        return start_clock(ctx, disputes.Dispute(**blank | parties), game).since - ctx.clock

    slow, fast = allowed(10**6), allowed(10**7)
    overhead = allowed(10**15)
    assert fast - overhead == pytest.approx((slow - overhead) / 10, abs=2)
    assert fast > overhead + 1
    assert overhead >= 10**7 * 2 * STEP_OVERHEAD // 10**9


def test_checkpoints_leave_out_the_frozen_weights_that_a_task_starts_with() -> None:
    def program(*nodes: Node, sources: tuple[int, int, int]) -> Program:
        inputs = tuple(Input("state", name, "f32", (1000,)) for name in ("drawn", "frozen", "trained"))
        return Program(1, inputs, nodes, tuple(map(Named, ("drawn", "frozen", "trained"), sources)), ())

    double = Node("add", (), (2, 2))
    train, init = checked(program(double, sources=(0, 1, 3))), checked(program(double, sources=(3, 1, 2)))
    assert checkpoint_bytes(train, init, tasks.NO_OPTIONS) == state_bytes(train) == 12_000
    assert (checkpoint_bytes(train, init, FAST), checkpoint_bytes(train, None, FAST)) == (8_000, 4_000)


@pytest.mark.parametrize("preset", PRESETS)
def test_speeds_convert_without_loss(preset: str) -> None:
    block = PRESETS[preset].block
    assert speed_in_operations(speed_in_gas(32 * 10**9, block), block) == 32 * 10**9
    assert speed_in_gas(10**9, block) == 1000 * block.slot_milliseconds


def test_a_submitter_gets_the_lowest_speed_that_fits_or_is_shown_what_would() -> None:
    state, given = Market(solvers=0, verifiers=0).state, submission()
    record = SimpleNamespace(train=given.program, init=given.init_program)
    bundle = SimpleNamespace(record=record, programs=check_steps(record.train))
    client = SimpleNamespace(read=lambda item: item.get(state))
    assert choose_deadline_options(client, bundle, SPEC, None) == tasks.NO_OPTIONS
    least = choose_deadline_options(client, bundle, LONG, None).minimum_speed // 10**6
    assert price(LONG, tasks.Options(minimum_speed=least * 10**6))
    with pytest.raises(InvalidRequest, match=f"raise `min_speed` to {least:,}, or train at most") as refused:
        choose_deadline_options(client, bundle, LONG, least / 2)
    steps = int(re.search(r"at most ([\d,]+) steps", str(refused.value))[1].replace(",", ""))
    assert (
        choose_deadline_options(client, bundle, replace(LONG, steps=steps), least / 2).minimum_speed
        == least * 10**6 // 2
    )


@pytest.mark.parametrize(
    ("measured", "promised"),
    [(0, 0), (2e7, 10**9 // 256), (3.9e9, 10**9 // 2), (4e9, 10**9), (127e9, 16 * 10**9), (128e9, 32 * 10**9)],
)
def test_a_worker_promises_at_most_a_quarter_of_its_speed(measured: float, promised: int) -> None:
    assert promise_speed(measured) == promised


@pytest.mark.parametrize(("load", "share"), [(3, 1), (8, 0.5)])
def test_the_time_of_other_processes_counts_only_beyond_the_margin(
    load: int, share: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    def measure(wall: int) -> float:
        clocks = {"perf_counter": [0, 0, wall], "process_time": [0, 1]}
        monkeypatch.setattr(
            speed, "time", SimpleNamespace(**{name: iter(one).__next__ for name, one in clocks.items()})
        )
        return speed.measure_speed(open_backend("cpu", 1))

    assert measure(load) == share * measure(1)


def test_a_pooled_task_shows_the_speed_that_it_waits_for() -> None:
    market = Market(solvers=0, verifiers=0)
    submit(market, FAST)
    client = SimpleNamespace(read=lambda item, *key, at=None: item.get(market.state, *key[:1]), best_hash=bytes)
    gflops = speed_in_operations(FAST.minimum_speed, system.PARAMETERS.get(market.state).block) / 1e9
    assert f"that promises {gflops:,g} GFLOP/s" in take_snapshot(client, market.task, b"block").stage
