"""Exhaustive check of the unary kernels against their definitions, on every float32.

*Correctly rounded* functions (exp, log, sqrt, rsqrt) are checked against an independent reference: NumPy's float64
function, within an interval far wider than its known error. If both ends of the interval round to the same float32,
that is the answer; the few undecided arguments go to mpmath with 300 bits. *Fixed programs* (tanh, sigmoid, erf, GELU
and its derivative) are compared bit for bit with the same program in NumPy; the reference shows how often, and by how
many ULPs, they miss the nearest float32. The quick GELU and its derivative are checked against their error bound. All
instruction sets of the CPU must agree.

Finished chunks are kept in ``.exhaustive/``, so an interrupted run resumes; a change of the kernels' arithmetic
restarts it. ``--quick`` takes every 1,021st float and those around every power of two.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from functools import cache
from hashlib import blake2b
from pathlib import Path
from typing import Any

import mpmath
import numpy as np
import torch
from rich.progress import Progress as Bar
from rich.progress import ProgressColumn, TimeRemainingColumn

from solvent.bench.report import Progress, Report, Table, silent
from solvent.ml.exact.backend import Array, Instruction, Machine, Placement
from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.exact.numpy import functions as numpy_math
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import CODES
from solvent.runtime.vm.softfloat import F32, round_to
from solvent.runtime.vm.types import TensorType

FOLDER = Path(".exhaustive")
CHUNK, BLOCK = 1 << 24, 1 << 14
CHUNKS = (1 << 32) // CHUNK
SOURCES = (
    "functions.h",
    "approximations.h",
    "estimates.h",
    "scalars.h",
    "operations.h",
    "exact.h",
    "exact.c",
    "map.h",
    "vectors.h",
)
EXAMPLES = 5
QUICK_ERROR = 2.0**-21
"""What `solvent.runtime.vm.quick_gelu` promises."""

Reference = Callable[[Array], tuple[Array, Array]]
"""reference(x) -> (y, a bound on the error of y), in float64."""


@dataclass(frozen=True)
class Function:
    """``exact`` is for mpmath. With a ``program`` the function need only be that program; else correctly rounded.
    With a ``unit`` it does not try for the nearest float32, but is off by at most `QUICK_ERROR` unit(x)."""

    opcode: Opcode
    reference: Reference
    exact: Callable[[Any], Any]
    program: Callable[[Array], Array] | None = None
    unit: Callable[[Array], Array] | None = None


def _relative(y: Array, bits: int) -> tuple[Array, Array]:
    return y, np.abs(y) * 2.0**-bits


def _phi(x: Array) -> Array:
    """Return the standard normal distribution function."""
    value: Array = 0.5 * torch.special.erfc(torch.from_numpy(x * -(0.5**0.5))).numpy()
    return value


def _gelu(x: Array) -> tuple[Array, Array]:
    """Compute GELU. Far below the smallest normal number it is slightly more than x / 2, which decides ties."""
    near = np.maximum(x, -30)
    y, error = _relative(near * _phi(near), 42)
    tiny = (np.abs(x) < 2.0**-100) & (x != 0)
    return np.where(tiny, np.nextafter(x / 2, np.inf), y), np.where(tiny, 0, error)


def _gelu_derivative(x: Array) -> tuple[Array, Array]:
    x = np.clip(x, -30, 30)  # beyond, float64 underflows and loses the sign
    below, rest = _phi(x), x * np.exp(x * x * -0.5) * 0.3989422804014326779
    return below + rest, (below + np.abs(rest)) * 2.0**-42


def _trigonometric(function: Callable[[Array], Array], x: Array) -> tuple[Array, Array]:
    """Defined as NaN from 2^31 on."""
    return _relative(function(np.where(np.abs(x) < 2.0**31, x, np.nan)), 46)


def _exact_normal(x: Any) -> Any:
    return mpmath.erfc(-x / mpmath.sqrt(2)) / 2


# NumPy's float64 functions err by at most 4 units in the last place, 2^-50, and PyTorch's erf and erfc by little more;
# an argument that was rounded before costs erfc another 2 z^2 units, z being at most 10.5 where the result is not zero.
FUNCTIONS: dict[str, Function] = {
    "exp": Function(Opcode.EXP_F32, lambda x: _relative(np.exp(x), 48), mpmath.exp),
    "log": Function(Opcode.LOG_F32, lambda x: _relative(np.log(x), 48), mpmath.log),
    "rsqrt": Function(Opcode.RSQRT_F32, lambda x: _relative(1 / np.sqrt(x), 50), lambda x: 1 / mpmath.sqrt(x)),
    "tanh": Function(Opcode.TANH_F32, lambda x: _relative(np.tanh(x), 48), mpmath.tanh, numpy_math.tanh),
    "sigmoid": Function(
        Opcode.SIGMOID_F32,
        lambda x: _relative(1 / (1 + np.exp(-x)), 47),
        lambda x: 1 / (1 + mpmath.exp(-x)),
        numpy_math.sigmoid,
    ),
    "gelu": Function(Opcode.GELU_F32, _gelu, lambda x: x * _exact_normal(x), numpy_math.gelu),
    "gelu_slope": Function(
        Opcode.GELU_SLOPE_F32, _gelu_derivative, lambda x: _exact_normal(x) + x * mpmath.npdf(x), numpy_math.gelu_slope
    ),
    "erf": Function(
        Opcode.ERF_F32,
        lambda x: _relative(torch.special.erf(torch.from_numpy(x)).numpy(), 46),
        mpmath.erf,
        numpy_math.erf,
    ),
    "sin": Function(Opcode.SIN_F32, lambda x: _trigonometric(np.sin, x), mpmath.sin, numpy_math.sine),
    "cos": Function(Opcode.COS_F32, lambda x: _trigonometric(np.cos, x), mpmath.cos, numpy_math.cosine),
    "sqrt": Function(Opcode.SQRT_F32, lambda x: _relative(np.sqrt(x), 50), mpmath.sqrt),
}
FUNCTIONS |= {
    "quick_gelu": replace(
        FUNCTIONS["gelu"],
        opcode=Opcode.QUICK_GELU_F32,
        program=numpy_math.gelu_quickly,
        unit=lambda x: np.clip(np.abs(x), 2.0**-128, 2.0**128),
    ),
    "quick_gelu_slope": replace(
        FUNCTIONS["gelu_slope"],
        opcode=Opcode.QUICK_GELU_SLOPE_F32,
        program=numpy_math.gelu_slope_quickly,
        unit=np.ones_like,
    ),
}


@dataclass
class Count:
    """The findings among some arguments. Mutable. ``wrong`` counts kernels that differ from the definition or each
    other."""

    checked: int = 0
    undecided: int = 0
    wrong: int = 0
    inexact: int = 0
    """Results that are not the nearest float32."""
    farthest: int = 0
    """The most floats between a result and the nearest one."""
    examples: tuple[str, ...] = ()
    error: float = 0.0
    """The largest error, if the function has a ``unit``."""

    def add(self, other: Count) -> None:
        self.checked += other.checked
        self.undecided += other.undecided
        self.wrong += other.wrong
        self.inexact += other.inexact
        self.farthest = max(self.farthest, other.farthest)
        self.error = max(self.error, other.error)
        self.examples = (*self.examples, *other.examples)[:EXAMPLES]


def open_function(name: str, count: int, instruction_set: str | None = None) -> Machine:
    """A machine whose value 1 is the function of value 0, which has ``count`` floats."""
    code = (2, 0, 1, 1, 1, CODES.index(FUNCTIONS[name].opcode), 1, 0, 0, 0)
    kind = TensorType("f32", (count,))
    placement = Placement([], schedule=[Instruction("map", (count,), (0,), (1,), strides=((1,),), code=code)])
    placement.offset = [placement.extend(kind.bytes) for _ in range(2)]
    return CpuBackend(1, instruction_set).open(placement, [kind, kind])


@cache
def _machines(name: str) -> list[Machine]:
    return [open_function(name, BLOCK, instruction_set) for instruction_set in INSTRUCTION_SETS]


def check(name: str, words: Array) -> Count:
    """Count what the kernels do with at most `BLOCK` arguments, given as bit patterns."""
    function = FUNCTIONS[name]
    x = np.zeros(BLOCK, np.uint32)
    x[: len(words)] = words
    outputs = []
    for machine in _machines(name):
        machine.write(0, x.view(np.float32))
        machine.run(0, 1, 0)
        outputs.append(machine.read(1).view(np.uint32)[: len(words)])
    with np.errstate(all="ignore"):
        if function.unit is None:
            wanted, count = _count_misses(function, words, outputs[0])
            wrong = np.zeros(len(words), bool)
        else:
            errors = _errors(function.reference, function.unit, words, outputs[0])
            count, wrong = Count(len(words), error=float(errors.max())), ~(errors <= QUICK_ERROR)
        if function.program is not None:
            wanted = numpy_math.canonical(function.program(words.view(np.float32))).view(np.uint32)
    for result in outputs:
        wrong |= result != wanted
    examples = tuple(
        f"{words[i]:08x}: {outputs[0][i]:08x} for {wanted[i]:08x}" for i in np.flatnonzero(wrong)[:EXAMPLES]
    )
    return replace(count, wrong=int(wrong.sum()), examples=examples)


def _count_misses(function: Function, words: Array, actual: Array) -> tuple[Array, Count]:
    """Return the bits of the correctly rounded results, and how those that were found differ from them."""
    nearest, undecided = _nearest(function, words)
    missed = actual != nearest
    distance = np.abs(_ordered(actual[missed]) - _ordered(nearest[missed]))
    return nearest, Count(len(words), undecided, inexact=len(distance), farthest=int(distance.max(initial=0)))


def _errors(reference: Reference, unit: Callable[[Array], Array], words: Array, actual: Array) -> Array:
    """Return the results' errors, in units."""
    x, y = (bits.view(np.float32).astype(np.float64) for bits in (words, actual))
    true, _ = reference(x)
    return np.where((y == true) | (x != x), 0, np.abs(y - true) / unit(x))


