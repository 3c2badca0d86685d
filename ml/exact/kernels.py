"""The CPU backend: Python bindings for the compiled kernels, their thread pool and instruction sets.

`PlacedInstructions` is an array of C records, one per operator application; executing a range of it is one call that
releases the GIL. It owns no memory of tensors: its builder keeps the buffers alive, as `CpuBackend` does with one block
of memory for all values of a program.

::

    SolventError
    ├── KernelsMissing   the extension was not compiled: `solvent.ml.exact.devices` falls back to NumPy
    └── KernelsStale     it was compiled from other sources than those of this checkout
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np

from solvent.machine.resources import MAX_THREADS
from solvent.ml.exact import operator_header, row_updates
from solvent.ml.exact.backend import FpuModeError, Instruction, KernelsMissing, Placed, Placement
from solvent.ml.exact.host_memory import HostBlock, HostMemory
from solvent.ml.exact.kernel_build import REBUILD, fingerprint
from solvent.ml.exact.record import code_words, fill_record
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.types import TensorType


class KernelsStale(SolventError):
    """The extension module was compiled from other sources."""


try:
    _kernels: Any = import_module("solvent.ml.exact._kernels")
except ImportError as error:
    if sys.platform == "win32":
        raise KernelsMissing("the compiled kernels do not build on Windows, only under WSL2") from None
    raise KernelsMissing(
        f"the compiled kernels cannot be loaded ({error}): install a C compiler and reinstall Solvent from source, "
        f"or run `{REBUILD}` in a source checkout"
    ) from None

ffi: Any = _kernels.ffi
lib: Any = _kernels.lib


def check_build(compiled: Any, folder: Path) -> None:
    """Raise `KernelsStale` unless the build matches the sources in a folder. An installed package has no sources."""
    wanted = fingerprint(folder)
    known = hasattr(compiled.lib, "solvent_sources")
    built_from = compiled.ffi.string(compiled.lib.solvent_sources()).decode() if known else ""
    header = folder / operator_header.NAME
    if header.exists() and header.read_text(encoding="utf-8") != operator_header.header():
        raise KernelsStale(f"{header} does not match the operator table: run `cd {folder.parents[2]} && {REBUILD}`")
    if wanted and built_from != wanted:
        raise KernelsStale(
            f"{compiled.__file__} was compiled from other sources ({built_from[:8] or 'older ones'}) "
            f"than those in {folder} ({wanted[:8]}): run `make install`, or `cd {folder.parents[2]} && {REBUILD}`"
        )


check_build(_kernels, Path(__file__).parent / "csrc")

FPU_FAULTS = {
    1: "flushes subnormal results to zero (FTZ)",
    2: "reads subnormal operands as zero (DAZ)",
    3: "does not round to nearest, ties to even",
}


def instruction_sets() -> tuple[str, ...]:
    """Return the instruction sets that this CPU supports, best first. Every CPU supports the last."""
    names: list[str] = []
    while (name := lib.solvent_instruction_set(len(names))) != ffi.NULL:
        names.append(ffi.string(name).decode())
    return tuple(names)


INSTRUCTION_SETS = instruction_sets()


def default_instruction_set() -> str:
    """Return the best instruction set, unless SOLVENT_INSTRUCTION_SET names another."""
    name = os.environ.get("SOLVENT_INSTRUCTION_SET", INSTRUCTION_SETS[0])
    if name not in INSTRUCTION_SETS:
        raise KernelsMissing(
            f"SOLVENT_INSTRUCTION_SET={name} is not available: this CPU supports {', '.join(INSTRUCTION_SETS)}"
        )
    return name


def shuffle(count: int, pivots: list[int], coins: np.ndarray) -> np.ndarray:
    """Return ``range(count)`` permuted by swap-or-not. Each round has a pivot, and a row of coins as packed bits."""
    coin_bytes = coins.nbytes // len(pivots)
    if min(pivots) < 0 or not max(pivots) < count <= 8 * coin_bytes:
        raise ValueError(f"cannot shuffle {count} samples with {8 * coin_bytes} coins a round and the pivots {pivots}")
    order = np.arange(count, dtype=np.int64)
    lib.solvent_shuffle(
        ffi.from_buffer("int64_t[]", order), count, len(pivots), pivots, ffi.from_buffer("uint8_t[]", coins), coin_bytes
    )
    return order


class Pool:
    """Sleeping worker threads. Mutable; one caller at a time. Results never depend on ``threads``."""

    def __init__(self, threads: int) -> None:
        if not 1 <= threads <= MAX_THREADS:
            raise ValueError(f"the number of threads must be between 1 and {MAX_THREADS}, got {threads}")
        handle = lib.solvent_pool_open(threads)
        if handle == ffi.NULL:
            raise MemoryError(f"cannot allocate scratch memory for {threads} threads")
        self.threads = threads
        self.handle: Any = ffi.gc(handle, lib.solvent_pool_close)


class PlacedInstructions:
    """Instructions with placed buffers, ready to run. ``addresses[value]`` is a value's address in memory."""

    def __init__(self, instructions: Sequence[Instruction], addresses: Sequence[int]) -> None:
        self.length = len(instructions)
        self.records = ffi.new("struct solvent_instruction[]", max(1, self.length))
        distinct = {instruction.code: instruction for instruction in instructions}
        words = {code: ffi.from_buffer("int32_t[]", code_words(instruction)) for code, instruction in distinct.items()}
        self.codes = [words[instruction.code] for instruction in instructions]
        for record, instruction, code in zip(self.records, instructions, self.codes, strict=False):
            fill_record(ffi, record, instruction, addresses)
            record.code = code

    def run(self, pool: Pool, instruction_set: str, first: int, last: int, step: int) -> None:
        """Execute instructions first, ..., last - 1. Raises `FpuModeError` before anything is computed."""
        index = INSTRUCTION_SETS.index(instruction_set)
        fault = lib.solvent_run(pool.handle, index, self.records, first, last, step & 0xFFFFFFFF)
        if fault:
            raise FpuModeError(FPU_FAULTS.get(fault, str(fault)))


