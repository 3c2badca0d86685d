"""The chain's state follows the work in progress, and not all that was ever done."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.bench.market.growth import PERIOD, ROUND, Work, forgetting_after
from solvent.bench.market.profit_chain import TOKEN, account
from solvent.bench.market.profit_scene import SUBMITTER
from solvent.runtime.pallets import balances, system

REMAINS = {("tasks", "tasks"), ("proofs", "results")}
"""What is left of each settled task."""
BOUNDED = {("system", "links"), ("disputes", "replays")}
"""Hashes of the latest 4096 blocks, and one figure for everybody who had a dispute of late."""


class Visited(Work):
    """With each task comes somebody new, who sends something and closes the account. Mutable."""

    def submit(self, ctx: Any) -> None:
        super().submit(ctx)
        who, rich = ctx.number.to_bytes(32, "big"), account(SUBMITTER)
        balances.transfer(ctx, rich, who, TOKEN)
        system.NONCES.put(ctx.state, who, system.nonce(ctx.state, who) + 1)
        balances.transfer(ctx, who, rich, TOKEN)


@pytest.mark.extended
def test_nothing_grows_with_the_tasks_that_have_ended_but_what_remains_of_settled_ones() -> None:
    with forgetting_after(system.RULES_VERSION, 300):
        work, seen = Visited(system.RULES_VERSION, seed=1), []
        for _ in range(2):
            for _ in range(4 * PERIOD * ROUND):
                work.step()
            seen.append((work.sizes(), work.ended["settled"]))
    (before, few), (after, many) = seen
    grown = {item for item, size in after.items() if size.entries > before[item].entries}
    assert REMAINS <= grown <= REMAINS | BOUNDED
    for item in REMAINS:
        assert after[item].entries - before[item].entries == many - few
    left = sum(after[item].bytes - before[item].bytes for item in REMAINS)
    assert left < 1000 * (many - few)
