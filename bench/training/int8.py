"""``solvent bench int8``: what int8 matmuls do to gradients and to whole trainings, compared with float32 and bfloat16.

With a file of results, an interrupted run resumes after the last finished measurement.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import mean
from typing import Any

import torch

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.int8_trainings import GPT2, LLAMA, MODES, WORKLOADS, train
from solvent.bench.training.int8_variants import VARIANTS, measure_variants
from solvent.bench.training.roles import require_libraries
from solvent.machine.atomic_files import write_atomically

SEEDS = (0, 1, 2)
QUICK_STEPS = 10


def run(quick: bool, progress: Progress, results: Path | None = None, only: str = "") -> Report:
    """Measure everything, or what has ``only`` in its name. Quick trains the small GPT for a few steps."""
    require_libraries("transformers", "peft")
    torch.set_num_threads(1)
    known = json.loads(results.read_bytes()) if results and results.is_file() else {}

    def measure(name: str, compute: Callable[[], Any]) -> Any:
        if name not in known:
            progress(name)
            known[name] = compute()
            if results:
                write_atomically(results, json.dumps(known, indent=1).encode())
        return known[name]

    def list_variants(model: str) -> dict[str, Any]:
        return dict(measure_variants(model))

    workloads = [replace(WORKLOADS[0], steps=QUICK_STEPS)] if quick else WORKLOADS
    losses = {
        workload.name: {
            mode: [
                measure(
                    f"{workload.name}, {workload.steps} steps, {mode}, seed {seed}",
                    partial(train, workload, mode, seed),
                )
                for seed in (SEEDS[:1] if quick else SEEDS)
            ]
            for mode in MODES
        }
        for workload in workloads
        if only.lower() in workload.name.lower()
    }
    models = [model for model in (() if quick else (GPT2, LLAMA)) if only.lower() in f"variants of {model}".lower()]
    variants = {model: measure(f"variants of {model}", partial(list_variants, model)) for model in models}
    tables = tuple(table for table in (_tabulate_losses(losses), _tabulate_variants(variants)) if table.rows)
    remarks = ("The spread is the largest minus the smallest float32 loss. bfloat16 matmuls are emulated.",)
    return Report("int8", {"held_out_losses": losses, "variants": variants}, tables, remarks)


def _tabulate_losses(losses: dict[str, dict[str, list[float]]]) -> Table:
    rows = []
    for name, by_mode in losses.items():
        float32_losses = by_mode["float32"]
        changes = []
        for mode in MODES[1:]:
            pairs = zip(by_mode[mode], float32_losses, strict=True)
            by_seed = ", ".join(f"{ours / theirs - 1:+.2%}" for ours, theirs in pairs)
            changes.append(f"{mean(by_mode[mode]) / mean(float32_losses) - 1:+.2%} ({by_seed})")
        rows.append(
            (
                name,
                f"{mean(float32_losses):.4f}",
                f"{(max(float32_losses) - min(float32_losses)) / mean(float32_losses):.2%}",
                *changes,
            )
        )
    title = "Held-out loss in float32, and its change: in the mean (and for each seed)"
    return Table(title, ("training", ">float32", ">spread", ">bfloat16", ">int8"), (*rows,))


def _tabulate_variants(variants: dict[str, dict[str, dict[str, float]]]) -> Table:
    cell = "{median:.1%}, {largest:.1%}, {loss_change:+.4f}"
    rows = [(name, *(cell.format(**variant[name]) for variant in variants.values())) for name in VARIANTS if variants]
    title = "Error of the weight gradients (median, largest) and change of the loss, on 256 tokens"
    return Table(title, ("definition", *(f">{model.partition('/')[2]}" for model in variants)), (*rows,))
