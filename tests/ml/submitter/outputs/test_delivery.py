"""No model, no pay, and `task verify`: the submitter's own code against the shipped workers, with real amounts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, cast

import numpy as np
import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.market import BOND
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import WIDTH, TaskTerms, key_of
from solvent.client import Client
from solvent.ml.adversaries.cheats import Forger, train_segment
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.submitter.outputs import segment_replays
from solvent.ml.submitter.outputs.verification import VerificationStatus, Verified
from solvent.ml.submitter.tasks.results import fetch_final_state, kept_folder
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import read_manifest
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.parameters import TOKEN, week_blocks
from tests.ml.submitter.outputs.players import ACQUITS, Check, watch
from tests.runtime.pallets.blobs.preset_markets import (
    FEES,
    HOLDERS,
    PRESETS,
    SOLVER,
    SUBMITTER,
    VERIFIER,
    gain,
    phase,
    playing,
    require_paid,
)

pytestmark = pytest.mark.extended
READERS = {"public": (), "private": (SOLVER, VERIFIER)}


@pytest.fixture(autouse=True)
def _own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(
        withheld_checkpoints, "GRACE_SECONDS", 0.0
    )  # seconds of the wall clock, and blobs take none here


LAST_DEMANDING = tasks.MODELS_SINCE - 1
"""The last runtime version on which the submitter demands its model."""


@contextmanager
def withholding(
    preset: str, readers: str = "public", version: int = system.RULES_VERSION, **conduct: Any
) -> Iterator[Any]:
    """A market whose solver serves every checkpoint but the last, and its task."""
    with playing(preset, version) as market:
        market.set_conduct(SOLVER, shares_model=False, **conduct)
        task = market.submit(SUBMITTER, TaskTerms(readers=READERS[readers]))
        yield market, task


@pytest.mark.parametrize("readers", READERS)
@pytest.mark.parametrize(("preset", "version"), [*((preset, LAST_DEMANDING) for preset in PRESETS), ("mainnet", 4)])
def test_a_solver_that_withholds_the_model_is_not_paid(preset: str, version: int, readers: str) -> None:
    with withholding(preset, readers, version, delivers=False) as (market, task):
        messages = watch(market, task)
        market.run(lambda: phase(market, task) == "void")
        market.step()
        record = market.task(task)
        assert market.slashes(task) == {account(SOLVER): record.estimate.solver_lock}
        assert gain(market, SOLVER) < -record.estimate.solver_lock
        assert (record.status, record.escrow) == ("pooled", record.estimate.escrow)
        assert -FEES < gain(market, SUBMITTER) < 0 < gain(market, VERIFIER)
        assert [text.split()[:2] for text in messages] == [["The", "state"], ["Demanded", "the"], ["The", "solver"]]
        assert messages[-1].endswith("did not deliver the model, and is not paid.")


@pytest.mark.parametrize("readers", READERS)
@pytest.mark.parametrize("preset", PRESETS)
def test_a_model_that_comes_only_on_demand_is_paid_for_and_outlasts_every_server(preset: str, readers: str) -> None:
    with withholding(preset, readers, LAST_DEMANDING) as (market, task):
        messages = watch(market, task)
        require_paid(market, task)
        assert messages[-1].endswith("has arrived.")
        record = market.task(task)
        price = 5 * TOKEN if preset == "mainnet" else record.estimate.listing_fee
        paid = sum(one.amount for one in record.payments if one.role != "refund")
        assert price < -gain(market, SUBMITTER) - paid < price + FEES
        market.hosts.blobs.clear()
        state = fetch_final_state(cast(Client, market.connection(SUBMITTER)), task)
        assert compute_state_root(state) == record.final_root


@pytest.mark.parametrize("readers", READERS)
def test_a_model_that_is_served_is_kept_here_and_released_for_free_once_it_has_settled(readers: str) -> None:
    with playing("testnet") as market:
        task = market.submit(SUBMITTER, TaskTerms(readers=READERS[readers]))
        market.run_to_status(task, "training")
        calls = system.nonce(market.state, account(SUBMITTER))
        messages = watch(market, task)
        market.run(lambda: phase(market, task) == "window")
        assert any((kept_folder() / task.hex()).iterdir())
        assert tasks.KEPT_MODELS.get(market.state, task).status == "kept", "this machine may be lost before the end"
        require_paid(market, task)
        market.run(lambda: not tasks.KEPT_MODELS.contains(market.state, task), 10)
        assert (messages, system.nonce(market.state, account(SUBMITTER))) == ([], calls + 1)
        market.hosts.blobs.clear()
        assert fetch_final_state(cast(Client, market.connection(SUBMITTER)), task)


@pytest.mark.parametrize("preset", PRESETS)
def test_a_solver_that_delivers_a_wrong_ciphertext_is_slashed(preset: str, monkeypatch: pytest.MonkeyPatch) -> None:
    seal = withheld_checkpoints.seal_tensor
    monkeypatch.setattr(withheld_checkpoints, "seal_tensor", lambda *given: seal(*given[:-1], bytes(len(given[-1]))))
    with withholding(preset, "private", LAST_DEMANDING) as (market, task):
        messages = watch(market, task)
        market.run(lambda: phase(market, task) == "void")
        stake = market.task(task).estimate.solver_lock
        assert market.slashes(task) == {account(SOLVER): stake}
        assert market.payments(task)[account(SUBMITTER), "challenger"] == stake // 2
        assert any("wrong ciphertext" in text for text in messages)


def test_holders_that_sign_for_a_withheld_model_do_not_get_its_solver_paid() -> None:
    with withholding("mainnet", version=LAST_DEMANDING) as (market, task):
        market.run(lambda: phase(market, task) == "window")
        for name in HOLDERS:
            market.set_conduct(name, signs_blindly=True)
            market.set_offline(name)
        market.set_offline(SOLVER)
        messages = watch(market, task)
        market.run(lambda: phase(market, task) == "void")
        assert market.slashes(task) == {account(SOLVER): market.task(task).estimate.solver_lock}
        assert sum(text.startswith("Demanded") for text in messages) == 2


@pytest.mark.parametrize(("version", "secret", "reason"), [(2, None, "before the runtime upgrade"), (4, b"", "--from")])
def test_a_client_that_cannot_demand_says_why(version: int, secret: bytes | None, reason: str) -> None:
    with withholding("testnet", version=version, delivers=False) as (market, task):
        messages = watch(market, task, secret)
        require_paid(market, task)
        assert (len(messages), messages[1].startswith("Cannot demand"), reason in messages[1]) == (2, True, True)


@pytest.mark.parametrize("readers", READERS)
@pytest.mark.parametrize("preset", PRESETS)
@pytest.mark.parametrize("is_back_in_time", [True, False])
def test_a_submitter_gets_its_model_from_its_keepers_and_releases_them(
    preset: str, readers: str, is_back_in_time: bool
) -> None:
    with withholding(preset, readers) as (market, task):
        market.run_to_status(task, "training")
        if not is_back_in_time:
            require_paid(market, task)
            market.set_offline(SOLVER)
        messages = watch(market, task)
        market.run(lambda: market.task(task).status == "settled" and not tasks.KEPT_MODELS.contains(market.state, task))
        assert market.clock < week_blocks(system.parameters(market.state))
        assert not any("Demanded" in text for text in messages)
        market.hosts.blobs.clear()
        state = fetch_final_state(cast(Client, market.connection(SUBMITTER)), task)
        assert compute_state_root(state) == market.task(task).final_root


def test_a_submitter_proves_a_wrong_ciphertext_that_its_verifier_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    seal = withheld_checkpoints.seal_tensor
    monkeypatch.setattr(withheld_checkpoints, "seal_tensor", lambda *given: seal(*given[:-1], bytes(len(given[-1]))))
    monkeypatch.setattr("solvent.ml.workers.verifier.check_ciphertext", lambda *_: None)
    with withholding("testnet", "private") as (market, task):
        market.run(lambda: phase(market, task) == "window")
        messages = watch(market, task)
        market.run(lambda: phase(market, task) == "void")
        assert market.slashes(task) == {account(SOLVER): market.task(task).estimate.solver_lock}
        assert any("wrong ciphertext" in text for text in messages)


@pytest.mark.parametrize(
    "terms", [TaskTerms(), TaskTerms(audits=1, full_audit=True, segments=4, fee=100 * TOKEN)], ids=["sampled", "full"]
)
def test_a_submitter_appeals_if_holders_sign_for_its_model_and_do_not_serve_it(terms: TaskTerms) -> None:
    with playing("mainnet") as market:
        market.solver(SOLVER, price=1)
        market.verifier(VERIFIER, price=1)
        market.set_conduct(SOLVER, shares_model=False)
        task = market.submit(SUBMITTER, terms)
        market.run_to_status(task, "training")
        for name in HOLDERS:
            market.set_conduct(name, signs_blindly=True)
        market.run(lambda: phase(market, task) == "window")
        for name in (*HOLDERS, SOLVER):
            market.set_offline(name)
        messages = watch(market, task)
        market.run(lambda: any(text.startswith("Demanded") for text in messages))
        market.set_offline(SOLVER, False)
        require_paid(market, task)
        assert sum(text.startswith("Demanded") for text in messages) == 1
        assert messages[-1].endswith("has arrived.")


# --- task verify


def plant(market: PalletMarket, segment: int, until: str = "window", **plan: Any) -> bytes:
    """Return a task whose solver has planted weights in one segment, once its audits have missed that."""

    def checkpoints(session: Session, materials: TaskInputs) -> Iterator[Tensors]:
        state = initial_state(materials)
        yield state
        for one in range(1, tasks.segment_count(materials.spec)):
            state = {"w": np.eye(WIDTH, dtype="<f4")} if one == segment else train_segment(materials, state, one)
            yield state

    market.enrol(SOLVER, "solver", partial(Solver, offer=Offer(market.price, BOND), strategy=Forger(checkpoints)))
    market.set_conduct(VERIFIER, verifier=ACQUITS)
    task = market.submit(SUBMITTER, TaskTerms(**plan))
    market.run(lambda: phase(market, task) == until)
    return task


def withhold_checkpoints(market: PalletMarket, task: bytes) -> None:
    """Let the solver serve no checkpoint but the last, unless it is demanded."""
    blobs = SealedBlobs(market.connection(SUBMITTER), lambda: (key_of(SUBMITTER),))
    for state in read_manifest(blobs, proofs.PROOFS.get(market.state, task).manifest).states[:-1]:
        market.hosts.blobs.pop(state.blob, None)
    market.set_conduct(SOLVER, shares=False)


def require_refuted(market: PalletMarket, task: bytes, result: Verified, segment: int) -> None:
    stake = market.task(task).estimate.solver_lock
    assert (result.outcome, result.false_segment) == (VerificationStatus.REFUTED, segment)
    assert (result.slashed, result.reward, market.slashes(task)[account(SOLVER)]) == (stake, stake // 2, stake)
    loss = proofs.LOSSES.get(market.state, proofs.LossKey(task, 1, account(SOLVER)))
    assert loss is not None
    assert (loss.refuted, market.task(task).status) == ((segment,), "pooled")


@pytest.mark.parametrize(
    ("preset", "segment", "readers"), [("dev", 1, "public"), ("testnet", 6, "private"), ("mainnet", 10, "public")]
)
def test_replaying_all_slashes_a_false_segment_without_any_state_of_the_solver(
    preset: str, segment: int, readers: str
) -> None:
    with playing(preset, disputes={"clock_blocks": 700}) as market:  # an acquitting verifier loses only by its clock
        task = plant(market, segment, readers=READERS[readers])
        withhold_checkpoints(market, task)
        result = Check(market, task).finish()
        require_refuted(market, task, result, segment)
        assert result.replayed == tuple(range(segment))
        assert gain(market, SUBMITTER) > result.reward - FEES
        assert not list(disputes.DEMANDS.items(market.state))


def test_a_submitter_disputes_a_false_proof_that_finds_no_verifier() -> None:
    with playing("testnet") as market:
        task = plant(market, 4, until="searching")
        market.leave(VERIFIER)
        market.run(lambda: not tasks.awaits_model(market.state, task))
        require_refuted(market, task, Check(market, task).finish(), 4)


def test_a_check_that_is_killed_after_every_block_and_segment_repeats_nothing_and_wins(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    replay = segment_replays.replay
    replayed: list[int] = []

    def replay_one(runner: Any, job: Any, start: Any) -> Any:
        if replayed[-1:] == [market.number]:
            raise OSError("killed")
        replayed.append(market.number)
        return replay(runner, job, start)

    monkeypatch.setattr(segment_replays, "replay", replay_one)
    with playing("mainnet") as market:
        task = plant(market, 8)
        check = Check(market, task)
        while check.check.result is None:
            check.start()
            market.advance(market.number + 8)
        require_refuted(market, task, check.finish(), 8)
        assert len(replayed) == 9


def test_a_sample_demands_its_states_and_finds_weights_in_the_last_segment() -> None:
    with playing("mainnet") as market:
        task = plant(market, 10)
        withhold_checkpoints(market, task)
        require_refuted(market, task, Check(market, task, segments=1).finish(), 10)
        assert [key.segment for key, _ in disputes.DEMANDS.items(market.state)] == [10]


@pytest.mark.parametrize(("segments", "count"), [(None, 11), (4, 5)])
def test_a_true_proof_is_confirmed_at_no_cost(segments: int | None, count: int) -> None:
    with playing("testnet") as market:
        task = market.submit(SUBMITTER, TaskTerms())
        market.run_to_status(task, "training")
        calls = system.nonce(market.state, account(SUBMITTER))
        result = Check(market, task, segments).finish()
        assert (result.outcome, len(result.replayed), result.replayed[-1]) == (VerificationStatus.CONFIRMED, count, 10)
        assert result.segments == 11, "a certificate counts the initialization too"
        assert result.summary.startswith("5 of 11 segments" if segments else "All 11 segments")
        require_paid(market, task)
        assert system.nonce(market.state, account(SUBMITTER)) == calls


def test_after_the_window_a_false_segment_is_still_found_and_the_user_is_told_what_that_means() -> None:
    with playing("testnet") as market:
        task = plant(market, 4)
        market.run_until(task, "settled")
        result = Check(market, task).finish()
        assert (result.outcome, result.false_segment) == (VerificationStatus.UNDISPUTED, 4)
        assert "Do not use the model. The challenge window has closed" in result.summary


def test_of_a_tolerant_task_the_reports_are_checked() -> None:
    with playing("testnet") as market:
        market.solver(SOLVER, price=1)
        market.verifier(VERIFIER, price=1)
        task = market.submit(SUBMITTER, TaskTerms(mode=tasks.TOLERANT, fee=100 * TOKEN))
        market.step()
        check = Check(market, task)
        result = check.finish()
        assert result.outcome == VerificationStatus.CONFIRMED
        assert result.summary.startswith("The reports on segments")
        assert any("is tolerant" in text for text in check.messages)
