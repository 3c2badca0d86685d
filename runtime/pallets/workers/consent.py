"""The rule of consent: **nobody is put at a risk that it has not agreed to.**

A draw locks a stake and starts a deadline without asking the worker, so a worker agrees in advance. Every draw checks
the terms of every candidate (`tasks.eligibility`):

- A worker may state the largest stake that one job can lock. A submitter chooses the fee, and fines follow from it.
- It states the longest challenge window that a submitter may ask for, since it must stay online that long.
- It states the speed that it can keep up, since a task with a minimum speed has shorter deadlines.
- A private task names its workers, so its submitter can pick one that is offline. A worker opts in to such tasks, and
  is not fined before it has accepted one (`tasks.accounting`).
- A worker opts in to tolerant tasks. Their stakes are several times as large, and rounding alone can cost one.
- A missed acceptance pauses the ask (`tasks.accounting`), so an outage costs only the jobs assigned before it is
  noticed.

Releases before runtime version 4 can neither opt in nor resume, so their workers are drawn as before and never paused.
Those before version 8 cannot choose about tolerant tasks, and are drawn for them.
"""

from __future__ import annotations

from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets.workers.bonds import change_weight, put_worker, require_worker
from solvent.runtime.pallets.workers.storage import KNOWLEDGE, LEASES, PALLET, WORKERS, AskChanged, NotRegistered
from solvent.runtime.state import Map, State
from solvent.runtime.weights import CALLS

CONSENT_SINCE = 4
"""The first runtime version whose workers state their terms, and resume a paused ask."""
TOLERANT_CONSENT_SINCE = 8
"""The first runtime version whose workers get tolerant tasks only if they ask for them."""
ANY_STAKE = 2**63 - 1
"""A `Terms.maximum_stake` that only the bond limits."""
ANY_WINDOW = 2**63 - 1
"""A `Terms.longest_window` that only the network limits."""


class Terms(Record):
    """The risks that a worker has agreed to."""

    maximum_stake: U63
    """The largest stake of one job, in units."""
    private: bool
    """Whether it takes private tasks."""
    since: U63
    """The block in which it stated these terms. Draws that go by an earlier block skip it."""
    longest_window: U63 = 0
    """The longest challenge window that a submitter may ask for, in blocks."""
    speed: U63 = 0
    """The speed that it promises on a job, in gas per block."""


class SetTerms(Record):
    """Be drawn in ``role`` only for jobs that stake at most ``maximum_stake``, for private tasks if ``private``,
    and for tasks that ask for a challenge window of at most ``longest_window`` blocks and a minimum speed of at most
    ``speed`` gas per block."""

    role: str
    """``solver`` or ``verifier``."""
    maximum_stake: U63
    """The largest stake of one job, in units."""
    private: bool
    """Whether it takes private tasks."""
    longest_window: U63 = 0
    """The longest challenge window that a submitter may ask for, in blocks."""
    speed: U63 = 0
    """The speed that it promises on a job, in gas per block."""


class TakeTolerant(Record):
    """Be drawn in ``role`` for tolerant tasks too, or no longer."""

    role: str
    """``solver`` or ``verifier``."""
    takes: bool
    """Whether it takes tolerant tasks."""


TERMS: Map[tuple[bytes, str], Terms] = PALLET.map("terms", tuple[AccountId, str], Terms)
"""Each worker's terms. One without an entry stakes what its bond allows, and has not opted in to private tasks."""
TOLERATES: Map[tuple[bytes, str], int] = PALLET.map("tolerates", tuple[AccountId, str], U63)
"""Worker -> the block in which it opted in to tolerant tasks. Draws for them that go by an earlier block skip it."""
PAUSED: Map[tuple[bytes, str], int] = PALLET.map("paused", tuple[AccountId, str], U63)
"""Worker -> the block in which the chain paused its ask (`pause`). Its next ask removes the entry."""
DOWNGRADED: Map[tuple[bytes, str], int] = PALLET.map("downgraded", tuple[AccountId, str], U63)
"""Worker -> the last block in which it declared a version before `CONSENT_SINCE` in place of a later one."""