class CpuBackend:
    """The compiled kernels of one instruction set, by default the best, on a pool of threads
    (`solvent.ml.exact.backend.Backend`)."""

    def __init__(self, threads: int = 1, instruction_set: str | None = None) -> None:
        self.name = instruction_set or default_instruction_set()
        self.pool = Pool(threads)

    def open(self, placement: Placement, types: Sequence[TensorType]) -> CpuMachine:
        return CpuMachine(self, placement, types, HostBlock([placement]))

    def open_together(self, programs: Sequence[Placed]) -> list[CpuMachine]:
        block = HostBlock(placement for placement, _ in programs)
        return [CpuMachine(self, placement, types, block) for placement, types in programs]


class CpuMachine(HostMemory):
    """A placed program's memory and its instructions (`solvent.ml.exact.backend.Machine`). Mutable."""

    def __init__(
        self, backend: CpuBackend, placement: Placement, types: Sequence[TensorType], block: HostBlock
    ) -> None:
        super().__init__(placement, types, block)
        self.backend = backend
        addresses = self.list_addresses()
        self.schedule, self.fast_step = append_fast_step(placement, backend.pool.threads)
        self.instructions = PlacedInstructions(self.schedule, addresses)
        self._once = PlacedInstructions(placement.once, addresses)
        self._readers: dict[int, list[tuple[int, int, int]]] = {}
        """(instruction, input, first byte) of each use of a read-only input, by its offset."""
        for index, instruction in enumerate(self.schedule if placement.read_only else ()):
            for slot, (value, start) in enumerate(instruction.list_places()):
                if placement.offset[value] < placement.read_only:
                    self._readers.setdefault(placement.offset[value], []).append((index, slot, start))
        self._row_updates = {
            index: (placement.offset[self.schedule[index].outputs[0]], self.schedule[index].op)
            for index in self.fast_step
            if self.schedule[index].op in row_updates.KERNELS
        }
        """What each such instruction of the fast step adds to `HostBlock.settled`."""
        self.take_over()

    def run_once(self) -> None:
        self._once.run(self.backend.pool, self.backend.name, 0, self._once.length, 0)

    def moved(self, offset: int, address: int) -> None:
        for index, slot, start in self._readers.get(offset, ()):
            getattr(self.instructions.records[index], "in")[slot] = ffi.cast("void *", address + start)

    def run(self, first: int, last: int, step: int) -> None:
        self.take_over()
        if range(first, last) == self._placement.step:
            self._run_fast_step(step)
            return
        if last > self._placement.setup:  # the setup writes no state
            self._shared.settled = {}
        self.instructions.run(self.backend.pool, self.backend.name, first, last, step)

    def _run_fast_step(self, step: int) -> None:
        settled, self._shared.settled = self._shared.settled, {}
        for index, (offset, kernel) in self._row_updates.items():
            self.instructions.records[index].scalar[0] = int(settled.get(offset) == kernel)
        self.instructions.run(self.backend.pool, self.backend.name, self.fast_step.start, self.fast_step.stop, step)
        self._shared.settled = dict(self._row_updates.values())
