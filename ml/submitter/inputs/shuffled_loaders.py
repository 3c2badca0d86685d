"""Continue a task of release 0.2.0, which shuffled the samples of loaders whose batches are now recorded.

A task file with such a loader compiles to other data than its task has, and so would not resume the task's schedule.
It is compiled again as that release read it (`solvent.ml.samples.released_loaders`). So is a file whose
unfinished schedule release 0.5.0 compiled otherwise (`solvent.ml.capture.release_0_5`).
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml import training
from solvent.ml.capture.host.child_process import warn
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.submitter.errors import CaptureFailed, InvalidRequest
from solvent.ml.submitter.inputs.schedule_parts import has_same_steps, resumes
from solvent.ml.submitter.inputs.start_state import Start
from solvent.ml.submitter.tasks.task_files import capture, is_url, open_compiled
from solvent.ml.training.updates import RECORDED, RECORDED_ORDER
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec

if TYPE_CHECKING:
    from solvent.ml.submitter.tasks.task_files import Source
    from solvent.ml.training.bundle import Bundle

    Recompile = Callable[..., Bundle]
    """Compiles a task file into a folder, with its loader read as 0.2.0 did unless ``is_released=False``."""

STAYS_SHUFFLED = (
    "It was trained on shuffled samples, as release 0.2.0 read this loader, and continues so. Start at step 0 "
    "(--first-step 0, or first_step=0) to train on the loader's own batches."
)
STAYS_AS_COMPILED = "Release 0.5.0 or an earlier one compiled this file otherwise, and its schedule continues so."


def find_released_base(client: Client, start: Start) -> TaskSpec | None:
    """Return the spec of the task that ``start`` continues, if 0.2.0 may have begun its training."""
    if not isinstance(start.continues, bytes) or start.first_step == 0:
        return None
    base: Task | None = client.read(tasks.TASKS, start.continues)
    if base is None or base.spec.data.order_seed == RECORDED_ORDER:
        return None

    # Walk back over the parts that later releases submitted. They must all continue the same samples.
    part = base.spec
    while part.salt.startswith(training.proof.READS_PARTIAL):
        if part.init_program:  # a later release began the training
            return None
        previous: Task | None = client.read(tasks.TASKS, part.base)
        if previous is None:  # pruned, so the samples alone decide
            break
        if previous.spec.data.root != part.data.root:
            return None
        part = previous.spec
    return base.spec


def resumes_released(released: Bundle, start: Start, base: TaskSpec) -> bool:
    """Return whether a bundle, compiled as in 0.2.0, continues ``base``, and warn if so. Raises as `resumes`."""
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
    return partial(capture, Path(source), steps=steps, batch_size=batch_size, figures=overrides, is_released=True)


def match_base(client: Client, start: Start, bundle: Bundle, recompile: Recompile | None, folder: Path) -> Bundle:
    """Return the bundle that continues the task of ``start``: ``bundle``, or an earlier release's of its file.

    The latter replaces ``folder``. Raises `InvalidRequest` if it is undecidable whether the schedule resumes.
    """
    matched = _match_shuffled(client, start, bundle, recompile, folder)
    if matched is not bundle or recompile is None:
        return matched
    return _match_0_5(client, start, bundle, recompile, folder)


def _match_0_5(client: Client, start: Start, bundle: Bundle, recompile: Recompile, folder: Path) -> Bundle:
    if not isinstance(start.continues, bytes) or start.first_step == 0:
        return bundle
    base: Task | None = client.read(tasks.TASKS, start.continues)
    if base is None or has_same_steps(bundle, base.spec):
        return bundle
    if base.spec.first_step + base.spec.steps >= base.spec.scalar_rows:  # a new schedule gets today's program
        return bundle
    with TemporaryDirectory(dir=folder.parent) as scratch, compiling_as_0_5() as faults:
        try:
            released = recompile(Path(scratch) / "task", is_released=False)
        except CaptureFailed:
            return bundle
        if not has_same_steps(released, base.spec):
            return bundle
        shutil.rmtree(folder)
        released.folder.rename(folder)
    warn(f"task 0x{start.continues.hex()}", " ".join([STAYS_AS_COMPILED, *faults]))
    return open_compiled(folder)


def _match_shuffled(client: Client, start: Start, bundle: Bundle, recompile: Recompile | None, folder: Path) -> Bundle:
    if RECORDED not in bundle.record.scalar_names:  # it has no recorded batches, so 0.2.0 read it the same way
        return bundle
    base = find_released_base(client, start)
    if base is None:
        return bundle
    if recompile is None:
        _require_first_step(bundle, start, base)
        return bundle
    with TemporaryDirectory(dir=folder.parent) as scratch:
        try:
            released = recompile(Path(scratch) / "task")
        except CaptureFailed:  # then 0.2.0 did not compile this file either
            return bundle
        if not resumes_released(released, start, base):
            return bundle
        shutil.rmtree(folder)
        released.folder.rename(folder)
    return open_compiled(folder)


def _require_first_step(bundle: Bundle, start: Start, base: TaskSpec) -> None:
    """Raise `InvalidRequest` if recorded batches may be those of the unfinished ``base``, which would be paid again."""
    last_step = base.first_step + base.steps
    has_same_shape = bundle.record.fields == base.data.fields and bundle.record.batch_size == base.data.batch_size
    if has_same_shape and start.first_step is None and last_step < base.scalar_rows:
        raise InvalidRequest(
            f"the task to continue ended at step {last_step} of {base.scalar_rows} on shuffled samples, and this "
            "compiled task has a loader's batches in order: give the task file instead to resume the schedule as "
            "release 0.2.0 did, or `first_step` to train on these batches"
        )
