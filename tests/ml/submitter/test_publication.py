"""Nothing is published unasked."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import nn, optim

import solvent
from solvent.cli.task.main import command
from solvent.client import Client
from solvent.development import is_on_loopback
from solvent.ml.submitter import Request
from solvent.ml.submitter.engine import publication
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.run import Run
from tests.scenarios.market import SUBMITTER
from tests.support.node import running_node
from tests.support.notebook import Notebook
from tests.support.task_sources import BUDGET_TASK

X = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
Y = (X[:, 0] > 0).long()
REFUSAL = "could read this task's data and model.*`public=True`.*`readers`"


@pytest.fixture
def network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    """A market that the submitter takes for another machine's."""
    monkeypatch.chdir(tmp_path)
    Path("line.py").write_text(BUDGET_TASK)
    monkeypatch.setattr(publication, "Client", object)
    monkeypatch.setattr(publication, "is_on_loopback", lambda _: False)
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        yield notebook


def build() -> nn.Module:
    torch.manual_seed(0)
    return nn.Linear(3, 2)


def train(terms: dict[str, Any], rows: int = 16) -> None:
    model = build()
    data = (X[:rows], Y[:rows])
    solvent.train(
        model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), 0.1), data, steps=2, batch_size=4, **terms
    )


def evaluate(terms: dict[str, Any], rows: int = 16) -> None:
    solvent.evaluate(build(), (X[:rows], Y[:rows]), **terms)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("http://localhost:9944,ws://[::1]:9944,http://127.0.0.2:9944", True),
        ("http://127.0.0.1:9944,https://rpc.example.org", False),
        ("http://192.0.2.1:9944", False),
    ],
)
def test_a_client_is_on_loopback_only_if_all_its_nodes_are(url: str, expected: bool) -> None:
    with Client(url) as client:  # it sends nothing
        assert is_on_loopback(client) == expected


@pytest.mark.extended
def test_only_a_development_genesis_needs_no_consent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_node(tmp_path) as (_, client):
        assert not publication.lacks_consent(client, Request())
        monkeypatch.setattr(publication, "is_development_chain", lambda _: False)
        requests = (Request(), Request(public=True), Request(readers=("lab",)))
        assert [publication.lacks_consent(client, request) for request in requests] == [True, False, False]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["train"])
@pytest.mark.parametrize("call", [train, evaluate])
def test_a_call_needs_consent_unless_it_resumes(call: Callable[..., None], network: Notebook) -> None:
    blobs = network.site.market.chain.blobs
    before = set(blobs)
    with pytest.raises(InvalidRequest, match=REFUSAL):
        call(network.terms)
    assert (network.tasks, set(blobs)) == ({}, before)

    call(network.terms | {"public": True})
    call(network.terms)
    before = set(blobs)
    with pytest.raises(InvalidRequest, match=REFUSAL):
        call(network.terms, rows=12)
    assert (len(network.tasks), set(blobs)) == (1, before)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_run_needs_consent_to_start_and_none_to_resume(network: Notebook) -> None:
    where: dict[str, Any] = {"account": SUBMITTER, "node": network.client}
    with pytest.raises(InvalidRequest, match=REFUSAL):
        solvent.submit("missing.py", budget=50, **where)
    with pytest.raises(InvalidRequest, match=REFUSAL):
        Run.create(network.me.seed, network.client, "line.py").start(50 * 10**9)
    assert not network.tasks

    run = solvent.submit("line.py", budget=50, request=Request(price_limit=10), public=True, **where)
    with run.editing() as journal:
        del journal.request["public"]  # as 0.7.0 wrote it
    assert Run.open(run.name, **where).result().name in network.tasks


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["submit"])
@pytest.mark.parametrize("words", ["submit", "train", "train --parallel 2", "sweep --set lr=0.1,0.2", "evaluate"])
def test_yes_does_not_imply_public(words: str, network: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = [*words.split(), "line.py", "--from", SUBMITTER, "--yes", "--json"]
    command.get_command(None, arguments[0])
    monkeypatch.setattr(sys.modules[f"solvent.cli.task.{arguments[0]}"], "Client", lambda _: network.client)

    result = CliRunner().invoke(command, arguments)

    assert (result.exit_code, network.tasks) == (2, {})
    assert {"--public.", "--for."} <= set(result.stderr.split())
