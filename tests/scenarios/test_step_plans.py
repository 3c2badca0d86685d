"""Workers on a task of several step programs: they train and audit it, and the honest side wins in every program."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import build_order
from solvent.cli.processes import ChildProcesses
from solvent.errors import BadAnswer
from solvent.ml.dispute.fast_tracer import first_layer_gradient
from solvent.ml.submitter.tasks.keepers import needs_placement
from solvent.ml.workers.admission.demand_costs import compute_answer_fee
from solvent.ml.workers.inputs.task_inputs import admit_task
from solvent.runtime.codec import replace
from solvent.runtime.crypto import derive_seed
from solvent.runtime.dispute.records import Verdict
from solvent.runtime.pallets import disputes, groups, system, tasks
from solvent.runtime.pallets.disputes import CHALLENGER_WON, DEFENDER_WON
from solvent.runtime.vm.plan import StepPlan
from tests.scenarios.market import SHORT_CLOCKS, SUBMITTER, DirectChain, Market
from tests.scenarios.real_nodes import connect_to_new_node, wait
from tests.scenarios.tiny import tiny_task
from tests.scenarios.tiny_plan import CHEAP_STEP, FULL_STEP, MIDDLE_STEP, TinyPlan, tiny_plan
from tests.support.audit import require_sound_chain
from tests.support.chain import account, secret_key_of

STEPS = {"cheap": CHEAP_STEP, "middle": MIDDLE_STEP, "full": FULL_STEP}
each_step = pytest.mark.parametrize("step", STEPS.values(), ids=STEPS)
each_memory = pytest.mark.parametrize("recompute", [False, True], ids=["stored", "recomputed"])


@pytest.fixture
def market(tmp_path: Path) -> Market:
    return Market(tmp_path, DirectChain(SHORT_CLOCKS))


def submit(market: Market, plan: TinyPlan, recompute: bool = False, readers: tuple[str, ...] = ()) -> bytes:
    options = tasks.Options(recompute=recompute)
    order = build_order(Rules.of(system.RULES_VERSION), market.state, SUBMITTER, plan, {}, readers, options)
    for blob in order.blobs:
        market.chain.put_blob(blob, secret_key_of(SUBMITTER))
    session = market.session(SUBMITTER, "submitter")
    for call in order.calls:
        session.call("tasks", call)
    return order.task


def assert_refuted(verdict: Verdict, plan: TinyPlan, step: int) -> None:
    """Assert that the chain has found the wrong multiplication, under its number in that step's program."""
    assert (verdict.winner, verdict.reason) == ("challenger", "wrong_result")
    assert (verdict.evidence.step, verdict.evidence.value) == (step, first_layer_gradient(plan.steps.at(step)))


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["cheap-recomputed"])
@each_memory
@each_step
def test_a_cheat_loses_in_each_program_and_the_next_solver_follows_the_order(
    market: Market, step: int, recompute: bool
) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt", step=step)
    name = submit(market, tiny_plan(), recompute)
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    task = market.run_until(name, "settled")

    assert_refuted(market.chain.read(disputes.VERDICTS, 0), tiny_plan(), step)
    assert set(market.slashes(name)) == {account("//Mallory")}
    assert task.final_root == tiny_plan().compute_final_root()


@pytest.mark.extended
@pytest.mark.thorough
@each_memory
def test_a_false_accuser_loses(market: Market, recompute: bool) -> None:
    market.verifier("//Mallory", "accuse")
    market.solver("//Solver1")
    name = submit(market, tiny_plan(), recompute)
    market.run(lambda: bool(market.slashes(name)))
    market.verifier("//Verifier1")

    task = market.run_until(name, "settled")

    assert market.dispute().status == DEFENDER_WON
    assert market.chain.read(disputes.VERDICTS, 0).reason != "silence"
    assert set(market.slashes(name)) == {account("//Mallory")}
    assert task.final_root == tiny_plan().compute_final_root()


