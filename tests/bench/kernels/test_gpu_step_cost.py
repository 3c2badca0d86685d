"""The calculated cost of a step on a GPU: its formulas against examples that are worked out here, and its report."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from click.testing import CliRunner

from solvent.bench.kernels import gpu_step_cost
from solvent.bench.kernels.gpu_step_cost import GPUS, Shape, calculate_seconds, describe_step
from solvent.cli.bench import command
from solvent.ml.exact.backend import Instruction, Placement
from solvent.ml.exact.cuda.launches import launches

GAP = 2e-6


def calculate(gpu: str, instruction: Instruction) -> float:
    return calculate_seconds(GPUS[gpu], instruction, launches(instruction, [0] * 4))


def build_matmul(rows: int, columns: int, inner: int) -> Instruction:
    strides = (0, 0, inner, 1), (0, 0, columns, 1)
    return Instruction("batch_matmul", (1, 1, rows, columns, inner), (0, 1), (2,), (0,), strides, offsets=(0, 0))


def test_a_large_matmul_is_bound_by_issue_slots() -> None:
    warps = 2048 * 8192 // 64 // 32
    cycles = warps / (4 * 128) * 2048 * 73 / 0.85 + 1200
    assert calculate("RTX 4090", build_matmul(2048, 8192, 2048)) == pytest.approx(GAP + cycles / 2.52e9)


def test_masked_scores_cost_the_tiles_that_reach_the_diagonal() -> None:
    tiles = sum(range(2, 34, 2))
    cycles = -(-tiles // 108) * 64 * 73 * 2 / 0.85 + 1200
    scores = replace(build_matmul(2048, 2048, 64), scalars=(0, 1))
    assert calculate("A100", scores) == pytest.approx(GAP + cycles / 1.41e9)


def test_a_narrow_matmul_waits_for_each_slice_and_is_bound_by_the_l1_cache() -> None:
    cycles = 8 * (600 + 4 * 200) + 1200
    down = Instruction("matmul", (2048, 8, 1024), (0, 1), (2,), (0, 1))
    assert calculate("RTX 4090", down) == pytest.approx(GAP + cycles / 2.52e9)


def test_an_addition_is_bound_by_memory() -> None:
    addition = Instruction("add", (10**7,), (0, 1), (2,), strides=((1,), (1,)))
    assert calculate("A100", addition) == pytest.approx(GAP + 12e7 / (1.5 * 0.85 * 1.9e12))


def test_a_few_short_rows_are_bound_by_the_latencies_of_a_lane() -> None:
    cycles = 160 / 16 * (2.06 * 300 + 14 * 48 + 150)
    rows = Instruction("log_softmax", (1, 160), (0,), (1, 2, 3))
    assert calculate("RTX 4090", rows) == pytest.approx(GAP + cycles / 2.52e9)


def test_long_rows_keep_the_float64_units_of_every_multiprocessor_busy() -> None:
    cycles = 256 / 128 * 49152 * 14 / 2
    logits = Instruction("log_softmax", (256, 49152), (0,), (1, 2, 3))
    assert calculate("RTX 4090", logits) == pytest.approx(GAP + cycles / 2.52e9)


def test_one_long_row_is_bound_by_the_latencies_of_a_thread() -> None:
    cycles = 48 * (3 * 300 + 4 * (14 * 8 + 150) + 64 * 4) + 500
    logits = Instruction("log_softmax", (1, 49152), (0,), (1, 2, 3))
    assert calculate("A100", logits) == pytest.approx(GAP + cycles / 1.41e9)


def test_a_step_is_divided_into_attention_the_loss_and_the_rest_without_its_setup() -> None:
    attention, loss = build_matmul(64, 64, 32), build_matmul(64, 999, 32)
    rest = Instruction("neg", (64,), (0,), (1,))
    found = describe_step(Placement([0] * 3, 1 << 20, [rest, attention, loss, rest], setup=1), 999)
    assert found["launches"] == 3
    assert found["memory_bytes"] == (1 << 20) + 256
    parts = {"attention": attention, "loss": loss, "rest": rest}
    assert found["calculated_seconds"]["H100"] == {name: calculate("H100", part) for name, part in parts.items()}


@pytest.mark.extended
@pytest.mark.thorough
def test_the_command_needs_no_gpu_and_says_that_times_are_calculated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu_step_cost, "SHAPES", {"tiny": Shape(300, 64, 96, 1, 1)})
    result = CliRunner().invoke(command, ["gpu", "--only", "cost"])
    assert result.exit_code == 0, result.output
    assert "calculated milliseconds" in result.output
    assert "calculated, not measured" in result.output
    steps = json.loads(CliRunner().invoke(command, ["gpu", "--only", "cost", "--json"]).output)["figures"]["steps"]
    schedules = [step["schedule"] for step in steps]
    assert schedules == ["smallest", "wide", "wide, keeping", "worker, 24 GiB", "worker, 40 GiB"]
    assert all(seconds > 0 for step in steps for seconds in step["calculated_seconds"]["A100"].values())


def test_the_calculation_refuses_a_folder_for_a_report() -> None:
    result = CliRunner().invoke(command, ["gpu", "--only", "cost", "--keep", "build"])
    assert result.exit_code == 2
    assert "leave out --keep" in result.output
