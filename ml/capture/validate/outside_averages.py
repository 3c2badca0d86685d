"""Refusing an optimizer's hook that averages the weights into tensors outside the model, which no task returns."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Any

import torch
from torch import Tensor, nn

from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.user_step.eager_step import suppressing_output

AVERAGES_OUTSIDE = (
    "it averages the weights into `{name}`, which is outside the model, and a task returns only the model's tensors. "
    "Keep the average in buffers of the model (register_buffer), and update those in place, as with lerp_"
)


@torch.no_grad()
def find_outside_average(optimizer: torch.optim.Optimizer, own: Collection[Tensor]) -> str | None:
    """Name a variable in which the optimizer's hooks average its parameters. Call it within `restoring_state`.

    :param own: the tensors of the task.
    """
    hooks = [*optimizer._optimizer_step_pre_hooks.values(), *optimizer._optimizer_step_post_hooks.values()]
    weights = [weight for group in optimizer.param_groups for weight in group["params"]]

    def run_hooks() -> dict[str, Tensor]:
        for weight in weights:
            weight.add_(1)
        for hook in hooks:
            with suppress(Exception), suppressing_output():  # it may need gradients
                hook(optimizer, (), {})
        return {name: tensor.clone() for name, tensor in _list_outside(hooks, own).items()}

    originals = [(tensor, tensor.clone()) for tensor in _list_outside(hooks, own).values()]
    with PythonState(hooks).restoring():
        first = run_hooks()  # which may only create the average, as a copy
        second = run_hooks()
    for tensor, original in originals:
        if not torch.equal(tensor, original):
            tensor.copy_(original)

    for name, tensor in second.items():
        alike = [weight for weight in weights if weight.shape == tensor.shape and weight.numel() > 1]
        if alike and name in first and not any(torch.equal(tensor, other) for other in (first[name], *alike)):
            return name
    return None


def _list_outside(hooks: list[Any], own: Collection[Tensor]) -> dict[str, Tensor]:
    """Return the dense tensors on the CPU that the hooks can reach, by their variables, without the ``own`` ones."""
    found: dict[str, Any] = {}
    for place, variables in PythonState(hooks).read().items():
        for key, value in variables.items():
            found[place.name(key)] = value
            if isinstance(value, nn.Module):
                tensors = (*value.named_parameters(), *value.named_buffers())
                found |= {f"{place.name(key)}.{name}": tensor for name, tensor in tensors}
    identities = set(map(id, own))
    return {
        name: value
        for name, value in found.items()
        if isinstance(value, Tensor) and id(value) not in identities and value.is_cpu and value.layout == torch.strided
    }
