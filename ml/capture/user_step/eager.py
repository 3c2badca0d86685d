"""The eager reference: the submitter's model, loss, optimizer and schedule in a plain PyTorch loop.

`compare_training` compares it with the captured program. PyTorch gets the program's random numbers, in order, and
`restoring_state` restores every object afterwards.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from solvent.ml.capture.host.python_state import PythonState
from solvent.ml.capture.host.tensor_copies import copy_tensor
from solvent.ml.capture.init.distributions import normal_of
from solvent.ml.capture.init.lazy_weights import (
    ROUNDING,
    perturb_reads,
)
from solvent.ml.capture.optim.kinds import STATE_PREFIXES, find_kind
from solvent.ml.capture.optim.optimizers import Momenta, Rates
from solvent.ml.capture.optim.schedules import SchedulerClock
from solvent.ml.capture.optim.updates import nadam_momenta, with_momentum
from solvent.ml.capture.user_step.gamma_sampling import gamma_of, shares_of
from solvent.ml.capture.user_step.objective import Objective

Batch = Mapping[str, np.ndarray]
Draws = Sequence[np.ndarray]
"""A step's random numbers: what each `uniform` node of the program gives, in the order in which PyTorch draws."""
KEPT = {
    "momentum_buffer": "momentum",
    "exp_avg": "mean",
    "grad_avg": "mean",
    "exp_avg_sq": "square",
    "square_avg": "square",
    "max_exp_avg_sq": "largest",
    "exp_inf": "largest",
    "sum": "sum",
    "acc_delta": "moved",
    "ax": "average",
    "prev": "gradient",
    "step_size": "size",
    "variance": "square",
    "row_var": "rows",
    "col_var": "columns",
}
"""Optimizer state: PyTorch's name for each tensor, and its prefix in a program's state."""
REPLACED_STEP = (
    "optimizer.step is replaced on the instance, but a task runs only PyTorch's own; if the replacement changes "
    "weights or gradients, move that code into register_step_pre_hook or register_step_post_hook"
)


class Trainable(ABC):
    """A training in plain PyTorch. ``rates``: a learning rate for each step, or a row of one for each parameter group;
    else the optimizers' own."""

    model: nn.Module
    rates: Rates | None
    clock: SchedulerClock | None = None
    """The user's schedulers, if the rates are theirs. PyTorch then gets its rates from them, and not from ``rates``."""

    @property
    @abstractmethod
    def optimizers(self) -> Sequence[torch.optim.Optimizer]:
        """Return the optimizers that update the model."""

    @property
    @abstractmethod
    def objects(self) -> list[Any]:
        """Return the user's objects that take part in a step."""

    @property
    def hooks(self) -> list[Any]:
        """Return the optimizers' hooks."""
        return [
            (optimizer._optimizer_step_pre_hooks, optimizer._optimizer_step_post_hooks) for optimizer in self.optimizers
        ]

    @property
    def tensors(self) -> dict[str, Tensor]:
        """Parameters and buffers by name."""
        return {**dict(self.model.named_parameters()), **dict(self.model.named_buffers())}

    @abstractmethod
    def compute_loss(self, batch: Batch, draws: Draws) -> Tensor:
        """Return the loss of a batch, with these random numbers."""

    @abstractmethod
    def fingerprint(self, batch: Batch, draws: Draws) -> float:
        """Return a number that changes if the step behaves differently."""

    def find_own_cause(self, batch: Batch, draws: Draws) -> str | None:
        """Return a cause of mismatch that is specific to this kind of training, if any."""
        return None

    @abstractmethod
    def step(self, number: int, batch: Batch, draws: Draws, roundings: int = 0) -> float:
        """Run step ``number`` and return its loss. Gradients use weights perturbed by ``roundings`` rounding errors."""

    def state(self) -> dict[str, Tensor]:
        """Return the training state under the program's names, without copies."""
        tensors = self.tensors
        state = {f"model.{name}": tensor.detach() for name, tensor in tensors.items()}
        for optimizer in self.optimizers:
            prefixes = STATE_PREFIXES.get(find_kind(optimizer), KEPT)
            for name, tensor in tensors.items():
                kept = optimizer.state.get(tensor, {})
                moments = {ours: kept[theirs] for theirs, ours in prefixes.items() if kept.get(theirs) is not None}
                state |= {f"{ours}.{name}": value for ours, value in moments.items()}
        return state


def has_replaced_step(optimizer: torch.optim.Optimizer) -> bool:
    """Return whether the instance has another ``step`` than its class. A scheduler's wrapper of it does not count."""
    step = vars(optimizer).get("step")
    while getattr(step, "__globals__", None) is vars(torch.optim.lr_scheduler):
        step = getattr(step, "__wrapped__", None)
    return step is not None and getattr(step, "__func__", step) is not type(optimizer).step


