"""A trainer's run that release 0.5.0 began continues without paying twice, although its batches differ today."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

import solvent
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import TrainingDiffers
from tests.finetuning.trainers_in_parts import EVERY_TWO, Net, Reporter, make
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
SHORT_LAST_BATCH: dict[str, Any] = {"per_device_train_batch_size": 6, "gradient_accumulation_steps": 1, "max_steps": 4}


@pytest.mark.thorough(except_cases=["checkpoint"])
@pytest.mark.parametrize("resumes", [True, None], ids=["checkpoint", "repeated"])
def test_an_interrupted_run_continues_and_is_reported_to_differ(
    resumes: bool | None, notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def forward(net: Net, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        logits = net.layer(x)
        penalty = (torch.rand_like(logits) < 0.15) * logits.pow(2)
        return {"loss": nn.functional.cross_entropy(logits, labels) + penalty.mean(), "logits": logits}

    monkeypatch.setattr(Net, "forward", forward)
    options = SHORT_LAST_BATCH | EVERY_TWO
    with compiling_as_0_5(), pytest.raises(KeyboardInterrupt):
        solvent.train(make(tmp_path / "out", Reporter(interrupts=3), **options), compare=False, **notebook.terms)

    trainer = make(tmp_path / "out", Reporter(), **options)
    with pytest.warns(TrainingDiffers, match="Release 0.5.0.*filled the batches"):
        assert solvent.train(trainer, resume_from_checkpoint=resumes, **notebook.terms).global_step == 4
    assert (len(notebook.tasks), len(list_runs())) == (2, 1)


@pytest.mark.thorough(except_cases=["repeated"])
@pytest.mark.parametrize("resumes", [True, None], ids=["checkpoint", "repeated"])
def test_a_run_with_a_hook_at_the_start_of_each_epoch_keeps_its_tasks(
    resumes: bool | None, notebook: Notebook, tmp_path: Path
) -> None:
    class Greeter(Reporter):
        def on_epoch_begin(self, *_: Any, **__: Any) -> None:
            print("a new epoch")

    options = {"save_strategy": "steps", "save_steps": 3}  # an epoch has two updates
    with compiling_as_0_5(), pytest.raises(KeyboardInterrupt):
        solvent.train(make(tmp_path / "out", Greeter(interrupts=4), **options), **notebook.terms)

    trainer = make(tmp_path / "out", Greeter(), **options)
    assert solvent.train(trainer, resume_from_checkpoint=resumes, **notebook.terms).global_step == 6
    assert ([spec.steps for spec in notebook.tasks.values()], len(list_runs())) == ([6, 6], 1)
