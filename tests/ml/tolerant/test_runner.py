"""A step in ordinary PyTorch: every operator near the exact one, and real models near their exact training."""

from __future__ import annotations

from functools import partial
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.exact.cuda import driver
from solvent.ml.exact.devices import DeviceMissing
from solvent.ml.exact.executor import Executor, ExecutorError
from solvent.ml.tolerant.layout_ops import truncate
from solvent.ml.tolerant.runner import TorchRunner, round_to_tf32
from solvent.ml.training.replay import Inputs, StepRunner
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.tolerance import PRECISIONS
from tests.ml.capture.image_models import CLASSES, Residual, images
from tests.ml.capture.language_models import gpt, sentences, small_gpt
from tests.ml.tolerant.captured_tasks import Task, perceptron
from tests.runtime.dispute.toy import all_operators

NOTHING = Inputs({}, np.zeros((0, 0), np.float32))


def test_every_operator_of_the_table_is_close_to_the_exact_one() -> None:
    exact_only = ("quantize_int8", "matmul_int8")  # the chain refuses them in tolerant mode
    toy = all_operators(without=exact_only)
    assert {node.op for node in toy.checked.program.nodes} == set(OPERATORS) - set(exact_only)
    runner = TorchRunner(toy.checked, toy.job, NOTHING, "fp32")
    start = {"halves": np.frombuffer(toy.inputs.state["halves"], np.uint8).reshape(3, 5, 2).copy()}
    runner.load(start)
    runner.advance(0)
    found, exact = runner.state(), Executor(toy.checked).run_step(start, toy.job, 0, {}, ()).state
    for name, array in exact.items():
        node, output = toy.checked.producer(int(name.removeprefix("value")))
        operator = toy.checked.program.nodes[node].op if node >= 0 else "key"
        assert found[name].dtype == array.dtype
        assert found[name].shape == array.shape
        assert np.allclose(found[name], array, rtol=2e-6, atol=1e-6, equal_nan=True), (operator, output)
        if operator in ("uniform", "dither", "key"):
            assert found[name].tobytes() == array.tobytes(), "random numbers are the same everywhere"


def convolutions() -> Task:
    first = nn.Conv2d(3, 4, 3, 1, 1), nn.BatchNorm2d(4), nn.ReLU(), nn.MaxPool2d(3, 1, 1)
    model = nn.Sequential(*first, Residual(4, 6, 2), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(6, CLASSES))
    return Task(model, nn.CrossEntropyLoss(), images(), torch.optim.SGD(model.parameters(), 0.05, 0.9))


def transformer() -> Task:
    model = small_gpt(1)
    optimizer = torch.optim.AdamW(model.parameters(), 0.01, eps=1e-4)
    return Task(model, gpt.loss, sentences(), optimizer, preprocess=lambda x: x, clip_norm=1.0)


@pytest.mark.extended(except_cases=["perceptron"])
@pytest.mark.parametrize("build", [perceptron, convolutions, transformer])
def test_training_with_pytorch_kernels_matches_exact_training_up_to_rounding(build: Any) -> None:
    torch.manual_seed(3)
    task = build()
    fp32, tf32, bf16 = (task.distance(precision) for precision in PRECISIONS)
    assert 0 < fp32 < 1e-4
    assert fp32 < tf32 < 2e-2
    assert tf32 < bf16 < 0.3


def test_a_state_is_read_into_the_arrays_that_are_given() -> None:
    task = perceptron()
    exact = StepRunner(task.checked, task.job, task.inputs)
    for runner in (exact, TorchRunner(task.checked, task.job, task.inputs, "fp32")):
        runner.load(task.start)
        runner.advance(0)
        state = runner.state()
        room = {name: np.full_like(array, 7) for name, array in state.items()}
        found = runner.state(room)
        assert all(found[name] is room[name] for name in state)
        assert all(room[name].tobytes() == array.tobytes() for name, array in state.items())


def test_tf32_keeps_ten_bits_and_rounds_ties_to_even() -> None:
    ulp = 2.0**-10
    given = torch.tensor([1 + ulp / 2, 1 + 1.5 * ulp, 1 + 0.51 * ulp, -1 - 0.49 * ulp, 0.0, torch.inf, -torch.inf])
    wanted = torch.tensor([1, 1 + 2 * ulp, 1 + ulp, -1, 0.0, torch.inf, -torch.inf])
    assert torch.equal(round_to_tf32(given), wanted)


def test_integers_saturate_as_the_definition_says() -> None:
    given = torch.tensor([1e20, -1e20, torch.nan, -2.9, 2.0**31])
    assert truncate(given).tolist() == [2**31 - 1, -(2**31), 0, -2, 2**31 - 1]


def test_an_unknown_precision_and_a_missing_tensor_are_refused() -> None:
    torch.manual_seed(3)
    task = perceptron()
    with pytest.raises(ExecutorError, match="precision 'fp8' is not one of fp32, tf32, bf16"):
        TorchRunner(task.checked, task.job, task.inputs, "fp8")
    runner = TorchRunner(task.checked, task.job, task.inputs, "fp32")
    with pytest.raises(ExecutorError, match=r"state model\.1\.bias of type f32\[24\]"):
        runner.load({})


def test_a_gpu_that_lacks_a_precision_is_refused_with_the_requirement(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    torch.manual_seed(3)
    task = perceptron()
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    with pytest.raises(DeviceMissing, match="finds no GPU"):
        TorchRunner(task.checked, task.job, task.inputs, "tf32", "cuda")
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda number: (7, 5))
    monkeypatch.setattr(torch.cuda, "get_device_name", lambda number: "Tesla T4")
    for precision in ("tf32", "bf16"):
        with pytest.raises(DeviceMissing, match=f"Tesla T4 does not support {precision} .* 8.0, .* 7.5"):
            TorchRunner(task.checked, task.job, task.inputs, precision, "cuda")
    with pytest.raises(DeviceMissing, match="no CUDA device 99: PyTorch finds"):
        TorchRunner(task.checked, task.job, task.inputs, "fp32", "cuda:99")


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2 GiB"), driver.CudaOutOfMemory),
        (RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate`"), driver.CudaOutOfMemory),
        (torch.AcceleratorError("CUDA error: an illegal memory access was encountered"), driver.CudaContextLost),
        (RuntimeError("shapes do not match"), RuntimeError),
    ],
)
def test_on_a_gpu_sums_keep_their_precision_and_failures_have_solvents_types(
    error: Exception, raised: type[Exception], monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    torch.manual_seed(3)
    task, matmul = perceptron(), torch.backends.cuda.matmul
    reduced = "allow_bf16_reduced_precision_reduction"
    for flags, name in ((matmul, "fp32_precision"), (torch.backends.cudnn, "fp32_precision"), (matmul, reduced)):
        request.addfinalizer(partial(setattr, flags, name, getattr(flags, name)))
    setattr(matmul, reduced, True)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda number: (8, 0))
    monkeypatch.setattr("solvent.ml.tolerant.runner.CACHES", caches := set())
    monkeypatch.setattr("solvent.ml.tolerant.runner._prepare", Mock(side_effect=error))
    monkeypatch.setattr(torch, "tensor", Mock(side_effect=error))
    with pytest.raises(raised, match=str(error)):
        TorchRunner(task.checked, task.job, task.inputs, "bf16", "cuda:0")
    assert not matmul.allow_bf16_reduced_precision_reduction
    assert caches == {torch.cuda.empty_cache}
