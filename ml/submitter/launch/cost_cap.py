"""The budget that a user gives a run, and the maximum that is shown before the run starts."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.ml.submitter.accounting.budget import estimate_demand, estimate_naming_fee, price_demand
from solvent.ml.submitter.engine.early_refusal import compile_within_budget
from solvent.ml.submitter.engine.publication import require_consent
from solvent.ml.submitter.engine.quote import Quote
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.plan import Plan
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.run import Run, require_private_programs
from solvent.runtime.pallets import tasks
from solvent.runtime.parameters import TOKEN

FEE_RESERVE = 3
"""A reserve has the quoted fees so many times: for a second submission, for a demand's calls, and for rising fees."""
CENT = TOKEN // 100
"""A budget that Solvent chooses is a multiple of this."""


def create_within_budget(
    client: Client, request: Request, plan: Plan, budget: int | None, create: Callable[[], Run], public_name: str = ""
) -> Run:
    """Return ``create()``.

    Raises as `require_consent` and `require_task_runtime` before that, and `BudgetExceeded` before the comparison.
    """

    def require_affordable(run: Run) -> None:
        choose_limit(run, budget, quote_maximum(run, public_name))

    require_consent(client, request)
    patiently(client, partial(require_task_runtime, client))
    run = compile_within_budget(client, request, plan, budget, create, require_affordable)
    require_private_programs(run)
    return run


def is_within(budget: int | None, amount: int) -> bool:
    """Return whether a budget covers an amount, in nano-SOLV. Without a budget, the user confirms the amount."""
    return budget is None or amount <= budget


def choose_limit(run: Run, budget: int | None, maximum: int) -> int:
    """Return the limit for `Run.start`: the user's budget, or else the ``maximum`` of its quote and a reserve.

    :raises BudgetExceeded: if the budget is below the maximum.
    """
    if budget is None:
        return round_budget(maximum + estimate_reserve(run, run.quote))
    if maximum > budget:
        cause = explain_fees(run.quote.fees, maximum) or _explain_model_fees(run.quote.model_fees, maximum)
        advice = f"allow more. {cause}".removesuffix(".") if cause else "allow more, or train for fewer updates"
        raise BudgetExceeded(
            f"it may cost {show_amount(maximum, 'up')} with transaction fees, more than `budget` "
            f"{format_amount(budget)}: {advice}"
        )
    return budget


def estimate_reserve(run: Run, quote: Quote) -> int:
    """Return what a run may need besides a quote, in nano-SOLV, if fees rise and solvers withhold every model.

    It also suffices to replace one cancelled task. Unlike the quote, it need not be in the account when the run starts.
    """
    demands = len(quote.prices) * estimate_demand(run.client) if quote.prices else 0
    lost_listing_fee = max((price.offer.estimate.listing_fee for price in quote.prices), default=0)
    reserve = FEE_RESERVE * quote.fees + max(demands, lost_listing_fee)
    for entry in run.journal.current_entries.values():
        task = run.client.read(tasks.TASKS, entry.task) if entry.is_adopted else None
        if task is not None and task.status not in tasks.OVER:  # no quote has its fees, so as much again is for those
            reserve += 2 * price_demand(run.client, entry.task)
    return reserve


def suggest_budget(run: Run) -> int:
    """Return a budget with which a run that has started can finish, in nano-SOLV."""
    rest = run.builder.quote(run.journal.rounds)
    return round_budget(count_spent(run) + rest.total + estimate_reserve(run, rest))


def round_budget(amount: int) -> int:
    """Round an amount in nano-SOLV up to a `CENT`."""
    return (amount + CENT - 1) // CENT * CENT


def count_spent(run: Run) -> int:
    """Return the most that a run has taken from the account so far, in nano-SOLV."""
    return run.journal.fees + sum(entry.max_cost for entry in run.journal.entries)


def quote_maximum(run: Run, public_name: str = "") -> int:
    """Return the most that a run takes from the account, in nano-SOLV, if fees stay as they are and no solver fails.

    With a ``public_name``, each task takes one more call, which sets it.
    """
    if not public_name:
        return run.quote.total
    return run.quote.total + len(run.quote.prices) * estimate_naming_fee(run.client, run.builder.is_proxy)


def explain_fees(fees: int, maximum: int) -> str:
    """Say what the ``fees`` of a quote pay for, if they are most of its ``maximum``; otherwise return nothing."""
    if 2 * fees <= maximum:
        return ""
    return (
        f"Up to {show_amount(fees, 'up')} of the price are fees for sending each task's compiled model and uploads, "
        "whatever it then computes."
    )


def _explain_model_fees(model_fees: int, maximum: int) -> str:
    """Say what the ``model_fees`` of a quote pay for, if they are most of its ``maximum``; otherwise return nothing."""
    if 2 * model_fees <= maximum:
        return ""
    return (
        f"Up to {show_amount(model_fees, 'up')} of the price are for storing the trained weights and the optimizer's "
        "state, however few the updates. The unused part is refunded."
    )


def describe_excess(maximum: int, limit: int) -> str:
    """Describe when a run can cost more than its `quote_maximum`; empty if its budget ``limit`` rules that out."""
    if limit <= maximum:
        return ""
    causes = "Only rising fees or a solver that fails can add to that"
    return f"{causes}, and never beyond the budget of {format_amount(limit)}."
