"""Chains on which a worker or a validator has been switched off."""

from __future__ import annotations

import pytest

from solvent.runtime.pallets.staking import presence
from tests.runtime.market.market import NAMES
from tests.runtime.market.presence_market import PresenceMarket
from tests.runtime.pallets.staking.lottery_network import LotteryNetwork

NOTICED = 160
"""Blocks after which a worker with a job counts as silent."""
ABSENTEE = 2


def silence_worker(market: PresenceMarket, role: str = "solver") -> str:
    """Switch off a worker as it begins to compute, wait until that is noticed, and return its name."""
    name = market.start_training() if role == "solver" else market.start_audit()
    market.switch_off(name)
    market.run(NOTICED)
    return name


def draw_worker(market: PresenceMarket, role: str) -> str:
    """Run until a worker is drawn, and return its name. It does not accept."""
    if role == "solver":
        market.submit_task()
        assert market.run(50, lambda: market.record.solver)
        return NAMES[market.record.solver]
    market.start_training()
    market.prove()
    assert market.run(50, lambda: market.audits)
    return NAMES[market.audits[0].verifier]


def lose_validator(monkeypatch: pytest.MonkeyPatch) -> LotteryNetwork:
    """Return a network with short seats, whose smallest validator has worked, and then left the set as absent."""
    monkeypatch.setattr(presence, "SHORTEST_SILENCE", 30)
    monkeypatch.setattr(presence, "SILENCE_PER_MEMBER", 1)
    monkeypatch.setattr(presence, "NOTICE_BLOCKS", 15)
    network = LotteryNetwork([10_000, 10_000, 1_000], epoch_slots=4, era_sessions=2)
    network.run_until(lambda: network.number > 1 and network.presence(ABSENTEE).authored, 100)
    network.switch_off(ABSENTEE)
    network.run_until(lambda: not network.is_member(ABSENTEE), 100)
    return network
