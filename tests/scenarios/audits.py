"""A verifier with several job slots on the in-process market."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from solvent.bench.market.harness.tasks import TinyTask
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources.compute import Compute
from solvent.ml.workers.service.jobs import ThreadedJobs, Work
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.ml.workers.verifier import Verifier
from tests.scenarios.market import BOND, Market
from tests.scenarios.tiny import tiny_task


class Slots(ThreadedJobs):
    """Has job slots, but runs a job in the worker's turn."""

    def run(self, task_id: bytes, work: Work, heavy: bool = False) -> bool:
        return work()


class Audit:
    """A task of three segments, and a verifier with so many job slots that has accepted its audit. Mutable."""

    def __init__(
        self,
        folder: Path,
        slots: int,
        task: TinyTask | None = None,
        open_cluster: Callable[[EventLog], Compute | None] = lambda log: None,
        **solver: Any,
    ) -> None:
        self.market = Market(folder)
        session = self.market.session("//Verifier1", "verifier")
        self.session = replace(session, jobs=Slots(slots, session.log), cluster=open_cluster(session.log))
        self.verifier = self.market._join("//Verifier1", Verifier(self.session, Offer(10, BOND, 2, tolerant=True)))
        self.market.solver("//Solver1", **solver)
        self.task_id = self.market.submit(task or tiny_task())
        self.market.run(lambda: "audit_accepted" in self.session.log.names())

    def list_events(self, name: str) -> list[dict[str, Any]]:
        return [fields for event, fields in self.session.log.recent if event == name]

    def give_verdict(self) -> list[int]:
        """Run until the verdict, and return the segment that it fails, if any. Nothing is left running or borrowed."""
        self.market.run(lambda: bool(self.list_events("verdict")))
        assert not self.session.compute.busy
        assert self.session.reservations._borrowed == 0
        return list(self.list_events("verdict")[0]["failed"])

    def limit_memory(self, replays: float) -> None:
        reservations = self.session.reservations
        reservations.limits = replace(reservations.limits, memory=int(replays * reservations.reserved_memory()))
