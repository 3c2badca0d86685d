"""Repeating one update in PyTorch from its tape, on copies, and optionally with other rounding errors."""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.ml.live.mirrors import MODEL
from solvent.ml.loops.edits import HeldState
from solvent.ml.loops.masks import Streams
from solvent.ml.loops.passes import Playback
from solvent.ml.loops.views import as_array

LOSS = "loss"
"""The name of an update's loss among the tensors of its result."""


@dataclass(frozen=True)
class Noise:
    """Errors of the size of rounding errors."""

    seed: int = 0
    of_weights: float = 0.0
    """The standard deviation, relative to each weight."""
    of_gradients: float = 0.0
    """The absolute standard deviation."""
    spares_zeros: bool = True
    """Whether a gradient of exactly 0 stays so. Adam would turn any other value into a full step."""


@dataclass(frozen=True)
class Reference:
    """An update that PyTorch has just made, and the state from before it."""

    held: HeldState
    mirrors: Mapping[str, Tensor]
    trained: Mapping[str, Tensor]
    playbacks: Sequence[Playback]
    clip_norm: float | None
    streams: Streams

    def is_buffer(self, name: str) -> bool:
        """Return whether a name is that of one of the model's buffers."""
        return name.startswith(MODEL) and name not in self.held.parameters

    def measure_gradients(self) -> float:
        """Return the largest root mean square of one of the loop's gradients."""
        weights = (weight for weight in self.trained.values() if weight.numel())
        gradients = (weight.grad.to_dense() for weight in weights if weight.grad is not None)
        return max((gradient.detach().square().mean().sqrt().item() for gradient in gradients), default=0.0)

    def repeat(self, noise: Noise) -> dict[str, np.ndarray]:
        """Return the state after the update, and its loss."""
        generator = torch.Generator().manual_seed(noise.seed)
        tensors = {name: torch.from_numpy(array).clone() for name, array in self.held.arrays.items()}
        for name in self.held.parameters if noise.of_weights else ():
            if tensors[name].is_floating_point():
                tensors[name] += tensors[name] * _draw_like(tensors[name], noise.of_weights, generator)
        trained = [tensors[name].requires_grad_() for name in self.trained]

        total = 0.0
        with torch.enable_grad(), torch.random.fork_rng(devices=()):
            for playback in self.playbacks:
                loss = playback.repeat(tensors, self.streams)
                torch.autograd.backward(loss)
                total += loss.item()
        gradients = [tensor.grad for tensor in trained if tensor.grad is not None and not tensor.grad.is_sparse]
        for gradient in gradients if noise.of_gradients else ():
            error = _draw_like(gradient, noise.of_gradients, generator)
            gradient.add_(error * (gradient != 0) if noise.spares_zeros else error)
        if self.clip_norm is not None:
            torch.nn.utils.clip_grad_norm_(trained, self.clip_norm)

        self._step(tensors)
        return {name: as_array(tensor) for name, tensor in tensors.items()} | {LOSS: np.array(total, np.float32)}

    def _step(self, tensors: dict[str, Tensor]) -> None:
        """Step a twin of the optimizer that has these tensors, and enter the moments that it creates."""
        optimizer = self.held.optimizer
        names = {id(tensor): name for name, tensor in self.mirrors.items()}
        twin: Any = object.__new__(type(optimizer))
        vars(twin).update(vars(optimizer), state=defaultdict(dict))
        vars(twin).update(_optimizer_step_pre_hooks=OrderedDict(), _optimizer_step_post_hooks=OrderedDict())
        twin.param_groups = [
            group | {"params": [tensors[names[id(parameter)]] for parameter in group["params"]]}
            for group in optimizer.param_groups
        ]
        entries = [
            (name, key, value)
            for name, parameter in self.trained.items()
            for key, value in optimizer.state.get(parameter, {}).items()
        ]
        for name, key, value in entries:
            if names.get(id(value)) in tensors:
                twin.state[tensors[name]][key] = tensors[names[id(value)]]
            elif (name, key) in self.held.counters:
                number = self.held.counters[name, key]
                twin.state[tensors[name]][key] = value.new_tensor(number) if isinstance(value, Tensor) else number
        type(optimizer).step(twin)
        for name, key, value in entries:
            if id(value) in names:
                tensors[names[id(value)]] = twin.state[tensors[name]].get(key, torch.zeros_like(value))


def _draw_like(tensor: Tensor, deviation: float, generator: torch.Generator) -> Tensor:
    return torch.empty_like(tensor).normal_(0.0, deviation, generator=generator)
