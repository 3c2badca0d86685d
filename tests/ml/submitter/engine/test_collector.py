"""A task that is training is asked for its model only if an earlier solver has failed to deliver one."""

from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from solvent.ml.submitter.engine.collector import Collector
from solvent.ml.submitter.plan import Job
from solvent.ml.submitter.retry import Waiting
from solvent.ml.submitter.tasks.snapshots import Snapshot

TASK = bytes(32)
NOTICE = Waiting("The solver did not deliver the model.")


@pytest.mark.parametrize(
    ("status", "is_missing", "is_secured"),
    [("training", False, False), ("training", True, True), ("assigned", False, True), ("proved", False, True)],
)
def test_only_a_training_task_without_a_missing_model_is_not_secured(status, is_missing, is_secured):
    job = Job(until=10)
    task = SimpleNamespace(status=status, spec=SimpleNamespace(scalar_names=()))
    context = MagicMock()
    context.journal.current_entries = {job.key: SimpleNamespace(task=TASK, name="net", key=job.key)}
    context.builder.plan.count_required.return_value = 1
    context.watcher.poll.return_value = {TASK: Snapshot(task, 0, None, None)}
    context.delivery.is_missing.return_value = is_missing
    context.delivery.has_downloaded.return_value = False
    context.delivery.secure.return_value = [NOTICE]

    events = list(Collector().collect(context, [job], patience=1, threads=1))

    assert (NOTICE in events) == is_secured


def test_checkpoints_are_asked_for_until_those_of_an_attempt_have_arrived(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.submitter.engine.collector.find_end", MagicMock())
    context = MagicMock()
    download = context.builder.open_checkpoints.return_value.download
    download.side_effect = [False, True, True]
    collector = Collector()
    for attempt, downloads in ((1, 2), (2, 3)):
        for _ in range(16):
            collector._download_checkpoints(context, Job(until=10), MagicMock(task=TASK), attempt)
        assert download.call_count == downloads
