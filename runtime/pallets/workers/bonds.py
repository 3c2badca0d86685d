"""Workers' bonds: which workers are available, and how a job locks, unlocks and slashes part of a bond."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import PARTS, parts_of
from solvent.runtime.pallet import Context, InvariantBroken
from solvent.runtime.pallets import balances, caps, system, transaction_payment, treasury
from solvent.runtime.pallets.workers import presence
from solvent.runtime.pallets.workers.draws import Ask
from solvent.runtime.pallets.workers.storage import (
    GAS,
    KNOWLEDGE,
    LEAVES,
    LOCKS,
    PALLET,
    RESERVED,
    ROLES,
    ROSTER,
    STAKES,
    TABS,
    UNBONDING,
    WATCHES,
    WORKERS,
    Bonded,
    BondInUse,
    BondLocked,
    BondUnlocked,
    Lock,
    NotRegistered,
    Slashed,
    Tab,
    Unbonded,
    Withdrawn,
    Worker,
    bond_reason,
    parameters,
)
from solvent.runtime.sortition import most_candidates
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

MAXIMUM_PRICE = 2**63 - 1
"""The `lowest_ask` of a role in which nobody has an ask."""
ROSTER_ENTRY_BYTES = 34
"""The encoded size of an account."""
CREDIT_DIVISOR = 10
"""A job's *credit*, the most fees of its own calls that may go on its tab, is its reserve plus its stake divided by
this. Even a slash gives that part of the stake to no accomplice."""
RESERVING_VERSION = 4
"""The only runtime version in which a cap keeps fees back: for each job, those of so many calls of this size."""
RESERVED_CALLS = 256
CALL_BYTES = 2_048
CALL_WEIGHT = 4_000_000


def roster(state: State, role: str) -> tuple[bytes, ...]:
    """Return the accounts with a bond in the role."""
    return ROSTER.get(state, role) or ()


def require_worker(state: State, account: bytes, role: str) -> Worker:
    """Return the account's record in the role. Raises `NotRegistered`."""
    worker = WORKERS.get(state, (account, role))
    if worker is None:
        raise NotRegistered(f"this account is not registered as {role!r}")
    return worker


def standing_asks(
    state: State,
    role: str,
    limit: int,
    lock_amount: int,
    before: int,
    excluded: Collection[bytes],
    rules: int = system.FIRST_RULES,
) -> list[Ask]:
    """Return the asks of all who could take a job now, for clients: under the price limit, not excluded, and
    `is_available`."""
    asks = []
    for account in roster(state, role):
        if account in excluded:
            continue
        worker = require_worker(state, account, role)
        if worker.price <= limit and is_available(state, worker, lock_amount, before, rules):
            asks.append(Ask(price=worker.price, account=worker.account, stake=worker.bond))
    return asks


def is_available(state: State, worker: Worker, lock_amount: int, before: int, rules: int) -> bool:
    """Return whether a worker has capacity and enough unlocked bond, had declared runtime version ``rules`` by block
    ``before``, and has not changed its offer since."""
    if worker.since > before or len(worker.jobs) >= worker.capacity:
        return False
    spare = _lockable(state, worker)
    if worker.bond < parameters(state).minimum_bond or spare < lock_amount:
        return False
    if rules <= system.FIRST_RULES:
        return True
    declaration = KNOWLEDGE.get(state, (worker.account, worker.role))
    return declaration is not None and declaration.rules >= rules and declaration.since <= before


def lowest_ask(ctx: Context, role: str) -> int:
    """Return the lowest price per gas in a role. For hooks: it is looked up once per block."""
    if role not in ctx.lowest_asks:
        ctx.consume(CALLS["sortition.draw"])
        stakes = STAKES[role].committed(ctx.state, ctx.number)
        ctx.lowest_asks[role] = stakes.price_reaching(stake=1, count=1, limit=MAXIMUM_PRICE)
    return ctx.lowest_asks[role]


def spare_bond(state: State, who: bytes, role: str) -> int:
    """Return the part of a worker's bond that can back a new job or pay for a duty. It backs neither a job nor a vote,
    and is within a proxy's cap."""
    return _lockable(state, require_worker(state, who, role))


def fee_reserve(state: State, who: bytes, more: int = 0) -> int:
    """Return the units of a worker key's cap that are kept for the fees of the account's jobs, and of ``more``. It is
    for programs that read a chain of `RESERVING_VERSION`; no rule here uses it."""
    if system.RUNTIME_VERSION.get(state) != RESERVING_VERSION:
        return 0
    fee = transaction_payment.compute_fee(state, CALL_BYTES, CALL_WEIGHT, 0)
    return (count_jobs(state, who) + more) * RESERVED_CALLS * fee


