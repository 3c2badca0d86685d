"""GPU benchmark: check that an NVIDIA GPU matches the CPU bit for bit, kernel by kernel, and compare its speed with
cuBLAS and PyTorch. With or without a GPU, count what the compiler made (`solvent.bench.kernels.gpu_counts`).

The most important checks run first, and the run ends on time whatever the GPU does: a kernel that fails, hangs or
crashes the driver loses only its own row (`solvent.bench.kernels.gpu_process`). Results are saved after every stage.
"""

from __future__ import annotations

import json
import re
from itertools import groupby
from pathlib import Path
from typing import Any

from solvent.bench.kernels import gpu_counts
from solvent.bench.kernels.gpu_cases import Case, all_cases
from solvent.bench.kernels.gpu_process import GpuError, GpuProcess, Sizes, TimeUp
from solvent.bench.report import Progress, Report, Table, silent
from solvent.bench.training.architectures import ARCHITECTURES, LARGE

Row = dict[str, Any]
LIMIT_SECONDS, QUICK_SECONDS = 600.0, 180.0
"""The time for everything on the GPU, including the compilation of its kernels."""
CASE_SECONDS, MATMUL_SECONDS = 20.0, 60.0
MATMULS: tuple[Sizes, ...] = (
    (512, 512, 512), (2048, 2048, 2048), (4096, 4096, 4096),
    (512, 2304, 768), (512, 3072, 768), (512, 768, 3072), (512, 50257, 768),
)  # fmt: skip
"""Square matmuls, and those of GPT-2 small on 4 x 128 tokens: attention, the two MLP layers and the output layer."""
SAME, DIFFERENT, FAILED, NOT_TRIED = "same", "DIFFERENT", "FAILED", "not tried"


def run(
    quick: bool = False, progress: Progress = silent, keep: Path | None = None, process: GpuProcess | None = None
) -> Report:
    """Compare the kernels, then measure their speed. Last, count in their machine code.

    :param keep: the folder for the report. By default, a report is written only of a GPU, to the working directory.
    """
    figures: Row = {"card": None, "error": "", "kernels": [], "products": [], "training": [], "counts": None}
    with process or GpuProcess(QUICK_SECONDS if quick else LIMIT_SECONDS) as gpu:
        try:
            properties = gpu.describe()
            figures["card"] = {
                "model": properties.model,
                "capability": properties.capability / 10,
                "driver": "{}.{}".format(*properties.cuda),
            }
            progress(f"{properties.model}, compute capability {properties.capability / 10}; compiling the kernels")
            gpu.ask("compile", seconds=CASE_SECONDS)
        except GpuError as error:
            figures["error"] = str(error)
        keep = keep or (Path() if figures["card"] else None)
        if not figures["error"]:
            _measure(gpu, figures, quick, progress, keep)
    figures["counts"] = gpu_counts.count(gpu_counts.ARCHITECTURES[1:2] if quick else gpu_counts.ARCHITECTURES, progress)
    return _report(figures, keep)


def _measure(gpu: GpuProcess, figures: Row, quick: bool, progress: Progress, keep: Path | None) -> None:
    figures["kernels"] = compare_kernels(gpu, progress)
    _report(figures, keep)
    for sizes in MATMULS[:1] if quick else MATMULS:
        progress("matmul of {} x {}, inner dimension {}".format(*sizes))
        figures["products"].append(measure_matmul(gpu, sizes))
    _report(figures, keep)
    for architecture in ARCHITECTURES[:1] if quick else (*ARCHITECTURES, *LARGE):
        progress(f"training {architecture.name}")
        figures["training"].append(measure_training(gpu, architecture.name))
        _report(figures, keep)


def number_cases() -> list[tuple[int, Case]]:
    """List the cases to compare, with the numbers that the GPU subprocess knows them by."""
    return list(enumerate(all_cases()))


