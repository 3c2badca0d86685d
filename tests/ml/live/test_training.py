"""A live training makes PyTorch's updates, and ends as a task that gives the same bits when it is trained again."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from solvent.ml.capture.trace.reported_tensors import mark_reported
from solvent.ml.certificates.verifying import verify_by_replay
from solvent.ml.errors import InvalidRequest
from solvent.ml.live.interface import LiveBatch, StepRefused
from solvent.ml.training.checkpoints.metric_log import REPORT
from tests.ml.live.loops import LABELS, ROWS, Loop, batch_at, build_model, classify, take

pytestmark = pytest.mark.extended
CLOSE = 1e-3


def test_epochs_with_a_short_batch_replay_and_store_each_row_once(tmp_path: Path) -> None:
    model = build_model(nn.BatchNorm1d(30))
    loop = Loop(model, torch.optim.AdamW(model.parameters(), 0.01), certify=tmp_path / "model", include_data=True)
    loop.run(range(45))

    task, bundle = loop.finish(folder=tmp_path / "model").result

    assert loop.largest_gap < CLOSE
    assert (bundle.programs.order, task.spec.checkpoint_interval) == (b"\0\0\1", 4)
    (samples,) = (tmp_path / "model/reproduce/inputs").glob("data-*")
    assert samples.stat().st_size < 2 * ROWS.nbytes + 4 * 2 * 45 * 8
    verify_by_replay(tmp_path / "model", threads=1)
    assert np.array_equal(loop.live.recorded(44)["x"], batch_at(44).fields["x"])
    assert loop.live.recorded(45) is None


def test_accumulation_may_begin_late_and_vary() -> None:
    loop = Loop.of()
    for count in (1, 1, 1, 3, 1, 2):
        loop.update(*(take(range(first, first + 8), weight=1 / count, clip_norm=0.5) for first in range(count)))

    assert loop.largest_gap < CLOSE
    assert loop.finish().result.bundle.update_ends == [1, 2, 3, 6, 7, 9]
    assert len(loop.finish(3).result.bundle.programs.programs) == 1


def test_groups_that_start_alike_may_part_and_one_cycle_needs_one_program() -> None:
    model = build_model()
    groups = [{"params": model[0].parameters()}, {"params": model[2].parameters()}]
    loop = Loop(model, torch.optim.AdamW(groups))
    scheduler = torch.optim.lr_scheduler.OneCycleLR(loop.optimizer, 0.05, total_steps=9)
    for step in range(8):
        loop.update(batch_at(step, 11))
        scheduler.step()
        loop.optimizer.param_groups[1]["lr"] /= 3
        loop.optimizer.param_groups[0]["weight_decay"] += 0.1

    assert loop.largest_gap < CLOSE
    assert len(loop.finish().result.bundle.programs.programs) == 1


OPTIMIZERS = {
    "Adam": torch.optim.Adam,
    "dampened SGD": partial(torch.optim.SGD, momentum=0.9, dampening=0.3),
    "Adagrad": partial(torch.optim.Adagrad, lr_decay=0.1, initial_accumulator_value=0.1),
    **{name: getattr(torch.optim, name) for name in ("NAdam", "RAdam", "ASGD", "Adamax", "Adafactor", "RMSprop")},
}


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.thorough] * (name != "Adam")) for name in OPTIMIZERS]
)
def test_a_training_continues_an_optimizers_state_under_changing_rates(name: str) -> None:
    model = build_model()
    optimizer = OPTIMIZERS[name](model.parameters(), lr=0.05)
    for _ in range(3):
        optimizer.zero_grad()
        classify(model, {"x": torch.from_numpy(ROWS), "y": torch.from_numpy(LABELS)}).backward()
        optimizer.step()
    loop = Loop(model, optimizer)
    for step in range(6):
        loop.update(batch_at(step))
        optimizer.param_groups[0]["lr"] *= 0.8

    assert loop.largest_gap < CLOSE
    loop.finish()


@pytest.mark.thorough
def test_a_momentum_that_is_changed_by_hand_becomes_a_step_scalar() -> None:
    loop = Loop.of(partial(torch.optim.SGD, momentum=0.5))
    for step, momentum in enumerate((0.5, 0.5, 0.9, 0.7, 0.5)):
        loop.optimizer.param_groups[0]["momentum"] = momentum
        loop.update(batch_at(step, 11))

    assert loop.largest_gap < CLOSE
    assert loop.finish().result.bundle.programs.order[:4] == b"\0\0\1\1"


def test_programs_may_read_other_fields_of_any_shapes() -> None:
    def mix(model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
        outputs = model(batch["x"]).flatten()[:-2] * batch["flat"] * batch["share"]
        return (outputs * batch["y"]).sum() + batch["bytes"].float().mean() * outputs.square().mean()

    def mixed(rows: int) -> LiveBatch:
        count = 3 * rows - 2
        fields = {
            "x": ROWS[:rows],
            "flat": np.linspace(0, 1, count),
            "share": np.array(0.3, np.float32),
            "y": np.arange(count) % 2 == 0,
            "bytes": np.arange(6, dtype=np.uint8).reshape(2, 3),
        }
        return LiveBatch("mix", mix, fields)

    loop = Loop.of()
    for batch in (take(range(4)), mixed(5), take(range(4)), mixed(9), mixed(5)):
        loop.update(batch)

    assert loop.largest_gap < CLOSE
    loop.finish()
    assert np.array_equal(loop.live.recorded(3)["y"], mixed(9).fields["y"])


class TwoHeads(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.trunk = build_model()
        self.heads = nn.ModuleList([nn.Linear(3, 3), nn.Linear(3, 3)])


def with_head(head: int, step: int) -> LiveBatch:
    def loss(model: Any, batch: dict[str, Tensor]) -> Tensor:
        return classify(nn.Sequential(model.trunk, model.heads[head]), batch)

    return LiveBatch(head, loss, batch_at(step, 11).fields)


@pytest.mark.thorough
def test_parameters_that_a_later_loss_skips_count_their_own_updates() -> None:
    model = TwoHeads()
    loop = Loop(model, torch.optim.AdamW(model.parameters(), 0.01))
    for step, heads in enumerate(([0], [0], [0], [1], [0], [1], [1, 0], [1], [0])):
        loop.update(*(with_head(head, step) for head in heads))

    assert loop.largest_gap < CLOSE
    loop.finish()


def test_kept_tensors_are_state_outside_the_model_and_modes_stay(tmp_path: Path) -> None:
    def distill(model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
        batch["seen"].add_(len(batch["x"]))
        outputs = model(batch["x"])
        mark_reported("outputs", outputs.detach().exp().sin())
        return (outputs - batch["x"] @ batch["teacher.weight"]).square().mean()

    model = build_model(nn.Dropout(0.5)).eval()
    kept = {"seen": torch.zeros(()), "teacher.weight": torch.randn(40, 3)}
    loop = Loop(
        model,
        torch.optim.SGD(model.parameters(), 0.1),
        kept=kept,
        has_reports=True,
        include_data=True,
        certify=tmp_path / "model",
    )
    batch = LiveBatch("distill", distill, {"x": ROWS[:8]})
    expected = model(torch.from_numpy(ROWS[:8])).exp().sin().detach().numpy()
    random_state = torch.get_rng_state()

    metrics = [loop.live.step(batch) for _ in range(3)]

    assert np.allclose(metrics[0][REPORT + "outputs"], expected, atol=1e-5)
    assert torch.equal(torch.get_rng_state(), random_state)
    assert not list(model.buffers())
    assert not model.training
    assert loop.finish(folder=tmp_path / "model").state["seen"] == 24
    verify_by_replay(tmp_path / "model", threads=1)


def test_dropout_draws_by_the_global_step_in_all_programs() -> None:
    model = build_model(nn.Dropout(0.5))
    loop = Loop(model, torch.optim.SGD(model.parameters(), 0.1))
    loop.run(range(7))

    loop.finish()


def test_the_program_is_right_for_a_later_batch_without_labels() -> None:
    def weighted(model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
        return nn.functional.cross_entropy(model(batch["x"]), batch["y"], torch.tensor([1.0, 2.0, 3.0]))

    loop = Loop.of()
    for labels in (LABELS[:8], np.full(8, -100)):
        loop.update(LiveBatch("weighted", weighted, {"x": ROWS[:8], "y": labels}))

    assert loop.largest_gap < CLOSE
    assert all(parameter.isfinite().all() for parameter in loop.model.parameters())


@pytest.mark.thorough
def test_frozen_weights_stay_in_half_precision(tmp_path: Path) -> None:
    model = build_model()
    model[0].to(torch.bfloat16).requires_grad_(False)
    loop = Loop(model, torch.optim.Adam(model[2].parameters()), include_data=True, certify=tmp_path / "model")
    for step in range(4):
        loop.live.step(batch_at(step))

    assert loop.finish(folder=tmp_path / "model").result.bundle.halves == {"model.0.weight": "bf16"}
    verify_by_replay(tmp_path / "model", threads=1)


def test_a_refused_step_changes_nothing() -> None:
    loop = Loop.of()
    loop.run(range(2))
    with pytest.raises(StepRefused, match=r"y\[0\] is 4294967296"):
        loop.live.step(LiveBatch("classify", classify, {"x": ROWS[:8], "y": np.full(8, 2**32)}))
    with pytest.raises(StepRefused, match=r"x is float32\[0, 40\]"):
        loop.live.step(take([]))
    with pytest.raises(InvalidRequest, match="step 1 of 2 cannot follow 0"):
        loop.live.step(batch_at(0), 1, 2)
    loop.model[0].requires_grad_(False)
    with pytest.raises(StepRefused, match=r"0\.weight is no longer trained"):
        loop.live.step(batch_at(0))
    loop.model[0].requires_grad_(True)
    loop.optimizer.param_groups[0]["amsgrad"] = True
    with pytest.raises(StepRefused, match=r"keeps largest\.0\.weight"):
        loop.live.step(batch_at(0))

    assert loop.finish().result.task.spec.steps == 2


@pytest.mark.thorough
def test_a_folder_of_another_training_is_refused_as_soon_as_that_shows(tmp_path: Path) -> None:
    for _ in range(2):  # the same script may run again
        loop = Loop.of(certify=tmp_path / "model")
        loop.run(range(2))
        loop.finish(folder=tmp_path / "model")

    assert not list((tmp_path / "model/reproduce/inputs").glob("data-*"))
    with pytest.raises(InvalidRequest, match="which is not this training"):
        Loop.of(certify=tmp_path / "model", seed=6)
    other_weights = Loop.of(certify=tmp_path / "model")
    other_weights.model[2].bias.detach().zero_()
    with pytest.raises(InvalidRequest, match="which is not this training"):
        other_weights.run(range(1))
    other_rows = Loop.of(certify=tmp_path / "model")
    other_rows.run(range(3, 5))
    certificate = {path: path.read_bytes() for path in (tmp_path / "model").glob("*.json")}
    with pytest.raises(InvalidRequest, match="which is not this training"):
        other_rows.finish(folder=tmp_path / "model")
    other_rows.finish(folder=tmp_path / "other")
    assert certificate == {path: path.read_bytes() for path in (tmp_path / "model").glob("*.json")} != {}