def _nearest(function: Function, words: Array) -> tuple[Array, int]:
    """Return the bits of the correctly rounded result, and how many of them float64 could not decide."""
    x = words.view(np.float32).astype(np.float64)
    y, error = function.reference(x)
    certain = ~((error > 0) & np.isfinite(y))  # zeros, infinities, NaN
    low, high = (y - error).astype(np.float32), (y + error).astype(np.float32)
    np.copyto(low, y, where=certain)
    bits = numpy_math.canonical(low).view(np.uint32)
    undecided = np.flatnonzero(~certain & (bits != high.view(np.uint32)))
    for index in undecided:
        bits[index] = _round_exactly(function, float(x[index]))
    return bits, len(undecided)


def _round_exactly(function: Function, x: float) -> int:
    with mpmath.workprec(300):
        sign, mantissa, exponent, _ = mpmath.mpf(function.exact(mpmath.mpf(x)))._mpf_
    return round_to(F32, -int(mantissa) if sign else int(mantissa), int(exponent))


def _ordered(bits: Array) -> Array:
    """Map floats to integers in the same order, with neighbours one apart."""
    wide = bits.astype(np.int64)
    return np.where(wide >> 31, 0x80000000 - wide, wide)


# -- Whole runs --------------------------------------------------------------------------------------------------------


