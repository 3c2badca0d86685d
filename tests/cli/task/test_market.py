"""Looking at tasks and taking one back, against a node process."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import click
import pytest

from solvent.cli.task.options import in_options
from solvent.client import Client
from solvent.ml.submitter.pricing.task_terms import usable_interval
from solvent.ml.submitter.request import Request
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import compute_task_id
from tests.cli.sent import count_sent
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.node import dev_process, solvent


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with dev_process("--tmp", "--quiet") as (_, address):
        yield address


def submit(url: str) -> str:
    """Put a tiny task on the market, where no worker waits for it."""
    tiny = tiny_task()
    call = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
    with Client(url) as client:
        outcome = client.submit_and_wait(derive_seed("//Alice"), "tasks", call)
    assert outcome.ok, outcome.error
    return "0x" + compute_task_id(tiny.spec).hex()


@pytest.mark.extended
def test_a_task_is_listed_and_cancelled_once(url: str) -> None:
    assert solvent("task", "list", "--url", url).stdout == "No tasks.\n"
    name = submit(url)
    shown = solvent("task", "list", "--submitter", "//Alice", "--url", url)
    assert name in shown.stdout
    assert json.loads(solvent("task", "list", "--submitter", "//Bob", "--json", "--url", url).stdout) == []
    assert solvent("task", "disputes", name, "--url", url).stdout == "This task has no disputes.\n"
    waited = solvent("task", "watch", name, "--timeout", "0.5", "--url", url)
    assert (waited.returncode, "after 0.5 seconds the task is still pooled" in waited.stderr) == (1, True)

    refused = solvent("task", "cancel", name, "--from", "//Bob", "--url", url)
    assert (refused.returncode, "tasks.NotTheSubmitter" in refused.stderr) == (1, True)
    done = solvent("task", "cancel", name, "--from", "//Alice", "--url", url)
    assert (done.returncode, "refunded" in done.stdout) == (0, True)
    again = solvent("task", "cancel", name, "--from", "//Alice", "--url", url)
    assert (again.returncode, "tasks.WrongStatus" in again.stderr) == (1, True)
    (document,) = json.loads(solvent("task", "list", "--status", "cancelled", "--json", "--url", url).stdout)
    assert document["id"] == name
    misspelt = solvent("task", "list", "--status", "canceled", "--url", url)
    assert (misspelt.returncode, "--status is 'canceled'; it must be one of" in misspelt.stderr) == (2, True)


@pytest.mark.extended
def test_an_unknown_task_costs_nothing(url: str) -> None:
    sent = count_sent(url, "//Alice")
    for command in (("cancel", "0x" + "12" * 32, "--from", "//Alice"), ("disputes", "0x" + "12" * 32)):
        done = solvent("task", *command, "--url", url)
        assert (done.returncode, "has no task" in done.stderr) == (1, True)
    assert solvent("task", "disputes", "0x12", "--url", url).returncode == 2
    assert count_sent(url, "//Alice") == sent


def test_a_tolerance_needs_its_mode_and_has_default_parameters() -> None:
    assert Request(mode="tolerant").tolerance == ("bf16", 300_000_000)
    assert Request(mode="tolerant", precision="fp32").tolerance == ("fp32", 10_000_000)
    assert Request(mode="tolerant", tau_max=0.05).tolerance == ("bf16", 50_000_000)
    assert Request(mode="exact").tolerance == ("", 0)
    alone: tuple[dict[str, Any], ...] = ({"precision": "bf16"}, {"tau_max": 0.1})
    for one in alone:
        with pytest.raises(click.UsageError, match="--mode tolerant"), in_options():
            Request(mode="exact", **one)


def test_one_step_segments_become_two_steps_if_a_replay_could_not_be_proved_otherwise() -> None:
    asked = {"default_interval": 5, "steps": 10}
    assert usable_interval(Request(checkpoint_interval=1), **asked) == 2
    assert usable_interval(Request(checkpoint_interval=1, mode="tolerant"), **asked) == 1
    assert usable_interval(Request(checkpoint_interval=7), **asked) == 7
    assert usable_interval(Request(), **asked) == 5
    assert usable_interval(Request(), default_interval=5, steps=1) == 1
