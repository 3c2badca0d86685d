"""Finding the hooks of a backward pass, also those on autograd's nodes, which no tensor lists."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn
from torch.autograd.graph import Node

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer

GRADIENT_HOOK = "{name} has a gradient hook, which a trainer's task cannot run; remove it"
BELOW_LOSS = (
    "a hook or callback gives an autograd node below the loss a hook, but gradients stay on the worker: register it "
    "in the training step, or use loss.register_hook"
)


def list_parameter_hooks(model: nn.Module) -> list[tuple[str, Any]]:
    """Return the hooks that ``register_hook`` has given a model's trained parameters, with the parameters' names."""
    with torch._C.DisableTorchFunction():
        trained = [(name, parameter) for name, parameter in model.named_parameters() if parameter.requires_grad]
        return [(name, hook) for name, parameter in trained for hook in (parameter._backward_hooks or {}).values()]


def list_hook_tables(node: Node) -> list[dict[int, Any]]:
    """Return the dictionaries of a node's pre-hooks and of its post-hooks, without empty ones."""
    tables = map(_get_table, (node.register_prehook, node.register_hook))
    return [table for table in tables if table]


def _get_table(register: Callable[..., Any]) -> dict[int, Any]:
    """PyTorch shows a node's hooks only through the handle of another one."""
    with register(print) as handle:
        table: dict[int, Any] = handle.hooks_dict_ref()
    return table


def make_loss(value: float, device: torch.device, report: Callable[[float], None]) -> Tensor:
    """Return a loss that reaches no parameter. Its backward pass reports its factor, with the effect of all hooks.

    A hook that would get the gradients of the real loss's inputs is refused, since this one has none.
    """

    def validate_own_node(_: Any) -> None:
        if _get_table(torch._C._current_autograd_node().register_hook):
            raise UnsupportedTrainer(BELOW_LOSS)

    def end_backward(gradient: Tensor) -> None:
        if list_hook_tables(torch._C._current_autograd_node()):
            raise UnsupportedTrainer(BELOW_LOSS)
        report(float(gradient.sum()))

    leaf = torch.tensor(value, device=device, requires_grad=True)
    leaf.register_hook(end_backward)  # type: ignore[no-untyped-call]
    loss = leaf.clone()
    loss.register_hook(validate_own_node)  # type: ignore[no-untyped-call]
    return loss
