"""Capture of the supported optimizers, and of gradient clipping by norm.

`solvent.ml.capture.optim.updates` defines the updates, one node per parameter. A value that changes from step to step
is rounded once and becomes a column of the step-scalar table, shared by all groups with the same values.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import nn

from solvent.ml.capture.graph.builder import Builder, Ref, Shape, join
from solvent.ml.capture.lowering.sums import total
from solvent.ml.capture.optim.initial_state import get_parameter_state
from solvent.ml.capture.optim.kinds import (
    QUANTIZED_STATE,
    Kind,
    LibraryKind,
    find_kind,
    find_unsupported_setting,
    name_kind,
)
from solvent.ml.capture.optim.step_counts import (
    build_counting_definition,
    compute_counters,
    has_step_count,
    is_rate_delayed,
)
from solvent.ml.capture.optim.updates import (
    DEFINITIONS,
    MOMENTUM,
    Columns,
    Definition,
    Group,
    Options,
    momentum_of,
    with_momentum,
)
from solvent.ml.training.updates import GRADIENT_NORM
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.operators_map import MAX_INPUTS

Rates = Sequence[float | Sequence[float]]
"""One learning rate per step, or per step and parameter group."""


Momenta = Sequence[Sequence[float]]
"""For each step every group's momentum, or beta1."""


WITHOUT_DEFINITION = {
    "LBFGS": "its number of loss evaluations depends on the data, but a training step must be a static graph; use Adam",
    "SparseAdam": "sparse gradients are not supported; build embeddings with sparse=False, and use Adam",
    # The classes of torchao.
    **dict.fromkeys(("Adam8bit", "Adam4bit", "AdamFp8"), f"{QUANTIZED_STATE}; use torch.optim.Adam"),
    **dict.fromkeys(("AdamW8bit", "AdamW4bit", "AdamWFp8"), f"{QUANTIZED_STATE}; use torch.optim.AdamW"),
}
WITH_FIXED_MOMENTUM = (torch.optim.NAdam, torch.optim.Muon, LibraryKind.ADEMAMIX, LibraryKind.RMSPROP)
"""The optimizers whose momentum or beta1 no schedule may change."""


class UnsupportedOptimizer(SolventError):
    """The optimizer, or one of its options, is not supported."""


@dataclass(frozen=True)
class Optimizer:
    """The parameters that a step updates, and how.

    ``groups`` and ``shapes`` are by parameter name. ``columns`` maps each step scalar to its values at every step.
    ``start`` is the initial value of the optimizer's state.
    """

    groups: dict[str, Group]
    shapes: dict[str, Shape]
    columns: Columns
    clip_norm: float | None
    start: float

    @property
    def trained(self) -> list[str]:
        return sorted(self.groups)

    def buffers(self) -> dict[str, Shape]:
        """Return the names and shapes of the optimizer's state tensors."""
        return {f"{prefix}.{name}": shape for name in self.trained for prefix, shape in self._kept(name).items()}

    def counters(self) -> dict[str, float]:
        """Return the initial values of those state tensors that count a parameter's updates."""
        return {
            f"{prefix}.{name}": value
            for name, group in self.groups.items()
            for prefix, value in compute_counters(group, get_parameter_state(name)).items()
        }

    def _kept(self, name: str) -> dict[str, Shape]:
        return self.groups[name].kept(self.shapes[name])

    def table(self) -> np.ndarray:
        """Return the f32 table of shape (steps, columns)."""
        return np.stack(list(self.columns.values()), axis=1).astype(np.float32)

    def emit(
        self, builder: Builder, numbers: dict[str, Ref], gradients: dict[str, Ref], untouched: Container[str] = ()
    ) -> dict[str, int]:
        """Emit every update, and return the next state by name. ``untouched`` parameters have no gradient."""
        factor = None if self.clip_norm is None else _clip_factor(builder, list(gradients.values()), self.clip_norm)
        state: dict[str, int] = {}
        for name in self.trained:
            group = self.groups[name]
            prefixes = self._kept(name)
            if name in untouched:
                state |= {f"{kept}.{name}": numbers[f"{kept}.{name}"].value for kept in ("model", *prefixes)}
                continue
            kept = [numbers[f"{prefix}.{name}"] for prefix in prefixes]
            tensors = [numbers[f"model.{name}"], builder.materialise(gradients[name]), *kept]
            *buffers, new = group.definition.update(builder, group, tensors, numbers, factor)
            state[f"model.{name}"] = new.value
            state |= {f"{prefix}.{name}": ref.value for prefix, ref in zip(prefixes, buffers, strict=True)}
        if builder.has_reports:
            with builder.aside():  # with clipping, these are the nodes of its factor
                measured = [ref for name, ref in gradients.items() if factor is not None or name not in untouched]
                if measured:
                    builder.reports[GRADIENT_NORM] = _emit_norm(builder, measured).value
        return state


