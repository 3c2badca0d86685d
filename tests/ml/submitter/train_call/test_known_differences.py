"""A known difference is refused before any training or payment, unless an argument settles it or ``accept`` has it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import Tensor, nn, optim
from torch.optim import lr_scheduler
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.cli.root import solvent as command
from solvent.ml.backend.acceptance import read_accept, require_accepted
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.submitter.errors import InvalidRequest, KnownDifference, TrainingDiffers
from solvent.ml.training.differences import Difference, Kind
from tests.support.notebook import Notebook
from tests.support.releases import raise_compiler_version

X = torch.sin(torch.arange(84.0) ** 2).reshape(21, 4)
Y = (X[:, 0] > 0).long()
LOSS = nn.CrossEntropyLoss()
TASK_FILE = """
import torch
from torch import nn, optim
DATA = torch.eye(4), torch.arange(4) % 2
STEPS, BATCH_SIZE, COMPARE = 3, 2, False
def build():
    model = nn.Linear(4, 2)
    optimizer = optim.SGD(model.parameters(), 0.1)
    return model, nn.CrossEntropyLoss(), optimizer, optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
"""


class LatePenalty(nn.Module):
    """Its penalty counts filler rows, but is 0 at the first weights and near them."""

    def __init__(self) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.zeros(4, 2))

    def forward(self, x: Tensor, labels: Tensor) -> Tensor:
        logits = x @ self.weight
        excess = logits.abs() - 2
        return nn.functional.cross_entropy(logits, labels) + ((excess + excess.abs()) / 2).pow(2).mean()


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def build() -> tuple[nn.Module, nn.Module, optim.Optimizer]:
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(4, 2))
    return model, LOSS, optim.SGD(model.parameters(), 0.1)


def train_late_penalty(**keywords: Any) -> None:
    torch.manual_seed(0)
    model = LatePenalty()
    loader = DataLoader([{"x": x, "labels": y} for x, y in zip(X, Y, strict=True)], 8)
    solvent.train(model, None, optim.Adam(model.parameters(), 0.1), loader, epochs=12, **keywords)


def test_accept_takes_one_name_or_several_and_lists_them_for_any_other() -> None:
    assert read_accept("loop", certifies=True) == {Kind.LOOP}
    assert read_accept(["loop", "data"]) == {Kind.LOOP, Kind.DATA, Kind.FOLDER}
    wrong: Any
    for wrong in ("paddings", ["loop", "all"], True):
        with pytest.raises(InvalidRequest, match="one or several of padding, step, loop, data, callback, folder"):
            solvent.train(*build(), (X, Y), local=True, accept=wrong)


def test_a_refusal_has_every_difference_that_is_not_accepted() -> None:
    differences = [Difference(kind, f"About {kind}.") for kind in (Kind.LOOP, Kind.DATA, Kind.STEP)]
    with pytest.raises(KnownDifference) as refusal:
        require_accepted(differences, {Kind.DATA})
    assert str(refusal.value).splitlines()[1:] == [
        '- About loop. To allow it, give `accept="loop"`.',
        '- About step. To allow it, give `accept="step"`.',
        "If you have written the loop, `with solvent.record(...)` certifies it on this machine, and guesses nothing.",
    ]
    require_accepted(differences, set(Kind))


def test_the_manual_has_a_row_for_each_name() -> None:
    manual = (Path(__file__).parents[4] / "docs/reference/models.md").read_text("utf-8")
    rows = manual.split("## Known differences")[1].split("\n## ")[0].splitlines()
    assert {row.split("`")[1] for row in rows if row.startswith("| `")} == set(Kind)


def test_no_steps_are_not_the_default_number() -> None:
    with pytest.raises(InvalidRequest, match="`steps` must be positive, got 0"):
        solvent.train(*build(), (X, Y), steps=0, local=True)


def test_one_of_several_processes_is_a_difference(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WORLD_SIZE", "4")
    for data in ((X, Y), DataLoader(TensorDataset(X, Y), 7)):
        ((kind, text),) = from_objects(*build(), data, steps=2, batch_size=7).refusals
        assert (kind, "set batch_size=28 instead of 7" in text) == (Kind.LOOP, True)


class OwnPlateau(lr_scheduler.ReduceLROnPlateau):
    pass


@pytest.mark.parametrize("plateau", [lr_scheduler.ReduceLROnPlateau, OwnPlateau])
def test_a_plateau_scheduler_is_a_difference_only_for_its_optimizer_in_a_single_call(plateau: Any) -> None:
    model, loss, optimizer = build()
    scheduler = plateau(optimizer)
    for data in ((X, Y), DataLoader(TensorDataset(X, Y), 7)):
        ((kind, text),) = from_objects(model, loss, scheduler.optimizer, data, steps=2).refusals
        assert (kind, "advance=True" in text) == (Kind.LOOP, True)
    assert not from_objects(model, loss, optimizer, (X, Y), steps=2, advances=True).refusals
    assert from_objects(model, loss, optimizer, (X, Y), epochs=2, advances=True).refusals
    assert not from_objects(*build(), (X, Y), steps=2).refusals


@pytest.mark.extended
@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda optimizer: lr_scheduler.ExponentialLR(optimizer, 0.5), "was not passed"),
        (lr_scheduler.ReduceLROnPlateau, "has a ReduceLROnPlateau"),
    ],
    ids=["exponential", "plateau"],
)
def test_a_loop_of_calls_may_step_its_scheduler_between_them(
    make: Any, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    model, loss, optimizer = build()
    scheduler = make(optimizer)
    with pytest.raises(KnownDifference, match=reason):
        solvent.train(model, loss, optimizer, (X, Y), steps=2, local=True, compare=False)
    capsys.readouterr()
    solvent.train(model, loss, optimizer, (X, Y), steps=2, local=True, compare=False, advance=True)
    assert scheduler.last_epoch == 0
    assert "scheduler=" not in "".join(capsys.readouterr())


@pytest.mark.extended
def test_a_shuffling_loader_makes_the_updates_of_its_loop_and_ends_its_schedule() -> None:
    model, loss, optimizer = build()
    loader = DataLoader(TensorDataset(X, Y), 20, shuffle=True)
    scheduler = lr_scheduler.CosineAnnealingLR(optimizer, 10 * len(loader))
    solvent.train(model, loss, optimizer, loader, epochs=10, scheduler=scheduler, local=True, advance=True)
    assert (scheduler.last_epoch, scheduler.get_last_lr()) == (20, [pytest.approx(0)])


@pytest.mark.extended
def test_a_paid_task_loads_without_the_name(notebook: Notebook) -> None:
    def train(**keywords: Any) -> str:
        model, loss, optimizer = build()
        scheduler = lr_scheduler.ExponentialLR(optimizer, 0.9)
        solvent.train(model, loss, optimizer, (X, Y), steps=3, scheduler=scheduler, **notebook.terms, **keywords)
        return digest_weights(model)

    assert train(accept="loop") == train() == train(accept=["loop", "data"]) == train(schedule_interval="step")
    assert len(notebook.tasks) == 1


@pytest.mark.extended
def test_a_difference_at_the_final_weights_is_not_certified_unasked(notebook: Notebook, tmp_path: Path) -> None:
    folder = tmp_path / "model"
    for _ in range(2):
        with pytest.raises(KnownDifference, match=r"(?s)not certified.*at the final weights.*drop_last=True"):
            train_late_penalty(certify=folder, **notebook.terms)
    assert not folder.exists()
    with pytest.warns(TrainingDiffers, match="at the final weights"):
        train_late_penalty(certify=folder, accept="padding", **notebook.terms)
    assert (folder / "model.safetensors").exists()
    assert len(notebook.tasks) == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_a_task_that_another_release_paid_for_is_not_refused_late(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(KnownDifference):
        train_late_penalty(**notebook.terms)
    raise_compiler_version(monkeypatch)
    with pytest.warns(TrainingDiffers):
        train_late_penalty(**notebook.terms)
    assert len(notebook.tasks) == 1


@pytest.mark.extended
def test_a_file_compiles_but_runs_and_is_submitted_only_with_the_name(notebook: Notebook, tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK_FILE)
    compiled = str(tmp_path / "compiled")
    run = CliRunner().invoke
    assert run(command, ["task", "compile", str(file), "--out", compiled]).exit_code == 0
    refused = run(command, ["task", "run", compiled])
    assert (refused.exit_code, "--accept loop" in " ".join(refused.output.split())) == (1, True)
    assert run(command, ["task", "run", compiled, "--accept", "loop"]).exit_code == 0

    terms = {"budget": 50, "request": notebook.terms["request"], "account": notebook.me.seed, "node": notebook.client}
    with pytest.raises(KnownDifference, match="SCHEDULE_INTERVAL"):
        solvent.submit(compiled, **terms)
    assert not notebook.tasks
    solvent.submit(compiled, accept="loop", **terms)
    assert len(notebook.tasks) == 1
