"""``solvent bench local``: whole local calls as users make them, against what they would run in PyTorch.

Each side of a row runs a script of `solvent.bench.training.call_scripts` in a process of its own, on one core and with
empty caches. The CPU time is that of the call without its imports, and the peak memory is that of the whole process.

Do not tune Solvent to the last model of each kind of call: it shows whether a gain is general.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from solvent.bench.report import Progress, Report, Table
from solvent.bench.training import call_growth, call_scripts
from solvent.bench.training.call_scripts import PYTORCH, SMOLLM, SOLVENT, Workload
from solvent.bench.training.roles import ONE_THREAD, BenchFailed, Case, require_libraries

SIDES = (PYTORCH, SOLVENT)
GROWTH = "growth"
QUICK_BATCHES = 2
CALCULATED_BATCHES = 100
LIBRARIES = {
    "fine-tuning": ("transformers", "accelerate", "trl", "peft"),
    "classification": ("transformers", "accelerate"),
    "augmentation": ("torch",),
    "scoring": ("transformers", "accelerate"),
}
TRL_DEFAULTS = (
    "The rows LoRA and SFT have TRL's defaults. So PyTorch uses gradient checkpointing, and computes each update's "
    "entropy and token accuracy, which Solvent does not log."
)


class Row(NamedTuple):
    """A call to measure."""

    name: str
    workload: Workload
    is_extrapolated: bool = False
    """Whether it also runs for twice the batches, to calculate `CALCULATED_BATCHES`."""


def _shape(layers: int, width: int, heads: int, **more: int) -> dict[str, int]:
    sizes = {"num_hidden_layers": layers, "hidden_size": width, "intermediate_size": 4 * width}
    return sizes | {"num_attention_heads": heads} | more


ROWS = (
    Row("LoRA: SmolLM2-135M", Workload("fine-tuning", SMOLLM, 10, 4, words=48), is_extrapolated=True),
    Row("LoRA: DistilGPT2", Workload("fine-tuning", "distilbert/distilgpt2", 10, 4, words=32), is_extrapolated=True),
    Row("SFT: tiny Llama", Workload("fine-tuning", "llama", 10, words=28, shape=_shape(2, 64, 4))),
    Row("SFT: tiny GPT-NeoX", Workload("fine-tuning", "gpt_neox", 10, words=20, shape=_shape(3, 96, 3))),
    Row(
        "Trainer: two-layer BERT",
        Workload("classification", "bert", 200, 16, words=16, shape=_shape(2, 64, 2, vocab_size=8000)),
    ),
    Row(
        "Trainer: three-layer RoBERTa",
        Workload("classification", "roberta", 200, words=16, shape=_shape(3, 96, 4, vocab_size=4000)),
    ),
    Row(
        "Trainer: four-layer ELECTRA",
        Workload("classification", "electra", 200, words=20, shape=_shape(4, 128, 4, vocab_size=6000)),
    ),
    Row("augmentation: small CNN", Workload("augmentation", "cnn", 200, 64, shape={"channels": [16, 32]})),
    Row(
        "augmentation: CNN with BatchNorm",
        Workload("augmentation", "cnn", 200, 32, shape={"channels": [24, 48, 96], "has_batch_norm": True}),
    ),
    Row("score: small Llama", Workload("scoring", "llama", 16, words=32, shape=_shape(4, 128, 4))),
    Row("score: small GPT-NeoX", Workload("scoring", "gpt_neox", 16, words=24, shape=_shape(3, 192, 6))),
)


def run(quick: bool, progress: Progress, only: str = "") -> Report:
    """Measure the rows whose name contains ``only``, or with `GROWTH`, how calls grow with their jobs."""
    if only.lower() == GROWTH:
        return call_growth.run(quick, progress)
    results: list[dict[str, Any]] = []
    rows = select_rows(only)
    for row in rows:
        calls = []
        for workload in list_workloads(row, quick):
            progress(f"{row.name}, {workload.batches} batches")
            sides = {side: measure(side, workload, progress) for side in SIDES}
            calls.append({"name": row.name, "batches": workload.batches, "is_calculated": False} | sides)
        results += [*calls, extrapolate(calls[-1])] if row.is_extrapolated else calls
    remarks = (TRL_DEFAULTS,) if any(row.workload.script == "fine-tuning" for row in rows) else ()
    return Report("local", {"calls": results}, (tabulate(results),), remarks)


def select_rows(word: str) -> list[Row]:
    """Return the rows whose name contains a word, if the libraries of their scripts are installed."""
    rows = [row for row in ROWS if word.lower() in row.name.lower()]
    if not rows:
        raise BenchFailed(f"no call has {word!r} in its name; choose from: {', '.join(row.name for row in ROWS)}")
    require_libraries(*sorted({name for row in rows for name in LIBRARIES[row.workload.script]}))
    return rows


def list_workloads(row: Row, quick: bool) -> list[Workload]:
    """Return a row's workload at each of its lengths."""
    batches = QUICK_BATCHES if quick else row.workload.batches
    return [replace(row.workload, batches=factor * batches) for factor in ((1, 2) if row.is_extrapolated else (1,))]


def measure(side: str, workload: Workload, progress: Progress, **environment: str) -> dict[str, Any]:
    """Run one side of a workload, and return what its script reports, with its peak memory."""
    with TemporaryDirectory(prefix="solvent-calls-") as folder:
        case = Case(Path(folder), progress, **ONE_THREAD, **environment)
        command = (sys.executable, "-P", call_scripts.__file__, side, json.dumps(asdict(workload)), folder)
        result: dict[str, Any] = json.loads(case.execute(side, command).splitlines()[-1])
    progress(f"  {side}: {result['cpu_seconds']:,.1f} CPU seconds")
    return result | {"peak_bytes": case.usage[side].peak_bytes}


def extrapolate(call: dict[str, Any]) -> dict[str, Any]:
    """Calculate a call of `CALCULATED_BATCHES` from the time that each side took after its first update.

    That repeats Solvent's last checks, and leaves out that a longer training compares more updates before its first.
    The difference between two calls is no better, since it is smaller than the spread of their first checks.
    """
    factor = (CALCULATED_BATCHES - call["batches"]) / (call["batches"] - 1)
    result = call | {"batches": CALCULATED_BATCHES, "is_calculated": True}
    for side in SIDES:
        seconds = call[side]["cpu_seconds"]
        result[side] = {"cpu_seconds": seconds + factor * (seconds - call[side]["first_update_seconds"])}
    return result


def tabulate(results: Sequence[dict[str, Any]]) -> Table:
    """Return a line for each call. A pair of values is Solvent's, and then PyTorch's."""

    def show(call: dict[str, Any], key: str, digits: int, unit: float = 1) -> str:
        values = [call[side].get(key) for side in (SOLVENT, PYTORCH)]
        return "" if None in values else "; ".join(f"{value / unit:,.{digits}f}" for value in values)

    rows = tuple(
        (
            call["name"],
            f"{call['batches']}{' (calculated)' if call['is_calculated'] else ''}",
            f"{call[SOLVENT]['cpu_seconds'] / call[PYTORCH]['cpu_seconds']:.2f}",
            show(call, "cpu_seconds", 1),
            show(call, "first_update_seconds", 1),
            show(call, "peak_bytes", 2, 1e9),
            show(call, "loss", 4),
        )
        for call in results
    )
    header = ("call", ">batches", ">x PyTorch", ">CPU s", ">first update, CPU s", ">peak GB", ">loss")
    return Table("Whole calls on one core, without imports: Solvent; PyTorch", header, rows)
