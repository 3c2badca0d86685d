"""How a worker stands: whether it can be drawn for work, why not, and why it has not got the latest tasks."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.runtime.amounts import format_amount
from solvent.runtime.pallets import balances, groups, proofs, tasks, workers
from solvent.runtime.pallets.proofs.storage import REPLACED
from solvent.runtime.pallets.tasks.storage import OVER, POOLED
from solvent.runtime.pallets.workers.consent import ANY_STAKE, accepts, takes_private
from solvent.runtime.pallets.workers.storage import Chunk, Worker
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import State

LATEST_TASKS = 20
"""Tasks of which it is said why this worker is not on them."""
EVER = 2**63 - 1
"""A height before which every offer was made."""
MIB = 2**20
BY_LOT = "others were drawn, by lot"
LATE = "the draw began before this worker made its present offer"


@dataclass(frozen=True)
class Standing:
    """An account in one role, on a network with these parameters. ``rules`` is what it has said that it knows,
    ``terms`` what it has agreed to, and ``is_paused`` whether a missed acceptance has paused its ask."""

    worker: Worker
    rules: int
    leaving: tuple[Chunk, ...]
    network: Parameters
    clock: int
    terms: workers.Terms | None = None
    is_paused: bool = False

    @property
    def maximum_stake(self) -> int | None:
        """The most that it stakes on one job; None if only the bond limits that."""
        return None if self.terms is None or self.terms.maximum_stake == ANY_STAKE else self.terms.maximum_stake

    @property
    def takes_private(self) -> bool:
        """Whether it is drawn for private tasks that name it."""
        return takes_private(self.terms, self.rules)

    @property
    def spare(self) -> int:
        """What of the bond backs no job."""
        return self.worker.bond - self.worker.locked

    def obstacle(self) -> str:
        """Why it is drawn for nothing at all, and what to do; empty if it may be."""
        worker, least = self.worker, self.network.market.minimum_bond
        start = f"solvent worker {worker.role} --suri ..."
        if not worker.bond:
            return f"its bond is taken out: `{start}` begins anew"
        if worker.bond < least:
            return f"its bond is {format_amount(worker.bond)}, and the network asks for {format_amount(least)}"
        if self.is_paused:
            return f"it missed an acceptance, so the chain paused its ask; it resumes as soon as `{start}` runs"
        if not worker.capacity:
            return f"it has stopped, and asks for no tasks: start it with `{start}`"
        if len(worker.jobs) >= worker.capacity:
            return f"it is on {len(worker.jobs)} tasks, as many as it asks for: --capacity raises that"
        return ""

    def passed_by(self, state: State, name: bytes) -> str:
        """Why a task is not its own; empty where it is, or was, and where the chain has forgotten it."""
        task, board, me = tasks.TASKS.get(state, name), proofs.AUDITS.get(state, name), self.worker.account
        if task is None or name in self.worker.jobs:
            return ""
        if me == task.submitter:
            return "this account submitted it, and nobody works on a task of its own"
        if any(one.account == me for one in task.slashes):
            return "this worker was drawn, and was late or wrong: its earnings say what that cost"
        if me == task.solver or any(one.account == me for one in task.payments):
            return ""
        audits = [one.status for one in (board.audits if board else ()) if one.verifier == me]
        if me in task.excluded or REPLACED in audits:
            return "this worker was drawn, and turned it down: the line `declined` of its log says why"
        if me in task.reviewers or audits:
            return ""
        is_solver = self.worker.role == workers.SOLVER
        return self._unfit(state, name, task) or (
            self._not_drawn_to_train(state, name, task) if is_solver else self._not_drawn_to_audit(task, board)
        )

    def _unfit(self, state: State, name: bytes, task: tasks.Task) -> str:
        """What keeps this worker, as it is now, out of a task's draws."""
        worker, limit = self.worker, task.spec.price_limit
        needed, readers = tasks.needed_rules(state, name), groups.READERS.get(state, name)
        if readers is not None and all(one.account != worker.account for one in readers.keys):
            return "it was for chosen workers, and this is none of them"
        reservation = tasks.reservation_of(state, task, worker.role)
        lock, most = reservation.total, self.maximum_stake
        if worker.price > limit:
            return f"it asks {worker.price} for a unit of gas, and the limit was {limit}"
        if needed > self.rules:
            return f"it needed version {needed} of the rules, and this worker has said that it knows {self.rules}"
        if readers is not None and not self.takes_private:
            return "it was private, and this worker has not opted in (--private-tasks)"
        if most is not None and reservation.stake > most:
            return f"it staked {format_amount(reservation.stake)}, and --max-stake is {format_amount(most)}"
        if readers is not None and worker.role == workers.VERIFIER and 2 * (worker.locked + lock) > worker.bond:
            return "it is private, and would leave less than half of the bond free: raise --bond"
        if lock > (spare := balances.unpledged(state, worker.account, self.spare)):
            return f"it took {format_amount(lock)} of free bond, and there is {format_amount(spare)}"
        return self._lack_of_room(state, name)

    def _lack_of_room(self, state: State, name: bytes) -> str:
        footprint = tasks.FOOTPRINTS.get(state, name)
        allowed = workers.LIMITS.get(state, (self.worker.account, self.worker.role))
        if footprint is None or allowed is None:
            return ""
        needed = footprint.of(self.worker.role)
        sizes = (("disk", needed.disk, allowed.disk), ("memory", needed.memory, allowed.memory))
        lacks = [
            f"{-(-size // MIB):,} MiB of {what}, allowed {most // MIB:,} (--max-{what})"
            for what, size, most in sizes
            if size > most
        ]
        return f"it needs {', and '.join(lacks)}" if lacks else ""

    def _not_drawn_to_train(self, state: State, name: bytes, task: tasks.Task) -> str:
        if task.solver:
            if self.worker.price > task.price:
                return f"it asks {self.worker.price} for a unit of gas, and cheaper solvers do it for {task.price}"
            return LATE if self.worker.since > task.since else BY_LOT
        if task.status in OVER:
            return f"it ended without a solver: {task.status}"
        if task.status == POOLED and (there := self._count_verifiers(state, name, task)) < task.spec.verifiers:
            return (
                f"it waits for verifiers: it takes {task.spec.verifiers}, and {there} could audit it "
                "(`solvent worker verifier`, with another key)"
            )
        return "its solver is still to be drawn"

    def _count_verifiers(self, state: State, name: bytes, task: tasks.Task) -> int:
        """How many could audit a task that this worker trains."""
        barred = (task.submitter, self.worker.account, *task.excluded)
        limit, rules = task.spec.price_limit, tasks.needed_rules(state, name)
        lock = tasks.reservation_of(state, task, workers.VERIFIER).total
        asks = workers.standing_asks(state, workers.VERIFIER, limit, lock, EVER, barred, rules)
        stake, is_private = task.estimate.verifier_lock, groups.is_closed(state, name)
        asks = [ask for ask in asks if accepts(state, ask.account, workers.VERIFIER, stake, is_private, EVER)]
        return len(tasks.with_room(state, name, workers.VERIFIER, asks))

    def _not_drawn_to_audit(self, task: tasks.Task, board: proofs.Board | None) -> str:
        if board is not None and board.audits and board.attempt == task.attempt:
            return LATE if self.worker.since > board.since else BY_LOT
        return "" if task.status in OVER else "its verifiers are still to be drawn, once it is trained"

    def free_after(self, chunk: Chunk) -> float:
        """Seconds until bonded money can be withdrawn; 0 where it can."""
        return max(chunk.release - self.clock, 0) * self.network.block.slot_milliseconds / 1000
