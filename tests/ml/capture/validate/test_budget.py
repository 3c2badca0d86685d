"""The comparison of expensive updates runs few of them, in little memory, and still finds what differs."""

from __future__ import annotations

import errno
import random
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import torch
from torch import Tensor, nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.stages import trace as trace_stage
from solvent.ml.capture.validate import budget, closeness, comparison, kept_states, reference_loop
from solvent.ml.capture.validate.budget import Budget
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.large_arrays import RESIDENT_BYTES, GrowingArray
from tests.ml.capture.by_hand import compiled
from tests.ml.capture.validate import misreadings
from tests.ml.capture.validate.misreadings import FIXED, Misreading, Reader, in_order


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    """Treat no update as free. Has the updates and the perturbation of each run of the loop."""
    made = list[tuple[int, int]]()
    run_loop = reference_loop._run_loop

    def count(training: Any, loop: Any, updates: int, is_long: bool, roundings: int, *others: Any) -> None:
        made.append((updates, roundings))
        run_loop(training, loop, updates, is_long, roundings, *others)

    monkeypatch.setattr(budget, "FREE_OPERATIONS", 0)
    monkeypatch.setattr(reference_loop, "_run_loop", count)
    return made


def scale_rates(monkeypatch: pytest.MonkeyPatch, rates: list[float]) -> None:
    """Give the program other learning rates than PyTorch has."""
    capture = trace_stage.capture_task  # type: ignore[attr-defined]
    monkeypatch.setattr(trace_stage, "capture_task", lambda *x, **y: capture(*x, **y | {"learning_rates": rates}))


@pytest.mark.parametrize(
    ("update_time", "total", "starts_at_zero", "first"),
    [
        (10**6, 10, False, 5),
        (10**9, 10, False, 2),
        (10**9, 10, True, 3),
        (10**9, 320, False, 3),
        (10**9, 400, False, 5),
        (10**11, 10, False, 1),
        (10**11, 10, True, 2),
        (10**11, 10**6, False, 2),
    ],
)
def test_the_first_updates_grow_with_the_training(
    update_time: int, total: int, starts_at_zero: bool, first: int
) -> None:
    assert Budget(update_time, total).count_first(starts_at_zero, reserved=budget.LATER_UPDATES) == first


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["an earlier one"])
@pytest.mark.parametrize(
    ("steps", "expected"),
    [(3, [(2, 0), (1, 0)]), (4, [(2, 0), (2, 0)]), (6, [(2, 0), (3, 0)])],
    ids=["no short batch", "a short last batch", "an earlier one"],
)
def test_a_right_program_takes_a_share_of_the_updates_and_no_perturbed_run(
    steps: int, expected: list[tuple[int, int]], runs: list[tuple[int, int]], tmp_path: Path
) -> None:
    model = Reader()
    config = from_objects(model, None, torch.optim.AdamW(model.parameters(), 0.01), in_order(), steps=steps)
    assert compile_task(config, tmp_path).compared_steps == 2
    assert runs == expected


