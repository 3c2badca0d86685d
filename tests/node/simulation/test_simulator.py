"""Networks of validators in virtual time: they agree under trouble, runs repeat exactly, and the checks have teeth."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping

import pytest

from solvent.chain.consensus.evidence import EvidenceBook
from solvent.chain.consensus.finality import Finality
from solvent.chain.effects import Punish
from solvent.node.simulation.disk import MemoryDatabase
from solvent.node.simulation.scenario import Crash, Fault, Joiner, Partition, Scenario, draw_scenario
from solvent.node.simulation.simulator import Simulation, SimulationFailed, simulate
from solvent.node.simulation.world import VerifiedSignatures
from solvent.runtime import crypto

EQUAL = (100_000,) * 4


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["1"])
@pytest.mark.parametrize("seed", range(4))
def test_a_network_survives_the_faults_that_a_seed_draws(seed: int) -> None:
    report = simulate(seed, slots=40)
    assert report.finalized >= 20
    assert report.sets >= 1


@pytest.mark.extended
def test_a_fault_free_network_finalizes_a_block_in_almost_every_slot() -> None:
    report = Simulation(Scenario(1, EQUAL, 24)).run()
    assert report.blocks >= 22
    assert report.finalized >= report.blocks - 3
    assert (report.crashes, report.lies, report.offences) == (0, 0, 0)
    assert report.extrinsics > 5


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["Fault.TWO_VOTES", "Fault.INVALID_BLOCK"])
@pytest.mark.parametrize("fault", list(Fault))
def test_one_liar_among_four_does_not_stop_finality(fault: Fault) -> None:
    report = Simulation(Scenario(2, EQUAL, 30, liars={1: fault}, extrinsic_seconds=0.7)).run()
    assert report.lies > 0
    assert report.finalized >= 10
    if fault in (Fault.TWO_BLOCKS, Fault.TWO_VOTES):
        assert report.offences > 0
        assert report.slashed == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_an_equivocation_that_goes_unpunished_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(EvidenceBook, "build_inherent", lambda self, state: None)
    with pytest.raises(SimulationFailed, match="an equivocation is not punished"):
        Simulation(Scenario(2, EQUAL, 30, liars={1: Fault.TWO_VOTES})).run()


@pytest.mark.extended
@pytest.mark.thorough
def test_a_minority_catches_up_after_a_partition() -> None:
    report = Simulation(Scenario(3, EQUAL, 40, partitions=(Partition(6, 30, (2,)),))).run()
    assert report.recovered_after <= 20


@pytest.mark.extended
def test_nothing_is_final_while_the_network_is_halved_and_finality_resumes_afterwards() -> None:
    simulation = Simulation(Scenario(4, EQUAL, 40, partitions=(Partition(10, 30, (0, 1)),)))
    simulation.run_until(simulation.now + 14)
    heights = [machine.finalized_number for machine in simulation.machines]
    simulation.run_until(simulation.now + 24)
    assert [machine.finalized_number for machine in simulation.machines] == heights
    assert simulation.run().finalized > max(heights)


@pytest.mark.extended
def test_validators_that_all_crash_recover_from_their_disks() -> None:
    crashes = tuple(Crash(node, 10 + node / 10, node, 6) for node in range(4))
    report = Simulation(Scenario(5, EQUAL, 30, crashes=crashes)).run()
    assert report.crashes == 4
    assert report.finalized >= 12


@pytest.mark.story
@pytest.mark.thorough
@pytest.mark.parametrize("seed", [26, 107])
def test_finality_resumes_after_repeated_crashes_and_partitions(seed: int) -> None:
    assert simulate(seed, harsh=True).finalized >= 30


@pytest.mark.extended
def test_an_honest_node_that_penalizes_an_honest_one_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Finality, "on_catch_up", lambda self, data, peer, now: [Punish(peer, 1, "an answer")])
    with pytest.raises(SimulationFailed, match=r"holds 1 points against the honest node\d: an answer"):
        simulate(32, harsh=True)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("warp", [False, True])
def test_a_node_that_joins_late_and_crashes_during_sync_catches_up(warp: bool) -> None:
    plan = Scenario(11, EQUAL, 30, joiners=(Joiner(30, warp),), crashes=(Crash(4, 31, 3, 4), Crash(4, 36, 6, 4)))
    simulation = Simulation(plan)
    simulation.run()
    late = simulation.machines[4]
    assert late.statistics.crashes == 2
    assert late.finalized_number >= 15
    assert (late.ledger.outcome(late.ledger.store.hash_at(3) or b"") is None) == warp


@pytest.mark.extended
@pytest.mark.thorough
def test_the_same_seed_gives_the_same_history_in_any_process() -> None:
    here = simulate(6, slots=20)
    program = "from solvent.node.simulation.simulator import simulate; print(simulate(6, slots=20))"
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        there = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True, env=environment)
        assert there.stdout.decode().strip() == str(here)
    assert simulate(7, slots=20).digest != here.digest


@pytest.mark.extended
def test_cached_signatures_change_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = Scenario(6, EQUAL, 12, liars={2: Fault.TWO_VOTES})
    remembered = Simulation(plan).run()
    monkeypatch.setattr(VerifiedSignatures, "verify", lambda self, *signed: crypto.verify(*signed))
    assert Simulation(plan).run() == remembered


@pytest.mark.extended
def test_a_disk_that_loses_synced_writes_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    write = MemoryDatabase.write

    def forgetful(self: MemoryDatabase, batch: Mapping[bytes, bytes | None], sync: bool = True) -> None:
        write(self, batch, sync=False)

    monkeypatch.setattr(MemoryDatabase, "write", forgetful)
    crashes = tuple(Crash(node, 14, 0, 6) for node in range(4))
    with pytest.raises(SimulationFailed, match=r"^seed 8, after .*(had finalized|equivocation in|genesis)"):
        Simulation(Scenario(8, EQUAL, 30, crashes=crashes)).run()


@pytest.mark.extended
def test_a_network_that_does_not_recover_fails_and_names_its_seed() -> None:
    simulation = Simulation(Scenario(9, EQUAL, 10))
    for machine in simulation.machines[:2]:
        simulation.at(simulation.now + 1.2, machine.crash)
    with pytest.raises(SimulationFailed, match=r"^seed 9, after .*finality has not resumed: node0 down"):
        simulation.run()


def test_plans_are_drawn_from_the_seed_alone_and_their_liars_hold_less_than_a_third() -> None:
    for seed in range(200):
        plan = draw_scenario(seed)
        assert plan == draw_scenario(seed)
        assert 4 <= plan.count <= 7
        assert 3 * sum(plan.stakes[liar] for liar in plan.liars) < sum(plan.stakes)
        assert plan.heals_at < plan.ends_at - 30
