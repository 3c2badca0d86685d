"""A machine's side of a split step: it computes the gradients of any step, from the weights that it is given."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from weakref import WeakSet

import numpy as np

from solvent.machine.resources import count_cores
from solvent.ml.exact.step_executor import StepExecutor
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.cluster.messages import Message, Unpacker, pack
from solvent.ml.workers.cluster.split import Types, flatten, unflatten
from solvent.ml.workers.cluster.storage import Storage
from solvent.ml.workers.resources.compute import Allocation
from solvent.runtime.vm.job import Job


@dataclass(eq=False)
class GradientRunner:
    """An executor of `Split.compute_gradients`, with the frozen tensors that it reads. Mutable."""

    executor: StepExecutor
    job: Job
    frozen: Tensors
    weight_types: Types
    gradient_types: Sequence[Types]
    """Those of each program."""
    loaded: Message | None = None
    """The message of the weights that the executor has."""

    def load(self, weights: np.ndarray) -> None:
        self.executor.load(self.frozen | unflatten(weights, self.weight_types))

    def compute(self, number: int, batch: Tensors, scalars: np.ndarray) -> np.ndarray:
        """Return the gradients of a step in one buffer."""
        types = self.gradient_types[self.executor.steps.index_at(number)]
        return flatten(self.executor.advance(self.job, number, batch, scalars), types)


@dataclass(frozen=True)
class Stored:
    """A message, and the folder of the shared storage that has its tensors."""

    url: str
    message: Message

    @classmethod
    def of(cls, value: object, storage: Storage) -> Stored:
        """Pack a value into a folder. Raises `StorageFailed`."""
        return cls(storage.url, pack(value, storage))

    def load(self, threads: int = 1) -> Any:
        """Unpack the value, with executors on the CPU. Raises `StorageFailed`."""
        return Unpacker(self.message, Storage(self.url), Allocation(), threads).load()


@dataclass(eq=False)
class GradientHost:
    """One task's `GradientRunner`s in the memory of a Dask worker, one for each call that runs at once. Mutable.

    Placing and allocating buffers for each step would cost much of the gain, so they are kept between calls. Dask
    counts memory only while a call runs, so any other computation on the machine first calls `release_idle_runners`.
    """

    runner: Stored
    threads: int

    def __post_init__(self) -> None:
        self.idle: list[GradientRunner] = []

    def __reduce__(self) -> tuple[Any, ...]:
        return GradientHost, (self.runner, self.threads)

    def compute_gradients(self, number: int, weights: Stored, inputs: Stored) -> Stored:
        """Return the gradients of a step, in the folder of its ``inputs``: its batch and its scalars."""
        release_idle_runners(but=self)
        with _LOCK:
            _HOSTS.add(self)
            runner = self.idle.pop() if self.idle else None
        if runner is None:
            runner = self.runner.load(min(self.threads, count_cores()))
        if runner.loaded != weights.message:
            runner.load(weights.load())
            runner.loaded = weights.message
        gradients = runner.compute(number, *inputs.load())
        with _LOCK:
            self.idle.append(runner)
        return Stored.of(gradients, Storage(inputs.url))


_HOSTS = WeakSet[GradientHost]()
_LOCK = threading.Lock()


def release_idle_runners(but: GradientHost | None = None) -> None:
    """Free the buffers that this process keeps between steps, except those of one host."""
    with _LOCK:
        for host in _HOSTS:
            if host is not but:
                for runner in host.idle:
                    runner.executor.release()
                    runner.loaded = None
