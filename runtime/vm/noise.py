"""Fitness for tolerant mode: how far rounding noise alone separates replays of a task's first segment.

Honest solvers that train in the task's precision all end in slightly different states. Noisy replays stand in for them:
each is judged as if it had been claimed, against the noise of the others. A task is not *fit* if honest solvers would
come near the limit, since they would have to train it exactly or risk their stakes.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.vm.tolerance import MAX_DISTANCE, PARTS, Judgement, judge_figures


def judge_noise(figures: bytes, tensors: int, replays: int, tau_max: int) -> Judgement:
    """Judge a comparison (`tolerance.distance_program`) whose claimed state is one more noisy replay.

    Returns what `judge_figures` says of the replay that comes closest to failing, or fails most. Raises `ProgramError`
    unless there are as many figures as ``tensors`` and ``replays`` take.
    """
    worst = judge_figures(figures, tensors, replays, tau_max)
    columns = 2 + replays
    for claimed in range(2, columns):
        others = (column for column in range(1, columns) if column != claimed)
        chosen = choose_columns(figures, columns, (0, claimed, *others))
        found = judge_figures(chosen, tensors, replays, tau_max)
        if found.distance * worst.threshold > worst.distance * found.threshold:
            worst = found
    return worst


def choose_columns(figures: bytes, columns: int, chosen: Sequence[int]) -> bytes:
    """Return the ``chosen`` columns of a comparison's output, which has ``columns`` f32 in each row."""
    rows = range(0, len(figures), 4 * columns)
    return b"".join(figures[row + 4 * one : row + 4 * one + 4] for row in rows for one in chosen)


def is_fit(worst: Judgement, limit: int) -> bool:
    """Return whether noise takes up at most ``limit`` parts per 10^9 of what the task tolerates."""
    return worst.distance < MAX_DISTANCE and worst.distance * PARTS <= worst.threshold * limit
