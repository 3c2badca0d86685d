"""The budget that a user gives a run, and the maximum that is shown before the run starts."""

from __future__ import annotations

from collections.abc import Callable

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.ml.submitter.accounting.budget import estimate_naming_fee
from solvent.ml.submitter.engine.early_refusal import compile_within_budget
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.plan import Plan
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run, fit_price_limits


def create_within_budget(
    client: Client, request: Request, plan: Plan, budget: int | None, create: Callable[[], Run], public_name: str = ""
) -> Run:
    """Return ``create()``. If the ``budget`` is too small, raises `BudgetExceeded` before the comparison."""

    def require_affordable(run: Run) -> None:
        choose_limit(run, budget, fit_quote(run, budget, public_name))

    return compile_within_budget(client, request, plan, budget, create, require_affordable)


def fit_quote(run: Run, budget: int | None, public_name: str = "") -> int:
    """Fit the default price limit of a run that has not started to a budget, and return its `quote_maximum`."""
    fit_price_limits([run], lambda: is_within(budget, quote_maximum(run, public_name)))
    return quote_maximum(run, public_name)


def is_within(budget: int | None, amount: int) -> bool:
    """Return whether a budget covers an amount, in nano-SOLV. Without a budget, the user confirms the amount."""
    return budget is None or amount <= budget


def choose_limit(run: Run, budget: int | None, maximum: int) -> int:
    """Return the limit for `Run.start`: the user's budget, or else the ``maximum`` that `fit_quote` has returned.

    :raises BudgetExceeded: if the budget is below the maximum.
    """
    if budget is None:
        return maximum
    if maximum > budget:
        fees = explain_fees(run.quote.fees, maximum)
        advice = f"allow more. {fees}".removesuffix(".") if fees else "allow more, or train for fewer updates"
        raise BudgetExceeded(
            f"it may cost {show_amount(maximum, 'up')} with transaction fees, more than `budget` "
            f"{format_amount(budget)}: {advice}"
        )
    return budget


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


def describe_excess(maximum: int, limit: int) -> str:
    """Describe when a run can cost more than its `quote_maximum`; empty if its budget ``limit`` rules that out."""
    if limit <= maximum:
        return ""
    causes = "Only rising fees or a solver that fails can add to that"
    return f"{causes}, and never beyond the budget of {format_amount(limit)}."