def place_in_schedule(optimizer: torch.optim.Optimizer, rates: Any, momenta: Any) -> None:
    """Set the learning rates and momenta that the user has listed for an update, if any.

    The optimizer's state stays PyTorch's own. If updates are left out, `CapturedTask.running_only` adapts the program.
    """
    for place, group in enumerate(optimizer.param_groups):
        if "capturable" in group:
            group["capturable"] = False  # it is for GPUs only
        if rates is not None:
            group["lr"] = rates[place] if isinstance(rates, Sequence) else rates
        if momenta is not None:
            group.update(with_momentum(group, momenta[place]))


def set_step_counts(optimizer: torch.optim.Optimizer, updates: int) -> None:
    """Set the counters of every parameter that has some to their values after so many updates."""
    for group in optimizer.param_groups:
        for kept in (optimizer.state.get(parameter, {}) for parameter in group["params"]):
            if "step" in kept:
                kept["step"] = torch.as_tensor(kept["step"]).new_tensor(updates)
            if "mu_product" in kept:
                kept["mu_product"] = kept["mu_product"].new_tensor(np.prod(nadam_momenta(group, updates)))


@dataclass(frozen=True)
class Training(Trainable):
    """What a task file builds: loss(model(x), y). ``momenta`` are in rows of one for each parameter group."""

    model: nn.Module
    objective: Objective
    optimizer: torch.optim.Optimizer
    clip_norm: float | None = None
    rates: Rates | None = None
    momenta: Momenta | None = None
    clock: SchedulerClock | None = None

    @property
    def optimizers(self) -> Sequence[torch.optim.Optimizer]:
        return (self.optimizer,)

    @property
    def objects(self) -> list[Any]:
        return [self.model, self.objective.loss, self.objective.prepare, *self.hooks]

    def fingerprint(self, batch: Batch, draws: Draws) -> float:
        """Return a fingerprint of the loss and its gradients."""
        self.model.zero_grad()
        with torch.enable_grad():
            loss = self.compute_loss(batch, draws)
            loss.backward()  # type: ignore[no-untyped-call]
        gradients = [parameter.grad for parameter in self.model.parameters() if parameter.grad is not None]
        return float(loss.detach()) + sum(float(gradient.abs().sum()) for gradient in gradients)

    def compute_loss(self, batch: Batch, draws: Draws) -> Tensor:
        with SuppliedRandomNumbers(draws) if draws else nullcontext():  # the mode slows every operator down
            return self.objective.compute(self.model, as_tensors(batch))

    def place(self, number: int) -> None:
        """Go forward to update ``number`` of the schedule."""
        rates, momenta = self.rates and self.rates[number], self.momenta and self.momenta[number]
        if self.clock:
            self.clock.begin_step(number)
            rates = momenta = None
        place_in_schedule(self.optimizer, rates, momenta)

    def step(self, number: int, batch: Batch, draws: Draws, roundings: int = 0) -> float:
        self.place(number)
        self.optimizer.zero_grad()
        before = nudge(self.model, roundings, number)
        value = self.compute_loss(batch, draws)
        value.backward()  # type: ignore[no-untyped-call]
        with torch.no_grad():
            for parameter, weights in before:
                parameter.copy_(weights)
        if self.clip_norm is not None:
            trained = [parameter for group in self.optimizer.param_groups for parameter in group["params"]]
            torch.nn.utils.clip_grad_norm_(trained, self.clip_norm)
        self.optimizer.step()
        return float(value.detach())


def as_tensors(batch: Batch) -> dict[str, Tensor]:
    """Copy a batch to tensors, as a loader does, since a step may modify them."""
    return {name: torch.from_numpy(array).clone() for name, array in batch.items()}


def nudge(model: nn.Module, roundings: int, seed: int) -> list[tuple[Tensor, Tensor]]:
    """Perturb every weight by at most ``roundings`` rounding errors. Returns each weight with its old values.

    Frozen lazy weights are not written, and so not returned. Nor are the codes of quantized ones.
    """
    others = perturb_reads((tensor for tensor in model.parameters() if tensor.dtype != torch.uint8), roundings)
    if roundings == 0:
        return []
    generator = torch.Generator().manual_seed(seed)
    before: list[tuple[Tensor, Tensor]] = [(tensor, copy_tensor(tensor)) for tensor in others]
    with torch.no_grad():
        for parameter, _ in before:
            noise = torch.rand(parameter.shape, generator=generator).mul_(2).sub_(1)  # in place: weights may be large
            parameter.mul_(noise.mul_(ROUNDING * roundings).add_(1))
    return before