def compare_kernels(gpu: GpuProcess, progress: Progress) -> list[Row]:
    """One row for each kernel: the same bits in all cases, or the first that failed."""
    cases = number_cases()
    progress(f"comparing {len({case.kernel for _, case in cases})} kernels with the CPU in {len(cases)} cases")
    rows = []
    for kernel, group in groupby(cases, lambda pair: pair[1].kernel):
        row: Row = {"kernel": kernel, "result": SAME, "cases": 0}
        for number, case in group:
            outcome = _ask(gpu, "compare", number, CASE_SECONDS)
            row["cases"] += 1
            if outcome["result"] != SAME:
                row |= {**outcome, "case": case.description}
                progress(f"{kernel}: {describe(row)}")
                break
        rows.append(row)
    return rows


def measure_matmul(gpu: GpuProcess, sizes: Sizes) -> Row:
    """Return a matmul's GFLOPS, and whether its whole result matches the CPU's bit for bit."""
    row: Row = {"sizes": list(sizes), "solvent_gflops": None, "int8_gflops": None, "cublas_gflops": None, "cublas": ""}
    operations = 2 * sizes[0] * sizes[1] * sizes[2]
    try:
        timings = gpu.ask("multiply", sizes, seconds=MATMUL_SECONDS)
    except GpuError as error:
        return {**row, "result": NOT_TRIED if isinstance(error, TimeUp) else FAILED, "error": str(error)}
    for name in ("solvent", "int8", "cublas"):
        if timings[f"{name}_s"]:
            row[f"{name}_gflops"] = operations / timings[f"{name}_s"] / 1e9
    return {**row, "cublas": timings["cublas"], **_ask(gpu, "compare_matmul", sizes, MATMUL_SECONDS)}


def measure_training(gpu: GpuProcess, model: str) -> Row:
    """Return a training step's milliseconds on the GPU, the CPU and in PyTorch, and whether the bits match."""
    try:
        measured = gpu.ask("train", model, seconds=LIMIT_SECONDS)
    except GpuError as error:
        return {"model": model, "result": NOT_TRIED if isinstance(error, TimeUp) else FAILED, "error": str(error)}
    times = {"card_ms": 1e3 * measured["card_s"], "cpu_ms": 1e3 * measured["cpu_s"]}
    times["torch_ms"] = measured["torch_s"] and 1e3 * measured["torch_s"]
    return {"model": model, **times, **_judge(measured["difference"])}


def _ask(gpu: GpuProcess, method: str, argument: Any, seconds: float) -> Row:
    try:
        return _judge(gpu.ask(method, argument, seconds=seconds))
    except GpuError as error:
        return {"result": NOT_TRIED if isinstance(error, TimeUp) else FAILED, "error": str(error)}


def _judge(difference: Row | None) -> Row:
    return {"result": SAME} if difference is None else {"result": DIFFERENT, "difference": difference}


def describe(row: Row) -> str:
    """Describe what is wrong with a row; empty if the bits match."""
    case = f"{row['case']}: " if "case" in row else ""
    if row["result"] == DIFFERENT:
        difference = row["difference"]
        return (
            f"{case}{difference['value']}, element {difference['element']} "
            f"is {difference['card']} instead of {difference['cpu']}; "
            f"{difference['differing']:,} of {difference['elements']:,} elements differ"
        )
    return case + row["error"] if row["result"] != SAME else ""


def faults(figures: Row) -> list[str]:
    """List by name what did not match the CPU's bits. Matmuls and steps skipped for time do not count."""
    wrong = [row["kernel"] for row in figures["kernels"] if row["result"] != SAME]
    wrong += [f"matmul {row['sizes']}" for row in figures["products"] if row["result"] in (DIFFERENT, FAILED)]
    return wrong + [row["model"] for row in figures["training"] if row["result"] in (DIFFERENT, FAILED)]


