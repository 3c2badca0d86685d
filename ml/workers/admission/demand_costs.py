"""What demands cost: whether a solver can pay for its answers, and whether they are worth it to a verifier.

Under runtime version 4 anybody can demand the audited states for free, and the solver pays a fee for each answer. One
that runs out of money, or of its proxy's cap, loses its stake. Later versions make the demander pay.
"""

from __future__ import annotations

from solvent.amounts import show_amount
from solvent.extrinsics.balance_checks import Reader
from solvent.ml.workers.service.session import Session, read_options
from solvent.proxies import find_proxy
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, blobs, caps, disputes, groups, system, tasks, transaction_payment, workers
from solvent.runtime.pallets import session as validators
from solvent.runtime.pallets.blobs.challenges import MAXIMUM_CHUNK_BYTES, PATH_BYTES
from solvent.runtime.pallets.disputes.demands import weigh_answer
from solvent.runtime.pallets.disputes.fees import ROOT_BYTES
from solvent.runtime.pallets.tasks import programs
from solvent.runtime.pallets.tasks.pricing import count_audited
from solvent.runtime.pallets.tasks.reserves import NO_RESERVES, RESERVES
from solvent.runtime.pallets.tasks.storage import DISTINCT
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm.check import bound_distinct
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

UNPAID_ANSWERS_VERSION = 4
SPARE_CALLS = 4
"""Besides the answers: the acceptance, the proof, the losses, and one answer that must be repeated."""
PAY_PER_DEMAND_FEE = 4
"""Verifiers spend at most one part in so many of their pay on demands that they can avoid. That fits their credit."""


class Unaffordable(SolventError):
    """The worker could not pay the fees of all the answers that its jobs can be made to give."""


def require_affordable(session: Session) -> None:
    """Raise `Unaffordable` unless the account can pay for the worst case of all its jobs as a solver."""
    if not session.checks_fees or session.chain.read(system.RUNTIME_VERSION) != UNPAID_ANSWERS_VERSION:
        return
    solver: workers.Worker | None = session.chain.read(workers.WORKERS, (session.account, workers.SOLVER))
    needed = sum(compute_worst_cost(session, task_id) for task_id in solver.jobs) if solver else 0
    if not needed:
        return
    risk = f"demands could cost this solver {show_amount(needed, 'up')} in fees, and its stake if it cannot pay them"
    account = session.chain.read(balances.ACCOUNTS, session.account) or balances.EMPTY
    spendable = max(account.free - session.chain.read(system.PARAMETERS).fees.existential_deposit, 0)
    if spendable < needed:
        raise Unaffordable(f"{risk}; it can spend {show_amount(spendable, 'down')}: send tokens to {session.address}")
    proxy = find_proxy(session.chain, session.secret_key)
    if proxy is None:
        return
    headroom = _read_headroom(session, proxy)
    if headroom < needed:
        left = show_amount(headroom, "down")
        raise Unaffordable(f"{risk}; {left} of its proxy's cap is left: raise the cap with `solvent proxy add`")


def compute_worst_cost(session: Session, task_id: bytes) -> int:
    """Return the units that a task's solver pays if every state is demanded.

    However few segments are audited, all can be demanded for free: a verifier that leaves is replaced by one that draws
    others.
    """
    task: tasks.Task = session.chain.read(tasks.TASKS, task_id)
    network = session.chain.read(system.PARAMETERS)
    states = tasks.segment_count(task.spec)
    answers_per_state = 2 if network.blobs.receipts else 1  # a state that holders have can be appealed to validators
    holders_pay = (session.chain.read(RESERVES, task_id) or NO_RESERVES).demands
    return (states * answers_per_state + SPARE_CALLS) * compute_answer_fee(session.chain, task_id) + holders_pay


def are_demands_too_expensive(session: Session, task_id: bytes, task: tasks.Task) -> bool:
    """Return whether a solver that withholds every state would cost its verifiers much of their pay, and more than the
    task's listing fee. A submitter with its own solver could burn their money that way."""
    if session.chain.read(system.RUNTIME_VERSION) < UNPAID_ANSWERS_VERSION:  # it has no full audits
        return False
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
    summary = chain.read(tasks.SUMMARIES, root)
    if summary is None:  # the chain checks the program again
        program = chain.read(tasks.PROGRAMS, root)
        tensors = len(programs.check_bytes(program).state)
        distinct = chain.read(DISTINCT, root) or bound_distinct(program)
        call_weight = as_of(version, programs.check_weight)(len(program), distinct)
    else:
        tensors = summary.tensors
        call_weight = as_of(version, programs.weigh_reading)(summary) + CALLS["tasks.program.tensor"] * tensors
    call_weight += as_of(version, weigh_answer)([b""] * tensors)
    call_weight += CALLS["blobs.holder"] * _count_validators(chain)
    roots = tensors if chain.read(groups.READERS, task_id) is None else 2 * tensors
    return _compute_duty_fee(chain, ROOT_BYTES * roots, call_weight)


def compute_prepaid_fees(chain: Reader, call: disputes.DemandState | blobs.ChallengeChunk) -> int:
    """Return the most that a demand or a chunk challenge pays now for the calls that it causes, in units."""
    if chain.read(system.RUNTIME_VERSION) <= UNPAID_ANSWERS_VERSION:
        return 0
    if isinstance(call, blobs.ChallengeChunk):
        return _compute_duty_fee(chain, MAXIMUM_CHUNK_BYTES + PATH_BYTES, CALLS["blobs.post_chunk"])
    count = _count_validators(chain)
    receipt_fee = _compute_duty_fee(chain, 0, CALLS["blobs.sign_receipt"] + CALLS["blobs.holder"] * count)
    return compute_answer_fee(chain, call.task) + count * receipt_fee


def _count_validators(chain: Reader) -> int:
    return max(len(chain.read(validators.MEMBERS)), 1)


def _compute_duty_fee(chain: Reader, data_bytes: int, call_weight: int) -> int:
    length = transaction_payment.ENVELOPE_BYTES + data_bytes
    weigh = as_of(chain.read(system.RUNTIME_VERSION), compute_extrinsic_weight)
    weight = weigh(length, call_weight + CALLS["proxy.proxy"])
    prices = chain.read(system.PARAMETERS).fees
    return transaction_payment.fee_at(prices, chain.read(transaction_payment.MULTIPLIER), length, weight)


def _read_headroom(session: Session, proxy: caps.Proxy) -> int:
    """Return the units of a worker key's cap that are neither spent nor at risk."""
    records = (session.chain.read(workers.WORKERS, (session.account, role)) for role in workers.ROLES)
    locked: int = sum(record.locked for record in records if record is not None)
    in_holds: int = session.chain.read(caps.HELD, (session.account, caps.WORK)) or 0
    return proxy.cap - proxy.lost - locked - in_holds
