"""How far the program's state is from PyTorch's after an update, and when that is rounding without further evidence."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from itertools import starmap

import torch
from torch import Tensor

FLOOR = 1e-5
"""The error from summation order that is independent of the weights, relative to a tensor's largest element."""
SMALLEST = 1e-2
"""The smallest scale at which weights are compared: many start as zeros."""

NEAR = {"loss": 1e-5, "model": 1e-2, "": 1e-3}
"""For long updates, the differences of the loss, a weight's change and optimizer state that need no perturbed run.

Adam turns the rounding of a gradient near 0 into a whole step, so weights differ more than gradients. Each long update
therefore starts from PyTorch's weights: or such steps would change the next update's gradients.
"""

CLOSE = 1e-4
"""The difference of an element that needs no perturbed run, relative to its own tensor's largest element or change.

PyTorch's long sums, as in the norm for clipping, are often off by more than `FLOOR`. The largest perturbation explains
more than this, so a run would only confirm it.
"""
STEP_MARGIN = 16.0
"""How much further than its first moment, relative to each, the step of a weight may be off."""

ROUNDING = 2.0**-24
"""A bias's gradient up to this share of the model's largest counts as rounding, as that of attention's keys does."""
ROUNDING_STEP = 0.05
"""Adam's epsilon keeps the step of such a bias below this share of an ordinary one. A larger step is compared."""

CHUNK = 2**17
"""The elements that are compared at a time, so that temporary tensors stay in the CPU's cache."""

State = Mapping[str, Tensor]


def measure_distance(first: Tensor, other: Tensor) -> float:
    """Return the largest difference of an element; infinite where only one of them is a number."""
    if first.dtype == other.dtype == torch.float32 and first.numel():
        largest = [_largest_element(chunk) for chunk in _subtract(first, other)]
        if all(map(math.isfinite, largest)):  # as nearly always, and soon found
            return max(largest)
    if torch.equal(first, other):
        return 0.0
    apart = (first.double() - other.double()).abs()
    apart[(first == other) | (first.isnan() & other.isnan())] = 0.0
    return float(apart.nan_to_num(nan=float("inf")).max())


def _largest_element(tensor: Tensor) -> float:
    """Return the largest absolute value, found without another tensor of that size; NaN where there is one."""
    least, most = tensor.aminmax()
    return max(-float(least), float(most))


def measure_sizes(state: Mapping[str, Tensor]) -> dict[str, float]:
    """Return the scale of each tensor's differences: its largest element.

    Optimizer state uses the largest over all parameters, since some gradients are zero except for rounding. The model's
    infinities do not count: a buffer may hold them on purpose, as a mask or a running maximum does.
    """
    sizes = {name: _largest_element(tensor) if tensor.numel() else 0.0 for name, tensor in state.items()}
    groups: dict[str, float] = {}
    for name, size in sizes.items():
        groups[name.partition(".")[0]] = max(size, groups.get(name.partition(".")[0], 0.0))
    own = {name: size for name, size in sizes.items() if name.startswith("model.")}
    for name, size in own.items():
        finite = _largest_element(state[name].nan_to_num(posinf=0.0, neginf=0.0)) if math.isinf(size) else size
        own[name] = max(finite, SMALLEST)
    return {name: groups[name.partition(".")[0]] for name in sizes} | own


def is_near(start: State, wanted: State, actual: State) -> bool:
    """Return whether every tensor is near. Mixing this with `FLOOR` by tensor would pass what neither test does."""
    # What is not near is usually small, such as a key bias, whose gradient is only rounding.
    smallest_first = sorted(wanted, key=lambda name: wanted[name].numel())
    return all(_has_changed_alike(name, start, wanted, actual) for name in smallest_first if name in actual)


