"""A worker's registration: bond, ask and terms at the start, and a pause at the end."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from solvent.amounts import format_amount
from solvent.errors import ExtrinsicExpired, InsufficientBalance, SubmissionRefused, WaitTimedOut
from solvent.extrinsics.balance_checks import require_balance
from solvent.extrinsics.default_bonds import choose_default_bond
from solvent.ml.exact.speed import promise_speed
from solvent.ml.workers.admission.resting import list_irreplaceable, list_resting, list_unstaked
from solvent.ml.workers.outage.finishing import is_finishing
from solvent.ml.workers.resources.compute import Supply
from solvent.ml.workers.resources.limits import UNLIKELY_REACHED, Limits
from solvent.ml.workers.service.departure import record_departure
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.ml.workers.service.renewal import renew_when_due
from solvent.ml.workers.service.session import CallFailed, Chain, HasLeft, Session
from solvent.proxies import find_proxy
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT
from solvent.runtime.pallets.tasks.speed import speed_in_gas, speed_in_operations
from solvent.runtime.pallets.workers import consent, presence
from solvent.runtime.pallets.workers.storage import Worker
from solvent.runtime.releases.versions import worker_version

ABSENT = "this worker was absent: it missed an acceptance, or did not renew its lease in time"


class BondNotPossible(SolventError):
    """The chain would refuse the bond and charge a fee for each try, or a fined worker leaves it to its owner."""


class OfferNotPossible(SolventError):
    """The chain would refuse the offer: its capacity is too large, or the role has no free slot."""


@dataclass(frozen=True)
class Offer:
    """What a worker asks for, stakes and agrees to."""

    price: int
    """Units for each unit of gas."""
    bond: int
    """In units."""
    capacity: int = 4
    """Jobs at once, on each machine of a cluster. With 0, the worker only finishes its current jobs."""
    max_stake: int | None = None
    """The most units that it stakes on one job."""
    private: bool = True
    """Whether it takes private tasks that name it."""
    max_window: int | None = None
    """The longest challenge window that it accepts, in blocks."""
    speed: int = 0
    """The scalar operations per second that it promises. It takes no task that asks for more."""
    measures_speed: bool = False
    """Whether the promised speed follows that of a cluster's machines."""
    tolerant: bool = False
    """Whether it takes tolerant tasks."""
    has_default_bond: bool = False
    """Whether its operator named no bond, so that `choose_default_bond` replaces ``bond``."""


def ensure_registered(session: Session, role: str, offer: Offer) -> Worker:
    """Register, top up the bond and set the ask, as far as the chain differs from the offer. Return the chain's record.

    :raises HasLeft: if the worker is to take no more tasks, and has none.
    :raises SecondCopy: if this worker must give way to another with its account and role.
    """
    record: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    session.copy_watch.require_alone(role, record.jobs if record else ())
    supply = session.compute.supply
    offer = _fit_to_cluster(session, supply, _fit_default_bond(session, role, offer))
    if session.chain.read(system.RUNTIME_VERSION) < consent.TOLERANT_CONSENT_SINCE:  # it draws everybody for those
        offer = replace(offer, tolerant=False)
    terms = _build_terms(session, role, offer)
    session.metrics.terms = terms

    # A capacity of 0 means "leave" only if the owner has set it, and not the chain or this program.
    is_paused_by_chain = _is_paused_by_chain(session, record)
    is_paused = is_paused_by_chain or _is_paused_by_worker(session, record)
    is_ended = not is_paused and _is_ended_by_owner(session, record)
    if is_ended and offer.capacity:
        record_departure(session)
    if is_ended or not offer.capacity:
        if record is None or not _list_jobs(session, record):
            raise HasLeft(f"{session.address} has no open task as a {role}, and takes no new ones")
        if list_resting(session, role).issuperset(_list_jobs(session, record)):
            raise HasLeft(
                f"{session.address} takes no new tasks as a {role}. Its open ones lock no stake, and may never end: "
                "it is paid for those that settle, unless a challenge goes unanswered"
            )
        if not record.capacity:
            return record

    offer = _pause_without_hardware(session, supply, record, offer)
    limits = _limits_to_state(session, role)
    own = (terms, _get_limits(session), offer.price, offer.capacity, offer.tolerant)
    is_overwriting = False
    if record is not None and record.bond and record.capacity:
        asked = (record.price, record.capacity, _has_opted_in(session, role))
        on_chain = (_read_terms(session, role), None if limits else own[1], *asked)
        is_overwriting = session.copy_watch.is_foreign(own, on_chain)
        if is_overwriting and not session.copy_watch.may_overwrite(role, record.jobs):
            return record
    updated = _state_offer(session, record, offer, terms, limits, is_paused_by_chain)
    session.copy_watch.on_stated(own, is_overwriting)
    return updated


