"""The global random number generators: those of PyTorch on the CPU and on GPUs, of NumPy and of Python."""

from __future__ import annotations

import random
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor


def list_gpu_generators() -> tuple[torch.Generator, ...]:
    """Return the default generators of the GPUs. CUDA has none before its first use, and this does not start it."""
    if torch.backends.mps.is_available():
        return (torch.mps._get_default_mps_generator(),)
    return (*torch.cuda.default_generators, *torch.xpu.default_generators)


class GeneratorStates(NamedTuple):
    """The states of all global generators."""

    cpu: Tensor
    numpy: Any
    python: Any
    gpus: dict[torch.Generator, Tensor]

    @classmethod
    def read(cls) -> GeneratorStates:
        """Return the present states."""
        gpus = {generator: generator.get_state() for generator in list_gpu_generators()}
        return cls(torch.get_rng_state(), np.random.get_state(), random.getstate(), gpus)

    def restore(self) -> None:
        """Give the generators these states."""
        torch.set_rng_state(self.cpu)
        numpy_state = self.numpy
        if isinstance(numpy_state, tuple):  # NumPy reads the words one by one, and several times as fast from a list
            algorithm, words, *rest = numpy_state
            numpy_state = (algorithm, words.tolist(), *rest)
        np.random.set_state(numpy_state)
        random.setstate(self.python)
        for generator, state in self.gpus.items():
            generator.set_state(state)