def count_jobs(state: State, who: bytes) -> int:
    """Return the number of jobs that an account holds, in both roles."""
    return sum(len(worker.jobs) for role in ROLES if (worker := WORKERS.get(state, (who, role))) is not None)


def _lockable(state: State, worker: Worker) -> int:
    spare = balances.unpledged(state, worker.account, worker.bond - worker.locked)
    return caps.limit(state, worker.account, spare)


def spendable_at_work(state: State, who: bytes) -> int:
    """Return the free units that a worker can put at risk, within a proxy's cap."""
    return caps.limit(state, who, balances.spendable(state, who))


def can_owe(state: State, who: bytes, job: bytes, fee: int, parts: int = PARTS) -> bool:
    """Return whether the account has this job, and ``parts`` of its credit cover its calls with ``fee`` more."""
    job_lock = LOCKS.get(state, (who, job))
    if job_lock is None:
        return False
    credit = job_lock.amount // CREDIT_DIVISOR + (RESERVED.get(state, (who, job)) or 0)
    tab = TABS.get(state, (who, job)) or Tab()
    return tab.calls + fee <= parts_of(credit, parts)


def owe(state: State, who: bytes, job: bytes, calls: int = 0, moves: int = 0) -> None:
    """Put fees on a job's tab, if the account has that job. So a duty is paid for without a free balance."""
    if (calls or moves) and LOCKS.contains(state, (who, job)):
        tab = TABS.get(state, (who, job)) or Tab()
        TABS.put(state, (who, job), Tab(calls=tab.calls + calls, moves=tab.moves + moves))


def tab_reason(job: bytes) -> bytes:
    """Return the reason of the hold through which a job's tab is paid."""
    return b"tab:" + job


def _pay_tab(ctx: Context, who: bytes, role: str, job: bytes, unlocked: int) -> None:
    """Pay the treasury the tab of a job that has ended: from the free balance, then from the bond.

    It takes no more than the job has ``unlocked``. So a job never costs more than it locked, which is what a proxy's
    cap has counted, also if the proxy is revoked by then.
    """
    tab = TABS.get(ctx.state, (who, job))
    if tab is None:
        return
    TABS.delete(ctx.state, (who, job))
    ctx.consume(2 * CALLS["balances.transfer"])
    owed = min(tab.calls + tab.moves, unlocked)
    missing = max(owed - balances.spendable(ctx.state, who), 0)
    free_spare(ctx, who, role, min(missing, spare_bond(ctx.state, who, role)))
    paid = min(owed, balances.spendable(ctx.state, who))
    reason = tab_reason(job)  # through a hold, which counts against the cap in hooks too
    balances.hold(ctx, who, reason, paid)
    balances.move_held(ctx, who, reason, treasury.ACCOUNT, paid)


def _count_locked(state: State, who: bytes) -> int:
    """Return how much of an account's bonds its jobs lock, in both roles."""
    return sum(worker.locked for role in ROLES if (worker := WORKERS.get(state, (who, role))) is not None)


balances.AT_WORK.append(_count_locked)
caps.LOCKED.append(_count_locked)


def free_spare(ctx: Context, who: bytes, role: str, most: int) -> int:
    """Release up to ``most`` of the bond that backs no job, without unbonding, and return the amount."""
    worker = WORKERS.get(ctx.state, (who, role))
    if worker is None:
        return 0
    amount = min(most, worker.bond - worker.locked)
    if amount == 0:
        return 0
    ctx.consume(change_weight(ctx.state, role, joins_or_leaves=amount == worker.bond))
    balances.release(ctx, who, bond_reason(role), amount)
    put_worker(ctx.state, replace(worker, bond=worker.bond - amount, since=ctx.number))
    ctx.deposit(Unbonded(account=who, role=role, amount=amount, bond=worker.bond - amount, release=ctx.clock))
    ctx.deposit(Withdrawn(account=who, role=role, amount=amount))
    return amount


def draw_weight(state: State, role: str) -> int:
    """Return the nanoseconds that the first round of a draw of one worker in a role takes at most."""
    return CALLS["sortition.draw"] + CALLS["sortition.candidate"] * min(roster_size(state, role), most_candidates(1))


def roster_size(state: State, role: str) -> int:
    """Return how many accounts have a bond in the role, without decoding them."""
    return len(state.get(ROSTER.key(role)) or b"") // ROSTER_ENTRY_BYTES


def roster_weight(state: State, role: str) -> int:
    """Return the nanoseconds of rewriting the roster, when a worker joins or leaves."""
    return CALLS["workers.roster"] * roster_size(state, role)


