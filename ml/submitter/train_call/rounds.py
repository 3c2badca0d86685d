"""Following the run of a call of `solvent.train` until a round has its model."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from shlex import quote

from solvent.development import describe_interruption
from solvent.ml.submitter.errors import NoResult, PartFailed
from solvent.ml.submitter.events import TaskProgress, TaskReplaced
from solvent.ml.submitter.plan import CheckpointStops
from solvent.ml.submitter.retry import Waiting, patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.train_call.training_bar import TrainingBar


def await_round(run: Run, number: int, display: TrainingBar, validate: Callable[[], None] = lambda: None) -> None:
    """Show a run's progress until round ``number`` has its model. Nothing is paid for a later round.

    :param validate: is called after each event, and may raise before the run pays for anything else.
    """
    with explaining_interruption(run):
        if len(run.journal.rounds) <= number:
            _run_until_round(run, number, display, validate)


def follow_round(run: Run, number: int, display: TrainingBar) -> Trained:
    """Do as `await_round`, and return the round's model."""
    await_round(run, number, display)
    with explaining_interruption(run):
        best = run.journal.rounds[number].ranking[0]
        if not best.job.is_interim:  # an earlier release may have journaled the round
            patiently(run.client, partial(require_audited, run.client, best.task))
        final = patiently(run.client, partial(run.builder.read_end, best))
        return replace(run.trained(best), state=final.view_end())  # with the roots from its download


@contextmanager
def explaining_interruption(run: Run) -> Iterator[None]:
    """Say how a run continues if this block is interrupted, or its task fails."""
    try:
        yield
    except PartFailed as error:
        raise NoResult(f"{error}; the same call submits it again") from None
    except KeyboardInterrupt:
        advice = f"Repeat the call to resume, or follow it with `solvent task watch {quote(run.name)}`"
        if isinstance(run.plan, CheckpointStops):  # `task watch` downloads only the final model
            advice = (
                f"Repeat the call, or run `solvent task resume {quote(run.name)}`, before it settles: after that, the "
                "trainer's checkpoints have to be computed on this machine"
            )
        raise KeyboardInterrupt(describe_interruption(run.client.url, run.name, advice)) from None


def _run_until_round(run: Run, number: int, display: TrainingBar, validate: Callable[[], None]) -> None:
    with run.editing() as journal:
        journal.is_finished = False  # an earlier call may have stopped early
    with closing(run.follow()) as events, display.ticking():
        for event in events:
            validate()
            if len(run.journal.rounds) > number:
                break  # a run pays only while it is iterated
            if isinstance(event, TaskProgress | TaskReplaced | Waiting):
                display(event)
    with run.editing() as journal:
        # Only the caller knows whether another part is wanted. A finished run's model has settled.
        journal.is_finished = not journal.rounds[number].ranking[0].job.is_interim
