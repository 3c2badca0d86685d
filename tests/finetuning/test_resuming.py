"""`solvent.train` with the keywords of ``trainer.train`` and ``fit``, compared with the libraries' own resumed runs."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from torch.utils.data import DataLoader, TensorDataset
from transformers import Trainer, TrainerCallback

import solvent
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.submitter.errors import TooDear, WrongRequest
from solvent.ml.submitter.journal import list_runs
from tests.finetuning.test_parts import EVERY_TWO, Lit, Net, Reporter, X, Y, assert_alike, make
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
THREE_AN_EPOCH: dict[str, Any] = {"per_device_train_batch_size": 3, "max_steps": -1, "num_train_epochs": 2} | EVERY_TWO
"""Checkpoints 2 and 4 are in the middle of an epoch, and 6 is the end."""


def test_a_local_checkpoint_resumes_as_it_does_locally_and_so_does_the_interrupted_run_from_it(
    notebook: Notebook, tmp_path: Path
) -> None:
    make(tmp_path / "first", weight_decay=0.5, **THREE_AN_EPOCH).train()
    shutil.copytree(tmp_path / "first" / "checkpoint-2", tmp_path / "ours" / "checkpoint-2")
    plain = make(tmp_path / "plain", **THREE_AN_EPOCH)  # the checkpoint's weight decay overrides the script's
    expected = plain.train(resume_from_checkpoint=str(tmp_path / "first" / "checkpoint-2"))

    def build(*callbacks: Any) -> Any:
        return make(tmp_path / "ours", *callbacks, save_total_limit=1, **THREE_AN_EPOCH)

    trainer = build(Reporter(interrupts=5))
    with pytest.raises(TooDear):
        solvent.train(trainer, resume_from_checkpoint=True, **notebook.terms | {"limit": 1e-9})
    torch.testing.assert_close(trainer.model.state_dict(), Net().state_dict(), rtol=0, atol=0)
    with pytest.raises(KeyboardInterrupt):
        solvent.train(trainer, resume_from_checkpoint=True, **notebook.terms)
    assert [path.name for path in (tmp_path / "ours").glob("checkpoint-*")] == ["checkpoint-4"]
    assert len(notebook.tasks) == 2

    trainer = build(reporter := Reporter())
    output = solvent.train(trainer, resume_from_checkpoint=True, ignore_keys_for_eval=["logits"], **notebook.terms)
    assert (output.global_step, len(reporter.losses)) == (expected.global_step, 2)
    assert_alike(trainer, plain)

    finished = build()
    assert solvent.train(finished, True, **notebook.terms).global_step == 6
    assert_alike(finished, plain)
    assert (len(notebook.tasks), len(list_runs())) == (2, 1)


def test_the_checkpoint_of_an_interrupted_call_continues_its_run_unless_the_script_changed(
    notebook: Notebook, tmp_path: Path
) -> None:
    options = THREE_AN_EPOCH | {"load_best_model_at_end": True}
    (plain := make(tmp_path / "plain", **options)).train()
    trainer = make(tmp_path / "ours", Reporter(interrupts=3), **options)
    with pytest.raises(KeyboardInterrupt):
        solvent.train(trainer, resume_from_checkpoint=None, name="net", **notebook.terms)
    assert len(notebook.tasks) == 2

    checkpoint = tmp_path / "ours" / "checkpoint-2"
    changed = make(tmp_path / "changed", max_grad_norm=0.1, **options)
    with pytest.raises(TooDear, match="in 2 parts"):
        solvent.train(changed, resume_from_checkpoint=checkpoint, **notebook.terms | {"limit": 1e-9})

    solvent.train(trainer, resume_from_checkpoint=checkpoint, name="net", **notebook.terms)
    assert_alike(trainer, plain)
    assert (len(notebook.tasks), len(list_runs())) == (3, 1)


class Data(lightning.LightningDataModule):
    def __init__(self, shuffle: bool) -> None:
        super().__init__()
        self.shuffle = shuffle

    def train_dataloader(self) -> Any:
        return DataLoader(TensorDataset(X, Y), batch_size=8, shuffle=self.shuffle)

    def val_dataloader(self) -> Any:
        return DataLoader(TensorDataset(X, Y), batch_size=8)


def build_lightning(folder: Path, epochs: int, *callbacks: Any) -> Any:
    saving = ModelCheckpoint(folder, save_last=True, save_top_k=-1)
    return lightning.Trainer(max_epochs=epochs, logger=False, enable_progress_bar=False, callbacks=[saving, *callbacks])


def read_result(trainer: Any) -> Any:
    optimizer = trainer.optimizers[0]
    weights = trainer.lightning_module.state_dict()
    return weights, optimizer.state_dict()["state"], optimizer.param_groups[0]["lr"], trainer.global_step


def test_lightning_resumes_the_last_checkpoint_as_it_does_locally(notebook: Notebook, tmp_path: Path) -> None:
    build_lightning(tmp_path / "plain", 1).fit(Lit(), Data(shuffle=False))
    shutil.copytree(tmp_path / "plain", tmp_path / "ours")
    (plain := build_lightning(tmp_path / "plain", 2)).fit(Lit(), Data(shuffle=False), ckpt_path="last")
    trainer = build_lightning(tmp_path / "ours", 2)
    solvent.train(trainer, model=Lit(), datamodule=Data(shuffle=False), ckpt_path="last", **notebook.terms)
    torch.testing.assert_close(read_result(trainer), read_result(plain), rtol=1e-3, atol=1e-5)
    assert [spec.steps for spec in notebook.tasks.values()] == [2]


def test_lightning_continues_an_interrupted_run_although_it_would_shuffle_differently(
    notebook: Notebook, tmp_path: Path
) -> None:
    class Interrupter(lightning.Callback):
        def on_validation_end(self, trainer: Any, _: Any) -> None:
            if trainer.current_epoch == 1:
                raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        solvent.train(build_lightning(tmp_path / "ours", 2, Interrupter()), Lit(), Data(shuffle=True), **notebook.terms)
    torch.manual_seed(12345)  # another process
    resumed = build_lightning(tmp_path / "ours", 2)
    solvent.train(resumed, Lit(), Data(shuffle=True), ckpt_path="last", weights_only=True, **notebook.terms)
    repeated = build_lightning(tmp_path / "repeated", 2)
    solvent.train(repeated, Lit(), Data(shuffle=True), **notebook.terms)
    torch.testing.assert_close(read_result(resumed), read_result(repeated), rtol=0, atol=0)
    assert (len(notebook.tasks), len(list_runs())) == (2, 1)


def test_loaders_are_taken_by_name(tmp_path: Path) -> None:
    data = Data(shuffle=False)
    keywords = {"val_dataloaders": data.val_dataloader(), "train_dataloaders": data.train_dataloader()}
    loop = find_loop(build_lightning(tmp_path, 2), Lit(), keywords=keywords | {"ckpt_path": None})
    assert (loop.find_checkpoint(), loop.record().steps, loop.stops) == (None, 4, (2, 4))
    with pytest.raises(UnsupportedTrainer, match="`train_dataloaders` is given both by position and by name"):
        find_loop(build_lightning(tmp_path, 2), Lit(), data.train_dataloader(), keywords=keywords)


def test_keywords_are_those_of_the_trainers_own_method(tmp_path: Path) -> None:
    class Wrapping(Trainer):
        def train(self, *args: Any, note: str = "", **kwargs: Any) -> Any:
            assert note == "passed on"
            return super().train(*args, **kwargs)

    base = make(tmp_path, TrainerCallback())
    trainer = Wrapping(base.model, base.args, train_dataset=base.train_dataset)
    loop = find_loop(trainer, keywords={"note": "passed on", "trial": None, "resume_from_checkpoint": False})
    assert (loop.find_checkpoint(), loop.record().steps) == (None, 6)
    with pytest.raises(WrongRequest, match=r"no argument `ckpt_path`.* Wrapping\.train note, resume_from_checkpoint"):
        solvent.train(trainer, ckpt_path="last")
