"""Which fields a model gets, and which its loss: by name, else by order, and never by guess."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from solvent.ml.capture.trace.standard_step import capture_task
from solvent.ml.capture.user_step.objective import ObjectiveError, find_objective
from solvent.ml.exact.executor import Executor
from solvent.ml.samples.sources import as_dataset
from solvent.ml.training.job import JobInputs, run_segment
from tests.ml.capture.training import job_of, start_state


class Taking(nn.Module):
    """A model whose forward has the parameters of a function."""

    def __init__(self, forward: Callable[..., Any]) -> None:
        super().__init__()
        self.forward = forward


HUGGING_FACE = Taking(lambda input_ids=None, attention_mask=None, labels=None: None)
TABULAR = Taking(lambda categories, numbers: None)
IDS, MASK = "input_ids", "attention_mask"


@pytest.mark.parametrize(
    ("model", "loss", "fields", "inputs", "targets"),
    [
        (nn.Sequential(), nn.MSELoss(), "x y", "x", "y"),
        (Taking(lambda x: None), nn.MSELoss(), "noisy x", "noisy", "x"),
        (HUGGING_FACE, lambda out, target: out, "label input_ids", IDS, "label"),
        (HUGGING_FACE, lambda out, labels: out, f"{IDS} {MASK} labels", f"{IDS} {MASK}", "labels"),
        (HUGGING_FACE, lambda out, target: out, f"idx {IDS} {MASK} labels", f"{IDS} {MASK}", "labels"),
        (HUGGING_FACE, F.cross_entropy, f"label idx {IDS} {MASK}", f"{IDS} {MASK}", "label"),
        (HUGGING_FACE, None, f"{IDS} {MASK} labels idx", f"{IDS} {MASK} labels", ""),
        (HUGGING_FACE, None, f"label idx {IDS} {MASK}", f"{IDS} {MASK} label", ""),
        (TABULAR, nn.MSELoss(), "categories numbers price", "categories numbers", "price"),
        (TABULAR, nn.MSELoss(), "input1 input2 target", "input1 input2", "target"),
        (TABULAR, lambda out, price, weight: out, "a b price weight", "a b", "price weight"),
        (Taking(lambda image: None), lambda out, boxes, kinds: out, "image kinds boxes", "image", "kinds boxes"),
        (Taking(lambda x: None), lambda out: out, "x", "x", ""),
    ],
)
def test_fields_are_passed_by_name(model: nn.Module, loss: Any, fields: str, inputs: str, targets: str) -> None:
    objective = find_objective(model, loss, fields.split())
    assert [one.field for one in objective.inputs] == inputs.split()
    assert [one.field for one in objective.targets] == targets.split()


def test_a_wrapper_gets_fields_by_the_names_of_the_model_inside() -> None:
    class Wrapper(nn.Module):
        def __init__(self, inside: nn.Module) -> None:
            super().__init__()
            self.inside = inside

        def forward(self, *args: Any, **kwargs: Any) -> Any:
            return self.inside(*args, **kwargs)

    objective = find_objective(Wrapper(Wrapper(HUGGING_FACE)), None, [IDS, "labels"])
    assert [one.parameter for one in objective.inputs] == [IDS, "labels"]


@pytest.mark.parametrize(
    ("model", "loss", "fields"),
    [
        (nn.Sequential(), lambda out, labels: out, f"{IDS} {MASK} labels"),
        (nn.Sequential(), nn.MSELoss(), "a b c"),
        (TABULAR, nn.MSELoss(), "categories numbers price weight"),
        (TABULAR, None, "a b c"),
        (Taking(lambda x: None), nn.MSELoss(), "x"),
    ],
)
def test_fields_that_names_and_order_leave_ambiguous_are_refused(model: nn.Module, loss: Any, fields: str) -> None:
    with pytest.raises(ObjectiveError, match=r"forward\(\)"):
        find_objective(model, loss, fields.split())


class Classifier(nn.Module):
    """Returns its own loss, as models of Hugging Face do."""

    def __init__(self) -> None:
        super().__init__()
        self.table, self.head = nn.Embedding(20, 8), nn.Linear(8, 3)

    def forward(self, input_ids: Tensor, attention_mask: Tensor | None = None, labels: Tensor | None = None) -> Any:
        x = self.table(input_ids)
        if attention_mask is not None:
            x = x.masked_fill(~attention_mask[..., None], 0.0)
        logits = self.head(x.mean(1))
        return SimpleNamespace(loss=None if labels is None else F.cross_entropy(logits, labels), logits=logits)


def test_a_model_with_a_loss_of_its_own_trains_as_in_pytorch() -> None:
    torch.manual_seed(0)
    rng = np.random.default_rng(0)
    fields = {IDS: rng.integers(0, 20, (40, 6)), MASK: rng.random((40, 6)) < 0.7, "labels": rng.integers(0, 3, 40)}
    data, model = as_dataset(fields), Classifier()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.5)
    types = {name: getattr(torch, kind) for name, kind in data.types.items()}
    task = capture_task(model, None, optimizer, data.layout, batch_size=8, steps=6, types=types)
    checked, _, evaluation = task.check()
    assert [one.name for one in evaluation.program.inputs if one.kind == "batch"] == [IDS, MASK]
    inputs = JobInputs(job_of(checked, task, data, 8), data.fields, task.scalars)
    ours: list[float] = []
    run_segment(Executor(checked), inputs, start_state(task, model), lambda _, found: ours.append(float(found["loss"])))
    assert len(ours) == 6
    for step, loss in enumerate(ours):
        batch = {name: torch.from_numpy(array).to(types[name]) for name, array in inputs.batch(step).items()}
        optimizer.zero_grad()
        value = model(**batch).loss
        value.backward()
        optimizer.step()
        assert loss == pytest.approx(value.item(), rel=1e-5)


def test_a_missing_loss_and_an_uninstantiated_loss_class_are_reported() -> None:
    with pytest.raises(ObjectiveError, match=r"takes input, .* x, y: pass a loss "):
        find_objective(nn.Sequential(), None, ["x", "y"])
    with pytest.raises(ObjectiveError, match=r"an instance, MSELoss\(\)"):
        find_objective(nn.Sequential(), nn.MSELoss, ["x", "y"])  # type: ignore[arg-type]


def capture(loss: Any, target: np.ndarray) -> None:
    model = nn.Linear(4, 1)
    data = as_dataset({"x": np.random.default_rng(0).random((8, 4)), "price": target})
    capture_task(model, loss, torch.optim.SGD(model.parameters()), data.layout, batch_size=4, steps=1)


def test_an_integer_regression_target_is_cast_to_float() -> None:
    data = as_dataset({"x": np.random.default_rng(0).random((8, 4)), "price": np.arange(-4, 4)[:, None]})
    assert data.fields["price"].dtype.kind == "i"
    model = nn.Linear(4, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    task = capture_task(model, nn.MSELoss(), optimizer, data.layout, batch_size=4, steps=3)
    checked, _, _ = task.check()
    inputs = JobInputs(job_of(checked, task, data, 4), data.fields, task.scalars)
    ours: list[float] = []
    run_segment(Executor(checked), inputs, start_state(task, model), lambda _, found: ours.append(float(found["loss"])))

    expected = []
    for step in range(3):
        batch = {name: torch.from_numpy(array) for name, array in inputs.batch(step).items()}
        optimizer.zero_grad()
        loss = F.mse_loss(model(batch["x"]), batch["price"].float())
        loss.backward()  # type: ignore[no-untyped-call]
        optimizer.step()
        expected.append(loss.item())
    assert ours == pytest.approx(expected, rel=1e-5)


@pytest.mark.parametrize("loss", [nn.MSELoss(), lambda out, price: F.l1_loss(out, price)])
def test_a_target_of_another_shape_is_refused(loss: Any) -> None:
    with pytest.raises(ObjectiveError, match=r"shapes \[4, 1\] and \[4\], .* \.squeeze\(1\)"):
        capture(loss, np.arange(8.0))


def test_a_model_of_hugging_face_takes_a_target_as_its_labels_or_a_loss_of_pytorch() -> None:
    model, batch = Classifier(), {"input": torch.arange(12).view(2, 6), "target": torch.tensor([0, 2])}
    for loss in (None, nn.CrossEntropyLoss()):
        found = find_objective(model, loss, list(batch)).compute(model, batch)
        assert found == model(batch["input"], labels=batch["target"]).loss
