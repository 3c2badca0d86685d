"""Lightning's trainer and module: what is observed, replayed and refused."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
from lightning.pytorch import callbacks
from torch import nn
from torch.utils.data import DataLoader

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.capture.validate.comparison import DifferentTraining
from tests.finetuning import tiny
from tests.finetuning.lightning_classifier import LOADER, Classifier, build_trainer

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


def test_fit_ends_with_the_weights_metrics_and_checkpoint_of_lightning() -> None:
    def build() -> tuple[Any, Any]:
        best = callbacks.ModelCheckpoint(monitor="val_loss")
        return build_trainer(accumulate_grad_batches=2, gradient_clip_val=0.1, callbacks=[best]), Classifier()

    (theirs, expected), (ours, module) = build(), build()
    theirs.fit(expected, LOADER, LOADER)
    assert tiny.train_locally(ours, module, LOADER, LOADER) is None
    torch.testing.assert_close(module.state_dict(), expected.state_dict(), atol=1e-4, rtol=0)
    assert ours.global_step == theirs.global_step == 9
    assert float(ours.callback_metrics["val_loss"]) == pytest.approx(theirs.callback_metrics["val_loss"].item(), 1e-4)
    saved = torch.load(ours.checkpoint_callback.best_model_path)["state_dict"]
    torch.testing.assert_close(saved, module.state_dict())


def test_a_module_needs_only_its_loader_and_a_length() -> None:
    expected, module = Classifier(), Classifier()
    build_trainer(max_epochs=2).fit(expected, LOADER)
    tiny.train_locally(module, LOADER, epochs=2)
    torch.testing.assert_close(module.state_dict(), expected.state_dict(), atol=1e-4, rtol=0)


def test_the_dry_run_leaves_no_trace(capfd: pytest.CaptureFixture[str]) -> None:
    trainer, module = lightning.Trainer(max_epochs=4, check_val_every_n_epoch=2, precision="bf16-mixed"), Classifier()
    shuffled = DataLoader(LOADER.dataset, 8, shuffle=True, generator=torch.Generator().manual_seed(1))
    loop, before, _ = find_loop(trainer, module, shuffled, LOADER), dict(vars(module)), capfd.readouterr()
    assert loop.record().train.root == loop.record().train.root
    assert loop.stops == (10, 20)
    assert (trainer.global_step, vars(module), list(Path().iterdir()), capfd.readouterr()) == (0, before, [], ("", ""))


def test_a_module_with_an_optimizer_is_a_plain_model() -> None:
    module = Classifier()
    assert find_loop(module, nn.CrossEntropyLoss(), torch.optim.SGD(module.parameters()), LOADER) is None


def annealed(self: Any) -> None:
    self.factor = 1 / (1 + self.current_epoch)


def by_index(self: Any, batch: Any, batch_idx: int) -> Any:
    return Classifier.training_step(self, batch, batch_idx)["loss"] * (1 + batch_idx % 2)


@pytest.mark.parametrize(
    ("options", "methods", "named"),
    [
        ({"gradient_clip_val": 1, "gradient_clip_algorithm": "value"}, {}, "gradient_clip_algorithm"),
        ({"max_time": "00:00:10:00"}, {}, "max_time"),
        ({"precision": "64-true"}, {}, "precision='64-true'"),
        ({"callbacks": [callbacks.StochasticWeightAveraging(0.1)]}, {}, "StochasticWeightAveraging has"),
        ({}, {"automatic_optimization": False}, "automatic_optimization"),
        ({}, {"on_after_backward": lambda self: None}, "on_after_backward"),
        ({}, {"on_train_epoch_start": annealed}, "the loss depends on factor,"),
        ({}, {"training_step": by_index}, "the loss depends on batch_idx,"),
        ({}, {"on_train_epoch_end": lambda self: self.freeze()}, "freezes or unfreezes layers.0.weight"),
    ],
)
def test_an_unsupported_feature_is_refused_by_name(options: Any, methods: Any, named: str) -> None:
    with pytest.raises(UnsupportedTrainer, match=named):
        find_loop(build_trainer(**options), type("Other", (Classifier,), methods)(), LOADER).record()


def test_a_step_that_skips_batches_without_labels_is_refused() -> None:
    class Skipping(Classifier):
        def training_step(self, batch: Any, batch_idx: int) -> Any:
            return super().training_step(batch, batch_idx) if (batch[1] >= 0).any() else None

    with pytest.raises(DifferentTraining, match="cannot skip an update"):
        tiny.train_locally(build_trainer(), Skipping(), LOADER)


def test_a_hook_that_needs_the_outputs_of_steps_is_named_before_training() -> None:
    class Collecting(Classifier):
        def on_train_epoch_end(self) -> None:
            torch.stack([])

    with pytest.raises(UnsupportedTrainer, match=r"Collecting\.on_train_epoch_end raised"):
        find_loop(build_trainer(), Collecting(), LOADER).record()


def test_a_data_module_replaces_the_loaders() -> None:
    class Points(lightning.LightningDataModule):
        def setup(self, stage: str) -> None:
            self.points = LOADER.dataset

        def train_dataloader(self) -> Any:
            return DataLoader(self.points, 16, collate_fn=lambda rows: tuple(map(torch.stack, zip(*rows, strict=True))))

    expected, module = Classifier(), Classifier()
    build_trainer().fit(expected, Points())
    tiny.train_locally(build_trainer(), module, Points())
    torch.testing.assert_close(module.state_dict(), expected.state_dict(), atol=1e-4, rtol=0)
