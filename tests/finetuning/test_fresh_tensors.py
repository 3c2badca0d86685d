"""Without consent, a folder publishes a model's new tensors, and none that its user has trained or loaded."""

from __future__ import annotations

import copy
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from peft import LoraConfig, PeftModel, get_peft_model
from torch import nn
from transformers import AutoModelForSequenceClassification, Trainer, TrainingArguments

import solvent
from solvent.ml.capture.model_folder.fresh_tensors import list_fresh_tensors
from solvent.ml.training.saved_models.input_files import read_start_leaves, read_start_tensors
from tests.finetuning import tiny
from tests.support.hub import REPOSITORY, running_hub
from tests.support.notebook import Notebook
from tests.support.submitting import fetch_model

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
HEADS = {"original_module", "modules_to_save"}
TOKENS = torch.arange(4, 36).view(8, 4)


def load(name: str = "base", **options: Any) -> Any:
    """Load a base with a new head. The base is random too, so its values do not tell the two apart."""
    if not Path("base").exists():
        tiny.build_llama().save_pretrained("base")
    torch.manual_seed(0)
    return AutoModelForSequenceClassification.from_pretrained(name, local_files_only=True, **options)


def adapt(model: Any, **options: Any) -> Any:
    return get_peft_model(model, LoraConfig(task_type="SEQ_CLS", target_modules=["q_proj"], **options))


def step(model: Any) -> Any:
    optimizer = torch.optim.SGD(model.parameters(), lr=1e-5)
    model(TOKENS, labels=torch.arange(8) % 2).loss.backward()
    optimizer.step()
    optimizer.zero_grad()
    return model


def load_checkpoint(model: Any) -> Any:
    model.load_state_dict(step(load()).state_dict())
    return model


def load_adapter(model: Any) -> Any:
    step(adapt(load())).save_pretrained("adapter")
    return PeftModel.from_pretrained(model, "adapter", is_trainable=True)


def assign(model: Any) -> Any:
    model.score.weight.data = torch.randn_like(model.score.weight)
    model.register_buffer("class_weights", torch.rand(2), persistent=False)
    return model


def list_kinds(names: Any) -> set[str]:
    kinds = ("inv_freq", "lora_A", *HEADS)
    return {next((kind for kind in kinds if kind in name), name) for name in names}


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda model: model, {"score.weight"}),
        (lambda model: nn.Sequential(model.model, nn.Linear(64, 8)), {"1.weight", "1.bias"}),
        (adapt, {"lora_A", *HEADS}),
        (lambda model: adapt(model, use_dora=True, init_lora_weights="gaussian"), {"lora_A", *HEADS}),
        (lambda model: adapt(model, init_lora_weights="pissa"), HEADS),
        (lambda model: step(adapt(model)), {"original_module"}),
        (load_adapter, {"original_module"}),
        (step, set()),
        (lambda model: step(copy.deepcopy(model)), set()),
        (load_checkpoint, set()),
        (lambda model: nn.ModuleList([model.model, load_checkpoint(copy.deepcopy(model))]), set()),
        (assign, set()),
    ],
)
def test_only_what_a_constructor_made_is_fresh(change: Callable[[Any], Any], expected: set[str]) -> None:
    assert list_kinds(list_fresh_tensors(change(load()))) == {"inv_freq", *expected}


@pytest.mark.thorough(except_cases=["bfloat16"])
@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
def test_a_folder_has_what_the_hubs_base_lacks(
    dtype: str, notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_published() -> set[str]:
        leaves = read_start_leaves(Path("model"), spec)
        assert leaves
        return list_kinds(name.removesuffix(":bf16") for name in read_start_tensors(Path("model"), spec, leaves))

    tiny.build_llama().save_pretrained("base", max_shard_size="50KB")
    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        hub.publish({path.name: path.read_bytes() for path in Path("base").iterdir()})
        base = load(REPOSITORY, dtype=dtype)
        base.model.embed_tokens.weight.data[5] += 0.01  # the user's own earlier training
        rows = [{"input_ids": row, "label": number % 2} for number, row in enumerate(TOKENS)]
        arguments = TrainingArguments("out", max_steps=2, use_cpu=True, save_strategy="no")
        trainer = Trainer(adapt(base), arguments, train_dataset=rows)
        solvent.train(trainer, certify="model", accept="folder", **notebook.terms)
        [(task_id, spec)] = notebook.tasks.items()
        fresh = {"inv_freq", "lora_A", *HEADS}
        assert list_published() == fresh
        assert f"--replay all --base {REPOSITORY}\n" in Path("model", "README.md").read_text()

        fetch_model(notebook.me, task_id).certify("model", notebook.client, include_data=True)
        assert list_published() == {*fresh, "model.base_model.model.model.embed_tokens.weight"}
