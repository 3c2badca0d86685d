"""Lightning, which moves its module to the GPU only while it fits. `test_simulated_gpu.py` runs this."""

from __future__ import annotations

from typing import Any

import lightning
import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.data import DataLoader, TensorDataset
from torchmetrics.classification import MulticlassAccuracy

import solvent
from tests.finetuning.simulated_gpu.device import GPU
from tests.finetuning.simulated_gpu.placement import read_state
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")


class Module(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(4, 8, bias=False), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 2))
        self.class_weights = torch.tensor([1.0, 2.0], device=GPU)
        self.register_buffer("mean", torch.rand(4))
        self.accuracy = MulticlassAccuracy(2)

    def on_after_batch_transfer(self, batch: Any, _: int) -> Any:
        x, y = batch
        return x - self.mean + torch.randn_like(x), y

    def training_step(self, batch: Any) -> Tensor:
        logits = self.layers(batch[0] + torch.arange(4, device=self.device))
        self.log("accuracy", self.accuracy(logits, batch[1]))
        return functional.cross_entropy(logits, batch[1], self.class_weights)

    def validation_step(self, batch: Any) -> None:
        assert batch[0].device == GPU
        self.log("held_out", functional.cross_entropy(self.layers(batch[0]), batch[1], self.class_weights))

    def configure_optimizers(self) -> Any:
        return torch.optim.Adam(self.parameters(), 0.01)


class Failing(lightning.Callback):
    def __init__(self, epoch: int | None) -> None:
        self.epoch = epoch

    def on_train_epoch_start(self, trainer: Any, _: Any) -> None:
        if trainer.current_epoch == self.epoch:
            raise OSError("the disk is full")


def build(device: Any, failing_epoch: int | None = None) -> tuple[Any, ...]:
    torch.manual_seed(0)
    loader = DataLoader(TensorDataset(torch.rand(16, 4), torch.arange(16) % 2), 8)
    trainer = lightning.Trainer(max_epochs=2, logger=False, callbacks=[Failing(failing_epoch)])
    return trainer, Module().to(device), loader, loader


@pytest.mark.parametrize("device", [torch.device("cpu"), GPU], ids=str)
def test_a_module_with_buffers_is_reset_after_an_error_and_resumes(notebook: Notebook, device: torch.device) -> None:
    trainer, module, *loaders = build(device, failing_epoch=1)
    before = read_state(module)
    with pytest.raises(OSError, match="the disk is full"):
        solvent.train(trainer, module, *loaders, **notebook.terms)
    assert read_state(module) == before
    assert {tensor.device for tensor in module.state_dict().values()} == {device}

    checkpoint = trainer.checkpoint_callback.dirpath + "/epoch=0-step=2.ckpt"
    trainer, module, *loaders = build(device)
    solvent.train(trainer, module, *loaders, ckpt_path=checkpoint, **notebook.terms)
    assert module.layers[1].num_batches_tracked == 4
    assert module.class_weights.device == GPU
    assert len(notebook.tasks) == 2
