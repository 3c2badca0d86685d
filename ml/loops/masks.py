"""Giving PyTorch the random numbers of the exact program, so that an update with dropout can be compared too.

The program does not exist yet when its first batch runs. But its k-th draw reads stream k at the number of its step.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.ml.capture.graph.builder import Builder, float_bits
from solvent.ml.capture.trace.standard_step import KEY
from solvent.ml.capture.user_step.eager import SuppliedRandomNumbers
from solvent.ml.exact.executor import Executor
from solvent.ml.loops.functions import SAMPLERS
from solvent.ml.training.job import standalone_job
from solvent.runtime.codec import replace
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.job import Job

MAX_GENERATORS = 512
NORMALS = ("randn", "randn_like", "normal")


class Streams:
    """The random streams of one task. Mutable: it keeps a small program for each draw."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._find_generator = lru_cache(MAX_GENERATORS)(self._build_generator)

    def draw(self, step: int, stream: int, shape: tuple[int, ...], low: float = 0.0, high: float = 1.0) -> np.ndarray:
        """Return uniform numbers, which hold until the next such draw."""
        executor, job = self._find_generator(stream, shape, low, high)
        executor.advance(job, step, {}, ())
        return executor.view_state()["numbers"]

    def release(self) -> None:
        """Free the programs' memory."""
        self._find_generator.cache_clear()

    def _build_generator(self, stream: int, shape: tuple[int, ...], low: float, high: float) -> tuple[Executor, Job]:
        builder = Builder([KEY])
        numbers = builder.emit("uniform", [builder.key], (stream, float_bits(low), float_bits(high), *shape))
        checked = check_program(builder.program({"numbers": numbers.value}, {}))
        return Executor(checked), replace(standalone_job(checked), seed=self._seed)


class Masks(SuppliedRandomNumbers):  # type: ignore[no-untyped-call]
    """Answers PyTorch's draws from one step's streams. Mutable: ``stream`` is the next one."""

    def __init__(self, streams: Streams, step: int, stream: int) -> None:
        super().__init__(())
        self.streams = streams
        self.step = step
        self.stream = stream

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func is torch.ops.aten.bernoulli_.float and len(args) == 2 and args[0].dtype == torch.float32:
            mask, chance = args  # dropout's, for which PyTorch's own draw would take longer than this one
            np.less(self._draw(mask), np.float32(chance), out=mask.detach().numpy())
            return mask
        return super().__torch_dispatch__(func, types, args, kwargs)

    def hand(self, name: str, func: Any, args: Any, kwargs: Any, result: Tensor) -> Tensor:
        if name not in SAMPLERS:
            return result
        low, high = (-1 + 2.0**-24, 1.0) if name in NORMALS else (0.0, 1.0)
        if name == "uniform":
            given = dict(zip(("from", "to"), args[1:], strict=False))
            low = given.get("from", low)
            high = given.get("to", high)
        elif name.startswith("randint"):
            bounds = [number for number in args if isinstance(number, int)]
            high = bounds[-1] - sum(bounds[:-1])
        self.draws = [self._draw(result, low, high).copy()]
        return super().hand(name, func, args, kwargs, result)

    def _draw(self, result: Tensor, low: float = 0.0, high: float = 1.0) -> np.ndarray:
        self.stream += 1
        return self.streams.draw(self.step, self.stream - 1, tuple(result.shape), float(low), float(high))
