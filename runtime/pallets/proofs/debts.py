"""Who owes a demanded state, and how much of its week that *debtor* has left.

The debtor is the solver. But the verifiers of a full audit have computed the states themselves, so they owe them
instead (`is_kept_by_verifiers`), and the solver may switch off.

A debtor's week is a total for one proof. It runs while a demand is open, except for the time that deliveries take. So a
chain of demands that are answered at the last moment holds a task no longer than one does, plus a day for each state
that an audit needs.

Rounds in which the validators decide nothing are not the debtor's fault, and take nothing from its week (`Stall`).
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system
from solvent.runtime.pallets.proofs.storage import PALLET, PASSED, WINDOW, Board
from solvent.runtime.pallets.tasks.duties import PLACE_STATE
from solvent.runtime.state import Map, State


class Debt(Record):
    """What demands have asked of one worker in one proof."""

    debtor: AccountId
    """The solver or verifier."""
    open: U32
    """The number of open demands on it."""
    since: U63
    """The clock height up to which ``used`` counts."""
    used: U63
    """The blocks for which it has held up the proof. Its week is shorter by these, less those of its `Stall`."""
    fault: str
    """How a verifier has failed a demand, for `VerifierReplaced`; otherwise empty."""


class Stall(Record):
    """The time for which validators have decided nothing about the states of one debtor in one proof."""

    blocks: U63
    """Its length. Rounds about different states that overlap count once."""
    until: U63
    """The clock height at which the latest such round ended."""


NO_STALL = Stall(blocks=0, until=0)

DEBTS: Map[bytes, tuple[Debt, ...]] = PALLET.map("debts", Hash, tuple[Debt, ...])
"""Task -> the debts of its live proof."""
STALLS: Map[tuple[bytes, bytes], Stall] = PALLET.map("stalls", tuple[Hash, AccountId], Stall)
"""(task, debtor) -> its stall, if its entry in `DEBTS` has had one."""
WAITERS: Map[bytes, tuple[bytes, ...]] = PALLET.map("waiters", Hash, tuple[AccountId, ...])
"""Task -> the verifiers of its live proof that have had to wait for a state."""


def find_keeper(board: Board, segment: int) -> bytes | None:
    """Return the verifier of a full audit that owes the state before a segment, if one does now."""
    if board.phase != WINDOW:
        return None
    return next(
        (audit.verifier for audit in board.audits if audit.status == PASSED and segment in audit.segments), None
    )


def debt_of(state: State, task_id: bytes, debtor: bytes) -> Debt:
    """Return a worker's debt in a task's live proof."""
    debts = (debt for debt in DEBTS.get(state, task_id) or () if debt.debtor == debtor)
    return next(debts, Debt(debtor=debtor, open=0, since=0, used=0, fault=""))


def put_debt(state: State, task_id: bytes, debt: Debt) -> None:
    """Store a debt, in place of its debtor's earlier one."""
    others = (other for other in DEBTS.get(state, task_id) or () if other.debtor != debt.debtor)
    DEBTS.put(state, task_id, (*others, debt))


def compute_time_left(ctx: Context, task_id: bytes, debtor: bytes) -> int:
    """Return the blocks that are left of a debtor's week."""
    stall = STALLS.get(ctx.state, (task_id, debtor)) or NO_STALL
    used = max(_count_used(ctx, debt_of(ctx.state, task_id, debtor)) - stall.blocks, 0)
    return max(PLACE_STATE.blocks(system.parameters(ctx.state)) - used, 0)


def add_stall(ctx: Context, task_id: bytes, debtor: bytes, blocks: int) -> int:
    """Give a debtor back the last ``blocks``, in which validators decided nothing. Return all that it has got back."""
    before = STALLS.get(ctx.state, (task_id, debtor)) or NO_STALL
    stall = Stall(blocks=before.blocks + min(blocks, ctx.clock - before.until), until=ctx.clock)
    STALLS.put(ctx.state, (task_id, debtor), stall)
    return stall.blocks


def count_delay(ctx: Context, task_id: bytes) -> int:
    """Return the blocks that all debtors of a task's live proof have used."""
    return sum(_count_used(ctx, debt) for debt in DEBTS.get(ctx.state, task_id) or ())


def _count_used(ctx: Context, debt: Debt) -> int:
    return debt.used + (ctx.clock - debt.since if debt.open else 0)


def add_demand(ctx: Context, task_id: bytes, debtor: bytes) -> None:
    """Count a new demand, and start its debtor's time if that was stopped."""
    debt = debt_of(ctx.state, task_id, debtor)
    put_debt(ctx.state, task_id, replace(debt, open=debt.open + 1, since=ctx.clock, used=_count_used(ctx, debt)))


def remove_demand(ctx: Context, task_id: bytes, debtor: bytes, delivery_blocks: int) -> None:
    """Stop counting a demand, and give its debtor back the blocks that a delivery may take."""
    debt = debt_of(ctx.state, task_id, debtor)
    used = max(_count_used(ctx, debt) - delivery_blocks, 0)
    put_debt(ctx.state, task_id, replace(debt, open=debt.open - 1, since=ctx.clock, used=used))


def has_waited(state: State, task_id: bytes, verifier: bytes) -> bool:
    """Return whether a verifier has had to wait for a state. It could not know when to be online, so a missing verdict
    costs it no fine."""
    return verifier in (WAITERS.get(state, task_id) or ())


def note_waiter(state: State, task_id: bytes, verifier: bytes) -> None:
    """Note that a verifier waits for a state."""
    if not has_waited(state, task_id, verifier):
        WAITERS.put(state, task_id, (*(WAITERS.get(state, task_id) or ()), verifier))


def delete_debts(state: State, task_id: bytes) -> None:
    """Delete the debts, stalls and waiters of a proof that has ended."""
    for debt in DEBTS.get(state, task_id) or ():
        STALLS.delete(state, (task_id, debt.debtor))
    DEBTS.delete(state, task_id)
    WAITERS.delete(state, task_id)
