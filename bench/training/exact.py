"""Exact training compared with PyTorch: time, memory and operators of a step, and the cost of making it provable.

All sides train the same models on the same kind of batches, in processes of their own
(`solvent.bench.training.exact_sides`). Each side takes turns with eager PyTorch, some steps each; a ratio is the median
over neighbours, so that a busy machine slows all alike. Wall time is reported with the CPU time of all threads, which
does not depend on other load. The absolute times mean little on a shared machine; the ratios are what counts.
"""

from __future__ import annotations

import os
from statistics import median
from typing import Any

from solvent.bench.process_usage import Spent
from solvent.bench.report import Progress, Report, Table, silent
from solvent.bench.training.architectures import ARCHITECTURES, FINE_TUNED, LARGE, LLAMAS, Architecture
from solvent.bench.training.exact_operators import KINDS
from solvent.bench.training.exact_proof import measure_disputes
from solvent.bench.training.exact_sides import (
    ALL_SIDES,
    AUTOCAST_SIDES,
    INT8,
    QUICK_GELU,
    SideError,
    SideProcess,
    prepare_environment,
)
from solvent.bench.training.torch_matmuls import BFLOAT16, FLOAT32, Matmul
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.spare_memory import KEEP_VARIABLE

Row = dict[str, Any]
Pair = tuple[Spent, Spent]
"""A measurement of some side, and the one of eager PyTorch that followed it."""
SLOWEST_BFLOAT16 = 3
"""Autocast is measured if bfloat16 matmuls take at most this many times as long as those in float32."""


def measure(side: SideProcess, eager: SideProcess, pairs: int, steps: int) -> list[Pair]:
    """Measure a side and eager PyTorch in turns."""
    return [(side.ask("run", steps), eager.ask("run", steps)) for _ in range(pairs)]


def compare(measured: dict[str, list[Pair]]) -> Row:
    """Return the microseconds a step of each side, and the ratios of the exact ones to the others.

    Sides are compared by their times relative to their eager neighbours.
    """
    measured = {**measured, "eager": [(theirs, theirs) for _, theirs in measured["exact"]]}
    row: Row = {}
    for name, pairs in measured.items():
        row[f"{name}_us"] = 1e6 * median(timed.wall for timed, _ in pairs)
        row[f"{name}_cpu_us"] = 1e6 * median(timed.cpu for timed, _ in pairs)
        for ours, key in (("exact", name), (INT8, f"{INT8}_{name}")):
            if ours in measured and name not in (ours, INT8):
                both = list(zip(measured[ours], pairs, strict=True))
                walls = [a.wall / b.wall / (c.wall / d.wall) for (a, b), (c, d) in both]
                row[f"{key}_ratio"], row[f"{key}_ratio_range"] = median(walls), (min(walls), max(walls))
                row[f"{key}_cpu_ratio"] = median(a.cpu / b.cpu / (c.cpu / d.cpu) for (a, b), (c, d) in both)
    return row


def measure_model(architecture: Architecture, names: tuple[str, ...], device: str, pairs: int, steps: int) -> Row:
    """Times with one thread and two, peak memory with one, and the time of each kind of operator.

    Only two sides are in memory at a time. Of a large model no step is traced, which would take more memory than the
    training.
    """
    measured: dict[int, dict[str, list[Pair]]] = {1: {}, 2: {}}
    row: Row = {"model": architecture.name, "peak_bytes": {}, "operators": {}, "proof": None, "failures": {}}
    facts = {}
    with SideProcess("eager", architecture.name, device) as eager:
        eager.ask("use", 1)
        row["peak_bytes"]["eager"] = eager.ask("peak")
        row["operators"]["eager"] = eager.ask("operators", max(3, steps))
        for name in (*(name for name in names if name != "eager"), *([QUICK_GELU] if architecture.has_gelu else ())):
            with SideProcess(name, architecture.name, device) as side:
                try:
                    facts[name] = side.ask("use", 1)
                except SideError as error:
                    if not name.endswith("compiled"):
                        raise
                    row["failures"][name] = str(error)
                    continue
                eager.ask("use", 1, 0)
                measured[1][name] = measure(side, eager, pairs, steps)
                row["peak_bytes"][name] = side.ask("peak")
                if name in ("exact", INT8):
                    row["operators"][name] = side.ask("operators", max(3, steps))
                if name == "exact" and architecture in ARCHITECTURES:
                    row["proof"] = side.ask("proof")
                side.ask("use", 2)
                eager.ask("use", 2, int(name == "exact"))
                measured[2][name] = measure(side, eager, pairs, steps)
    sizes = facts["exact"] | {f"{INT8}_{key}": value for key, value in facts.get(INT8, {}).items()}
    return {
        **row,
        "times": [{"threads": threads, **sizes, **compare(timings)} for threads, timings in measured.items()],
    }


