"""The comparison uses the user's own optimizer and scheduler, and what it cannot check is reported as a guess."""

from __future__ import annotations

import math
from functools import wraps
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn, optim
from torch.optim import lr_scheduler as schedules
from torch.utils.checkpoint import checkpoint
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.stages.prepare import bind_step, preparing
from solvent.ml.capture.user_step.eager import has_replaced_step
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.capture.validate.guesses import list_guesses
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from tests.support.evaluations import MergingLora
from tests.support.printed import join_lines

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(64.0)).reshape(16, 4)


def build() -> tuple[nn.Sequential, optim.Optimizer]:
    model = nn.Sequential(nn.BatchNorm1d(4), nn.Linear(4, 4))
    return model, optim.Adam(model[1].parameters(), 0.01)


def compile_loop(model: nn.Module, optimizer: optim.Optimizer, folder: Path, **settings: Any) -> Bundle:
    return compile_task(
        from_objects(model, nn.MSELoss(), optimizer, (X, X), steps=20, batch_size=4, **settings), folder
    )


@pytest.mark.parametrize("interval", [None, "step", "epoch"])
def test_a_note_says_when_the_scheduler_steps_unless_the_user_has(interval: str | None, tmp_path: Path) -> None:
    model, optimizer = build()
    scheduler = optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
    note = compile_loop(model, optimizer, tmp_path, scheduler=scheduler, schedule_interval=interval).comparison_note
    assert ("steps ExponentialLR after every batch" in note) == (interval is None)
    assert "eval()" not in note
    assert (scheduler.last_epoch, optimizer.param_groups[0]["lr"]) == (0, 0.01)


def list_refused(config: TrainingConfig) -> list[bool]:
    with preparing(config, shards=1) as compilation:
        bind_step(compilation)
        return [guess.is_refused for guess in list_guesses(config, compilation.training)]


def warm_up_then_cosine(optimizer: optim.Optimizer, length: int) -> Any:
    stages = [schedules.LinearLR(optimizer, total_iters=5), schedules.CosineAnnealingLR(optimizer, length - 5)]
    return schedules.SequentialLR(optimizer, stages, [5])


@pytest.mark.parametrize(
    ("make", "is_refused"),
    [
        (lambda optimizer: schedules.ExponentialLR(optimizer, 0.9), True),
        (lambda optimizer: schedules.StepLR(optimizer, 7), True),
        (lambda optimizer: schedules.CosineAnnealingLR(optimizer, 200), True),
        (lambda optimizer: schedules.LambdaLR(optimizer, lambda epoch: 0.95**epoch), True),
        (lambda optimizer: schedules.LambdaLR(optimizer, lambda epoch: 1 + math.cos(math.pi * epoch / 4)), True),
        (lambda optimizer: schedules.LambdaLR(optimizer, lambda step: min(step / 4, (20 - step) / 16)), False),
        (lambda optimizer: warm_up_then_cosine(optimizer, 90), True),
        (lambda optimizer: warm_up_then_cosine(optimizer, 20), False),
        (lambda optimizer: schedules.CosineAnnealingLR(optimizer, 20), False),
        (lambda optimizer: schedules.LambdaLR(optimizer, lambda step: 1 - step / 20), False),
        (lambda optimizer: schedules.OneCycleLR(optimizer, 0.1, total_steps=50), False),
        (lambda optimizer: schedules.StepLR(optimizer, 30), False),
    ],
)
def test_a_scheduler_needs_its_interval_unless_that_is_evident(make: Any, is_refused: bool) -> None:
    model, optimizer = build()
    config = from_objects(model, nn.MSELoss(), optimizer, (X, X), steps=20, scheduler=make(optimizer))
    assert list_refused(config) == [is_refused]


@pytest.mark.parametrize(
    ("length", "is_refused"), [({"epochs": 25}, True), ({"steps": 100}, False), ({"epochs": 26}, False)]
)
def test_a_published_length_may_match_the_steps_by_chance(length: dict[str, Any], is_refused: bool) -> None:
    model, optimizer = build()
    scheduler = schedules.CosineAnnealingLR(optimizer, length.get("steps") or 4 * length["epochs"])
    config = from_objects(model, nn.MSELoss(), optimizer, (X, X), batch_size=4, scheduler=scheduler, **length)
    assert list_refused(config) == [is_refused]


class Pretrained(nn.Sequential):
    @classmethod
    def from_pretrained(cls, layer: nn.Module) -> Pretrained:
        return cls(nn.Linear(4, 4), layer).eval()


