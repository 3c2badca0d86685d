"""Among several validators a draw can be read before it is final: no submitter may use that to choose its solver."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.tasks.storage import DRAWABLE
from tests.runtime.market.market import BOND, SPEC, submission
from tests.runtime.pallets.staking.network import Network

LONG = replace(SPEC, training_blocks=100)
TASK = tasks.compute_task_id(LONG)
OUTPUTS = 4


def waiting(blocks: int, price: int = SPEC.price_limit) -> Network:
    """A task's beacon has had so many blocks, of which none is final."""
    network = Network(beacon_outputs=OUTPUTS)
    for role, people in (("solver", ("//Bob", "//Charlie")), ("verifier", ("//Dave", "//Eve"))):
        network.author(*[(suri, workers.Register(role, BOND, price, 8)) for suri in people])
    network.submit("//Alice", submission(LONG))
    while not DRAWABLE.contains(network.state, TASK) and price <= SPEC.price_limit:
        network.skip(1)
    network.lag = None
    network.skip(blocks)
    return network


def test_a_submitter_that_cancels_after_seeing_the_draw_pays_the_drawn_solver() -> None:
    network = waiting(OUTPUTS)
    network.reject("//Alice", tasks.Cancel(TASK), "WrongStatus")
    network.lag = 1
    network.skip(8)
    network.submit("//Alice", tasks.Cancel(TASK))
    task = tasks.require_task(network.state, TASK)
    assert task.payments[0] == tasks.Payment(task.solver, "solver", task.estimate.solver_fee // 10)


@pytest.mark.parametrize(("blocks", "price"), [(OUTPUTS - 2, SPEC.price_limit), (OUTPUTS, SPEC.price_limit + 1)])
def test_cancelling_before_the_draw_or_without_candidates_costs_the_listing_fee(blocks: int, price: int) -> None:
    network = waiting(blocks, price)
    network.submit("//Alice", tasks.Cancel(TASK))
    assert [one.role for one in tasks.require_task(network.state, TASK).payments] == ["listing", "refund"]
