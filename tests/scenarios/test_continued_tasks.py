"""Tasks that continue where a settled one ended, with the real workers."""

from __future__ import annotations

import dataclasses
import shutil
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest

from solvent.downloads.url_policy import Reach
from solvent.ml.adversaries.cheats import Forger
from solvent.ml.capture.init.warm_start import inherit
from solvent.ml.training.checkpoints.store import decode_manifest
from solvent.ml.training.hashing import tensor_content
from solvent.ml.training.proof import state_layout
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.service.session import CallFailed, Session
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import blobs, disputes, proofs, tasks
from solvent.runtime.pallets.disputes import CHALLENGER_WON
from solvent.runtime.pallets.tasks import compute_task_id
from solvent.runtime.vm.check import check_program
from tests.scenarios.holder_markets import BLOBS
from tests.scenarios.market import HOLDERS, SUBMITTER, DirectChain, Market
from tests.scenarios.task_parts import FIRST, first_part, last_part, with_uploaded_layer
from tests.scenarios.tiny import HIDDEN, PIXELS, program_bytes, tiny_task
from tests.support.chain import account
from tests.support.web import serve_files, serving


@pytest.fixture
def market(tmp_path: Path) -> Market:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    return market


def settle_first(market: Market) -> bytes:
    name = market.submit(first_part())
    market.run_until(name, "settled")
    return name


@pytest.mark.extended
def test_two_halves_of_a_continued_training_end_in_the_state_of_the_whole(market: Market) -> None:
    market.solver("//Solver1")
    base, whole = settle_first(market), market.submit(tiny_task())
    name = market.submit(last_part(market, base))
    market.run(lambda: {market.task(one).status for one in (whole, name)} == {"settled"})
    assert market.task(name).final_root == market.task(whole).final_root != market.task(base).final_root
    gas = [market.task(one).estimate.gas for one in (base, name, whole)]
    assert gas[0] + gas[1] == pytest.approx(gas[2], abs=1)
    proof = market.chain.read(proofs.PROOFS, name)
    assert proof.checkpoints[0] == market.task(base).final_root
    (audit,) = market.chain.read(proofs.AUDITS, name).audits
    assert audit.segments == (1,)


@pytest.mark.extended
def test_a_solver_that_starts_elsewhere_cannot_even_register_its_proof(market: Market) -> None:
    market.solver("//Solver1")
    base = settle_first(market)
    market.leave("//Solver1")
    market.solver("//Mallory", "wrong-start")
    name = market.submit(last_part(market, base, training_blocks=100))
    with pytest.raises(CallFailed, match="WrongStart"):
        market.run_until(name, "proved")
    market.workers.pop("//Mallory")
    market.solver("//Solver1")
    task = market.run_until(name, "settled")
    assert task.solver == account("//Solver1")
    assert market.slashes(name).keys() == {account("//Mallory")}, "for the training that it never delivered"


@pytest.mark.extended
def test_a_cheat_in_the_first_segment_of_a_continued_task_loses_at_an_opcode(market: Market) -> None:
    market.solver("//Solver1")
    base = settle_first(market)
    market.leave("//Solver1")
    market.solver("//Mallory", "corrupt", step=1)
    name = market.submit(last_part(market, base))
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    task = market.run_until(name, "settled")
    dispute, verdict = market.dispute(), market.chain.read(disputes.VERDICTS, 0)
    assert (dispute.status, dispute.segment, dispute.defender) == (CHALLENGER_WON, 1, account("//Mallory"))
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "FMA_F32")
    assert verdict.evidence.step == FIRST + 1, "a step of the schedule that the first part began"
    assert task.solver == account("//Solver1")


@pytest.mark.extended
@pytest.mark.thorough
def test_tasks_of_either_mode_continue_each_other(market: Market) -> None:
    """What a tolerant base has proven is all that is known of the start; from there on the exact task is exact."""
    market.solver("//Solver1")
    tolerant = {"mode": "tolerant", "precision": "bf16", "tau_max": 100_000_000}
    first = first_part()
    near = market.submit(dataclasses.replace(first, spec=replace(first.spec, **tolerant)))
    market.run_until(near, "settled")
    exact = market.submit(last_part(market, near))
    market.run_until(exact, "settled")
    again = market.submit(last_part(market, exact, salt=1, **tolerant))
    assert not market.run_until(again, "settled").slashes
    (audit,) = market.chain.read(proofs.AUDITS, again).audits
    assert (audit.segments, audit.reported) == ((1,), (1,))


def expect_a_false_initialisation(market: Market, name: bytes) -> None:
    """Mallory has registered a proof whose initialisation is false: that is computed, and another one trains."""
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    task = market.run_until(name, "settled")
    dispute, verdict = market.dispute(), market.chain.read(disputes.VERDICTS, 0)
    assert (dispute.status, dispute.segment, dispute.defender) == (CHALLENGER_WON, 0, account("//Mallory"))
    assert verdict.reason != "silence"
    assert task.solver == account("//Solver1")


