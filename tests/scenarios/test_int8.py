"""int8 tasks on a chain: training and audits with different instruction sets, cheats, and where they are refused."""

import io
import re
from dataclasses import replace
from functools import partial

import pytest

from solvent.bench.market.harness import market as harness
from solvent.bench.market.shard_faults import REQUEST
from solvent.cli.dispute_report import show_leaf
from solvent.cli.output import Printer
from solvent.ml.adversaries.cheats import solver_strategy
from solvent.ml.exact import kernels
from solvent.ml.submitter import Request
from solvent.ml.submitter.pricing.offer import make_offer
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets import disputes, tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from tests.scenarios.half_weights_task import client_of, compile_source, start_market, submit
from tests.support.chain import account
from tests.support.task_sources import INT8_TASK

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("home")]
FROZEN = INT8_TASK.replace("    return model", "    model[0].requires_grad_(False)\n    return model")


@pytest.fixture(scope="module")
def bundle(tmp_path_factory):
    return compile_source(tmp_path_factory.mktemp("int8"), FROZEN + 'SOLVENT_MATMUL = "int8"')


def test_one_instruction_set_trains_and_another_audits(bundle, tmp_path, monkeypatch):
    used, run_instructions = set(), kernels.PlacedInstructions.run
    monkeypatch.setattr(
        kernels.PlacedInstructions, "run", lambda *given: (used.add(given[2]), run_instructions(*given))
    )
    best, baseline = kernels.INSTRUCTION_SETS[0], kernels.INSTRUCTION_SETS[-1]
    market = start_market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    run = submit(market, bundle, replace(REQUEST, assurance="full"))
    market.run_until(name := run.submit_round()[0], "proved", "auditing")
    assert used == {best}
    used.clear()
    monkeypatch.setenv("SOLVENT_INSTRUCTION_SET", baseline)
    run.result()
    assert baseline in used
    assert (market.task(name).status, market.slashes(name)) == ("settled", {})


@pytest.mark.thorough(except_cases=["product"])
@pytest.mark.parametrize(
    ("op", "place", "output"),
    [("quantize_int8", 0, 0), ("quantize_int8", 0, 1), ("quantize_int8", 1, 1), ("matmul_int8", 0, 0)],
    ids=["scale", "byte", "byte of a frozen weight", "product"],
)
def test_a_cheat_is_refuted_at_one_operation(op, place, output, bundle, tmp_path, monkeypatch):
    checked, market = check_bytes(bundle.record.train), start_market(tmp_path)
    node = [index for index, one in enumerate(checked.program.nodes) if one.op == op][place]
    market.verifier("//Verifier1")
    with monkeypatch.context() as patch:
        patch.setattr(harness, "solver_strategy", partial(solver_strategy, value=checked.value_of(node, output)))
        market.solver("//Mallory", "corrupt")
    run = submit(market, bundle, replace(REQUEST, audits=3))
    market.run_until(name := run.submit_round()[0], "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    run.result()
    verdict = market.chain.read(disputes.VERDICTS, 0)
    assert (verdict.reason, verdict.evidence.operator) == ("wrong_result", op)
    if op == "matmul_int8":
        assert verdict.evidence.opcode == "MULTIPLY_ADD_I8"
        printed = io.StringIO()
        show_leaf(Printer(printed, width=200), verdict.evidence, ("Mallory", "the verifier"))
        a, b, total, _, computed = map(int, re.findall(r"0x\w+  (\S+)", printed.getvalue()))
        assert a * b + total == computed
    assert verdict.evidence.value == checked.value_of(node, output)
    assert market.slashes(name).keys() == {account("//Mallory")}


def test_the_estimate_mentions_the_saving_only_where_the_task_can_have_it(bundle, tmp_path):
    usual, client = compile_source(tmp_path, FROZEN), client_of(start_market(tmp_path))
    offer = make_offer(client, usual, REQUEST)
    assert 'SOLVENT_MATMUL = "int8"' in offer.needs.int8_advice
    assert not make_offer(client, usual, Request(mode=tasks.TOLERANT)).needs.int8_advice
    cheaper = make_offer(client, bundle, REQUEST)
    assert not cheaper.needs.int8_advice
    assert 1 - cheaper.estimate.gas / offer.estimate.gas == pytest.approx(offer.needs.int8_saving, abs=0.03)
    with pytest.raises(ProgramError, match="int8 matmuls need exact mode"):
        make_offer(client, bundle, Request(mode=tasks.TOLERANT))
