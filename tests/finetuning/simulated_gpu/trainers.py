"""Trainers that put their model on the GPU. `test_simulated_gpu.py` runs this."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch
from accelerate.state import AcceleratorState
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.data import Dataset
from transformers import Trainer, TrainerCallback, TrainingArguments

import solvent
from tests.finetuning import tiny
from tests.finetuning.online import online_trainers as online
from tests.finetuning.simulated_gpu.device import GPU
from tests.finetuning.simulated_gpu.placement import read_state, require_on_gpu
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
TWO_PARTS = {"max_steps": 4, "save_steps": 2, "eval_steps": 2, "eval_strategy": "steps", "learning_rate": 0.01}


class WeightedTrainer(Trainer):
    """Has class weights from the start, and caches another tensor at its first batch."""

    class_weights = torch.tensor([1.0, 2.0], device=GPU)
    margins: Tensor | None = None

    def compute_loss(self, model: Any, inputs: Any, return_outputs: bool = False, **_: Any) -> Any:
        if self.margins is None:
            self.margins = torch.tensor([0.0, 0.5]).to(self.args.device)
        outputs = model(**inputs)
        loss = functional.cross_entropy(outputs["logits"] - self.margins, inputs["labels"], self.class_weights)
        return (loss, outputs) if return_outputs else loss


class Classifier(nn.Linear):
    def forward(self, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return {"logits": super().forward(x + torch.arange(4, device=GPU))}


class NoisyRows(Dataset[Any]):
    def __init__(self) -> None:
        self.features = torch.rand(16, 4, device=GPU)

    def __len__(self) -> int:
        return len(self.features)

    def __getitem__(self, row: int) -> dict[str, Any]:
        return {"x": self.features[row] + torch.randn(4, device=GPU), "labels": row % 2}


class Interrupting(TrainerCallback):
    def __init__(self, is_armed: bool) -> None:
        self.is_armed = is_armed

    def on_save(self, *_: Any, **__: Any) -> None:
        if self.is_armed:
            raise KeyboardInterrupt


def build_bert_trainer(is_interrupted: bool) -> Trainer:
    rows = [{"input_ids": list(range(6, 9 + row % 5)), "label": row % 2} for row in range(20)]
    return Trainer(
        tiny.build_bert(),
        TrainingArguments("out", **TWO_PARTS),
        train_dataset=rows,
        eval_dataset=rows,
        processing_class=tiny.build_tokenizer(),
        callbacks=[Interrupting(is_interrupted)],
    )


def test_a_trainer_with_tensors_of_its_own_ends_with_its_best_checkpoint(notebook: Notebook) -> None:
    scores = iter((1, 0))
    arguments = TrainingArguments("out", **TWO_PARTS, load_best_model_at_end=True, metric_for_best_model="score")
    model = Classifier(4, 2)
    data = {"train_dataset": NoisyRows(), "eval_dataset": NoisyRows()}
    trainer = WeightedTrainer(model, arguments, **data, compute_metrics=lambda _: {"score": next(scores)})
    solvent.train(trainer, certify="model", **notebook.terms)
    require_on_gpu(model, trainer.optimizer)
    assert trainer.class_weights.device == trainer.margins.device == trainer.train_dataset.features.device == GPU
    assert model.weight.cpu().equal(load_file("out/checkpoint-2/model.safetensors")["weight"])
    assert not model.weight.cpu().equal(load_file("out/checkpoint-4/model.safetensors")["weight"])


def test_an_interrupted_trainer_is_reset_on_the_gpu_and_resumes(notebook: Notebook) -> None:
    interrupted = build_bert_trainer(is_interrupted=True)
    with pytest.raises(KeyboardInterrupt):
        solvent.train(interrupted, **notebook.terms)
    require_on_gpu(interrupted.model)
    assert read_state(interrupted.model) == read_state(tiny.build_bert())

    resumed = build_bert_trainer(is_interrupted=False)
    solvent.train(resumed, resume_from_checkpoint=True, **notebook.terms)
    require_on_gpu(resumed.model, resumed.optimizer)
    repeated = build_bert_trainer(is_interrupted=False)
    solvent.train(repeated, **notebook.terms)
    assert read_state(resumed.model) == read_state(repeated.model)
    assert len(notebook.tasks) == 2


def test_a_checkpoint_of_local_training_is_continued(notebook: Notebook) -> None:
    with pytest.raises(KeyboardInterrupt):
        build_bert_trainer(is_interrupted=True).train()
    trainer = build_bert_trainer(is_interrupted=False)
    solvent.train(trainer, resume_from_checkpoint=True, **notebook.terms)
    require_on_gpu(trainer.model, trainer.optimizer)
    assert {int(state["step"]) for state in trainer.optimizer.state.values()} == {4}


def test_a_model_that_is_still_on_the_cpu_is_moved_as_the_trainer_would(notebook: Notebook) -> None:
    trainer = build_bert_trainer(is_interrupted=False)
    trainer.model.cpu()
    solvent.train(trainer, **notebook.terms)
    require_on_gpu(trainer.model, trainer.optimizer)


def test_an_online_trainer_has_the_weights_that_it_gets_on_the_cpu(tmp_path: Path) -> None:
    def train(use_cpu: bool) -> Tensor:
        parts = {"peft_config": online.build_lora()}
        trainer = online.build(tmp_path, "RLOO", lambda: parts, max_steps=2, use_cpu=use_cpu)
        solvent.train(trainer, local=True)
        assert next(trainer.model.parameters()).is_cpu == use_cpu
        return online.flatten(trainer.model).cpu()

    on_gpu = train(use_cpu=False)
    AcceleratorState._reset_state(reset_partial_state=True)
    try:
        torch.testing.assert_close(on_gpu, train(use_cpu=True))
    finally:
        AcceleratorState._reset_state(reset_partial_state=True)