@pytest.mark.extended
def test_a_false_initialisation_of_a_fine_tuned_model_is_disputed_like_any_other_segment(market: Market) -> None:
    """The init program takes over one layer of the base and draws the other; the cheat draws that from another seed."""
    market.solver("//Solver1")
    base = settle_first(market)
    market.leave("//Solver1")
    tiny = tiny_task()
    init = check_program(inherit(tiny.init_program, state_layout(tiny.program), {"w1"}))
    named = {"init_program": init.root, "base": base, "start": market.task(base).final_root}
    market.solver("//Mallory", "wrong-start")
    name = market.submit(dataclasses.replace(tiny, spec=replace(tiny.spec, **named), init_program=init))
    expect_a_false_initialisation(market, name)


@pytest.mark.extended
def test_a_false_initialisation_alongside_uploaded_weights_is_disputed_too(market: Market) -> None:
    layer = {"w1": np.linspace(-1, 1, PIXELS * HIDDEN, dtype=np.float32).reshape(PIXELS, HIDDEN)}
    market.solver("//Mallory", "wrong-start")
    name = market.submit(with_uploaded_layer(layer), layer)
    expect_a_false_initialisation(market, name)


def test_a_solver_that_changes_uploaded_weights_loses_at_a_chunk(market: Market) -> None:
    """The init program does nothing but leave them, so that no operation is wrong: a chunk of the state is."""
    layer = {"w1": np.ones((PIXELS, HIDDEN), np.float32)}

    def double(session: Session, materials: TaskInputs) -> Iterator[Tensors]:
        state = initial_state(materials)
        yield {**state, "w1": 2 * state["w1"]}

    market.solver("//Mallory").strategy = Forger(double)
    name = market.submit(with_uploaded_layer(layer), layer)
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    assert market.run_until(name, "settled").solver == account("//Solver1")
    dispute = market.dispute()
    assert (dispute.status, dispute.segment, dispute.defender) == (CHALLENGER_WON, 0, account("//Mallory"))


@pytest.mark.extended
def test_a_state_that_no_node_has_any_more_comes_from_a_url_despite_lying_servers(tmp_path: Path) -> None:
    files: dict[str, bytes] = {}
    with serving(serve_files(files)) as site:
        market = Market(tmp_path, reach=Reach(allowed=(site.url,)))
        solver = market.solver("//Solver1")
        market.verifier("//Verifier1")
        base = settle_first(market)
        state = market.final_state(base)
        files |= {"/noise": bytes(1000), "/other": encode_tensors({**state, "w1": state["w1"] + 1})}
        files |= {"/state": encode_tensors(state)}
        market.chain.blobs.clear()
        shutil.rmtree(solver.session.folder / base.hex())  # or the solver would start from its own checkpoint

        tiny = last_part(market, base)
        for blob in (tiny.data_blob, tiny.scalars_blob):
            market.chain.put_blob(blob, b"")
        tensors = [tensor_content(state[one]) for one in sorted(state)]
        roots = tuple(map(tensor_root, tensors))
        market.chain.chain.submit(SUBMITTER, tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), b"", roots))
        urls = tuple(tasks.Location(tiny.spec.start, site.url + one) for one in ("noise", "other", "state"))
        name = compute_task_id(tiny.spec)
        market.chain.chain.submit(SUBMITTER, tasks.Locate(name, urls))

        market.run_until(name, "training")
        assert roots[0] in market.chain.blobs, "the solver left copies with its node"
        market.run_until(name, "proved")
        manifest = decode_manifest(market.chain.blobs[market.chain.read(proofs.PROOFS, name).manifest])
        solver.uploader.upload_requested = lambda names: None  # as a solver that uploads nothing on request
        for root in (*roots, manifest.states[0].blob):
            market.chain.blobs.pop(root, None)
        task = market.run_until(name, "settled", "failed", "expired")
        assert (task.status, task.slashes) == ("settled", ())
        assert [path for path, _ in site.seen] == 2 * ["/noise", "/other", "/state"], "the solver, and the verifier"


@pytest.mark.extended
def test_holders_have_the_start_state_before_a_solver_is_drawn(tmp_path: Path) -> None:
    market = Market(tmp_path, DirectChain({"blobs": BLOBS}))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    for suri in HOLDERS:
        market.holder(suri)
    base = settle_first(market)
    tiny = last_part(market, base)
    name = market.submit(tiny)
    tensors = market.chain.read(tasks.STARTS, name)
    assert len(tensors) == len(tiny.program.state)
    assert market.chain.read(blobs.ITEMS, name)[2:] == tensors
    market.run(lambda: market.task(name).status != "pooled")
    assert market.chain.read(blobs.PLACEMENTS, name).status == blobs.PLACED
    market.run_until(name, "settled")
    assert market.chain.read(tasks.STARTS, name) is None
