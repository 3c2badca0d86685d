"""The shipped workers on the `testnet` preset, with its real deadlines and a submitter's default terms."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.backend.inputs.intervals import DEFAULT_AUDITS
from solvent.ml.submitter.pricing.task_terms import TRAINING_BLOCKS
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks.eligibility import Eligibility, Job
from solvent.runtime.pallets.tasks.pool import estimate_pool
from solvent.runtime.parameters import TOKEN

MINUTE = 30
HOUR = 60 * MINUTE
DAY = 24 * HOUR
SUBMITTER = "//Submitter"
TERMS = TaskTerms(fee=TOKEN, audits=DEFAULT_AUDITS, training_blocks=TRAINING_BLOCKS)


@contextmanager
def open_market(
    solvers: Sequence[str], verifiers: Sequence[str], version: int = system.RULES_VERSION, **parameters: int
) -> Iterator[PalletMarket]:
    """A market on which these workers have registered with the same bond and ask. ``parameters`` override its own."""
    balances = dict.fromkeys((SUBMITTER, *solvers, *verifiers), 60_000 * TOKEN)
    with PalletMarket(Rules.of(version), "testnet", balances, parameters={"market": parameters}) as market:
        market.price = TERMS.limit
        for name in solvers:
            market.solver(name)
        for name in verifiers:
            market.verifier(name)
        market.play(lambda: False, 5)
        yield market
        market.check()


def submit_with_floor(market: PalletMarket, salt: int = 0) -> bytes:
    """Submit a task that requires the stake of verifiers which the estimate recommends, in a block of its own."""
    job = Job(workers.VERIFIER, None, TERMS.limit, 0, 0, 0, system.FIRST_RULES, None, tasks.NO_OPTIONS, None, False)
    floor = estimate_pool(Eligibility(market.state, job, market.number, ()), 0, False).floor
    order = market.order(SUBMITTER, TERMS._replace(salt=salt))
    market.publish(order)
    plain, *placing = order.calls
    counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, workers.parameters(market.state)))
    call = tasks.SubmitWithRequirements(counted, tasks.NO_OPTIONS, tasks.Requirements(pool_stake=floor))
    assert all(sent.ok for sent in market.step([(SUBMITTER, each) for each in (call, *placing)]))
    return order.task