@pytest.mark.parametrize(
    ("layer", "is_trained", "is_refused"),
    [
        (nn.BatchNorm1d(4), True, True),
        (nn.BatchNorm1d(4), False, True),
        (nn.Dropout(), True, True),
        (nn.Dropout(), False, False),
        (nn.Dropout(0), True, False),
    ],
)
def test_a_pretrained_part_in_eval_is_refused_if_that_matters(
    layer: nn.Module, is_trained: bool, is_refused: bool
) -> None:
    model = nn.Sequential(Pretrained.from_pretrained(layer).requires_grad_(is_trained), nn.Linear(4, 4))
    objects = model, nn.MSELoss(), optim.SGD(model.parameters()), (X, X)
    assert list_refused(from_objects(*objects, steps=2)) == [True] * is_refused
    model.train()
    layer.eval()
    assert not list_refused(from_objects(*objects, steps=2))


@pytest.mark.parametrize(("rows", "pixels", "is_refused"), [(2, 1, True), (2, 8, False), (16, 1, False)])
def test_one_program_refuses_copied_rows_if_batch_norm_gets_few_values(
    rows: int, pixels: int, is_refused: bool, tmp_path: Path
) -> None:
    model = nn.BatchNorm1d(2)
    x, y = torch.randn(2, 32 + rows, 2, pixels, generator=torch.Generator().manual_seed(0))
    objects = model, nn.MSELoss(), optim.SGD(model.parameters()), DataLoader(TensorDataset(x, y), 32)
    with limiting_programs(ProgramLimit.OLD_RUNTIME):
        bundle = compile_task(from_objects(*objects, epochs=1, compare=False), tmp_path)
    assert "running variance differs" in bundle.comparison_note
    assert [kind for kind, _ in bundle.refusals] == ["padding"] * is_refused


def test_a_shuffling_loader_with_few_rows_gives_them_as_one_batch() -> None:
    model, optimizer = build()
    objects = model, nn.MSELoss(), optimizer
    config = from_objects(*objects, DataLoader(TensorDataset(X, X), 64, shuffle=True), epochs=3)
    assert (config.batch_size, config.steps) == (16, 3)
    with pytest.raises(TaskFileError):
        from_objects(*objects, DataLoader(TensorDataset(X, X), 64, shuffle=True, drop_last=True), epochs=3)


def test_a_model_in_eval_needs_no_word_without_batch_norm(tmp_path: Path) -> None:
    model = nn.Sequential(nn.Dropout(), nn.Linear(4, 4)).eval()
    assert not compile_loop(model, optim.SGD(model.parameters()), tmp_path, compare=False).refusals


def test_a_note_says_that_a_model_is_switched_out_of_eval(tmp_path: Path) -> None:
    model, optimizer = build()
    assert "is trained in train() mode" in compile_loop(model.eval(), optimizer, tmp_path / "all").comparison_note
    model.train()[0].eval()
    assert "train() mode" not in compile_loop(model, optimizer, tmp_path / "one").comparison_note


