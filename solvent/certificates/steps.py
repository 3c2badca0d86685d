"""Counting a training's steps as its trainer does: one for each optimizer update.

The chain counts the runs of a program, and with gradient accumulation each of those is a micro-batch. Only a task's
table of step scalars shows which ones end an update. Without that table, a count is named as one of micro-batches.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from solvent.certificates.evidence import InvalidCertificate, count
from solvent.certificates.folder import INPUTS_FOLDER, read_file
from solvent.certificates.records import Certified
from solvent.certificates.statement import SCALARS_FILE
from solvent.formats.step_scalars import UPDATE_ENDS
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets.tasks import TaskSpec

MAX_TABLE_BYTES = 32 * 2**20
"""How much of a folder's tables is read for a count."""
UpdateEnds = Mapping[tuple[bytes, tuple[str, ...]], bytes]
"""By the root and the columns of a table of step scalars, a byte for each row: 1 if it ends an update, and else 0."""


def accumulates(spec: TaskSpec) -> bool:
    """Return whether a task's updates may take several runs of its program."""
    return UPDATE_ENDS in spec.scalar_names


def find_ends(spec: TaskSpec, table: bytes | None) -> UpdateEnds:
    """Return what a table shows about a task's updates; nothing unless it is that task's."""
    if (
        not accumulates(spec)
        or table is None
        or len(table) != _measure(spec)
        or tensor_root(table) != spec.scalars_root
    ):
        return {}
    column = memoryview(table).cast("f")[spec.scalar_names.index(UPDATE_ENDS) :: len(spec.scalar_names)]
    return {_identify(spec): bytes(value > 0 for value in column)}


def read_ends(folder: Path, certified: Certified) -> UpdateEnds:
    """Return what a folder's tables show. One that is absent or false only shows nothing: other checks judge it."""
    specs = {_identify(task.spec): task.spec for task in certified.lineage.values() if accumulates(task.spec)}
    ends: dict[tuple[bytes, tuple[str, ...]], bytes] = {}
    if sum(map(_measure, specs.values())) > MAX_TABLE_BYTES:
        return ends
    for spec in specs.values():
        for name in (SCALARS_FILE, f"{INPUTS_FOLDER}/inputs/scalars-{spec.scalars_root[:12].hex()}.bin"):
            with suppress(InvalidCertificate, OSError):
                ends |= find_ends(spec, read_file(folder, name, _measure(spec)))
    return ends


def count_updates(spec: TaskSpec, ends: UpdateEnds) -> int | None:
    """Return how many updates a task makes; None if its table is needed and unknown."""
    if not accumulates(spec):
        return spec.steps
    flags = ends.get(_identify(spec))
    return None if flags is None else flags.count(1, spec.first_step, spec.first_step + spec.steps)


def show_steps(specs: Iterable[TaskSpec], ends: UpdateEnds) -> str:
    """Format the length of some tasks together: in steps if their updates are known, and else in micro-batches."""
    listed = list(specs)
    updates = [count_updates(spec, ends) for spec in listed]
    if None in updates:
        return show_micro_batches(sum(spec.steps for spec in listed))
    return count(sum(filter(None, updates)), "step")


def show_sizes(updates: int | None, runs: int, batch_size: int) -> str:
    """Format a training's length and batch size. ``runs`` are those of its program."""
    if updates == runs:
        return f"{count(runs, 'step')} in batches of {batch_size:,}"
    micro_batches = f"{show_micro_batches(runs)} of {batch_size:,}"
    return micro_batches if updates is None else f"{count(updates, 'step')} in {micro_batches}"


def show_micro_batches(number: int) -> str:
    """Format a number of micro-batches."""
    return f"{number:,} micro-batch{'' if number == 1 else 'es'}"


def _identify(spec: TaskSpec) -> tuple[bytes, tuple[str, ...]]:
    return spec.scalars_root, spec.scalar_names


def _measure(spec: TaskSpec) -> int:
    return struct.calcsize("f") * spec.scalar_rows * len(spec.scalar_names)
