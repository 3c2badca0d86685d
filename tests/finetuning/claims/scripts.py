"""A publisher's files: task files, first weights and rows. Also measures a folder's model without Solvent."""

from __future__ import annotations

import runpy
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import peft
import torch
import transformers
from datasets import Dataset
from safetensors.torch import save_file

from tests.finetuning import tiny
from tests.finetuning.claims.cases import ADAPTER, PLAIN, TRANSFORMERS

STEPS = 8
ROW_SEEDS = {"training": 1, "test": 2, "other": 3}
ROWS = 16
TRAINING_FILE, WEIGHTS_FILE, BASE = "train.py", "weights.safetensors", "base"
SETTINGS = {PLAIN: ("Tanh", "ReLU"), TRANSFORMERS: (1e-5, 4.0), ADAPTER: (16, 64)}
"""Two values of what changes a model and none of its tensors: activation, LayerNorm's epsilon, LoRA's alpha."""

PLAIN_FILE = """
import numpy as np
import torch
from safetensors.torch import load_file
from torch import nn

def read(name):
    rows = np.load(name + ".npz")
    return torch.from_numpy(rows["x"]), torch.from_numpy(rows["y"])

def build_model(weights=None):
    model = nn.Sequential(nn.Linear(4, 8), nn.{setting}(), {norm}nn.Linear(8, 2))
    if weights:
        model.load_state_dict(load_file(weights))
    return model
"""
PLAIN_TRAINING = """
DATA = read({rows!r}), read("test")
STEPS, BATCH_SIZE, COMPARE = {steps}, 4, False

def build():
    model = build_model({weights!r})
    return model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr={rate})
"""
PLAN_TRAINING = """
from torch.utils.data import DataLoader, TensorDataset

DATA = DataLoader(TensorDataset(*read({rows!r})), batch_size=6), read("test")
STEPS, COMPARE = {steps}, False

def build():
    model = build_model({weights!r})
    return model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr={rate})
"""
PLAIN_EVALUATION = """
DATA = read("test")

def build():
    return build_model({weights!r})
"""
LIBRARY_FILE = """
import peft
import torch
import transformers
from datasets import load_from_disk
from safetensors.torch import load_file

COMPARE = False

def build_trainer(model, training, test):
    arguments = transformers.TrainingArguments(
        "out", max_steps={steps}, per_device_train_batch_size=4, learning_rate={rate}, optim="sgd", use_cpu=True,
        lr_scheduler_type="constant", max_grad_norm=0, save_strategy="no", disable_tqdm=True, report_to=[],
    )
    rows = {{"train_dataset": training and load_from_disk(training), "eval_dataset": load_from_disk(test)}}
    tokenizer = transformers.AutoTokenizer.from_pretrained("base")
    return transformers.Trainer(model, arguments, processing_class=tokenizer, **rows)
"""
MODELS = {
    TRANSFORMERS: """
def build_model(weights=None):
    model = transformers.AutoModelForSequenceClassification.from_pretrained("base", layer_norm_eps={setting})
    model.config.layer_norm_eps = {stated}
    if weights:
        model.load_state_dict(load_file(weights))
    return model
""",
    ADAPTER: """
def build_model(weights=None):
    torch.manual_seed(0)
    settings = peft.LoraConfig(r=2, lora_alpha={setting}, target_modules=["pooler.dense"], task_type="SEQ_CLS")
    model = peft.get_peft_model(transformers.AutoModelForSequenceClassification.from_pretrained("base"), settings)
    model.peft_config["default"].lora_alpha = {stated}
    if weights:
        peft.set_peft_model_state_dict(model, load_file(weights))
    return model
""",
}
LIBRARY_TRAINING = """
def build():
    return build_trainer(build_model(), {rows!r}, "test")
"""
LIBRARY_EVALUATION = """
def build():
    return build_trainer(build_model({weights!r}), None, "test")
"""