def test_the_line_before_paying_depends_on_the_guesses(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    model, optimizer = build()
    scheduler = optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
    UserObjects.of(model.eval(), nn.MSELoss(), optimizer, (X, X), steps=5, scheduler=scheduler).compile(tmp_path)
    assert (
        "does not see your own loop, and assumes that it steps ExponentialLR after every batch and calls model.train()."
    ) in join_lines("".join(capsys.readouterr()))


def test_pytorch_counts_its_own_steps_when_the_comparison_skips_to_the_highest_rate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model, optimizer = build()
    seen = []
    step = optim.Adam.step
    weight = model.get_parameter("1.weight")

    @wraps(step)
    def watch(self: optim.Adam) -> None:
        if weight.grad is not None:
            seen.append((scheduler.last_epoch, int(self.state[weight].get("step", 0))))
        step(self)

    monkeypatch.setattr(optim.Adam, "step", watch)
    scheduler = optim.lr_scheduler.LinearLR(optimizer, 0.1, total_iters=15)
    assert compile_loop(model, optimizer, tmp_path, scheduler=scheduler).compared_steps == 5
    assert {(15, 3), (16, 4)} <= set(seen)


def test_a_scheduler_that_changes_more_than_the_compiler_reads_is_refused(tmp_path: Path) -> None:
    class GrowingEpsilon(optim.lr_scheduler.ConstantLR):
        def get_lr(self) -> Any:
            self.optimizer.param_groups[0]["eps"] = 1e-8 + self.last_epoch
            return super().get_lr()

    model, optimizer = build()
    with pytest.raises(DifferentTraining):
        compile_loop(model, optimizer, tmp_path, scheduler=GrowingEpsilon(optimizer))


def test_a_learning_rate_that_is_a_tensor_keeps_its_value(tmp_path: Path) -> None:
    model, _ = build()
    optimizer = optim.SGD(model.parameters(), torch.tensor(0.5))
    compile_loop(model, optimizer, tmp_path, scheduler=optim.lr_scheduler.ExponentialLR(optimizer, 0.9))
    assert optimizer.param_groups[0]["lr"] == 0.5


@pytest.mark.parametrize("drop_last", [False, True])
def test_an_epoch_of_a_schedule_has_as_many_steps_as_the_loader(drop_last: bool) -> None:
    model, optimizer = build()
    loader = DataLoader(TensorDataset(X, X), 6, shuffle=True, drop_last=drop_last)
    parts = model, nn.MSELoss(), optimizer
    names = {"build": lambda: parts, "DATA": loader, "STEPS": 12, "SCHEDULE_INTERVAL": "epoch"}

    def count_steps() -> set[Any]:
        configs = from_objects(*parts, loader, steps=12, schedule_interval="epoch"), from_settings(names, Path())
        return {config.interval.steps for config in configs}

    assert count_steps() == {len(loader)}


def test_a_guess_says_which_gradients_are_clipped_if_others_exist(tmp_path: Path) -> None:
    model, optimizer = build()
    bundle = compile_loop(model, optimizer, tmp_path / "some", clip_norm=1.0, compare=False)
    assert bundle.assumption == "clips only the optimizer's parameters"
    assert "such as 0.weight" in bundle.comparison_note
    assert [kind for kind, _ in bundle.refusals] == ["loop"]
    model[0].requires_grad_(False)
    assert not compile_loop(model, optimizer, tmp_path / "all", clip_norm=1.0, compare=False).assumption


@pytest.mark.parametrize("limit", [9.0, 0.1], ids=["late", "early"])
def test_a_step_that_is_replaced_on_the_optimizer_is_named(limit: float, tmp_path: Path) -> None:
    torch.manual_seed(0)
    model, optimizer = build()
    scheduler = optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
    own = optimizer.step

    @wraps(own)
    def step() -> None:
        own()
        model.get_parameter("1.weight").data.clamp_(-limit, limit)

    assert not has_replaced_step(optimizer)
    vars(optimizer)["step"] = step
    if limit > 1:
        assert "optimizer.step" in compile_loop(model, optimizer, tmp_path, scheduler=scheduler).difference
    else:
        with pytest.raises(DifferentTraining, match="step is replaced on the instance"):
            compile_loop(model, optimizer, tmp_path, scheduler=scheduler)


@pytest.mark.parametrize(
    ("block", "is_reentrant", "words"),
    [(0, True, "as for 0.weight"), (0, False, ""), (1, True, "1.running_mean"), (1, False, "twice"), (2, True, "")],
)
def test_checkpointing_is_a_difference_only_where_it_changes_pytorchs_result(
    block: int, is_reentrant: bool, words: str, tmp_path: Path
) -> None:
    class Net(nn.Sequential):
        def forward(self, x: torch.Tensor) -> torch.Tensor:
            for number, layer in enumerate(self):
                x = checkpoint(layer, x, use_reentrant=is_reentrant) if number == block else layer(x)
            return x

    model = Net(nn.Linear(4, 4), nn.BatchNorm1d(4), nn.Linear(4, 4))
    bundle = compile_loop(model, optim.SGD(model.parameters()), tmp_path, compare=False)
    assert words in bundle.difference
    assert (bool(bundle.difference), bundle.refusals) == (bool(words), [("step", bundle.difference)] * bool(words))


def test_a_parameter_that_is_listed_twice_is_named(tmp_path: Path) -> None:
    model, _ = build()
    with pytest.warns(UserWarning, match="duplicate parameters"):
        optimizer = optim.SGD([*model.parameters(), model.get_parameter("1.weight")], 0.1)
    with pytest.raises(DifferentTraining, match=r"lists 1\.weight twice"):
        compile_loop(model, optimizer, tmp_path)


@pytest.mark.parametrize("has_loader", [False, True])
def test_a_merged_adapter_is_named_and_trains_once_it_is_unmerged(has_loader: bool, tmp_path: Path) -> None:
    model = MergingLora(0.5).eval()
    rows = (X.repeat(1, 2)[:, :6], X[:, :2])
    data = DataLoader(TensorDataset(*rows), 4) if has_loader else rows
    objects = (model, nn.MSELoss(), optim.SGD([model.adapter, model.bias], 0.1), data)
    with pytest.raises(DifferentTraining, match=r"train\(\) changes the tensor weight.*call model.train\(\) first"):
        compile_task(from_objects(*objects, steps=3, batch_size=4), tmp_path)
    assert model.is_merged

    model.train()
    assert compile_task(from_objects(*objects, steps=3, batch_size=4), tmp_path).compared_steps == 3


def test_the_advice_for_a_short_cycle_counts_its_earlier_steps(tmp_path: Path) -> None:
    model, optimizer = build()
    scheduler = optim.lr_scheduler.OneCycleLR(optimizer, 0.1, total_steps=20)
    optimizer.step()
    scheduler.step()
    with pytest.raises(TaskFileError, match="cover the 20 steps of this training, and any that it has taken before"):
        compile_loop(model, optimizer, tmp_path, scheduler=scheduler)
