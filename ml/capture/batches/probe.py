"""`Probe`: runs the user's loss on two forms of a batch, to tell whether they train alike.

Nothing is assumed about what a loss does with padding, filler rows or positions. A form is used only if the loss and
its gradients stay the same.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.batches.arrangement import Fields
from solvent.ml.capture.devices import on_cpu
from solvent.ml.capture.task import training_mode
from solvent.ml.capture.trace.eager import Training, restoring_state
from solvent.ml.capture.trace.eager_step import suppressing_output
from solvent.ml.capture.trace.float32_models import as_float32
from solvent.ml.capture.trace.objective import Objective
from solvent.ml.capture.trace.wrappers import disabling_wrappers
from solvent.ml.samples.recording import Recording

BatchLoss = Callable[[nn.Module, dict[str, Any]], Tensor]
"""The loss of a model and a batch."""
Outcome = np.ndarray | None
"""A loss followed by a sample of its gradients; None if the batch is rejected, or these are not finite."""
SAMPLED = 4096
"""About how many elements of each gradient are compared."""
LOSS_TOLERANCE = 1e-4
"""The relative difference between losses that counts as rounding."""
GRADIENT_TOLERANCE = 1e-3
"""The relative distance between gradients that counts as rounding."""


@dataclass(frozen=True)
class Probe:
    """A model and its loss, inside `probing`."""

    model: nn.Module
    loss: BatchLoss
    recording: Recording
    has_weights: bool
    """False for a model on the meta device, which is only priced. Every form is then taken to be right."""

    def measure(self, fields: Fields) -> Outcome:
        """Run a batch forward and backward, with every random number the same."""
        if not self.has_weights:
            return np.zeros(1)
        trained = [parameter for parameter in self.model.parameters() if parameter.requires_grad]
        try:
            with torch.enable_grad(), ConstantRandomFloats():
                loss = self.loss(self.model, self.recording.as_given(fields)).reshape(())
            gradients = torch.autograd.grad(loss, trained, allow_unused=True)
        except Exception:
            return None
        return sample_outcome(loss, trained, gradients)


def sample_outcome(loss: Tensor, trained: Sequence[Tensor], gradients: Sequence[Tensor | None]) -> Outcome:
    """Return the outcome of a loss with these gradients of the ``trained`` parameters."""
    samples = [_sample(loss)]
    for parameter, gradient in zip(trained, gradients, strict=True):
        samples.append(_sample(torch.zeros(parameter.shape) if gradient is None else gradient))
    outcome = torch.cat(samples).double().numpy()
    return outcome if np.isfinite(outcome).all() else None


def _sample(tensor: Tensor) -> Tensor:
    flat = tensor.detach().to_dense().reshape(-1)
    stride = (len(flat) // SAMPLED) | 1  # odd, so that it does not stay in one column of a matrix of even width
    return flat[::stride]


def agree(wanted: Outcome, parts: Iterable[tuple[float, Outcome]]) -> bool:
    """Return whether a weighted sum of outcomes is the ``wanted`` one, up to rounding."""
    total = np.zeros(1)
    for weight, part in parts:
        if part is None:
            return False
        total = total + weight * part
    if wanted is None:
        return False
    loss_error = abs(total[0] - wanted[0])
    if loss_error > LOSS_TOLERANCE * max(abs(wanted[0]), LOSS_TOLERANCE):
        return False
    gradient_error = np.linalg.norm((total - wanted)[1:])
    return bool(gradient_error <= GRADIENT_TOLERANCE * np.linalg.norm(wanted[1:]))


@contextmanager
def probing(
    recording: Recording, model: nn.Module, loss: BatchLoss, optimizer: torch.optim.Optimizer
) -> Iterator[Probe]:
    """Yield a probe of the model as the capture sees it. The user's objects are restored afterwards."""
    with (
        on_cpu(model, loss),
        disabling_wrappers() as unwrapping,
        as_float32((model, optimizer), unwrapping) as has_weights,
        restoring_state(Training(model, Objective(loss, (), ()), optimizer)),
        training_mode(model),
        suppressing_output(),
        warnings.catch_warnings(action="ignore"),
    ):
        yield Probe(model, loss, recording, has_weights)


class ConstantRandomFloats(TorchDispatchMode):
    """Makes every random float a half, so that dropout and noise do not depend on a batch's shape."""

    def __init__(self) -> None:
        super().__init__()  # type: ignore[no-untyped-call]

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        is_drawn = torch.Tag.nondeterministic_seeded in func.tags and isinstance(result, Tensor)
        if is_drawn and result.is_floating_point():
            return result.fill_(0.5)
        return result


SameDraws = ConstantRandomFloats
"""The name in releases up to 0.4.0."""
