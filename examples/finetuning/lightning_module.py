"""A ``LightningModule`` that tells two spirals apart: ``python lightning_module.py``."""

import lightning
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
from torchmetrics.classification import MulticlassAccuracy

import solvent


class Classifier(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(2, 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, 2))
        self.accuracy = MulticlassAccuracy(2)

    def training_step(self, batch, batch_idx):
        points, labels = batch
        logits = self.layers(points)
        loss = nn.functional.cross_entropy(logits, labels)
        self.log_dict({"train_loss": loss.item(), "train_accuracy": self.accuracy(logits, labels)})
        return loss

    def validation_step(self, batch, batch_idx):
        points, labels = batch
        self.log("val_loss", nn.functional.cross_entropy(self.layers(points), labels))

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters())
        scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.03, self.trainer.estimated_stepping_batches)
        return {"optimizer": optimizer, "lr_scheduler": {"scheduler": scheduler, "interval": "step"}}


def spirals(count):
    labels, radius = torch.arange(count) % 2, torch.rand(count) * 4
    angle = radius + torch.pi * labels + torch.randn(count) * 0.7
    return TensorDataset(torch.stack([radius * angle.cos(), radius * angle.sin()], 1), labels)


lightning.seed_everything(42)
module, train, test = Classifier(), DataLoader(spirals(1000), 32, shuffle=True), DataLoader(spirals(1000), 250)
trainer = lightning.Trainer(max_epochs=10, check_val_every_n_epoch=5, accumulate_grad_batches=2, gradient_clip_val=1.0)
solvent.train(trainer, module, train, test, budget=10)  # was: trainer.fit(module, train, test)
held_out = trainer.validate(module, test)[0]["val_loss"]
print(f"held-out loss: {held_out:.4f}")