def _list_unchecked(figures: Row) -> list[str]:
    """List by name what the time limit kept from being compared."""
    names = [row["kernel"] for row in figures["kernels"] if row["result"] == NOT_TRIED]
    names += [f"matmul {row['sizes']}" for row in figures["products"] if row["result"] == NOT_TRIED]
    return names + [row["model"] for row in figures["training"] if row["result"] == NOT_TRIED]


def _report(figures: Row, keep: Path | None) -> Report:
    """Build the report of the results so far, and save it to its file."""
    tables = [table for table in (_kernels(figures), _matmuls(figures), _training(figures)) if table.rows]
    remarks = sorted({row["cublas"] for row in figures["products"] if row["cublas"]})
    if figures["products"]:
        remarks.append("Matmuls are in float32 (cuBLAS without TF32). A CPU step uses all cores.")
        remarks.append("The int8 speed includes the quantization of both operands.")
        remarks.append("PyTorch runs eagerly in float32 without TF32, and only if it was built with CUDA.")
    if counts := figures["counts"]:
        tables += gpu_counts.build_tables(counts)
        remarks.append(counts["error"] or "The counts come from the compiler. They are not measurements of speed.")
    if figures["card"] is None:
        remarks.append(f"Nothing ran on a GPU: {figures['error']}")
    if unchecked := _list_unchecked(figures):
        remarks.append(f"Time ran out, so these were NOT checked against the CPU: {', '.join(unchecked)}.")
    file = None
    if keep is not None:
        model = figures["card"]["model"] if figures["card"] else "no card"
        file = keep / f"cuda-{re.sub(r'[^A-Za-z0-9]+', '-', model).strip('-')}.json"
        request = " Please send it to Solvent's maintainers." if figures["card"] else ""
        remarks.append(f"Results were saved to {file}.{request}")
    report = Report("card", figures, tuple(tables), tuple(remarks))
    if file is not None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(report.to_document(), indent=2) + "\n", encoding="utf-8")
    return report


def _kernels(figures: Row) -> Table:
    rows = tuple((row["kernel"], f"{row['cases']}", row["result"], describe(row)) for row in figures["kernels"])
    return Table("Bit-exactness of the GPU against the CPU", ("kernel", ">cases", "bits", "where"), rows)


def _matmuls(figures: Row) -> Table:
    with_cublas = any(row["cublas_gflops"] for row in figures["products"])
    rows = []
    for row in figures["products"]:
        ours, theirs = row["solvent_gflops"], row["cublas_gflops"]
        cublas_cells = (
            (_format_number(theirs), f"{ours / theirs:.2f}" if ours and theirs else "-") if with_cublas else ()
        )
        speeds = _format_number(ours), *cublas_cells, _format_number(row["int8_gflops"])
        rows.append((" x ".join(map(str, row["sizes"])), *speeds, row["result"], describe(row)))
    cublas_cells = (">cuBLAS GFLOP/s", ">vs cuBLAS") if with_cublas else ()
    columns = ("rows x columns x inner", ">GFLOP/s", *cublas_cells, ">int8 GOP/s", "bits", "where")
    return Table("Matmuls on the GPU", columns, tuple(rows))


def _training(figures: Row) -> Table:
    rows = []
    for row in figures["training"]:
        gpu_ms, cpu_ms = row.get("card_ms"), row.get("cpu_ms")
        ratio = f"{cpu_ms / gpu_ms:.1f}" if gpu_ms and cpu_ms else "-"
        times = _format_number(gpu_ms), _format_number(row.get("torch_ms")), _format_number(cpu_ms)
        rows.append((row["model"], *times, ratio, row["result"], describe(row)))
    columns = ("model", ">GPU ms", ">PyTorch GPU ms", ">CPU ms", ">vs CPU", "bits", "where")
    return Table("A training step", columns, tuple(rows))


def _format_number(value: float | None) -> str:
    return "-" if value is None else f"{value:,.1f}"
