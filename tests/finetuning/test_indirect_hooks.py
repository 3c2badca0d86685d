"""Hooks that reach the weights through a helper, or the trainer through a variable of the script."""

from __future__ import annotations

import copy
from typing import Any

import lightning
import pytest
import torch
import transformers
from torch import nn

from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from tests.finetuning.callback_trainers import UPDATES_PER_EPOCH, Classifier, Run, build, build_lightning
from tests.finetuning.changing import train_guarded, train_in_library

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")


class Average:
    def __init__(self, model: nn.Module) -> None:
        self.shadow = copy.deepcopy(model.state_dict())

    @torch.no_grad()
    def update(self, model: nn.Module) -> None:
        for name, parameter in model.named_parameters():
            if parameter.requires_grad:
                self.shadow[name].lerp_(parameter, 0.1)


class EveryStep:
    """The hooks of a callback, for both libraries. It builds its helper only when training starts."""

    def __init__(self, run: Run) -> None:
        self.run = run

    def on_train_begin(self, *_: Any, **__: Any) -> None:
        self.average = Average(self.run.model)
        self.run.results = self.average.shadow

    def on_step_end(self, *_: Any, **__: Any) -> None:
        self.average.update(self.run.model)

    on_train_start = on_train_begin
    on_train_batch_end = on_step_end


def build_with_callback(kind: str, hooks: type) -> tuple[Run, tuple[Any, ...]]:
    run, objects = build(kind, {})
    if run.is_lightning:
        objects[0].callbacks.append(type("Averaging", (hooks, lightning.Callback), {})(run))
    else:
        objects[0].add_callback(type("Averaging", (hooks, transformers.TrainerCallback), {})(run))
    return run, objects


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["transformers", "lightning callback"])
def test_an_average_that_a_helper_keeps_in_every_step_is_the_librarys(kind: str) -> None:
    expected, objects = build_with_callback(kind, EveryStep)
    train_in_library(*objects)
    run, objects = build_with_callback(kind, EveryStep)
    train_guarded(objects, [])
    torch.testing.assert_close(run.results, expected.results, atol=1e-5, rtol=0)


def build_with_script_variable(changes_loss: bool = False) -> tuple[Run, tuple[Any, ...]]:
    run = Run()

    class Module(Classifier):
        def configure_optimizers(self) -> Any:
            optimizer = super().configure_optimizers()
            schedule = torch.optim.lr_scheduler.LinearLR(optimizer, total_iters=trainer.estimated_stepping_batches)
            return [optimizer], [{"scheduler": schedule, "interval": "step"}]

        def training_step(self, batch: Any, index: int) -> Any:
            self.log("rate", trainer.optimizers[0].param_groups[0]["lr"])
            loss = super().training_step(batch, index)
            return loss * (1 + trainer.current_epoch) if changes_loss else loss

        def on_train_epoch_end(self) -> None:
            run.results[trainer.global_step] = float(trainer.callback_metrics["train_loss"])
            print(trainer.logger.name, trainer.early_stopping_callback.patience)
            trainer.should_stop = trainer.current_epoch == 1

    torch.manual_seed(0)
    objects = build_lightning(run, Module(), [lightning.pytorch.callbacks.EarlyStopping("val_loss")])
    trainer = objects[0]
    return run, objects


class OwnTrainer(lightning.Trainer):
    """The guard saves and restores the variables of the user's own classes."""


@pytest.mark.extended
@pytest.mark.parametrize("kind", [lightning.Trainer, OwnTrainer])
def test_a_module_may_use_the_scripts_variable_for_its_trainer(kind: type, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lightning, "Trainer", kind)
    expected, objects = build_with_script_variable()
    train_in_library(*objects)
    run, objects = build_with_script_variable()
    train_guarded(objects, [])
    assert objects[0].global_step == 2 * UPDATES_PER_EPOCH
    assert not hasattr(kind, "callbacks")
    torch.testing.assert_close(run.model.state_dict(), expected.model.state_dict(), atol=1e-5, rtol=0)
    torch.testing.assert_close(run.results, expected.results, atol=1e-4, rtol=0)


@pytest.mark.extended
def test_a_loss_that_reads_the_epoch_from_that_variable_is_refused_before_anything_is_paid() -> None:
    objects = build_with_script_variable(changes_loss=True)[1]
    attributes = vars(objects[0])
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match="current_epoch"):
        train_guarded(objects, paid)
    assert not paid
    assert vars(objects[0]) is attributes
    assert objects[0].global_step == 0
