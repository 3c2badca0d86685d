"""A script that release 0.5.0 has paid for is found, is not locked out, and is told if its training was wrong."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, TensorDataset, default_collate

import solvent
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.submitter.errors import TrainingDiffers
from solvent.ml.submitter.train_call.reuse.earlier_releases import earlier_calls
from solvent.runtime.errors import SolventError
from tests.ml.samples.rare_noise import RareNoise
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(84.0) ** 2).reshape(21, 4)
ROWS = TensorDataset(X, (X[:, 0] > 0).long())
Loss = Callable[[Tensor, Tensor], Tensor]


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def train(notebook: Notebook, loss: Loss, rate: float = 0.1, collate: Any = None, **keywords: Any) -> Tensor:
    model = nn.Linear(4, 2)
    for parameter in model.parameters():
        nn.init.zeros_(parameter)
    optimizer = torch.optim.SGD(model.parameters(), rate)
    solvent.train(
        model, loss, optimizer, DataLoader(ROWS, 8, collate_fn=collate), epochs=2, **notebook.terms | keywords
    )
    return model.weight.detach()


def penalise_logits(logits: Tensor, labels: Tensor) -> Tensor:
    return cross_entropy(logits, labels) + logits.pow(2).mean()


def test_a_script_whose_batches_are_arranged_differently_today_is_warned_and_pays_only_under_another_name(
    notebook: Notebook,
) -> None:
    with compiling_as_0_5(), pytest.warns(TrainingDiffers, match="at the final weights"):
        paid = train(notebook, penalise_logits, compare=False)
    for _ in range(2):
        with pytest.warns(TrainingDiffers) as warned:
            assert torch.equal(train(notebook, penalise_logits), paid)
        assert ["Release 0.5.0" in str(warning.message) for warning in warned] == [True, False]
        assert {warning.filename for warning in warned} == {__file__}
    assert len(notebook.tasks) == 1

    assert not torch.equal(train(notebook, penalise_logits, name="right"), paid)
    assert len(notebook.tasks) == 2


def test_a_new_refusal_locks_no_paid_script_out(notebook: Notebook) -> None:
    def rewind(logits: Tensor, labels: Tensor) -> Tensor:
        with torch.random.fork_rng(devices=[]):
            noise = torch.rand_like(logits)
        return cross_entropy(logits + noise - torch.rand_like(logits), labels)

    with compiling_as_0_5():
        paid = train(notebook, rewind, compare=False)
    with pytest.warns(TrainingDiffers, match="Release 0.5.0.*generator.*may refuse it"):
        assert torch.equal(train(notebook, rewind), paid)
    with pytest.raises(SolventError, match="generator"):
        train(notebook, rewind, name="again")
    with pytest.raises(SolventError, match="generator"):
        train(notebook, rewind, rate=0.2)
    assert len(notebook.tasks) == 1


def test_a_failing_check_locks_no_paid_script_out(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: Any) -> None:
        raise MemoryError

    with compiling_as_0_5():
        paid = train(notebook, cross_entropy, compare=False)
    monkeypatch.setattr(earlier_calls, "rearrange", fail)
    with pytest.warns(TrainingDiffers, match="Checking it again failed with MemoryError"):
        assert torch.equal(train(notebook, cross_entropy), paid)
    assert len(notebook.tasks) == 1


def test_a_script_that_was_right_gets_no_warning_and_another_one_reads_its_loader_no_more_often(
    notebook: Notebook,
) -> None:
    reads = []

    def collate(rows: list[Any]) -> Any:
        reads.append(len(rows))
        return default_collate(rows)

    with compiling_as_0_5():
        paid = train(notebook, cross_entropy, collate=collate, compare=False)
    first_reads = len(reads)
    train(notebook, cross_entropy, rate=0.2, collate=collate, compare=False)
    assert len(reads) == 2 * first_reads
    assert torch.equal(train(notebook, cross_entropy, collate=collate), paid)
    assert len(notebook.tasks) == 2


def test_a_loop_of_rounds_finds_the_paid_ones_and_trains_further(notebook: Notebook) -> None:
    def train_rounds(count: int) -> None:
        torch.manual_seed(0)
        model = nn.Linear(4, 2)
        optimizer = torch.optim.Adam(model.parameters())
        for _ in range(count):
            solvent.train(
                model, cross_entropy, optimizer, DataLoader(ROWS, 8), epochs=1, advance=True, **notebook.terms
            )

    with compiling_as_0_5():
        train_rounds(2)
    train_rounds(3)
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
def test_a_script_whose_samples_are_recorded_only_today_is_found_and_warned(notebook: Notebook) -> None:
    def train_on_rare_noise(**keywords: Any) -> None:
        model = nn.Linear(3, 3)
        for parameter in model.parameters():
            nn.init.zeros_(parameter)
        loader = DataLoader(RareNoise(np.random.default_rng(0).random), 8, shuffle=True)
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        solvent.train(model, cross_entropy, optimizer, loader, steps=4, **notebook.terms | keywords)

    with compiling_as_0_5():
        train_on_rare_noise(compare=False)
    with pytest.warns(TrainingDiffers, match="Release 0.5.0.*read each sample once"):
        train_on_rare_noise()
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("fault", ["`.data`", "writes into bias", "an epoch of the loader has 3"])
def test_a_script_with_a_lost_write_or_a_short_epoch_is_found_and_warned(notebook: Notebook, fault: str) -> None:
    def write(layer: Any, _: Any) -> None:
        if "data" in fault:
            layer.weight.data = layer.weight.data.clamp(-9, 9)
        elif "bias" in fault:
            layer.bias.add_(0.1)

    def run(**keywords: Any) -> None:
        torch.manual_seed(0)
        model = nn.Linear(4, 2)
        model.bias.requires_grad_(False)
        model.register_forward_pre_hook(write)
        optimizer = torch.optim.SGD([model.weight], 0.1)
        if "epoch" in fault:
            keywords |= {"scheduler": torch.optim.lr_scheduler.StepLR(optimizer, 1), "schedule_interval": "epoch"}
        loader = DataLoader(ROWS, 8, shuffle=True)
        solvent.train(model, cross_entropy, optimizer, loader, steps=6, **notebook.terms | keywords)

    with compiling_as_0_5():
        run(compare=False)
    with pytest.warns(TrainingDiffers, match=f"Release 0.5.0.*{fault}"):
        run()
    assert len(notebook.tasks) == 1


def test_a_script_whose_table_was_misread_is_found_and_warned_and_another_reads_it_right(
    notebook: Notebook, tmp_path: Path
) -> None:
    def train_on_table(**keywords: Any) -> None:
        model = nn.Linear(2, 2)
        for parameter in model.parameters():
            nn.init.zeros_(parameter)
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, table, steps=4, **notebook.terms | keywords)

    table = tmp_path / "table.csv"
    table.write_text("label,a,b,\n" + "0,1.5,1\n1,2.5,0\n" * 5)
    with compiling_as_0_5():
        train_on_table(compare=False)
    with pytest.warns(TrainingDiffers, match="Release 0.5.0.*without their names"):
        train_on_table()
    assert len(notebook.tasks) == 1
    train_on_table(target="label", compare=False)
    assert len(notebook.tasks) == 2
