"""An evaluation scores the output and the target of the model's own loss, and warns if it guesses among several."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.ml.capture.evaluation.config import CannotEvaluate, describe_evaluation
from solvent.ml.train.evaluation import require_intended


class Heads(nn.Module):
    """Two heads. ``respond`` makes the model's output of theirs, and of the labels."""

    def __init__(self, respond: Callable[..., Any], width: int = 3) -> None:
        super().__init__()
        self.first = nn.Linear(4, width)
        self.second = nn.Linear(4, width)
        self.respond = respond

    def forward(self, x: Tensor, labels: Any = None, other_labels: Any = None) -> Any:
        return self.respond(self.first(x), self.second(x), labels, other_labels)


def make_rows() -> dict[str, Tensor]:
    return {"x": torch.randn(9, 4), "labels": torch.arange(9) % 3, "other_labels": torch.arange(9) // 3}


def with_loss(loss: Callable[..., Tensor]) -> Heads:
    return Heads(lambda *parts: parts[:2] if None in parts[2:] else (loss(*parts), *parts[:2]))


@pytest.mark.parametrize(("head", "field"), [(0, 2), (1, 2), (0, 3), (1, 3)])
def test_the_own_loss_names_the_output_and_the_target(head: int, field: int) -> None:
    rows = make_rows()
    config = describe_evaluation(with_loss(lambda *parts: functional.cross_entropy(parts[head], parts[field])), rows)
    assert config.rows.data.fields["labels"].tolist() == list(rows.values())[field - 1].tolist()
    assert (config.output or "0", config.doubt) == (str(head), "")


def test_a_sum_of_two_losses_is_doubted_until_the_pair_is_named() -> None:
    model = with_loss(lambda a, b, y, z: functional.cross_entropy(a, y) + functional.cross_entropy(b, z))
    rows = make_rows()
    assert "output 1 against labels" in describe_evaluation(model, rows).ambiguity
    with pytest.raises(CannotEvaluate, match=r"ambiguous.*output 1 against other_labels.*`output=` and `target=`"):
        describe_evaluation(model, rows, target="other_labels")
    config = describe_evaluation(model, rows, output=1, target="other_labels")
    assert (config.output, list(config.rows.data.fields)) == ("1", ["input", "labels"])
    assert config.rows.data.fields["labels"].tolist() == rows["other_labels"].tolist()
    with pytest.raises(CannotEvaluate, match="the model's outputs are 0, 1"):
        describe_evaluation(model, rows, output="logits")
    with pytest.raises(CannotEvaluate, match="but the fields are x, labels, other_labels"):
        describe_evaluation(model, rows, target="topic")


def test_the_loss_of_a_training_names_the_output() -> None:
    rows = make_rows()
    data = rows["x"], rows["labels"]
    config = describe_evaluation(
        Heads(lambda *parts: parts[:2]), data, loss=lambda output, target: functional.cross_entropy(output[1], target)
    )
    assert config.output == "1"


def test_the_conventional_pair_names_no_output() -> None:
    rows = make_rows()
    config = describe_evaluation(with_loss(lambda a, _, y, __: functional.cross_entropy(a, y)), rows)
    assert config.output is None
    assert config.rows.data.fields[config.target].tolist() == rows["labels"].tolist()


@pytest.mark.parametrize(
    ("model", "labels", "scorer", "cause"),
    [
        (lambda: Heads(lambda a, *_: a.softmax(1)), torch.arange(9) % 3, None, "need logits"),
        (lambda: Heads(lambda a, *_: a.sigmoid()[:, 0], 1), torch.arange(9) % 2, "classification", "need logits"),
        (lambda: nn.Linear(4, 3), torch.ones(9, 3), None, "^multi-label"),
        (lambda: nn.Linear(4, 3), torch.ones(9, 3), "classification", "^multi-label"),
        (lambda: nn.Linear(4, 9), torch.eye(9), None, "one-hot"),
        (
            lambda: Heads(lambda a, _, y, __: a if y is None else functional.binary_cross_entropy_with_logits(a, y)),
            torch.full((9, 3), 0.25),
            None,
            "^multi-label",
        ),
    ],
)
def test_what_no_scorer_computes_is_refused_by_name(
    model: Callable[[], nn.Module], labels: Tensor, scorer: str | None, cause: str
) -> None:
    with pytest.raises(CannotEvaluate, match=cause):
        describe_evaluation(model(), {"x": torch.randn(9, 4), "labels": labels}, scorer=scorer)


def test_a_model_that_needs_its_labels_must_not_predict_from_them() -> None:
    class Margin(nn.Linear):
        def forward(self, x: Tensor, labels: Tensor) -> Tensor:  # type: ignore[override]
            return super().forward(x) + functional.one_hot(labels, 3)

    with pytest.raises(CannotEvaluate, match="depend on the labels"):
        describe_evaluation(Margin(4, 3), (torch.randn(9, 4), torch.arange(9) % 3))


def test_computing_the_loss_leaves_the_configuration_as_it_was() -> None:
    def infer_problem(logits: Tensor, _: Tensor, labels: Tensor, __: Tensor) -> Tensor:
        model.config.problem_type = "single_label_classification"
        return functional.cross_entropy(logits, labels)

    model: Any = with_loss(infer_problem)
    model.config = SimpleNamespace(problem_type=None)
    describe_evaluation(model, make_rows())
    assert model.config.problem_type is None


class Recommender(nn.Embedding):
    def forward(self, users: Tensor, items: Tensor) -> Tensor:  # type: ignore[override]
        return (super().forward(users) * super().forward(items)).sum(-1)


class BatchRecommender(Recommender):
    def forward(self, batch: dict[str, Tensor]) -> Tensor:  # type: ignore[override]
        return super().forward(batch["user"], batch["target_item"])


@pytest.mark.parametrize("kind", [Recommender, BatchRecommender])
def test_an_input_that_is_named_like_a_target_is_not_scored(kind: type[Recommender]) -> None:
    rows = {"user": torch.arange(9), "target_item": torch.arange(9).flip(0), "rating": torch.arange(9) % 5}
    config = describe_evaluation(kind(9, 4), rows)
    assert config.rows.data.fields["labels"].ravel().tolist() == rows["rating"].tolist()


def test_a_name_like_a_label_does_not_displace_the_last_field() -> None:
    x, other, price = torch.randn(9, 4), torch.randn(9), torch.randn(9)
    config = describe_evaluation(nn.Linear(4, 1), {"input": x, "label_weight": other, "price": price})
    assert config.rows.data.fields["labels"].ravel().tolist() == price.tolist()
    config = describe_evaluation(nn.Linear(4, 1), {"input": x, "label_noise": other, "price": price})
    assert "against price" in config.ambiguity


def test_two_outputs_of_one_width_need_a_name() -> None:
    describe = partial(describe_evaluation, Heads(lambda *parts: parts[:2]), (torch.randn(9, 4), torch.arange(9) % 3))
    config = describe()
    assert config.output is None
    with pytest.raises(CannotEvaluate, match=r"ambiguous.*`output=`"):
        require_intended(config, None, ())
    assert not describe(output=0).doubt


@pytest.mark.parametrize("position", [0, 1])
def test_the_only_output_that_is_as_wide_as_the_classes_is_scored(position: int) -> None:
    model = Heads(lambda a, b, *_: (a, b.repeat(1, 2))[:: 1 - 2 * position])
    config = describe_evaluation(model, (torch.randn(9, 4), torch.arange(9) % 3))
    assert (config.output or "0", config.doubt) == (str(position), "")
    with pytest.raises(CannotEvaluate, match="ambiguous"):  # no output has two classes
        require_intended(describe_evaluation(model, (torch.randn(9, 4), torch.arange(9) % 2)), None, ())


def test_the_own_loss_decides_between_a_label_and_the_last_field() -> None:
    model = Heads(lambda a, _, __, z: a if z is None else (functional.cross_entropy(a, z), a))
    rows = {"x": torch.randn(9, 4), "other_labels": torch.arange(9) % 3, "fold": torch.arange(9) // 3}
    assert describe_evaluation(model, rows).rows.data.fields["labels"].tolist() == rows["other_labels"].tolist()


def test_logits_beside_features_are_scored_with_a_doubt_if_the_loss_has_weights() -> None:
    def respond(logits: Tensor, features: Tensor, labels: Tensor | None, _: None) -> dict[str, Tensor]:
        loss = {} if labels is None else {"loss": functional.cross_entropy(logits, labels, torch.arange(1.0, 4))}
        return {"logits": logits, "features": features, **loss}

    config = describe_evaluation(Heads(respond), {"x": torch.randn(9, 4), "labels": torch.arange(9) % 3})
    assert "the output logits against labels" in config.doubt


def test_another_loss_of_a_training_is_doubted_and_refused_only_for_a_label_that_it_ignores() -> None:
    describe = partial(describe_evaluation, nn.Linear(4, 4), (torch.randn(9, 4), torch.arange(9) % 3))
    assert not describe(loss=nn.CrossEntropyLoss()).doubt
    assert "training's own loss" in describe(loss=nn.CrossEntropyLoss(torch.arange(1.0, 5))).doubt
    assert "training's own loss" in describe(loss=nn.CrossEntropyLoss(ignore_index=3, label_smoothing=0.1)).doubt
    for make_loss in (nn.CrossEntropyLoss, partial(partial, functional.cross_entropy)):
        with pytest.raises(CannotEvaluate, match="ignores the label 0"):
            describe(loss=make_loss(ignore_index=0, label_smoothing=0.1))


def test_targets_that_are_bytes_are_shifted_as_the_loss_shifts_them() -> None:
    tokens = torch.arange(36).reshape(9, 4)
    config = describe_evaluation(
        nn.Embedding(256, 256),
        (tokens.numpy(), tokens.numpy().astype("uint8")),
        loss=lambda logits, labels: functional.cross_entropy(logits[:, :-1].mT, labels[:, 1:].long()),
    )
    assert config.rows.data.fields[config.target][0].tolist() == [1, 2, 3, -100]
