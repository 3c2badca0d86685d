"""A fine-tune ends with the same bits and price after its processes are killed, or its script changes the release."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.runtime.pallets import tasks
from tests.finetuning.processes import Network, read_weights, running_network
from tests.support.sealed import unpack_release

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("library_warnings", "elsewhere"),
    pytest.mark.parametrize("loads_best", [False, True], ids=["last", "best"]),
]


@pytest.fixture
def network(tmp_path: Path, loads_best: bool) -> Iterator[Network]:
    with running_network(tmp_path) as started:
        started.write_script(loads_best)
        yield started


def test_a_killed_solver_node_and_script_change_neither_the_bits_nor_the_price(
    network: Network, tmp_path: Path, loads_best: bool
) -> None:
    killed = tmp_path / "killed"
    network.start_script(killed)
    network.pass_checkpoints(2)
    network.kill("solver")  # in the first epoch
    network.start_worker("solver", pauses=True)
    network.pass_checkpoints(5)
    network.kill("node")  # in the second
    network.start_node()
    network.pass_checkpoints(2)
    network.kill("script")  # later in the second, and it stays away until its tasks are over
    network.wait_until_settled()
    network.start_script(killed)
    network.wait_for_script()

    payments = network.read_payments()
    assert payments.tasks == (3 if loads_best else 1)
    assert '"resumed"' in network.processes.children["solver"].tail(1000)
    for _, task in network.client.items(tasks.TASKS):
        assert (task.attempt, task.slashes) == (1, ())
        assert not task.spec.base  # no part has waited for the one before
    network.certify(killed)
    network.require_script_confirmed(killed)

    network.start_script(tmp_path / "undisturbed")
    network.wait_for_script()
    assert network.read_payments() == tuple(2 * amount for amount in payments)
    assert len(set(read_weights(killed).values())) == 3  # one state for each epoch
    assert read_weights(killed) == read_weights(tmp_path / "undisturbed")


def test_what_0_4_0_paid_for_replays_and_is_not_paid_again_and_what_it_began_resumes(
    network: Network, tmp_path: Path
) -> None:
    release = unpack_release("0.4.0", tmp_path / "release")
    finished = tmp_path / "finished"
    network.start_script(finished, release)
    network.wait_for_script()
    payments = network.read_payments()
    weights = read_weights(finished)
    assert len(set(weights.values())) == payments.tasks == 3  # one for each epoch
    network.certify(finished, release)
    network.require_other_compiler(finished, "like those of 0.4.0")

    for results in ("final", "out"):
        shutil.rmtree(finished / results)
    network.start_script(finished)
    network.wait_for_script()
    assert network.read_payments() == payments
    assert read_weights(finished) == weights

    interrupted = tmp_path / "interrupted"
    network.start_script(interrupted, release)
    network.pass_checkpoints(8)
    network.kill("script")  # in the second epoch
    network.start_script(interrupted)
    network.wait_for_script()
    assert network.read_payments().tasks == 2 * payments.tasks
    assert read_weights(interrupted) == weights
    network.certify(interrupted)
    network.require_other_compiler(interrupted, "does not name the release")
