"""What a task costs: the chain's estimate before it is submitted, and what has been paid since."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, cast

from solvent.client import Client
from solvent.ml.submitter.matching.market import reserves_for
from solvent.ml.submitter.pricing.block_space import validate_depth
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.pricing.worker_fees import find_lowest_limit
from solvent.runtime.codec import encode, replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import NO_OPTIONS, Estimate, Options, Task, TaskSpec
from solvent.runtime.releases.quotes import price_as_of

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

_price_once = lru_cache(maxsize=4)(price_as_of)
"""An offer prices its task before and after sizing its audits, which seldom changes it."""


def market_of(client: Client) -> MarketParameters:
    """Return the market parameters of the client's network."""
    return cast(MarketParameters, client.read(system.PARAMETERS).market)


def price(client: Client, bundle: Bundle, spec: TaskSpec, options: Options = NO_OPTIONS) -> Estimate:
    """Return the chain's own estimate. Raises `UnsupportedRuntime`, so nothing is uploaded or paid without it."""
    version = require_task_runtime(client)
    network = client.read(system.PARAMETERS)
    validate_depth((bundle.record.train, bundle.record.init), spec.mode)
    tasks.require_storable(spec, bundle.programs.first, network.blobs)
    submission = encode(spec), bundle.record.train, bundle.record.init
    _, estimate = _price_once(version, submission, network, options)
    return estimate


def price_covering_fees(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options = NO_OPTIONS
) -> tuple[TaskSpec, Estimate]:
    """Price a task, and raise its price limit if it is too small to cover its workers' transaction fees."""
    estimate = price(client, bundle, spec, options)
    reserves = reserves_for(client, bundle, spec, estimate, options)
    minimum_limit = find_lowest_limit(client, bundle.programs, spec, estimate, options, reserves.demands)
    if minimum_limit <= spec.price_limit:
        return spec, estimate
    raised_spec = replace(spec, price_limit=minimum_limit)
    return raised_spec, price(client, bundle, raised_spec, options)


def maximum_cost(estimate: Estimate) -> int:
    """Return a task's maximum cost if it settles, which refunds the listing fee."""
    return estimate.escrow - estimate.listing_fee


def has_pruned_payments(task: Task) -> bool:
    """Return whether the chain has pruned a settled task's payments. It keeps only the rewards of disputes."""
    rewards = (tasks.PaymentRole.CHALLENGER, tasks.PaymentRole.WHISTLEBLOWER)
    return task.status == tasks.TaskStatus.SETTLED and all(payment.role in rewards for payment in task.payments)


def paid_for(task: Task) -> int:
    """Return what a task has cost its submitter so far, in nano-SOLV, after refunds from escrow and slashes.

    If it `has_pruned_payments`, this is only an upper bound: the whole escrow.
    """
    refunded = sum(payment.amount for payment in task.payments if payment.role == tasks.PaymentRole.REFUND)
    return task.estimate.escrow - task.escrow - refunded
