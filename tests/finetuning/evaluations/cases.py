"""Random evaluations, with the metrics that ``trainer.predict`` or ``forward``, and scikit-learn give. No Solvent."""

from __future__ import annotations

import copy
import math
import random
from collections import namedtuple
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
import transformers
from sklearn import metrics
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.utils.rnn import pad_sequence
from transformers.utils import ModelOutput

IGNORED = -100
VOCABULARY = 11
WIDTH = 8
TOKEN_TASKS = ("tagging", "next token")
OWN_TASKS = ("classes", "classes", "one logit", *TOKEN_TASKS, "regression", "regression", "multi-label", "two heads")
LIBRARY_TASKS = ("classes", *TOKEN_TASKS, "regression", "multi-label", "spans")
CONTAINERS = {
    "tensor": "0",
    "logits first": "0",
    "features first": "1",
    "probabilities first": "1",
    "dict": "logits",
    "dict of other keys": "scores",
    "nested dict": "heads.main",
    "named tuple": "scores",
    "ModelOutput": "logits",
}
"""The forms of a model's output, with the name of the right tensor in each."""
UNTELLING = ("logits first", "features first", "dict of other keys", "nested dict", "named tuple")
"""The forms that have features too, and no tensor called logits."""
Named = namedtuple("Named", ["features", "scores"])
Row = dict[str, Any]


@dataclass
class Output(ModelOutput):
    loss: Tensor | None = None
    features: Tensor | None = None
    logits: Tensor | None = None


@dataclass(frozen=True)
class Recipe:
    """What a seed decides."""

    is_library: bool
    task: str
    container: str
    loss: str
    target: str
    form: str
    outputs: int
    rows: int
    batch_size: int | None
    is_ragged: bool
    ignores: bool
    has_index: bool
    has_constant: bool

    @classmethod
    def draw(cls, choices: random.Random) -> Recipe:
        is_library = choices.random() < 0.25
        task = choices.choice(LIBRARY_TASKS if is_library else OWN_TASKS)
        losses = ["none", "none", "mean", "mean", "sum", "required"]
        if task in ("classes", "tagging"):
            losses += ["smoothed", "weighted", "ignores 0"]
        loss = choices.choice(losses)
        if is_library or task in ("next token", "two heads"):  # only the loss shows what those mean
            loss = "mean"
        target = choices.choice(["labels", "labels", "label", "y", "gold"])
        form = choices.choice(["trainer", "trainer", "rows"] if is_library else ["rows", "arrays"])
        outputs = {"one logit": 1, "regression": choices.randint(1, 3), "next token": VOCABULARY}
        return cls(
            is_library=is_library,
            task=task,
            container=choices.choice(list(CONTAINERS)),
            loss=loss,
            target="labels"
            if form == "trainer" or (is_library and task != "tagging") or loss == "required"
            else target,
            form=form,
            outputs=outputs.get(task, choices.randint(2, 4)),
            rows=choices.randint(9, 21),
            batch_size=choices.choice([None, 1, 4]),
            is_ragged=form != "arrays" and choices.random() < 0.5,
            ignores=task in TOKEN_TASKS and choices.random() < 0.5,
            has_index=form != "trainer" and target != "gold" and choices.random() < 0.3,
            has_constant=task == "regression" and choices.random() < 0.3,
        )


class Net(nn.Module):
    """A bag of embeddings with two heads. Its subclasses differ in how ``forward`` takes the labels."""

    def __init__(self, recipe: Recipe) -> None:
        super().__init__()
        self.recipe = recipe
        self.embedding = nn.Embedding(VOCABULARY, WIDTH)
        self.head = nn.Linear(WIDTH, recipe.outputs)
        self.other_head = nn.Linear(WIDTH, recipe.outputs)

    def encode(self, input_ids: Tensor, attention_mask: Tensor) -> Tensor:
        states = self.embedding(input_ids).tanh()
        if self.recipe.task in TOKEN_TASKS:
            return states
        mask = attention_mask[..., None].float()
        return (states * mask).sum(1) / mask.sum(1)

    def compute_loss(self, scores: Tensor, labels: Tensor) -> Tensor:
        recipe = self.recipe
        reduction = "sum" if recipe.loss == "sum" else "mean"
        if recipe.task == "regression":
            return functional.mse_loss(scores, labels.view_as(scores), reduction=reduction)
        if recipe.task in ("one logit", "multi-label"):
            targets = labels.float().view_as(scores)
            return functional.binary_cross_entropy_with_logits(scores, targets, reduction=reduction)
        if recipe.task == "next token":
            scores = scores[:, :-1]
            labels = labels[:, 1:]
        options: dict[str, Any] = {
            "smoothed": {"label_smoothing": 0.2},
            "weighted": {"weight": torch.arange(1.0, recipe.outputs + 1)},
        }.get(recipe.loss, {})
        if recipe.loss == "ignores 0":
            labels = labels.masked_fill(labels == 0, IGNORED)
        return functional.cross_entropy(scores.flatten(0, -2), labels.flatten(), reduction=reduction, **options)

    def respond(self, features: Tensor, labels: Tensor | None, other_labels: Tensor | None = None) -> Any:
        scores = self.head(features)
        loss = None if labels is None else self.compute_loss(scores, labels)
        if self.recipe.task == "two heads":
            features = self.other_head(features)
            if loss is not None:
                loss = loss + self.compute_loss(features, other_labels)
        container = self.recipe.container
        if container == "ModelOutput":
            return Output(loss, features, scores)
        if "dict" in container:
            keys = {"dict": {"logits": scores}, "nested dict": {"heads": {"main": scores}}}
            losses = {} if loss is None else {"loss": loss}
            return {"features": features} | keys.get(container, {"scores": scores}) | losses
        is_elementwise = self.recipe.task in ("one logit", "multi-label", "regression")
        returned = {
            "tensor": scores,
            "logits first": (scores, features),
            "features first": (features, scores),
            "probabilities first": (scores.sigmoid() if is_elementwise else scores.softmax(-1), scores),
            "named tuple": Named(features, scores),
        }[container]
        if loss is None:
            return returned
        return (loss, returned) if container == "tensor" else (loss, *returned)