def _state_offer(
    session: Session,
    record: Worker | None,
    offer: Offer,
    terms: workers.SetTerms,
    limits: Sequence[workers.SetLimits],
    is_paused_by_chain: bool,
) -> Worker:
    """Make the calls for whatever the chain lacks of an offer, and return its record afterwards."""
    role = terms.role
    if record is not None:  # before an ask that could bring a task which this worker cannot run, or does not want
        _state_terms(session, terms)
        _state_tolerance(session, role, offer.tolerant)
        declare_rules(session, role)
    if record is None or record.bond == 0:
        _register(session, role, offer, limits)
        _state_terms(session, terms)
        _state_tolerance(session, role, offer.tolerant)
    else:
        has_changed = _update_offer(session, record, offer, limits)
        if not has_changed:
            return record
        if is_paused_by_chain and offer.capacity:
            session.log.warn("ask_resumed", reason=ABSENT)

    updated: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    if updated is None:
        raise CallFailed(f"{session.address} registered as {role}, but the chain does not list it")
    return updated


def _build_terms(session: Session, role: str, offer: Offer) -> workers.SetTerms:
    max_stake = consent.ANY_STAKE if offer.max_stake is None else min(offer.max_stake, consent.ANY_STAKE)
    max_window = consent.ANY_WINDOW if offer.max_window is None else min(offer.max_window, consent.ANY_WINDOW)
    speed = speed_in_gas(offer.speed, session.chain.read(system.PARAMETERS).block)
    return workers.SetTerms(role, max_stake, offer.private, max_window, speed)


def _pause_without_hardware(session: Session, supply: Supply, record: Worker | None, offer: Offer) -> Offer:
    """Return the offer, with a capacity of 0 while the worker cannot compute. Log when that begins and ends."""
    if supply.pause:
        if session.metrics.paused is None:
            session.log.warn("ask_paused", reason=supply.pause)
            if record is None or not record.bond:
                session.metrics.paused = offer.bond
            else:
                session.metrics.paused = record.bond + record.slashed
        return replace(offer, capacity=0)
    if session.metrics.paused is not None and record is not None and record.capacity:
        session.metrics.paused = None
        session.log.event("ask_resumed", reason="the worker can take jobs again")
    return offer


def _register(session: Session, role: str, offer: Offer, limits: Sequence[workers.SetLimits]) -> None:
    _require_bond(session, offer.bond, offer.bond)
    require_registrable(session.chain, role, offer)
    register = workers.Register(role, offer.bond, offer.price, offer.capacity)
    session.call_all("workers", (register, *limits))
    session.log.event("registered", account=session.address, bond=offer.bond, price=offer.price)


def _fit_default_bond(session: Session, role: str, offer: Offer) -> Offer:
    if not offer.has_default_bond:
        return offer
    proxy = find_proxy(session.chain, session.secret_key)
    return replace(offer, bond=choose_default_bond(session.chain, session.account, role, proxy.cap if proxy else None))


def _fit_to_cluster(session: Session, supply: Supply, offer: Offer) -> Offer:
    """Fit the worker's limits and job slots to its cluster, and return the offer for all machines."""
    if not supply.slots:
        return offer
    session.reservations.limits = replace(session.reservations.limits, memory=supply.largest_memory)
    session.reservations.pooled_memory = supply.total_memory
    if isinstance(session.jobs, ThreadedJobs):
        session.jobs.limit = supply.slots
    maximum_capacity = session.chain.read(system.PARAMETERS).market.maximum_capacity
    capacity = min(offer.capacity * supply.machines, maximum_capacity)
    slots_per_job = min(supply.slots / max(capacity, 1), 1)
    promised = promise_speed(slots_per_job * supply.speed)
    return replace(offer, capacity=capacity, speed=promised if offer.measures_speed else offer.speed)


