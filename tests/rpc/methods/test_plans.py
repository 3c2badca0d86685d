"""RPC responses about a task of several step programs."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.rpc.views.render import hex_of
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import disputes
from solvent.runtime.pallets.tasks import storage, stored_programs
from solvent.runtime.vm.plan import PackedPlan
from tests.rpc.plan_chain import PlanChain
from tests.scenarios.market import SUBMITTER
from tests.scenarios.tiny import program_bytes
from tests.scenarios.tiny_plan import CHEAP_STEP, ORDER

RETENTION = 200


@pytest.mark.extended
@pytest.mark.thorough
def test_a_plan_is_priced_and_shown_with_the_program_of_its_dispute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(storage, "RETENTION", RETENTION)
    monkeypatch.setattr(stored_programs, "UNUSED_BLOCKS", RETENTION)
    chain = PlanChain(tmp_path)
    spec, steps = chain.plan.spec, chain.plan.steps

    task = chain.ask("tasks_get", chain.task)["result"]
    order = [steps.index_at(step) for step in range(spec.steps)]
    assert (task["plan"]["order"], task["plan"]["period"]) == (order, len(ORDER))
    listed = [(one["program"], int(one["operations"]), one["steps"]) for one in task["plan"]["programs"]]
    assert listed == [(hex_of(one.root), one.gas, order.count(index)) for index, one in enumerate(steps.programs)]
    assert len(task["program"]["state"]) == len(steps.first.state)

    packed = encode(PackedPlan(tuple(map(program_bytes, steps.programs)), steps.order))
    again = encode(replace(spec, salt=b"s" * 32)), packed, program_bytes(chain.plan.init_program)
    assert int(chain.ask("tasks_estimate", *map(hex_of, again))["result"]["escrow"]) == chain.record.estimate.escrow

    dispute = chain.ask("disputes_get", 0)["result"]
    claim = dispute["claim"]
    assert (claim["program"], claim["stepProgram"]) == (hex_of(steps.root), hex_of(steps.at(CHEAP_STEP).root))
    assert dispute["leaf"] is not None
    assert dispute["verdict"]["evidence"]["step"] == CHEAP_STEP

    chain.chain.submit(SUBMITTER, disputes.ReleaseModel(chain.plan.id, chain.record.final_root))
    for _ in range(RETENTION + 3):
        chain.chain.seal()
    assert chain.ask("tasks_get", chain.task)["result"]["plan"] is None
    pruned = chain.ask("disputes_get", 0)["error"]
    assert "was pruned" in pruned["message"]
    assert pruned["data"]["verdict"] == dispute["verdict"]
