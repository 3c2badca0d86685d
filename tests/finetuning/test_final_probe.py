"""After a library's loop has ended, its loss still shows what filler rows change at the final weights."""

from __future__ import annotations

from pathlib import Path

import lightning
import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader
from transformers import Trainer, TrainingArguments

import solvent
from solvent.ml.submitter.errors import KnownDifference
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
X = torch.sin(torch.arange(84.0) ** 2).reshape(21, 4)
ROWS = [{"x": x, "labels": (x[0] > 0).long()} for x in X]


class LatePenalty(nn.Module):
    """Its penalty is 0 at the first weights and near them, without a threshold that a probe could mirror."""

    def __init__(self) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.zeros(4, 2))

    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        logits = x @ self.weight
        excess = logits.abs() - 2
        return {"loss": nn.functional.cross_entropy(logits, labels) + ((excess + excess.abs()) / 2).pow(2).mean()}


class Lit(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.net = LatePenalty()

    def training_step(self, batch: dict[str, Tensor], _: int) -> Tensor:
        loss: Tensor = self.net(**batch)["loss"]
        self.log("loss", loss)
        return loss

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.Adam(self.parameters(), 0.1)


@pytest.mark.parametrize("library", ["transformers", "lightning"])
def test_a_late_penalty_on_filler_rows_is_refused(library: str, notebook: Notebook, tmp_path: Path) -> None:
    with pytest.raises(KnownDifference, match=r"fill short batches: at the final weights, .* by up to [\d.]+%"):  # noqa: PT012
        if library == "lightning":
            solvent.train(Lit(), DataLoader(ROWS, 8), epochs=12, **notebook.terms)
        else:
            arguments = TrainingArguments(
                str(tmp_path), learning_rate=0.15, num_train_epochs=12, use_cpu=True, save_strategy="no"
            )
            solvent.train(Trainer(LatePenalty(), arguments, train_dataset=ROWS), **notebook.terms)
