"""PyTorch drops the ``weight`` of ``l1_loss`` under any function mode, so the reference here runs outside of one."""

import pytest
import torch
from torch import nn
from torch.nn.functional import l1_loss

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.exact.executor import Executor
from solvent.ml.training.local import local_job, programs

pytestmark = pytest.mark.extended
X = torch.ones(4, 1)
Y = torch.tensor([[1.0, 10.0]]).repeat(4, 1)


def weighted(output, target):
    return l1_loss(output, target, weight=target.reciprocal())


def weighted_rows(output, target):
    mask = target[:, 0] > 0
    return weighted(output[mask], target[mask])


def compute_first_loss(loss, folder):
    model = nn.Linear(1, 2, bias=False)
    nn.init.zeros_(model.weight)
    config = from_objects(model, loss, torch.optim.SGD(model.parameters(), 0.1), (X, Y), steps=3, batch_size=4)
    bundle = compile_task(config, folder)
    train, init = programs(bundle)
    job, inputs = local_job(bundle, train, 0)
    executor = Executor(train)
    executor.load(Executor(init).run_step(bundle.start, job, 0, {}, inputs.scalars(0)).state)
    return executor.advance(job, 0, inputs.batch(0), inputs.scalars(0))["loss"].item()


@pytest.mark.parametrize("loss", [weighted, weighted_rows])
def test_a_weighted_l1_loss_keeps_its_weights(loss, tmp_path):
    assert compute_first_loss(loss, tmp_path) == pytest.approx(loss(torch.zeros(4, 2), Y).item())
