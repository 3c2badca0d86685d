"""Whole training steps on the stand-in: the CPU's bits, from one graph launch each."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from torch import nn

import solvent
from solvent.bench.training import architectures
from solvent.bench.training.architectures import Architecture, Gpt
from solvent.bench.training.exact_sides import ExactSide
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.exact.cuda.machine import CudaBackend
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.kernels import CpuBackend
from solvent.ml.local.saved_states import prune_states
from solvent.ml.training.hashing import compute_state_root
from tests.gpu.stand_in import StandIn
from tests.ml.exact.long_rows import capture
from tests.ml.exact.recomputation import assert_same_bits


def cnn() -> nn.Module:
    return nn.Sequential(
        nn.Conv2d(1, 4, 3, padding=1),
        nn.BatchNorm2d(4),
        nn.ReLU(),
        nn.Conv2d(4, 4, 3, 2, 1),
        nn.MaxPool2d(2),
        nn.Flatten(),
        nn.Dropout(0.2),
        nn.Linear(16, 10),
    )


MODELS = (
    Architecture(
        name="CNN",
        build=cnn,
        data=lambda: architectures._images(1, 8),
        loss=nn.functional.cross_entropy,
        optimizer=architectures._sgd,
        batch=8,
        steps=2,
    ),
    Architecture(
        name="GPT",
        build=lambda: Gpt(96, 80, 16, 1, 8, True),
        data=lambda: architectures._texts(80),
        loss=architectures._next_token,
        optimizer=architectures._adamw,
        batch=4,
        steps=2,
    ),
)


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.name)
def test_a_step_is_one_graph_launch_with_the_bits_of_the_cpu(
    model: Architecture, gpu: StandIn, backend: CudaBackend
) -> None:
    torch.manual_seed(1)
    side, ends = ExactSide(model, model.data()), []
    for one in (CpuBackend(1), backend):
        side.executor = Executor(side.train, backend=one)
        side.executor.load(side.state)
        before = gpu.launches
        for number in range(model.steps):
            side.step(number)
        ends.append(side.executor.state())
    assert (gpu.launches - before, gpu.graph_launches) == (0, model.steps)
    assert all(np.isfinite(array).all() for array in ends[0].values())
    assert compute_state_root(ends[0]) == compute_state_root(ends[1]) != compute_state_root(side.state)


def test_a_recomputation_schedule_gives_every_value_of_the_cpu(backend: CudaBackend) -> None:
    case = capture("dropout", 259, 1, 1)
    assert_same_bits(case, case.schedule(), backend)


def test_a_local_call_on_a_gpu_has_the_bits_of_the_cpu(gpu: StandIn) -> None:
    def train(device: str) -> str:
        torch.manual_seed(0)
        model = nn.Linear(3, 2)
        data = (torch.arange(24.0).reshape(8, 3) % 5, torch.arange(8) % 2)
        optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, data, steps=3, batch_size=4, local=device)
        return digest_weights(model)

    on_gpu = train("cuda:1")
    assert gpu.graph_launches >= 3
    prune_states(0)
    assert train("cpu") == on_gpu
