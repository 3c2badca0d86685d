"""The memory that workers reserve for disputes."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.workers.audit.lost_states import ProofStore
from solvent.ml.workers.resources.limits import OVERHEAD_BYTES, Limits, Need, NoRoom, Reservations
from solvent.runtime.pallets import proofs, system
from solvent.runtime.parameters import TOKEN

SOLVER, VERIFIER, SUBMITTER = "//Solver", "//Verifier", "//Submitter"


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


def test_a_need_whose_overhead_does_not_fit_reserves_nothing(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=1000, disk=0))
    with pytest.raises(NoRoom, match="--max-memory"):
        reservations.admit(bytes(32), Need(600, 0, overhead=OVERHEAD_BYTES + 401))
    assert not reservations.held
    reservations.admit(bytes(32), Need(600, 0, overhead=OVERHEAD_BYTES + 400))


def test_enough_is_spilled_for_an_audit_beside_the_overheads(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=1000, disk=1000), unload=lambda task: True)
    reservations.admit(bytes(32), Need(300, 0, stake=1, overhead=OVERHEAD_BYTES + 200))
    reservations.admit(b"\x01" * 32, Need(600, 0, stake=2))
    assert reservations.reserved_memory() == 800


def test_an_integrated_gpu_gets_no_memory_that_overheads_take(tmp_path: Path) -> None:
    reservations = Reservations(tmp_path, Limits(memory=1000, disk=0))
    reservations.admit(bytes(32), Need(300, 0, overhead=OVERHEAD_BYTES + 200))
    with pytest.raises(NoRoom, match="--max-memory"):
        reservations.reserve_unified(bytes(32), 501)
    reservations.reserve_unified(bytes(32), 500)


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
