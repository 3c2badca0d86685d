"""Running a library's loop from a checkpoint without loading its tensors again.

A call runs the loop several times, and each run lets the library restore its position, schedule and random numbers.
Weights and optimizer state are loaded only once, before all runs. After that they are Solvent's to set: the comparison
perturbs them, and the replay takes them from the network.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any
from unittest import mock

from torch.optim import Optimizer


def skipping_first_call(owner: Any, method_name: str) -> AbstractContextManager[Any]:
    """Make the first call of a method that loads weights do nothing. A later one may load the best model."""
    load: Callable[..., Any] = getattr(owner, method_name)
    is_first = True

    def load_unless_first(*args: Any, **kwargs: Any) -> Any:
        nonlocal is_first
        if is_first:
            is_first = False
            return None
        return load(*args, **kwargs)

    return mock.patch.object(owner, method_name, load_unless_first)


def loading_only_options(optimizer: Optimizer) -> AbstractContextManager[Any]:
    """Make ``load_state_dict`` set the options of the parameter groups, such as ``lr``, and leave the state alone."""

    def load_options(state_dict: Mapping[str, Any]) -> None:
        for group, saved in zip(optimizer.param_groups, state_dict["param_groups"], strict=True):
            group.update({name: value for name, value in saved.items() if name != "params"})

    return mock.patch.object(optimizer, "load_state_dict", load_options)
