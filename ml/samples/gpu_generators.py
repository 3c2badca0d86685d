"""The random number generators of GPUs, from which a dataset that lives there draws its augmentation."""

from __future__ import annotations

import torch
from torch import Tensor

GpuStates = dict[torch.Generator, Tensor]


def list_gpu_generators() -> tuple[torch.Generator, ...]:
    """Return the default generators of the GPUs. CUDA has none before its first use, and this does not start it."""
    if torch.backends.mps.is_available():
        return (torch.mps._get_default_mps_generator(),)
    return (*torch.cuda.default_generators, *torch.xpu.default_generators)


def get_gpu_states() -> GpuStates:
    """Return the state of each GPU's generator."""
    return {generator: generator.get_state() for generator in list_gpu_generators()}


def set_gpu_states(states: GpuStates) -> None:
    """Restore what `get_gpu_states` returned."""
    for generator, state in states.items():
        generator.set_state(state)