@pytest.mark.extended
def test_shuffled_samples_are_compared_at_the_start_and_at_the_highest_rate(
    runs: list[tuple[int, int]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rates = [0.1, 0.1, 0.1, 0.1, 0.2, 0.1]
    assert compiled(tmp_path / "right", Reader(), FIXED, learning_rates=rates.__getitem__).compared_steps == 2
    scale_rates(monkeypatch, [0.1, 0.1, 0.1, 0.1, 0.201, 0.1])
    with pytest.raises(DifferentTraining, match="after step 2"):
        compiled(tmp_path / "wrong", Reader(), FIXED, learning_rates=rates.__getitem__)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["weigh_wrongly"])
@pytest.mark.parametrize(
    "misread",
    [
        misreadings.drop_in_the_objective,
        misreadings.drop_in_recording,
        misreadings.record_backwards,
        misreadings.store_in_another_order,
        misreadings.weigh_wrongly,
    ],
)
def test_a_misread_loader_is_refused_with_few_runs(
    misread: Misreading, runs: list[tuple[int, int]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    misread(monkeypatch)
    with pytest.raises(DifferentTraining, match="after step 1"):
        compiled(tmp_path, Reader(), in_order())
    assert runs[:2] == [(2, 0), (2, max(comparison.LOOKS))]
    assert len(set(runs)) == len(runs)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["second", "last"])
@pytest.mark.parametrize(
    ("wrong", "where"),
    [(1, "a standard loop"), (3, "its updates 1, 4, 6, after step 2"), (5, "its updates 1, 4, 6, after step 3")],
    ids=["second", "short", "last"],
)
def test_a_rate_that_is_half_a_percent_off_is_refused(
    wrong: int, where: str, runs: list[tuple[int, int]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    scale_rates(monkeypatch, [0.1005 if step == wrong else 0.1 for step in range(6)])
    with pytest.raises(DifferentTraining, match=f"compared with {where}"):
        compiled(tmp_path, Reader(), in_order(), learning_rates=lambda _: 0.1)


class LateClassWeights(nn.Linear):
    """Gives the last class more weight after a while."""

    calls = 0

    def forward(self, x: Tensor, labels: Tensor) -> Tensor:  # type: ignore[override]
        self.calls += 1
        return cross_entropy(super().forward(x), labels, torch.tensor([1.0, 1, 1, 5 if self.calls > 30 else 1]))


class RareMixup(nn.Linear):
    def forward(self, x: Tensor, labels: Tensor) -> Tensor:  # type: ignore[override]
        others = torch.randperm(len(x)) if random.random() < 0.01 else torch.arange(len(x))
        logits = super().forward((x + x[others]) / 2)
        return cross_entropy(logits, labels) + cross_entropy(logits, labels[others])


@pytest.mark.extended
@pytest.mark.parametrize("long_step", [0, budget.LONG_STEP], ids=["long", "expensive"])
@pytest.mark.parametrize(("kind", "cause"), [(LateClassWeights, "is Python state"), (RareMixup, "random numbers")])
def test_python_state_that_two_rows_hide_is_refused(
    kind: type[nn.Linear], cause: str, long_step: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "FREE_OPERATIONS", 0)
    monkeypatch.setattr(budget, "LONG_STEP", long_step)
    random.seed(0)
    torch.manual_seed(0)
    rows = [{"x": torch.randn(3), "labels": number % 4} for number in range(16)]
    with pytest.raises(DifferentTraining, match=cause):
        compiled(tmp_path, kind(3, 4), DataLoader(rows, 8))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("moment", "our_moment", "our_weight", "is_close"),
    [
        (1.0, 1.00005, -1.00005, True),
        (1.0, 1.0, -1.001, False),  # the gradient does not explain it
        (1.0, 1.001, -1.001, False),  # the gradient is off itself
        (1e-5, -1e-5, 1.0, True),  # rounding has decided its sign
        (1e-5, -1e-5, 1.1, False),  # further than a step in the other direction
        (1e-5, 1.001e-5, 1.0, False),
        (0.0, 1e-5, 1.0, False),  # PyTorch has no gradient there, as for a row of padding
        (1.0, 1.0, float("nan"), False),
        (1.0, float("nan"), -1.1, False),
    ],
)
def test_one_element_of_a_weight_may_be_only_as_far_off_as_its_gradient(
    moment: float, our_moment: float, our_weight: float, is_close: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build_state(weight: float, mean: float) -> dict[str, Tensor]:
        return {"model.w": torch.tensor([-1.0] * 9 + [weight]), "mean.w": torch.tensor([1.0] * 9 + [mean])}

    monkeypatch.setattr(closeness, "CHUNK", 4)
    wanted = build_state(-1.0, moment)
    actual = build_state(our_weight, our_moment)
    assert closeness.is_close("model.w", {"model.w": torch.zeros(10)}, wanted, actual, 0.0) == is_close


def test_a_small_gradient_is_not_close_because_others_are_large() -> None:
    wanted = {"model.w": torch.ones(4), "mean.w": torch.full((4,), 1e-8), "mean.other": torch.ones(4)}
    actual = wanted | {"model.w": torch.zeros(4), "mean.w": torch.zeros(4)}
    assert not closeness.is_close("model.w", {"model.w": torch.zeros(4)}, wanted, actual, closeness.FLOOR)


def build_odd_state() -> dict[str, Tensor]:
    return {
        "loss": torch.tensor(0.5),
        "model.flags": torch.tensor([True, False, True]),
        "model.empty": torch.zeros(0, 3),
        "model.turned": torch.arange(6.0).view(2, 3).T,
        "model.half": torch.arange(3, dtype=torch.bfloat16),
        "model.count": torch.tensor(7),
    }


@pytest.mark.parametrize("place", ["memory", "disk", "full disk"])
def test_a_kept_state_is_a_copy(place: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if place != "memory":
        monkeypatch.setattr(kept_states, "MAX_BYTES_IN_MEMORY", 0)
    if place == "full disk":
        monkeypatch.setattr(GrowingArray, "append", mock.Mock(side_effect=OSError(errno.ENOSPC, "full")))
    state = build_odd_state()
    kept = kept_states.keep_state(state, 1)
    for tensor in state.values():
        tensor.zero_()
    torch.testing.assert_close(dict(kept), build_odd_state(), rtol=0, atol=0)


@pytest.mark.parametrize(("free", "spare", "is_on_disk"), [(128, 64, True), (127, 64, False), (127, 63, True)])
def test_a_state_fills_a_small_disk_only_if_memory_is_short_too(
    free: int, spare: int, is_on_disk: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_states, "MAX_BYTES_IN_MEMORY", 0)
    monkeypatch.setattr(kept_states, "measure_spare_memory", lambda: spare)
    monkeypatch.setattr("shutil.disk_usage", lambda _: mock.Mock(free=free))
    kept = kept_states.keep_state({"model.w": torch.ones(16)}, 1)
    assert isinstance(kept, kept_states._StateOnDisk) == is_on_disk


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_large_states_take_little_memory_even_while_they_are_read() -> None:
    def measure_resident() -> int:
        return 4096 * int(Path("/proc/self/statm").read_text("ascii").split()[1])

    state = dict.fromkeys(map(str, range(32)), torch.ones(2**20))  # 128 MiB
    before = measure_resident()
    kept = [kept_states.keep_state(state, 2) for _ in range(2)]
    for copy in kept:
        for tensor in copy.values():
            assert tensor.max() == 1
            assert measure_resident() - before < 3 * RESIDENT_BYTES
