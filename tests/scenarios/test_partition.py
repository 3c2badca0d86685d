"""A network partition in the middle of a dispute: moves are made on a fork that is abandoned, and nothing is lost."""

from __future__ import annotations

from itertools import combinations
from pathlib import Path

import pytest

from solvent.bench.market.adversary_cases import ACCOUNT_NAMES, ADVERSARIES
from solvent.bench.market.adversary_scenarios import small_bundle
from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.network import NetworkMarket, initial_snapshot
from solvent.bench.market.latency import begin_dispute
from solvent.ml.adversaries.strategies import SOLVER
from solvent.node.simulation.machine import Machine
from solvent.runtime.block import header_hash
from solvent.runtime.pallets import disputes, tasks
from solvent.runtime.pallets.disputes import CHALLENGER_WON

APART_SECONDS = 40.0
LEAD = 2
"""Primary blocks by which the majority must be ahead. The lonely validator can be lucky for a while."""


class PartitionedMarket(NetworkMarket):
    """A market whose first validator may lose sight of the others. Mutable."""

    is_torn = False

    def is_cut(self, first: Machine, second: Machine) -> bool:
        return self.is_torn and self.machines[0] in (first, second)

    def tear(self) -> None:
        self.is_torn = True
        for other in self.machines[1:]:
            self.network.disconnect(self.machines[0].name, other.name, self.now)

    def count_lead(self) -> int:
        """Return how many more primary blocks the others' fork has than the first validator's."""
        alone, other = (machine.ledger for machine in self.machines[:2])
        common = alone.hash_at(max(alone.finalized_number, other.finalized_number))
        own, theirs = (ledger._primaries[ledger.head] - ledger._primaries[common] for ledger in (alone, other))
        return theirs - own

    def heal(self) -> None:
        self.is_torn = False
        for first, second in combinations(self.machines, 2):
            self.connect(first, second)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_dispute_outlives_a_fork_with_moves_in_it_and_the_crash_of_a_node(tmp_path: Path) -> None:
    """The solver speaks to the validator that is alone for a while, the verifier to another one. Invariants and the
    money are checked after every block, those of the fork that is left included."""
    market = PartitionedMarket(tmp_path / "market", initial_snapshot(ACCOUNT_NAMES))
    name = begin_dispute(market, small_bundle(tmp_path / "bundle"))
    market.run(lambda: market.dispute().moves >= 4 and market.dispute().waits_for == "defender")

    moves = market.dispute().moves
    market.tear()
    market.run(lambda: market.dispute().moves > moves)
    lonely = market.machines[0].ledger.head_header()
    market.run_until(market.now + APART_SECONDS)
    while market.count_lead() < LEAD:
        market.pass_block(market.machines[1])
    market.heal()
    market.run(lambda: market.machines[0].ledger.hash_at(lonely.number) not in (None, header_hash(lonely)))

    market.machines[0].crash()
    market.machines[0].start()
    market.run(lambda: market.dispute().status != "open")

    assert (market.dispute().status, disputes.VERDICTS.get(market.state, 0).reason) == (CHALLENGER_WON, "wrong_result")
    market.run(lambda: bool(tasks.require_task(market.state, name).slashes))
    task = tasks.require_task(market.state, name)
    assert {one.account: one.amount for one in task.slashes} == {
        account(ADVERSARIES[SOLVER]): task.estimate.solver_lock
    }
