"""`solvent.train` as a notebook calls it: once, again, after an interruption, and by mistake."""

from __future__ import annotations

import re
import subprocess
import sys
import traceback
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NoReturn
from unittest.mock import Mock

import pytest
import torch
from click.testing import CliRunner
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.cli.ports import reserve_port
from solvent.cli.task.main import command
from solvent.client import Client
from solvent.errors import NodeUnreachable
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter import Request, Submitter
from solvent.ml.submitter.accounting.task_names import find_task
from solvent.ml.submitter.engine import pay_once
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.tasks import snapshots
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import groups, tasks
from tests.support.chain import account
from tests.support.evaluations import MergingLora, terms_of
from tests.support.node import running_node
from tests.support.notebook import Notebook
from tests.support.printed import join_lines
from tests.support.restarts import restart_process
from tests.support.seeds import start_unseeded
from tests.support.submitting import list_task_ids
from tests.support.terminals import blocks

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "tutorials" / "first-task.md"
X = torch.arange(240, dtype=torch.float32).reshape(40, 6) / 240
Y = (X[:, 0] > 0.5).long()


def setup(seed: int = 0) -> tuple[nn.Module, nn.Module, torch.optim.Optimizer]:
    """What an unseeded notebook has after its first cells."""
    start_unseeded(seed)
    model = nn.Sequential(nn.Linear(6, 8), nn.ReLU(), nn.Linear(8, 2))
    return model, nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters(), lr=0.05)


def same(one: nn.Module, other: nn.Module) -> bool:
    return all(map(torch.equal, one.state_dict().values(), other.state_dict().values()))


