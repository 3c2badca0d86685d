"""A worker's registration: bond, ask and terms at the start, and a pause at the end."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from solvent.amounts import format_amount
from solvent.errors import SubmissionRefused, TooPoor
from solvent.means import require_means
from solvent.ml.exact.speed import promise_speed
from solvent.ml.workers.common.compute import Supply
from solvent.ml.workers.common.jobs import ThreadedJobs
from solvent.ml.workers.common.limits import UNLIKELY_REACHED
from solvent.ml.workers.common.session import CallFailed, Chain, HasLeft, Session
from solvent.proxies import find_proxy
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import Task
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT
from solvent.runtime.pallets.tasks.speed import speed_in_gas, speed_in_operations
from solvent.runtime.pallets.workers import consent
from solvent.runtime.pallets.workers.storage import Worker
from solvent.runtime.releases.versions import worker_version


class BondNotPossible(SolventError):
    """The bond is below the minimum. The chain would refuse it, and charge a fee for each try."""


class OfferNotPossible(SolventError):
    """The chain would refuse the offer: its capacity is too large, or the role has no free slot."""


@dataclass(frozen=True)
class Offer:
    """What a worker asks for and stakes: price for a unit of gas, bond in units of balance, jobs held at once, or 0 to
    finish those at hand. It stakes at most ``max_stake`` units on one job, and takes ``private`` tasks that name it.
    It takes no task that asks for a challenge window of more than ``max_window`` blocks, or for more than its
    ``speed``, in scalar operations per second. On a cluster, ``capacity`` is for each machine, and if it
    ``measures_speed``, the promise follows that of the machines."""

    price: int
    bond: int
    capacity: int = 4
    max_stake: int | None = None
    private: bool = True
    max_window: int | None = None
    speed: int = 0
    measures_speed: bool = False


def ensure_registered(session: Session, role: str, offer: Offer) -> Worker:
    """Register, top up the bond and set the ask, as far as the chain differs from the offer. Returns the record. Raises
    `HasLeft` where the worker is to take no more tasks, and is on none."""
    known: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    supply = session.compute.supply
    offer = _follow(session, supply, offer)
    most = consent.ANY_STAKE if offer.max_stake is None else min(offer.max_stake, consent.ANY_STAKE)
    window = consent.ANY_WINDOW if offer.max_window is None else min(offer.max_window, consent.ANY_WINDOW)
    speed = speed_in_gas(offer.speed, session.chain.read(system.PARAMETERS).block)
    terms = session.figures.terms = workers.SetTerms(role, most, offer.private, window, speed)
    is_paused = _is_paused(session, known)
    if _is_leaving(session, None if is_paused or _has_paused(session, known) else known, offer):
        if known is None or not known.jobs:
            raise HasLeft(f"{session.address} has no open task as a {role}, and takes no new ones")
        if not known.capacity:
            return known
    if known is not None:  # before an ask that could bring a task which this worker does not know, or does not want
        _state_terms(session, terms)
        declare_rules(session, role)
    limits = _limits_to_state(session, role)
    if supply.pause:
        offer = replace(offer, capacity=0)
        if session.figures.paused is None:
            session.journal.warn("ask_paused", reason=supply.pause)
            session.figures.paused = offer.bond if known is None or not known.bond else known.bond + known.slashed
    elif session.figures.paused is not None and known is not None and known.capacity:
        session.figures.paused = None
        session.journal.event("ask_resumed", reason="the worker can compute again")
    if known is None or known.bond == 0:
        _require_bond(session, offer.bond, offer.bond)
        require_place(session.chain, role, offer)
        session.call_all("workers", (workers.Register(role, offer.bond, offer.price, offer.capacity), *limits))
        session.journal.event("registered", account=session.address, bond=offer.bond, price=offer.price)
        _state_terms(session, terms)
    elif not _renew(session, known, offer, limits):
        return known
    elif is_paused and offer.capacity:
        session.journal.warn("ask_resumed", reason="the chain paused it because this worker missed an acceptance")
    found: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    if found is None:
        raise CallFailed(f"{session.address} registered as {role}, but the chain does not list it")
    return found


def _follow(session: Session, supply: Supply, offer: Offer) -> Offer:
    """Fit the worker's limits and job slots to its cluster, and return the offer for all machines."""
    if not supply.slots:
        return offer
    room = session.room
    room.limits, room.pooled_memory = replace(room.limits, memory=supply.largest_memory), supply.total_memory
    if isinstance(session.jobs, ThreadedJobs):
        session.jobs.limit = supply.slots
    capacity = min(offer.capacity * supply.machines, session.chain.read(system.PARAMETERS).market.maximum_capacity)
    promised = promise_speed(min(supply.slots / max(capacity, 1), 1) * supply.speed)
    return replace(offer, capacity=capacity, speed=promised if offer.measures_speed else offer.speed)


