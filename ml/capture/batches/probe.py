"""`Probe`: runs the user's loss on two forms of a batch, to tell whether they train alike.

Nothing is assumed about what a loss does with padding, filler rows or positions. A form is used only if the loss and
its gradients stay the same. That is checked away from the start too, at generic weights and with extreme random draws:
a term such as the distance to a base model is 0 at first, and ``rand < 0.15`` never holds for a constant half.
A term behind a threshold may be 0 even there, so thresholds are mirrored too.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from statistics import NormalDist
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.distributions import Distribution
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.batches.arrangement import Fields, Trial
from solvent.ml.capture.batches.thresholds import CLIPS, COMPARISONS, MirroredThresholds
from solvent.ml.capture.host.allocator import release_memory
from solvent.ml.capture.init.lazy_weights import ROUNDING
from solvent.ml.capture.user_step.devices import on_cpu
from solvent.ml.capture.user_step.eager import Training, restoring_state
from solvent.ml.capture.user_step.eager_step import suppressing_output
from solvent.ml.capture.user_step.float32_models import as_float32
from solvent.ml.capture.user_step.modes import training_mode
from solvent.ml.capture.user_step.objective import Objective
from solvent.ml.capture.user_step.wrappers import disabling_wrappers
from solvent.ml.patching import assigning
from solvent.ml.samples.recording import Recording, seeded

BatchLoss = Callable[[nn.Module, dict[str, Any]], Tensor]
"""The loss of a model and a batch."""
StepSample = np.ndarray | None
"""A loss followed by a sample of its gradients; None if the batch is rejected, or these are not finite.

An outcome of several points has a row for each, the present weights first. A later row that is not finite is all NaN.
"""
MIRRORED = 3
"""The row of such an outcome with `MirroredThresholds`. Unlike the rows before it, it is not of the user's own loss."""
SAMPLED = 4096
"""About how many elements of each gradient are compared."""
LOSS_TOLERANCE = 1e-4
"""The relative difference between losses that counts as rounding."""
GRADIENT_TOLERANCE = 1e-3
"""The relative distance between gradients that counts as rounding."""
ROUNDINGS = 16
"""The rounding errors by which weights are perturbed, to learn how much of a gradient is noise."""
MARGIN = 4
"""How many times that noise a difference must be."""
MIN_DEVIATION = 0.1
"""The least noise that makes a tensor generic. Many start as zeros."""
LOW_DRAW = 0.001
HIGH_DRAW = 0.999
"""The quantiles of extreme random numbers."""