def _emit_norm(builder: Builder, gradients: list[Ref]) -> Ref:
    """Emit the 2-norm of all gradients together."""
    block_sums = [builder.emit("block_square_sum", [gradient]) for gradient in gradients]
    return builder.emit("sqrt", [total(builder, join(builder, block_sums, 0))])


def _clip_factor(builder: Builder, gradients: list[Ref], limit: float) -> Ref:
    """min(1, limit / (norm + 1e-6)), the norm being that of all gradients together."""
    norm = _emit_norm(builder, gradients)
    ratio = builder.emit("div", [builder.constant(limit), builder.emit("add", [norm, builder.constant(1e-6)])])
    return builder.emit("minimum", [ratio, builder.constant(1.0)])


# -- Reading PyTorch's optimizers -------------------------------------------------------------------------------------


def validate_definition(optimizer: torch.optim.Optimizer) -> None:
    """Raise `UnsupportedOptimizer` unless Solvent defines an optimizer's update, with its settings."""
    name = type(optimizer).__name__
    if find_kind(optimizer) not in DEFINITIONS:
        known = ", ".join(map(name_kind, DEFINITIONS))
        other = f"this optimizer is not supported; write its update in a step() function, or use one of {known}"
        raise UnsupportedOptimizer(f"{name}: {WITHOUT_DEFINITION.get(name, other)}")
    if reason := find_unsupported_setting(optimizer):
        raise UnsupportedOptimizer(f"{name}: {reason}")


def read_optimizer(
    optimizer: torch.optim.Optimizer,
    model: nn.Module,
    clip_norm: float | None,
    steps: int,
    rates: Rates | None = None,
    momenta: Momenta | None = None,
    conditional: Container[str] = (),
) -> Optimizer:
    """Read every optimized parameter's options, and the table of step scalars. Raises `UnsupportedOptimizer`.

    Without ``rates`` and ``momenta``, every group keeps its own. An update may skip the ``conditional`` parameters.
    """
    if clip_norm is not None and not clip_norm > 0:
        raise UnsupportedOptimizer(f"the gradient clipping norm must be positive, got {clip_norm}")
    columns: Columns = {}
    named_groups = read_groups(optimizer, model, columns, (steps, 1), rates, momenta, conditional)
    groups = {name: updates[0] for name, updates in named_groups}
    if not groups:
        raise UnsupportedOptimizer(
            "the optimizer has none of the model's parameters; create it from model.parameters()"
        )
    return Optimizer(groups, _shapes(model), columns, clip_norm, _start(optimizer))


def read_groups(
    optimizer: torch.optim.Optimizer,
    model: nn.Module,
    columns: Columns,
    updates: tuple[int, int],
    rates: Rates | None = None,
    momenta: Momenta | None = None,
    conditional: Container[str] = (),
) -> Iterator[tuple[str, list[Group]]]:
    """For every parameter of the model that the optimizer holds, its group, once for each of a step's updates.
    ``updates``: how many there are in all, and in a step. Step scalars are entered in ``columns``."""
    validate_definition(optimizer)
    kind = find_kind(optimizer)
    for index, (options, lrs) in enumerate(
        zip(optimizer.param_groups, _tabulate_rates(optimizer, updates[0], rates), strict=True)
    ):
        owned = {id(parameter) for parameter in options["params"]}
        names = [
            name for name, parameter in model.named_parameters() if id(parameter) in owned and parameter.requires_grad
        ]
        group_options = (
            dict(options) if momenta is None else with_momentum(options, np.array([row[index] for row in momenta]))
        )
        alike: dict[tuple[bool, int], list[str]] = {}
        for name in names:
            has_counters = _needs_counters(kind, group_options, lrs, name, name in conditional)
            # With counters, the earlier updates are in the state, and not in the table.
            earlier_updates = 0 if has_counters else get_parameter_state(name).updates
            alike.setdefault((has_counters, earlier_updates), []).append(name)
        for (has_counters, earlier_updates), members in sorted(alike.items()):
            group = _read_group(kind, group_options, lrs, columns, updates[1], earlier_updates, has_counters)
            yield from ((name, group) for name in members)


def _needs_counters(kind: Kind, options: dict[str, Any], lrs: np.ndarray, name: str, is_conditional: bool) -> bool:
    """Return whether a parameter counts its own updates (`solvent.ml.capture.optim.step_counts`)."""
    is_delayed = is_rate_delayed(kind, options, lrs, get_parameter_state(name))
    return is_delayed or (is_conditional and has_step_count(kind, options))


def join_optimizers(
    model: nn.Module, groups: Mapping[str, Group], columns: Columns, optimizers: Sequence[torch.optim.Optimizer]
) -> Optimizer:
    """Merge the state of several optimizers into one `Optimizer`."""
    starts = {_start(optimizer) for optimizer in optimizers} or {0.0}
    if len(starts) > 1:
        raise UnsupportedOptimizer(
            "optimizers with different initial_accumulator_value are not supported; use one value"
        )
    return Optimizer(dict(groups), _shapes(model), columns, None, *starts)


