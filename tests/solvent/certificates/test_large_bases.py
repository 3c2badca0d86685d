"""Frozen weights stay in their files, so that a model may be larger than the memory."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from solvent.formats.half_precision import join_name
from solvent.ml.certificates import segments
from solvent.ml.exact.halves import narrow_floats
from solvent.ml.training.large_arrays import find_read_only_mapping, keep_on_disk
from solvent.ml.training.tensor_files import map_file, write_model, write_tensors
from solvent.runtime.vm.check import PROGRAM_VERSION, check_program
from solvent.runtime.vm.program import Input, Named, Node, Program

WIDTH, LAYERS = 4096, 20
BASE_BYTES = 2 * WIDTH * WIDTH * LAYERS
EVICTING = f"""
import mmap, os, pathlib, resource, sys
from solvent.machine import resources
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.replay import StepRunner

load, advance = StepRunner.load, StepRunner.advance

def load_noting(runner, state):
    runner.arrays = list(state.values())
    load(runner, state)

def advance_evicted(runner, step):
    for array in runner.arrays:
        page_out(array)
    for path in pathlib.Path().rglob("*.safetensors"):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    print("evicted")
    return advance(runner, step)

def limit(used):
    StepRunner.load, StepRunner.advance = load_noting, advance_evicted
    pathlib.Path("meminfo").write_text("MemAvailable: {BASE_BYTES // 2048} kB")
    resources.PROC = pathlib.Path()
    resource.setrlimit(resource.RLIMIT_DATA, (used + {BASE_BYTES // 2},) * 2)
"""
TRAIN = f"""
import solvent, torch
from torch import nn
from solvent.ml.training.tensor_files import map_file

model = nn.Sequential(nn.Linear(8, {WIDTH}, dtype=torch.bfloat16))
for array in map_file(pathlib.Path("base.safetensors")).values():
    model.append(nn.Linear({WIDTH}, {WIDTH}, bias=False, device="meta"))
    model[-1].weight = nn.Parameter(torch.from_numpy(array).view(torch.bfloat16)[..., 0], requires_grad=False)
optimizer = torch.optim.SGD(model[0].parameters(), lr=0.1)
rows = torch.eye(8), torch.arange(8)
limit(used=1024 * int(pathlib.Path("/proc/self/status").read_text().split("VmData:")[1].split()[0]))  # by PyTorch
solvent.train(
    model, nn.CrossEntropyLoss(), optimizer, rows, steps=2, batch_size=2, compare=False, local=True,
    certify="model", include_data=True, request=solvent.Request(seed=0),
)
"""
REPLAY = """
limit(used=0)
from solvent.cli.verify import command
command(["model", "--replay", "all", "--threads", "1"])
"""


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts all private memory against RLIMIT_DATA")
def test_a_base_of_twice_the_memory_trains_and_replays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OPENBLAS_NUM_THREADS", "1")
    noise = np.random.default_rng(0).standard_normal((WIDTH + LAYERS, WIDTH), np.float32) / WIDTH**0.5
    halves = narrow_floats(noise, "bf16")
    layers = {join_name(f"w{layer}", "bf16"): halves[layer : layer + WIDTH] for layer in range(LAYERS)}
    write_model(tmp_path / "base.safetensors", layers)
    for script in (TRAIN, REPLAY):
        result = subprocess.run([sys.executable, "-c", EVICTING + script], cwd=tmp_path, capture_output=True, text=True)
        assert result.returncode == 0, result.stdout + result.stderr
        assert result.stdout.count("evicted") >= 2
    assert "mapped from disk" in result.stdout + result.stderr
    for path in tmp_path.rglob("*.safetensors"):
        path.unlink()


def test_a_tensor_that_is_in_no_file_moves_into_one(tmp_path: Path) -> None:
    write_tensors(tmp_path / "a", {"a": np.arange(4, dtype=np.float32)})
    arrays = {
        b"odd": np.ones((3, 1), np.uint8),
        b"mapped": map_file(tmp_path / "a")["a"],
        b"cast": np.eye(2, dtype="f4"),
    }
    kept = keep_on_disk(arrays.items())
    assert kept[b"mapped"] is arrays[b"mapped"]
    for key, array in arrays.items():
        np.testing.assert_array_equal(kept[key], array, strict=True)
        assert find_read_only_mapping(kept[key]) is not None
        assert kept[key].flags.aligned


def test_frozen_weights_count_only_in_a_browser_or_if_they_were_computed(monkeypatch: pytest.MonkeyPatch) -> None:
    inputs = (Input("state", "frozen", "f32", (2**12, 2**12)), Input("state", "w", "f32", (4,)))
    state = (Named("frozen", 0), Named("w", 2))
    program = check_program(Program(PROGRAM_VERSION, inputs, (Node("neg", (), (1,)),), state, ()))
    size = program.values[0].bytes
    work = segments._measure_run(program, 0, computed=())
    assert (work.mapped, work.memory < 1_000) == (size, True)
    assert segments._measure_run(program, 0, computed={"frozen"}).memory == work.memory + size
    monkeypatch.setattr(segments, "IS_BROWSER", True)
    assert segments._measure_run(program, 0, computed=()).memory == work.memory + size
