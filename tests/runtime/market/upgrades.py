"""Upgrading a market from runtime version 1."""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.executive import upgrade
from solvent.runtime.pallets import system
from solvent.runtime.state import State
from tests.runtime.market.market import Market


def upgrade_from_version_1(market: Market, change: Callable[[State], None] = lambda state: None) -> None:
    """Let the chain have run under version 1 until now."""
    state = market.state
    change(state)
    system.RUNTIME_VERSION.put(state, system.FIRST_RULES)
    upgrade(state)
    market._commit(state.changes())
    market.check()