def _start(optimizer: torch.optim.Optimizer) -> float:
    return float(optimizer.defaults.get("initial_accumulator_value", 0.0))


def _shapes(model: nn.Module) -> dict[str, Shape]:
    return {name: tuple(parameter.shape) for name, parameter in model.named_parameters()}


def _tabulate_rates(optimizer: torch.optim.Optimizer, steps: int, rates: Rates | None) -> np.ndarray:
    """Every group's learning rate at every step, of shape (groups, steps)."""
    own = [float(group["lr"]) for group in optimizer.param_groups]
    rows = [own] * steps if rates is None else list(rates)
    if len(rows) != steps:
        raise UnsupportedOptimizer(f"expected one learning rate for each of {steps} steps, got {len(rows)}")
    for step, row in enumerate(rows):
        if isinstance(row, Sequence) and len(row) != len(own):
            raise UnsupportedOptimizer(f"step {step} has {len(row)} learning rates for {len(own)} parameter groups")
    table = [list(row) if isinstance(row, Sequence) else [row] * len(own) for row in rows]
    return np.array(table, dtype=np.float64).reshape(steps, len(own)).T


def _read_group(
    kind: Kind,
    options: dict[str, Any],
    lrs: np.ndarray,
    columns: Columns,
    updates_per_step: int,
    earlier_updates: int,
    has_counters: bool,
) -> list[Group]:
    """A group with its columns, which it shares with groups that have the same numbers: once for each update in a
    step. Its parameters have had ``earlier_updates``, unless each counts its own (``has_counters``)."""
    momentum = momentum_of(options)
    if "betas" in options and not isinstance(momentum, np.ndarray):
        options["betas"] = tuple(float(beta) for beta in options["betas"])  # PyTorch takes tensors, too
    is_scheduled = isinstance(momentum, np.ndarray)
    if is_scheduled and kind in WITH_FIXED_MOMENTUM:
        raise _no_such_momentum(kind, "that changes from step to step")
    if is_scheduled and "betas" not in options and not momentum.all():  # PyTorch leaves the buffer alone at these steps
        raise _no_such_momentum(kind, "that is 0 at some steps only")
    definition = DEFINITIONS[kind]
    scalar_count = len(_compute_scalars(definition, options, lrs, 0, 1, 0, [0]))
    if is_scheduled and 2 + len(definition.kept(options, ())) + scalar_count > MAX_INPUTS:
        raise _no_such_momentum(kind, "that changes from step to step, combined with amsgrad and weight decay,")
    if has_counters:
        definition = build_counting_definition(kind)
    groups = []
    for first in range(updates_per_step):
        compute = partial(_compute_scalars, definition, options, lrs, earlier_updates, updates_per_step, first)
        own = compute(range(len(lrs) // updates_per_step))
        names = {name: _column(columns, name, numbers) for name, numbers in own.items()}
        groups.append(Group(definition, options, names, compute))
    return groups


def _compute_scalars(
    definition: Definition,
    options: dict[str, Any],
    lrs: np.ndarray,
    earlier_updates: int,
    updates_per_step: int,
    first: int,
    steps: Sequence[int],
) -> Columns:
    """Return the scalars of update ``first`` of each step, in a training that runs only these ``steps``."""
    updates = np.add.outer(np.asarray(steps) * updates_per_step, np.arange(updates_per_step)).ravel()
    momentum = momentum_of(options)
    if isinstance(momentum, np.ndarray):
        options = with_momentum(options, momentum[updates])
    own = compute_columns(definition, options, lrs[updates], earlier_updates + np.arange(1, len(updates) + 1))
    return {name: column[first::updates_per_step] for name, column in own.items()}


def compute_columns(definition: Definition, options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """Return the step scalars of the updates with the numbers ``times``, which count from 1."""
    columns = definition.columns(options, rates, times)
    momentum = momentum_of(options)
    if isinstance(momentum, np.ndarray):
        columns[MOMENTUM] = 1 - momentum if "betas" in options else momentum
    return columns


def _no_such_momentum(kind: Kind, which: str) -> UnsupportedOptimizer:
    advice = "pass cycle_momentum=False to OneCycleLR or CyclicLR"
    return UnsupportedOptimizer(f"{name_kind(kind)} with a momentum {which} is not supported; {advice}")


def _column(columns: Columns, prefix: str, numbers: np.ndarray) -> str:
    """Return the name of a column with these values, adding it if necessary."""
    alike = [name for name in columns if name.partition(".")[0] == prefix]
    for name in alike:
        if np.array_equal(columns[name], numbers):
            return name
    name = f"{prefix}.{len(alike)}" if alike else prefix
    columns[name] = numbers
    return name
