"""What padding and filler rows change is found away from the start too, and is reported with its cause and size."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.distributions import Categorical
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture import compiler
from solvent.ml.capture.batches.trials import choose_updates
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.stages import trace as trace_stage
from solvent.ml.capture.validate import budget
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.capture.validate.final_probe import describe_final_difference
from solvent.ml.capture.validate.summary import describe_updates
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from tests.ml.capture.batches.recorded import record
from tests.support.printed import join_lines

X = torch.sin(torch.arange(84.0) ** 2).reshape(21, 4)
Y = (X[:, 0] > 0).long()
ROWS = [{"x": x, "labels": y} for x, y in zip(X, Y, strict=True)]
Loss = Callable[[Tensor, Tensor], Tensor]
Term = Callable[[Tensor], Tensor]


def build_linear() -> nn.Linear:
    model = nn.Linear(4, 2)
    for parameter in model.parameters():
        nn.init.zeros_(parameter)
    return model


def describe_rows(model: nn.Module, loss: Loss, **options: Any) -> TrainingConfig:
    """Describe a training on batches of 8, 8 and 5 rows."""
    loader = DataLoader(ROWS, 8, **options)
    return from_objects(model, loss, torch.optim.SGD(model.parameters(), 0.1), loader, epochs=2)


def penalise_large_logits(logits: Tensor, labels: Tensor) -> Tensor:
    """The penalty is 0 up to 3, and is written without a threshold that a probe could mirror."""
    excess = logits.abs() - 3
    return cross_entropy(logits, labels) + ((excess + excess.abs()) / 2).pow(2).mean()


class Tagger(nn.Module):
    """Its loss ignores padding, except for a ``term`` of all logits. These are 0 at first."""

    def __init__(self, term: Term) -> None:
        super().__init__()
        self.term = term
        self.words = nn.Embedding(5, 3)
        nn.init.zeros_(self.words.weight)

    def forward(self, tokens: Tensor, labels: Tensor) -> Tensor:
        logits = self.words(tokens)
        return cross_entropy(logits.flatten(0, 1), labels.flatten()) + self.term(logits)


@limiting_programs(ProgramLimit.TOLERANT)
def describe_texts(model: nn.Module, widths: tuple[int, ...] = (3, 9, 4, 2, 5)) -> TrainingConfig:
    """Describe a training whose batches must be padded, since it has one program."""
    texts = [torch.arange(2 * width).reshape(2, width) % 4 + 1 for width in widths]
    updates = [[({"tokens": tokens, "labels": tokens % 3}, 1.0)] for tokens in texts]
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return from_recording(record(updates), model, lambda model, batch: model(**batch), optimizer)


def test_a_penalty_that_starts_at_zero_gets_a_filling_that_is_right_later() -> None:
    def loss(logits: Tensor, labels: Tensor) -> Tensor:
        return cross_entropy(logits, labels) + logits.pow(2).mean()

    model = build_linear()
    config = describe_rows(model, loss)
    assert not config.arrangement.inexact
    assert config.train.fields["labels"].min() == 0
    assert not model.weight.any()


@pytest.mark.parametrize(
    "term",
    [
        lambda logits: logits.pow(2).mean(),
        lambda logits: ((torch.rand(logits.shape) < 0.15) * (logits - 1).pow(2)).sum(),
        lambda logits: ((torch.rand_like(logits) > 0.9) * (logits - 1).pow(2)).sum(),
        lambda logits: ((torch.randn_like(logits) < -1) * (logits - 1).pow(2)).sum(),
    ],
    ids=["zero at first", "low draws", "high draws", "normal draws"],
)
def test_a_term_over_padding_that_the_start_hides_is_named(term: Term) -> None:
    arranged = describe_texts(Tagger(term)).arrangement
    assert arranged.inexact == {0, 2, 3, 4}
    assert re.match(r"This training may differ .* in 4 of 5 updates, because of padding .* \d+%", arranged.difference)
    assert "pad all batches to one length" in arranged.notes[0]


def assert_and_clip(logits: Tensor) -> Tensor:
    assert (logits.sigmoid() >= 0).all()
    return (logits.abs() - 30).relu()


THRESHOLDS = {
    "relu": lambda logits: (logits.abs() - 30).relu().pow(2),
    "relu in place": lambda logits: (logits.abs() - 30).relu_(),
    "clamp": lambda logits: (logits.abs() - 30).clamp(min=0),
    "maximum": lambda logits: torch.maximum(torch.zeros(()), logits - 30),
    "where": lambda logits: torch.where(logits > 30, logits - 30, 0),
    "confident": lambda logits: (logits.detach().softmax(-1) >= 0.999) * -logits.log_softmax(-1),
    "in a distribution": lambda logits: (logits.amax(-1) > 30) * Categorical(logits.softmax(-1)).probs.amax(-1),
    "after an assertion": assert_and_clip,
}


@pytest.mark.extended(except_cases=["relu"])
@pytest.mark.parametrize("threshold", THRESHOLDS)
def test_a_penalty_behind_a_threshold_gets_a_filling_that_is_right_beyond_it(threshold: str) -> None:
    def loss(logits: Tensor, labels: Tensor) -> Tensor:
        return cross_entropy(logits, labels) + THRESHOLDS[threshold](logits).mean()

    model = build_linear()
    config = describe_rows(model, loss)
    assert not config.arrangement.inexact
    assert config.train.fields["labels"].min() == 0
    model.weight.data = torch.tensor([[-60.0, 10, 10, 10], [60, -10, -10, -10]])
    assert describe_final_difference(config) == ""


@pytest.mark.extended(except_cases=["relu"])
@pytest.mark.parametrize("threshold", THRESHOLDS)
def test_padding_behind_a_threshold_is_named_without_a_size(threshold: str) -> None:
    arranged = describe_texts(Tagger(lambda logits: THRESHOLDS[threshold](logits).mean())).arrangement
    assert re.fullmatch(r"This training may differ .* because of padding to the longest batch\.", arranged.difference)


class MaskedTagger(Tagger):
    """Its ``term`` gets a mask too."""

    def forward(self, tokens: Tensor, labels: Tensor) -> Tensor:
        logits = self.words(tokens)
        mask = (labels != -100).to(logits.dtype)[..., None]
        return cross_entropy(logits.flatten(0, 1), labels.flatten()) + self.term(logits, mask)


@pytest.mark.parametrize(
    "term",
    [
        lambda logits, mask: ((logits - 3).relu() * mask).sum() / mask.sum().clamp(min=1),
        lambda logits, mask: (logits * (mask > 0.5)).sum(),
        lambda logits, mask: (logits * (mask * torch.ones_like(logits) > 0.5)).sum(),
        lambda logits, mask: (logits * (logits * mask > 0)).sum(),
        lambda logits, mask: (logits * (logits.sigmoid() * mask > 0.9)).sum(),
        lambda logits, mask: logits.masked_fill(mask == 0, -1e9).relu().sum(),
    ],
    ids=["masked hinge", "mask of floats", "mask of a shape", "masked to 0", "masked below it", "masked to -1e9"],
)
def test_a_threshold_that_padding_cannot_pass_is_no_difference(term: Callable[..., Tensor]) -> None:
    assert describe_texts(MaskedTagger(term)).arrangement.difference == ""


def test_a_term_that_only_much_padding_changes_is_found_in_the_most_padded_update() -> None:
    model = Tagger(lambda logits: logits[:, 8:].sum())
    assert describe_texts(model).arrangement.inexact == {0, 2, 3, 4}


def test_padding_that_the_loss_ignores_is_no_difference_at_any_weights() -> None:
    model = Tagger(lambda logits: 0 * logits.sum())
    config = describe_texts(model)
    assert config.arrangement.difference == ""
    nn.init.normal_(model.words.weight)
    assert describe_final_difference(config) == ""


def test_a_late_penalty_on_filler_rows_is_found_at_the_final_weights() -> None:
    model = build_linear()
    config = describe_rows(model, penalise_large_logits)
    assert config.arrangement.difference == describe_final_difference(config) == ""

    model.weight.data = torch.tensor([[-6.0, 1, 1, 1], [6, -1, -1, -1]])
    final = model.weight.detach().clone()
    assert re.search(r"fill short batches: .* by up to [\d.]+%.* drop_last=True", describe_final_difference(config))
    assert torch.equal(model.weight, final)


@pytest.mark.extended
@pytest.mark.parametrize("free_operations", [0, budget.FREE_OPERATIONS])
def test_a_refusal_names_filler_rows_if_a_late_penalty_begins_in_the_compared_updates(
    free_operations: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "FREE_OPERATIONS", free_operations)
    config = describe_rows(build_linear(), penalise_large_logits)
    config.trainer.optimizer.param_groups[0]["lr"] = 8.0
    with pytest.raises(DifferentTraining, match=r"counts the rows that fill short batches, .* drop_last=True"):
        compiler.compile_task(config, tmp_path)


def test_rounding_at_a_minimum_is_no_difference() -> None:
    model = nn.Linear(4, 1)
    solution = torch.tensor([[0.3, -0.7, 1.1, 0.9]])
    loader = DataLoader(TensorDataset(X, X @ solution.T + 0.1), 8)
    config = from_objects(model, nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1), loader, epochs=1)
    model.weight.data = solution * (1 + 2e-7)
    model.bias.data = torch.tensor([0.1])
    assert describe_final_difference(config) == ""


class Chaotic(nn.Linear):
    """Away from its weights of 0, it amplifies a rounding error that depends on the batch's shape."""

    def __init__(self, gain: float) -> None:
        super().__init__(4, 2, bias=False)
        nn.init.zeros_(self.weight)
        self.gain = gain

    def forward(self, x: Tensor) -> Tensor:
        rounding = 1 + 2**-23 * (len(x) % 2)
        return torch.sin(self.gain * super().forward(x * rounding))