def is_close(name: str, start: State, wanted: State, actual: State, floor: float) -> bool:
    """Return whether every element of a tensor is within `CLOSE`, beyond the ``floor``.

    Adam divides by the size of a gradient. So a step may be as far off as its first moment is, up to a whole step in
    the other direction. That holds only if those moments are close.
    """
    kind, _, own = name.partition(".")
    tensor = wanted[name]
    if kind == "loss" or not tensor.is_floating_point():
        return False
    scale = measure_distance(tensor, start[name]) if kind == "model" else _largest_element(tensor)
    allowed = floor + CLOSE * scale
    if not math.isfinite(allowed):
        return False
    if measure_distance(tensor, actual[name]) <= allowed:
        return True
    mean = f"mean.{own}"
    if kind != "model" or mean not in wanted or mean not in actual or not is_close(mean, start, wanted, actual, 0.0):
        return False

    def is_explained(weight: Tensor, our_weight: Tensor, moment: Tensor, our_moment: Tensor) -> bool:
        error = (our_moment - moment).div_(moment).abs_().nan_to_num_(nan=0.0, posinf=0.0)  # no gradient, no excuse
        steps = error.mul_(STEP_MARGIN).clamp_(max=2.0)
        return bool(((weight - our_weight).abs_() <= steps.mul_(scale).add_(allowed)).all())

    return all(starmap(is_explained, _split(tensor, actual[name], wanted[mean], actual[mean])))


def find_moved_by_rounding(start: State, wanted: State, actual: State) -> set[str]:
    """Return the vectors, such as biases, that are near, and whose gradient is only rounding on both sides.

    Adam makes steps of that rounding, which may exceed `FLOOR`. A perturbed run would only show that they are noise.
    Matrices are left out: behind a small layer scale, their real gradient can be as small.
    """
    moments = {f"model.{name.removeprefix('mean.')}": name for name in wanted if name.startswith("mean.")}
    moments = {name: mean for name, mean in moments.items() if name in wanted and mean in actual}
    sizes = {name: _largest_element(wanted[mean]) for name, mean in moments.items() if wanted[mean].numel()}
    if not sizes:
        return set()
    steepest = max(sizes, key=sizes.__getitem__)
    gradient_limit = ROUNDING * sizes[steepest]
    step_limit = ROUNDING_STEP * measure_distance(wanted[steepest], start[steepest])
    return {
        name
        for name, size in sizes.items()
        if wanted[name].ndim == 1
        and size <= gradient_limit
        and _largest_element(actual[moments[name]]) <= gradient_limit
        and measure_distance(wanted[name], start[name]) <= step_limit
        and _has_changed_alike(name, start, wanted, actual)
    }


def _has_changed_alike(name: str, start: State, wanted: State, actual: State) -> bool:
    """Return whether a tensor is within `NEAR` of its change in PyTorch, by the Euclidean norm.

    Where rounding decides an element of Adam's first moment, the weight may have taken its step in either direction.
    """
    kind, _, own = name.partition(".")
    tensor = wanted[name]
    change = _subtract(tensor, start[name]) if kind == "model" else (piece.float() for (piece,) in _split(tensor))
    allowed = NEAR.get(kind, NEAR[""]) * _norm(change)
    if _norm(_subtract(tensor, actual[name])) <= allowed:
        return True
    mean = f"mean.{own}"
    if kind != "model" or mean not in wanted or mean not in actual:
        return False
    largest_step = measure_distance(tensor, start[name])

    def unexplained(weight: Tensor, our_weight: Tensor, moment: Tensor, our_moment: Tensor) -> Tensor:
        apart = (weight.float() - our_weight.float()).abs_()
        is_rounding = (moment - our_moment).abs_() > NEAR[kind] * moment.abs()
        return apart.masked_fill_(is_rounding & (apart <= 2 * largest_step), 0)

    return _norm(starmap(unexplained, _split(tensor, actual[name], wanted[mean], actual[mean]))) <= allowed


def _split(*tensors: Tensor) -> Iterator[tuple[Tensor, ...]]:
    """Yield the same `CHUNK` elements of tensors of one shape."""
    flat = tuple(tensor.detach().reshape(-1) for tensor in tensors)
    if all(tensor.numel() <= CHUNK for tensor in flat):  # as with adapters, where splitting would take most of the time
        return iter([flat])
    return zip(*(torch.split(tensor, CHUNK) for tensor in flat), strict=True)


def _subtract(first: Tensor, other: Tensor) -> Iterator[Tensor]:
    return (ours.float() - theirs.float() for ours, theirs in _split(first, other))


def _norm(chunks: Iterable[Tensor]) -> float:
    return math.hypot(*(float(chunk.norm()) for chunk in chunks))
