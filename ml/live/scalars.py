"""The step scalars of a live training, which follow from the optimizer's options at each update.

A program is compiled for a made-up schedule in which all parameter groups differ. So each has its own columns, however
the real rates go on.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
import torch

from solvent.ml.capture.optim.initial_state import get_parameter_state
from solvent.ml.capture.optim.optimizers import Optimizer, compute_columns
from solvent.ml.capture.optim.updates import Group, momentum_of, with_momentum
from solvent.ml.live.terms import StepRefused

MADE_UP_UPDATES = 256
CYCLED = "max_momentum"
"""What `OneCycleLR` and `CyclicLR` add to a group whose momentum they change."""


def make_up_rates(optimizer: torch.optim.Optimizer) -> list[list[float]]:
    """Return learning rates that differ in each update and group. They are below Adafactor's own limit."""
    groups = range(1, len(optimizer.param_groups) + 1)
    return [[(group + update / MADE_UP_UPDATES) * 1e-5 for group in groups] for update in range(MADE_UP_UPDATES)]


def make_up_momenta(optimizer: torch.optim.Optimizer) -> list[list[float]]:
    """Return momenta that differ in each update and group."""
    return [[0.5 + rate for rate in rates] for rates in make_up_rates(optimizer)]


def read_momenta(optimizer: torch.optim.Optimizer) -> list[float]:
    """Return each group's momentum or beta1; 0 if it has none."""
    return [float(momentum_of(group) or 0) for group in optimizer.param_groups]


def describe_options(optimizer: torch.optim.Optimizer) -> str:
    """Return a text that changes if a program would: with any option but the rate and the momentum."""
    names = [name for name in optimizer.defaults if name not in ("lr", "momentum", "betas", "weight_decay")]
    described: list[Any] = []
    for group in optimizer.param_groups:
        decay = group.get("weight_decay")
        described += map(group.get, names)
        described += map(float, group.get("betas", ())[1:])
        described.append(bool(decay) if group.get("decoupled_weight_decay") else decay)  # that is a step scalar
        described.append(bytes([parameter.requires_grad for parameter in group["params"]]))
    return repr(described)


class _Source(NamedTuple):
    """Parameters of the optimizer's group at ``place`` that had the same ``earlier_updates``."""

    place: int
    group: Group
    earlier_updates: int
    is_scheduled: bool


class ScalarSource:
    """Computes a program's step scalars. Build it where the program is compiled, from that optimizer's ``settings``."""

    def __init__(self, optimizer: torch.optim.Optimizer, settings: Optimizer) -> None:
        indices = {id(group["params"]): index for index, group in enumerate(optimizer.param_groups)}
        sources = {
            id(group): _Source(
                indices[id(group.options["params"])],
                group,
                get_parameter_state(name).updates,
                isinstance(momentum_of(group.options), np.ndarray),
            )
            for name, group in settings.groups.items()
        }
        self._sources = list(sources.values())

    def compute(self, groups: Sequence[Mapping[str, Any]], updates: int) -> dict[str, float]:
        """Return the scalars of the update after so many ``updates``, from the optimizer's present ``groups``."""
        scalars: dict[str, float] = {}
        for place, group, earlier_updates, is_scheduled in self._sources:
            present = groups[place]
            options = {**group.options, "weight_decay": present.get("weight_decay")}
            if is_scheduled:
                options = with_momentum(options, _read_scheduled(present))
            rates = np.array([float(present["lr"])])
            times = np.array([earlier_updates + updates + 1])
            for column, numbers in compute_columns(group.definition, options, rates, times).items():
                number = numbers.item()
                if not np.isfinite(number):
                    raise StepRefused(f"with the learning rate {rates[0]}, the update's {column} is {number}")
                if scalars.setdefault(group.columns[column], number) != number:
                    raise StepRefused(
                        f"the parameter groups now differ in their {column}, after {updates:,} updates in which they "
                        "did not: give them the same options, apart from the learning rate and the weight decay"
                    )
        return scalars


def _read_scheduled(group: Mapping[str, Any]) -> np.ndarray:
    momentum = float(momentum_of(group))
    if not momentum and "betas" not in group:  # PyTorch then leaves the buffer alone
        raise StepRefused("the momentum changes, and is now 0 in a parameter group: keep it above 0 in all")
    return np.array([momentum])