@pytest.mark.parametrize("gain", [1e5, 1e9])
def test_rounding_that_generic_weights_amplify_is_no_difference(gain: float) -> None:
    arranged = describe_rows(Chaotic(gain), cross_entropy).arrangement
    assert (arranged.difference, arranged.notes) == ("", ())


def test_batch_norm_without_running_statistics_may_see_each_row_twice() -> None:
    model = nn.Sequential(nn.BatchNorm1d(4, track_running_stats=False), nn.Linear(4, 2))
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    arranged = from_objects(model, cross_entropy, optimizer, DataLoader(ROWS[:20], 8), epochs=1).arrangement
    assert (arranged.difference, arranged.notes) == ("", ())


@pytest.mark.parametrize(("drop_last", "updates"), [(True, 8), (False, 12)])
def test_epochs_of_a_shuffling_loader_have_the_updates_of_its_loop(drop_last: bool, updates: int) -> None:
    model = build_linear()
    parts = (model, cross_entropy, torch.optim.SGD(model.parameters(), 0.1))
    loader = DataLoader(TensorDataset(X, Y), 8, shuffle=True, drop_last=drop_last)
    for config in (
        from_objects(*parts, loader, epochs=4),
        from_settings({"DATA": loader, "EPOCHS": 4, "build": lambda: parts}, Path()),
    ):
        assert (config.steps, len(config.train)) == (4 * len(loader), len(X))
        assert f"has {updates} updates, on" in describe_updates(config)


