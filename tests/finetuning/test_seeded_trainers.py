"""A trainer's own seed decides its bits, and a restart that draws another head does not pay again."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
from datasets import Dataset
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer, SentenceTransformerTrainingArguments
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss
from torch import Tensor, nn
from torch.utils.data import DataLoader
from transformers import EarlyStoppingCallback, Trainer, TrainingArguments

import solvent
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.submitter.errors import InvalidRequest, TrainingDiffers
from tests.finetuning import tiny
from tests.finetuning.trainers_in_parts import EVERY_TWO, Data, Lit, make
from tests.support.notebook import Notebook
from tests.support.restarts import crashing_before_load, restart_process
from tests.support.seeds import start_unseeded

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
ROWS: Any = [{"x": torch.arange(1.0, 9.0)}] * 8
"""Equal rows, so that the batches do not show the seed."""


class Head(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.layers = nn.Sequential(nn.Dropout(0.5), nn.Linear(8, 2))

    def forward(self, x: Tensor) -> dict[str, Tensor]:
        return {"loss": self.layers(x).square().mean()}


class LitHead(lightning.LightningModule):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__()
        self.head = Head()

    def training_step(self, batch: dict[str, Tensor]) -> Any:
        return self.head(**batch)["loss"]

    def configure_optimizers(self) -> Any:
        return torch.optim.SGD(self.parameters(), lr=0.01)


def train(notebook: Notebook, name: str | None = None, process: int = 100, **settings: Any) -> str:
    start_unseeded(process)
    arguments = TrainingArguments("out", max_steps=2, learning_rate=0.1, save_strategy="no", use_cpu=True, **settings)
    trainer = Trainer(Head(), arguments, train_dataset=ROWS)
    torch.manual_seed(len(notebook.tasks))  # which is not the trainer's seed
    solvent.train(trainer, name=name, compare=False, **notebook.terms)
    return digest_weights(trainer.model)


def test_a_trainers_seed_decides_its_bits_also_the_default_and_0(notebook: Notebook) -> None:
    default = train(notebook)
    zero = train(notebook, seed=0)
    assert train(notebook, "again") == default != zero == train(notebook, seed=0)
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
def test_a_head_that_is_drawn_before_the_trainer_seeds_is_not_paid_again(notebook: Notebook) -> None:
    with crashing_before_load():
        train(notebook, "head")
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        train(notebook, "head", process=101)
    (task_id,) = notebook.tasks
    with pytest.warns(TrainingDiffers, match="gets the model of 'head', which started from other initial weights"):
        train(notebook, f"0x{task_id.hex()}", process=101)
    for name in (None, "head"):
        with pytest.raises(InvalidRequest, match="from other initial weights"):
            train(notebook, name, process=102)
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_lightning_without_a_seed_of_its_own_takes_pytorchs(notebook: Notebook) -> None:
    def fit(seed: int, name: str | None = None) -> tuple[str, float]:
        torch.manual_seed(seed)
        module = LitHead()
        solvent.train(module, DataLoader(ROWS, 4, shuffle=True), epochs=1, name=name, **notebook.terms)
        return digest_weights(module), torch.rand(1).item()

    first = fit(1)
    assert fit(1) == fit(1, "again") == first
    assert fit(2)[0] != first[0]
    assert len(notebook.tasks) == 3


def build_transformers(folder: Path, seed: int) -> Any:
    return make(folder, seed=seed, **EVERY_TWO)


def build_embedder(folder: Path, seed: int) -> Any:
    """Its sampler reads the seed from the arguments."""
    torch.manual_seed(0)
    tiny.build_bert("BertModel").save_pretrained("base")
    tiny.build_tokenizer().save_pretrained("base")
    model = SentenceTransformer("base")
    arguments = SentenceTransformerTrainingArguments(
        str(folder), max_steps=2, per_device_train_batch_size=4, save_strategy="no", use_cpu=True, seed=seed
    )
    pairs = Dataset.from_list(tiny.list_rows("pairs", 12))
    return SentenceTransformerTrainer(model, arguments, pairs, loss=MultipleNegativesRankingLoss(model))


@pytest.mark.thorough
@pytest.mark.parametrize("build", [build_transformers, build_embedder])
def test_a_named_trainer_resumes_with_a_fresh_seed(notebook: Notebook, tmp_path: Path, build: Any) -> None:
    with crashing_before_load():
        solvent.train(build(tmp_path / "crashed", 1), name="mine", **notebook.terms)
    second = build(tmp_path / "second", 2)
    with pytest.warns(TrainingDiffers, match="begun with the seed 1"):
        solvent.train(second, name="mine", **notebook.terms)
    solvent.train(first := build(tmp_path / "first", 1), name="mine", **notebook.terms)
    assert digest_weights(second.model) == digest_weights(first.model)
    assert (second.args.seed, len(notebook.tasks)) == (2, 1)


@pytest.mark.thorough
@pytest.mark.parametrize("task_count", [1, 3])
def test_a_named_trainer_resumes_its_checkpoint_with_a_fresh_seed(
    notebook: Notebook, tmp_path: Path, task_count: int
) -> None:
    def build(folder: str, seed: int) -> Any:
        stopping = [EarlyStoppingCallback(9)] if task_count > 1 else []
        best = {"load_best_model_at_end": True} if stopping else {}
        return make(tmp_path / folder, *stopping, seed=seed, **EVERY_TWO | best)

    solvent.train(first := build("first", 1), name="mine", **notebook.terms)
    resumed = build("resumed", 2)
    restart_process()
    with pytest.warns(TrainingDiffers, match="begun with the seed 1"):
        solvent.train(resumed, resume_from_checkpoint=tmp_path / "first/checkpoint-2", name="mine", **notebook.terms)
    assert digest_weights(resumed.model) == digest_weights(first.model)
    assert len(notebook.tasks) == task_count


@pytest.mark.thorough
def test_a_named_lightning_module_resumes_after_seed_everything(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fit(seed: int) -> str:
        lightning.seed_everything(seed)
        module = Lit()
        solvent.train(module, Data(shuffle=True).train_dataloader(), epochs=2, name="mine", **notebook.terms)
        return digest_weights(module)

    for variable in ("PL_GLOBAL_SEED", "PL_SEED_WORKERS"):
        monkeypatch.setenv(variable, "0")  # so that it is removed afterwards
    with crashing_before_load():
        fit(1)
    with pytest.warns(TrainingDiffers, match="begun with the seed 1"):
        resumed = fit(2)
    assert fit(1) == resumed
    assert len(notebook.tasks) == 1
