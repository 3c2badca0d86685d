"""`Probe`: runs the user's loss on two forms of a batch, to tell whether they train alike.

Nothing is assumed about what a loss does with padding, filler rows or positions. A form is used only if the loss and
its gradients stay the same.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.batches.arrangement import Fields
from solvent.ml.capture.devices import on_cpu
from solvent.ml.capture.task import training_mode
from solvent.ml.capture.trace.eager import Training, putting_back
from solvent.ml.capture.trace.eager_step import unheard
from solvent.ml.capture.trace.float32_models import as_float32
from solvent.ml.capture.trace.objective import Objective
from solvent.ml.capture.trace.wrappers import seeing_through
from solvent.ml.samples.recording import Recording

BatchLoss = Callable[[nn.Module, dict[str, Any]], Tensor]
"""The loss of a model and a batch."""
Outcome = np.ndarray | None
"""A loss followed by a sample of its gradients; None if the batch is rejected, or these are not finite."""
SAMPLED = 4096
"""About how many elements of each gradient are compared."""
LOSS_TOLERANCE, GRADIENT_TOLERANCE = 1e-4, 1e-3
"""The relative differences that count as rounding."""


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
        trained = [one for one in self.model.parameters() if one.requires_grad]
        try:
            with torch.enable_grad(), SameDraws():
                loss = self.loss(self.model, self.recording.as_given(fields)).reshape(())
            gradients = torch.autograd.grad(loss, trained, allow_unused=True)
        except Exception:
            return None
        return sample_outcome(loss, trained, gradients)


def sample_outcome(loss: Tensor, trained: Sequence[Tensor], gradients: Sequence[Tensor | None]) -> Outcome:
    """Return the outcome of a loss with these gradients of the ``trained`` parameters."""
    known = (torch.zeros(own.shape) if one is None else one for own, one in zip(trained, gradients, strict=True))
    flat = (one.detach().to_dense().reshape(-1) for one in (loss, *known))
    found = torch.cat([one[:: len(one) // SAMPLED | 1] for one in flat]).double().numpy()
    return found if np.isfinite(found).all() else None


def agree(wanted: Outcome, parts: Iterable[tuple[float, Outcome]]) -> bool:
    """Return whether a weighted sum of outcomes is the ``wanted`` one, up to rounding."""
    total = np.zeros(1)
    for weight, part in parts:
        if part is None:
            return False
        total = total + weight * part
    if wanted is None or abs(total[0] - wanted[0]) > LOSS_TOLERANCE * max(abs(wanted[0]), LOSS_TOLERANCE):
        return False
    return bool(np.linalg.norm((total - wanted)[1:]) <= GRADIENT_TOLERANCE * np.linalg.norm(wanted[1:]))


@contextmanager
def probing(
    recording: Recording, model: nn.Module, loss: BatchLoss, optimizer: torch.optim.Optimizer
) -> Iterator[Probe]:
    """Yield a probe of the model as the capture sees it. The user's objects are restored afterwards."""
    with ExitStack() as stack:
        stack.enter_context(on_cpu(model, loss))
        has_weights = stack.enter_context(as_float32((model, optimizer), stack.enter_context(seeing_through())))
        stack.enter_context(putting_back(Training(model, Objective(loss, (), ()), optimizer)))
        for context in (training_mode(model), unheard(), warnings.catch_warnings(action="ignore")):
            stack.enter_context(context)
        yield Probe(model, loss, recording, has_weights)


class SameDraws(TorchDispatchMode):
    """Makes every random float a half, so that dropout and noise do not depend on a batch's shape."""

    def __init__(self) -> None:
        super().__init__()  # type: ignore[no-untyped-call]

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        is_drawn = torch.Tag.nondeterministic_seeded in func.tags and isinstance(result, Tensor)
        return result.fill_(0.5) if is_drawn and result.is_floating_point() else result