def test_a_buffer_that_filling_may_change_gets_a_program_or_is_named() -> None:
    objects = nn.utils.spectral_norm(nn.Linear(4, 2)), lambda logits, labels: (logits[:, 0] - labels).pow(2).mean()
    arranged = describe_rows(*objects).arrangement
    assert (len(arranged.shapes), arranged.inexact, arranged.notes) == (2, set(), ())

    with limiting_programs(ProgramLimit.TOLERANT):
        arranged = describe_rows(*objects).arrangement
    assert arranged.inexact == {2, 5}
    assert re.search(r"the buffer weight_.* their 2 shapes, because tolerant mode", arranged.notes[0])
    assert not arranged.refusals


def test_updates_are_chosen_by_kind() -> None:
    shapes = [(4, 5), (4, 2), (4, 5), (1, 5), (4, 9), (4, 5), (4, 5)]
    recording = record([[({"x": torch.ones(shape)}, 1.0)] for shape in shapes])
    assert choose_updates(recording, range(7)) == [1, 3, 4, 6]


@pytest.mark.extended
def test_a_program_that_is_wrong_only_in_the_last_update_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    capture = trace_stage.capture_task
    wrong_rates = [0.1] * 8 + [0.2]
    monkeypatch.setattr(trace_stage, "capture_task", lambda *x, **y: capture(*x, **y | {"learning_rates": wrong_rates}))
    model = build_linear()
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    loader = DataLoader(ROWS, 8)
    config = from_objects(model, cross_entropy, optimizer, loader, epochs=3, learning_rates=[0.1] * 9)
    with pytest.raises(DifferentTraining, match="compared with its updates 1, 6, 9"):
        compiler.compile_task(config, tmp_path)


@pytest.mark.extended
def test_the_line_before_paying_names_the_updates_that_differ(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    UserObjects(describe_texts(Tagger(lambda logits: (logits - 1).pow(2).mean()))).compile(tmp_path)
    printed = join_lines("".join(capsys.readouterr()))
    assert re.search(r"This training differs from PyTorch's in 4 of 5 updates, .* by up to [\d.]+%", printed)
    assert "This step agrees" not in printed


@pytest.mark.extended
@pytest.mark.parametrize(
    ("has_norm", "options", "line"),
    [
        (False, {}, "This step agrees with PyTorch's in 5 compared updates"),
        (True, {"drop_last": True}, "This step agrees"),
        (True, {}, r"This step agrees(.|\n)*a step program for each of their 2 shapes"),
        (False, {"shuffle": True}, r"full batches of 8 from 21 shuffled samples.\nThis step agrees"),
    ],
)
def test_the_line_before_paying_claims_agreement_if_no_update_is_known_to_differ(
    has_norm: bool, options: dict[str, bool], line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    model = nn.Sequential(nn.BatchNorm1d(4) if has_norm else nn.Identity(), nn.Linear(4, 2))
    UserObjects(describe_rows(model, cross_entropy, **options)).compile(tmp_path)
    printed = "".join(capsys.readouterr())
    assert re.search(line, join_lines(printed))
    assert "the same" not in printed
