"""Tasks are submitted only on the newest sealed runtime or a draft. What is paid already outlives a refusal."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import nn

import solvent
from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.cli.root import solvent as command
from solvent.client import Client
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.submitter import Request
from solvent.ml.submitter.accounting.journal import Journal
from solvent.ml.submitter.errors import UnsupportedRuntime
from solvent.ml.submitter.plan import Parts
from solvent.ml.submitter.pricing import task_runtime
from solvent.ml.submitter.run import Run
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import system
from solvent.runtime.parameters import DEV, TESTNET
from solvent.runtime.releases.versions import draft_version, newest_sealed
from tests.support.node import dev_process
from tests.support.notebook import Notebook
from tests.support.waiting import until

NEWEST = newest_sealed()
DATA = (torch.arange(16.0).reshape(8, 2) / 16, torch.arange(8.0).reshape(8, 1) / 8)
TASK = """
import torch
from torch import nn, optim

BATCH_SIZE, STEPS = 4, 4
DATA = (torch.arange(16.0).reshape(8, 2) / 16, torch.arange(8.0).reshape(8, 1) / 8)

def build():
    model = nn.Linear(2, 1)
    return model, nn.MSELoss(), optim.SGD(model.parameters(), lr=0.001)
"""


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch, NEWEST)) as opened:
        yield opened


@pytest.fixture
def task_file(tmp_path: Path) -> Path:
    (tmp_path / "task.py").write_text(TASK)
    return tmp_path / "task.py"


def seal_next_runtime(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_runtime, "newest_sealed", lambda: NEWEST + 1)


def train(notebook: Notebook, steps: int = 2) -> nn.Module:
    torch.manual_seed(0)
    model = nn.Linear(2, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    solvent.train(model, nn.MSELoss(), optimizer, DATA, steps=steps, compare=False, **notebook.terms)
    return model


@pytest.mark.parametrize(
    ("version", "parameters", "upgrades", "remedy"),
    [
        (1, TESTNET, [], "by a vote or in the genesis file"),
        (NEWEST - 1, TESTNET, [{"version": NEWEST, "height": hex(1200)}], "scheduled for block 1,200"),
        (NEWEST - 1, DEV, [], "Restart `solvent dev`"),
        (99, TESTNET, [], "install Solvent 0.99.0"),
    ],
)
def test_a_refusal_names_the_way_out(version: int, parameters: Any, upgrades: list[Any], remedy: str) -> None:
    stored = {system.RUNTIME_VERSION: version, system.NUMBER: 5, system.PARAMETERS: parameters}
    client: Any = SimpleNamespace(read=stored.get, call=lambda _: {"version": version, "upgrades": upgrades})
    with pytest.raises(UnsupportedRuntime, match=f"runs runtime version {version}, .*{remedy}"):
        task_runtime.require_task_runtime(client)


@pytest.fixture
def outdated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    """A machine that has sent nothing, on a chain of the runtime before the newest. Any compilation fails."""
    monkeypatch.setattr(Compilation, "__init__", lambda *_, **__: pytest.fail("it was compiled"))
    with closing(Notebook(tmp_path, monkeypatch, NEWEST - 1)) as opened:
        yield opened


@pytest.mark.extended
def test_on_an_old_runtime_a_first_call_is_refused_before_it_is_compiled(outdated: Notebook) -> None:
    with pytest.raises(UnsupportedRuntime):
        train(outdated)
    with pytest.raises(UnsupportedRuntime):
        solvent.evaluate(nn.Linear(2, 1), DATA, **outdated.terms)


@pytest.mark.extended
@pytest.mark.parametrize("name", ["estimate", "submit", "train"])
def test_on_an_old_runtime_a_file_is_refused_before_it_is_run(
    outdated: Notebook, task_file: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    task_file.write_text("raise RuntimeError('it was run')")
    with pytest.raises(UnsupportedRuntime):
        solvent.submit(task_file, budget=50, account=SUBMITTER, node=outdated.client)

    monkeypatch.setattr(f"solvent.cli.task.{name}.Client", lambda _: outdated.client)
    payer = [] if name == "estimate" else ["--from", SUBMITTER]
    refused = CliRunner().invoke(command, ["task", name, str(task_file), *payer])
    assert f"runs runtime version {NEWEST - 1}" in refused.output + str(refused.exception)


@pytest.mark.extended
def test_on_an_old_runtime_a_paid_script_gets_its_model_and_nothing_new_is_uploaded(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    paid = train(notebook)
    seal_next_runtime(monkeypatch)
    assert torch.equal(train(notebook).weight, paid.weight)

    chain = notebook.site.market.chain
    before = set(chain.blobs), chain.read(system.NONCES, account(SUBMITTER))
    with pytest.raises(UnsupportedRuntime):
        train(notebook, steps=3)
    with pytest.raises(UnsupportedRuntime):
        solvent.evaluate(paid, DATA, **notebook.terms)
    assert (set(chain.blobs), chain.read(system.NONCES, account(SUBMITTER))) == before


@pytest.mark.extended
def test_a_half_paid_run_resumes_after_the_upgrade(
    notebook: Notebook, task_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    payer: dict[str, Any] = {"account": SUBMITTER, "node": notebook.client}
    run = solvent.submit(task_file, budget=50, plan=Parts(2), request=Request(price_limit=10), **payer)
    seal_next_runtime(monkeypatch)
    with pytest.raises(UnsupportedRuntime):
        run.result()
    journal = Journal.read(run.folder)
    assert (len(journal.rounds), len(journal.entries), len(notebook.tasks)) == (1, 1, 1)

    ledger = notebook.site.ledger
    ledger.upgrades[draft_version()] = ledger.head_number + 1
    resumed = Run.open(run.name, **payer)
    resumed.result()
    (first, _), (second, continued) = notebook.tasks.items()
    assert (resumed.journal.latest, continued.base) == (second, first)


@pytest.mark.story
def test_a_new_development_chain_makes_a_block_at_once_and_takes_a_private_task(task_file: Path) -> None:
    readers = [word for name in ("//Solver", "//Verifier") for word in ("--for", to_ss58(account(name)))]
    with dev_process("--tmp", "--block-time", "60") as (_, url), Client(url) as client, ThreadPoolExecutor(1) as pool:
        first_block = pool.submit(until, lambda: client.read(system.NUMBER) >= 1, 50)  # sooner than an idle one
        arguments = ["task", "submit", str(task_file), "--from", "//Submitter", "--yes", "--url", url, *readers]
        done = CliRunner().invoke(command, arguments)
        first_block.result()
    assert done.exit_code == 0, done.output