class WithoutLoss(Net):
    def forward(self, input_ids: Tensor, attention_mask: Tensor) -> Any:
        return self.respond(self.encode(input_ids, attention_mask), None)


class WithLabels(Net):
    def forward(self, input_ids: Tensor, attention_mask: Tensor, labels: Any = None, other_labels: Any = None) -> Any:
        return self.respond(self.encode(input_ids, attention_mask), labels, other_labels)


class WithGold(Net):
    def forward(self, input_ids: Tensor, attention_mask: Tensor, gold: Any = None, other_labels: Any = None) -> Any:
        return self.respond(self.encode(input_ids, attention_mask), gold, other_labels)


class NeedsLabels(Net):
    def forward(self, input_ids: Tensor, attention_mask: Tensor, labels: Tensor) -> Any:
        return self.respond(self.encode(input_ids, attention_mask), labels)


@dataclass(frozen=True)
class Case:
    """An evaluation, and how it may end."""

    recipe: Recipe
    model: nn.Module
    data: Any
    trainer: Any
    expected: dict[str, float]
    """The right metrics; empty if no scorer has them."""
    refusal: str
    """A pattern of the refusal that is in order; empty for a plain case, which must be scored."""
    names: dict[str, str]
    """The keywords that resolve an ambiguity."""


def build_case(seed: int) -> Case:
    choices = random.Random(seed)
    torch.manual_seed(seed)
    recipe = Recipe.draw(choices)
    model = _build_model(recipe).eval()
    rows = [_draw_row(recipe, number, choices) for number in range(recipe.rows)]
    order = choices.sample(list(rows[0]), len(rows[0]))
    rows = [{name: row[name] for name in order} for row in rows]

    trainer = _build_trainer(model, rows) if recipe.form == "trainer" else None
    expected = {} if recipe.task in ("multi-label", "spans") else _score(recipe, copy.deepcopy(model), rows)
    data = collate(rows) if recipe.form == "arrays" else rows
    output = CONTAINERS[recipe.container]
    if recipe.loss == "required" and output.isdigit():  # the loss comes first
        output = str(int(output) + 1)
    if recipe.loss == "required" and recipe.container == "named tuple":
        output = "2"
    return Case(
        recipe, model, data, trainer, expected, _allow_refusal(recipe), {"output": output, "target": recipe.target}
    )


def _allow_refusal(recipe: Recipe) -> str:
    if recipe.task in ("multi-label", "spans"):
        return {"multi-label": "multi-label", "spans": "question answering"}[recipe.task]
    if recipe.is_library:
        return ""
    causes = []
    if recipe.loss == "ignores 0":
        causes.append("ignores the label 0")
    if recipe.task == "one logit" and recipe.loss == "none":
        causes.append('pass scorer="classification"')
    has_features = recipe.container not in ("tensor", "probabilities first")
    if recipe.task == "two heads" or recipe.loss in ("smoothed", "weighted"):
        is_ambiguous = has_features or (recipe.task, recipe.target) == ("two heads", "gold")
    else:  # no features have the shape of a regression's targets
        is_ambiguous = recipe.loss == "none" and recipe.container in UNTELLING and recipe.task != "regression"
    return "|".join([*causes, *["ambiguous"] * is_ambiguous])