@PALLET.call(weight=CALLS["workers.set_terms"])
def set_terms(ctx: Context, origin: AccountId, args: SetTerms) -> None:
    """State the largest stake, the longest window, the speed, and whether to take private tasks, for later jobs."""
    if not WORKERS.contains(ctx.state, (origin, args.role)):
        raise NotRegistered(f"this account is not registered as {args.role!r}")
    terms = Terms(
        maximum_stake=args.maximum_stake,
        private=args.private,
        since=ctx.number,
        longest_window=args.longest_window,
        speed=args.speed,
    )
    TERMS.put(ctx.state, (origin, args.role), terms)


@PALLET.call(weight=CALLS["workers.take_tolerant"])
def take_tolerant(ctx: Context, origin: AccountId, args: TakeTolerant) -> None:
    """State whether to take tolerant tasks, for later jobs."""
    key = (origin, args.role)
    if not WORKERS.contains(ctx.state, key):
        raise NotRegistered(f"this account is not registered as {args.role!r}")
    if args.takes:
        TOLERATES.put(ctx.state, key, ctx.number)
    else:
        TOLERATES.delete(ctx.state, key)


def takes_tolerant(state: State, account: bytes, role: str) -> bool:
    """Return whether a worker takes tolerant tasks."""
    declaration = KNOWLEDGE.get(state, (account, role))
    can_choose = declaration is not None and declaration.rules >= TOLERANT_CONSENT_SINCE
    return not can_choose or TOLERATES.contains(state, (account, role))


def accepts(
    state: State, account: bytes, role: str, stake: int, is_private: bool, before: int, asked: tuple[int, int] = (0, 0)
) -> bool:
    """Return whether a worker had agreed by block ``before`` to a job with this stake, which has ``asked`` for a
    window and a speed. A later change of its terms keeps it out, so nobody can join a draw whose beacon it has seen."""
    terms = TERMS.get(state, (account, role))
    window, speed = asked
    if window > (terms.longest_window if terms else 0) or speed > (terms.speed if terms else 0):
        return False
    if terms is not None:
        return terms.since <= before and stake <= terms.maximum_stake and (terms.private or not is_private)
    if not is_private:
        return True
    declaration = KNOWLEDGE.get(state, (account, role))
    return declaration is None or (takes_private(None, declaration.rules) and declaration.since <= before)


def takes_private(terms: Terms | None, rules: int) -> bool:
    """Return whether a worker with these terms, which declares this runtime version, takes private tasks."""
    return terms.private if terms is not None else rules < CONSENT_SINCE


def can_resume(state: State, account: bytes, role: str) -> bool:
    """Return whether a worker's release notices that its ask was paused, and resumes it."""
    declaration = KNOWLEDGE.get(state, (account, role))
    return declaration is not None and declaration.rules >= CONSENT_SINCE


def pause(ctx: Context, who: bytes, role: str) -> None:
    """Pause an absent worker's ask, so that an outage costs it no further jobs, if its release can resume."""
    worker = require_worker(ctx.state, who, role)
    if worker.capacity and can_resume(ctx.state, who, role):
        ctx.consume(change_weight(ctx.state, role))
        put_worker(ctx.state, replace(worker, capacity=0))
        PAUSED.put(ctx.state, (who, role), ctx.number)
        lease = LEASES.get(ctx.state, (who, role))
        if lease is not None:
            LEASES.put(ctx.state, (who, role), replace(lease, has_lapsed=True))
        ctx.deposit(AskChanged(account=who, role=role, price=worker.price, capacity=0))


def has_declared(state: State, account: bytes, role: str, since: int) -> bool:
    """Return whether a worker has declared `CONSENT_SINCE` or later at any time from block ``since`` on. A downgrade
    does not withdraw its consent from jobs at hand."""
    return can_resume(state, account, role) or (DOWNGRADED.get(state, (account, role)) or -1) >= since


def remove_terms(state: State, account: bytes, role: str) -> None:
    """Remove the terms of a worker that has left."""
    TERMS.delete(state, (account, role))
    TOLERATES.delete(state, (account, role))
    PAUSED.delete(state, (account, role))
    DOWNGRADED.delete(state, (account, role))


@PALLET.check
def check_terms(state: State) -> None:
    """Check that terms are removed with their worker, and that a paused ask has no capacity."""
    for key in (*TERMS.keys(state), *TOLERATES.keys(state)):
        if not WORKERS.contains(state, key):
            raise InvariantBroken(f"{key} is no worker, and the chain keeps its terms")
    for key in PAUSED.keys(state):
        worker = WORKERS.get(state, key)
        if worker is None or worker.capacity:
            raise InvariantBroken(f"{key} is recorded as paused, and is {worker}")