class SuppliedRandomNumbers(TorchDispatchMode):
    """Feeds given numbers to PyTorch's random calls, in order. Calls that the program dropped use PyTorch's own."""

    def __init__(self, draws: Draws) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.draws = list(draws)

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if torch.Tag.nondeterministic_seeded not in func.tags or not isinstance(result, Tensor):
            return result
        return self.hand(func._schema.name.removeprefix("aten::").rstrip("_"), func, args, kwargs, result)

    def hand(self, name: str, func: Any, args: Any, kwargs: Any, result: Tensor) -> Tensor:
        """Overwrite the result of the random call ``name`` with what the next numbers give."""
        if name in ("_standard_gamma", "_sample_dirichlet") and len(self.draws) > 1:
            normals, uniforms = (torch.from_numpy(array) for array in (normal_of(self.draws.pop(0)), self.draws.pop(0)))
            drawn = gamma_of(args[0], normals, uniforms)
            return result.copy_(drawn if name == "_standard_gamma" else shares_of(drawn))
        if not self.draws or self.draws[0].shape != tuple(result.shape):
            return result
        if name == "bernoulli":
            default = 0.5 if func._schema.name.endswith("_") else args[0]
            chance = args[1] if len(args) > 1 else (kwargs or {}).get("p", default)
            return result.copy_(torch.from_numpy(self.draws.pop(0)) < torch.as_tensor(chance, dtype=torch.float32))
        if name == "multinomial":
            sums = args[0].cumsum(-1)
            later = (torch.from_numpy(self.draws.pop(0)) * sums[..., -1:]).unsqueeze(-1) < sums.unsqueeze(-2)
            return result.copy_(later.int().argmax(-1))
        if name == "normal" and func._overloadname.count("_") == 1:  # with a mean or a deviation for each
            return result.copy_(torch.from_numpy(normal_of(self.draws.pop(0)))).mul_(args[1]).add_(args[0])
        if name in ("rand", "rand_like", "uniform"):
            return result.copy_(torch.from_numpy(self.draws.pop(0)))
        if name in ("randn", "randn_like", "normal"):
            mean, deviation = (*args[1:], 0.0, 1.0)[:2] if name == "normal" and len(args) != 2 else (0.0, 1.0)
            return result.copy_(torch.from_numpy(normal_of(self.draws.pop(0)))).mul_(deviation).add_(mean)
        if name == "exponential":
            return result.copy_(-torch.from_numpy(1 - self.draws.pop(0)).log()).div_((*args[1:], 1.0)[0])
        if name == "randperm":
            return result.copy_(torch.from_numpy(np.argsort(self.draws.pop(0), kind="stable")))
        if name in ("randint", "randint_like"):
            *lowest, _ = (number for number in args if isinstance(number, int))
            return result.copy_(torch.from_numpy(self.draws.pop(0).astype(np.int64) + sum(lowest)))
        return result


@contextmanager
def restoring_state(training: Trainable) -> Iterator[Mapping[str, Tensor]]:
    """Restore weights, optimizers, Python state and RNG states after this block. Inside it, gradients start empty.

    Yields the copies of the parameters and buffers, which must not be written.
    """
    tensors = training.tensors
    numbers = {name: copy_tensor(tensor) for name, tensor in tensors.items()}
    gradients = {name: (tensor.grad, tensor.requires_grad) for name, tensor in tensors.items()}
    kept = [
        {parameter: copy.deepcopy(entries) for parameter, entries in optimizer.state.items()}
        for optimizer in training.optimizers
    ]
    groups = [[dict(group) for group in optimizer.param_groups] for optimizer in training.optimizers]
    # A scheduler writes into a learning rate that is a tensor.
    rates = [(group["lr"], group["lr"].clone()) for own in groups for group in own if torch.is_tensor(group.get("lr"))]
    drawn = torch.get_rng_state()
    writes = tuple(tensor._version for tensor in tensors.values())
    try:
        for tensor in tensors.values():
            tensor.grad = None
        with PythonState(training.objects).restoring(), training.clock.restoring() if training.clock else nullcontext():
            yield numbers
    finally:
        with torch.no_grad():
            for name, tensor in tensors.items():
                tensor.copy_(numbers[name])
                tensor.grad, requires_grad = gradients[name]
                tensor.requires_grad_(requires_grad)
            for rate, value in rates:
                rate.copy_(value)
        numbers.clear()  # the caller may outlive this block
        torch._C._autograd._unsafe_set_version_counter(tuple(tensors.values()), writes)  # `initial` reads them
        for optimizer, entries, own_groups in zip(training.optimizers, kept, groups, strict=True):
            optimizer.state.clear()
            optimizer.state.update(entries)
            for group, before in zip(optimizer.param_groups, own_groups, strict=True):
                group.update(before)
        torch.set_rng_state(drawn)
