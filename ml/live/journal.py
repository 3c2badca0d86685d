"""`Journal`: all that a live training's steps have read, on disk.

Each program has a file with a record for each of its steps: the numbers of the batch's rows, and the step scalars. The
rows are on shelves. Steps wait in memory, and are written a block at a time, so that one costs little Python.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from solvent.machine.atomic_files import write_atomically
from solvent.ml.live.journal_folders import MANIFEST_FILE
from solvent.ml.live.layout import Cut
from solvent.ml.live.plan import LiveProgram
from solvent.ml.live.shelves import LogFile, Shelf
from solvent.ml.training.tensors import DTYPES

FORMAT = 1
BLOCK_BYTES = 2 * 2**20
BLOCK_STEPS = 256
"""Steps are written once they have so many bytes, or are so many."""
BYTE = np.dtype(np.uint8)


class Step(NamedTuple):
    """A step that has run. ``rows`` has an array for each cut of its program."""

    program: int
    rows: Sequence[np.ndarray]
    scalars: Sequence[float] | np.ndarray
    loss: float
    ends_update: bool
    mark: int
    """A checksum of a few weights after the step."""


class Journal:
    """The programs, steps and checkpoint roots of a training. Mutable.

    :ivar facts: What the training wants back when it resumes, as JSON values.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.facts: dict[str, Any] = {}
        self.programs: list[LiveProgram] = []
        self._files: dict[str, LogFile] = {}
        self._shelves: dict[str, Shelf] = {}
        self._counts: Mapping[str, int] = {}
        """The items of each file according to the manifest, while that is being opened."""
        self._written = (b"", list[Step]())
        """The programs of the steps that are written, and the steps that wait. One assignment changes both."""
        self._waiting_bytes = 0

    # -- Steps --------------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        order, waiting = self._written
        return len(order) + len(waiting)

    @property
    def order(self) -> bytes:
        """Each step's program."""
        order, waiting = self._written
        return order + bytes(step.program for step in waiting)

    def get_program(self, step: int) -> int:
        """Return the program that a step has run."""
        order, waiting = self._written
        return order[step] if step < len(order) else waiting[step - len(order)].program

    @property
    def is_block_full(self) -> bool:
        """Whether it is time to `flush`."""
        return self._waiting_bytes >= BLOCK_BYTES or len(self._written[1]) >= BLOCK_STEPS

    def add(self, step: Step) -> None:
        """Add a step."""
        self._written[1].append(step)
        for rows in step.rows:
            self._waiting_bytes += rows.nbytes

    def flush(self) -> None:
        """Write the steps that wait. If that is interrupted, the next call repeats it. Raises `OSError`."""
        order, waiting = self._written
        for index in sorted({step.program for step in waiting}):
            steps = [step for step in waiting if step.program == index]
            log = self._open_steps(index)
            records = np.zeros(len(steps), log.item)
            for place, cut in enumerate(self.programs[index].cuts):
                rows = np.concatenate([step.rows[place] for step in steps])
                records[f"rows{place}"] = self.open_shelf(cut).add(rows).reshape(len(steps), -1)
            for name in ("scalars", "loss", "ends_update", "mark"):
                records[name] = [getattr(step, name) for step in steps]
            log.write(records, order.count(index))
        self._written = (self.order, [])
        self._waiting_bytes = 0

    def map_records(self, index: int, steps: int) -> np.ndarray:
        """Memory-map a program's records among the first ``steps``."""
        self.flush()
        return self._open_steps(index).map()[: self.order.count(index, 0, steps)]

    def collect(self, name: str) -> np.ndarray:
        """Return a number that each `Step` has, for all steps."""
        order = np.frombuffer(self.order, np.uint8)
        numbers = np.zeros(len(order))
        for index in np.unique(order).tolist():
            numbers[order == index] = self.map_records(index, len(order))[name]
        return numbers

    def list_update_ends(self) -> np.ndarray:
        """Return for each update the number of steps that are done after it."""
        return np.flatnonzero(self.collect("ends_update")) + 1

    def read(self, steps: range) -> Iterator[Step]:
        """Yield some consecutive steps."""
        self.flush()
        order = self.order
        remaining = {
            index: iter(self.map_records(index, steps.stop)[order.count(index, 0, steps.start) :])
            for index in set(order[steps.start : steps.stop])
        }
        for index in order[steps.start : steps.stop]:
            record = next(remaining[index])
            cuts = enumerate(self.programs[index].cuts)
            rows = [self.open_shelf(cut).read(record[f"rows{place}"]) for place, cut in cuts]
            yield Step(index, rows, record["scalars"], record["loss"], record["ends_update"], record["mark"])

    def keep(self, steps: int) -> None:
        """Forget the steps after the first ones, and the programs that only those have run. Their rows stay."""
        self.flush()
        order = self.order[:steps]
        for index in range(len(self.programs)):
            self._open_steps(index).keep(order.count(index))
        for index in range(max(order) + 1, len(self.programs)):
            del self._files[f"steps{index}"]
        del self.programs[max(order) + 1 :]
        self._open("order").keep(min(self._open("order").count, steps))
        self._written = (order, [])

    def open_shelf(self, cut: Cut) -> Shelf:
        """Return the shelf of a cut. Fields with equal rows, such as tokens and labels, share one."""
        name = "-".join(("rows", cut.dtype, *map(str, cut.row_shape)))
        if name not in self._shelves:
            shelf = Shelf(self.folder / name, DTYPES[cut.dtype], cut.row_shape, self._counts.get(name, 0))
            self._shelves[name] = shelf
            self._files[name] = shelf.file
        return self._shelves[name]

    def _open_steps(self, index: int) -> LogFile:
        program = self.programs[index]
        record = [
            *((f"rows{place}", "<u4", (cut.rows,)) for place, cut in enumerate(program.cuts)),
            ("scalars", "<f4", (len(program.scalar_names),)),
            ("loss", "<f4", ()),
            ("ends_update", "<u4", ()),
            ("mark", "<u4", ()),
        ]
        return self._open(f"steps{index}", np.dtype(record))

    def _open(self, name: str, item: np.dtype[Any] = BYTE) -> LogFile:
        if name not in self._files:
            self._files[name] = LogFile(self.folder / name, item, self._counts.get(name, 0))
        return self._files[name]

    # -- Programs and roots -------------------------------------------------------------------------------------------

    def add_program(self, program: LiveProgram) -> None:
        """Add a program, before the first step that runs it."""
        self._open(f"program{len(self.programs)}").write(np.frombuffer(program.code, BYTE), 0)
        self.programs.append(program)

    def add_roots(self, step: int, roots: Mapping[str, bytes]) -> None:
        """Add the roots of a state's tensors. They replace any earlier ones of that step."""
        line = json.dumps([step, {name: root.hex() for name, root in roots.items()}]) + "\n"
        log = self._open("roots")
        log.write(np.frombuffer(line.encode(), BYTE), log.count)

    def read_roots(self, steps: range) -> dict[int, dict[str, bytes]]:
        """Return the roots that were added for these steps."""
        lines = map(json.loads, self._open("roots").map().tobytes().splitlines())
        return {step: {name: bytes.fromhex(roots[name]) for name in roots} for step, roots in lines if step in steps}

    # -- Saving -------------------------------------------------------------------------------------------------------

    def save(self) -> None:
        """Let `open` find all steps so far. Raises `OSError`."""
        self.flush()
        log = self._open("order")
        log.write(np.frombuffer(self.order[log.count :], BYTE), log.count)
        manifest = {
            "format": FORMAT,
            "facts": self.facts,
            "programs": [[own.cuts, own.constants, own.skippable] for own in self.programs],
            "files": {name: [file.count, file.compute_checksum()] for name, file in self._files.items()},
        }
        for file in self._files.values():  # a manifest that is ahead of one would also lose all earlier checkpoints
            file.sync()
        write_atomically(self.folder / MANIFEST_FILE, json.dumps(manifest).encode())

    @staticmethod
    def read_facts(folder: Path) -> dict[str, Any]:
        """Return the facts of a saved journal. Raises as `open`."""
        manifest = json.loads((folder / MANIFEST_FILE).read_bytes())
        return dict(manifest["facts"]) if manifest["format"] == FORMAT else {}

    @classmethod
    def open(cls, folder: Path) -> Journal:
        """Open a journal as it was last saved. Raises `OSError`, `ValueError`, `LookupError` or `TypeError`.

        Call `validate` before its rows are read.
        """
        manifest = json.loads((folder / MANIFEST_FILE).read_bytes())
        journal = cls(folder)
        journal.facts = manifest["facts"]
        journal._counts = {name: count for name, (count, _) in manifest["files"].items()}
        for index, (cuts, constants, skippable) in enumerate(manifest["programs"]):
            own_cuts = tuple(
                Cut(name, tuple(shape), own_dtype, dtype, rows, tuple(row_shape))
                for name, shape, own_dtype, dtype, rows, row_shape in cuts
            )
            code = journal._open(f"program{index}").map().tobytes()
            journal.programs.append(LiveProgram(code, own_cuts, constants, tuple(skippable)))
            journal._open_steps(index)
            for cut in own_cuts:
                journal.open_shelf(cut)
        journal._open("roots")
        journal._written = (journal._open("order").map().tobytes(), [])
        journal._counts = {}
        return journal

    def validate(self) -> None:
        """Raise `ValueError` if a file has changed since the journal was saved."""
        saved = json.loads((self.folder / MANIFEST_FILE).read_bytes())["files"]
        for name, file in self._files.items():
            if [file.count, file.compute_checksum()] != saved.get(name, [0, 0]):
                raise ValueError(f"{file.path} is damaged")