def measure_briefly(architecture: Architecture, device: str, pairs: int, steps: int) -> Row:
    """Return what `measure_model` does, but only of the exact kernels and eager PyTorch, on one thread."""
    row: Row = {"model": architecture.name, "peak_bytes": {}, "operators": {}, "proof": None, "failures": {}}
    with (
        SideProcess("eager", architecture.name, device) as eager,
        SideProcess("exact", architecture.name, device) as exact,
    ):
        eager.ask("use", 1, 1)
        facts = exact.ask("use", 1, 1)
        times = compare({"exact": measure(exact, eager, pairs, steps)})
        for side in (exact, eager):
            row["peak_bytes"][side.side] = side.ask("peak")
            row["operators"][side.side] = side.ask("operators", 1)
    return {**row, "times": [{"threads": 1, **facts, **times}]}


def choose_sides(quick: bool, matmuls: dict[str, Matmul]) -> tuple[str, ...]:
    """Return the sides to measure. Autocast is left out where it cannot be the fastest, and would take hours."""
    autocast = AUTOCAST_SIDES if _bfloat16_slowdown(matmuls) <= SLOWEST_BFLOAT16 else ()
    return tuple(name for name in (*ALL_SIDES, INT8, *autocast) if not (quick and name.endswith("compiled")))


def choose_models(quick: bool, only: str) -> list[Architecture]:
    """Return the models to measure."""
    large = (*(() if quick else (*LARGE, *LLAMAS)), *(FINE_TUNED if only or not quick else ()))
    return [architecture for architecture in (*ARCHITECTURES, *large) if only.lower() in architecture.name.lower()]


def _bfloat16_slowdown(matmuls: dict[str, Matmul]) -> float:
    return matmuls[FLOAT32]["gflops"] / matmuls[BFLOAT16]["gflops"]


