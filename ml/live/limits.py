"""What a live training may not outgrow: a task's order and table, and the disk. Each is checked before a step runs."""

from __future__ import annotations

import shutil
from collections import Counter
from pathlib import Path

import numpy as np

from solvent.certificates.folder import MAX_FILE_BYTES
from solvent.machine.sizes import format_size
from solvent.ml.capture.batches.step_shapes import build_order
from solvent.ml.live.journal import Journal
from solvent.ml.live.plan import Plan
from solvent.ml.live.terms import DiskTooSmall, LiveSetup, TaskTooLarge
from solvent.ml.training.program_limit import TooManyShapes
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.vm.plan import MAX_ORDER
from solvent.text.terminal import print_line

NUMBER_BYTES = 4
"""The size of a step scalar, and of a row's number."""
MAX_SAMPLES = 2**32 - 1
SPARE_BYTES = 128 * 2**20
"""What a training leaves free on a disk, besides the room for its result."""
FORECAST_STEPS = 100_000
"""The length that a forecast assumes if the caller knows none."""


class Length:
    """Checks that a task can have one step more. Mutable."""

    def __init__(self) -> None:
        self._period = 0
        """The distance at which the order is known to repeat; 0 while it need not."""

    def validate(self, journal: Journal, plan: Plan, index: int) -> None:
        """Raise `TaskTooLarge` unless the journal's next step may run this program of the plan."""
        step = len(journal)
        most = min(MAX_FILE_BYTES // (NUMBER_BYTES * len(plan.scalar_names)), MAX_SAMPLES // plan.layout.batch_size)
        if step >= most:
            raise TaskTooLarge(
                f"a certified folder holds at most {most:,} steps of this training: certify the later ones in another"
            )
        if step < MAX_ORDER or len(plan.programs) == 1:
            return
        if self._period and journal.get_program(step - self._period) == index:
            return
        try:
            self._period = len(build_order(np.frombuffer(journal.order + bytes([index]), np.uint8)))
        except TooManyShapes:
            raise TaskTooLarge(
                f"the steps' shapes and losses do not repeat within {MAX_ORDER:,} steps, the longest order of a task's "
                "programs: give all batches one shape, or certify the later steps in another folder"
            ) from None


class Disk:
    """Checks that the disks have room to finish a training. Mutable."""

    def __init__(self, setup: LiveSetup) -> None:
        self._setup = setup
        self._has_forecast = False
        self._checked_bytes = 0
        """The size of the samples at the last check."""

    def validate(self, journal: Journal, plan: Plan) -> None:
        """Raise `DiskTooSmall` if the result would soon not fit. Once, say so if that is to be expected later."""
        rows = _measure_samples(journal, plan)
        if self._checked_bytes and rows < self._checked_bytes + SPARE_BYTES // 16:
            return
        weights = sum(kind.bytes for _, _, kind in plan.programs[0].checked.state)
        certify = self._setup.certify
        # The samples are written for the task, and then copied into the folder, with the first and last weights.
        needs = [(journal.folder, rows, 0)]
        if certify is not None:
            needs.append((_find_existing(certify), rows * self._setup.include_data, 2 * weights))
        growing = Counter[int]()
        fixed = Counter[int]()
        for path, samples, others in needs:
            growing[path.stat().st_dev] += samples
            fixed[path.stat().st_dev] += others
        for path, _, _ in needs:
            device = path.stat().st_dev
            free = shutil.disk_usage(path).free
            needed = growing[device] + fixed[device] + SPARE_BYTES
            if free < needed:
                raise DiskTooSmall(
                    f"the disk of {path} has {format_size(free)} free, and the result of the {len(journal):,} steps so "
                    f"far needs {format_size(needed)}. Free some space, or augment the rows inside the model: only "
                    "rows that return unchanged are stored once"
                )
            self._forecast(len(journal), growing[device] + rows * (path == journal.folder), free - needed)
        self._checked_bytes = rows

    def _forecast(self, steps: int, used: int, spare: int) -> None:
        room = steps + spare * steps // max(used, 1)
        if not self._has_forecast and used and room < (self._setup.expected_steps or FORECAST_STEPS):
            self._has_forecast = True
            print_line(
                f"The batches take {format_size(1000 * used // steps)} of disk for every 1,000 steps. Unless their "
                f"rows return unchanged in later epochs, the disk has room for about {room:,} steps."
            )


def _measure_samples(journal: Journal, plan: Plan) -> int:
    """Return about the most bytes of the task's file of samples."""
    layout = plan.layout
    row_bytes = {field.name: tensor_bytes(field.dtype, field.shape) for field in layout.fields}
    shelves = {
        (name, journal.open_shelf(cut))
        for program, names in zip(plan.programs, layout.stored_names, strict=True)
        for cut, name in zip(program.cuts, names, strict=True)
    }
    indices = NUMBER_BYTES * len(journal) * layout.batch_size * len(layout.fields)
    return indices + sum(shelf.file.count * row_bytes[name] for name, shelf in shelves)


def _find_existing(path: Path) -> Path:
    return next(folder for folder in (path, *path.parents) if folder.exists())
