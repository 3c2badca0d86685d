"""Noise benchmark: how rounding noise changes during training, and whether the profiled first segment predicts it.

Tasks are trained exactly, from several initial weights. At some segments each precision's noise is measured: every
noisy replay is judged as if a solver had claimed it, by the noise of two others. Its *reach* is its distance in units
of the tolerance; beyond 1 an honest solver would lose its stake. A profile judges three replays, as on a chain.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np

from solvent.bench.report import Progress, Report, Table
from solvent.bench.tolerance.distances import INTERVAL, TASKS, TAU, short
from solvent.bench.tolerance.subject import Subject
from solvent.ml.tolerant.measuring import Meter
from solvent.ml.training.replay import replay
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.vm.noise import is_fit, judge_noise
from solvent.runtime.vm.tolerance import MAX_REPLAYS, judge_figures

REPLAYS = MAX_REPLAYS + 1
"""Noisy replays of a segment: one of them stands in for the claimed end state in the comparison."""
SEEDS = (1, 2, 3, 4, 5)
LONG = 3 * INTERVAL
"""Steps of segments that are longer than advised."""


@dataclass(frozen=True)
class NoiseCase:
    """A task, the steps of its segments, and those of them (from 1 on) whose noise is measured."""

    task: str
    interval: int
    marks: tuple[int, ...]


CASES = (
    NoiseCase("MLP", INTERVAL, (1, 2, 3, 5, 10, 20, 30, 60, 100, 150)),
    NoiseCase("LeNet", INTERVAL, (1, 2, 3, 5, 10, 20, 30, 60, 100, 150)),
    NoiseCase("CNN, batch norm", INTERVAL, (1, 2, 3, 5, 8, 11, 15, 30, 60)),
    NoiseCase("GPT", INTERVAL, (1, 2, 3, 5, 8, 12, 20, 40)),
    NoiseCase("MLP", LONG, (1, 2, 3, 6, 10, 20)),
    NoiseCase("LeNet", LONG, (1, 2, 3, 6, 10, 20)),
)
"""The measured trainings, which are at least as long as the examples."""


@dataclass(frozen=True)
class Noise:
    """One segment's noise at a precision: the reach of every replay, and how many profiles would call the task fit."""

    precision: str
    segment: int
    reaches: tuple[float, ...]
    fit: int
    profiles: int


def measure(case: NoiseCase, path: Path, seed: int) -> Iterator[Noise]:
    """Train a task exactly, and measure its noise on the way."""
    subject = Subject(case.task, path, case.interval, max(case.marks), seed)
    meters = {precision: Meter(subject.exact, precision, MAX_REPLAYS) for precision in TAU}
    state = subject.start
    for segment in range(1, max(case.marks) + 1):
        job = subject.segment(segment)
        end = replay(subject.exact, job, state)
        if segment in case.marks:
            for precision, meter in meters.items():
                first, *others = (meter.replay_noisily(job, state, segment * REPLAYS + at) for at in range(REPLAYS))
                squares = np.frombuffer(meter.compare((state, first, end, *others)), "<f4").reshape(-1, 1 + REPLAYS)
                yield judge(squares, precision, segment)
        state = end


def judge(squares: np.ndarray, precision: str, segment: int) -> Noise:
    """Return the chain's verdict on each replay, and on two profiles."""
    tensors, tolerance = len(squares) - 1, TAU[precision]

    def choose(first: int) -> bytes:
        return squares[:, [0, *(1 + (first + at) % REPLAYS for at in range(3))]].tobytes()

    judged = [judge_figures(choose(at), tensors, 2, tolerance) for at in range(REPLAYS)]
    profiles = [judge_noise(choose(at), tensors, 2, tolerance) for at in range(0, REPLAYS - 2, 3)]
    fit = sum(is_fit(profile, DEV_MARKET.profile_limit) for profile in profiles)
    return Noise(
        precision, segment, tuple(verdict.distance / verdict.threshold for verdict in judged), fit, len(profiles)
    )


def summarise(noises: Sequence[Noise]) -> dict[str, Any]:
    """Summarize one task at one precision: the first segment compared with all later ones."""
    first, later = (
        [reach for noise in noises if (noise.segment == 1) is is_first for reach in noise.reaches]
        for is_first in (True, False)
    )
    profiles = [noise for noise in noises if noise.segment == 1]
    return {
        "first_median": median(first),
        "later_median": median(later),
        "later_farthest": max(later),
        "later_ends": len(later),
        "later_beyond": sum(reach > 1 for reach in later),
        "profiles": sum(noise.profiles for noise in profiles),
        "profiles_fit": sum(noise.fit for noise in profiles),
        "by_segment": {
            str(segment): median(reach for noise in noises if noise.segment == segment for reach in noise.reaches)
            for segment in sorted({noise.segment for noise in noises})
        },
    }


def run(quick: bool, progress: Progress) -> Report:
    """Measure every task; a quick run takes one, from one start, and few segments."""
    cases, seeds = ((NoiseCase("MLP", INTERVAL, (1, 3)),), (1,)) if quick else (CASES, SEEDS)
    figures: dict[str, Any] = {}
    rows = []
    for case in cases:
        progress(f"{case.task}, segments of {case.interval} steps")
        noises = [noise for seed in seeds for noise in measure(case, TASKS[case.task], seed)]
        for precision in TAU:
            summary = summarise([noise for noise in noises if noise.precision == precision])
            figures.setdefault(f"{case.task}, {case.interval} steps", {})[precision] = summary
            shown = (short(summary[name]) for name in ("first_median", "later_median", "later_farthest"))
            fit, beyond = (
                f"{summary[count]} of {summary[whole]}"
                for count, whole in (("profiles_fit", "profiles"), ("later_beyond", "later_ends"))
            )
            rows.append((case.task, str(case.interval), precision, *shown, fit, beyond))
    columns = (
        "task",
        ">steps",
        "precision",
        ">first segment",
        ">later ones",
        ">farthest",
        ">called fit",
        ">later beyond 1",
    )
    title = "Median distance of noisy replays from the exact one, relative to the tolerance"
    remark = f"{len(seeds)} initialisations, {REPLAYS} noisy replays per segment. Called fit: two profiles each."
    return Report("noise", {"tasks": figures}, (Table(title, columns, tuple(rows)),), (remark,))
