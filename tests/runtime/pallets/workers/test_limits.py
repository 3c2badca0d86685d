"""A worker stands only for draws whose tasks fit into the limits that it has stated."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import Record, replace
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.vm.check import check_program
from tests.runtime.market import tolerant
from tests.runtime.market.market import BOND, SOLVERS, SPEC, VERIFIERS, Market, init_program, training_program
from tests.support.chain import account

PROGRAMS = (check_program(training_program()), check_program(init_program()))
FOOTPRINT = tasks.compute_footprint(SPEC, PROGRAMS)


def limit_calls(*names: str, memory: int = 0, disk: int = 0) -> list[tuple[str, Record]]:
    """That these workers have so many bytes more than the task takes in their role."""
    calls: list[tuple[str, Record]] = []
    for who in names:
        role = "solver" if who in SOLVERS else "verifier"
        needed = FOOTPRINT.of(role)
        calls.append((who, workers.SetLimits(role, needed.memory + memory, needed.disk + disk)))
    return calls


def test_a_worker_declares_its_limits_and_they_are_deleted_with_its_role() -> None:
    market, key = Market(solvers=1), (account("//Solver0"), "solver")
    market.submit("//Solver0", workers.SetLimits("solver", 5, 7))
    assert workers.LIMITS.get(market.state, key) == workers.Limits(memory=5, disk=7)
    market.reject("//Solver0", workers.SetLimits("verifier", 5, 7), "NotRegistered")
    market.submit("//Solver0", workers.Unbond("solver", BOND))
    market.skip(6)
    market.submit("//Solver0", workers.Withdraw("solver"))
    assert workers.LIMITS.get(market.state, key) is None


@pytest.mark.parametrize("lack", [{"memory": -1}, {"disk": -1}])
def test_a_worker_one_byte_short_is_skipped_and_one_with_enough_or_no_limits_is_drawn(lack: dict[str, int]) -> None:
    market, able = Market(solvers=5, verifiers=6), ["//Solver3", "//Verifier1", "//Verifier4"]
    short = sorted({*SOLVERS[:5], *VERIFIERS} - {*able})
    market.author(*limit_calls(*short, **lack), *limit_calls("//Solver3", "//Verifier1"))
    market.to_settled()
    assert tasks.FOOTPRINTS.get(market.state, market.task) == FOOTPRINT
    assert [market.solver, *sorted(market.auditors())] == able
    assert market.record.attempt == 1


def test_a_solver_needs_the_disk_for_its_checkpoints_and_a_verifier_does_not() -> None:
    assert FOOTPRINT.of("solver").disk - FOOTPRINT.of("verifier").disk == FOOTPRINT.checkpoints > 0


def test_a_task_is_not_trained_until_enough_verifiers_have_the_resources_for_it() -> None:
    market = Market(solvers=1, verifiers=2)
    market.author(*limit_calls("//Verifier0", disk=-1))
    market.to_pooled()
    market.skip(5)
    assert market.record.status == "pooled"
    market.author(*limit_calls("//Verifier0"))
    market.until("assigned")


def test_a_tolerant_task_is_profiled_by_a_verifier_with_enough_resources() -> None:
    market = tolerant.Tolerant()
    others = [who for who in VERIFIERS if workers.WORKERS.contains(market.state, (account(who), "verifier"))]
    others.remove("//Verifier2")
    market.author(*((who, workers.SetLimits("verifier", 1, 1)) for who in others))
    market.to_profiling()
    assert market.profiler == "//Verifier2"


def test_nobody_gets_into_a_draw_by_raising_its_limits_after_it_began() -> None:
    market = Market(solvers=1)
    market.author(*limit_calls("//Solver0", disk=-1))
    market.to_pooled()
    began = market.record.since
    market.author(*limit_calls("//Solver0"))

    def count(before: int) -> int:
        asks = workers.standing_asks(market.state, "solver", 10**9, 0, before, ())
        return len(tasks.filter_by_footprint(market.state, market.task, "solver", asks))

    assert (count(began), count(market.number)) == (0, 1)


def test_the_footprint_of_a_huge_task_saturates() -> None:
    huge = replace(SPEC, scalar_names=("rate",), scalar_rows=2**63 - 1)
    assert tasks.compute_footprint(huge, PROGRAMS).of("solver") == workers.Limits(2**63 - 1, 2**63 - 1)
