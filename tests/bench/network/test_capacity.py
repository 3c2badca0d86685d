"""An overloaded mainnet settles three tasks a block, and the rest waits. Rates follow from weights alone."""

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import MemoryChain
from solvent.bench.market.harness.rules import Rules
from solvent.bench.network import capacity
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.tasks.assignment import MAXIMUM_LAG

pytestmark = pytest.mark.extended


@pytest.mark.thorough
def test_three_tasks_settle_in_a_block_and_the_rest_waits_for_the_clock():
    rules, calls = Rules.of(system.RULES_VERSION), list(capacity.registrations(200))
    names = {account(name): name for name in (*dict(calls), *capacity.SUBMITTERS)}
    funds, window = dict.fromkeys(names.values(), 2 * capacity.BOND), {"market": {"challenge_blocks": capacity.WINDOW}}
    chain = MemoryChain(rules, rules.genesis("mainnet", funds, parameters=window))
    for first in range(0, len(calls), 200):
        assert all(sent.ok for sent in chain.step(calls[first : first + 200]))
    settled, failures = [], set()
    for block in range(300):
        events = chain.events()
        owed = [(names[signer], call) for event in events for signer, call in capacity.answers(event)]
        failures |= {sent.code for sent in chain.step([*owed, *capacity.submissions(chain.state, block)])}
        settled.append(sum(isinstance(event, tasks.Settled) for event in events))
        assert proofs.APPOINTMENTS.lag(chain.state, chain.clock) <= 2 * MAXIMUM_LAG
    assert sum(settled[-100:]) >= 300  # the first 200 blocks fill the stages
    assert failures <= {"", "MarketFull", "UnknownTask"}

    stored = [task for _, task in tasks.TASKS.items(chain.state)]
    assert {task.status for task in stored} <= {"pooled", "assigned", "training", "proved", "auditing", "settled"}
    assert not any(task.slashes or task.attempt > 1 for task in stored)
    # No task is left behind: on the slowed clock, each has waited only for its holders' and its solver's beacon.
    behind = chain.number - chain.clock
    assert behind > 16
    waits = [chain.clock - task.pooled for task in stored if task.status == "pooled"]
    assert max(waits) <= 2 * system.beacon_due(chain.state, 0) + behind + MAXIMUM_LAG


def test_the_benchmark_authors_and_imports_signed_blocks():
    found = capacity.measure(20, 4)
    assert 0 < found["median_import_ms"] <= found["longest_import_ms"]
    assert found["clock_per_block"] == 1
