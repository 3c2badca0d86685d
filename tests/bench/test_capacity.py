"""An overloaded mainnet settles three tasks a block, with holders and signatures, and its queues stay bounded."""

import pytest

from solvent.bench.market import capacity
from solvent.runtime.pallets.tasks.assignment import MAXIMUM_LAG


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_three_tasks_settle_in_a_block():
    """Rates follow from weights, not from the machine's speed."""
    found = capacity.measure(100, 290)
    assert found["settled_per_block"] >= 3
    assert found["longest_lag_blocks"] <= 2 * MAXIMUM_LAG
