"""Programs beyond the limits of runtime version 6, and what later calls pay for any program."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.bench.weights.large_programs import largest, of_activations, of_tensors
from solvent.runtime.codec import decode, encode, replace
from solvent.runtime.dispute.moves import MAX_MOVE_BYTES, Party, Reveal
from solvent.runtime.errors import ProgramError
from solvent.runtime.executive import upgrade
from solvent.runtime.pallets import disputes, system, tasks, workers
from solvent.runtime.pallets.tasks import programs
from solvent.runtime.pallets.tasks.footprints import bound_footprint
from solvent.runtime.pallets.tasks.storage import DISTINCT, RECOMPUTATION
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.parameters import DEV, PRESETS, TESTNET
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm import schedule
from solvent.runtime.vm.check import check_program, decode_program
from solvent.runtime.vm.gas import NODE_OVERHEAD, recomputation_time
from solvent.runtime.vm.plan import MAX_ORDER, StepPlan
from solvent.runtime.vm.program import (
    MAX_EXACT_INPUTS,
    MAX_EXACT_NODES,
    MAX_EXACT_PROGRAM_BYTES,
    MAX_NODES,
    Input,
    Named,
    Node,
    Program,
)
from solvent.runtime.weights import CALLS, compute_extrinsic_weight
from tests.runtime.dispute.dispute_market import DisputeMarket
from tests.runtime.market.market import (
    SOLVERS,
    SPEC,
    SUBMITTER,
    VERIFIERS,
    Market,
    checked,
    init_program,
    training_program,
)
from tests.support import chain
from tests.support.chain import TestChain

RECOMPUTE = tasks.Options(recompute=True)
TOLERANT = replace(SPEC, mode="tolerant", precision="bf16", tau_max=50_000_000)


def padded(program: Program, nodes: int) -> Program:
    """The program with unused nodes, up to so many."""
    return replace(program, nodes=program.nodes + (Node("fill", (0,), ()),) * (nodes - len(program.nodes)))


@cache
def deep_program() -> Program:
    return padded(training_program(), MAX_NODES + 1)


def counted(program: Program, spec: tasks.TaskSpec = SPEC, init: Program | None = None) -> tasks.SubmitCounted:
    init = init or init_program()
    spec = replace(spec, program=checked(program).root, init_program=checked(init).root, training_blocks=50_000)
    plain = tasks.Submit(encode(spec), encode(program), encode(init), ())
    return tasks.SubmitCounted(plain, checked(program).distinct_nodes + checked(init).distinct_nodes)


def market_for(call: tasks.SubmitCounted) -> Market:
    return Market(solvers=2, verifiers=4, spec=decode(call.submission.spec, tasks.TaskSpec))


def validate(call: tasks.SubmitCounted, version: int = system.RULES_VERSION) -> None:
    plain = call.submission
    as_of(version, tasks.validate_submission)(plain.spec, plain.program, plain.init_program, DEV.market, version)


def never(*_: object) -> None:
    pytest.fail("the chain must not compute this")


# --- submission


@pytest.mark.extended
def test_a_deep_task_waits_for_workers_of_version_7_and_gets_no_schedule(monkeypatch: pytest.MonkeyPatch) -> None:
    call = counted(deep_program(), replace(SPEC, price_limit=400_000), padded(init_program(), MAX_NODES + 1))
    market = market_for(call)
    workers_of_task = [(SOLVERS[1], "solver"), (VERIFIERS[1], "verifier"), (VERIFIERS[3], "verifier")]
    market.author(*[(who, workers.Declare(role, 6)) for who, role in workers_of_task])
    monkeypatch.setattr(schedule, "compute_schedule", never)
    market.submit(SUBMITTER, tasks.SubmitWithOptions(call, RECOMPUTE))
    assert tasks.weigh_options(call.submission, RECOMPUTE) == CALLS["tasks.submit_with_options"]
    program = checked(deep_program())
    assert market.record.estimate.program_gas.gas == program.gas
    assert RECOMPUTATION.get(market.state, program.root) == recomputation_time(program) > 3 * program.gas
    assert tasks.SUMMARIES.get(market.state, program.root) == program.summary
    assert DISTINCT.get(market.state, program.root) == 4
    market.skip(5)
    assert (market.record.status, tasks.NEEDS.get(market.state, market.task)) == ("pooled", 7)
    market.author(*[(who, workers.Declare(role, 7)) for who, role in workers_of_task])
    market.to_settled()


def test_a_program_that_only_looks_deep_gets_no_schedule_for_free(monkeypatch: pytest.MonkeyPatch) -> None:
    spelling = Node("fill", (int.from_bytes(b"\xa4Nod"), ord("e")), ())
    program = replace(training_program(), nodes=training_program().nodes + (spelling,) * (MAX_NODES // 2))
    plain = counted(program).submission
    monkeypatch.setattr(schedule, "compute_schedule", never)
    monkeypatch.setattr("solvent.runtime.vm.check.decode_program", never)
    assert tasks.weigh_options(plain, RECOMPUTE) < CALLS["tasks.schedule.node"] * MAX_NODES // 2
    monkeypatch.setattr("solvent.runtime.vm.check.decode_program", decode_program)
    with pytest.raises(tasks.InvalidProgram, match="spell the tags"):
        tasks.validate_submission(plain.spec, plain.program, plain.init_program, DEV.market, options=RECOMPUTE)


@pytest.mark.extended
def test_the_most_nodes_fit_a_block_of_a_development_chain() -> None:
    call = counted(padded(training_program(), MAX_EXACT_NODES), replace(SPEC, price_limit=1))
    market_for(call).submit(SUBMITTER, call)


@pytest.mark.extended
def test_only_exact_tasks_of_version_7_may_be_deep() -> None:
    validate(counted(deep_program()))
    with pytest.raises(tasks.InvalidProgram, match="16385 nodes, more than 16384"):
        validate(counted(deep_program()), 6)
    deep_init = padded(init_program(), MAX_NODES + 1)
    for call in (counted(deep_program(), TOLERANT), counted(training_program(), TOLERANT, deep_init)):
        with pytest.raises(tasks.InvalidSpec, match="more than 16,384 nodes, 4,096 inputs or 1 MiB needs exact mode"):
            validate(call)


def test_the_programs_that_audit_a_tolerant_task_may_not_be_deep() -> None:
    product = Program(1, (Input("state", "w", "f32", (1, 1)),), (Node("matmul", (0, 0), (0, 0)),), (Named("w", 1),), ())
    program = check_program(padded(product, MAX_NODES))
    assert not program.is_deep
    with pytest.raises(ProgramError, match="audits would run a program of more than"):
        derive_programs(TOLERANT, program, 2)


def test_a_program_whose_index_could_not_be_synced_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "MAX_INDEX_BYTES", 100)
    Market().reject(SUBMITTER, counted(training_program()), "InvalidProgram")


@pytest.mark.extended
@pytest.mark.parametrize("options", [tasks.NO_OPTIONS, RECOMPUTE])
def test_no_submission_weighs_more_than_under_version_6(options: tasks.Options) -> None:
    for program in (training_program(), of_activations(), of_tensors(30)[1]):
        call = counted(program)
        weights = [
            as_of(version, tasks.weigh_submission)(call.submission, call.distinct_nodes)
            + as_of(version, tasks.weigh_options)(call.submission, options)
            for version in (6, 7)
        ]
        assert weights[1] <= weights[0]
    assert weights[1] < weights[0] or options.recompute, "long names cost less"


@pytest.mark.extended
def test_the_chain_bounds_what_the_schedule_of_a_deep_program_takes(monkeypatch: pytest.MonkeyPatch) -> None:
    program = check_program(padded(of_activations(), MAX_NODES + 1))
    real = schedule.require_schedule(program)
    assert program.gas < real.gas
    assert real.gas - program.gas + NODE_OVERHEAD * real.launches < recomputation_time(program)
    stored = bound_footprint(SPEC, [program], (), recompute=True)
    needed = tasks.compute_footprint(SPEC, [program], (), recompute=True)
    assert stored.memory < needed.memory
    assert replace(stored, memory=needed.memory) == needed
    monkeypatch.setattr(schedule, "most_launches", lambda _: real.launches - 1)
    assert schedule.compute_schedule(program) is None


# --- later calls


def test_a_move_about_any_program_weighs_at_most_20_ms_or_60_with_a_plan() -> None:
    loading = CALLS["tasks.program.byte"] * (MAX_EXACT_PROGRAM_BYTES + programs.MAX_INDEX_BYTES)
    assert compute_extrinsic_weight(MAX_MOVE_BYTES, CALLS["disputes.play"] + loading) <= 20_000_000
    with_plan = 2 * loading + programs.weigh_plan(StepPlan(programs=(), order=bytes(MAX_ORDER)))
    assert compute_extrinsic_weight(MAX_MOVE_BYTES, CALLS["disputes.play"] + with_plan) <= 60_000_000


@pytest.mark.extended
def test_reading_the_last_node_of_the_largest_program_decodes_a_few_records(monkeypatch: pytest.MonkeyPatch) -> None:
    state = TestChain().state
    program = programs.put_program(state, encode(largest()))
    decoded = []

    def count(data: bytes, kind: Any) -> Any:
        decoded.append(len(data))
        return decode(data, kind)

    monkeypatch.setattr("solvent.runtime.vm.index.decode", count)
    monkeypatch.setattr(programs, "check_bytes", never)
    view = tasks.find_program(state, program.root)
    assert view is not None
    node, _ = view.producer(len(view.values) - 1)
    assert view.application(node) == program.application(MAX_EXACT_NODES - 1)
    assert sum(decoded) < 100


def test_a_dispute_checks_no_program(monkeypatch: pytest.MonkeyPatch) -> None:
    market = DisputeMarket()
    monkeypatch.setattr(programs, "check_bytes", never)
    number = market.open()
    market.play(number)
    assert disputes.VERDICTS.get(market.state, number).winner is Party.CHALLENGER


def test_a_dropped_program_leaves_nothing() -> None:
    state = TestChain().state
    programs.drop_program(state, programs.put_program(state, encode(training_program())).root)
    assert not state.changes()


# --- the upgrade


def run_version_6(patch: pytest.MonkeyPatch) -> None:
    """Let the sealed runtime execute the blocks of test chains."""
    sealed = Rules.of(6)
    for name in ("upgrade", "initialize_block", "apply_extrinsic", "finalize_block", "BlockExecution"):
        patch.setattr(chain, name, getattr(sealed.executive, name))
    patch.setattr(TestChain, "check", lambda self: sealed.check(self.state))


def enact(test_chain: TestChain) -> None:
    state = test_chain.state
    assert system.RUNTIME_VERSION.get(state) == 6
    upgrade(state)
    test_chain._commit(state.changes())


@pytest.mark.extended
def test_a_dispute_that_version_6_opened_pays_for_one_more_check_and_ends_as_it_would_have() -> None:
    with pytest.MonkeyPatch.context() as patch:
        run_version_6(patch)
        unchanged, market = DisputeMarket(), DisputeMarket()
        unchanged.play(unchanged.open())
        number = market.open()
        market.play(number, moves=3)
    enact(market)
    program = checked(training_program())
    assert not tasks.SUMMARIES.contains(market.state, program.root)

    def load_of(send: Callable[[str, disputes.Play], Any], play: disputes.Play) -> int:
        length = len(market.sign(mover, play))
        return send(mover, play).weight - compute_extrinsic_weight(length, disputes.calls.weigh_play(play))

    check = tasks.check_weight(program.encoded_bytes, program.distinct_nodes)
    mover, play = market.next_play(number)
    illegal = replace(play, move=Reveal(()))
    assert load_of(lambda who, call: market.reject(who, call, "InvalidMove"), illegal) == check
    assert load_of(market.submit, play) == check
    mover, play = market.next_play(number)
    assert load_of(market.submit, play) == programs.weigh_reading(program.summary) < check
    market.play(number)
    verdict = disputes.VERDICTS.get(market.state, number)
    assert verdict.winner is Party.CHALLENGER
    assert verdict == disputes.VERDICTS.get(unchanged.state, number)


@pytest.mark.parametrize("preset", PRESETS)
def test_every_preset_takes_the_same_programs_after_the_upgrade(preset: str) -> None:
    network = system.parameters(Rules.of(7).genesis(preset, {}))
    assert network.block.weight_limit == TESTNET.block.weight_limit
    assert network.blobs.maximum_items == MAX_EXACT_INPUTS


def test_the_upgrade_keeps_limits_that_a_network_has_chosen() -> None:
    chosen = TestChain(parameters={"block": {"weight_limit": 600_000_000}, "blobs": {"maximum_items": 100}})
    network = system.parameters(chosen.state)
    assert (network.block.weight_limit, network.blobs.maximum_items) == (600_000_000, 100)