def check_chunk(name: str, chunk: int) -> Count:
    """Check all `CHUNK` floats whose bit patterns start at chunk * CHUNK."""
    total = Count()
    for start in range(chunk * CHUNK, (chunk + 1) * CHUNK, BLOCK):
        total.add(check(name, np.arange(start, start + BLOCK, dtype=np.uint32)))
    return total


def sample() -> Array:
    """About four million bit patterns: every 1,021st, and 64 around each power of two, of both signs."""
    powers = np.arange(0, 1 << 32, 1 << 22, dtype=np.uint64)[:, None] + np.arange(-32, 32, dtype=np.int64).astype(
        np.uint64
    )
    return np.concatenate([np.arange(0, 1 << 32, 1021, dtype=np.uint32), powers.astype(np.uint32).ravel()])


def sources_digest() -> str:
    """Return a digest of the sources that decide these functions' bits. A change invalidates earlier results."""
    folder = Path(numpy_math.__file__).parents[1]
    files = [*(folder / "csrc" / name for name in SOURCES), folder / "numpy/functions.py", folder / "kernel_build.py"]
    return blake2b(b"".join(path.read_bytes() for path in files), digest_size=8).hexdigest()


class ChunkLog:
    """The chunks of one function that are done, a line each. Mutable."""

    def __init__(self, folder: Path, name: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.path = folder / f"{name}-{sources_digest()}-{'-'.join(INSTRUCTION_SETS)}.jsonl"
        self.done: dict[int, Count] = {}
        lines = self.path.read_text(encoding="utf-8").splitlines() if self.path.exists() else []
        for line in lines:
            try:
                record = json.loads(line)
            except ValueError:
                continue  # the line that was being written when the run ended
            record["count"]["examples"] = tuple(record["count"]["examples"])
            self.done[record["chunk"]] = Count(**record["count"])

    def add(self, chunk: int, count: Count) -> None:
        self.done[chunk] = count
        with self.path.open("a", encoding="utf-8") as file:
            file.write(json.dumps({"chunk": chunk, "count": vars(count)}) + "\n")

    def total(self) -> Count:
        result = Count()
        for count in self.done.values():
            result.add(count)
        return result


def run(
    quick: bool, progress: Progress, functions: tuple[str, ...] = (), processes: int = 0, folder: Path = FOLDER
) -> Report:
    """Check some functions, or all, over every float. ``processes`` of 0 uses all CPUs."""
    names = functions or tuple(FUNCTIONS)
    started = time.process_time()
    counts: dict[str, Count] = {}
    if quick:
        words = sample()
        for name in names:
            progress(f"{name}: {len(words):,} of 4,294,967,296 floats")
            counts[name] = Count()
            for start in range(0, len(words), BLOCK):
                counts[name].add(check(name, words[start : start + BLOCK]))
    else:
        journals = {name: ChunkLog(folder, name) for name in names}
        todo = [(name, chunk) for name in names for chunk in range(CHUNKS) if chunk not in journals[name].done]
        for name, chunk, count in _work(todo, len(names) * CHUNKS, processes or os.cpu_count() or 1, progress):
            journals[name].add(chunk, count)
        counts = {name: journal.total() for name, journal in journals.items()}
    return _report(counts, time.process_time() - started)


def _work(
    todo: list[tuple[str, int]], total: int, processes: int, progress: Progress
) -> Iterator[tuple[str, int, Count]]:
    """Yield the chunks' results in order, from several processes, with a progress bar unless it is hidden."""
    columns: tuple[str | ProgressColumn, ...] = (
        *Bar.get_default_columns()[:3],
        TimeRemainingColumn(),
        "{task.fields[wrong]} wrong",
    )
    context = multiprocessing.get_context("spawn")
    with (
        Bar(*columns, disable=progress is silent) as bar,
        ProcessPoolExecutor(processes, context, torch.set_num_threads, (1,)) as pool,
    ):
        task = bar.add_task("", total=total, completed=total - len(todo), wrong=0)
        wrong = 0
        names, chunks = [name for name, _ in todo], [chunk for _, chunk in todo]
        for (name, chunk), count in zip(todo, pool.map(check_chunk, names, chunks), strict=True):
            wrong += count.wrong
            bar.update(task, advance=1, description=name, wrong=wrong)
            yield name, chunk, count


def _report(counts: dict[str, Count], seconds: float) -> Report:
    rows = []
    figures: dict[str, dict[str, Any]] = {}
    remarks = []
    for name, count in counts.items():
        definition = "correctly rounded" if FUNCTIONS[name].program is None else "fixed program"
        figures[name] = {
            "defined_as": definition,
            "checked": count.checked,
            "all": count.checked == 1 << 32,
            "wrong": count.wrong,
            "examples": list(count.examples),
        }
        misses = {
            "not_nearest": count.inexact,
            "floats_off_at_most": count.farthest,
            "undecided_in_float64": count.undecided,
        }
        has_error_bound = FUNCTIONS[name].unit is not None
        if has_error_bound:
            figures[name]["largest_error"] = count.error
            miss_cells = ["-"] * len(misses)
            remarks.append(f"{name}: maximum error {count.error:.3g}; {QUICK_ERROR:.3g} is allowed")
        else:
            figures[name] |= misses
            miss_cells = [f"{value:,}" for value in misses.values()]
        rows.append((name, definition, f"{count.checked:,}", f"{count.wrong:,}", *miss_cells))
        remarks += [f"{name} of {example}" for example in count.examples]
    columns = ("function", "defined as", ">floats checked", ">wrong", ">not the nearest", ">max ULPs off", ">by mpmath")
    table = Table(f"Kernels ({', '.join(INSTRUCTION_SETS)}) against the definition", columns, tuple(rows))
    remarks.append(f"Took {seconds:.0f} s. There are 4,294,967,296 float32 values in all.")
    return Report("exhaustive", figures, (table,), tuple(remarks))