@dataclass(frozen=True)
class Probe:
    """A model and its loss, inside `probing`."""

    model: nn.Module
    loss: BatchLoss
    recording: Recording
    has_weights: bool
    """False for a model on the meta device, which is only priced. Every form is then taken to be right."""
    generic_weights: Sequence[Tensor] = ()
    """Other values of the trained parameters, at which each batch is run too."""
    passed: list[Trial] = field(default_factory=list)
    """Mutable: the trials by which forms were chosen."""
    written_buffers: dict[str, Tensor] = field(default_factory=dict)
    """Mutable: the buffers that a pass has changed, by name, as the latest such pass left them."""

    @property
    def trained(self) -> list[nn.Parameter]:
        """The parameters that have gradients."""
        return [parameter for parameter in self.model.parameters() if parameter.requires_grad]

    @property
    def parameter_count(self) -> int:
        """The number of elements in all parameters."""
        return sum(parameter.numel() for parameter in self.model.parameters())

    def with_generic_weights(self) -> Probe:
        """Return a probe that also measures with noise on each trained tensor, as large as the tensor's own values."""
        if not self.has_weights:
            return self
        generator = torch.Generator().manual_seed(0)
        generic = []
        for parameter in self.trained:
            values = parameter.detach()
            deviation = max(float(values.norm()) / math.sqrt(values.numel() or 1), MIN_DEVIATION)
            noise = torch.randn(values.shape, generator=generator, dtype=values.dtype)
            generic.append(noise.mul_(deviation).add_(values))
        return replace(self, generic_weights=generic)

    def at_present_weights(self) -> Probe:
        """Return a probe that measures only at the model's own weights."""
        return replace(self, generic_weights=())

    def measure(self, fields: Fields) -> StepSample:
        """Run a batch forward and backward at each point, with every random number the same."""
        if not self.has_weights:
            return np.zeros(1)
        present = self._run(fields, ConstantRandomFloats())
        if present is None or not self.generic_weights:
            return present
        with _replacing_values(self.trained, self.generic_weights):
            low_draws = _ExtremeRandomFloats(LOW_DRAW)
            thresholds = MirroredThresholds()
            low = self._run(fields, low_draws, thresholds)
            high = low
            if low_draws.has_drawn:
                high = self._run(fields, _ExtremeRandomFloats(HIGH_DRAW))
            mirrored = low
            if thresholds.has_met:
                mirrored = self._run_mirrored(fields)
        unknown = np.full_like(present, np.nan)
        return np.stack([unknown if row is None else row for row in (present, low, high, mirrored)])

    def measure_with_buffers(self, fields: Fields) -> tuple[StepSample, dict[str, Tensor]]:
        """Return the result of `measure`, and the buffers that it has changed."""
        written: dict[str, Tensor] = {}
        outcome = replace(self, written_buffers=written).measure(fields)
        self.written_buffers.update(written)
        return outcome, written

    def without_noisy_points(
        self, batches: Iterable[tuple[float, Fields]], wanted: StepSample, actual: StepSample
    ) -> StepSample:
        """Return the ``wanted`` outcome of weighted ``batches``, unknown where rounding explains the ``actual`` one.

        That concerns only generic weights. They can make a deep or recurrent model chaotic, so that one rounding
        error moves its gradient by more than any fixed tolerance.
        """
        if wanted is None or actual is None or not self.generic_weights:
            return wanted
        if agree(wanted, [(1.0, actual)]) or not agree(wanted[0], [(1.0, actual[0])]):
            return wanted
        nudged_probe = self._with_nudged_weights()
        nudged = add_outcomes((weight, nudged_probe.measure(fields)) for weight, fields in batches)
        if nudged is None:
            return wanted
        known = wanted.copy()
        for point in range(1, len(wanted)):
            if _is_within_noise(wanted[point], actual[point], nudged[point]):
                known[point] = np.nan
        return known

    def _with_nudged_weights(self) -> Probe:
        generator = torch.Generator().manual_seed(1)
        nudged = []
        for values in self.generic_weights:
            noise = torch.rand(values.shape, generator=generator, dtype=values.dtype).mul_(2).sub_(1)
            nudged.append(noise.mul_(ROUNDING * ROUNDINGS).add_(1).mul_(values))
        return replace(self, generic_weights=nudged)

    def _run_mirrored(self, fields: Fields) -> StepSample:
        """Inverted comparisons fail checks such as ``assert (x >= 0).all()``. Then only the clips are mirrored."""
        with assigning(Distribution, _validate_args=False):
            outcome = self._run(fields, _ExtremeRandomFloats(LOW_DRAW), MirroredThresholds(CLIPS | COMPARISONS))
            if outcome is None:
                outcome = self._run(fields, _ExtremeRandomFloats(LOW_DRAW), MirroredThresholds(CLIPS))
        return outcome

    def _run(
        self, fields: Fields, draws: ConstantRandomFloats, thresholds: MirroredThresholds | None = None
    ) -> StepSample:
        trained = self.trained
        try:
            with _repeatable(self.model, self.written_buffers):
                with torch.enable_grad(), draws, thresholds or nullcontext():
                    loss = self.loss(self.model, self.recording.as_given(fields)).reshape(())
                gradients = torch.autograd.grad(loss, trained, allow_unused=True)
        except Exception:
            return None
        return sample_outcome(loss, trained, gradients)


def _is_within_noise(wanted: np.ndarray, actual: np.ndarray, nudged: np.ndarray) -> bool:
    """Return whether, at one point, ``actual`` is at most `MARGIN` times as far from ``wanted`` as ``nudged`` is."""
    if np.isnan(nudged[0]):
        return True
    tolerance = MARGIN * measure_gap(wanted, nudged, tolerance=0.0)
    if tolerance >= 1:  # the gradient is mostly noise, and even its size is arbitrary
        return True
    # The loss is one number, which a nudge may leave in place by chance. So the gradient's noise counts for it too.
    loss_tolerance = max(MARGIN * abs(nudged[0] - wanted[0]), max(tolerance, LOSS_TOLERANCE) * abs(wanted[0]))
    has_same_loss = abs(actual[0] - wanted[0]) <= loss_tolerance
    return bool(has_same_loss) and not measure_gap(wanted, actual, max(tolerance, GRADIENT_TOLERANCE))


@contextmanager
def _replacing_values(tensors: Sequence[Tensor], values: Sequence[Tensor]) -> Iterator[None]:
    """Give tensors other values in this block, without a copy."""
    own = [tensor.data for tensor in tensors]
    try:
        for tensor, other in zip(tensors, values, strict=True):
            tensor.data = other
        yield
    finally:
        for tensor, data in zip(tensors, own, strict=True):
            tensor.data = data


