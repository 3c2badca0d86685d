"""What a task costs: the chain's estimate before it is submitted, and what has been paid since."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, cast

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.matching.market import reserves_for
from solvent.ml.submitter.pricing.block_space import validate_depth
from solvent.ml.submitter.pricing.proxy_fees import find_limit_for_proxies
from solvent.ml.submitter.tasks.results import MODEL
from solvent.ml.training.precision.int8_programs import uses_int8
from solvent.runtime.codec import encode, replace
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import system, tasks, transaction_payment
from solvent.runtime.pallets.tasks import NO_OPTIONS, Estimate, Options, Task, TaskSpec
from solvent.runtime.pallets.tasks.minimum_prices import least_limit
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.required_version import UPLOADED_START
from solvent.runtime.releases.quotes import NoOptions, price_as_of
from solvent.runtime.vm.check import MAX_STEP_BYTES, UNBOUNDED_STEP
from solvent.runtime.vm.operators_int8 import INT8_SINCE

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

_price_once = lru_cache(maxsize=4)(price_as_of)
"""An offer prices its task before and after sizing its audits, which seldom changes it."""


def market_of(client: Client) -> MarketParameters:
    """Return the market parameters of the client's network."""
    return cast(MarketParameters, client.read(system.PARAMETERS).market)


def price(client: Client, bundle: Bundle, spec: TaskSpec, options: Options = NO_OPTIONS) -> Estimate:
    """Return the chain's own estimate. Raises `InvalidRequest` if the network's runtime lacks what the task needs."""
    network = client.read(system.PARAMETERS)
    version = client.read(system.RUNTIME_VERSION)
    _validate_runtime_version(bundle, spec, version)
    tasks.require_storable(spec, check_bytes(bundle.record.train), network.blobs)
    submission = encode(spec), bundle.record.train, bundle.record.init
    try:
        _, estimate = _price_once(version, submission, network, options)
    except NoOptions as error:
        raise InvalidRequest(str(error)) from None
    return estimate


def _validate_runtime_version(bundle: Bundle, spec: TaskSpec, version: int) -> None:
    """Raise `InvalidRequest`, with a remedy, if a task uses a feature that is newer than the network's runtime."""
    validate_depth((bundle.record.train, bundle.record.init), spec.mode, version)
    uploaded = [] if spec.base else [name.removeprefix(MODEL) for name in bundle.start_layout]
    if uploaded and version < UPLOADED_START.since:
        names = f"{uploaded[0]} and others" if len(uploaded) > 1 else uploaded[0]
        raise InvalidRequest(
            f"this file uploads initial weights ({names}), which needs runtime version {UPLOADED_START.since}; "
            f"this network runs {version}. Wait for its upgrade, or initialize them with INITIAL"
        )
    program = check_bytes(bundle.record.train)
    if program.value_bytes > MAX_STEP_BYTES and version < UNBOUNDED_STEP.since:
        divisor = -(-program.value_bytes // MAX_STEP_BYTES)
        raise InvalidRequest(
            f"a step's values have {program.value_bytes >> 30:,} GiB together, which needs runtime version "
            f"{UNBOUNDED_STEP.since}; this network runs {version} and allows {MAX_STEP_BYTES >> 30} GiB. Wait for its "
            f"upgrade, or divide the batch size or the sequence length by {divisor} or more"
        )
    if version < INT8_SINCE and uses_int8(program):
        raise InvalidRequest(
            f"int8 matmuls need runtime version {INT8_SINCE}; this network runs {version}. Wait for its upgrade, or "
            'use matmul "float32"'
        )


def price_covering_fees(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options = NO_OPTIONS, for_proxies: bool = False
) -> tuple[TaskSpec, Estimate]:
    """Price a task, and raise its price limit if it is too small to cover its workers' transaction fees.

    :param for_proxies: whether it also covers those of verifiers that sign with a proxy key.
    """
    estimate = price(client, bundle, spec, options)
    fee_parameters = client.read(system.PARAMETERS).fees
    multiplier = client.read(transaction_payment.MULTIPLIER)
    reserves = reserves_for(client, bundle, spec, estimate, options)
    minimum_limit = least_limit(estimate, fee_parameters, multiplier, reserves.demands)
    if for_proxies:
        program = check_bytes(bundle.record.train)
        minimum_limit = max(minimum_limit, find_limit_for_proxies(client, program, spec, estimate, options))
    if minimum_limit <= spec.price_limit:
        return spec, estimate
    raised_spec = replace(spec, price_limit=minimum_limit)
    return raised_spec, price(client, bundle, raised_spec, options)


def maximum_cost(estimate: Estimate) -> int:
    """Return a task's maximum cost if it settles, which refunds the listing fee."""
    return estimate.escrow - estimate.listing_fee


def require_affordable(fee: int, max_fee: int | None) -> None:
    """Raise `BudgetExceeded` if a submission may cost more than allowed."""
    if max_fee is not None and fee > max_fee:
        raise BudgetExceeded(f"it may cost {show_amount(fee, 'up')}, more than `max_fee` {format_amount(max_fee)}")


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
