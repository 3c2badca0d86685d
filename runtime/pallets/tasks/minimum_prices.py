"""Minimum prices: a job must pay at least its worker's transaction fees, however small it is.

For a tiny task the draw raises the price per gas, up to the submitter's limit
(`solvent.runtime.pallets.tasks.assignment`). Clients set no limit below that (`least_limit`).
"""

from __future__ import annotations

from solvent.runtime.pallets.tasks.pricing import Estimate
from solvent.runtime.pallets.transaction_payment import fee_at
from solvent.runtime.parameters import PARTS, FeeParameters
from solvent.runtime.weights import CALLS

SOLVING = ("tasks.accept", "tasks.heartbeat", "tasks.heartbeat", "proofs.register")
"""The calls whose fees a solver's price must cover."""
VERIFYING = ("proofs.accept_audit", "proofs.submit_verdict", "proofs.open_witness")
"""The calls whose fees a verifier's price must cover."""
CALL_BYTES = 1000
"""The bytes of one such call, signature and checkpoints included. Few have more."""


def least_solver_price(estimate: Estimate, prices: FeeParameters, multiplier: int, demands: int = 0) -> int:
    """Return the price per gas that covers a solver's calls, and what verifiers' ``demands`` can cost it."""
    return _price(SOLVING, estimate.gas, prices, multiplier) + -(-demands // estimate.gas)


def least_limit(estimate: Estimate, prices: FeeParameters, multiplier: int, demands: int = 0) -> int:
    """Return the lowest price limit that covers `least_solver_price` and the verifiers' calls."""
    verifying = _price(VERIFYING, estimate.audit_gas, prices, multiplier)
    return max(least_solver_price(estimate, prices, multiplier, demands), verifying)


def _price(calls: tuple[str, ...], gas: int, prices: FeeParameters, multiplier: int) -> int:
    """Return the price per gas that covers these calls. A fee multiplier below 1 is ignored, since it may rise."""
    fees = sum(fee_at(prices, max(multiplier, PARTS), CALL_BYTES, CALLS[name]) for name in calls)
    return -(-fees // gas)
