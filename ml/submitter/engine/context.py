"""`RunContext`: what the stages of a run share while this process holds the run's lock."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from solvent.client import Client
from solvent.extrinsics.sending import send_and_wait
from solvent.ml.submitter.accounting.budget import Budget
from solvent.ml.submitter.accounting.journal import Journal
from solvent.ml.submitter.engine.builder import Builder
from solvent.ml.submitter.plan import Job
from solvent.ml.submitter.tasks.dev_failures import WorkerWatch
from solvent.ml.submitter.tasks.key_rotation import KeyWatch
from solvent.ml.submitter.tasks.snapshots import Watcher
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import tasks


class RunContext:
    """A locked run's journal, and its connections to the chain. Mutable: the stages change the journal and `save` it.

    Read the chain through ``client``, but send every call through ``budget``, which journals it first.
    """

    def __init__(self, client: Client, secret_key: bytes, folder: Path, journal: Journal, builder: Builder) -> None:
        from solvent.ml.submitter.outputs.delivery import Delivery  # it imports the workers, which is slow

        self.client = client
        self.secret_key = secret_key
        self.folder = folder
        self.journal = journal
        self.builder = builder
        self.budget = Budget(client, journal, self.save, signer=public_key(secret_key))
        self.key_watch = KeyWatch.of_readers(client, secret_key, builder.request.readers, self.budget)
        self.delivery = Delivery(client, secret_key, self.budget, builder.fetch)
        self.watcher = Watcher(client)
        self._worker_watch = WorkerWatch(client, self._cancel)
        self.seen_running: set[bytes] = set()
        """The tasks that a poll has found running since the costs were last recorded."""

    def save(self) -> None:
        """Replace the journal on disk. A crash leaves either the old file or the new one."""
        self.journal.write(self.folder)

    def list_jobs(self) -> Sequence[Job]:
        """Return the jobs of the current round; none if the plan has ended."""
        return self.builder.plan.next(self.builder.schedules, self.journal.rounds)

    def check_workers(self) -> None:
        """Raise `DevChainFailed` if a development chain's workers will not finish one of the run's open tasks."""
        open_tasks = [entry.task for entry in self.journal.entries if entry.paid is None and not entry.is_dropped]
        self._worker_watch.check(open_tasks)

    def _cancel(self, task_id: bytes) -> bool:
        return send_and_wait(self.budget, self.secret_key, "tasks", tasks.Cancel(task_id)).ok
