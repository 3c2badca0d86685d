"""``max_fee`` and ``limit``, the caps of release 0.2.0, as a run's budget. Unlike ``budget``, they may omit fees."""

from __future__ import annotations

from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.matching.detection_guarantee import log_warnings
from solvent.ml.submitter.plan import Parts, Single
from solvent.ml.submitter.pricing.costs import require_affordable
from solvent.ml.submitter.run import Run, fit_price_limits


def limit_of(run: Run, max_fee: int | None) -> tuple[int, bool]:
    """Return the budget that ``max_fee`` means, or without one the quote, and whether it covers transaction fees.

    For one task, ``max_fee`` bounds the escrow; for parts, their cost if they settle; for other plans, everything.

    :raises BudgetExceeded: if ``max_fee`` is too little.
    """
    quote = run.quote
    uncounted_deposits = 0
    if isinstance(run.plan, Single):
        needed = quote.tasks + quote.deposits
        covers_fees = False
    elif isinstance(run.plan, Parts):
        needed = quote.tasks
        uncounted_deposits = quote.deposits  # they come back, but the budget must have room for them meanwhile
        covers_fees = False
    else:
        needed = quote.total
        covers_fees = True

    require_affordable(needed, max_fee)
    limit = needed if max_fee is None else max_fee
    return limit + uncounted_deposits, covers_fees


def is_within(run: Run, max_fee: int | None) -> bool:
    """Return whether `limit_of` accepts ``max_fee``."""
    try:
        limit_of(run, max_fee)
    except BudgetExceeded:
        return False
    return True


def start_with_max_fee(run: Run, max_fee: int | None, **extras: str) -> None:
    """Start a run within ``max_fee`` nano-SOLV, or else within its quote. Raises `BudgetExceeded`."""
    fit_price_limits([run], lambda: is_within(run, max_fee))
    limit, covers_fees = limit_of(run, max_fee)
    log_warnings(run.quote.guarantees)
    run.start(limit, covers_fees, **extras)
