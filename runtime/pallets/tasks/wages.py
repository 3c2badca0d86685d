"""The least price of a task: a worker has to call the chain a few times for each job, however small, and pays for that.

What a unit of gas goes for says nothing of that, since it is by the work. So where a task is tiny a draw pays more for
a unit, as far as the submitter's limit reaches (`solvent.runtime.pallets.tasks.assignment`), and submitters' programs
set no limit below it (`solvent.ml.submitter.terms`).
"""

from __future__ import annotations

from solvent.runtime.pallets.tasks.pricing import Estimate
from solvent.runtime.pallets.transaction_payment import fee_at
from solvent.runtime.parameters import PARTS, FeeParameters
from solvent.runtime.weights import CALLS

SOLVING = ("tasks.accept", "tasks.heartbeat", "tasks.heartbeat", "proofs.register")
VERIFYING = ("proofs.accept_audit", "proofs.submit_verdict", "proofs.open_witness")
CALL_BYTES = 1000
"""Of one such call, signature and checkpoints included: few have more."""


def least_solver_price(estimate: Estimate, prices: FeeParameters, multiplier: int, demands: int = 0) -> int:
    """Units for a unit of gas that pay a solver for its calls, and for what verifiers' ``demands`` can cost it."""
    return _price(SOLVING, estimate.gas, prices, multiplier) + -(-demands // estimate.gas)


def least_limit(estimate: Estimate, prices: FeeParameters, multiplier: int, demands: int = 0) -> int:
    """The lowest price limit that pays the solver that much, and verifiers for their calls."""
    verifying = _price(VERIFYING, estimate.audit_gas, prices, multiplier)
    return max(least_solver_price(estimate, prices, multiplier, demands), verifying)


def _price(calls: tuple[str, ...], gas: int, prices: FeeParameters, multiplier: int) -> int:
    """Fees are lower where blocks are empty. That is not counted on: they may have risen when the work is done."""
    fees = sum(fee_at(prices, max(multiplier, PARTS), CALL_BYTES, CALLS[name]) for name in calls)
    return -(-fees // gas)
