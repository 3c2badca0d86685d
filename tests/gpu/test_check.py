"""``solvent bench gpu --only check`` on the stand-in: all four parts pass, and each fails if the GPU is wrong."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from solvent.bench.kernels import gpu_comparisons, gpu_parts, gpu_process
from solvent.bench.kernels.gpu_comparisons import Row
from solvent.bench.kernels.gpu_parts import FAILED, PASSED, SKIPPED, SmallTask
from solvent.bench.kernels.gpu_process import GpuError, GpuProcess
from solvent.bench.report import silent
from solvent.cli.bench import command
from tests.gpu.stand_in import StandIn, pytorch

pytestmark = pytest.mark.thorough
SOFTMAX, ROW_SUM, SGD = b"solvent_softmax", b"solvent_row_sum", b"solvent_sgd"
"""Kernels that go wrong. The last two change the state, where rounding may absorb one wrong bit of another."""


@pytest.fixture(autouse=True)
def _give_workers_the_driver(gpu: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in gpu.environment().items():
        monkeypatch.setenv(name, value)


@pytest.fixture
def process() -> Iterator[GpuProcess]:
    with GpuProcess(600) as started:
        yield started


def check(folder: Path) -> tuple[int, Row]:
    """Run the command, and return its exit code and the results that it has printed and saved."""
    result = CliRunner().invoke(command, ["gpu", "--only", "check", "--quick", "--json", "--keep", str(folder)])
    document = json.loads(result.stdout)
    assert document == json.loads((folder / "cuda-Stand-in.json").read_text())
    assert "kernels: " in result.stderr, "progress"
    return result.exit_code, document["figures"]


def dispute_with_fault(folder: Path, cause_fault: Callable[[], None]) -> Row:
    """Run the dispute's part on a GPU that fails only after the solver's self-test."""

    def progress(line: str) -> None:
        if line == "the solver trains a task":
            cause_fault()

    return gpu_parts.check_dispute(SmallTask(folder), True, progress)


def test_all_parts_pass(gpu: StandIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu_process, "serve", pytorch.serve)
    monkeypatch.setattr(gpu_comparisons, "CASE_SECONDS", 120.0)  # the stand-in is slow
    code, figures = check(tmp_path)
    assert [part["result"] for part in figures["parts"]] == [PASSED] * 4, figures["parts"]
    assert (code, figures["result"]) == (0, PASSED)
    assert all(precision in figures["parts"][2]["found"] for precision in ("fp32", "tf32", "bf16"))


def test_a_folder_that_is_not_writable_does_not_stop_the_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(GpuProcess, "describe", Mock(side_effect=GpuError("no CUDA device")))
    (tmp_path / "file").touch()
    result = CliRunner().invoke(command, ["gpu", "--only", "check", "--keep", str(tmp_path / "file" / "folder")])
    assert "Results were NOT saved" in result.output
    assert "Result: incomplete" in result.output


def test_one_wrong_bit_fails_every_part(gpu: StandIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu_process, "serve", pytorch.serve)
    cases = [(number, case) for number, case in gpu_comparisons.number_cases() if case.kernel in ("add", "softmax")]
    monkeypatch.setattr(gpu_comparisons, "number_cases", lambda: cases)
    gpu.controls.wrong = SOFTMAX
    code, figures = check(tmp_path)
    assert (code, figures["result"]) == (1, FAILED)
    kernels, *others = figures["parts"]
    assert kernels["found"].startswith("1 of 2 kernels failed, first softmax")
    assert all("not bit-exact" in part["found"] for part in others), others
    assert all(part["result"] == FAILED and part["do"] for part in figures["parts"])


def test_kernels_that_time_ran_out_for_are_not_said_to_differ() -> None:
    rows = gpu_comparisons.compare_kernels(GpuProcess(0), silent)
    assert gpu_parts.judge_kernels(rows)["result"] == SKIPPED
    assert {row["cases"] for row in rows} == {0}
    assert gpu_comparisons.faults({"kernels": rows, "products": [], "training": []}) == []


def test_a_wrong_bit_after_the_self_test_fails_the_lora_step(gpu: StandIn, process: GpuProcess) -> None:
    assert gpu_parts.check_lora(process, True, silent)["result"] == PASSED
    gpu.controls.wrong = ROW_SUM
    part = gpu_parts.check_lora(process, True, silent)
    assert part["result"] == FAILED
    assert part["found"].endswith("elements differ")


def test_a_full_gpu_gets_the_advice_to_stop_other_programs(gpu: StandIn, process: GpuProcess) -> None:
    gpu.set_memory(256)
    part = gpu_parts.check_lora(process, True, silent)
    assert part["result"] == FAILED
    assert part["do"].startswith(gpu_parts.FREE_THE_MACHINE)


def test_a_cpu_that_is_too_slow_to_compare_with_does_not_fail_the_gpu(
    process: GpuProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    def progress(line: str) -> None:
        if "on the CPU" in line:
            monkeypatch.setattr(gpu_parts, "PART_SECONDS", 0.0)

    part = gpu_parts.check_lora(process, True, progress)
    assert part["result"] == SKIPPED
    assert part["found"] == "the CPU did not finish the steps to compare with: timed out after 0 seconds"


def test_the_tolerant_step_is_skipped_if_pytorch_has_no_gpu(process: GpuProcess, tmp_path: Path) -> None:
    part = gpu_parts.check_tolerant(process, SmallTask(tmp_path), silent)
    assert part["result"] == SKIPPED
    assert "install a build of PyTorch for CUDA" in part["do"]


def test_wrong_matmuls_of_pytorch_fail_the_tolerant_step(
    process: GpuProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gpu_process, "serve", pytorch.serve_wrong_matmuls)
    part = gpu_parts.check_tolerant(process, SmallTask(tmp_path), silent)
    assert part["result"] == FAILED
    assert part["found"].startswith("relative error")


def test_a_wrong_bit_after_the_self_test_fails_the_dispute(gpu: StandIn, tmp_path: Path) -> None:
    part = dispute_with_fault(tmp_path, lambda: setattr(gpu.controls, "wrong", SGD))
    assert part["result"] == FAILED
    assert part["found"].startswith(("the solver lost", "the solver was slashed")), part


def test_a_solver_that_leaves_its_gpu_fails_the_dispute(gpu: StandIn, tmp_path: Path) -> None:
    part = dispute_with_fault(tmp_path, lambda: setattr(gpu.controls, "crashing", SOFTMAX))
    assert part["result"] == FAILED
    # A crash logs both events, and the check may read the log between them.
    assert part["found"].startswith(("the solver logged `gpu lost`", "the solver logged `gpu failed`")), part
    assert "an illegal memory access" in part["found"], part
