"""The market on a network of four validators: workers as processes, a slot lottery, and finality by votes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import blobs, disputes, tasks, treasury
from tests.scenarios.real_nodes import SETTLING_SECONDS, SHORT_BEACON, final_task, has_status, submit
from tests.support.audit import require_sound_chain
from tests.support.network import Network, running_network


def start_worker(network: Network, name: str, role: str, suri: str, node: int, *options: str) -> None:
    """A worker at one of the nodes."""
    common = ("--url", network.clients[node].url, "--work-dir", str(network.folder / "workers"))
    network.processes.start(name, "worker", role, "--from", suri, *common, *options)


@pytest.mark.slow
@pytest.mark.timeout(1800)  # more than all that it may wait for
def test_a_network_of_validators_settles_an_honest_task_and_catches_a_cheat(tmp_path: Path) -> None:
    with running_network(tmp_path, 4, SHORT_BEACON) as network:
        network.until(lambda: network.all_final(1), "the first block is final on every node")
        start_worker(network, "verifier", "verifier", "//Verifier", 1)
        start_worker(network, "whistleblower", "whistleblower", "//Whistleblower", -1)
        start_worker(network, "solver", "solver", "//Solver", 0)
        settle_over_a_crash(network)
        catch_a_cheat(network)
        assert network.agree()
    require_sound_chain(tmp_path / network.members[-1].name)


def settle_over_a_crash(network: Network) -> None:
    """Two nodes, each with a worker, die while the task is on the market; both come back."""
    name = submit(network.full, 1)
    for member in (network.members[-1], network.members[0]):
        network.kill(member)
        network.start(member)
    network.until(lambda: has_status(network.full, name, "settled"), "the task settled", SETTLING_SECONDS)
    task = final_task(network.clients[0], name)
    assert task is not None
    assert (task.solver, task.attempt, task.slashes) == (public_key(derive_seed("//Solver")), 1, ())


def catch_a_cheat(network: Network) -> None:
    """The only solver on the market gets one multiplication wrong and loses its stake over it, on every node."""
    network.processes.stop("solver")
    eve = public_key(derive_seed("//Eve"))
    start_worker(network, "cheat", "solver", "//Eve", 0, "--strategy", "corrupt")
    name = submit(network.full, 2)
    network.until(lambda: has_status(network.full, name, "disputed"), "somebody disputes the proof", SETTLING_SECONDS)
    start_worker(network, "solver", "solver", "//Solver", 0)
    network.until(lambda: has_status(network.full, name, "settled"), "the task settled", SETTLING_SECONDS)
    for client in network.clients:
        network.until(lambda one=client: has_status(one, name, "settled"), "every node has it")  # type: ignore[misc]
        task = final_task(client, name)
        assert task is not None
        assert task.solver == public_key(derive_seed("//Solver"))
        assert [slash.account for slash in task.slashes if slash.account == eve] == [eve]
        assert {one.account for one in task.payments if one.role == "treasury"} == {treasury.ACCOUNT}
    verdicts = [verdict for _, verdict in network.full.items(disputes.VERDICTS)]
    assert {verdict.reason for verdict in verdicts} == {"wrong_result"}


TRAINING = """
import solvent, torch
torch.manual_seed(0)
model = torch.nn.Linear(512, 8)
data = torch.utils.data.TensorDataset(torch.randn(64, 512), torch.randint(8, (64,)))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
first = model.weight.detach().clone()
options = dict(steps=8, batch_size=8, budget=50, public=True, account="//Submitter")
solvent.train(model, torch.nn.CrossEntropyLoss(), optimizer, data, **options)
assert not torch.equal(first, model.weight)
"""


@pytest.mark.slow
@pytest.mark.timeout(1800)  # more than all that it may wait for
def test_a_submitter_switches_off_when_its_call_says_so_and_returns_for_the_model(tmp_path: Path) -> None:
    """The workers start only once the submitter and its node are off, so they get the data from the validators."""
    script, log = tmp_path / "train.py", tmp_path / "train.log"
    script.write_text(TRAINING)
    with running_network(tmp_path, 2, SHORT_BEACON) as network, log.open("w") as output:
        validator, own_node = network.clients[0], network.members[-1]
        network.until(lambda: network.all_final(1), "the first block is final on every node")
        environment = os.environ | {"SOLVENT_URL": network.full.url, "PYTHONUNBUFFERED": "1"}
        with subprocess.Popen([sys.executable, script], env=environment, stdout=output, stderr=output) as call:
            try:
                network.until(
                    lambda: "You may switch off now" in log.read_text() or call.poll() is not None,
                    "the call lets its submitter switch off",
                    SETTLING_SECONDS,
                )
            finally:
                call.kill()
        assert "You may switch off now" in log.read_text()
        network.kill(own_node)
        ((name, _),) = validator.items(tasks.TASKS)
        assert len(validator.read(blobs.ITEMS, name)) > 2, "its start is placed too"

        start_worker(network, "verifier", "verifier", "//Verifier", 1)
        start_worker(network, "solver", "solver", "//Solver", 0)
        network.until(lambda: has_status(validator, name, "settled"), "the task settled", SETTLING_SECONDS)
        network.processes.stop("solver")
        network.start(own_node)
        network.until(lambda: has_status(network.full, name, "settled"), "the submitter's node has caught up")
        resumed = subprocess.run([sys.executable, script], env=environment, stdout=output, stderr=output, check=False)
        assert resumed.returncode == 0, log.read_text()
        assert "in transaction and storage fees" in log.read_text()
        assert [task_id for task_id, _ in validator.items(tasks.TASKS)] == [name]
