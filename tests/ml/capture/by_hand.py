"""A compiled task's result, and that of a loop that is written by hand over the same batches."""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.exact.executor import Executor
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import local_job, programs, run_locally

RATE, STEPS = 0.1, 6


def compiled(folder: Path, model: nn.Module, data: Any, loss: Any = None, **settings: Any) -> Bundle:
    optimizer = torch.optim.SGD([one for one in model.parameters() if one.requires_grad], lr=RATE)
    config = from_objects(model, loss, optimizer, data, **{"steps": STEPS, "batch_size": 4} | settings)
    return compile_task(config, folder)


def first_tensors(bundle: Bundle) -> dict[str, Tensor]:
    """The model's tensors with which a task starts."""
    train, init = programs(bundle)
    job, inputs = local_job(bundle, train, 0)
    state = Executor(init).run_step(bundle.start, job, 0, {}, inputs.scalars(0)).state
    return {name: torch.tensor(array) for name, array in bundle.export(state).items()}


def assert_trains_as(
    bundle: Bundle, model: nn.Module, data: Mapping[str, Tensor], compute: Callable[[nn.Module, Any], Tensor]
) -> None:
    """The task ends in the weights of ``compute(model, batch)`` on all fields of ``data``, and these have moved."""
    plain, first = copy.deepcopy(model).train(), first_tensors(bundle)
    for name, tensor in plain.named_parameters():
        tensor.data = first[name].clone()
    inputs = local_job(bundle, programs(bundle)[0], 0)[1]
    key = next(iter(inputs.arrays))
    optimizer = torch.optim.SGD(plain.parameters(), lr=RATE)
    for step in range(bundle.record.steps):
        rows = [next(row for row, x in enumerate(data[key]) if np.array_equal(x, y)) for y in inputs.batch(step)[key]]
        optimizer.zero_grad()
        compute(plain, {name: field[rows] for name, field in data.items()}).backward()
        optimizer.step()
    trained = bundle.export(run_locally(bundle, 0, 1, lambda *_: None)[1])
    for name, tensor in plain.named_parameters():
        np.testing.assert_allclose(trained[name], tensor.detach(), rtol=1e-3, atol=1e-5, equal_nan=False)
    assert any(not torch.equal(tensor, first[name]) for name, tensor in plain.named_parameters())
