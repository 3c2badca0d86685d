"""Networks whose nodes are too slow for their chain: they slow down, and do not stop."""

from __future__ import annotations

import pytest

from solvent.node.simulation.scenario import SLOT_SECONDS, Scenario
from solvent.node.simulation.simulator import START, Simulation
from solvent.p2p.memory import Link

STRETCH = 20
"""Slots in which finality must move, again and again."""


def overloaded(work_seconds: float) -> Simulation:
    """Four validators that take so long for each piece of work; a block takes some of these."""
    link = Link(0.05, 0.02)
    return Simulation(Scenario(1, (100_000,) * 4, 5 * STRETCH, link, work_seconds=(work_seconds,) * 4))


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize(("work_seconds", "least"), [(1.0, 10), (2.0, 5), (4.0, 2)])
def test_finality_continues_where_a_block_takes_longer_than_its_slot(work_seconds: float, least: int) -> None:
    simulation = overloaded(work_seconds)
    final = 0
    for stretch in range(1, 6):
        simulation.run_until(START + stretch * STRETCH * SLOT_SECONDS)
        ledgers = [machine.ledger for machine in simulation.machines]
        lowest = min(ledger.finalized_number for ledger in ledgers)
        assert lowest >= final + least, f"{lowest - final} blocks became final in stretch {stretch}"
        assert all(ledger.head_number - ledger.finalized_number <= 4 for ledger in ledgers)
        final = lowest


@pytest.mark.extended
@pytest.mark.thorough
def test_an_overloaded_node_defers_extrinsics_and_accepts_them_later() -> None:
    simulation = overloaded(4.0)
    slow_node = simulation.machines[0]
    moments = 0
    for second in range(2, 100):
        simulation.run_until(START + second)
        assert slow_node.chain is not None
        moments += slow_node.chain.importer.is_overloaded(simulation.now)
    assert moments > 20
    simulation.run_until(START + 300)
    included = [
        len(block.body) - 2
        for number in range(1, slow_node.ledger.finalized_number + 1)
        if (block := slow_node.ledger.block(slow_node.ledger.hash_at(number) or b"")) is not None
    ]
    assert sum(included) >= simulation.extrinsics // 2
    assert included.count(0) < len(included) // 2, "authors that start late must not make empty blocks"
