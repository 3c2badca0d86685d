"""`Collector` waits for the tasks of a run's current round, downloads their models and journals the finished round."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from solvent.amounts import show_amount
from solvent.ml.progress import stage
from solvent.ml.submitter.accounting.journal import CHOSEN_TASK, Entry
from solvent.ml.submitter.engine.context import RunContext
from solvent.ml.submitter.engine.settlement import record_costs
from solvent.ml.submitter.errors import NoResult, PartFailed
from solvent.ml.submitter.events import Event, RoundFinished, TaskProgress, TaskReplaced
from solvent.ml.submitter.plan import Finished, Job, Round
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.submitter.retry import Waiting, is_transient
from solvent.ml.submitter.tasks.results import PROVEN, End, find_end, forget_end
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.snapshots import Snapshot
from solvent.ml.training.updates import ENDS
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.storage import TRAINING

REPORT_SECONDS = 2.0
"""The interval between two reports of a task that does not change."""
DOWNLOAD_POLLS = 64
"""A settled task counts as lost if its final state is still missing after this many polls."""
UNREAD_CHECKPOINTS = "unread"
"""The key in `Journal.extras` of how many of the first `Job.checkpoints` nobody will read."""


class _Report(NamedTuple):
    """The snapshot that was last reported for a task, and when, by `time.monotonic`."""

    snapshot: Snapshot
    time: float


@dataclass
class _Tally:
    """The results of one poll of a round. A job that is in neither field is still running. Mutable."""

    arrived: dict[str, Finished] = field(default_factory=dict)
    """The tasks whose final state is on this machine, by key."""
    lost: dict[Job, str] = field(default_factory=dict)
    """The jobs whose task ended without a usable model, each with the reason."""


class Collector:
    """Polls a run's tasks. Mutable: it has the timers and retry counts, which start again in a new process."""

    def __init__(self) -> None:
        self._reports: dict[bytes, _Report] = {}
        self._missed_polls = Counter[tuple[bytes, bytes]]()
        """By task id and final state root: the polls at which that state was missing."""
        self._checkpoint_polls = Counter[tuple[bytes, int]]()
        """By task id and attempt: the polls since its final state has arrived."""
        self._with_checkpoints: set[tuple[bytes, int]] = set()
        """The task ids and attempts of which all wanted checkpoints have arrived."""
        self._replaced: set[tuple[int, str]] = set()
        """The round and key of each job whose lost task this process has replaced."""
        self.restart_clock()

    def restart_clock(self) -> None:
        """Start timing a new round."""
        self._round_began = time.monotonic()
        self._straggler_deadline = math.inf

    def collect(
        self, context: RunContext, jobs: Sequence[Job], patience: float, threads: int
    ) -> Generator[Event, None, bool]:
        """Poll the current round's tasks once, and return whether the round has finished.

        ``patience`` and ``threads`` are those of `Run`. Raises `PartFailed` if too many tasks are lost.
        """
        round_number = context.journal.current_round
        entries = context.journal.current_entries
        required = context.builder.plan.count_required(len(jobs))

        tally = yield from self._poll(context, jobs, entries)
        if len(tally.arrived) < required:
            yield from self._replace_lost_tasks(context, tally, entries)
            if len(jobs) - len(tally.lost) < required:
                job, reason = tally.lost.popitem()
                raise self._build_failure(entries[job.key], reason)
            return False

        now = time.monotonic()
        seconds = now - self._round_began
        self._straggler_deadline = min(self._straggler_deadline, now + patience * seconds)
        has_stragglers = len(tally.arrived) + len(tally.lost) < len(jobs)
        if has_stragglers and now < self._straggler_deadline:
            return False

        with stage("scoring"):
            finished_round = replace(context.builder.score(tally.arrived, threads), seconds=seconds)
        _journal_round(context, finished_round)
        self.restart_clock()
        title = context.builder.title(round_number, finished_round)
        yield RoundFinished(round_number, title, finished_round, late=len(jobs) - len(tally.arrived))
        return True

    def report(self, context: RunContext, entry: Entry, snapshot: Snapshot) -> Iterator[TaskProgress]:
        """Yield a task's progress if it has changed, or if `REPORT_SECONDS` have passed since the last report."""
        last = self._reports.get(entry.task)
        if last is not None and last.snapshot == snapshot and time.monotonic() - last.time < REPORT_SECONDS:
            return
        self._reports[entry.task] = _Report(snapshot, time.monotonic())
        if ENDS in snapshot.task.spec.scalar_names:  # gradients are accumulated, so not every step is an update
            bundle = context.builder.bundles.get(entry.key, context.builder.bundle)
            snapshot = replace(snapshot, update_ends=bundle.update_ends)
        yield TaskProgress(entry.name, entry.key, snapshot)

    def _poll(
        self, context: RunContext, jobs: Sequence[Job], entries: Mapping[str, Entry]
    ) -> Generator[Event, None, _Tally]:
        """Report each job's task, and download the final states that the next round may start from."""
        tally = _Tally()
        context.key_watch.rotate_exposed()
        snapshots = context.watcher.poll([entries[job.key].task for job in jobs])
        ended = {task_id for task_id, snapshot in snapshots.items() if snapshot is not None and snapshot.over}
        if any(entry.task in ended and entry.paid is None for entry in entries.values()):
            record_costs(context)  # now, since the ending may fail the run
        context.seen_running = snapshots.keys() - ended
        yield from context.watcher.absence.advise([task for task, seen in snapshots.items() if seen and not seen.over])
        for job in jobs:
            entry = entries[job.key]
            snapshot = snapshots[entry.task]
            if snapshot is None:  # it has ended, but in a block that is not final yet
                continue
            yield from context.watcher.advise(entry.task, snapshot)
            yield from self.report(context, entry, snapshot)

            if snapshot.task.status == TRAINING and not context.delivery.is_missing(entry.task):
                continue  # it has no proof yet, so asking the node for one would only slow most polls down

            # Only an interim task counts before it settles, and only with its state: the solver may withhold that.
            is_delivered = context.delivery.has_downloaded(entry.task, snapshot.task)
            if not is_delivered:
                is_delivered = yield from context.delivery.secure(entry.task)
            if job.checkpoints and is_delivered:
                self._download_checkpoints(context, job, entry, snapshot.task.attempt)
            is_usable = snapshot.over or (job.is_interim and is_delivered)
            end = None
            if snapshot.task.status in PROVEN and is_usable:
                end = find_end(context.client, entry.task, waits=snapshot.over)
            if end is None:
                if snapshot.over:
                    tally.lost[job] = _describe_ending(snapshot)
                continue

            is_downloaded = yield from self._download(context, entry, end)
            if is_downloaded:
                if end.is_settled:
                    require_audited(context.client, entry.task)
                last_step = snapshot.task.spec.first_step + snapshot.task.spec.steps
                tally.arrived[job.key] = Finished(job, entry.task, last_step, end.root, snapshot.loss)
            elif snapshot.over and self._missed_polls[entry.task, end.root] >= DOWNLOAD_POLLS:
                tally.lost[job] = "has a state that cannot be fetched"
        return tally

    def _download(self, context: RunContext, entry: Entry, end: End) -> Generator[Waiting, None, bool]:
        """Return whether a task's final state is on this machine. Downloads that fail are retried with backoff."""
        missed = self._missed_polls[entry.task, end.root]
        if _is_power_of_two(missed + 1):  # try at the 1st, 2nd, 4th, 8th ... poll
            try:
                context.builder.fetch(entry.task, end)
            except SolventError as error:
                # Then the node or this machine is at fault, such as for a missing key. That must not lose the task.
                if is_transient(error) or isinstance(error, NoResult):
                    raise
                if missed == 0:
                    yield Waiting(f"The state of {entry.name} cannot be fetched ({error}); trying again.")
            else:
                return True
        self._missed_polls[entry.task, end.root] += 1
        return False

    def _download_checkpoints(self, context: RunContext, job: Job, entry: Entry, attempt: int) -> None:
        """Download a job's checkpoints while its solver still serves them. The first try asks it to upload them."""
        if (entry.task, attempt) in self._with_checkpoints:
            return
        if _is_power_of_two(self._checkpoint_polls[entry.task, attempt] + 1):
            end = find_end(context.client, entry.task, waits=False)
            if end is None:  # its proof is not final yet, which is no failed try
                return
            final = context.builder.fetch(entry.task, end)
            unread = int(context.journal.extras.get(UNREAD_CHECKPOINTS, 0))
            if context.builder.open_checkpoints(final).download(job.checkpoints[unread:]):
                self._with_checkpoints.add((entry.task, attempt))
        self._checkpoint_polls[entry.task, attempt] += 1

    def _replace_lost_tasks(
        self, context: RunContext, tally: _Tally, entries: Mapping[str, Entry]
    ) -> Iterator[TaskReplaced]:
        """Drop lost interim tasks, once for each job. The job then has no entry, so the next pass submits it again."""
        for job in list(tally.lost):
            entry = entries[job.key]
            if not job.is_interim or (entry.round, job.key) in self._replaced:
                continue
            self._replaced.add((entry.round, job.key))
            entry.is_dropped = True
            context.save()
            reason = tally.lost.pop(job)
            yield TaskReplaced(entry.name, reason)

    def _build_failure(self, entry: Entry, reason: str) -> PartFailed:
        task = self._reports[entry.task].snapshot.task
        cost = show_amount(paid_for(task))
        return PartFailed(f"{entry.name}, task 0x{entry.task.hex()}, {reason}; that cost {cost} plus fees", task.spec)


def _journal_round(context: RunContext, finished_round: Round) -> None:
    """Make a round's result permanent, and free the states that no later round starts from."""
    rounds = context.journal.rounds
    record_costs(context)
    rounds.append(finished_round)
    context.journal.extras.pop(CHOSEN_TASK, None)  # the run has gone beyond the end at which its trainer chose
    context.save()

    # This comes after the write: a process that resumed before it would need the previous round's states.
    context.builder.release(rounds)
    if len(rounds) >= 2 and not context.builder.plan.keeps_states:
        for finished in rounds[-2].tasks.values():
            forget_end(finished.task)


def _describe_ending(snapshot: Snapshot) -> str:
    ending = f"ended as {snapshot.task.status}"
    return f"{ending}: {snapshot.failure}" if snapshot.failure else ending


def _is_power_of_two(number: int) -> bool:
    return number.bit_count() == 1
