"""A market in this process on which `solvent.train` can be called, with real workers and certificates."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.bench.market.harness.market import BOND
from solvent.bench.market.shard_faults import TurnTakingClient
from solvent.client import Client
from solvent.ml.submitter import Request, Submitter, retry
from solvent.ml.submitter.accounting.task_names import read_note
from solvent.runtime.pallets import balances, tasks
from tests.solvent.certificates.chains import SOLVER, Site, start_development

HONEST_SOLVER = "//Honest"


class _WithProofs(TurnTakingClient):
    """A connection that also serves what a certificate needs, from the client of a ``node``."""

    def __init__(self, connection: Any, turn: Callable[[], object], node: Client) -> None:
        super().__init__(connection, turn)
        self._node = node
        self.batch = node.batch
        self.header = node.header
        self.finalized_hash = node.finalized_hash

    def call(self, method: str, *params: Any) -> Any:
        is_served = method.startswith("grandpa_") or method in (
            "chain_getGenesis",
            "chain_getBlockHash",
            "system_rules",
        )
        return self._node.call(method, *params) if is_served else super().call(method, *params)


class Notebook:
    """A submitter's machine, and a ``site`` or a new chain of a runtime ``version`` (default: the draft). Mutable."""

    def __init__(
        self, folder: Path, monkeypatch: pytest.MonkeyPatch, version: int = 0, site: Site | None = None
    ) -> None:
        self.folder, self._monkeypatch = folder, monkeypatch
        monkeypatch.setattr(retry, "FIRST_PAUSE", 0.0)
        self._has_corrupt_solver = False
        self.move_to("home")
        self.site = site or start_development(folder / "market", version)
        connection = self.site.market.connection(SUBMITTER)
        self.client = cast(Client, _WithProofs(connection, self._turn, self.site.client))
        self.me = Submitter(SUBMITTER, self.client)
        self.terms: dict[str, Any] = {"account": self.me, "budget": 50, "request": Request(price_limit=10)}
        """The keywords of `solvent.train` for this market."""

    def _turn(self) -> None:
        if self._has_corrupt_solver:
            self._replace_slashed_solver()
        self.site.market._round(self.site.market.number + 1)

    def wait_for(self, condition: Callable[[], bool], most_turns: int = 2000) -> None:
        """Let the market run without the submitter until a condition holds."""
        for _ in range(most_turns):
            if condition():
                return
            self._turn()
        pytest.fail(f"the market did not get there in {most_turns} turns")

    def corrupt_solver(self, step: int) -> None:
        """Make the only solver err at a step of each task. An honest one takes its place once it is slashed."""
        market = self.site.market
        market.session(SOLVER, "solver").call("balances", balances.Transfer(account(HONEST_SOLVER), 2 * BOND))
        market.solver(SOLVER, "corrupt", step=step)
        self._has_corrupt_solver = True

    def _replace_slashed_solver(self) -> None:
        market = self.site.market
        if SOLVER in market.workers and any(task.slashes for _, task in self.client.items(tasks.TASKS)):
            market.leave(SOLVER)
            market.solver(HONEST_SOLVER)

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
