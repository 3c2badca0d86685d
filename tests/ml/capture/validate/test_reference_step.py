"""Every field reaches the model, its loss is found, and what never trains is kept; whatever is left out is named."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.init.provenance import noting_origins
from solvent.ml.capture.user_step.objective import ObjectiveError, own_loss
from solvent.ml.training.local import run_locally
from tests.ml.capture.by_hand import assert_trains_as, compiled, first_tensors

RANDOM = torch.Generator().manual_seed(0)
DATA = {
    "tokens": torch.randint(20, (16, 6), generator=RANDOM),
    "kinds": torch.randint(2, (16, 6), generator=RANDOM),
    "labels": torch.randint(20, (16, 6), generator=RANDOM),
}
ROWS = {"row": torch.arange(16)}


class Tagger(nn.Module):
    def __init__(
        self, form: Callable[[Tensor, Any], Any] = lambda x, loss: SimpleNamespace(logits=x, loss=loss)
    ) -> None:
        super().__init__()
        self.words, self.kinds, self.form = nn.Embedding(20, 20), nn.Embedding(2, 20), form

    def forward(self, tokens: Tensor, kinds: Tensor | None = None, labels: Tensor | None = None) -> Any:
        logits = self.words(tokens) + self.kinds(torch.zeros_like(tokens) if kinds is None else kinds)
        return self.form(logits, None if labels is None else F.cross_entropy(logits.transpose(1, 2), labels))


class Some(nn.Module):
    """Names some arguments and passes on the others, as the wrappers of `peft` do."""

    def __init__(self, inside: nn.Module) -> None:
        super().__init__()
        self.inside = inside

    def forward(self, tokens: Tensor, labels: Tensor | None = None, **others: Any) -> Any:
        return self.inside(tokens=tokens, labels=labels, **others)


class ByName(Some):
    def forward(self, **fields: Any) -> Any:  # type: ignore[override]
        return self.inside(**fields)


class WithAnother(Some):
    def __init__(self, inside: nn.Module) -> None:
        super().__init__(inside)
        self.another = nn.Identity()

    def forward(self, *places: Any, **named: Any) -> Any:  # type: ignore[override]
        return self.inside(*places, **named)


class Picking(Some):
    def forward(self, tokens: Tensor, **others: Any) -> Any:  # type: ignore[override]
        return self.inside(tokens, others.get("kinds") if self.training else None, others.get("labels"))


WRAPPERS: dict[str, Callable[[nn.Module], nn.Module]] = {
    "some names": Some,
    "no names": ByName,
    "two children": WithAnother,
    "picks in training": Picking,
    "nested": lambda model: Some(nn.DataParallel(Some(model))),
}


@pytest.mark.thorough(except_cases=["some names", "nested"])
@pytest.mark.extended
@pytest.mark.parametrize("name", WRAPPERS)
def test_fields_reach_the_model_through_kwargs_and_unread_ones_are_named(name: str, tmp_path: Path) -> None:
    model = WRAPPERS[name](Tagger())
    bundle = compiled(tmp_path, model, dict(reversed((DATA | ROWS).items())) if name == "two children" else DATA | ROWS)
    assert {field.name for field in bundle.record.fields} == {*DATA}
    assert "dropped: row." in bundle.comparison_note
    assert_trains_as(bundle, model, DATA, lambda one, batch: one(**batch).loss)


@pytest.mark.extended
def test_fields_reach_a_wrapped_model_beside_a_loss_function(tmp_path: Path) -> None:
    model, data = Some(Tagger()), {"tokens": DATA["tokens"], "kinds": DATA["kinds"], "tags": DATA["labels"]}

    def loss(output: Any, wanted: Tensor) -> Tensor:
        return F.cross_entropy(output.logits.transpose(1, 2), wanted)

    bundle = compiled(tmp_path, model, data, loss)
    assert_trains_as(bundle, model, data, lambda one, x: loss(one(x["tokens"], kinds=x["kinds"]), x["tags"]))


@pytest.mark.extended
def test_an_unused_field_is_not_taken_for_the_target(tmp_path: Path) -> None:
    def loss(output: Any, wanted: Tensor) -> Tensor:
        return (output.logits.mean() - wanted.float().mean()) ** 2

    assert compiled(tmp_path, Tagger(), ROWS | DATA, loss).compared_steps == 5


@dataclass
class Output:
    scores: Tensor
    total: Tensor | None


FORMS: dict[str, Callable[[Tensor, Tensor], Any]] = {
    "second": lambda x, loss: (x, loss),
    "third, in a list": lambda x, loss: [x, None, loss],
    "nested": lambda x, loss: ((x, x), {"total": loss}),
    "after a metric": lambda x, loss: (x.detach().mean(), x, loss),
    "before a count": lambda x, loss: (x, loss, x.argmax()),
    "first of two": lambda x, loss: (loss, x.mean()),
    "after a single prediction": lambda x, loss: (x[:1, :1, 0], loss),
    "under another name": lambda x, loss: {"scores": x, "total": loss},
    "in a dataclass": Output,
}


@pytest.mark.parametrize("name", FORMS)
def test_the_loss_is_the_part_that_is_a_number_with_a_gradient(name: str) -> None:
    logits = torch.ones(2, 3, 4, requires_grad=True)
    assert own_loss(FORMS[name](logits, logits.sum())) == 24


def test_an_unclear_loss_is_refused_without_asking_for_labels_that_are_there() -> None:
    logits = torch.ones(2, 3, requires_grad=True)
    with pytest.raises(ObjectiveError, match=r"several numbers .*output\[1\], output\[2\]"):
        own_loss((logits, logits.sum(), logits.mean()))
    with pytest.raises(ObjectiveError, match=r"shape \[2, 3\] .* such as loss\.mean\(\)$"):
        own_loss((logits, logits[0]), ["tokens", "labels"])


@pytest.mark.extended
def test_a_model_that_returns_logits_and_then_its_loss_trains(tmp_path: Path) -> None:
    model = Tagger(FORMS["second"])
    assert_trains_as(compiled(tmp_path, model, DATA), model, DATA, lambda one, batch: one(**batch)[1])


@pytest.mark.extended
def test_samples_without_labels_are_named_and_train_as_in_pytorch(tmp_path: Path) -> None:
    data, model = DATA | {"labels": DATA["labels"].index_fill(0, torch.tensor([0, 7]), -100)}, Tagger()
    bundle = compiled(tmp_path, model, data, batch_size=1, steps=16, validation=data)
    assert "in 2 of 16 samples (rows 0, 7)" in bundle.comparison_note
    assert_trains_as(bundle, model, data, lambda one, batch: one(**batch).loss)
    assert 0 < (bundle.held_out_loss(run_locally(bundle, 0, 1, lambda *_: None)[1]) or 0) < 9


@pytest.mark.extended
@pytest.mark.parametrize(
    ("changes", "settings", "cause"),
    [
        ({"labels": torch.full((16, 6), -100)}, {}, "every value of labels is -100"),
        ({}, {"learning_rates": lambda _: 0.0}, "the learning rate is 0"),
    ],
)
def test_a_training_that_can_learn_nothing_is_reported(changes: Any, settings: Any, cause: str, tmp_path: Path) -> None:
    note = compiled(tmp_path, Tagger(), DATA | changes, **settings).comparison_note
    assert f"nothing can be learned, because {cause}" in note


class Projected(nn.Module):
    """Random tensors that never train, each for another reason, before a layer that does."""

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("saved", torch.randn(40, 40))
        self.register_buffer("unsaved", torch.rand(40, 40), persistent=False)
        self.frozen, self.detached = nn.Linear(40, 40).requires_grad_(False), nn.Linear(40, 40)
        self.head = nn.Linear(40, 2)

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.detached(self.frozen(x @ self.saved @ self.unsaved)).detach())


@pytest.mark.extended
def test_random_tensors_that_never_train_are_kept(tmp_path: Path) -> None:
    with noting_origins():
        model = Projected()
    data = torch.rand(16, 40, generator=RANDOM) / 40, torch.arange(16) % 2
    first = first_tensors(compiled(tmp_path, model, data, nn.CrossEntropyLoss(), reinitialize=True))
    own = {**dict(model.named_parameters()), **dict(model.named_buffers())}
    assert {name for name in own if not torch.equal(own[name], first[name])} == {"head.weight", "head.bias"}


class Changing(nn.Module):
    def __init__(self, change: Callable[[Tensor], Tensor]) -> None:
        super().__init__()
        self.change = change

    def forward(self, x: Tensor) -> Tensor:
        return self.change(x)


def flip_twice(x: Tensor) -> Tensor:
    if torch.rand(1).item() < 0.5:
        x = x.flip(-1)
    if torch.rand(()) >= 0.3:
        x *= 2
    return x


def augmented(folder: Path, change: Callable[[Tensor], Tensor]) -> Any:
    model = nn.Sequential(Changing(change), nn.Flatten(), nn.Dropout(0.1), nn.Linear(16, 2))
    data = torch.rand(16, 1, 4, 4, generator=torch.Generator().manual_seed(0)), torch.arange(16) % 2
    return compiled(folder, model, data, nn.CrossEntropyLoss(), steps=40, learning_rates=lambda _: 1e-9)


@pytest.mark.thorough(except_cases=["<lambda>1"])
@pytest.mark.extended
@pytest.mark.parametrize(
    "change",
    [
        lambda x: x if torch.rand(1) >= 0.5 else x.flip(-1),
        flip_twice,
        lambda x: torch.where(torch.rand(len(x), 1, 1, 1) < 0.5, x.flip(-1), x),
    ],
)
def test_a_layer_may_branch_on_a_random_number(change: Callable[[Tensor], Tensor], tmp_path: Path) -> None:
    assert augmented(tmp_path, change).compared_steps == 5


@pytest.mark.extended
def test_both_sides_of_a_random_branch_are_taken(tmp_path: Path) -> None:
    losses: list[float] = []
    bundle = augmented(tmp_path, lambda x: x * torch.nan if torch.rand(1) < 0.1 else x)
    run_locally(bundle, 0, 1, lambda _, found: losses.append(float(found["loss"])))
    assert np.isfinite(losses[0])
    assert np.isnan(losses[-1])


@pytest.mark.extended
@pytest.mark.parametrize(
    "change",
    [lambda x: x + torch.rand_like(x) if torch.rand(1) < 0.5 else x, lambda x: x.roll(int(torch.randint(3, ())), -1)],
)
def test_the_refusal_of_another_random_change_names_one_that_works(change: Any, tmp_path: Path) -> None:
    with pytest.raises(UnsupportedOperator, match=r"torch\.where\(torch\.rand\(len\(x\), 1, 1, 1\) < 0\.5, x\.flip"):
        augmented(tmp_path, change)