@contextmanager
def _repeatable(model: nn.Module, written: dict[str, Tensor]) -> Iterator[None]:
    """Keep a pass from changing the next by the integers that it draws, or by the buffers that it has ``written``."""
    buffers = [(name, buffer, buffer.clone()) for name, buffer in model.named_buffers()]
    try:
        with seeded(0):
            yield
    finally:
        with torch.no_grad():
            for name, buffer, values in buffers:
                if buffer.layout == torch.strided and not torch.equal(buffer, values):
                    written[name] = buffer.clone()
                    buffer.copy_(values)


def sample_outcome(loss: Tensor, trained: Sequence[Tensor], gradients: Sequence[Tensor | None]) -> StepSample:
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


def add_outcomes(weighted: Iterable[tuple[float, StepSample]]) -> StepSample:
    """Return the weighted sum of outcomes."""
    total = np.zeros(1)
    for weight, outcome in weighted:
        if outcome is None:
            return None
        total = total + weight * outcome
    return total


def agree(wanted: StepSample, weighted: Iterable[tuple[float, StepSample]]) -> bool:
    """Return whether a weighted sum of outcomes is the ``wanted`` one, up to rounding."""
    total = add_outcomes(weighted)
    if wanted is None or total is None:
        return False
    for wanted_row, row in _pair_points(wanted, total):
        loss_error = abs(row[0] - wanted_row[0])
        gradient_error = np.linalg.norm((row - wanted_row)[1:])
        has_same_loss = loss_error <= LOSS_TOLERANCE * max(abs(wanted_row[0]), LOSS_TOLERANCE)
        if not (has_same_loss and gradient_error <= GRADIENT_TOLERANCE * np.linalg.norm(wanted_row[1:])):
            return False
    return True


def measure_gap(wanted: StepSample, actual: StepSample, tolerance: float = GRADIENT_TOLERANCE) -> float:
    """Return the relative distance of the gradients at the first point where it exceeds the tolerance; else 0."""
    if wanted is None or actual is None:
        return 0.0
    for wanted_row, row in _pair_points(wanted, actual):
        distance = np.linalg.norm((row - wanted_row)[1:])
        size = np.linalg.norm(wanted_row[1:]) or distance
        if distance > tolerance * size:
            return float(distance / size)
    return 0.0


def _pair_points(wanted: np.ndarray, actual: np.ndarray) -> Iterator[tuple[np.ndarray, np.ndarray]]:
    """Yield both outcomes at each point where the ``wanted`` one is known."""
    for wanted_row, row in zip(np.atleast_2d(wanted), np.atleast_2d(actual), strict=True):
        if not np.isnan(wanted_row[0]):
            yield wanted_row, row


@contextmanager
def probing(
    recording: Recording, model: nn.Module, loss: BatchLoss, optimizer: torch.optim.Optimizer
) -> Iterator[Probe]:
    """Yield a probe of the model as the capture sees it. The user's objects are restored afterwards."""
    with (
        on_cpu(model, loss, optimizer),
        disabling_wrappers() as unwrapping,
        as_float32((model, optimizer), unwrapping) as has_weights,
        restoring_state(Training(model, Objective(loss, (), ()), optimizer)),
        training_mode(model),
        suppressing_output(),
        warnings.catch_warnings(action="ignore"),
    ):
        yield Probe(model, loss, recording, has_weights)
    release_memory()  # or the trials' activations would add to the peak of the next stage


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


class _ExtremeRandomFloats(ConstantRandomFloats):  # type: ignore[no-untyped-call]
    """Makes uniform and normal numbers, and coin flips, those of one ``quantile``. Mutable."""

    def __init__(self, quantile: float) -> None:
        super().__init__()
        self.quantile = quantile
        self.has_drawn = False

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = super().__torch_dispatch__(func, types, args, kwargs)
        if torch.Tag.nondeterministic_seeded not in func.tags:
            return result
        name = func._schema.name.removeprefix("aten::")
        if name in ("rand", "rand_like"):
            value = self.quantile
        elif name == "uniform_":
            low = args[1] if len(args) > 1 else 0.0
            high = args[2] if len(args) > 2 else 1.0
            value = low + self.quantile * (high - low)
        elif name in ("randn", "randn_like", "normal", "normal_"):
            value = NormalDist().inv_cdf(self.quantile)
        elif name == "bernoulli":  # not dropout's `bernoulli_`: a mask of zeros would hide all that precedes it
            value = float(self.quantile < 0.5)
        else:
            return result
        self.has_drawn = True
        return result.fill_(value)