def _renew(session: Session, known: Worker, offer: Offer, limits: Sequence[workers.SetLimits]) -> bool:
    """Update what differs from the offer, and return whether anything did. It takes one turn and sets the ask last: a
    pause that lasted to the next turn would be taken for the operator's wish."""
    if limits:
        session.call_all("workers", limits)
        session.journal.event("limits_stated", memory=limits[0].memory, disk=limits[0].disk)
    wants_more = known.bond < offer.bond and known.slashed == 0 and offer.capacity > 0
    if is_raised := wants_more and _can_raise(session, known, offer):
        session.call("workers", workers.BondMore(known.role, offer.bond - known.bond))
        session.journal.event("bonded", bond=offer.bond)
    if asks_anew := (known.price, known.capacity) != (offer.price, offer.capacity):
        _require_capacity(session.chain, offer)
        session.call("workers", workers.SetAsk(known.role, offer.price, offer.capacity))
        session.journal.event("ask_set", price=offer.price, capacity=offer.capacity)
    return bool(limits) or is_raised or asks_anew


def _is_leaving(session: Session, known: Worker | None, offer: Offer) -> bool:
    """Return whether the worker is to take no more tasks: by its offer, or because its owner has ended the ask since
    this program made it."""
    made = session.figures.record
    is_ended = known is not None and made is not None and not known.capacity and known.since >= made.since
    return is_ended or not offer.capacity


def _is_paused(session: Session, known: Worker | None) -> bool:
    """Return whether the chain, and not the worker's owner, has ended its ask."""
    if known is None or known.capacity:
        return False
    return session.chain.read(workers.PAUSED, (known.account, known.role)) is not None


def _has_paused(session: Session, known: Worker | None) -> bool:
    """Return whether this program has paused the ask, and the worker's owner has not unbonded since."""
    bonded = session.figures.paused
    return known is not None and bonded is not None and known.bond + known.slashed >= bonded


def _state_terms(session: Session, terms: workers.SetTerms) -> None:
    """Put the worker's terms on chain, if the runtime has them. Otherwise it declines what they exclude."""
    in_force = session.chain.read(system.RUNTIME_VERSION)
    if min(in_force, worker_version(in_force)) < consent.CONSENT_SINCE:
        return
    stated: workers.Terms | None = session.chain.read(workers.TERMS, (session.account, terms.role))
    if stated is None or terms != workers.SetTerms(
        terms.role, stated.maximum_stake, stated.private, stated.longest_window, stated.speed
    ):
        session.call("workers", terms)
        most = None if terms.maximum_stake == consent.ANY_STAKE else terms.maximum_stake
        gflops = speed_in_operations(terms.speed, session.chain.read(system.PARAMETERS).block) / 1e9
        session.journal.event("terms_stated", max_stake=most, private=terms.private, gflops=round(gflops, 2))


def declare_rules(session: Session, role: str) -> None:
    """Declare this release's runtime version, if the chain has another. Version 1 has no declarations."""
    said: workers.Knowledge | None = session.chain.read(workers.KNOWLEDGE, (session.account, role))
    in_force = session.chain.read(system.RUNTIME_VERSION)
    version = worker_version(in_force)
    if in_force > system.FIRST_RULES and (said is None or said.rules != version):
        session.call("workers", workers.Declare(role, version))
        session.journal.event("rules_declared", version=version)


def _limits_to_state(session: Session, role: str) -> tuple[workers.SetLimits, ...]:
    """Return the call that declares this worker's memory and disk limits, unless the chain has them. Runtime version 1
    has no such call."""
    stated: workers.Limits | None = session.chain.read(workers.LIMITS, (session.account, role))
    own = session.room.limits if session.cluster else session.limits
    limits = workers.Limits(min(own.memory, MAXIMUM_AMOUNT), min(own.disk, MAXIMUM_AMOUNT))
    if stated == limits or (stated is None and own is UNLIKELY_REACHED):
        return ()
    is_possible = session.chain.read(system.RUNTIME_VERSION) > system.FIRST_RULES
    return (workers.SetLimits(role, limits.memory, limits.disk),) if is_possible else ()


def _require_bond(session: Session, bond: int, more: int) -> None:
    """Raise `BondNotPossible` if the bond is too small, or `TooPoor` if the account lacks ``more`` units."""
    least = session.chain.read(system.PARAMETERS).market.minimum_bond
    if bond < least:
        raise BondNotPossible(f"--bond {format_amount(bond)} is below this network's minimum of {format_amount(least)}")
    proxy = find_proxy(session.chain, session.seed)
    if proxy is not None and bond > proxy.cap:
        raise BondNotPossible(
            f"--bond {format_amount(bond)} is above the proxy's cap of {format_amount(proxy.cap)}: lower it, or let "
            "the account's owner bond with `solvent proxy add --bond`"
        )
    require_means(session.chain, session.account, more, "the bond")