def _build_model(recipe: Recipe) -> nn.Module:
    if not recipe.is_library:
        kinds = {"none": WithoutLoss, "required": NeedsLabels}
        return kinds.get(recipe.loss, WithGold if recipe.target == "gold" else WithLabels)(recipe)
    sizes = {"hidden_size": WIDTH, "intermediate_size": WIDTH, "num_hidden_layers": 1, "num_attention_heads": 2}
    sizes |= {"vocab_size": VOCABULARY, "max_position_embeddings": 8, "initializer_range": 0.5, "pad_token_id": 0}
    if recipe.task == "next token":
        return transformers.LlamaForCausalLM(transformers.LlamaConfig(**sizes))
    heads = {"tagging": "BertForTokenClassification", "spans": "BertForQuestionAnswering"}
    config = transformers.BertConfig(num_labels=2 if recipe.task == "spans" else recipe.outputs, **sizes)
    if recipe.task == "regression":
        config.problem_type = "regression"
    return getattr(transformers, heads.get(recipe.task, "BertForSequenceClassification"))(config)


def _draw_row(recipe: Recipe, number: int, choices: random.Random) -> Row:
    length = choices.randint(3, 6) if recipe.is_ragged else 5
    tokens = [choices.randrange(1, VOCABULARY) for _ in range(length)]
    row: Row = {"input_ids": tokens, "attention_mask": [1] * length} | ({"index": number} if recipe.has_index else {})
    if recipe.task == "spans":
        return row | {"start_positions": choices.randrange(2), "end_positions": choices.randrange(2, length)}
    if recipe.task == "two heads":
        row["other_labels"] = choices.randrange(recipe.outputs)
    numbers = [2.5 if recipe.has_constant else choices.gauss(0, 1)]
    numbers += [choices.gauss(0, 10) for _ in range(recipe.outputs - 1)]
    labels = {
        "one logit": choices.randrange(2),
        "tagging": [choices.randrange(recipe.outputs) for _ in tokens],
        "next token": list(tokens),
        "regression": np.float32(numbers).squeeze().tolist(),
        "multi-label": [float(choices.randrange(2)) for _ in range(recipe.outputs)],
    }.get(recipe.task, choices.randrange(recipe.outputs))
    if recipe.ignores:
        count = length if number == 1 else choices.randrange(length)
        labels[:count] = [IGNORED] * count
    return row | {recipe.target: labels}


def collate(rows: list[Row]) -> dict[str, Tensor]:
    batch = {}
    for name in rows[0]:
        cells = [torch.tensor(row[name]) for row in rows]
        filler = 0 if name in ("input_ids", "attention_mask") else IGNORED
        batch[name] = pad_sequence(cells, True, filler) if cells[0].ndim else torch.stack(cells)
    return batch


def _build_trainer(model: nn.Module, rows: list[Row]) -> Any:
    options = {"use_cpu": True, "disable_tqdm": True, "report_to": [], "per_device_eval_batch_size": 4}
    arguments = transformers.TrainingArguments("out", **options)
    return transformers.Trainer(model, arguments, data_collator=collate, eval_dataset=rows)


@torch.no_grad()
def _score(recipe: Recipe, model: Any, rows: list[Row]) -> dict[str, float]:
    batch = collate(rows)
    labels = batch[recipe.target]
    inputs = {name: batch[name] for name in ("input_ids", "attention_mask")}
    if recipe.form == "trainer":
        predictions = _build_trainer(model, rows).predict(rows).predictions
        scores = torch.from_numpy(predictions)
    else:
        scores = model(**inputs).logits if recipe.is_library else model.head(model.encode(**inputs))
    expected = _compute_metrics(recipe.task, scores.double(), labels)
    if recipe.loss in ("smoothed", "weighted", "ignores 0"):  # its users expect their own loss, or to be told
        expected["loss"] = float(model.compute_loss(scores, labels))
    return expected


def _compute_metrics(task: str, scores: Tensor, labels: Tensor) -> dict[str, float]:
    if task == "regression":
        pair = labels.double().view_as(scores).numpy(), scores.numpy()
        return {
            "mse": metrics.mean_squared_error(*pair),
            "rmse": metrics.root_mean_squared_error(*pair),
            "mae": metrics.mean_absolute_error(*pair),
            "r2": metrics.r2_score(*pair),
        }
    if task == "one logit":
        scores = torch.cat([torch.zeros_like(scores), scores], 1)
    if task == "next token":
        scores = scores[:, :-1]
        labels = labels[:, 1:]
    probabilities = scores[labels != IGNORED].softmax(-1).numpy()
    truth = labels[labels != IGNORED].numpy()
    predicted = probabilities.argmax(-1)
    loss = metrics.log_loss(truth, probabilities, labels=range(scores.shape[-1]))
    expected = {"accuracy": metrics.accuracy_score(truth, predicted), "loss": loss}
    if task in TOKEN_TASKS:
        return expected | {"perplexity": math.exp(loss), "log_likelihood": -loss * len(truth)}
    if {*truth, *predicted} <= {0, 1}:
        expected["f1"] = metrics.f1_score(truth, predicted, zero_division=0)
    return expected | {"macro_f1": metrics.f1_score(truth, predicted, average="macro", zero_division=0)}