def run(
    quick: bool = False,
    progress: Progress = silent,
    pairs: int = 0,
    steps: int = 0,
    device: str = "cpu",
    only: str = "",
) -> Report:
    """Measure every model, or those with ``only`` in their names; ``pairs`` and ``steps`` override how long.

    Quick leaves torch.compile and the large models out. Of those, ``only`` can still select the `FINE_TUNED` ones,
    which are then measured briefly.
    """
    kernels = open_backend(device).name
    busy = prepare_environment()
    with SideProcess("eager", ARCHITECTURES[0].name, device) as probe:
        matmuls = probe.ask("matmuls")
    names = choose_sides(quick, matmuls)
    models = []
    for architecture in choose_models(quick, only):
        times = pairs or (3 if quick else architecture.pairs)
        count = steps or max(1, architecture.steps // (2 if quick else 1))
        if quick and architecture in FINE_TUNED:
            progress(f"{architecture.name}: {times} times {count} steps of exact, eager; one thread")
            models.append(measure_briefly(architecture, device, times, count))
        else:
            progress(f"{architecture.name}: {times} times {count} steps of {', '.join(names)}; one thread, then two")
            models.append(measure_model(architecture, names, device, times, count))
    if not only:
        progress("disputes")
    figures = {
        "device": device,
        "kernels": kernels,
        "pytorch_matmuls": matmuls,
        "models": models,
        "disputes": [] if only else measure_disputes(played=2 if quick else 3),
    }
    tables = (
        _times(models),
        _int8_times(models),
        _libraries(matmuls),
        _memory(models),
        _operators(models),
        _proof(models),
        _disputes(figures),
    )
    return Report("exact", figures, tuple(table for table in tables if table.rows), _remarks(figures, quick, busy))


def _remarks(figures: Row, quick: bool, busy: bool) -> tuple[str, ...]:
    models, device, slowdown = figures["models"], figures["device"], _bfloat16_slowdown(figures["pytorch_matmuls"])
    failures = sorted({text for row in models for text in row["failures"].values()})
    if os.environ.get(KEEP_VARIABLE) == "1":
        advice = f"Even with {KEEP_VARIABLE}=1, it recomputes blocks of attention and logits."
    else:
        advice = f"{KEEP_VARIABLE}=1 keeps most of them."
    return (
        "Ratios are exact / PyTorch, medians of neighbouring measurements; CPU counts all threads, spinning ones too.",
        f"Solvent's kernels: {figures['kernels']}.",
        *(
            [f"bfloat16 autocast was left out: here its matmuls take {slowdown:.0f} times as long as float32's."]
            if slowdown > SLOWEST_BFLOAT16
            else ()
        ),
        *(
            f"{model['model']}: Solvent recomputes activations ({work:.2f} times the gas), and PyTorch does not. "
            f"{advice}"
            for model in models
            if (work := model["times"][0]["work_gas"] / model["times"][0]["gas"]) > 1.05
        ),
        "With QUICK_GELU: the CPU time of exact kernels with it, divided by theirs without.",
        "Memory: growth of peak resident bytes, one thread. PyTorch's counts from before the model is built, and "
        "includes code that it loads; the exact kernels' counts from after the capture.",
        "Operators: exact kernels are timed per instruction, PyTorch by its profiler, which inflates small ones.",
        *(["With a GPU, memory is the host's. PyTorch without CUDA runs on the CPU."] if device != "cpu" else ()),
        *(["Other programs were running, so PyTorch's threads slept instead of spinning."] if busy else ()),
        *(
            ["torch.compile takes up to a minute a model and was left out, as were large models (--quick)."]
            if quick
            else ()
        ),
        *(f"torch.compile failed here: {text}" for text in failures),
    )


def _times(models: list[Row]) -> Table:
    rows = []
    for model in models:
        for row in model["times"]:
            low, high = row["eager_ratio_range"]
            compiled = "compiled_ratio" in row
            rows.append(
                (
                    model["model"],
                    f"{row['threads']}",
                    f"{row['exact_us'] / 1e3:.2f}",
                    f"{row['eager_us'] / 1e3:.2f}",
                    f"{row['eager_ratio']:.2f}",
                    f"{low:.2f} to {high:.2f}",
                    f"{row['eager_cpu_ratio']:.2f}",
                    f"{row['compiled_ratio']:.2f}" if compiled else "-",
                    f"{row['compiled_cpu_ratio']:.2f}" if compiled else "-",
                    f"{max(row['eager_cpu_ratio'], row['compiled_cpu_ratio']):.2f}" if compiled else "-",
                    f"{1 / row['quick_gelu_cpu_ratio']:.2f}" if "quick_gelu_cpu_ratio" in row else "-",
                    f"{row['nodes']:,}",
                    f"{row['bytes']:,}",
                    f"{row['gas'] / 1e3:,.0f}",
                )
            )
    columns = (
        "model",
        ">threads",
        ">exact ms",
        ">eager ms",
        ">vs eager",
        "range",
        ">CPU",
        ">vs compiled",
        ">CPU",
        ">CPU vs faster",
        ">with QUICK_GELU",
        ">nodes",
        ">bytes",
        ">gas",
    )
    return Table("A training step, exact and by PyTorch", columns, tuple(rows))


def _int8_times(models: list[Row]) -> Table:
    others = (*ALL_SIDES, *AUTOCAST_SIDES)
    rows = []
    for model in models:
        for row in model["times"] if INT8 in model["operators"] else ():
            ratios = [row.get(f"{INT8}_{name}_cpu_ratio") for name in others]
            rows.append(
                (
                    model["model"],
                    f"{row['threads']}",
                    f"{row['int8_cpu_us'] / 1e3:.2f}",
                    *("-" if ratio is None else f"{ratio:.2f}" for ratio in ratios),
                    f"{max(ratio for ratio in ratios[1:] if ratio):.2f}",
                    f"{row['int8_gas'] / row['gas']:.2f}",
                )
            )
    against = (f">vs {name.replace('_', ' ')}" for name in others)
    columns = ("model", ">threads", ">int8 ms", *against, ">vs fastest PyTorch", ">gas vs exact")
    return Table('A training step with matmul="int8" (CPU time)', columns, tuple(rows))


def _libraries(matmuls: dict[str, Matmul]) -> Table:
    rows = tuple(
        (name, result["library"], result["instructions"], f"{result['gflops']:.1f}") for name, result in matmuls.items()
    )
    return Table("PyTorch's matmuls, one thread", ("dtype", "library", "instructions", ">GFLOP/s"), rows)


def _memory(models: list[Row]) -> Table:
    rows = []
    for model in models:
        peak, placed = model["peak_bytes"], model["times"][0]["planned_bytes"]
        ratios = [f"{peak['exact'] / peak[name]:.2f}" if peak.get(name) else "-" for name in ALL_SIDES[1:]]
        sizes = [f"{peak[name] / 1e6:.1f}" if peak.get(name) else "-" for name in ALL_SIDES]
        rows.append((model["model"], f"{placed / 1e6:.1f}", *sizes, *ratios))
    columns = ("model", ">planned MB", ">exact MB", ">eager MB", ">compiled MB", ">vs eager", ">vs compiled")
    return Table("Peak memory of training", columns, tuple(rows))


def _operators(models: list[Row]) -> Table:
    rows = []
    for model in models:
        ours, theirs, int8 = (model["operators"].get(name, {}) for name in ("exact", "eager", INT8))
        total = sum(ours.values())
        for kind in KINDS:
            mine, other = ours.get(kind, 0.0), theirs.get(kind, 0.0)
            if max(mine / total, other / sum(theirs.values()), int8.get(kind, 0.0) / total) < 0.01:
                continue
            ratio = f"{mine / other:.2f}" if mine and other else "-"
            rows.append(
                (
                    model["model"],
                    kind,
                    f"{1e6 * mine:,.0f}",
                    f"{mine / total:.0%}",
                    f"{1e6 * other:,.0f}",
                    ratio,
                    f"{1e6 * int8.get(kind, 0.0):,.0f}" if int8 else "-",
                )
            )
    columns = ("model", "operators", ">exact us", ">share", ">eager us", ">ratio", ">int8 us")
    return Table("Where a step's time goes, one thread", columns, tuple(rows))


def _proof(models: list[Row]) -> Table:
    rows = tuple(
        (
            model["model"],
            f"{row['state_bytes'] / 1e6:.2f}",
            f"{row['hash_us'] / 1e3:.2f}",
            f"{row['hash_us'] / row['step_us'] / 100:.2%}",
            f"{row['value_bytes'] / 1e6:.1f}",
            f"{row['trace_us'] / 1e3:.1f}",
            f"{row['trace_us'] / row['step_us']:.1f}",
        )
        for model in models
        if (row := model["proof"]) is not None
    )
    columns = (
        "model",
        ">state MB",
        ">root ms",
        ">of training, one root in 100 steps",
        ">values MB",
        ">trace ms",
        ">in steps",
    )
    return Table("Checkpoints, and the trace of one step on demand (CPU time, one thread)", columns, rows)


def _disputes(figures: Row) -> Table:
    rows = tuple(
        (
            row["model"],
            f"{row['parameters']:,}",
            f"{row['moves']}",
            f"{row['played_bytes']:,}" if row["played_bytes"] else "-",
            f"{row['most_bytes']:,}",
        )
        for row in figures["disputes"]
    )
    columns = ("model", ">parameters", ">max moves", ">bytes of a game played", ">max bytes")
    return Table("Disputes by size of the model, segments of 1,000 steps", columns, rows)
