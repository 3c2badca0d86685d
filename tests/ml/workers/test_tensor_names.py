"""Workers and tensor names that the chain allows, but a checkpoint's file does not."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness import tasks as harness
from solvent.bench.market.harness.accounts import account
from solvent.ml.training.tensor_files import METADATA_KEY
from solvent.runtime.codec import replace
from solvent.runtime.vm.program import Program
from tests.runtime.pallets.blobs.preset_markets import SOLVER, SUBMITTER, playing


def rename_weight(program: Program) -> Program:
    inputs = tuple(replace(given, name=METADATA_KEY) if given.kind == "state" else given for given in program.inputs)
    return replace(program, inputs=inputs, state=(replace(program.state[0], name=METADATA_KEY),))


@pytest.mark.extended
def test_a_solver_declines_a_task_whose_checkpoints_it_could_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(harness, "START", rename_weight(harness.START))
    with playing("testnet") as market:
        task = market.submit(SUBMITTER, harness.TaskTerms(program=rename_weight(harness.TRAINING)))
        market.step()
        market.run(lambda: account(SOLVER) in market.task(task).excluded, 100)
        assert f"no checkpoint can hold a tensor named {METADATA_KEY}" in market.log()
        assert not market.task(task).slashes
