"""The user's hooks on a model's layers and parameters: finding them, and deciding which a task can have."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Any

from torch import nn
from torch._subclasses.fake_tensor import is_fake

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.variables import HOOK_TABLES
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.patching import restore


def has_users_code(model: nn.Module) -> bool:
    """Return whether a step runs a layer or a hook of the user's."""
    functions: list[Any] = []
    for table in HOOK_TABLES:
        functions += getattr(nn.modules.module, f"_global{table}").values()
    read_tables = attrgetter(*HOOK_TABLES)
    for layer in model.modules():
        functions += [type(layer), layer.forward]
        for hooks in filter(None, read_tables(layer)):
            functions += hooks.values()
    modules = {getattr(function, "__module__", None) or "builtins" for function in functions}
    return any(map(is_users, modules))


def drop_logging_hooks(model: nn.Module, kept: Sequence[Any]) -> None:
    """Take the other gradient hooks off the tracer's copies of the parameters. The guard has found that they log."""
    for parameter in model.parameters():
        if parameter._backward_hooks and is_fake(parameter):
            hooks = parameter._backward_hooks
            restore(hooks, {key: hook for key, hook in hooks.items() if hook in kept})


def validate_whole_gradients(hooks: Sequence[tuple[str, Any]], steps: MicroSteps | None) -> None:
    """Refuse traced ``hooks`` unless each step has the gradient of a whole update, which the library gives them."""
    if hooks and (steps is None or steps.accumulates or (steps.weights != 1).any()):
        raise UnsupportedTrainer(
            f"{hooks[0][0]} has a hook that changes its gradient, but the task accumulates or scales gradients, so the "
            "hook would get other values: remove it, or train without accumulation on batches of one shape"
        )
