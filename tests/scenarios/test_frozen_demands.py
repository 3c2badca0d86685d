"""Demands that cover only the tensors that training changes, on a network whose placements are too small for more."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest
from safetensors.numpy import save

from solvent.bench.market.shard_faults import REQUEST, TurnTakingClient
from solvent.client import BlobFailed
from solvent.ml.adversaries.cheats import Forger, train_segment
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.engine import pay_once
from solvent.ml.submitter.matching.detection_guarantee import FROZEN_CONDITION, summarize_guarantees
from solvent.ml.submitter.matching.worker_snapshot import take_worker_snapshot
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.plan import Parts
from solvent.ml.submitter.pricing.offer import make_offer, offer_as_is
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle, save_repository
from solvent.ml.training.hashing import compute_state_root, list_roots
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing, fetch_start
from solvent.ml.workers.inputs.task_inputs import TaskInputs, admit_task
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime.pallets import blobs, disputes, proofs, system, tasks, workers
from tests.scenarios.frozen_task import FOR_SOME, SOURCE, enrol_solver, submit_offer, with_small_placements
from tests.scenarios.holder_markets import market_with_holders
from tests.scenarios.hub_tasks import FILE, ask
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import account, secret_key_of
from tests.support.hub import REPOSITORY, running_hub

pytestmark = pytest.mark.extended
FROZEN, PLACEMENT_BYTES, CHECKPOINTS = "model.0.weight", 64 * 1024, 4


class Reluctant(SolverStrategy):
    """Trains correctly, and hands a state over only on a demand."""

    shares = False

    def take_over(self, worker: Solver) -> None:
        super().take_over(worker)
        worker._deliver = partial(deliver_openly, worker)  # type: ignore[method-assign]


def deliver_openly(solver: Solver, task_id: bytes, task: tasks.Task) -> bool:
    store = solver._store_of(task_id, task)
    return withheld_checkpoints.deliver(solver.session, solver.session.chain, task_id, task, store)


def tamper(session: Session, task_inputs: TaskInputs, checkpoint: int, name: str = FROZEN) -> Iterator[Tensors]:
    """Change a weight in one checkpoint, and train on from it. A later model gets the true frozen weight back, or it
    could not be delivered."""
    state = initial_state(task_inputs)
    true_weight = state[FROZEN].copy()
    for index in range(CHECKPOINTS):
        if index:
            state = train_segment(task_inputs, state, index)
        if index == checkpoint:
            weight = state[name].copy()
            weight.flat[5] += 1
            state = state | {name: weight}
        elif index == CHECKPOINTS - 1:
            state = state | {FROZEN: true_weight}
        yield state


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("frozen")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out")


@pytest.fixture
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(Market, "patience", 300)
    monkeypatch.setattr(withheld_checkpoints, "GRACE_SECONDS", 0.0)
    monkeypatch.setattr("solvent.runtime.releases.versions.newest_sealed", lambda: system.RULES_VERSION)
    monkeypatch.setattr(withheld_checkpoints, "_allow_seconds", lambda layout: 60.0)
    return with_small_placements(tmp_path, PLACEMENT_BYTES)


def list_placed(market: Market, task_id: bytes) -> dict[int, set[bytes]]:
    """Return the blobs that were placed for each demanded segment."""
    demands = {key.segment: demand for key, demand in market.chain.items(disputes.DEMANDS) if key.task == task_id}
    placed = {segment: market.chain.read(blobs.ITEMS, demand.placement) for segment, demand in demands.items()}
    return {segment: {item.root for item in items} for segment, items in placed.items() if items}


def is_in_window(market: Market, task_id: bytes) -> bool:
    board = market.chain.read(proofs.AUDITS, task_id)
    return board is not None and board.phase == proofs.storage.WINDOW


def test_verifiers_and_the_submitter_get_withheld_states_of_a_task_and_of_its_continuation(
    bundle: Bundle, market: Market
) -> None:
    market.verifier("//Verifier1").turn()
    enrol_solver(market, "//Solver1", Reluctant())
    delivery = Delivery(market.chain, secret_key_of(SUBMITTER))

    def train(request: Request) -> bytes:
        task_id = submit_offer(market, bundle, request)
        assert market.chain.read(tasks.NEEDS, task_id) == tasks.FROZEN_SINCE

        def has_model() -> bool:
            list(delivery.secure(task_id))
            return delivery.has_downloaded(task_id, market.task(task_id))

        market.run(lambda: is_in_window(market, task_id))
        placed = list_placed(market, task_id)
        market.run(has_model)
        assert {2, 3, 4} <= placed.keys(), "the audited states, and the model"
        assert not any(bundle.start_roots[FROZEN] in roots for roots in placed.values())
        task = market.run_until(task_id, "settled")
        assert (task.attempt, task.slashes) == (1, ())
        assert market.chain.read(proofs.AUDITS, task_id).audits[0].status == proofs.storage.PASSED
        model = fetch_final_state(market.chain, task_id)
        assert compute_state_root({name: array.copy() for name, array in model.items()}) == task.final_root
        assert np.array_equal(model[FROZEN], bundle.start[FROZEN])
        return task_id

    first = train(REQUEST)
    train(replace(REQUEST, start=Start(continues=first)))


@pytest.mark.thorough(except_cases=["served-1"])
@pytest.mark.parametrize("checkpoint", range(CHECKPOINTS - 1))
@pytest.mark.parametrize("manner", ["served", "answered", "silent"])
def test_a_solver_that_changes_a_frozen_weight_loses(
    manner: str, checkpoint: int, bundle: Bundle, market: Market
) -> None:
    class Cheat(Forger):
        shares = manner == "served"
        delivers = manner != "silent"

    market.verifier("//Verifier1").turn()
    cheat = enrol_solver(market, "//Mallory", Cheat(partial(tamper, checkpoint=checkpoint)))
    if manner == "answered":
        cheat._deliver = partial(deliver_openly, cheat)  # type: ignore[method-assign]
    task_id = submit_offer(market, bundle)
    market.run(lambda: bool(market.task(task_id).slashes))
    assert market.slashes(task_id) == {account("//Mallory"): market.task(task_id).estimate.solver_lock}
    assert market.task(task_id).status != "settled"


@pytest.mark.thorough(except_cases=["2"])
@pytest.mark.parametrize("checkpoint", range(CHECKPOINTS - 1))
def test_a_state_with_a_changed_frozen_weight_has_no_answer(checkpoint: int, bundle: Bundle, market: Market) -> None:
    """The verifier colludes, so only the demand for the false state can void the proof."""
    market.verifier("//Verifier1", "rubber-stamp").turn()
    cheat = enrol_solver(market, "//Mallory", Forger(partial(tamper, checkpoint=checkpoint)))
    task_id = submit_offer(market, bundle)
    task = market.run_until(task_id, "auditing")
    store = cheat.inputs_of(task_id, task).store
    step = checkpoint_steps(task.spec)[checkpoint]
    false_state = store.load(step, store.roots()[step])
    del market.workers["//Mallory"]
    market.run(lambda: is_in_window(market, task_id))
    chain = market.chain.chain
    segment = checkpoint + 1
    chain.submit("//Whistle", disputes.DemandState(task_id, segment, b""))

    for state in (false_state, false_state | {FROZEN: bundle.start[FROZEN]}):
        chain.reject("//Mallory", disputes.PlaceState(task_id, segment, list_roots(state)), "WrongState")
    market.run(lambda: account("//Mallory") in market.slashes(task_id))
    assert market.task(task_id).status != "settled"


def test_a_model_with_a_changed_frozen_weight_cannot_be_delivered(bundle: Bundle, market: Market) -> None:
    verifier = market.verifier("//Verifier1")
    cheat = enrol_solver(market, "//Mallory", Forger(partial(tamper, checkpoint=CHECKPOINTS - 1)))
    task_id = submit_offer(market, bundle)
    task = market.run_until(task_id, "proved")
    store = cheat.inputs_of(task_id, task).store
    false_model = store.load(task.spec.steps, store.roots()[task.spec.steps])
    del market.workers["//Mallory"]

    for state in (false_model, false_model | {FROZEN: bundle.start[FROZEN]}):
        answer = disputes.PlaceState(task_id, CHECKPOINTS, list_roots(state))
        market.chain.chain.reject("//Mallory", answer, "WrongState")
    market.run_until(task_id, "pooled")
    assert 0 < market.slashes(task_id)[account("//Mallory")] < task.estimate.solver_lock
    assert "audit_accepted" not in verifier.session.log.names()


@pytest.mark.thorough
def test_a_whistleblower_refutes_a_passed_proof_from_placed_states(bundle: Bundle, market: Market) -> None:
    class Cheat(Forger):
        shares = False

    market.verifier("//Verifier1", "rubber-stamp").turn()
    cheat = enrol_solver(market, "//Mallory", Cheat(partial(tamper, checkpoint=CHECKPOINTS - 1, name="model.2.weight")))
    cheat._deliver = partial(deliver_openly, cheat)  # type: ignore[method-assign]
    whistleblower = market.whistleblower("//Whistle", extra_segments=64, price=0)
    task_id = submit_offer(market, bundle)
    market.run(lambda: account("//Mallory") in market.slashes(task_id))
    assert "state_demanded" in whistleblower.session.log.names()
    assert account("//Whistle") in {payment.account for payment in market.task(task_id).payments}


@pytest.mark.thorough
def test_a_verifier_without_the_frozen_weights_declines_and_challenges_no_committee(
    bundle: Bundle, market: Market
) -> None:
    """A continued task has no initialisation, for which a verifier would fetch the start anyway."""
    market.verifier("//Verifier1").turn()
    market.solver("//Solver1").turn()
    first = submit_offer(market, bundle)
    market.run_until(first, "settled")
    market.leave("//Solver1", "//Verifier1")
    newcomer = market.verifier("//Verifier2")
    newcomer.turn()
    enrol_solver(market, "//Solver2", Reluctant())
    task_id = submit_offer(market, bundle, replace(REQUEST, start=Start(continues=first)))
    task = market.run_until(task_id, "training")
    del market.chain.blobs[bundle.start_roots[FROZEN]]

    del market.workers["//Verifier2"]

    def has_declined() -> bool:
        with suppress(BlobFailed):  # a worker logs this, and tries again
            newcomer.turn()
        return "declined" in newcomer.session.log.names()

    market.run(has_declined)
    assert not market.task(task_id).slashes

    final = disputes.DemandKey(task_id, CHECKPOINTS)
    assert not market.chain.read(disputes.DEMANDS, final).open, "the model is placed"
    task_inputs = admit_task(newcomer.session, task_id, task.spec, trains=False, is_taken=True)
    with pytest.raises(StateMissing, match="its frozen tensors are unavailable") as raised:
        fetch_start(newcomer.session, task_inputs, market.chain.read(proofs.PROOFS, task_id), final.segment)
    assert not raised.value.placement


def test_an_offer_leaves_frozen_weights_out_and_says_so(bundle: Bundle, market: Market) -> None:
    market.verifier("//Verifier1").turn()
    market.solver("//Solver1").turn()
    offer = make_offer(market.chain, bundle, REQUEST)
    guarantee = offer.guarantee
    assert (guarantee.omits_frozen, guarantee.warnings, offer.needs.rules) == (True, [], tasks.FROZEN_SINCE)
    assert guarantee.risk.detection > 0
    assert FROZEN_CONDITION in guarantee.sentences
    assert FROZEN_CONDITION in summarize_guarantees([guarantee], "--assurance full")
    resumed = offer_as_is(market.chain, bundle, offer.spec, offer.options, REQUEST, take_worker_snapshot(market.chain))
    assert resumed.guarantee == guarantee


@pytest.mark.parametrize(
    ("outdated", "terms"),
    [
        (("//Solver1", workers.SOLVER), {}),
        (("//Verifier1", workers.VERIFIER), {}),
        (None, {"verifiers": 2}),
        (None, {"readers": FOR_SOME}),
        (None, {"mode": tasks.TOLERANT, "precision": "fp32"}),
    ],
    ids=["old solver", "old verifier", "too few verifiers", "private", "tolerant"],
)
def test_an_offer_that_cannot_leave_frozen_weights_out_promises_nothing(
    outdated: tuple[str, str] | None, terms: dict[str, Any], bundle: Bundle, market: Market
) -> None:
    market.verifier("//Verifier1").turn()
    market.solver("//Solver1").turn()
    if outdated:
        who, role = outdated
        market.chain.chain.submit(who, workers.Declare(role, tasks.FROZEN_SINCE - 1))
    offer = make_offer(market.chain, bundle, replace(REQUEST, **terms))
    assert (offer.guarantee.omits_frozen, offer.guarantee.risk.detection) == (False, 0)
    assert offer.needs.rules < tasks.FROZEN_SINCE
    assert any("can leave its frozen weights out" in warning for warning in offer.guarantee.warnings)


def test_a_state_that_fits_a_placement_is_submitted_as_before(bundle: Bundle, market: Market) -> None:
    market = Market(market.folder)
    market.verifier("//Verifier1").turn()
    market.solver("//Solver1").turn()
    task_id = submit_offer(market, bundle)
    assert market.chain.read(tasks.FROZEN, task_id) is None
    assert market.chain.read(tasks.NEEDS, task_id) < tasks.FROZEN_SINCE


@pytest.mark.thorough
def test_a_run_pays_once_if_it_stops_before_its_journal_knows(
    bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    def copy(folder: Path, *_: object) -> Bundle:
        return Bundle.open(shutil.copytree(bundle.folder, folder))

    market.verifier("//Verifier1").turn()
    market.solver("//Solver1").turn()
    client: Any = TurnTakingClient(market.chain, lambda: market.play(lambda: False, 1))
    run = Run.create(secret_key_of(SUBMITTER), client, copy, Parts(4), REQUEST)
    run.start(run.quote.total)
    with monkeypatch.context() as crash, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        crash.setattr(pay_once, "_send_lineage", Mock(side_effect=KeyboardInterrupt))
        run.submit_round()

    resumed = Run.open(run.folder, secret_key_of(SUBMITTER), client)
    assert np.array_equal(resumed.result().state[FROZEN], bundle.start[FROZEN])
    submitted = dict(market.chain.items(tasks.TASKS))
    assert sorted(task.spec.first_step for task in submitted.values()) == [0, 4]
    assert dict(market.chain.items(tasks.FROZEN)).keys() == submitted.keys()


@pytest.mark.thorough
def test_a_base_by_reference_reaches_neither_the_node_nor_a_placement(
    bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    referring = Bundle.open(shutil.copytree(bundle.folder, market.folder / "bundle"))
    save_repository(referring.folder, REPOSITORY)
    with running_hub(market.folder / "hub", monkeypatch) as hub:
        hub.publish({FILE: save({"weight": np.array(bundle.start[FROZEN])})})
        market = with_small_placements(market.folder, PLACEMENT_BYTES, hub.reach)
        market.verifier("//Verifier1").turn()
        enrol_solver(market, "//Solver1", Reluctant())
        task_id = submit_offer(market, referring, ask(hub))
        market.run(lambda: is_in_window(market, task_id))
    assert market.chain.read(tasks.OPTIONS, task_id).base_url
    assert list_placed(market, task_id).keys() == {1, 2, 3, 4}
    assert bundle.start_roots[FROZEN] not in market.chain.blobs
    assert not market.run_until(task_id, "settled").slashes


@pytest.mark.thorough
def test_a_private_state_is_placed_and_read_whole_whatever_a_node_calls_frozen(
    bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise two tensors could share a keystream, or an honest state be rejected with some of its plaintext."""
    market = market_with_holders(market)
    solver = market.solver("//Solver1")
    task_id = submit_offer(market, bundle, replace(REQUEST, readers=FOR_SOME))
    task = market.run_until(task_id, "proved")
    del market.chain.blobs[market.chain.read(proofs.PROOFS, task_id).manifest]
    layout = solver.inputs_of(task_id, task).layout
    claimed = tuple(bundle.start_roots[name] if name == FROZEN else b"" for name in sorted(layout))
    read = market.chain.read

    def read_falsely(descriptor: Any, *key: Any, **options: Any) -> Any:
        return claimed if descriptor is tasks.FROZEN else read(descriptor, *key, **options)

    monkeypatch.setattr(market.chain, "read", read_falsely)
    market.run(lambda: is_in_window(market, task_id))
    placed = list_placed(market, task_id)
    assert [len(placed[segment]) for segment in range(1, CHECKPOINTS)] == [len(layout)] * 3
    assert not market.run_until(task_id, "settled").slashes