def _update_offer(session: Session, record: Worker, offer: Offer, limits: Sequence[workers.SetLimits]) -> bool:
    """Update what differs from the offer, and return whether anything did. It takes one turn and sets the ask last: a
    pause that lasted to the next turn would be taken for the operator's wish."""
    if limits:
        session.call_all("workers", limits)
        session.log.event("limits_stated", memory=limits[0].memory, disk=limits[0].disk)
    more = _choose_top_up(session, record, offer)
    if more:
        session.call("workers", workers.BondMore(record.role, more))
        session.log.event("bonded", bond=record.bond + more)
    has_new_ask = record.price != offer.price or record.capacity != offer.capacity
    if has_new_ask:
        _require_capacity(session.chain, offer)
        session.call("workers", workers.SetAsk(record.role, offer.price, offer.capacity))
        session.log.event("ask_set", price=offer.price, capacity=offer.capacity)
    return bool(limits or more) or has_new_ask


def _is_ended_by_owner(session: Session, record: Worker | None) -> bool:
    """Return whether an ask that nobody has paused was ended after this program made it."""
    last_seen = session.metrics.record
    if record is None or last_seen is None:
        return False
    return not record.capacity and record.since >= last_seen.since


def _is_paused_by_chain(session: Session, record: Worker | None) -> bool:
    """Return whether the chain, and not the worker's owner, has ended its ask."""
    if record is None or record.capacity:
        return False
    return session.chain.read(workers.PAUSED, (record.account, record.role)) is not None


def _is_paused_by_worker(session: Session, record: Worker | None) -> bool:
    """Return whether this program has paused the ask, and the worker's owner has not unbonded since."""
    bonded = session.metrics.paused
    return record is not None and bonded is not None and record.bond + record.slashed >= bonded


def _read_terms(session: Session, role: str) -> workers.SetTerms | None:
    stated: workers.Terms | None = session.chain.read(workers.TERMS, (session.account, role))
    if stated is None:
        return None
    return workers.SetTerms(role, stated.maximum_stake, stated.private, stated.longest_window, stated.speed)


def _state_terms(session: Session, terms: workers.SetTerms) -> None:
    """Put the worker's terms on chain, unless it has them."""
    if _read_terms(session, terms.role) == terms:
        return
    session.call("workers", terms)
    max_stake = None if terms.maximum_stake == consent.ANY_STAKE else terms.maximum_stake
    gflops = speed_in_operations(terms.speed, session.chain.read(system.PARAMETERS).block) / 1e9
    session.log.event("terms_stated", max_stake=max_stake, private=terms.private, gflops=round(gflops, 6))


def _has_opted_in(session: Session, role: str) -> bool:
    return session.chain.read(workers.TOLERATES, (session.account, role)) is not None


def _state_tolerance(session: Session, role: str, takes: bool) -> None:
    """Put on chain whether the worker takes tolerant tasks, unless the chain has that."""
    if _has_opted_in(session, role) != takes:
        session.call("workers", workers.TakeTolerant(role, takes))
        session.log.event("tolerant_taken" if takes else "tolerant_refused")


def declare_rules(session: Session, role: str) -> None:
    """Declare this release's runtime version, if the chain has another."""
    declared: workers.Knowledge | None = session.chain.read(workers.KNOWLEDGE, (session.account, role))
    version = worker_version(session.chain.read(system.RUNTIME_VERSION))
    if declared is None or declared.rules != version:
        session.call("workers", workers.Declare(role, version))
        session.log.event("rules_declared", version=version)


def _get_limits(session: Session) -> Limits:
    return session.reservations.limits if session.cluster else session.limits


def _limits_to_state(session: Session, role: str) -> tuple[workers.SetLimits, ...]:
    """Return the call that declares this worker's memory and disk limits, unless the chain has them."""
    stated: workers.Limits | None = session.chain.read(workers.LIMITS, (session.account, role))
    own = _get_limits(session)
    limits = workers.Limits(min(own.memory, MAXIMUM_AMOUNT), min(own.disk, MAXIMUM_AMOUNT))
    if stated == limits or (stated is None and own is UNLIKELY_REACHED):
        return ()
    return (workers.SetLimits(role, limits.memory, limits.disk),)


