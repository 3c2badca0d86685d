"""Solvers and verifiers try to break what docs/design/guarantees.md promises a submitter, against Solvent's workers."""

from __future__ import annotations

from collections.abc import Collection
from math import comb
from pathlib import Path
from typing import NamedTuple, cast

import pytest

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.client import Client
from solvent.ml.submitter.outputs.verification import VerificationStatus
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import read_manifest
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import disputes, proofs, tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.ml.submitter.outputs.players import ACQUITS, Check, watch
from tests.runtime.pallets.blobs.preset_markets import (
    HOLDERS,
    SHORT_WEEK,
    SOLVER,
    STRANGER,
    SUBMITTER,
    VERIFIER,
    gain,
    phase,
    playing,
)

pytestmark = pytest.mark.extended
CHEAT = HOLDERS[0]
SECOND_SOLVER = HOLDERS[1]
NO_JACKPOTS = {"forced_rarity": 2**31}


@pytest.fixture(autouse=True)
def _own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(
        withheld_checkpoints, "GRACE_SECONDS", 0.0
    )  # seconds of the wall clock, and blobs take none here


# --- the model


def name_untrained_weights(market: PalletMarket) -> None:
    """Let the solver register true roots, with a manifest that lists the file of its first checkpoint as the model."""

    def forge(name: str, call: Record) -> Record:
        if not isinstance(call, proofs.RegisterProof):
            return call
        line = market.connection(name)
        manifest = read_manifest(line, call.manifest)
        first, *between, last = manifest.states
        forged = replace(manifest, states=(first, *between, replace(last, blob=first.blob, size=first.size)))
        return replace(call, manifest=line.put_blob(encode(forged), secret_key_of(name)))

    market.set_conduct(SOLVER, filter=forge)


def download(market: PalletMarket, task: bytes) -> bytes:
    """Return the root of the state that the submitter's client hands out as the result."""
    return compute_state_root(fetch_final_state(cast(Client, market.connection(SUBMITTER)), task))


def test_other_weights_that_a_solver_offers_as_the_model_are_refused(version: int) -> None:
    with playing("testnet", version) as market:
        name_untrained_weights(market)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run_until(task, "settled")
        if version >= tasks.MODELS_SINCE:  # the true weights were placed before the audit
            assert download(market, task) == market.task(task).final_root
            return
        with pytest.raises(ArtifactError):
            download(market, task)


def test_a_solver_that_offers_other_weights_is_paid_only_after_it_has_delivered_the_true_ones(version: int) -> None:
    with playing("testnet", version) as market:
        name_untrained_weights(market)
        task = market.submit(SUBMITTER, TaskTerms())
        messages = watch(market, task)
        market.run(lambda: phase(market, task) == "window")
        is_placed = tasks.MODELS.contains(market.state, task) and not tasks.awaits_model(market.state, task)
        record = market.run_until(task, "settled")
        was_demanded = any(message.startswith("Demanded") for message in messages)
        assert (is_placed, was_demanded) == (version >= tasks.MODELS_SINCE, version < tasks.MODELS_SINCE)
        assert download(market, task) == record.final_root


# --- the price


def replace_solver(market: PalletMarket, declares: int) -> None:
    """Replace the market's solver by `CHEAT`, which declares that runtime version, or none for 0."""
    market.leave(SOLVER)
    market.solver(CHEAT)
    market.set_conduct(CHEAT, declares=declares)


@pytest.mark.parametrize("declared", [0, 4], ids=["spared", "slashed"])
def test_failed_solvers_and_demands_of_third_parties_do_not_raise_the_price(version: int, declared: int) -> None:
    """The first solver lets a stranger's demand fail. The second asks the limit, and has every state demanded."""
    with playing("testnet", version, disputes=SHORT_WEEK) as market:
        replace_solver(market, declared)
        market.set_conduct(CHEAT, delivers=False)
        task = market.submit(SUBMITTER, TaskTerms())
        fee = market.step()[0].fee
        quoted = market.task(task).estimate.escrow
        market.run(lambda: phase(market, task) == "window")
        assert market.step([(STRANGER, disputes.DemandState(task, 2, b""))])[0].ok
        market.run(lambda: phase(market, task) == "void")
        assert bool(market.slashes(task)) == bool(declared)
        market.solver(SECOND_SOLVER)
        market.run(lambda: phase(market, task) == "window")
        last = 10 if version >= tasks.MODELS_SINCE else 11  # the chain has demanded the final state itself
        demands = [(STRANGER, disputes.DemandState(task, segment, b"")) for segment in range(1, last + 1)]
        assert all(sent.ok for sent in market.step(demands))

        paid_before = 0
        while market.task(task).status != "settled":
            paid_before = -gain(market, SUBMITTER) - fee
            market.advance()

        record = market.task(task)
        assert (record.attempt, record.solver) == (2, account(SECOND_SOLVER))
        assert paid_before <= record.estimate.jackpot_fee, "only the pot's share may leave before settlement"
        assert record.estimate.solver_fee < -gain(market, SUBMITTER) - fee <= quoted


