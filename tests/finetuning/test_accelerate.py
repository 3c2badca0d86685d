"""What ``accelerator.prepare`` returns trains as Accelerate's own loop does."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from accelerate import Accelerator, DataLoaderConfiguration
from accelerate.state import AcceleratorState, GradientState
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.task_file import from_task_file
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.submitter.errors import BudgetExceeded
from tests.finetuning.trainers_in_parts import Net, X, Y
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings")]


@pytest.fixture(autouse=True)
def fresh_accelerate() -> Iterator[None]:
    """All accelerators of a process share their settings."""
    AcceleratorState._reset_state(reset_partial_state=True)
    GradientState._reset_state()
    yield
    AcceleratorState._reset_state(reset_partial_state=True)
    GradientState._reset_state()


def prepare(**options: Any) -> Any:
    model = Net().layer
    optimizer = torch.optim.AdamW(model.parameters(), lr=0.1)
    scheduler = torch.optim.lr_scheduler.LinearLR(optimizer, total_iters=8)
    loader = DataLoader(TensorDataset(X, Y), batch_size=4, shuffle=True)
    seeded_order = DataLoaderConfiguration(use_seedable_sampler=True, data_seed=7)
    accelerator = Accelerator(cpu=True, dataloader_config=seeded_order, **options)
    return accelerator.prepare(model, optimizer, loader, scheduler)


def test_each_call_trains_the_next_epoch_of_accelerates_loop(notebook: Notebook) -> None:
    plain, optimizer, loader, scheduler = prepare()
    for _ in range(2):
        for x, y in loader:
            nn.functional.cross_entropy(plain(x), y).backward()
            optimizer.step()
            scheduler.step()
            optimizer.zero_grad()
    expected = plain.state_dict(), optimizer.state_dict()["state"], scheduler.get_last_lr()

    model, optimizer, loader, scheduler = prepare()
    objects = (model, nn.CrossEntropyLoss(), optimizer, loader)
    with pytest.raises(BudgetExceeded):  # it reads the loader, which must not count as an epoch
        solvent.train(*objects, epochs=2, scheduler=scheduler, **notebook.terms | {"budget": 1e-9})
    for _ in range(2):
        solvent.train(*objects, epochs=1, scheduler=scheduler, schedule_interval="step", advance=True, **notebook.terms)
    trained = model.state_dict(), optimizer.state_dict()["state"], scheduler.get_last_lr()
    torch.testing.assert_close(trained, expected, rtol=1e-3, atol=1e-5)


def test_accumulation_is_refused_rather_than_ignored(notebook: Notebook) -> None:
    model, optimizer, loader, _ = prepare(gradient_accumulation_steps=2)
    with pytest.raises(TaskFileError, match="gradient_accumulation_steps=2"):
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, loader, epochs=1, **notebook.terms)


def test_a_task_file_may_build_prepared_objects_in_mixed_precision(tmp_path: Path) -> None:
    (tmp_path / "task.py").write_text(
        "import torch\n"
        "from tests.finetuning.test_accelerate import prepare\n"
        "model, optimizer, DATA, scheduler = prepare(mixed_precision='bf16')\n"
        "STEPS = 4\n"
        "def build():\n"
        "    return model, torch.nn.CrossEntropyLoss(), optimizer, scheduler\n"
    )
    bundle = compile_task(from_task_file(tmp_path / "task.py", pytest.fail), tmp_path / "task")
    assert bundle.compared_steps == 4
