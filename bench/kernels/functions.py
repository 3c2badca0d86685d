"""Unary function benchmark: CPU time per element on the exact kernels and on PyTorch's.

Both use one thread and preallocated outputs. They alternate, so that other load slows both alike. Arguments are
normally distributed, like activations; roots and logarithms get their absolute values.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from statistics import median

import numpy as np
import torch

from solvent.bench.kernels.exhaustive import FUNCTIONS, open_function
from solvent.bench.process_usage import cpu_seconds
from solvent.bench.report import Progress, Report, Table, silent

ELEMENTS = 1 << 18
OF_POSITIVE_NUMBERS = ("log", "sqrt", "rsqrt")


def in_pytorch(name: str, x: torch.Tensor) -> Callable[[], object]:
    """Return PyTorch's operator on ``x``. It has GELU's derivative only as a factor of a gradient."""
    out, name = torch.empty_like(x), name.removeprefix("quick_")
    if name == "gelu_slope":
        return partial(torch.ops.aten.gelu_backward.grad_input, torch.ones_like(x), x, grad_input=out)
    return partial(getattr(torch.ops.aten, name).out, x, out=out)


def measure_function(name: str, turns: int) -> dict[str, float]:
    """Return the CPU nanoseconds per element on each side, and the median of their ratios."""
    x = np.random.default_rng(0).standard_normal(ELEMENTS, np.float32)
    if name in OF_POSITIVE_NUMBERS:
        x = np.abs(x)
    machine = open_function(name, ELEMENTS)
    machine.write(0, x)
    sides = (partial(machine.run, 0, 1, 0), in_pytorch(name, torch.from_numpy(x)))
    taken = [[cpu_seconds(side, 3) * 1e9 / ELEMENTS for side in sides] for _ in range(turns)]
    return {
        "exact_ns": median(ours for ours, _ in taken),
        "pytorch_ns": median(theirs for _, theirs in taken),
        "ratio": median(ours / theirs for ours, theirs in taken),
    }


def run(quick: bool = False, progress: Progress = silent) -> Report:
    progress(f"{len(FUNCTIONS)} functions of {ELEMENTS:,} floats")
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        figures = {name: measure_function(name, 5 if quick else 100) for name in FUNCTIONS}
    finally:
        torch.set_num_threads(threads)
    rows = tuple((name, *(f"{figure:.2f}" for figure in timings.values())) for name, timings in figures.items())
    table = Table("CPU nanoseconds per element", ("function", ">exact", ">PyTorch", ">ratio"), rows)
    return Report("functions", figures, (table,), ())