def change_weight(state: State, role: str, joins_or_leaves: bool = False) -> int:
    """Return the nanoseconds of committing a change of a worker's bond or ask that a hook makes."""
    return CALLS["sortition.update"] + (roster_weight(state, role) if joins_or_leaves else 0)


def lock(ctx: Context, who: bytes, role: str, job: bytes, amount: int, reserve: int = 0) -> None:
    """Lock ``amount`` of the bond as a job's stake, and a ``reserve`` for its costs. Raises `BondInUse`."""
    worker = require_worker(ctx.state, who, role)
    total = amount + reserve
    if LOCKS.contains(ctx.state, (who, job)) or spare_bond(ctx.state, who, role) < total:
        raise BondInUse(f"{total} units for a job, where {worker.locked} of {worker.bond} are locked")
    LOCKS.put(ctx.state, (who, job), Lock(role=role, amount=amount))
    if reserve:
        RESERVED.put(ctx.state, (who, job), reserve)
    put_worker(ctx.state, replace(worker, locked=worker.locked + total, jobs=(*worker.jobs, job)))
    presence.expect_renewal(ctx, who, role)
    ctx.deposit(BondLocked(account=who, role=role, job=job, amount=total))


def unlock_reserve(ctx: Context, who: bytes, job: bytes, most: int) -> None:
    """Unlock up to ``most`` of a job's reserve."""
    job_lock = LOCKS.get(ctx.state, (who, job))
    reserve = RESERVED.get(ctx.state, (who, job))
    if job_lock is None or reserve is None:
        return
    worker = require_worker(ctx.state, who, job_lock.role)
    amount = min(most, reserve)
    RESERVED.put(ctx.state, (who, job), reserve - amount)
    put_worker(ctx.state, replace(worker, locked=worker.locked - amount))


def return_to_reserve(ctx: Context, who: bytes, job: bytes, reason: bytes) -> None:
    """Move what a duty has held under ``reason`` back into the bond, as the job's reserve. Release it if the job has
    ended. A proxy's cap counts both alike."""
    amount = balances.held(ctx.state, who, reason)
    job_lock = LOCKS.get(ctx.state, (who, job))
    if job_lock is None or amount == 0:
        balances.release(ctx, who, reason, amount)
        return
    worker = require_worker(ctx.state, who, job_lock.role)
    ctx.consume(change_weight(ctx.state, worker.role))
    balances.move_hold(ctx, who, reason, bond_reason(worker.role), amount)
    reserve = RESERVED.get(ctx.state, (who, job)) or 0
    RESERVED.put(ctx.state, (who, job), reserve + amount)
    put_worker(ctx.state, replace(worker, bond=worker.bond + amount, locked=worker.locked + amount, since=ctx.number))
    ctx.deposit(Bonded(account=who, role=worker.role, amount=amount, bond=worker.bond + amount))


def locked(state: State, who: bytes, job: bytes) -> int:
    """Return what the account still has at stake in a job; 0 where there is no lock."""
    job_lock = LOCKS.get(state, (who, job))
    return job_lock.amount if job_lock else 0


def unlock(ctx: Context, who: bytes, job: bytes, completed: bool = False) -> None:
    """End a worker's job, unlock what is left of its stake and reserve, and collect its tab."""
    job_lock = LOCKS.get(ctx.state, (who, job))
    if job_lock is None:
        return
    worker = require_worker(ctx.state, who, job_lock.role)
    total = job_lock.amount + (RESERVED.get(ctx.state, (who, job)) or 0)
    LOCKS.delete(ctx.state, (who, job))
    RESERVED.delete(ctx.state, (who, job))
    GAS.delete(ctx.state, (who, job))
    WATCHES.delete(ctx.state, (who, job))
    LEAVES.delete(ctx.state, (who, job))
    other_jobs = tuple(other for other in worker.jobs if other != job)
    completed_jobs = worker.completed + int(completed)
    put_worker(ctx.state, replace(worker, locked=worker.locked - total, jobs=other_jobs, completed=completed_jobs))
    ctx.deposit(BondUnlocked(account=who, role=job_lock.role, job=job, amount=total))
    _pay_tab(ctx, who, job_lock.role, job, total)