def _require_bond(session: Session, bond: int, more: int) -> None:
    """Raise `BondNotPossible` if the bond is too small, or `InsufficientBalance` if ``more`` units are not free."""
    least = session.chain.read(system.PARAMETERS).market.minimum_bond
    if bond < least:
        raise BondNotPossible(f"--bond {format_amount(bond)} is below this network's minimum of {format_amount(least)}")
    proxy = find_proxy(session.chain, session.secret_key)
    if proxy is not None and bond > proxy.cap:
        raise BondNotPossible(
            f"--bond {format_amount(bond)} is above the proxy's cap of {format_amount(proxy.cap)}: lower it, or let "
            "the account's owner bond with `solvent proxy add --bond`"
        )
    require_balance(session.chain, session.account, more, "the bond")


def _deduct_fines(session: Session, record: Worker, offer: Offer) -> int:
    """Return the offer's bond less the worker's fines. Refilling those would expose more of the balance to a fault that
    may persist, so it takes a higher ``--bond``. Raises `BondNotPossible` if the fines leave nothing to add."""
    bond = offer.bond - record.slashed
    least = session.chain.read(system.PARAMETERS).market.minimum_bond
    if record.slashed and (bond <= record.bond or bond < least):
        raise BondNotPossible(
            f"fines of {format_amount(record.slashed)} count towards --bond {format_amount(offer.bond)}; to make up "
            f"for them, restart with a --bond of {format_amount(offer.bond + record.slashed)}"
        )
    return bond


def _choose_top_up(session: Session, record: Worker, offer: Offer) -> int:
    """Return the units to add to the bond. If it stays below the offer's, that is logged at the start and whenever the
    bond falls. The worker continues with its current bond, since its tasks have deadlines."""
    if record.bond >= offer.bond or not offer.capacity:
        return 0
    try:
        bond = _deduct_fines(session, record, offer)
        _require_bond(session, bond, bond - record.bond)
    except (InsufficientBalance, BondNotPossible) as error:
        last_seen = session.metrics.record
        if last_seen is None or last_seen.bond > record.bond:
            session.log.warn("bond_not_raised", bond=record.bond, reason=str(error))
        return 0
    return bond - record.bond


def _require_capacity(chain: Chain, offer: Offer) -> None:
    maximum = chain.read(system.PARAMETERS).market.maximum_capacity
    if offer.capacity > maximum:
        raise OfferNotPossible(f"--capacity {offer.capacity} is too large: this network allows {maximum} at most")


def require_registrable(chain: Chain, role: str, offer: Offer) -> None:
    """Raise `OfferNotPossible` if the chain would not register a new worker with this offer."""
    _require_capacity(chain, offer)
    accounts = chain.read(workers.ROSTER, role) or ()
    if len(accounts) < chain.read(system.PARAMETERS).market.maximum_workers:
        return
    full = f"all {len(accounts)} {role} slots are taken"
    idle_bonds = [
        worker.bond
        for _, worker in chain.items(workers.WORKERS)
        if worker.role == role and worker.bond and not worker.jobs
    ]
    if not idle_bonds:
        raise OfferNotPossible(f"{full}: wait until one is free")
    if min(idle_bonds) >= offer.bond:
        raise OfferNotPossible(f"{full}: a --bond above {format_amount(min(idle_bonds))} gets one")


def refresh_registration(
    session: Session, role: str, offer: Offer, has_work: Callable[[bytes], bool] = lambda task: False
) -> tuple[bytes, ...]:
    """Ensure the registration, and return the current tasks, but a resting one only if the worker ``has_work`` in it.
    Their reservations stay, and ended tasks are logged with their earnings."""
    _watch_cap(session)
    renew_when_due(session, role)  # first, since the calls below may be outbid or unaffordable
    try:
        record = _register_or_continue(session, role, offer)
    except HasLeft:
        for task_id in session.metrics.note_jobs(list_unstaked(session, role)):
            report_end(session, task_id)
        raise
    session.metrics.record = record
    jobs = _list_jobs(session, record)
    session.prefetch(tasks.TASKS, jobs)
    session.prefetch(workers.LOCKS, ((session.account, task_id) for task_id in jobs))
    resting = list_resting(session, role)
    active = tuple(task_id for task_id in jobs if task_id not in resting or has_work(task_id))
    session.reservations.irreplaceable = list_irreplaceable(session, role)  # before `hold` releases them
    held = session.reservations.held
    session.hold([task_id for task_id in active if task_id in record.jobs or task_id in held])  # others must `wake`
    for task_id in session.metrics.note_jobs(jobs):
        report_end(session, task_id)
    return active


