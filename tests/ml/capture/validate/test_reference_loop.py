"""The comparison's PyTorch side is the user's own loop, so a misreading in the capture is refused before payment."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader

from solvent.bench.weights.large_programs import of_activations
from solvent.ml import progress
from solvent.ml.capture import compiler
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.stages import trace as trace_stage
from solvent.ml.capture.user_step.eager import SuppliedRandomNumbers
from solvent.ml.capture.validate import (
    budget,
    closeness,
    comparison,
    constant_rng,
    kept_states,
    offloading,
    reference_loop,
)
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.exact.spare_memory import KEEP_VARIABLE
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.runtime.vm.check import check_program
from tests.ml.capture.by_hand import compiled
from tests.ml.capture.validate.misreadings import (
    FIXED,
    ROWS,
    Misreading,
    Reader,
    drop_as_unread,
    drop_in_loading,
    drop_in_recording,
    drop_in_the_objective,
    in_order,
    pad,
    record_backwards,
    store_in_another_order,
    weigh_wrongly,
)

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("data", [lambda: FIXED, in_order], ids=["shuffled", "recorded"])
def test_a_right_reading_agrees_and_leaves_the_model_alone(data: Any, tmp_path: Path) -> None:
    model = Reader()
    assert compiled(tmp_path, model, data()).compared_steps == 5
    assert all(map(torch.equal, model.parameters(), Reader().parameters()))


@pytest.mark.parametrize("misread", [drop_in_the_objective, drop_as_unread, drop_in_loading])
def test_a_dropped_field_is_refused(misread: Misreading, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    misread(monkeypatch)
    with pytest.raises(DifferentTraining, match="does not pass kinds to the model"):
        compiled(tmp_path, Reader(), FIXED)


@pytest.mark.parametrize(
    "misread", [drop_in_the_objective, drop_in_recording, record_backwards, store_in_another_order, weigh_wrongly]
)
def test_a_misread_loader_is_refused(misread: Misreading, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    misread(monkeypatch)
    with pytest.raises(DifferentTraining, match="compared with a standard loop over your loader, after step 1"):
        compiled(tmp_path, Reader(), in_order())


def test_a_loader_that_never_repeats_is_compared_on_what_it_yielded(tmp_path: Path) -> None:
    own = torch.Generator().manual_seed(0)

    def scramble(rows: list[dict[str, Tensor]]) -> dict[str, Tensor]:
        return pad(rows) | {"labels": torch.randint(2, (len(rows),), generator=own)}

    assert compiled(tmp_path, Reader(), DataLoader(ROWS, 4, collate_fn=scramble)).compared_steps == 5  # type: ignore[arg-type]


@pytest.fixture
def long_steps(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Treat the model as a large one. Has the perturbation of each run of the loop."""
    runs, run = list[int](), reference_loop._run_loop
    monkeypatch.setattr(budget, "LONG_STEP", 0)
    monkeypatch.setattr(kept_states, "MAX_BYTES_IN_MEMORY", 0)
    monkeypatch.setattr(offloading, "MAX_KEPT_BYTES", 0)
    monkeypatch.setattr(offloading, "KEPT_PER_TRAINED_BYTE", 0)
    monkeypatch.setenv(KEEP_VARIABLE, "0")
    monkeypatch.setattr(offloading, "MIN_MOVED_BYTES", 8)
    monkeypatch.setattr(reference_loop, "_run_loop", lambda *given: runs.append(given[-3]) or run(*given))  # type: ignore[func-returns-value]
    return runs


@pytest.mark.parametrize(("first_rate", "updates"), [(0.1, 1), (0.0, 2)])
def test_a_large_model_runs_once_and_past_its_warm_up(
    first_rate: float, updates: int, long_steps: list[int], tmp_path: Path
) -> None:
    bundle = compiled(tmp_path, Reader(), in_order(), learning_rates=lambda step: 0.1 if step else first_rate)
    assert (bundle.compared_steps, long_steps) == (updates, [0])


def test_only_a_gradient_near_zero_excuses_a_step_in_the_other_direction() -> None:
    mean = torch.ones(100).index_fill(0, torch.tensor(0), 1e-4)
    start, wanted = {"model.w": torch.zeros(100)}, {"model.w": -mean.sign(), "mean.w": mean}

    def is_near(at: int, weight: float, moment: float) -> bool:
        found = {name: one.clone() for name, one in wanted.items()}
        found["model.w"][at], found["mean.w"][at] = weight, moment
        return closeness.is_near(start, wanted, found)

    assert is_near(0, 1, -1e-4)
    assert [is_near(0, 1, 1e-4), is_near(0, 2, -1e-4), is_near(1, 1, -1), is_near(1, 1, 1)] == [False] * 4


