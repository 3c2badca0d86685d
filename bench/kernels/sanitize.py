"""Run the kernels under the address, undefined-behaviour and thread sanitizers, on the test suite's programs.

The tests of the kernels run with a recording backend (``bench/kernels/cross_suite.py``); what they executed, random
shapes and hostile attributes included, is replayed by a program that gcc compiled with sanitizers. There each value of
a program lies between guards, so that the first byte read or written outside of it ends the run, and so does an
overflowing integer, a misaligned access or a conversion out of range; with three threads, a data race. Needs a checkout
with its tests.

The hashes of ``runtime/blake2b.c`` run under the same sanitizers (``hashes.c``), with buffers of exactly their size.
"""

from __future__ import annotations

import dataclasses
import sys
import tempfile
from contextlib import redirect_stdout
from pathlib import Path

import pytest

from solvent.bench.kernels import cross
from solvent.bench.kernels.cross_suite import Recorder, Suite, suite_of
from solvent.bench.report import Progress, Report, Table
from solvent.ml.exact import selftest
from solvent.ml.exact.kernels import CpuBackend
from solvent.runtime.hashing import hash_each

ROOT = Path(__file__).resolve().parents[2]
TESTS = (
    "kernels",
    "kernels_convolution",
    "kernels_elementary",
    "kernels_general",
    "kernels_int8",
    "kernels_matmul",
    "kernels_optimizers",
    "attention",
    "output_layer",
    "hostile_programs",
)
COMMON = ("-O1", "-g", "-fno-sanitize-recover=all")
SANITIZERS = {
    "address, undefined": (*COMMON, "-fsanitize=address,undefined,float-cast-overflow"),
    "thread": (*COMMON, "-fsanitize=thread"),
}


HASHED = tuple(
    (row, row * rows + rest) for row in (1, 31, 127, 128, 129, 4096) for rows in range(13) for rest in (0, row // 2)
)
"""Rows hashed at once: the bytes of one, and of all."""


class TestsFailed(cross.CrossError):
    """The tests must pass before their programs are worth replaying."""


def record(quick: bool, progress: Progress) -> Suite:
    """Return the self-test, and every program that the tests of the kernels ran."""
    from tests.ml.exact import kernel_cases

    recorder = Recorder(CpuBackend(), "self-test")
    selftest.check(recorder.backend)
    selftest.compute_digests(recorder, (*selftest.CASES, *selftest.INT8_CASES, *selftest.CPU_CASES))
    recorder.title, recorder.guarded = "a program of the tests", True
    default_backends, kernel_cases.BACKENDS = kernel_cases.BACKENDS, (recorder,)
    try:
        for name in TESTS[-1:] if quick else TESTS:
            progress(f"recording tests/ml/exact/test_{name}.py")
            with redirect_stdout(sys.stderr):  # what --json prints is for programs
                failed = pytest.main(
                    ["-q", "-p", "no:cacheprovider", "--no-header", str(ROOT / f"tests/ml/exact/test_{name}.py")]
                )
            if failed:
                raise TestsFailed(f"tests/ml/exact/test_{name}.py fails")
    finally:
        kernel_cases.BACKENDS = default_backends
    return suite_of(recorder)


def check_hashes(arguments: tuple[str, ...], driver: Path) -> bool:
    """Return whether blake2b.c, compiled with these arguments, gives Python's digests. Raises `CrossError` where it
    stops."""
    source = Path(__file__).with_name("hashes.c")
    cross.execute(["gcc", *arguments, f"-I{ROOT / 'runtime'}", str(source), "-o", str(driver)])
    digests = cross.execute([str(driver), *(str(number) for pair in HASHED for number in pair)])
    expected = (hash_each(b"sanitize", _build_message(row, size), row) for row, size in HASHED)
    return digests == b"".join(3 * value for value in expected)  # by each of three hashers


def _build_message(row: int, size: int) -> bytes:
    """Return the bytes that ``hashes.c`` hashes. Every fifth row is zero."""
    return bytes(0 if i // row % 5 == 2 else i * i % 251 for i in range(size))


def is_clean(results: list[str]) -> bool:
    """Return whether nothing was found. An instruction set that this CPU lacks is no fault."""
    return all(result in ("equal", cross.LACKING) for result in results)


def run(quick: bool, progress: Progress) -> Report:
    """Replay under each sanitizer, by every instruction set. quick: the hostile programs alone, no races."""
    suite = record(quick, progress)
    rows: list[tuple[str, ...]] = []
    with tempfile.TemporaryDirectory() as folder:
        file, driver = Path(folder) / "suite", Path(folder) / "driver"
        file.write_bytes(suite.file)
        for name, arguments in list(SANITIZERS.items())[: 1 if quick else None]:
            build = dataclasses.replace(cross.BUILDS[0], arguments=arguments)
            progress(f"compiling with sanitizers: {name}")
            try:
                cross.compile_driver(build, driver)
                progress(f"replaying {len(suite.cases):,} programs")
                for outcome in cross.replay(build, driver, suite, file):
                    rows.append((name, outcome.instruction_set, str(outcome.threads), outcome.result))
                equal = check_hashes(arguments, driver)
                rows.append((name, "blake2b", "1", "equal" if equal else "DIFFERENT"))
            except cross.CrossError as error:
                rows.append((name, "", "", f"FOUND: {error}"))
    columns = ("sanitizer", "instructions", ">threads", "result")
    table = Table(f"{len(suite.cases):,} programs under sanitizers", columns, tuple(rows))
    figures = {"programs": len(suite.cases), "clean": is_clean([row[-1] for row in rows]), "rows": rows}
    return Report("sanitize", figures, (table,))
