"""Fault scenarios of data-parallel training: a solver disappears, cheats in a shard, or cheats in a merge.

The shipped solvers, verifiers and submitter play them. Mallory is the only solver until she has a task; then honest
solvers join. Every segment is audited. The chain's state shows whether the final model rests on settled proofs.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Protocol, cast

from solvent.bench.market.harness.accounts import account
from solvent.errors import RpcFailed, WaitTimedOut
from solvent.ml.adversaries.cheats import Corrupt, FalseStart
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter.events import RoundFinished
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run
from solvent.ml.training.bundle import Bundle
from solvent.ml.workloads.shards import MERGED, Shards
from solvent.rpc.errors import METHOD_NOT_FOUND
from solvent.runtime.crypto import from_ss58
from solvent.runtime.dispute.records import Verdict
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.state import State

MALLORY = "Mallory"
HONEST = ("Solver1", "Solver2")
VERIFIERS = ("Verifier1", "Verifier2")
SUBMITTER = "Submitter"
ROUNDS = 2
REQUEST = Request(audits=100, checkpoint_interval=2, price_limit=100)
SOURCE = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (x[:, 0] > 0.5).astype("int32")
    return {"x": x, "y": y}, {"x": x[::2], "y": y[::2]}
BATCH_SIZE, STEPS = 20, 16
def build():
    model = nn.Sequential(nn.Linear(6, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 2))
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.05)
"""


class ShardMarket(Protocol):
    """The market on which a training is played."""

    @property
    def state(self) -> State:
        """The chain's state after the best block."""

    def enter(self, name: str, strategy: SolverStrategy, capacity: int) -> None:
        """Start or restart a solver."""

    def leave(self, name: str, is_dead: bool = False) -> None:
        """Stop a solver. Unless it ``is_dead``, it pauses its ask first."""

    def turn(self) -> None:
        """Give every worker a turn, or let time pass."""


class Fault(NamedTuple):
    """A fault scenario: Mallory joins in round ``begins`` and follows a ``strategy``, or ``dies`` during her task."""

    strategy: SolverStrategy
    begins: int = 0
    dies: bool = False


FAULTS = {
    "a solver vanishes": Fault(SolverStrategy(), dies=True),
    "a cheat in a shard": Fault(Corrupt()),
    "a cheat in a merge": Fault(FalseStart(), begins=1),
}


@dataclass
class Play:
    """A training in four shards of which Mallory has one. Mutable."""

    market: ShardMarket
    workload: Run
    fault: Fault
    faulty_task: bytes = b""
    """The task that she took."""
    is_out: bool = False
    """Whether she is gone."""
    rounds: list[RoundFinished] = field(default_factory=list)
    """Every merged round. A round that was merged again appears again."""

    def run(self) -> bytes:
        """Play to the end, and return the id of the last merge."""
        cast(TurnTakingClient, self.workload.client).turn = self.turn
        self._invite(0)
        for event in self.workload.rounds():
            if MERGED not in event.round.tasks:
                self.rounds.append(event)
                self._invite(event.number + 1)
        return self.workload.result().name

    def _invite(self, number: int) -> None:
        """Make Mallory the only solver before her round. Before any other, start the honest ones."""
        if self.faulty_task or number != self.fault.begins:
            if number == 0:
                self._start_honest_solvers()
            return
        if number:
            # A solver that leaves before its model is stored loses its proof, and Mallory would get that task instead.
            while self._is_model_awaited():
                self.market.turn()
            for name in HONEST:
                self.market.leave(name)
        self.market.enter(MALLORY, self.fault.strategy, 1)

    def _is_model_awaited(self) -> bool:
        state = self.market.state
        return any(tasks.awaits_model(state, task_id) for task_id in tasks.TASKS.keys(state))

    def _start_honest_solvers(self) -> None:
        for name in HONEST:
            self.market.enter(name, SolverStrategy(), 4)

    def turn(self) -> None:
        """Give everybody a turn. Honest solvers join once Mallory has a task, and she leaves once she has lost."""
        self.market.turn()
        if not self.is_out and self.verdict() is not None:
            self.market.leave(MALLORY, is_dead=True)
            self.is_out = True
        if not self.faulty_task:
            listed = tasks.TASKS.items(self.market.state)
            self.faulty_task = next((task_id for task_id, task in listed if task.solver == account(MALLORY)), b"")
            if self.faulty_task:
                if self.fault.dies:
                    self.market.leave(MALLORY, is_dead=True)
                    self.is_out = True
                self._start_honest_solvers()

    def verdict(self) -> Verdict | None:
        """Return the chain's verdict on Mallory's proof, if there is one."""
        state = self.market.state
        for number, dispute in disputes.DISPUTES.items(state):
            if dispute.defender == account(MALLORY):
                verdict = disputes.VERDICTS.get(state, number)
                if verdict:
                    return verdict
        return None

    def lost(self) -> int:
        """Return Mallory's slashed stake, in units."""
        task = tasks.require_task(self.market.state, self.faulty_task)
        return sum(slash.amount for slash in task.slashes if slash.account == account(MALLORY))

    def is_proven(self, task_id: bytes) -> bool:
        """Return whether a task and all its bases have settled in the states that it used."""
        state = self.market.state
        bases = proofs.ORIGINS.get(state, task_id) or ()
        is_settled = tasks.require_task(state, task_id).status == tasks.TaskStatus.SETTLED
        return (
            is_settled
            and proofs.find_footing(state, task_id) == "proven"
            and all(self.is_proven(origin.base) for origin in bases)
        )


class TurnTakingClient:
    """A harness's connection as a `Run` needs it: while the run waits for a block, the others take a ``turn``."""

    url = "in-process"

    def __init__(self, connection: Any, turn: Callable[[], object] = lambda: None) -> None:
        self.connection = connection
        self.turn = turn

    def __getattr__(self, name: str) -> Any:
        return getattr(self.connection, name)

    def call(self, method: str, *params: Any) -> Any:
        """Answer as a node without an index whose mempool is empty, and whose disk has no limit."""
        if method == "blobs_quota":
            return {"quota": 2**60, "capacity": 2**60, "room": 2**60, "used": 0, "covered": 0, "followsDisk": False}
        if method != "system_accountNextIndex":
            raise RpcFailed(METHOD_NOT_FOUND, f"no method {method}")
        return self.connection.read(system.NONCES, from_ss58(params[0])) or 0

    def subscribe(self, method: str) -> TurnTakingClient:
        return self

    def next_within(self, seconds: float) -> None:
        self.turn()
        raise WaitTimedOut("the turn is over")

    def __enter__(self) -> TurnTakingClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Do nothing, since there is no socket."""


def make_workload(client: Any, submitter: bytes, bundle: Bundle, fault: Fault, request: Request = REQUEST) -> Run:
    """Start a run in four shards, with a quorum of three. If Mallory joins in a later round the quorum is four, so
    that no task of the first round is left for her."""

    def copy(folder: Path, *_: object) -> Bundle:
        return Bundle.open(shutil.copytree(bundle.folder, folder))

    plan = Shards(4, ROUNDS, "mean", quorum=4 if fault.begins else 3)
    run = Run.create(submitter, cast(Any, TurnTakingClient(client)), copy, plan, request, "play")
    run.patience = 0.0
    run.start(3 * run.quote.total)
    return run