def test_a_gradient_that_is_only_rounding_excuses_no_other_tensor_from_a_perturbed_run() -> None:
    wanted = {"mean.weight": torch.ones(4), "mean.key_bias": torch.full((4,), 1e-9)}
    actual = {"mean.weight": torch.full((4,), 1 + 50 * closeness.FLOOR), "mean.key_bias": torch.full((4,), -1e-9)}
    assert not closeness.is_near({}, wanted, actual)


@pytest.mark.parametrize(
    ("gradients", "steps", "shape", "is_excused"),
    [
        ((1e-11, -1e-11), (1e-7, -1e-7), (4,), True),
        ((1e-11, -1e-11), (1e-7, -1e-6), (4,), False),  # further than a step in the other direction
        ((1e-11, -1e-6), (1e-7, -1e-7), (4,), False),  # the program's gradient is more than rounding
        ((1e-6, -1e-11), (1e-7, -1e-7), (4,), False),  # PyTorch's is
        ((1e-8, 0.0), (5e-5, 0.0), (4,), False),  # a real step behind a small layer scale, which the program lacks
        ((1e-11, 0.0), (1e-7, 0.0), (4, 4), False),
    ],
)
def test_only_a_step_of_rounding_needs_no_perturbed_run(
    gradients: tuple[float, float], steps: tuple[float, float], shape: tuple[int, ...], is_excused: bool
) -> None:
    def build_state(gradient: float, bias: float) -> dict[str, Tensor]:
        values = {"mean.w": 1.0, "model.w": 1e-4, "mean.key_bias": gradient, "model.key_bias": bias}
        return {name: torch.full(shape, value) for name, value in values.items()}

    wanted, actual = map(build_state, gradients, steps)
    start = {name: torch.zeros(shape) for name in wanted}
    assert closeness.find_moved_by_rounding(start, wanted, actual) == ({"model.key_bias"} if is_excused else set())


