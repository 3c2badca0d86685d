"""The chain's state follows the work in progress, and not all that was ever done."""

from __future__ import annotations

import pytest

from solvent.bench.market.growth import CYCLE, SUBMITTER, Work, pruning_after
from solvent.bench.market.harness.accounts import account
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import TOKEN

REMAINS = {("tasks", "tasks"), ("proofs", "results"), ("proofs", "settlement_hashes")}
"""What is left of each settled task."""
BOUNDED = {("system", "links"), ("disputes", "replays")}
"""Hashes of the latest 4096 blocks, and one figure for everybody who had a dispute of late."""


class WorkWithNewAccounts(Work):
    """With each task comes somebody new, who sends something and closes the account. Mutable."""

    def work(self) -> None:
        who, rich = self.number.to_bytes(32, "big"), account(SUBMITTER)
        with self.chain.block() as ctx:
            balances.transfer(ctx, rich, who, TOKEN)
            system.NONCES.put(ctx.state, who, system.nonce(ctx.state, who) + 1)
            balances.transfer(ctx, who, rich, TOKEN)
        super().work()


@pytest.mark.extended
def test_ended_tasks_add_no_state_except_the_remains_of_settled_ones() -> None:
    with (
        pruning_after(system.RULES_VERSION, 300),
        WorkWithNewAccounts(system.RULES_VERSION, seed=1, segments=10) as work,
    ):
        seen = []
        for _ in range(2):
            for _ in range(CYCLE):
                work.work()
            seen.append((work.sizes(), work.ended["settled"]))
    (before, few), (after, many) = seen
    grown = {item for item, size in after.items() if size.entries > before[item].entries}
    assert REMAINS <= grown <= REMAINS | BOUNDED
    for item in REMAINS:
        assert after[item].entries - before[item].entries == many - few
    left = sum(after[item].bytes - before[item].bytes for item in (*REMAINS, ("proofs", "milestones")))
    assert left < 1000 * (many - few)
