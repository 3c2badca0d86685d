"""``solvent bench finetune``: the CPU time of each role when a ``Trainer`` script runs on a development chain.

The script (`solvent.bench.training.smollm`) runs with ``trainer.train()``, and then with ``solvent.train(trainer)``.
Both times include its imports and the loading of the model, which is downloaded beforehand. The workers start with
empty caches, and fetch the base model from the hub.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.roles import PYTORCH, SUBMITTER, Case, require_libraries
from solvent.cli.url_options import ALLOWED_VARIABLE

MODEL, LENGTHS = "HuggingFaceTB/SmolLM2-135M-Instruct", (100, 10)
BATCH_SIZE, TOKENS = 8, 128
SCRIPT = (sys.executable, "-m", "solvent.bench.training.smollm")
ALL = "all roles"
ONE_THREAD = {"OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
"""Threads that spin while they wait would add to PyTorch's CPU time."""


def run(quick: bool, progress: Progress, lengths: Sequence[int] = (), model: str = MODEL) -> Report:
    """Fine-tune a hub's ``model`` for each number of steps."""
    require_libraries("transformers", "peft", "accelerate")
    figures = []
    for steps in lengths or ((2,) if quick else LENGTHS):
        with TemporaryDirectory(prefix="solvent-finetune-") as folder:
            figures.append(measure(Case(Path(folder), progress, **ONE_THREAD), model, steps))
        progress(_summarise(figures[-1]))
    return Report("finetune", {"cases": figures}, tuple(map(_tabulate, figures)))


def measure(case: Case, model: str, steps: int) -> dict[str, Any]:
    """Run the script with PyTorch and with Solvent."""

    def run_script(role: str, job: str) -> tuple[dict[str, Any], float]:
        case.progress(f"{steps} steps: {role}")
        began, arguments = time.monotonic(), (job, model, str(steps), str(BATCH_SIZE), str(TOKENS), str(case.folder))
        return json.loads(case.execute(role, (*SCRIPT, *arguments)).splitlines()[-1]), time.monotonic() - began

    prefix = run_script("download", "download")[0]["prefix"]  # which may be a mirror at a private address
    case.usage.clear()
    case.environment |= {"SOLVENT_URL": case.url, ALLOWED_VARIABLE: prefix}
    theirs, their_seconds = run_script(PYTORCH, "pytorch")
    case.progress(f"  {case.usage[PYTORCH].cpu_seconds:,.0f} CPU seconds")
    with case.developing("--threads", "1"):
        ours, seconds = run_script(SUBMITTER, "solvent")
    roles = {role: usage._asdict() for role, usage in case.usage.items()}
    network = [usage for role, usage in case.usage.items() if role != PYTORCH]
    roles[ALL] = {
        "cpu_seconds": sum(sample[0] for sample in network),
        "peak_bytes": sum(sample[1] for sample in network),
    }
    return {
        "model": model,
        "steps": steps,
        "roles": roles,
        "wall_seconds": seconds,
        "pytorch_wall_seconds": their_seconds,
        "pytorch_training_cpu_seconds": theirs["training_cpu_seconds"],
        "last_loss": ours["last_loss"],
        "pytorch_last_loss": theirs["last_loss"],
        "base_downloads": case.count_in_log("base fetched"),
    }


def _summarise(case: dict[str, Any]) -> str:
    return "  CPU seconds: " + ", ".join(f"{role} {usage['cpu_seconds']:,.0f}" for role, usage in case["roles"].items())


def _tabulate(case: dict[str, Any]) -> Table:
    baseline = case["roles"][PYTORCH]["cpu_seconds"]
    rows = [
        (
            role,
            f"{usage['cpu_seconds']:,.0f}",
            f"{usage['cpu_seconds'] / baseline:.2f}",
            f"{usage['peak_bytes'] / 1e9:.2f}",
        )
        for role, usage in case["roles"].items()
    ]
    title = (
        f"{case['steps']} steps of {BATCH_SIZE} x {TOKENS} tokens: {case['wall_seconds']:,.0f} s to a last loss of "
        f"{case['last_loss']:.4f}; PyTorch {case['pytorch_wall_seconds']:,.0f} s to {case['pytorch_last_loss']:.4f}. "
        f"{case['base_downloads']} workers fetched the base model from the hub"
    )
    return Table(title, ("role", ">CPU seconds", ">x PyTorch", ">peak GB"), tuple(rows))