@pytest.mark.parametrize("wrong", [1.5, float("nan"), float("inf")])
def test_a_difference_in_the_last_chunk_is_found(wrong: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(closeness, "CHUNK", 4)
    wanted = torch.ones(2, 5)
    actual = wanted.clone()
    actual[-1, -1] = wrong
    assert closeness.measure_distance(wanted, actual) >= 0.5
    assert not closeness.is_near({"model.w": 0 * wanted}, {"model.w": wanted}, {"model.w": actual})


@pytest.mark.parametrize(("available", "moved_if_frozen"), [(0, 3 * 32), (4 * 32, 2 * 32)])
def test_activations_stay_in_memory_up_to_twice_the_trained_weights_or_a_quarter_of_the_available(
    available: int, moved_if_frozen: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(KEEP_VARIABLE, raising=False)
    monkeypatch.setattr(offloading, "available_memory", lambda: available)
    monkeypatch.setattr(offloading, "MAX_KEPT_BYTES", 0)
    monkeypatch.setattr(offloading, "MIN_MOVED_BYTES", 8)

    def count_moved(weight: Tensor) -> int:
        with offloading.Offloader([weight], is_large=True) as offloader, offloader.saving():
            torch.ones(8, requires_grad=True).exp().exp().exp()
            return offloader._end

    assert count_moved(torch.ones(8, requires_grad=True)) == 32
    assert count_moved(torch.ones(8)) == moved_if_frozen


@pytest.mark.parametrize(("setting", "spare"), [("", 100), ("1", 100), ("0", 0)])
def test_the_setting_can_only_lower_the_spare_memory(setting: str, spare: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(KEEP_VARIABLE, setting)
    monkeypatch.setattr(offloading, "available_memory", lambda: 400)
    assert offloading.measure_spare_memory() == spare


def test_the_program_keeps_its_activations_only_in_a_quarter_of_the_available_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv(KEEP_VARIABLE, raising=False)
    monkeypatch.setattr(comparison, "prefers_recomputation", lambda _: True)
    program = check_program(of_activations())

    def choose(available: int) -> Any:
        monkeypatch.setattr(offloading, "available_memory", lambda: available)
        return comparison._choose_schedule(program)

    keeping = choose(1 << 40)
    assert keeping.gas == program.gas
    assert [choose(4 * keeping.size - 4), choose(4 * keeping.size)] == [True, keeping]


@pytest.mark.parametrize("in_memory", [0, kept_states.MAX_BYTES_IN_MEMORY])
def test_the_last_states_moments_outlast_a_perturbed_run(
    in_memory: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_states, "MAX_BYTES_IN_MEMORY", in_memory)
    record = comparison._record

    def record_and_perturb(sides: Any, frozen: Any) -> Any:
        reference = record(sides, frozen)
        last = {name: tensor.clone() for name, tensor in reference.states[-1].items()}
        assert any(name.startswith("mean.") for name in last)
        with comparison._running(sides.training):
            sides.pytorch(1024, lambda _: None, lambda: None)
        torch.testing.assert_close(dict(reference.states[-1]), last, rtol=0, atol=0)
        return reference

    monkeypatch.setattr(comparison, "_record", record_and_perturb)
    model = Reader()
    compiler.compile_task(
        from_objects(model, None, torch.optim.Adam(model.parameters()), in_order(), steps=6), tmp_path
    )


def test_progress_numbers_the_perturbed_runs_and_advances_within_an_update(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "INTERVAL", 0)
    weigh_wrongly(monkeypatch)
    lines: list[str] = []
    with progress.reporting(lambda report: lines.append(str(report))), pytest.raises(DifferentTraining):
        compiled(tmp_path, Reader(), in_order())
    assert "comparing perturbed run 2 of at most 6 with PyTorch: 0 of 5 steps, batch 1" in lines


def test_a_large_models_wrong_rate_is_refused(
    long_steps: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    capture = trace_stage.capture_task  # type: ignore[attr-defined]
    monkeypatch.setattr(
        trace_stage, "capture_task", lambda *x, **y: capture(*x, **y | {"learning_rates": [0, *[0.11] * 5]})
    )
    with pytest.raises(DifferentTraining, match="after step 2"):
        compiled(tmp_path, Reader(), in_order(), learning_rates=lambda step: 0.1 if step else 0.0)


@pytest.mark.parametrize("limit", ["reference_loop.LARGEST_VALUE", "offloading.LARGEST_ACTIVATION"])
def test_a_loop_that_is_too_large_to_run_is_reported(
    limit: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"solvent.ml.capture.validate.{limit}", 0)
    bundle = compiled(tmp_path, Reader(), in_order())
    assert bundle.compared_steps == 5
    assert "The whole loop was not run, because one of its activations" in bundle.comparison_note


@pytest.mark.parametrize("chance", [0.0, 0.3, constant_rng.SHARE, constant_rng.SHARE + 1e-9, 0.376, 0.9, 1.0])
def test_a_dropout_mask_that_is_not_drawn_is_that_of_constant_numbers(chance: float) -> None:
    with SuppliedRandomNumbers([np.full(3, constant_rng.SHARE, np.float32)]):
        expected = torch.empty(3).bernoulli_(chance)
    with constant_rng.ConstantRandomNumbers():
        assert torch.equal(torch.empty(3).bernoulli_(chance), expected)


def test_only_drift_of_the_same_tensor_and_step_explains_a_distance_beyond_the_floor() -> None:
    state = {"model.w": torch.ones(2), "model.b": torch.ones(2)}
    reference = comparison.Reference([state, state, state | {"model.w": torch.full((2,), torch.nan)}])
    within = closeness.FLOOR
    beyond = 2 * closeness.FLOOR
    distances = [{"model.w": within, "model.b": within}, {"model.w": within, "model.b": beyond}, {"model.b": 1.0}]
    ours = reference.select_beyond_floor(distances)
    assert ours == [{}, {"model.b": beyond}, {}]

    def find(drift: float) -> Any:
        return comparison._first_difference(reference, ours, [{"model.b": 1.0}, {"model.w": 1.0, "model.b": drift}, {}])

    needed = closeness.FLOOR / comparison.MARGIN
    assert find(1.01 * needed) is None
    assert find(0.99 * needed).what.startswith("after step 2, b is off")


def test_a_label_before_the_input_is_not_said_to_fail_in_pytorch(tmp_path: Path) -> None:
    rows = [{"label": row % 2, "input": torch.full((3,), row / 8)} for row in range(8)]
    bundle = compiled(tmp_path, nn.Linear(3, 2), DataLoader(rows, 4), nn.CrossEntropyLoss())  # type: ignore[arg-type]
    assert "because Solvent found no plain call of model and loss" in bundle.comparison_note


@limiting_programs(ProgramLimit.TOLERANT)
def test_padding_that_counts_only_at_perturbed_weights_is_not_said_to_differ(tmp_path: Path) -> None:
    def loss(embedded: Tensor, labels: Tensor) -> Tensor:
        return nn.functional.cross_entropy(embedded.sum(1), labels)

    torch.manual_seed(0)
    batches: Any = [(FIXED["tokens"][:4, :width], FIXED["labels"][:4]) for width in (2, 6)]
    bundle = compiled(tmp_path, nn.Embedding(9, 2, padding_idx=0), DataLoader(batches, None), loss)
    assert "at your weights or perturbed ones" in bundle.difference
    assert "its first update may differ" in bundle.comparison_note
