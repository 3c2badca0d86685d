"""Continue a task of release 0.2.0, which shuffled the samples of loaders whose batches are now recorded.

A task file with such a loader compiles to other data than its task has, and so would not resume the task's schedule.
It is compiled again as that release read it (`solvent.ml.samples.released_loaders`).
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml import training
from solvent.ml.capture.process import warn
from solvent.ml.submitter.errors import CaptureFailed, InvalidRequest
from solvent.ml.submitter.inputs.start_state import Start, resumes
from solvent.ml.submitter.inputs.task_files import capture, is_url, open_compiled
from solvent.ml.training.updates import RECORDED, RECORDED_ORDER
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec

if TYPE_CHECKING:
    from solvent.ml.submitter.inputs.task_files import Source
    from solvent.ml.training.bundle import Bundle

    Recompile = Callable[[Path], Bundle]
    """Compiles a task file into a folder, with its loader read as 0.2.0 did."""

STAYS_SHUFFLED = (
    "It was trained on shuffled samples, as release 0.2.0 read this loader, and continues so. Start at step 0 "
    "(--first-step 0, or first_step=0) to train on the loader's own batches."
)


def find_released_base(client: Client, start: Start) -> TaskSpec | None:
    """Return the spec of the task that ``start`` continues, if 0.2.0 may have begun its training."""
    if not isinstance(start.continues, bytes) or start.first_step == 0:
        return None
    base: Task | None = client.read(tasks.TASKS, start.continues)
    if base is None or base.spec.data.order_seed == RECORDED_ORDER:
        return None
    first = base.spec
    while first.salt.startswith(training.proof.READS_PARTIAL):  # a later release submitted this part
        if first.init_program:
            return None
        before: Task | None = client.read(tasks.TASKS, first.base)
        if before is None:  # pruned, so the samples alone decide
            break
        if before.spec.data.root != first.data.root:
            return None
        first = before.spec
    return base.spec


def resumes_released(released: Bundle, start: Start, base: TaskSpec) -> bool:
    """Return whether a bundle that was compiled as 0.2.0 did continues ``base``, and warn if so. Raises as
    `resumes`."""
    assert isinstance(start.continues, bytes)
    if released.record.data_root != base.data.root:
        return False
    if start.first_step is None and not resumes(released, start.continues, base):
        return False
    warn(f"task 0x{start.continues.hex()}", STAYS_SHUFFLED)
    return True


def plan_recompile(source: Source, steps: int | None, batch_size: int | None, *overrides: str) -> Recompile | None:
    """Return the function that compiles a task file as 0.2.0 did; None if ``source`` is compiled already."""
    if not isinstance(source, str | Path) or is_url(source) or Path(source).is_dir():
        return None
    return lambda folder: capture(Path(source), folder, steps, batch_size, figures=overrides, is_released=True)


def match_base(client: Client, start: Start, given: Bundle, recompile: Recompile | None, folder: Path) -> Bundle:
    """Return the bundle that continues the task of ``start``: ``given``, or the one that 0.2.0 compiled its file to.

    The latter replaces ``folder``. Raises `InvalidRequest` if it is undecidable whether the schedule resumes.
    """
    base = find_released_base(client, start) if RECORDED in given.record.scalar_names else None
    if base is None:
        return given
    if recompile is None:
        _require_first_step(given, start, base)
        return given
    with TemporaryDirectory(dir=folder.parent) as scratch:
        try:
            released = recompile(Path(scratch) / "task")
        except CaptureFailed:  # then 0.2.0 did not compile this file either
            return given
        if not resumes_released(released, start, base):
            return given
        shutil.rmtree(folder)
        released.folder.rename(folder)
    return open_compiled(folder)


def _require_first_step(given: Bundle, start: Start, base: TaskSpec) -> None:
    """Raise `InvalidRequest` if recorded batches may be those of the unfinished ``base``, which would be paid again."""
    done = base.first_step + base.steps
    is_alike = (given.record.fields, given.record.batch_size) == (base.data.fields, base.data.batch_size)
    if is_alike and start.first_step is None and done < base.scalar_rows:
        raise InvalidRequest(
            f"the task to continue ended at step {done} of {base.scalar_rows} on shuffled samples, and this compiled "
            "task has a loader's batches in order: give the task file instead to resume the schedule as release 0.2.0 "
            "did, or `first_step` to train on these batches"
        )
