"""Validators' nodes that are switched off and on in a simulated network."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from solvent.chain.consensus.presence import RECENT_SLOTS, PresenceNotice
from solvent.chain.network_node import NodeEffect
from solvent.chain.pool import PoolLimits
from solvent.node.simulation import simulator
from solvent.node.simulation.checks import check_agreement, check_state
from solvent.node.simulation.genesis import session_signer, validator_genesis
from solvent.node.simulation.machine import Machine
from solvent.node.simulation.scenario import SLOT_SECONDS, Joiner, Scenario
from solvent.node.simulation.simulator import Simulation
from solvent.p2p.memory import Link
from solvent.runtime.block import IMMORTAL, sign_extrinsic
from solvent.runtime.codec import encode
from solvent.runtime.pallets import balances, session, staking, system
from solvent.runtime.pallets.staking import presence
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import import_runtime, newest_version
from solvent.runtime.state import State
from tests.support.chain import account, build_call, secret_key_of

pytestmark = pytest.mark.extended

SILENCE = 30
SMALL = account("//Validator//2")
SMALL_KEY = session_signer(2).public


class Network(Simulation):
    """Two large validators and a small one. Mutable."""

    def __init__(self, joiners: tuple[Joiner, ...] = (), **genesis: object) -> None:
        """``genesis`` replaces entries of the genesis file."""
        scenario = Scenario(1, (100_000, 100_000, 1_000), 0, Link(0.05, 0.02), joiners=joiners, extrinsic_seconds=1e9)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(simulator, "validator_genesis", lambda one: validator_genesis(one) | genesis)
            super().__init__(scenario)
        self.small = self.machines[2]
        self.run_slots(3)

    @property
    def state(self) -> State:
        return self.machines[0].ledger.state()

    def run_slots(self, slots: int) -> None:
        self.run_until(self.now + slots * SLOT_SECONDS)

    def wait(self, is_done: Callable[[], bool], slots: int) -> None:
        for _ in range(slots):
            self.run_slots(1)
            if is_done():
                return
        pytest.fail(f"not within {slots} slots")

    def remove_small(self) -> None:
        self.small.crash()
        self.wait(lambda: len(session.MEMBERS.get(self.state)) == 2, 2 * presence.SHORTEST_SILENCE + 30)

    def wait_for_block_of_small(self) -> None:
        blocks = staking.earnings_of(self.state, SMALL).blocks
        self.wait(lambda: staking.earnings_of(self.state, SMALL).blocks > blocks, 80)


@pytest.fixture
def short_seats(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the seats in the draft, and in the sealed runtime whose migration starts the first ones."""
    for module in (presence, import_runtime(7, "pallets.staking.presence")):
        monkeypatch.setattr(module, "SHORTEST_SILENCE", SILENCE)
        monkeypatch.setattr(module, "SILENCE_PER_MEMBER", 1)
        monkeypatch.setattr(module, "NOTICE_BLOCKS", 10)


