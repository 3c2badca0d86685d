"""A market in this process on which `solvent.train` can be called, with real workers and certificates."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import pytest

from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.bench.market.shards import InTurns
from solvent.client import Client
from solvent.ml.submitter import Request, Submitter, waiting
from solvent.ml.submitter.names import read_note
from solvent.runtime.pallets import tasks
from tests.certificates.chains import start_development


class Notebook:
    """A submitter's machine, and a chain of a runtime ``version`` (by default the draft). Mutable."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch, version: int = 0) -> None:
        self.folder, self._monkeypatch = folder, monkeypatch
        monkeypatch.setattr(waiting, "FIRST_PAUSE", 0.0)
        self.move_to("home")
        self.site = start_development(folder / "market", version)
        self.client = cast(Client, InTurns(self.site.market.connection(SUBMITTER), self._turn))
        self.me = Submitter(SUBMITTER, self.client)
        self.terms: dict[str, Any] = {"account": self.me, "limit": 50, "request": Request(price_limit=10)}
        """The keywords of `solvent.train` for this market."""

    def _turn(self) -> None:
        if not any([worker.turn() for worker in self.site.market.workers.values()]):  # noqa: C419 - all take a turn
            self.site.market.pass_block()

    def move_to(self, machine: str) -> None:
        """Continue on the machine of this name, which has only its own files."""
        self._monkeypatch.setenv("XDG_DATA_HOME", str(self.folder / machine))

    @property
    def tasks(self) -> dict[bytes, tasks.TaskSpec]:
        """The tasks on chain, in the order in which this machine submitted them."""
        found = sorted(self.client.items(tasks.TASKS), key=lambda one: getattr(read_note(one[0]), "written", 0))
        return {name: task.spec for name, task in found}

    def close(self) -> None:
        self.me.close()
