"""Workers take no task whose disputes they could not play."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms
from solvent.ml.workers import solver, verifier
from solvent.ml.workers.audit.lost_states import ProofStore
from solvent.ml.workers.resources.limits import OVERHEAD_BYTES, Limits, Need, NoRoom, Reservations
from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes, proofs, system
from solvent.runtime.parameters import TOKEN
from tests.ml.dispute.odd_programs import dot

SOLVER, VERIFIER, WHISTLEBLOWER, SUBMITTER = "//Solver", "//Verifier", "//Whistleblower", "//Submitter"
HOLDERS = ("//Holder0", "//Holder1", "//Holder2")
LONG_SUM = replace(TRAINING, nodes=(*TRAINING.nodes, dot(1 << 20)))
"""Too long for clocks that are twenty times shorter than those of a live network."""


@pytest.mark.extended
@pytest.mark.parametrize("name", [SOLVER, VERIFIER, WHISTLEBLOWER])
def test_a_task_with_too_long_a_sum_is_left_without_a_fine(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # Those whose turn comes earlier are careless.
    for module in {SOLVER: (), VERIFIER: (solver,), WHISTLEBLOWER: (solver, verifier)}[name]:
        monkeypatch.setattr(module, "require_playable", lambda *_: None)
    balances = dict.fromkeys((SOLVER, VERIFIER, WHISTLEBLOWER, SUBMITTER, *HOLDERS), 10**6 * TOKEN)
    plan = TaskTerms(segments=1, interval=2, audits=1, price_limit=10_000_000, program=LONG_SUM)
    with PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", balances, faster=20) as market:
        market.price = plan.limit
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        market.whistleblower(WHISTLEBLOWER, price=0)
        for holder in HOLDERS:
            market.holder(holder)
        market.play(lambda: False, 5)
        reasons = []
        log = market.workers[name].session.log
        kind = "task_skipped" if name == WHISTLEBLOWER else "declined"

        def note(event: str, **fields: object) -> None:
            if event == kind:
                reasons.append(str(fields["reason"]))

        monkeypatch.setattr(log, "warn" if name == WHISTLEBLOWER else "event", note)
        before = market.wealth(name)

        market.submit(SUBMITTER, plan)
        market.run(lambda: reasons)
        market.play(lambda: False, 5)

        (reason,) = reasons
        assert "one element takes 1,052,672 operations, so split that sum" in reason
        assert before - market.wealth(name) < TOKEN // 10


def test_overheads_share_the_allowance_and_then_count_against_the_limit(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=1000, disk=0))
    first, second = bytes(32), b"\x01" * 32
    reservations.admit(first, Need(600, 0))
    reservations.admit(second, Need(300, 0))
    reservations.reserve_overhead(first, OVERHEAD_BYTES)

    with pytest.raises(NoRoom, match="--max-memory") as alone:
        reservations.reserve_overhead(second, OVERHEAD_BYTES + 701)
    with pytest.raises(NoRoom, match="1 other task") as together:
        reservations.reserve_overhead(second, 101)
    reservations.reserve_overhead(second, 100)

    assert (alone.value.is_lasting, together.value.is_lasting) == (True, False)


@pytest.mark.extended
def test_a_solver_takes_no_job_while_it_owes_a_long_replay() -> None:
    """On this network the tiny segment gets thousands of blocks, and the solver uses them."""
    balances = dict.fromkeys((SOLVER, VERIFIER, WHISTLEBLOWER, SUBMITTER), 10**6 * TOKEN)
    slow = {"disputes": {"gas_per_block": 1}, "blobs": {"receipts": 0}}
    with PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", balances, faster=20, parameters=slow) as market:
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        market.join(WHISTLEBLOWER, "whistleblower", "accuse")
        market.set_conduct(SOLVER, filter=lambda _, call: None if isinstance(call, disputes.Play) else call)
        disputed = market.submit(SUBMITTER, TaskTerms(segments=1, audits=1))
        market.run(lambda: disputes.LINES.contains(market.state, disputed))
        declined = market.submit(SUBMITTER, TaskTerms(salt=1))
        market.run(lambda: "Backlogged" in market.log() and account(SOLVER) in market.task(declined).excluded)
        assert not market.task(declined).slashes

        market.set_conduct(SOLVER, filter=None)
        market.run_to_status(disputed, "settled")
        market.run_to_status(market.submit(SUBMITTER, TaskTerms(salt=2)), "training", "proved", "auditing")


@pytest.mark.extended
def test_a_solver_defends_all_magnitudes_of_a_task_with_one_executor() -> None:
    balances = dict.fromkeys((SOLVER, VERIFIER, SUBMITTER), 10**6 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "testnet", balances, faster=20) as market:
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        task = market.submit(SUBMITTER, TaskTerms(mode="tolerant", segments=2, interval=1, audits=1))
        market.run(lambda: proofs.PROOFS.contains(market.state, task))
        worker = market.workers[SOLVER]
        inputs = worker.inputs_of(task, market.task(task))
        proof = proofs.PROOFS.get(market.state, task)
        job = inputs.runner(1).job
        store = ProofStore(worker.session, inputs, proof)
        first, second = (worker._build_magnitude_defender(inputs, store, segment, job).tracer for segment in (1, 2))
        assert first.runner.executor is second.runner.executor
