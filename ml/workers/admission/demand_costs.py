"""What demands cost, and whether they are worth it to a verifier."""

from __future__ import annotations

from solvent.extrinsics.balance_checks import Reader
from solvent.ml.workers.service.session import Session, read_options
from solvent.runtime.pallets import blobs, disputes, groups, system, tasks, transaction_payment
from solvent.runtime.pallets import session as validators
from solvent.runtime.pallets.blobs.challenges import MAXIMUM_CHUNK_BYTES, PATH_BYTES
from solvent.runtime.pallets.disputes.demands import weigh_answer
from solvent.runtime.pallets.disputes.fees import ROOT_BYTES
from solvent.runtime.pallets.tasks import programs
from solvent.runtime.pallets.tasks.pricing import count_audited
from solvent.runtime.pallets.tasks.storage import DISTINCT
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm.check import bound_distinct
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

PAY_PER_DEMAND_FEE = 4
"""Verifiers spend at most one part in so many of their pay on demands that they can avoid. That fits their credit."""


def are_demands_too_expensive(session: Session, task_id: bytes, task: tasks.Task) -> bool:
    """Return whether a solver that withholds every state would cost its verifiers much of their pay, and more than the
    task's listing fee. A submitter with its own solver could burn their money that way."""
    market = session.chain.read(system.PARAMETERS).market
    states = task.spec.verifiers * count_audited(task.spec, market, read_options(session, task_id))
    demand_fee = compute_answer_fee(session.chain, task_id)  # a demand weighs about as much as its answer
    cost = states * (demand_fee + compute_prepaid_fees(session.chain, disputes.DemandState(task_id, 1, b"")))
    pay = task.spec.verifiers * task.estimate.verifier_fee
    return cost > max(pay // PAY_PER_DEMAND_FEE, task.estimate.listing_fee)


def compute_answer_fee(chain: Reader, task_id: bytes) -> int:
    """Return the fee of one answer to a demand for a task's state, at the current multiplier, in units."""
    version = chain.read(system.RUNTIME_VERSION)
    root = chain.read(tasks.TASKS, task_id).spec.program
    if plan := chain.read(tasks.PLANS, root):
        root = plan.programs[0]
    summary = chain.read(tasks.SUMMARIES, root)
    if summary is None:  # the chain checks the program again
        program = chain.read(tasks.PROGRAMS, root)
        tensors = len(programs.check_bytes(program).state)
        distinct = chain.read(DISTINCT, root) or bound_distinct(program)
        call_weight = as_of(version, programs.check_weight)(len(program), distinct)
    else:
        tensors = summary.tensors
        call_weight = as_of(version, programs.weigh_reading)(summary) + CALLS["tasks.program.tensor"] * tensors
    if plan:
        call_weight += as_of(version, programs.weigh_plan)(plan)
    call_weight += as_of(version, weigh_answer)([b""] * tensors)
    call_weight += CALLS["blobs.holder"] * _count_validators(chain)
    roots = tensors if chain.read(groups.READERS, task_id) is None else 2 * tensors
    return _compute_duty_fee(chain, ROOT_BYTES * roots, call_weight)


def compute_prepaid_fees(chain: Reader, call: disputes.DemandState | blobs.ChallengeChunk) -> int:
    """Return the most that a demand or a chunk challenge pays now for the calls that it causes, in units."""
    if isinstance(call, blobs.ChallengeChunk):
        return _compute_duty_fee(chain, MAXIMUM_CHUNK_BYTES + PATH_BYTES, CALLS["blobs.post_chunk"])
    return compute_answer_fee(chain, call.task) + compute_receipt_fees(chain)


def compute_receipt_fees(chain: Reader) -> int:
    """Return the fees of all validators' receipts for a demanded state, in units."""
    count = _count_validators(chain)
    return count * _compute_duty_fee(chain, 0, CALLS["blobs.sign_receipt"] + CALLS["blobs.holder"] * count)


def _count_validators(chain: Reader) -> int:
    return max(len(chain.read(validators.MEMBERS)), 1)


def _compute_duty_fee(chain: Reader, data_bytes: int, call_weight: int) -> int:
    length = transaction_payment.ENVELOPE_BYTES + data_bytes
    weigh = as_of(chain.read(system.RUNTIME_VERSION), compute_extrinsic_weight)
    weight = weigh(length, call_weight + CALLS["proxy.proxy"])
    prices = chain.read(system.PARAMETERS).fees
    return transaction_payment.fee_at(prices, chain.read(transaction_payment.MULTIPLIER), length, weight)