# --- a false segment


def escape_by_a_failed_demand(market: PalletMarket, task: bytes) -> None:
    """Let the solver ignore its friend's demand, which voids the proof of an undeclared solver without a slash."""
    market.set_conduct(CHEAT, filter=lambda _, call: None if isinstance(call, disputes.PlaceState) else call)
    assert market.step([(STRANGER, disputes.DemandState(task, 10, b""))])[0].ok


@pytest.mark.parametrize("declared", [0, 4])
def test_a_cheat_that_voids_its_own_proof_while_it_is_challenged_still_loses_its_stake(
    version: int, declared: int
) -> None:
    with playing("testnet", version, disputes=SHORT_WEEK) as market:
        replace_solver(market, declared)
        market.set_conduct(CHEAT, false_segments=[6])
        market.set_conduct(VERIFIER, verifier=ACQUITS)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: phase(market, task) == "window")
        escape_by_a_failed_demand(market, task)
        result = Check(market, task).finish()
        market.run(lambda: phase(market, task) == "void")
        assert result.outcome == VerificationStatus.REFUTED
        assert market.slashes(task)[account(CHEAT)] == market.task(task).estimate.solver_lock


# --- what cheating is worth


class Cheat(NamedTuple):
    """How a false proof ended: what the solver and its verifier gained together, and what the task was promised."""

    is_caught: bool
    gain: int
    assurance: tasks.Assurance


def play_cheat(plan: TaskTerms, false_segments: Collection[int], verifier_acquits: bool) -> Cheat:
    """Play one false proof. The verifier is the only challenger, and shares all that it wins with the cheat."""
    with playing("testnet", market=NO_JACKPOTS) as market:
        market.set_conduct(SOLVER, false_segments=false_segments)
        if verifier_acquits:
            market.set_conduct(VERIFIER, verifier=ACQUITS)
        task = market.submit(SUBMITTER, plan)
        market.run(lambda: phase(market, task) in ("void", "done"))
        record = market.task(task)
        assurance = tasks.assurance_of(record.spec, record.estimate, workers.parameters(market.state), plan.options)
        return Cheat(phase(market, task) == "void", gain(market, SOLVER) + gain(market, VERIFIER), assurance)


def measure_penalty(plan: TaskTerms, false_segments: Collection[int]) -> tuple[int, tasks.Assurance]:
    """Return how much less a cheat and its friend have if it is caught than if it is missed, and the assurance."""
    missed = play_cheat(plan, false_segments, verifier_acquits=True)
    assert not missed.is_caught
    games = (play_cheat(plan._replace(salt=salt), false_segments, verifier_acquits=False) for salt in range(50))
    caught = next(game for game in games if game.is_caught)
    return missed.gain - caught.gain, caught.assurance


@pytest.mark.parametrize("value", [0, 1_000 * TOKEN])
def test_tampering_worth_the_stated_value_loses_although_a_fifth_colludes_and_an_accomplice_challenges(
    value: int,
) -> None:
    """tests/runtime/pallets/tasks/test_assurance.py compares the stated chance with the chain's draws."""
    plan = TaskTerms(fee=1_000 * TOKEN, deterred=value)
    penalty, assurance = measure_penalty(plan, [7])
    chance = assurance.detection / PARTS * 4 / 5
    saved_work = plan.fee / plan.segments
    assert assurance.deterred >= value
    assert assurance.deterred + saved_work < chance * penalty


@pytest.mark.parametrize("skipped", [1, 10])
def test_skipping_segments_loses_although_half_of_the_verifiers_collude(skipped: int) -> None:
    """The work costs the solver its whole fee, so that skipping saves as much as it can."""
    plan = TaskTerms(fee=1_000 * TOKEN)
    penalty, _ = measure_penalty(plan, range(1, skipped + 1))
    chance_of_draw = 1 - comb(plan.segments - skipped, plan.audits) / comb(plan.segments, plan.audits)
    saved_work = plan.fee * skipped / plan.segments
    assert saved_work < chance_of_draw / 2 * penalty
