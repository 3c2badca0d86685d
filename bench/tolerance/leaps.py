"""Leap benchmark: how a forged jump ranks by magnitude among a proof's segments, and so how many must be audited.

Tasks are trained with PyTorch. Then one segment is replaced by a leap, at some point of the training, and what follows
is trained honestly from there. A leap leads either to the training's final model, or to a nearly dead one (every value
scaled by 0.001), whose remaining training can be cut short.
"""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median
from typing import Any

import numpy as np
import torch

from solvent.bench.report import Progress, Report, Table
from solvent.bench.tolerance.distances import INTERVAL, TASKS
from solvent.bench.tolerance.subject import Subject, counting, towards
from solvent.ml.tolerant.magnitudes import MagnitudeMeter, measure_path, to_float
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.replay import State, replay
from solvent.ml.training.tensors import Tensors
from solvent.runtime.pallets.proofs.draw import find_largest

SEGMENTS = 20
POSITIONS = (1, 5, 10, 15)
"""Segments in which a cheat leaps."""


class LeapTraining:
    """The training of one task. Mutable: it holds a runner."""

    def __init__(self, subject: Subject) -> None:
        self.subject = subject
        self.runner = TorchRunner(subject.train, subject.job, subject.inputs, "fp32")
        self.meter = MagnitudeMeter(subject.train, subject.exact.executor.backend)
        self.states = [subject.start, *self.train(subject.start, 1)]

    def train(self, start: State, first: int) -> list[Tensors]:
        """Return the checkpoints from segment ``first`` to the last one, trained from a state."""
        states: list[Tensors] = []
        for segment in range(first, self.subject.segments + 1):
            states.append(replay(self.runner, self.subject.segment(segment), states[-1] if states else start))
        return states

    def rank(self, position: int, end: State) -> int:
        """Return the rank of segment ``position`` by its magnitude, 1 for the largest, if it ended in that state."""
        leap = counting(end, self.states[position])
        path = [*self.states[:position], leap, *self.train(leap, position + 1)]
        return find_largest(measure_path(self.meter, path), len(path)).index(position) + 1

    def measure(self, positions: Sequence[int]) -> dict[str, Any]:
        """Return each kind of leap's rank by segment, and how much the largest honest segment stands out."""
        honest = [to_float(magnitude) for magnitude in measure_path(self.meter, self.states)]
        nothing = {name: np.zeros_like(array) for name, array in self.subject.start.items()}
        return {
            "largest_over_median": max(honest) / median(honest),
            "largest_segment": honest.index(max(honest)) + 1,
            "to_a_dead_model": [self.rank(at, towards(self.states[at - 1], nothing, 0.999)) for at in positions],
            "to_the_final_model": [self.rank(at, self.states[-1]) for at in positions],
        }


def run(quick: bool, progress: Progress) -> Report:
    """Measure every task; a quick run takes one, and fewer segments."""
    torch.manual_seed(0)
    torch.set_num_threads(1)  # its waiting threads spin, and the exact kernels have their own
    segments, positions = (6, (1, 3)) if quick else (SEGMENTS, POSITIONS)
    figures: dict[str, Any] = {}
    for name, path in list(TASKS.items())[: 1 if quick else None]:
        progress(name)
        figures[name] = LeapTraining(Subject(name, path, INTERVAL, segments)).measure(positions)
    rows = tuple(
        (
            name,
            f"{result['largest_over_median']:.1f}x, segment {result['largest_segment']}",
            ", ".join(map(str, result["to_a_dead_model"])),
            ", ".join(map(str, result["to_the_final_model"])),
        )
        for name, result in figures.items()
    )
    columns = ("task", ">largest honest segment over the median", ">leap to a dead model", ">to the final model")
    where = ", ".join(map(str, positions))
    remark = f"{segments} segments of {INTERVAL} steps; leaps in segments {where}. Rank 1 is audited by every verifier."
    return Report("leaps", {"tasks": figures}, (Table("Rank of a leap by its size", columns, rows),), (remark,))
