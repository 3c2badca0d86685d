"""Stopping a worker: ``solvent worker finish``, and what a worker says about switching its machine off."""

from __future__ import annotations

import time
from pathlib import Path

from solvent.cli.output import fail, say
from solvent.cli.worker_folders import is_worker_running, list_worker_folders
from solvent.client import Client
from solvent.ml.workers.outage.finishing import ask_to_finish, is_finishing
from solvent.ml.workers.outage.switching_off import fetch_outlook
from solvent.ml.workers.service.departure import POLL_SECONDS
from solvent.ml.workers.service.session import Session, Worker
from solvent.runtime.errors import SolventError

ANSWER_SECONDS = 3.0
"""How long a stopping worker waits for each answer of its node about what is at stake."""


def finish_workers(work_dir: Path) -> None:
    """Tell the running workers of a work directory to finish. Exit with an error if there are none."""
    told = 0
    for folder in list_worker_folders(work_dir):
        if not is_worker_running(folder):
            continue
        ask_to_finish(folder)
        told += 1
        say(f"Told the {folder.parent.name} {folder.name} to take no new work, and to stop once it has none.")
    if not told:
        fail(f"no worker is running in {work_dir}: run this on the worker's machine, with its --work-dir")
    say("Keep the machine on until then. `solvent worker status ACCOUNT` lists what is still open.")


def idle_after_finishing(session: Session) -> None:
    """Wait until a worker that has finished is stopped. Its supervisor would restart it, and it would take jobs."""
    if is_finishing(session.folder) and not session.stopped():
        session.log.event("finished")
        while not session.stopped():
            time.sleep(POLL_SECONDS)


class Farewell:
    """Takes a stopping worker out of the draw, and logs what it leaves at stake. Mutable."""

    def __init__(self, worker: Worker, role: str, client: Client) -> None:
        self._worker = worker
        self._role = role
        self._client = client
        self._reported: list[tuple[bytes, str]] | None = None

    def begin(self) -> None:
        """Pause the ask, and report. A supervisor may kill the process before its jobs have stopped."""
        try:
            self._worker.leave()
        except SolventError as error:  # the node is away, or the proxy key was revoked
            self._worker.session.log.warn("left_unannounced", error=str(error))
        self._report()

    def end(self) -> None:
        """Report again if the jobs' last calls have changed the obligations."""
        if self._reported is not None:
            self._report()

    def _report(self) -> None:
        session = self._worker.session
        try:
            with Client(self._client.active_url, ANSWER_SECONDS, patience=0.0, rate_patience=ANSWER_SECONDS) as client:
                outlook = fetch_outlook(client, session.account, (self._role,))
        except SolventError as error:
            reason = str(error).partition("; ")[0]
            advice = f"Ask another node with `solvent worker status {session.address} --url URL`"
            line = f"Cannot tell whether it is safe to switch off: {reason}. {advice}."
            session.log.warn("switching_off", line=line, safe=False)
            return
        obligations = [(obligation.task, obligation.duty) for obligation in outlook.obligations]
        if obligations == self._reported:
            return
        self._reported = obligations
        is_safe = outlook.is_safe and not outlook.open_asks
        log = session.log.event if is_safe else session.log.warn
        for line in outlook.describe(f"this {self._role}", stopped=(self._role,)):
            log("switching_off", line=line, safe=is_safe)
        if obligations:
            advice = "To finish the work first, start it again and run `solvent worker finish`."
            log("switching_off", line=advice, safe=is_safe)
