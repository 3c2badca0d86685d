"""One task of ``solvent bench tolerance``: honest training with PyTorch, and the cheats that imitate it."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.optim.updates import RATE
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Executor
from solvent.ml.tolerant.measuring import Meter
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import local_job, programs
from solvent.ml.training.replay import Inputs, State, StepRunner, replay
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import replace
from solvent.runtime.vm.job import Job

DEVIATIONS = (
    "one sample a batch replaced",
    "one step in ten skipped",
    "learning rate 1 % higher",
    "learning rate halved",
)
"""Claims that were trained differently. They save a solver a tenth of a segment or nothing."""
HONEST, NOISY = "honest", "noisy replay"

REPLAYS = 6
"""Noisy replays of every audited segment, where a real audit has two."""
SEED = 1


class Careless(TorchRunner):
    """Replaces the last sample of every batch with the first."""

    def batch(self, number: int) -> Tensors:
        return {name: np.concatenate([rows[:-1], rows[:1]]) for name, rows in super().batch(number).items()}


@dataclass(frozen=True)
class Measured:
    """What the chain sees of one claimed segment: the comparison with `REPLAYS` noisy replays."""

    model: str
    precision: str
    segment: int
    claim: str
    figures: bytes
    tensors: int


class Subject:
    """A task file's task. Mutable: runners hold states."""

    def __init__(self, name: str, path: Path, interval: int, segments: int, seed: int = SEED) -> None:
        self.name, self.interval, self.segments = name, interval, segments
        with tempfile.TemporaryDirectory() as folder:
            capture_file(path, Path(folder), interval * segments)
            bundle = Bundle.open(Path(folder))
            self.train, init = programs(bundle)
            job, inputs = local_job(bundle, self.train, seed)
            brought = bundle.start
        self.job = job
        self.inputs = Inputs(inputs.arrays, inputs.table)
        self.start = Executor(init).run_step(brought, job, 0, {}, inputs.scalars(0)).state
        self.exact = StepRunner(self.train, job, self.inputs, executor=Executor(self.train, backend=open_backend()))

    def measure(self, precision: str, segments: Sequence[int]) -> Iterator[Measured]:
        """Train at a precision, then audit some segments (from 1 on): as trained, and as a cheat would claim them."""
        solver, meter = TorchRunner(self.train, self.job, self.inputs, precision), Meter(self.exact, precision, REPLAYS)
        path = [self.start]
        for segment in range(1, self.segments + 1):
            path.append(replay(solver, self.segment(segment), path[-1]))
        for segment in segments:
            start, job = path[segment - 1], self.segment(segment)
            claims = {"honest": path[segment]}
            for claim, end in self._cheats(precision, job, start, path[-1]).items():
                claims[claim] = counting(end, path[segment])
            yield from self._audit(meter, precision, segment, start, claims)
        middle = segments[len(segments) // 2]
        here, there = (
            counting(towards(self.start, path[-1], number / self.segments), path[number])
            for number in (middle - 1, middle)
        )
        yield from self._audit(meter, precision, middle, here, {"stolen model, interpolated path": there})

    def segment(self, segment: int) -> Job:
        """Return the job of a segment, from 1 on; its start state does not matter to a runner."""
        return replace(self.job, first_step=(segment - 1) * self.interval, steps=self.interval)

    def _audit(
        self, meter: Meter, precision: str, segment: int, start: State, claims: dict[str, Tensors]
    ) -> Iterator[Measured]:
        job = self.segment(segment)
        replayed = replay(self.exact, job, start)
        noisy = [meter.replay_noisily(job, start, segment * REPLAYS + number) for number in range(REPLAYS)]
        for claim, claimed in claims.items():
            figures = meter.compare((start, claimed, replayed, *noisy))
            yield Measured(self.name, precision, segment, claim, figures, len(self.train.state))

    def _cheats(self, precision: str, job: Job, start: State, final: State) -> dict[str, Tensors]:
        """End states that were not reached by training the segment, but with what the solver has at hand."""

        def train(
            change: Callable[[np.ndarray], np.ndarray] = np.array, runner: type[TorchRunner] = TorchRunner
        ) -> Tensors:
            inputs = Inputs(self.inputs.fields, change(self.inputs.scalars))
            return replay(runner(self.train, self.job, inputs, precision), job, start)

        def faster(factor: float) -> Callable[[np.ndarray], np.ndarray]:
            is_rate = [name.startswith(RATE) for name in self.job.scalar_names]
            return lambda table: np.where(is_rate, table * np.float32(factor), table)

        skipping = TorchRunner(self.train, self.job, self.inputs, precision)
        skipping.load(start)
        for step in range(job.steps):
            if step != job.steps // 2:
                skipping.advance(job.first_step + step)
        left = self.segments - job.first_step // self.interval
        return {
            "one sample a batch replaced": train(runner=Careless),
            "one step in ten skipped": skipping.state(),
            "learning rate 1 % higher": train(faster(1.01)),
            "learning rate halved": train(faster(0.5)),
            "stale state": dict(start),
            "infinitesimal update": towards(start, final, 1e-3),
            "blindfold: a jump between real updates": towards(start, final, 1 / left) if left > 1 else dict(start),
        }


def towards(start: State, end: State, share: float) -> Tensors:
    """A state on the straight line between two; integers stay those of the start."""
    return {
        name: array + (end[name] - array) * np.float32(share) if array.dtype == np.float32 else array
        for name, array in start.items()
    }


def counting(state: State, honest: State) -> Tensors:
    """A state with the integers of an honest one: any cheat can count batches."""
    return {name: array if array.dtype == np.float32 else honest[name] for name, array in state.items()}


@dataclass(frozen=True)
class Claim:
    """A claimed segment as the judgement sees it."""

    model: str
    precision: str
    segment: int
    kind: str
    reach: float
    beyond_noise: bool = False
    """Whether it lies more than `NOISE_FACTOR` times as far as two noisy replays."""

    @property
    def group(self) -> str:
        """The claim's group: honest, noisy, deviation or spoof."""
        groups = {HONEST: "honest", NOISY: "noisy", **dict.fromkeys(DEVIATIONS, "deviation")}
        return groups.get(self.kind, "spoof")
