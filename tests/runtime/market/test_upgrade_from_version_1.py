"""Tasks in any stage settle after an upgrade from runtime version 1."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import proofs, system, workers
from solvent.runtime.state import State
from tests.runtime.market.market import SPEC, WHISTLEBLOWERS, Market
from tests.runtime.market.upgrades import upgrade_from_version_1
from tests.runtime.pallets.jackpot.pot_markets import NEVER, FullPotMarket

STAGES: list[Callable[[Market], Market]] = [
    Market.to_pooled,
    Market.to_assigned,
    Market.to_training,
    Market.to_proved,
    Market.to_auditing,
    Market.to_opened,
    Market.to_window,
]


def finish(market: Market) -> None:
    """Everybody does what is still due."""
    status = market.record.status
    if status in ("pooled", "assigned"):
        market.to_training()
    if market.record.status == "training":
        market.submit(market.solver, market.registration())
    market.until("auditing")
    for verifier in market.auditors("drawn"):
        market.accept_audit(verifier)
    market.skip(1)
    for verifier in market.auditors("opened"):
        market.give_verdict(verifier)
    market.until("settled")


@pytest.mark.parametrize("drive", STAGES)
def test_a_task_settles_whatever_its_stage_at_the_upgrade(drive: Callable[[Market], Market]) -> None:
    market = Market(verdict_blocks=12, audit_acceptance_blocks=12)
    drive(market)
    upgrade_from_version_1(market)
    finish(market)
    assert not market.record.slashes


def test_verifiers_whose_secrets_are_due_get_the_deadline_of_the_new_runtime() -> None:
    """Under version 1 everybody had to open them, and half of `reveal_blocks` for that."""
    market = FullPotMarket(NEVER)
    market.commit(WHISTLEBLOWERS[0], market.truth)
    market.to_revealing()

    def shorten(state: State) -> None:
        end = system.CLOCK.get(state) + workers.parameters(state).reveal_blocks
        proofs.AUDITS.put(state, market.task, replace(market.board, window=end))

    upgrade_from_version_1(market, shorten)
    market.skip(8)
    market.submit(market.verifier, market.exposure(market.verifier))
    market.until("settled")
    assert market.spec == replace(SPEC, verifiers=1)
    assert not market.record.slashes
