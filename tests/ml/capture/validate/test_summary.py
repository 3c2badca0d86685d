"""A plain call says what it runs, and claims nothing about a loop that Solvent does not see."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.user_step.objective import describe_call, find_objective
from solvent.ml.capture.validate.summary import describe_columns
from solvent.ml.training.agreement import describe_training
from solvent.ml.training.bundle import Bundle, ComparisonRecord, save_comparison
from solvent.ml.training.datasets.data import ColumnNames, Dataset

X = torch.sin(torch.arange(80.0)).reshape(20, 4)
Y = torch.arange(20) % 2


class Encoder(nn.Module):
    """Takes its arguments in BERT's order, which is not the tokenizer's."""

    def __init__(self) -> None:
        super().__init__()
        self.head = nn.Linear(4, 2)

    def forward(self, input_ids: Tensor, attention_mask: Any = 1, token_type_ids: Any = 0, labels: Any = None) -> Any:
        logits = self.head(input_ids * attention_mask + token_type_ids)
        return logits if labels is None else cross_entropy(logits, labels)


class Wrapper(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.inner = Encoder()

    def forward(self, *args: Any, **kwargs: Any) -> Any:
        return self.inner(*args, **kwargs)


class Reordering(Wrapper):
    def forward(self, *args: Any) -> Any:  # type: ignore[override]
        return self.inner(*reversed(args))


class OfBatch(nn.Module):
    def forward(self, batch: dict[str, Tensor]) -> Tensor:
        return batch["a"] + batch["b"]


def compile_call(folder: Path, loss: Any, data: Any, **settings: Any) -> Bundle:
    model = Encoder()
    return compile_task(from_objects(model, loss, torch.optim.SGD(model.parameters(), 0.1), data, **settings), folder)


@pytest.mark.parametrize(
    ("model", "loss", "fields", "call"),
    [
        (Encoder, cross_entropy, "a b y", "loss(model(input_ids=a, attention_mask=b), y)"),
        (Wrapper, cross_entropy, "a b y", "loss(model(input_ids=a, attention_mask=b), y)"),
        (Reordering, cross_entropy, "a b y", "loss(model(a, b), y)"),
        (OfBatch, cross_entropy, "a b y", "loss(model({'a': a, 'b': b}), y)"),
        (Encoder, lambda output, weight, label: output, "a b c", "loss(model(input_ids=a), weight=b, label=c)"),
        (Encoder, None, "y input_ids", "the loss that model(input_ids=input_ids, labels=y) returns"),
    ],
)
def test_the_call_names_the_argument_of_each_field(model: type[nn.Module], loss: Any, fields: str, call: str) -> None:
    objective = find_objective(model(), loss, fields.split())
    assert describe_call(objective, model(), {name: name for name in fields.split()}) == call


@pytest.mark.extended
def test_token_types_that_become_the_mask_are_shown_so(tmp_path: Path) -> None:
    loader = DataLoader(TensorDataset(X, torch.zeros_like(X), torch.ones_like(X), Y), 8)
    summary, agreement, _ = describe_training(compile_call(tmp_path, None, loader, epochs=2))
    assert summary == (
        "Each update steps SGD on the loss that model(input_ids=field 0, attention_mask=field 1, "
        "token_type_ids=field 2, labels=field 3) returns. The whole training has 6 updates, on batches of up to 8 from "
        "a dataset of 20 samples."
    )
    assert agreement == (
        "This step agrees with PyTorch's in 5 compared updates, apart from random draws such as dropout. Solvent does "
        "not see your own loop."
    )


@pytest.mark.thorough(except_cases=["data3-settings3-loss(model(input_ids=x), labels)"])
@pytest.mark.extended
@pytest.mark.parametrize(
    ("data", "settings", "shown"),
    [
        ((X.abs().mul(255).byte(), Y), {}, "(input_ids=field 0 / 255)"),
        ((X, Y), {"preprocess": torch.tanh}, "(input_ids=preprocess(field 0))"),
        ((X, Y), {"clip_norm": 0.5}, "field 1), with gradients clipped to norm 0.5."),
        ({"labels": Y, "x": X}, {}, "loss(model(input_ids=x), labels)"),
        (DataLoader([(X, Y)] * 3, None), {}, "3 updates, on batches of up to 20 rows, 60 rows in all."),  # type: ignore[arg-type]
    ],
)
def test_the_summary_shows_what_is_done_to_the_data(data: Any, settings: Any, shown: str, tmp_path: Path) -> None:
    bundle = compile_call(tmp_path, cross_entropy, data, steps=3, compare=False, **settings)
    assert shown in bundle.summary
    assert "agree" not in " ".join(describe_training(bundle))


@pytest.mark.extended
def test_a_custom_step_is_shown_with_its_fields(tmp_path: Path) -> None:
    def step(net: nn.Module, optimizer: torch.optim.Optimizer, rows: Tensor, classes: Tensor) -> Any:
        optimizer.zero_grad()
        loss = net(rows, labels=classes)
        loss.backward()
        optimizer.step()
        return loss

    model = Encoder()
    built = (model, torch.optim.SGD(model.parameters(), 0.1))
    names = {"DATA": (X, Y), "BATCH_SIZE": 4, "STEPS": 2, "COMPARE": False, "build": lambda: built, "step": step}
    assert compile_task(from_settings(names, tmp_path), tmp_path).summary == (
        "Each update calls step(net, optimizer, rows=field 0, classes=field 1). The whole training has 2 updates, on "
        "full batches of 4 from 20 shuffled samples."
    )


def test_a_wide_table_is_named_by_its_first_and_last_columns() -> None:
    columns = ColumnNames("y", tuple(f"c{number}" for number in range(100)))
    sentence = describe_columns(Dataset({"features": np.zeros((1, 100), np.float32)}, columns=columns))
    assert "'c19', 60 more, 'c80'" in sentence


@pytest.mark.parametrize(
    ("comparison", "claim"),
    [
        ({"steps": 2, "loop": "trainer.fit()"}, "Solvent would train the same as trainer.fit()"),
        ({"steps": 2}, "The compiled step agrees with PyTorch's in 2 compared updates"),
        ({"steps": 2, "loop": "trainer.fit()", "difference": "It differs."}, "It differs. Apart from that"),
        ({"steps": 0, "loop": "trainer.fit()", "difference": "It differs."}, "It differs."),
    ],
)
def test_only_a_loop_that_was_run_and_agrees_is_called_the_same(comparison: Any, claim: str, tmp_path: Path) -> None:
    save_comparison(tmp_path, ComparisonRecord(**comparison))
    unread_record: Any = None
    (line,) = describe_training(Bundle(tmp_path, unread_record))
    assert line.partition(",")[0] == claim
    assert ("shuffled order" in line) == ("the same" in claim)
