"""`solvent.train` for a ``Trainer`` or a ``LightningModule``: one task for each part of the library's own loop.

The loop evaluates, saves, logs and stops early between the parts. A part is submitted only when the loop asks for it.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.following import fetch_losses
from solvent.ml.capture.frontends.trainers.loop import LibraryLoop, UnsupportedTrainer
from solvent.ml.submitter.engine.retry import patiently
from solvent.ml.submitter.engine.task_names import read_note
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.call import TrainingCall, follow_round
from solvent.ml.submitter.train_call.confirmation import describe_cost
from solvent.ml.submitter.train_call.rollback import resetting_optimizer_on_error, resetting_weights_on_error
from solvent.ml.submitter.train_call.trainer_checkpoints import Position, open_resumed
from solvent.ml.submitter.train_call.user_objects import Setup, digest_of
from solvent.runtime.pallets import system, tasks
from solvent.terminal import print_line

OF_THE_TASK = ("compare", "initial", "matmul", "quick_gelu")
"""The keywords of `solvent.train` that a library's loop leaves open."""
SPARSE = (
    "The solver reported the loss of only some steps, so each logged loss is that of the nearest one. Every step's "
    f"loss needs runtime version {tasks.CURVES_SINCE}, and is kept for a week."
)
UNKNOWN_LOSS = (
    "a callback monitors {name}, but the network does not have the loss of every step, which needs runtime version "
    f"{tasks.CURVES_SINCE} and is kept for a week: monitor a metric of the validation"
)


def train_loop(call: TrainingCall, loop: LibraryLoop, settings: Mapping[str, Any]) -> Any:
    """Train as a library's loop does, and return what that returns. Raises as `solvent.train`."""
    given = {name: value for name, value in settings.items() if value is not None}
    if others := [name for name in given if name not in OF_THE_TASK]:
        raise InvalidRequest(
            f"`{others[0]}` is for a plain model; a trainer or a LightningModule has its own: remove it"
        )
    checkpoint = loop.find_checkpoint()
    if checkpoint is None:
        setup = Setup(loop.record(call.seed.value, call.seed.first, **given))
        return _replay(call, loop, Position(call.open(setup, loop.label, loop.stops)))
    with resetting_weights_on_error(loop.model):
        optimizer_state = loop.load_checkpoint(checkpoint)
        if optimizer_state is None:
            print_line("The checkpoint is at the end of the training. It is loaded, and nothing is paid.")
            return loop.finish_without_updates()
        call = replace(call, has_checkpoint=True)  # this finds the origin of the loaded weights
        with resetting_optimizer_on_error(loop.optimizer):
            return _replay(call, loop, open_resumed(call, loop, optimizer_state, given))


def _replay(call: TrainingCall, loop: LibraryLoop, start: Position) -> Any:
    """Run the loop on the results of the run's parts after ``start``, and return what the library returns."""
    run = start.run
    display, notes = Display(), set[str]()
    ends, loaded = [0, *loop.stops], list[bytes]()

    def advance(until: int) -> Sequence[float]:
        number = loop.stops.index(until)
        if loop.monitored_loss and run.client.read(system.RUNTIME_VERSION) < tasks.CURVES_SINCE:
            raise UnsupportedTrainer(UNKNOWN_LOSS.format(name=loop.monitored_loss))
        trained = follow_round(run, start.parts + number, display)
        call.load(trained, loop.optimizer, until)
        loaded.append(trained.name)
        steps = [0, *run.builder.bundle.update_ends][start.updates + ends[number] : start.updates + until + 1]
        losses, is_whole = read_losses(run.client, trained.name, [step - steps[0] for step in steps[1:]])
        if not is_whole and loop.monitored_loss:
            raise UnsupportedTrainer(UNKNOWN_LOSS.format(name=loop.monitored_loss))
        if not is_whole and SPARSE not in notes:
            notes.add(SPARSE)
            print_line(SPARSE)
        return losses

    with _undoing_on_error(loop):
        result = loop.replay(advance)
    call.finish()
    _report(run, loop, loaded)
    return result


def read_losses(client: Client, task: bytes, steps: Sequence[int]) -> tuple[list[float], bool]:
    """Return the loss of each of a task's ``steps``, counted from 1, or else that of the nearest known step; NaN if
    there is none. Also returns whether all are their own."""
    known = dict[int, float]()
    with suppress(RpcFailed):  # a node without an index
        known = patiently(client, lambda: fetch_losses(client, task))
    order = sorted(known)

    def find_nearest(step: int) -> float:
        at = bisect_left(order, step)
        return known[min(order[max(at - 1, 0) : at + 1], key=lambda one: abs(one - step))] if order else math.nan

    return [find_nearest(step) for step in steps], known.keys() >= set(steps)


@contextmanager
def _undoing_on_error(loop: LibraryLoop) -> Iterator[None]:
    """If this block fails, undo the parts that it has loaded. Or the repeated call would start from the latest part,
    and pay for the rest of the training twice."""
    undo = loop.prepare_undo()
    with resetting_weights_on_error(loop.model), resetting_optimizer_on_error(loop.optimizer):
        try:
            yield
        except BaseException:
            undo()
            raise


def _report(run: Run, loop: LibraryLoop, loaded: Sequence[bytes]) -> None:
    """Print the cost, and which part the model holds if that is not the end of the training."""
    early = f" It stopped after {len(loaded):,} of {len(loop.stops):,} parts." if loop.stops[len(loaded) :] else ""
    print_line(f"{run.name!r} is trained and loaded. {describe_cost(run)}.{early}")
    notes = [note for note in map(read_note, loaded) if note is not None]
    if notes[1:] and notes[-1].model != (weights := digest_of(loop.model)):
        for note in [one for one in notes if one.model == weights][-1:]:
            print_line(f"The model is the best part's: `solvent task result` fetches it as {note.name!r}.")
