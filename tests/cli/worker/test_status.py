"""How a worker stands, and how it leaves, by the commands that its owner has."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from solvent.cli.worker.status import status_document
from solvent.client import Client
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.node import dev_process, solvent


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with dev_process("--tmp", "--quiet") as (_, address), Client(address) as client:
        yield client


def status(client: Client) -> dict[str, object]:
    (role,) = json.loads(solvent("worker", "status", "//Solver", "--url", client.url, "--json").stdout)["roles"]
    return dict(role)


@pytest.mark.extended
def test_status_explains_why_a_worker_gets_no_work_and_when_its_funds_unlock(client: Client) -> None:
    empty = solvent("worker", "status", "//Solver", "--url", client.url)
    assert "not registered" in empty.stdout
    assert "send it 10.05 SOLV" in status_document(client, bytes(32))["shortage"]
    seed, tiny = derive_seed("//Solver"), tiny_task()
    expensive = workers.Register("solver", 1000 * TOKEN, tiny.spec.price_limit + 1, 4)
    assert client.submit_and_wait(seed, "workers", expensive).ok
    call = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
    assert client.submit_and_wait(derive_seed("//Alice"), "tasks", call).ok
    found = status(client)
    assert found["standing"] is True
    limit = tiny.spec.price_limit
    assert found["passedBy"] == {f"this worker asks {limit + 1} units per gas, above the task's limit of {limit}": 1}
    assert client.submit_and_wait(seed, "workers", workers.SetAsk("solver", 1, 0)).ok
    for is_running, words in ((True, "its GPU or its cluster has failed"), (False, "it has stopped")):
        process = {"role": "solver", "running": is_running, "obstacles": [{"cause": "hardware"}], "fines": []}
        assert words in status_document(client, public_key(seed), [process])["roles"][0]["obstacle"]
    assert client.submit_and_wait(seed, "workers", workers.SetAsk("solver", 1, 4)).ok
    left = solvent("worker", "leave", "--from", "//Solver", "--url", client.url)
    assert (
        "The solver takes no more tasks.\nUnbonded the solver's bond.\n1,000 SOLV can be withdrawn from 20"
        in left.stdout
    )
    assert "unbonded" in str(status(client)["obstacle"])
    again = solvent("worker", "leave", "--from", "//Solver", "--url", client.url)
    assert again.stdout.count("\n") == 1, "only what remains"
