"""Estimate benchmark: the time that ``solvent task compile`` predicts for a task, compared with the actual time.

Times are single-thread CPU time, so that other load does not count. The goal is an error within 20 % for an MLP, a CNN
and a transformer.
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path
from typing import Any

from solvent.bench.report import Progress, Report, Table
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import outline, run_locally

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
TASKS = {"mnist": 1500, "cnn": 150, "gpt": 120}
"""Example, and steps that take some seconds; a tenth of them with --quick."""


def run(quick: bool, progress: Progress) -> Report:
    """Estimate and train every example."""
    figures = {}
    for name, steps in TASKS.items():
        progress(f"{name}: estimating, then training")
        figures[name] = measure(name, max(12, steps // 10) if quick else steps)
    rows = [
        (
            name,
            f"{result['estimated_s']:.2f}",
            f"{result['actual_s']:.2f}",
            f"{result['ratio']:.2f}",
            f"{result['gas_per_second']:,.0f}",
            f"{result['memory_mb']:.1f}",
        )
        for name, result in figures.items()
    ]
    columns = ("task", ">estimated s", ">actual s", ">estimated / actual", ">gas/s", ">memory MB")
    worst = max(abs(result["ratio"] - 1) for result in figures.values())
    table = Table("Estimated and actual training time", columns, tuple(rows))
    return Report("estimates", {**figures, "worst_error": round(worst, 4)}, (table,))


def measure(name: str, steps: int) -> dict[str, Any]:
    """One example: estimated and actual seconds, and their ratio."""
    with tempfile.TemporaryDirectory() as folder:
        capture_file(EXAMPLES / f"{name}.py", Path(folder), steps)
        bundle = Bundle.open(Path(folder))
        estimated = outline(bundle)
        began = time.process_time()
        run_locally(bundle, 0, 1, lambda step, metrics: None)
        actual = time.process_time() - began
    return {
        "steps": steps,
        "estimated_s": round(estimated.seconds, 3),
        "actual_s": round(actual, 3),
        "ratio": round(estimated.seconds / actual, 3),
        "gas_per_second": round(estimated.gas / actual),
        "memory_mb": round(estimated.memory / 1e6, 2),
    }
