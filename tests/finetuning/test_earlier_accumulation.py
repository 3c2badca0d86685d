"""What the real release 0.5.0 trained with gradient accumulation, whose program has another order of nodes today."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from solvent.runtime.pallets import tasks
from tests.finetuning.processes import read_weights, running_network
from tests.support.sealed import unpack_release

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800), pytest.mark.usefixtures("library_warnings", "elsewhere")]


def test_it_is_confirmed_and_not_paid_again_and_a_new_task_has_its_bits(tmp_path: Path) -> None:
    release = unpack_release("0.5.0", tmp_path / "release")
    with running_network(tmp_path) as network:
        network.write_script(loads_best=False, accumulation=2)
        paid = tmp_path / "paid"
        network.start_script(paid, release)
        network.wait_for_script()
        payments = network.read_payments()
        weights = read_weights(paid)
        network.certify(paid, release)
        network.require_script_confirmed(paid)

        for results in ("final", "out"):
            shutil.rmtree(paid / results)
        network.start_script(paid)
        network.wait_for_script()
        assert network.read_payments() == payments
        assert read_weights(paid) == weights

        network.start_script(tmp_path / "new")
        network.wait_for_script()
        assert read_weights(tmp_path / "new") == weights
        assert len({task.spec.program for _, task in network.client.items(tasks.TASKS)}) == 2
