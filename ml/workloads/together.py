"""A training in shards from its file to the trained model, for programs. `solvent task train --parallel` does the same
and talks to people meanwhile."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.ml.submitter.errors import AlreadyCompiled, WrongRequest
from solvent.ml.submitter.files import capture, is_url, tasks_folder
from solvent.ml.submitter.names import suggest_name
from solvent.ml.submitter.parts import Rule
from solvent.ml.submitter.stacking import FRESH
from solvent.ml.submitter.terms import USUAL, Request, require_affordable
from solvent.ml.workloads.agreed import Agreed
from solvent.ml.workloads.plan import Merging, plan_course
from solvent.ml.workloads.workload import NOTES_FILE, Patience, Round, Workload

if TYPE_CHECKING:
    from solvent.ml.submitter.results import Trained
    from solvent.ml.submitter.submitter import Submitter
    from solvent.ml.training.bundle import Bundle


class Division(NamedTuple):
    """How a training is divided. Without ``rounds`` and ``merging`` they suit the training, and without ``steps`` and
    ``batch_size`` they are the file's. There are `USUAL_SHARDS`, unless a training goes on that has others."""

    shards: int | None = None
    rounds: int | None = None
    merging: Merging | None = None
    steps: int | None = None
    batch_size: int | None = None


USUAL_SHARDS = 4
SUITED, ALL_STEPS = Division(), Rule()


def train_together(
    me: Submitter,
    source: Path | str,
    division: Division = SUITED,
    rule: Rule = ALL_STEPS,
    request: Request = USUAL,
    max_fee: int | None = None,
    tell: Callable[[Round], None] = lambda _: None,
) -> Trained:
    """Have several solvers train the model of a task file side by side, for ``max_fee`` units at most, the chain's fees
    included, until all steps are done or the model is good enough. ``tell`` hears of each round when it is merged.

    After an interruption the same call goes on, with `Start.continues` naming any task of the training; nothing is paid
    for twice. Raises `SubmitterError`.
    """
    with open_workload(me, source, division, request) as workload:
        rule.require_measurable(workload.course.whole)
        most = workload.purse.most
        if most is None:
            rounds, calls = workload.highest_fees(workload.price())
            most = sum(rounds) + calls
            require_affordable(most, max_fee)
        agree(workload, most if max_fee is None else max_fee)
    while True:
        for one in workload.run(rule):
            tell(one)
        merged = workload.finish()
        if workload.holds(merged):
            return workload.result(merged)


@contextmanager
def open_workload(me: Submitter, source: Path | str, division: Division, request: Request) -> Iterator[Workload]:
    """The training of a task file in shards, or the one to which the task belongs that ``request`` continues, to
    `agree` to. Nothing is submitted, and of a new one nothing stays where the block raises. Raises `SubmitterError`."""
    begun = request.start.continues
    if request.start == FRESH:
        folder = _new_folder()
        try:
            yield _plan(me, source, division, request, folder)
        except BaseException:
            shutil.rmtree(folder)
            raise
    elif isinstance(begun, bytes):
        yield _take_up(me, source, division, request, begun)
    else:
        raise WrongRequest("shards begin with the file's weights, or go on with a task of theirs (`--continue TASK`)")


def _take_up(me: Submitter, source: Path | str, division: Division, request: Request, task: bytes) -> Workload:
    folder = find_folder(task)
    if folder is None:
        raise WrongRequest(f"task 0x{task.hex()} belongs to no training in shards that was begun on this machine")
    agreed = Agreed.read(folder)
    agreed.require_same(shards=division.shards, rounds=division.rounds, steps=division.steps)
    readers, limit = request.readers or agreed.readers, request.price_limit or agreed.price_limit
    request = replace(request, start=FRESH, readers=readers, price_limit=limit)
    workload = _plan(me, source, division._replace(shards=agreed.shards, rounds=agreed.rounds), request, folder)
    workload.purse.most = agreed.most
    return workload


def _plan(me: Submitter, source: Path | str, division: Division, request: Request, folder: Path) -> Workload:
    def compile_for(target: Path, shards: int) -> Bundle:
        if is_url(source) or Path(source).is_dir():
            raise AlreadyCompiled(
                "a compiled program has its batches, and shards share them: give the file it was made of"
            )
        return capture(Path(source), target, division.steps, division.batch_size, shards=shards)

    shards = division.shards or USUAL_SHARDS
    course = plan_course(compile_for, folder, shards, division.rounds, division.merging)
    return Workload(me, suggest_name(source), course, request, Patience(quorum=shards - shards // 4))


def agree(workload: Workload, most: int) -> None:
    """Let a training cost so many units at most, and keep its terms for whoever goes on with it."""
    workload.purse.most, course, request = most, workload.course, workload.request
    sizes = course.scheme.shards, course.scheme.rounds, course.whole.record.steps
    Agreed(*sizes, request.readers, request.price_limit, most).write(course.folder)


def _new_folder() -> Path:
    """Where a training in shards is kept: programs, samples, and which tasks it has put on the market."""
    folder = tasks_folder().parent / "workloads"
    folder.mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix="", dir=folder))


def find_folder(task: bytes) -> Path | None:
    """The folder of the training that a task belongs to, if that was begun in shards on this machine."""
    notes = (tasks_folder().parent / "workloads").glob(f"*/{NOTES_FILE}")
    return next((path.parent for path in notes if task.hex() in path.read_text(encoding="utf-8")), None)
