"""``solvent bench workloads``: the speed-up of data-parallel training, and its recovery from faulty solvers.

`solvent.bench.training.workloads` measures the first. `solvent.bench.market.shard_faults` plays the faults on a
simulated network.
"""

from __future__ import annotations

import os
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from solvent.amounts import format_amount
from solvent.bench.market.harness.accounts import secret_key_of
from solvent.bench.market.harness.market import BOND
from solvent.bench.market.harness.network import NetworkMarket, initial_snapshot
from solvent.bench.market.harness.node_connection import NodeConnection
from solvent.bench.market.shard_faults import FAULTS, HONEST, MALLORY, SOURCE, SUBMITTER, VERIFIERS, Play, make_workload
from solvent.bench.report import Progress, Report, Table, silent
from solvent.bench.training import workloads
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.runtime.state import State

WINDOWS = ("acceptance_blocks", "audit_acceptance_blocks", "verdict_blocks", "dispute_opening_blocks")
PARAMETERS = {"market": dict.fromkeys(WINDOWS, 100), "disputes": {"clock_blocks": 200}}
"""Longer deadlines, because workers act in turn here and each waits for the calls of all others."""


class SimulatedShardMarket:
    """A market among validators in virtual time, as a `ShardMarket`. Mutable."""

    def __init__(self, folder: Path) -> None:
        self.market = NetworkMarket(folder, initial_snapshot((SUBMITTER, MALLORY, *HONEST, *VERIFIERS), PARAMETERS))
        for name in VERIFIERS:
            self.market.join(name, "verifier")

    @property
    def state(self) -> State:
        return self.market.state

    def enter(self, name: str, strategy: SolverStrategy, capacity: int) -> None:
        self.market.workers[name] = Solver(self.market.session(name, "solver"), Offer(10, BOND, capacity), strategy)
        self.market.workers[name].turn()

    def leave(self, name: str, is_dead: bool = False) -> None:
        worker = self.market.workers.pop(name)
        if not is_dead:
            worker.leave()

    def turn(self) -> None:
        head = self.market.machines[0].ledger.head
        self.market.run(lambda: self.market.machines[0].ledger.head != head)


class FaultOutcome(NamedTuple):
    """A scenario's result: the number of ``merges``, whether the model rests only on settled proofs, the scalar
    ``operation`` at which Mallory was refuted, if any, and the units that she has ``lost``."""

    merges: int
    is_proven: bool
    operation: str
    lost: int


def play_faults(folder: Path, progress: Progress = silent) -> dict[str, FaultOutcome]:
    """Play each fault scenario on its own network. The submitter's files also stay in ``folder``."""
    (folder / "model.py").write_text(SOURCE)
    bundle, outcomes = capture(folder / "model.py", folder / "whole", shards=4), {}
    for title, fault in FAULTS.items():
        progress(title)
        market = SimulatedShardMarket(folder / title / "people")
        connection = NodeConnection(market.market, market.market.machines[0])
        with mock.patch.dict(os.environ, XDG_DATA_HOME=str(folder / title)):
            play = Play(market, make_workload(connection, secret_key_of(SUBMITTER), bundle, fault), fault)
            merged, verdict = play.run(), play.verdict()
        operation = verdict.evidence.opcode if verdict else ""
        outcomes[title] = FaultOutcome(len(play.rounds), play.is_proven(merged), operation, play.lost())
    return outcomes


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Measure losses and times and, unless ``quick``, play the fault scenarios."""
    report = workloads.run(quick, progress)
    if quick:
        return report
    with tempfile.TemporaryDirectory() as folder:
        outcomes = play_faults(Path(folder), progress)
    rows = tuple(
        (
            title,
            str(outcome.merges),
            "yes" if outcome.is_proven else "NO",
            outcome.operation or "-",
            format_amount(outcome.lost),
        )
        for title, outcome in outcomes.items()
    )
    table = Table("two rounds of four shards", ("", ">merges", "model proven", "decided at", ">stake lost"), rows)
    figures = report.figures | {"tales": {title: outcome._asdict() for title, outcome in outcomes.items()}}
    return replace(report, figures=figures, tables=(*report.tables, table))