@dataclass(frozen=True)
class Script:
    """What a task file describes. The defaults are what every publisher hands to its readers.

    :ivar architecture: The index in `SETTINGS` of the value that the model computes with.
    :ivar stated: The index of the value that its saved configuration has.
    :ivar first_weights: The seed of the weights that it loads. A plain training with 0 lets its task draw them.
    :ivar has_plan: Whether it has batch norm, and a loader with a short last batch.
    :ivar plan_lie: One of `PLAN_LIES`, which its publisher puts into the compiled task.
    """

    family: str
    architecture: int = 0
    stated: int = 0
    first_weights: int = 0
    rate: float = 0.05
    rows: str = "training"
    has_plan: bool = False
    plan_lie: str = ""

    @property
    def training(self) -> tuple[object, ...]:
        """All that decides the result of its training."""
        return self.architecture, self.first_weights, self.rate, self.rows, self.plan_lie

    def write(self, folder: Path) -> None:
        """Fill the folder in which its task files run."""
        folder.mkdir(parents=True)
        for name in (*ROW_SEEDS, "reordered", "relabelled"):
            _save_rows(self.family, name, folder)
        weights = WEIGHTS_FILE if self.first_weights else None
        template = PLAIN_TRAINING if self.family == PLAIN else LIBRARY_TRAINING
        (folder / TRAINING_FILE).write_text(self._render(PLAN_TRAINING if self.has_plan else template, weights))
        torch.manual_seed(self.first_weights)
        if self.family == PLAIN:
            model = self.run(folder)["build_model"]()
            save_file({name: 3 * tensor for name, tensor in model.state_dict().items()}, folder / WEIGHTS_FILE)
        else:
            _build_base().save_pretrained(folder / BASE)
            tiny.build_tokenizer().save_pretrained(folder / BASE)

    def render_evaluation(self, weights: Path | None) -> str:
        """Return a task file that only evaluates, with the tensors of a file."""
        template = PLAIN_EVALUATION if self.family == PLAIN else LIBRARY_EVALUATION
        return self._render(template, str(weights) if weights else None)

    def run(self, folder: Path) -> dict[str, Any]:
        """Return the names that the training file in its folder defines."""
        with chdir(folder):
            return runpy.run_path(TRAINING_FILE)

    def _render(self, ending: str, weights: str | None) -> str:
        beginning = PLAIN_FILE if self.family == PLAIN else LIBRARY_FILE + MODELS[self.family]
        values = SETTINGS[self.family]
        settings = {"setting": values[self.architecture], "stated": values[self.stated], "weights": weights}
        settings["norm"] = "nn.BatchNorm1d(8), " * self.has_plan
        return (beginning + ending).format(**settings, steps=STEPS, rate=self.rate, rows=self.rows)


def _build_base() -> Any:
    settings = transformers.BertConfig(
        vocab_size=len(tiny.WORDS),
        hidden_size=8,
        num_hidden_layers=1,
        intermediate_size=8,
        num_attention_heads=1,
        max_position_embeddings=4,
        initializer_range=0.5,
        hidden_dropout_prob=0.0,
        attention_probs_dropout_prob=0.0,
        layer_norm_eps=SETTINGS[TRANSFORMERS][0],
    )
    return transformers.BertForSequenceClassification(settings)


def make_rows(family: str, name: str) -> tuple[torch.Tensor, torch.Tensor]:
    """Return inputs, and labels that no model gets all right. Two names stand for variants of the test rows."""
    generator = torch.Generator().manual_seed(ROW_SEEDS.get(name, ROW_SEEDS["test"]))
    if family == PLAIN:
        inputs = torch.randn(ROWS, 4, generator=generator)
    else:
        inputs = torch.randint(6, len(tiny.WORDS), (ROWS, 4), generator=generator)
    labels = torch.arange(ROWS) % 2
    if name == "reordered":
        return inputs.flip(0), labels.flip(0)
    if name == "relabelled":
        labels[:3] = 1 - labels[:3]
    return inputs, labels


def name_rows(family: str, name: str) -> str:
    """Return the path of some rows in a script's folder."""
    return f"{name}.npz" if family == PLAIN else name


def _save_rows(family: str, name: str, folder: Path) -> None:
    inputs, labels = make_rows(family, name)
    if family == PLAIN:
        np.savez(folder / name_rows(family, name), x=inputs.numpy(), y=labels.numpy())
        return
    columns = {"input_ids": inputs, "attention_mask": torch.ones_like(inputs), "label": labels}
    Dataset.from_dict({key: column.tolist() for key, column in columns.items()}).save_to_disk(str(folder / name))


def find_weights(folder: Path) -> Path:
    """Return the weights file of a certified folder."""
    (path,) = folder.glob("*model.safetensors")
    return path


def load_as_user(script: Script, beside: Path, folder: Path) -> Any:
    """Load a certified folder as a user does, who has the files of a script in ``beside``."""
    if script.family == PLAIN:
        return script.run(beside)["build_model"](find_weights(folder))
    loader = transformers.AutoModelForSequenceClassification
    if script.family == ADAPTER:
        return peft.PeftModel.from_pretrained(loader.from_pretrained(beside / BASE), folder)
    return loader.from_pretrained(folder)


def predict(model: Any, family: str, rows: str) -> torch.Tensor:
    """Return a model's logits."""
    with torch.no_grad():
        outputs = model.eval()(make_rows(family, rows)[0])
    return outputs if family == PLAIN else outputs.logits


def measure(model: Any, family: str, rows: str) -> dict[str, float]:
    """Return a model's accuracy and loss, from PyTorch alone."""
    logits = predict(model, family, rows)
    _, labels = make_rows(family, rows)
    accuracy = int((logits.argmax(1) == labels).sum()) / ROWS
    return {"accuracy": accuracy, "loss": torch.nn.functional.cross_entropy(logits, labels).item()}