def _can_raise(session: Session, known: Worker, offer: Offer) -> bool:
    """Return whether the bond can be raised to the offer's. If not, that is logged once, and the worker continues with
    its current bond, since its tasks have deadlines."""
    try:
        _require_bond(session, offer.bond, offer.bond - known.bond)
    except (TooPoor, BondNotPossible) as error:
        if session.figures.record is None:
            session.journal.warn("bond_not_raised", bond=known.bond, reason=str(error))
        return False
    return True


def _require_capacity(chain: Chain, offer: Offer) -> None:
    most = chain.read(system.PARAMETERS).market.maximum_capacity
    if offer.capacity > most:
        raise OfferNotPossible(f"--capacity {offer.capacity} is too large: this network allows {most} at most")


def require_place(chain: Chain, role: str, offer: Offer) -> None:
    """Raise `OfferNotPossible` if the chain would not register a new worker with this offer."""
    _require_capacity(chain, offer)
    accounts = chain.read(workers.ROSTER, role) or ()
    if len(accounts) < chain.read(system.PARAMETERS).market.maximum_workers:
        return
    full = f"all {len(accounts)} {role} slots are taken"
    idle = [one.bond for _, one in chain.items(workers.WORKERS) if one.role == role and one.bond and not one.jobs]
    if not idle or chain.read(system.RUNTIME_VERSION) == system.FIRST_RULES:
        raise OfferNotPossible(f"{full}: wait until one is free")
    if min(idle) >= offer.bond:
        raise OfferNotPossible(f"{full}: a --bond above {format_amount(min(idle))} gets one")


def attend(session: Session, role: str, offer: Offer) -> tuple[bytes, ...]:
    """Ensure the registration, and return the current tasks. Their reservations stay, and ended tasks are logged with
    their earnings."""
    _watch_cap(session)
    record = _register_or_continue(session, role, offer)
    session.figures.record = record
    session.prefetch(tasks.TASKS, record.jobs)
    session.prefetch(workers.LOCKS, ((session.account, name) for name in record.jobs))
    session.hold(record.jobs)
    for name in session.figures.note_jobs(record.jobs):
        report_end(session, name)
    return record.jobs


def _register_or_continue(session: Session, role: str, offer: Offer) -> Worker:
    """Ensure the registration. A worker with jobs that cannot pay for that goes on, since its duties need no money."""
    try:
        record = ensure_registered(session, role, offer)
    except SubmissionRefused as error:
        known: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
        if error.reason not in ("unaffordable", "cap_exceeded") or known is None or not known.jobs:
            raise
        if not session.figures.is_offer_unpaid:
            session.journal.warn("offer_not_updated", reason=str(error))
        session.figures.is_offer_unpaid = True
        if not known.capacity and session.figures.paused is None:  # or it would take the pause for its owner's wish
            session.figures.paused = known.bond + known.slashed
        return known
    session.figures.is_offer_unpaid = False
    return record


def _watch_cap(session: Session) -> None:
    """Warn once when a proxy has spent most of its cap. Raises `BadArgument` if it was revoked."""
    proxy = find_proxy(session.chain, session.seed)
    is_near = proxy is not None and 4 * proxy.lost > 3 * proxy.cap
    if proxy is not None and is_near and not session.figures.cap_is_near:
        advice = "the chain draws this worker only for jobs that fit the rest; raise it with `solvent proxy add`"
        session.journal.warn("cap_near", spent=format_amount(proxy.lost), cap=format_amount(proxy.cap), advice=advice)
    session.figures.cap_is_near = is_near


def report_end(session: Session, name: bytes) -> None:
    """Log the end of this worker's job on a task: the status, and the earnings and slashes since the last report."""
    task: Task | None = session.chain.read(tasks.TASKS, name)
    if task is None:
        return
    before, sums = session.figures.told.get(name, (0, 0)), []
    for payments in (task.payments, task.slashes):
        sums.append(sum(one.amount for one in payments if one.account == session.account))
    session.figures.told[name] = (sums[0], sums[1])
    earned, slashed = sums[0] - before[0], sums[1] - before[1]
    session.figures.earned += max(earned, 0)  # another fork may have paid less: counters never fall
    session.figures.slashed += max(slashed, 0)
    session.figures.ended[task.status] += 1
    duty = session.figures.duties.pop(name, "")
    fine = {"missed": duty} if duty and slashed > 0 else {}
    session.journal.event("task_over", task=name.hex(), status=task.status, earned=earned, slashed=slashed, **fine)


def pause(session: Session, role: str) -> None:
    """Set the ask's capacity to 0, so that no new job meets a worker that is not there."""
    known: Worker | None = session.chain.read(workers.WORKERS, (session.account, role))
    if known is not None and known.bond and known.capacity:
        session.call("workers", workers.SetAsk(role, known.price, 0))
        session.journal.event("paused")