@pytest.fixture
def node(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOLVENT_URL", url)


@pytest.mark.extended
@pytest.mark.usefixtures("node")
def test_a_call_trains_the_users_own_model_and_the_same_call_pays_once(
    me: Submitter, capsys: pytest.CaptureFixture[str]
) -> None:
    model, loss, optimizer = setup()
    loader = DataLoader(TensorDataset(X, Y), batch_size=10, shuffle=True)
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, T_max=60)
    right = {"right": lambda outputs, targets: (outputs.argmax(1) == targets).float().mean()}
    more: dict[str, Any] = {"epochs": 15, "validation": (X[::2], Y[::2]), "metrics": right, "name": "halves"}
    assert solvent.train(model, loss, optimizer, loader, scheduler=scheduler, budget=2, **more) is model
    output = join_lines(capsys.readouterr().out)
    score = (model(X[::2]).argmax(1) == Y[::2]).float().mean().item()
    assert score > 0.7
    assert "\n60 updates of 10 samples cost at most 0." in output
    assert f"on 20 held-out samples: accuracy {score:.1%}, right {score:.4g}." in output
    (name,) = list_task_ids(me)
    assert me.client.read(tasks.NAMES, name) == "halves"
    assert find_task("halves", me.client) == name
    again, loss, optimizer = setup()  # as after a restart of the kernel
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, T_max=60)
    solvent.train(again, loss, optimizer, loader, scheduler=scheduler, **more)
    assert same(again, model)
    printed = join_lines(capsys.readouterr().out)
    assert "'halves' was submitted before, and is settled" in printed
    assert "is not paid again" in printed
    assert len(list_task_ids(me)) == 1
    with pytest.raises(InvalidRequest, match="another training"):
        solvent.train(*setup(), (X, Y), steps=5, budget=2, name="halves")


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.usefixtures("node")
def test_an_interrupted_call_is_resumed_and_a_trained_model_trains_further(
    me: Submitter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: Any, **__: Any) -> NoReturn:
        raise KeyboardInterrupt

    before, chosen = len(list_task_ids(me)), [to_ss58(account(who)) for who in ("//Solver", "//Verifier")]
    request = Request(readers=tuple(chosen))
    model, loss, optimizer = setup()
    # It is interrupted before anything is sent, and after.
    for module, function in ((pay_once, "submit_bundle"), (snapshots, "poll_task")):
        with monkeypatch.context() as patches:
            patches.setattr(module, function, interrupt)
            with pytest.raises(KeyboardInterrupt) as caught:
                solvent.train(model, loss, optimizer, (X, Y), steps=20, budget=2, request=request)
    assert "'Sequential' continues on the network" in str(caught.value)
    solvent.train(model, loss, optimizer, (X, Y), steps=20, budget=2, request=request)
    assert len(list_task_ids(me)) == before + 1
    first = find_task("Sequential", me.client)
    assert me.client.read(groups.READERS, first) is not None
    assert not same(model, setup()[0])
    solvent.train(model, loss, optimizer, (X, Y), steps=20, budget=2, name="further", request=request, accept="loop")
    assert me.client.read(tasks.TASKS, find_task("further", me.client)).spec.base == first


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.usefixtures("node")
def test_a_model_that_uploads_other_weights_after_a_restart_pays_once(
    me: Submitter, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def call(model: nn.Module | None = None, name: str | None = None) -> nn.Module:
        if model is None:
            model = nn.Linear(6, 50)
            nn.init.normal_(model.weight, std=0.02)  # nothing tells this from another checkpoint
        optimizer = torch.optim.SGD(model.parameters())
        return solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), steps=10, budget=2, name=name)

    before = len(list_task_ids(me))
    with monkeypatch.context() as patches:
        patches.setattr(snapshots, "poll_task", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            call()
    with pytest.raises(InvalidRequest, match="from other initial weights") as question:
        call()
    model = call(name=re.findall("name='(0x[0-9a-f]+)'", str(question.value))[0])
    with pytest.raises(InvalidRequest, match="already holds the result"):
        call(model)
    with pytest.raises(InvalidRequest, match="'Linear' was this training, from other initial weights"):
        call()
    assert len(list_task_ids(me)) == before + 1
    lineage = CliRunner().invoke(command, ["lineage", "Linear", "--url", url]).output
    assert "Linear" in lineage
    assert "started from uploaded weights" in " ".join(lineage.split())


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.usefixtures("node")
def test_the_tutorials_program_trains_a_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    rows = [f"{row % 3},{row % 3 + 1},{row % 7 / 10},2.5,{('iris', 'lily', 'rose')[row % 3]}" for row in range(150)]
    (tmp_path / "flowers.csv").write_text("\n".join(["stem,petal,leaf,width,kind", *rows]))
    monkeypatch.chdir(tmp_path)
    [program] = [block for block in blocks(GUIDE, "python") if "solvent.train" in block]
    exec(program, {})
    output = join_lines(capsys.readouterr().out)
    assert output.startswith("The target is 'kind' (0 iris, 1 lily, 2 rose).\n")
    assert "loss(model(input=features), kind). The input columns (features) are 'stem', 'petal', 'leaf', 'w" in output
    assert "your own loop.\n75 updates of 64 samples cost at most 0.1" in output
    assert "SOLV in transaction fees; on 30 held-out samples: accuracy " in output


def test_a_user_error_is_reported_without_internal_frames(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    model = nn.Linear(5, 2)
    with running_node(tmp_path) as (_, client):
        monkeypatch.setenv("SOLVENT_URL", client.url)
        with pytest.raises(SolventError, match=r"must have same reduction dim, but got \[40, 6\] X \[5, 2\]") as caught:
            solvent.train(model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1), (X, Y), budget=2)
    assert caught.value.__cause__ is None
    assert len(traceback.extract_tb(caught.value.__traceback__)) == 2


@pytest.mark.extended
@pytest.mark.usefixtures("node")
def test_nothing_is_paid_without_a_budget_or_an_answer(me: Submitter, monkeypatch: pytest.MonkeyPatch) -> None:
    before = len(list_task_ids(me))
    call = (*setup(), (X, Y))
    with pytest.raises(InvalidRequest, match="no argument `epoch`"):
        solvent.train(*call, epoch=3, budget=2)
    with pytest.raises(BudgetExceeded, match=r"more than `budget` 0\.0001 SOLV"):
        solvent.train(*call, steps=7, budget=0.0001)
    with pytest.raises(InvalidRequest, match=r"`budget=0\.[34]\d?`"):
        solvent.train(*call, steps=7)
    monkeypatch.setattr("builtins.input", lambda question: "n")
    with pytest.raises(BudgetExceeded, match="nothing was submitted"):
        solvent.train(*call, steps=7)
    monkeypatch.setenv("SOLVENT_URL", f"http://127.0.0.1:{reserve_port()}")
    monkeypatch.setattr("solvent.ml.submitter.run.Client", partial(Client, patience=0.0))
    with pytest.raises(NodeUnreachable, match=r"`solvent dev --workers` in a terminal, or `solvent\.dev\(\)`"):
        solvent.train(*call, steps=7)
    assert len(list_task_ids(me)) == before


@pytest.mark.extended
def test_the_package_offers_the_call_without_loading_pytorch() -> None:
    program = "import sys, solvent; assert 'train' in dir(solvent); solvent.Client; assert 'torch' not in sys.modules"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.usefixtures("node")
def test_a_loader_in_order_trains_as_in_pytorch_and_is_paid_once(
    me: Submitter, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    loader = DataLoader(TensorDataset(X[:39], torch.cat([X[:20, :1], -X[20:39, :1]])), batch_size=8)
    before = set(list_task_ids(me))
    models = [nn.Linear(6, 1, bias=False) for _ in range(3)]
    for model in models:
        nn.init.zeros_(model.weight)
    optimizers = [torch.optim.SGD(model.parameters(), lr=0.1) for model in models]
    for inputs, targets in loader:
        optimizers[0].zero_grad()
        nn.functional.mse_loss(models[0](inputs), targets).backward()
        optimizers[0].step()
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)  # only a terminal shows a short training's progress
    for model, optimizer in zip(models[1:], optimizers[1:], strict=True):
        restart_process()
        solvent.train(model, nn.MSELoss(), optimizer, loader, epochs=1, budget=2)
        torch.testing.assert_close(model.weight, models[0].weight)
    (task,) = set(list_task_ids(me)) - before
    output = join_lines(capsys.readouterr().out)
    assert "\n5 updates on recorded batches cost" in output
    assert "5/5" in output
    assert "7/7" not in output
    shown = CliRunner().invoke(command, ["losses", "0x" + task.hex()]).output
    assert shown.splitlines()[-1].startswith("5,")


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    torch.manual_seed(0)
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


class PairInEval(nn.Linear):
    def forward(self, features: torch.Tensor) -> Any:
        outputs = super().forward(features)
        return outputs if self.training else (outputs, features)


@pytest.mark.extended
@pytest.mark.parametrize("has_loss_in_eval", [True, False])
def test_the_held_out_loss_is_of_all_samples_without_dropout_or_says_otherwise(
    has_loss_in_eval: bool, notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    model = nn.Sequential(nn.Dropout(), nn.Linear(6, 1)) if has_loss_in_eval else PairInEval(6, 1)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    rows = X[:39], 9 * X[:39, :1]
    solvent.train(model, nn.MSELoss(), optimizer, rows, steps=4, batch_size=2, validation=rows, **notebook.terms)
    assert model.training
    printed = join_lines(capsys.readouterr().out)
    if has_loss_in_eval:
        assert f"on 39 held-out samples: loss {nn.functional.mse_loss(model.eval()(rows[0]), rows[1]):.4g}." in printed
    else:
        assert "(on 32 of 39 test samples, in training mode)." in printed


@pytest.mark.extended
def test_a_layer_that_merges_in_eval_is_loaded_certified_and_scored(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    model = MergingLora().eval()
    frozen = model.weight.clone()
    optimizer = torch.optim.SGD([model.adapter, model.bias], 1)
    options = {"steps": 4, "validation": (X, Y), "certify": tmp_path / "model", **notebook.terms}
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), **options)
    assert model.is_merged
    assert torch.allclose(model.weight, frozen + model.adapter)
    loss = nn.functional.cross_entropy(model(X), Y).item()
    assert f"held-out samples: loss {loss:.4g}." in join_lines(capsys.readouterr().out)
    assert solvent.evaluate(model, (X, Y), **terms_of(notebook)).metrics["loss"] == pytest.approx(loss, rel=1e-4)

    terms = terms_of(notebook)
    terms["request"] = replace(terms["request"], start=Start(fine_tunes=next(iter(notebook.tasks))))
    with pytest.raises(SolventError, match=r"eval\(\) changes the tensor weight"):
        solvent.evaluate(model, (X, Y), **terms)


class WithOwnLoss(nn.Linear):
    def forward(self, x: torch.Tensor, answers: torch.Tensor) -> Any:  # type: ignore[override]
        logits = super().forward(x)
        return logits, nn.functional.cross_entropy(logits, answers)


@pytest.mark.extended
def test_metrics_get_the_target_that_a_model_takes_for_its_own_loss(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    model = WithOwnLoss(6, 2)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    options = {"steps": 2, "metrics": {"entropy": nn.functional.cross_entropy}, "compare": False, **notebook.terms}
    loader = DataLoader(TensorDataset(X, Y), 8)
    solvent.train(model, None, optimizer, loader, validation=loader, **options)
    assert f"entropy {model(X, Y)[1].item():.4g}." in join_lines(capsys.readouterr().out)

    without_target = {"x": X, "answers": Y}
    with pytest.warns(UserWarning, match="`metrics` were not evaluated"):
        solvent.train(model, None, optimizer, without_target, validation=without_target, **options)
