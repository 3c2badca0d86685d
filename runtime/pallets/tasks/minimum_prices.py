"""Minimum prices: a task must pay at least its solver's transaction fees, however small it is.

For a tiny task the draw raises the price per gas, up to the submitter's limit
(`solvent.runtime.pallets.tasks.assignment`). Clients set no limit below that price.
"""

from __future__ import annotations

from solvent.runtime.pallets.tasks.pricing import Estimate
from solvent.runtime.pallets.tasks.spec import TaskSpec, segment_count
from solvent.runtime.pallets.transaction_payment import fee_at
from solvent.runtime.parameters import PARTS, FeeParameters
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

SOLVING = ("tasks.accept", "tasks.heartbeat", "tasks.heartbeat", "tasks.attach_losses")
"""A solver's calls before it registers its proof. Heartbeats after the first and before the last step are optional."""
CALL_BYTES = 1000
"""The most bytes of a worker's call without its lists, signature and proxy included."""
CHECKPOINT_BYTES = 48
"""What counts for each checkpoint of a proof. Its root and magnitude take 39. The rest pays for optional heartbeats."""


def least_solver_price(spec: TaskSpec, estimate: Estimate, prices: FeeParameters, multiplier: int, demands: int) -> int:
    """Return the price per gas that covers a solver's calls, and what verifiers' ``demands`` can cost it."""
    checkpoints = segment_count(spec)
    proof_weight = CALLS["proofs.register"] + checkpoints * CALLS["proofs.register.checkpoint"]
    fees = compute_worker_fee(prices, multiplier, CALL_BYTES + checkpoints * CHECKPOINT_BYTES, proof_weight)
    fees += sum(compute_worker_fee(prices, multiplier, CALL_BYTES, CALLS[name]) for name in SOLVING)
    return -(-(fees + demands) // estimate.gas)


def compute_worker_fee(prices: FeeParameters, multiplier: int, length: int, call_weight: int) -> int:
    """Return the fee of a call that a proxy key signs. A fee multiplier below 1 is ignored, since it may rise."""
    weight = compute_extrinsic_weight(length, call_weight + CALLS["proxy.proxy"])
    return fee_at(prices, max(multiplier, PARTS), length, weight)