def _list_jobs(session: Session, record: Worker) -> tuple[bytes, ...]:
    """Return a worker's open tasks. One that has waited a week for verifiers locks no stake, but pays only if its
    claims are still defended."""
    return (*record.jobs, *list_unstaked(session, record.role))


def _register_or_continue(session: Session, role: str, offer: Offer) -> Worker:
    """Ensure the registration. A worker with jobs goes on if it cannot pay for that, or finds no room for it in the
    pool or in blocks: its duties need no money, and have their own share of both."""
    try:
        if is_finishing(session.folder):
            pause(session, role)  # first, so that no job can follow the last one
            offer = replace(offer, capacity=0)
        record = ensure_registered(session, role, offer)
    except (SubmissionRefused, WaitTimedOut, ExtrinsicExpired) as error:
        current: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
        if current is None or not _list_jobs(session, current):
            raise
        if not session.metrics.is_offer_outdated:
            session.log.warn("offer_not_updated", reason=str(error))
        session.metrics.is_offer_outdated = True
        if not current.capacity and session.metrics.paused is None:  # or it would take the pause for its owner's wish
            session.metrics.paused = current.bond + current.slashed
        return current
    session.metrics.is_offer_outdated = False
    return record


def _watch_cap(session: Session) -> None:
    """Warn once when a proxy has spent most of its cap. Raises `BadArgument` if it was revoked."""
    proxy = find_proxy(session.chain, session.secret_key)
    is_near = proxy is not None and 4 * proxy.lost > 3 * proxy.cap
    if proxy is not None and is_near and not session.metrics.cap_is_near:
        advice = "the chain draws this worker only for jobs that fit the rest; raise it with `solvent proxy add`"
        session.log.warn("cap_near", spent=format_amount(proxy.lost), cap=format_amount(proxy.cap), advice=advice)
    session.metrics.cap_is_near = is_near


def report_end(session: Session, task_id: bytes, had_job: bool = True) -> None:
    """Log the end of this worker's job on a task: the status, and the earnings and slashes since the last report.

    Without a job, it logs only a gain or a loss. The task's record lacks jackpots, so "nothing" could be wrong.
    """
    task: Task | None = session.chain.read(tasks.TASKS, task_id)
    if task is None:
        return
    earned_before, slashed_before = session.metrics.reported_totals.get(task_id, (0, 0))
    total_earned = sum(payment.amount for payment in task.payments if payment.account == session.account)
    total_slashed = sum(slash.amount for slash in task.slashes if slash.account == session.account)
    session.metrics.reported_totals[task_id] = (total_earned, total_slashed)
    earned = total_earned - earned_before
    slashed = total_slashed - slashed_before
    session.metrics.earned += max(earned, 0)  # another fork may have paid less: counters never fall
    session.metrics.slashed += max(slashed, 0)
    session.metrics.ended[task.status] += 1
    duty = session.metrics.duties.pop(task_id, "")
    fine = {"missed": duty} if duty and slashed > 0 else {}
    deadline = session.metrics.compute_deadlines.pop(task_id, 0)
    if fine and session.metrics.lease is not None and session.chain.read(system.CLOCK) < deadline:
        fine["reason"] = presence.FELL_SILENT
    if had_job or earned or slashed:
        session.log.event("task_over", task=task_id.hex(), status=task.status, earned=earned, slashed=slashed, **fine)


def pause(session: Session, role: str) -> None:
    """Set the ask's capacity to 0, so that a stopped worker is not drawn for new jobs."""
    record: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    if record is not None and record.bond and record.capacity:
        session.call("workers", workers.SetAsk(role, record.price, 0))
        session.log.event("paused")


def stand_by(session: Session, role: str) -> None:
    """Pause the ask of an earlier process, so that a worker which cannot begin yet is not drawn and fined. Its first
    turn resumes the ask.

    :raises HasLeft: if its owner has unbonded since.
    """
    if session.metrics.record is not None:  # it has begun, so this node's state is old
        return
    record: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    if session.metrics.paused is None:
        if record is not None and record.bond:
            pause(session, role)
            session.metrics.paused = record.bond + record.slashed
    elif not _is_paused_by_worker(session, record):
        record_departure(session)
        raise HasLeft(f"the owner of {session.address} has unbonded it as a {role}")
