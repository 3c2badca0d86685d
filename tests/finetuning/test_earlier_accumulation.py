"""A classifier that real releases trained with gradient accumulation, and that compiles to another program today."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from solvent.runtime.pallets import tasks
from tests.finetuning.processes import read_weights, running_network
from tests.support.sealed import unpack_release

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800), pytest.mark.usefixtures("library_warnings", "elsewhere")]


@pytest.mark.parametrize("version", ["0.5.0", "0.7.0"])
def test_it_replays_and_is_not_paid_again_and_a_new_task_has_its_bits(version: str, tmp_path: Path) -> None:
    release = unpack_release(version, tmp_path / "release")
    with running_network(tmp_path) as network:
        network.write_script(loads_best=False, accumulation=2)
        paid = tmp_path / "paid"
        network.start_script(paid, release)
        network.wait_for_script()
        payments = network.read_payments()
        weights = read_weights(paid)
        network.certify(paid, release)
        network.require_other_compiler(paid, version)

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