@pytest.mark.extended
@pytest.mark.thorough
def test_the_readers_of_a_private_task_refute_a_cheat_and_train_it(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt", step=CHEAP_STEP)
    name = submit(market, tiny_plan(), readers=("//Mallory", "//Solver1", "//Verifier1", "//Verifier2"))
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    task = market.run_until(name, "settled")

    assert market.chain.read(groups.READERS, name) is not None
    assert_refuted(market.chain.read(disputes.VERDICTS, 0), tiny_plan(), CHEAP_STEP)
    assert task.final_root == tiny_plan().compute_final_root()


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("strategy", ["corrupt", "lazy", "skip", "wrong-order", "skip-step"])
def test_a_whistleblower_exposes_a_cheat_whom_the_verifier_has_passed(market: Market, strategy: str) -> None:
    market.verifier("//Verifier1", "rubber-stamp")
    market.solver("//Mallory", strategy, step=CHEAP_STEP)
    market.whistleblower("//Whistle")
    name = submit(market, tiny_plan())
    market.run(lambda: account("//Mallory") in market.slashes(name))
    assert (market.dispute().status, market.dispute().challenger) == (CHALLENGER_WON, account("//Whistle"))
    assert market.chain.read(disputes.VERDICTS, 0).reason != "silence"


@pytest.mark.extended
@pytest.mark.thorough
def test_a_solver_that_withholds_its_states_is_slashed(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "withhold")
    name = submit(market, tiny_plan())
    market.run(lambda: bool(market.slashes(name)))
    assert set(market.slashes(name)) == {account("//Mallory")}


def test_a_worker_reserves_for_the_largest_program_and_expects_the_fees_of_one(market: Market) -> None:
    session = market.session("//Solver1", "solver")
    plan, single = tiny_plan(), tiny_task()
    names = submit(market, plan), market.submit(single)
    several, one = (
        admit_task(session, name, tiny.spec, trains=True, is_taken=False).allocation.memory
        for name, tiny in zip(names, (plan, single), strict=True)
    )
    bookkeeping = tasks.footprints.NODE_BYTES * sum(len(program.nodes) for program in plan.steps.programs[1:])
    assert several - one == bookkeeping
    with_plan, without = (compute_answer_fee(market.chain, name) for name in names)
    assert without < with_plan < 2 * without


def test_a_worker_refuses_another_order_than_the_specs(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    name, read = submit(market, tiny_plan()), market.chain.read

    def reverse_order(*arguments: object, **options: object) -> object:
        found = read(*arguments, **options)
        return replace(found, order=found.order[::-1]) if isinstance(found, StepPlan) else found

    monkeypatch.setattr(market.chain, "read", reverse_order)
    with pytest.raises(BadAnswer, match="a plan that does not hash"):
        admit_task(market.session("//Solver1", "solver"), name, tiny_plan().spec, trains=True, is_taken=False)


def play_with_processes(folder: Path, solver: tuple[str, ...], verifier: tuple[str, ...]) -> Verdict:
    """Start a node, and a solver and a verifier with these options. Return the verdict of their dispute."""
    plan, submitter = tiny_plan(), derive_seed("//Submitter")
    with ChildProcesses(folder / "logs") as processes, connect_to_new_node(processes, folder) as client:
        common = ("--url", client.url, "--work-dir", str(folder / "workers"))
        workers = [
            processes.start("solver", "worker", "solver", "--from", "//Solver", *common, *solver),
            processes.start("verifier", "worker", "verifier", "--from", "//Verifier", *common, *verifier),
        ]
        for blob in (plan.data_blob, plan.scalars_blob):
            client.put_blob(blob, submitter)
        for call in plan.list_calls():
            outcome = client.submit_and_wait(submitter, "tasks", call)
            assert outcome.ok, outcome.error
        if needs_placement(client, plan.id):
            assert client.submit_and_wait(submitter, "tasks", tasks.PlaceData(plan.id, len(plan.data_blob))).ok
        wait(
            lambda: client.read(disputes.VERDICTS, 0) is not None, 240.0, lambda: "".join(one.tail() for one in workers)
        )
        verdict: Verdict = client.read(disputes.VERDICTS, 0)
    require_sound_chain(folder / "chain")
    return verdict


@pytest.mark.story
@pytest.mark.thorough
@each_step
def test_on_a_real_chain_a_cheat_loses_in_each_program(tmp_path: Path, step: int) -> None:
    verdict = play_with_processes(tmp_path, ("--strategy", "corrupt", "--corrupt-step", str(step)), ())
    assert_refuted(verdict, tiny_plan(), step)


@pytest.mark.story
@pytest.mark.thorough
def test_on_a_real_chain_a_false_accuser_loses(tmp_path: Path) -> None:
    verdict = play_with_processes(tmp_path, (), ("--strategy", "accuse"))
    assert (verdict.winner, verdict.evidence.step) == ("defender", 0)
    assert verdict.reason != "silence"