@pytest.fixture
def notices(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The messages for the small validator's operator."""
    messages: list[str] = []
    carry_out = Machine.carry_out

    def record(machine: Machine, effects: list[NodeEffect]) -> None:
        if machine.name == "node2":
            messages.extend(effect.message for effect in effects if isinstance(effect, PresenceNotice))
        carry_out(machine, effects)

    monkeypatch.setattr(Machine, "carry_out", record)
    return messages


@pytest.mark.thorough(except_cases=["short"])
@pytest.mark.parametrize("seats", ["short", "real"])
def test_a_node_returns_by_itself_once_it_has_synced(
    seats: str, notices: list[str], request: pytest.FixtureRequest
) -> None:
    if seats == "short":
        request.getfixturevalue("short_seats")
    network = Network()
    network.remove_small()
    network.run_slots(RECENT_SLOTS)  # or the node may report from a block before its removal
    network.small.start()
    network.wait_for_block_of_small()
    assert system.nonce(network.state, SMALL_KEY) == 1
    assert not balances.ACCOUNTS.contains(network.state, SMALL_KEY)
    assert staking.stake_of(network.state, SMALL) == 1_000 * TOKEN
    assert len(notices) == len(set(notices))
    assert "elections skip validator" in notices[-2]
    assert "stands in the next election" in notices[-1]
    check_agreement(network.machines)
    check_state(network.small)


@pytest.mark.thorough
@pytest.mark.usefixtures("short_seats")
def test_a_node_returns_while_tipped_calls_fill_every_block() -> None:
    network = Network(parameters={"consensus": {"epoch_slots": 8, "era_sessions": 2}, "block": {"length_limit": 2_000}})
    network.remove_small()
    first = network.machines[0]
    genesis = first.ledger.genesis_hash
    remark = build_call(system.Remark(b""))
    for nonce in range(250):
        signed = sign_extrinsic(secret_key_of("//User//0"), remark, nonce, TOKEN, IMMORTAL, genesis, genesis, 1)
        first.submit(encode(signed))
    network.small.start()
    network.wait(lambda: not staking.is_absent(network.state, SMALL), 10)
    assert 0 < system.nonce(network.state, account("//User//0")) < 200


@pytest.mark.thorough
@pytest.mark.usefixtures("short_seats")
def test_a_node_reports_while_finality_is_stalled() -> None:
    network = Network()
    network.remove_small()
    network.machines[1].crash()
    ledger = network.machines[0].ledger
    network.wait(lambda: ledger.head_number > ledger.finalized_number + 70, 300)
    network.small.start()
    network.wait(lambda: not staking.is_absent(network.state, SMALL), 40)
    network.machines[1].start()
    network.wait_for_block_of_small()
    assert len(session.MEMBERS.get(network.state)) == 3


@pytest.mark.thorough
@pytest.mark.usefixtures("short_seats")
def test_a_node_without_blocks_keeps_its_seat(monkeypatch: pytest.MonkeyPatch, notices: list[str]) -> None:
    network = Network()
    assert network.small.chain is not None
    monkeypatch.setattr(network.small.chain.author, "on_time", lambda *_: None)
    for _ in range(4 * SILENCE):
        network.run_slots(1)
        assert not staking.is_absent(network.state, SMALL)
    assert "check its clock" in notices[0]


@pytest.mark.thorough
@pytest.mark.usefixtures("short_seats")
def test_a_refused_report_is_logged_once_and_sent_again(notices: list[str]) -> None:
    network = Network()
    network.remove_small()
    network.small.start()
    assert network.small.chain is not None
    pool = network.small.chain.pool
    pool.limits = PoolLimits(per_sender=0)
    network.run_slots(10)
    assert sum("cannot report" in notice for notice in notices) == 1
    pool.limits = PoolLimits()
    network.wait_for_block_of_small()


@pytest.mark.thorough
@pytest.mark.usefixtures("short_seats")
def test_warp_sync_passes_a_removal_and_a_return() -> None:
    network = Network(joiners=(Joiner(at=300.0, warp=True),))
    network.remove_small()
    network.small.start()
    network.wait_for_block_of_small()
    joiner = network.machines[3]
    assert not joiner.is_up
    returned = system.NUMBER.get(network.state)
    network.wait(lambda: joiner.is_up and joiner.ledger.finalized_number > returned, 150)
    check_state(joiner)


@pytest.mark.thorough
@pytest.mark.usefixtures("short_seats")
def test_seats_count_from_the_upgrade_and_nodes_send_nothing_before_it(notices: list[str]) -> None:
    upgrade = 2 * SILENCE
    network = Network(upgrades={"6": 1, str(newest_version()): upgrade})
    network.wait(lambda: system.NUMBER.get(network.state) >= upgrade - 10, 2 * upgrade)
    assert not notices
    assert not list(staking.PRESENCE.keys(network.state))
    network.remove_small()
    record = staking.PRESENCE.get(network.state, SMALL)
    assert record is not None
    assert record.expires == upgrade - 1 + SILENCE
    check_state(network.machines[0])
