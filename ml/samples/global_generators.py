"""The global random number generators: those of PyTorch on the CPU and on GPUs, of NumPy and of Python."""

from __future__ import annotations

import json
import random
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable
from functools import partial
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


class GeneratorText(NamedTuple):
    """Access to the state of any library's generator, as text."""

    read: Callable[[], str]
    write: Callable[[str], object]


def list_generator_texts(own: Iterable[torch.Generator]) -> list[GeneratorText]:
    """Return the global generators and a caller's ``own``. The order and the texts are stored, so they never change."""
    of_torch = (torch.default_generator, *own, *list_gpu_generators())
    generators = [GeneratorText(partial(_read_torch, source), partial(_write_torch, source)) for source in of_torch]
    generators += [GeneratorText(_read_numpy, _write_numpy), GeneratorText(_read_python, _write_python)]
    return generators


def _read_torch(generator: torch.Generator) -> str:
    return b64encode(generator.get_state().numpy().tobytes()).decode()


def _write_torch(generator: torch.Generator, state: str) -> None:
    generator.set_state(torch.frombuffer(bytearray(b64decode(state)), dtype=torch.uint8))


def _read_numpy() -> str:
    return json.dumps(np.random.get_state(legacy=False), default=np.ndarray.tolist)


def _write_numpy(state: str) -> None:
    np.random.set_state(json.loads(state))


def _read_python() -> str:
    return json.dumps(random.getstate())


def _write_python(state: str) -> None:
    version, words, next_gaussian = json.loads(state)
    random.setstate((version, tuple(words), next_gaussian))
