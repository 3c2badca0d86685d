"""Training on a recording, with Solvent and with PyTorch."""

import copy

import numpy as np
import torch

from solvent.ml.capture.compiler import compile_task
from solvent.ml.samples.recording import Recorder
from solvent.ml.training.local import run_locally


def record(updates):
    """Record lists of (batch, weight)."""
    with Recorder() as recorder:
        for update in updates:
            for batch, weight in update:
                recorder.add(batch, weight)
            recorder.end_update()
        return recorder.finish()


def train_in_pytorch(model, loss, optimizer, updates, clip_norm=None):
    """Return the weights and each update's loss, from a copy of the model."""
    model, optimizer = copy.deepcopy((model, optimizer))
    losses = []
    for update in updates:
        optimizer.zero_grad()
        parts = [weight * loss(model, dict(batch)) for batch, weight in update]
        sum(parts).backward()
        if clip_norm:
            torch.nn.utils.clip_grad_norm_(model.parameters(), clip_norm)
        optimizer.step()
        losses.append(float(sum(parts).detach()))
    return {name: one.detach().numpy() for name, one in model.named_parameters()}, losses


def train_in_solvent(config, folder):
    """Return the bundle, its weights, and each update's loss."""
    bundle, losses = compile_task(config, folder), []
    _, state = run_locally(bundle, 7, 1, lambda _, metrics: losses.append(float(metrics["loss"])))
    return bundle, bundle.export(state), [losses[end - 1] for end in bundle.update_ends]


def assert_same_training(config, folder, wanted, tolerance=2e-5):
    bundle, weights, losses = train_in_solvent(config, folder)
    np.testing.assert_allclose(losses, wanted[1], rtol=10 * tolerance, atol=tolerance)
    for name, array in wanted[0].items():
        np.testing.assert_allclose(weights[name], array, atol=tolerance, err_msg=name)
    return bundle


def given(model):
    """Return the model with weights that a task uploads, instead of drawing its own."""
    with torch.no_grad():
        for parameter in model.parameters():
            parameter.copy_(parameter * 1.01 + 0.001)
    return model