def slash(ctx: Context, who: bytes, job: bytes, amount: int, beneficiaries: Sequence[tuple[bytes, int]] = ()) -> int:
    """Take up to ``amount`` from a job's stake, and return what was taken. The job stays open.

    :param beneficiaries: (account, amount), paid in this order as far as the slash reaches. The treasury gets the rest.
    """
    job_lock = LOCKS.get(ctx.state, (who, job))
    taken = min(amount, job_lock.amount) if job_lock else 0
    if job_lock is None or taken == 0:
        return 0
    worker = require_worker(ctx.state, who, job_lock.role)
    ctx.consume(change_weight(ctx.state, job_lock.role, joins_or_leaves=taken == worker.bond))
    LOCKS.put(ctx.state, (who, job), Lock(role=job_lock.role, amount=job_lock.amount - taken))
    changed = replace(
        worker,
        bond=worker.bond - taken,
        locked=worker.locked - taken,
        faults=worker.faults + 1,
        slashed=min(worker.slashed + taken, balances.MAX_ISSUANCE),  # a lifetime total must not overflow
    )
    put_worker(ctx.state, changed)
    remaining = taken
    reason = bond_reason(job_lock.role)
    for account, wanted in beneficiaries:
        share = min(wanted, remaining)
        balances.move_held(ctx, who, reason, account, share)
        remaining -= share
    balances.move_held(ctx, who, reason, treasury.ACCOUNT, remaining)
    ctx.deposit(Slashed(account=who, role=job_lock.role, job=job, amount=taken, to_treasury=remaining))
    return taken


def put_worker(state: State, worker: Worker) -> None:
    """Store a worker, commit a changed bond or ask for later draws, and keep the roster to those who have a bond."""
    who = worker.account
    role = worker.role
    before = WORKERS.get(state, (who, role)) or replace(worker, bond=0)
    WORKERS.put(state, (who, role), worker)
    if (_stake(before), before.price) != (_stake(worker), worker.price):
        STAKES[role].update(state, system.NUMBER.get(state), who, _stake(worker), worker.price)
    if worker.bond and not before.bond:
        ROSTER.put(state, role, (*roster(state, role), who))
    elif before.bond and not worker.bond:
        members = roster(state, role)
        index = members.index(who)
        ROSTER.put(state, role, members[:index] + members[index + 1 :])


def _stake(worker: Worker) -> int:
    """Return a worker's weight in draws: its bond, or 0 if its ask is paused."""
    return worker.bond if worker.capacity else 0


@PALLET.on_upgrade(4)
def commit_stakes(state: State) -> None:
    """Enter all workers into the sortition, also for the draws that are waiting."""
    for role in ROLES:
        for account in roster(state, role):
            worker = require_worker(state, account, role)
            STAKES[role].update(state, 0, worker.account, _stake(worker), worker.price)


@PALLET.check
def check(state: State) -> None:
    """Check that locks add up to each worker's locked amount, no bond is locked twice, and every bond is held."""
    locked_sums: dict[tuple[bytes, str], int] = {}
    job_counts: dict[tuple[bytes, str], int] = {}
    reserves = dict(RESERVED.items(state))
    for (who, job), job_lock in LOCKS.items(state):
        key = (who, job_lock.role)
        total = job_lock.amount + reserves.pop((who, job), 0)
        locked_sums[key] = locked_sums.get(key, 0) + total
        job_counts[key] = job_counts.get(key, 0) + 1
    if reserves:
        raise InvariantBroken(f"{len(reserves)} reserves of jobs that lock nothing")
    if any(not LOCKS.contains(state, job) for job in GAS.keys(state)):
        raise InvariantBroken("the gas of a job is kept that locks nothing")
    if any(not LOCKS.contains(state, job) for job in TABS.keys(state)):
        raise InvariantBroken("a job that locks nothing has a tab")
    all_workers = dict(WORKERS.items(state))
    rosters = {role: frozenset(roster(state, role)) for role in ROLES}
    for role in ROLES:
        in_role = (worker for worker in all_workers.values() if worker.role == role)
        STAKES[role].check(state, ((worker.price, worker.account, _stake(worker)) for worker in in_role))
    for key, worker in all_workers.items():
        unbonding = sum(chunk.amount for chunk in UNBONDING.get(state, key) or ())
        if (
            worker.locked != locked_sums.pop(key, 0)
            or len(worker.jobs) != job_counts.get(key, 0)
            or worker.locked > worker.bond
        ):
            raise InvariantBroken(f"{worker} does not add up to its locks")
        if balances.held(state, worker.account, bond_reason(worker.role)) != worker.bond + unbonding:
            raise InvariantBroken(f"the bond of {worker} with {unbonding} unbonding is not what is held")
        if (worker.bond > 0) != (worker.account in rosters[worker.role]):
            raise InvariantBroken(f"{worker} is wrongly on or off the roster")
    if locked_sums:
        raise InvariantBroken(f"locks of {len(locked_sums)} workers that are not registered")
    for key in KNOWLEDGE.keys(state):
        if not WORKERS.contains(state, key):
            raise InvariantBroken(f"{key} is no worker, and the chain keeps what it knows")
