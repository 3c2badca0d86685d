"""A worker's eligibility: whether it can be drawn for work, and why it did not get the latest tasks."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.amounts import format_amount, show_amount
from solvent.runtime.pallets import balances, caps, groups, proofs, system, tasks, workers
from solvent.runtime.pallets.proofs.storage import REPLACED
from solvent.runtime.pallets.tasks.required_version import needs_slashable_solver
from solvent.runtime.pallets.tasks.speed import speed_in_operations
from solvent.runtime.pallets.tasks.storage import OVER, POOLED
from solvent.runtime.pallets.workers.consent import ANY_STAKE, CONSENT_SINCE, accepts, takes_private, takes_tolerant
from solvent.runtime.pallets.workers.presence import ABSENCE_SINCE, is_absent
from solvent.runtime.pallets.workers.storage import Chunk, Worker
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import State

LATEST_TASKS = 20
"""Tasks of which it is said why this worker is not on them."""
EVER = 2**63 - 1
"""A height before which every offer was made."""
MIB = 2**20
BY_LOT = "other workers were drawn at random"
LATE = "the draw began before this worker posted its current ask"


@dataclass(frozen=True)
class Eligibility:
    """A worker's eligibility in one role. ``rules`` is its declared runtime version, ``terms`` are its declared limits,
    ``is_paused`` is whether the chain has paused its ask, and ``runtime_version`` is the chain's."""

    worker: Worker
    rules: int
    leaving: tuple[Chunk, ...]
    network: Parameters
    clock: int
    terms: workers.Terms | None = None
    is_paused: bool = False
    runtime_version: int = system.RULES_VERSION
    is_overdue: bool = False
    """Whether the renewal of its lease is overdue."""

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
        """The part of the bond that no job locks, in units."""
        return self.worker.bond - self.worker.locked

    def obstacle(self) -> str:
        """Return what keeps the worker out of draws, and what to do; empty if it is eligible."""
        worker = self.worker
        least = self.network.market.minimum_bond
        start = f"solvent worker {worker.role} --from ..."
        if not worker.bond:
            return f"it has unbonded; run `{start}` to register again"
        if worker.bond < least:
            return f"its bond of {format_amount(worker.bond)} is below the minimum of {show_amount(least, 'up')}"
        if self.is_paused or (self.is_overdue and self.runtime_version >= ABSENCE_SINCE):
            return f"it is absent, because it missed a renewal or an acceptance; it returns once `{start}` runs"
        if not worker.capacity:
            return f"it has stopped and accepts no tasks; start it with `{start}`"
        if len(worker.jobs) >= self.network.market.maximum_capacity:
            return f"it has {len(worker.jobs)} tasks, the most that this network allows"
        if len(worker.jobs) >= worker.capacity:
            can_exceed = min(self.rules, self.runtime_version) >= CONSENT_SINCE
            exception = ", unless a new task is larger than its public tasks together" if can_exceed else ""
            return f"it is at its capacity of {worker.capacity}{exception}; raise --capacity to accept more"
        return ""

    def passed_by(self, state: State, task_id: bytes) -> str:
        """Return why the worker did not get a task; empty if it did, or if the task was pruned."""
        task = tasks.TASKS.get(state, task_id)
        board = proofs.AUDITS.get(state, task_id)
        me = self.worker.account
        if task is None or task_id in self.worker.jobs:
            return ""
        if me == task.submitter:
            return "this account submitted the task, and cannot work on its own tasks"
        if any(entry.account == me for entry in task.slashes):
            return (
                "this worker was drawn, but was absent, missed a deadline or was refuted; its earnings show the slash"
            )
        if me == task.solver or any(entry.account == me for entry in task.payments):
            return ""
        audits = [entry.status for entry in (board.audits if board else ()) if entry.verifier == me]
        if me in (*task.excluded, *(tasks.PASSED.get(state, task_id) or ())) or REPLACED in audits:
            return "this worker was drawn, but declined; the `declined` line in its log gives the reason"
        if me in task.reviewers or audits:
            return ""
        is_solver = self.worker.role == workers.SOLVER
        return self._unfit(state, task_id, task) or (
            self._not_drawn_to_train(state, task_id, task) if is_solver else self._not_drawn_to_audit(task, board)
        )

    def _unfit(self, state: State, task_id: bytes, task: tasks.Task) -> str:
        """Return what currently excludes this worker from a task's draws."""
        worker = self.worker
        limit = task.spec.price_limit
        needed = tasks.required_version_of(state, task_id)
        readers = groups.READERS.get(state, task_id)
        if worker.role == workers.SOLVER and needs_slashable_solver(state, task_id):
            needed = max(needed, CONSENT_SINCE)
        if readers is not None and all(reader.account != worker.account for reader in readers.keys):
            return "the task is private, and this worker is not on its allowlist"
        reservation = tasks.reservation_of(state, task, worker.role)
        lock = reservation.total
        most = self.maximum_stake
        if worker.price > limit:
            return f"this worker asks {worker.price} units per gas, above the task's limit of {limit}"
        if needed > self.rules:
            return f"the task needs runtime version {needed}, but this worker has declared version {self.rules}"
        if readers is not None and not self.takes_private:
            return "the task is private, and this worker has not opted in (--private-tasks)"
        if task.spec.mode == tasks.TOLERANT and not takes_tolerant(state, worker.account, worker.role):
            return "the task is tolerant, and this worker has not opted in (--tolerant-tasks)"
        if most is not None and reservation.stake > most:
            stake = show_amount(reservation.stake, "up")
            return f"the task needs a stake of {stake}, above --max-stake of {show_amount(most, 'down')}"
        if readers is not None and worker.role == workers.VERIFIER and 2 * (worker.locked + lock) > worker.bond:
            return "the task is private, and would leave less than half of the bond free; raise --bond"
        if lock > (spare := balances.unpledged(state, worker.account, self.spare)):
            free = show_amount(spare, "down")
            return f"the task needs {show_amount(lock, 'up')} of free bond, but this worker has {free}"
        is_capped = caps.find(state, worker.account, caps.WORK) is not None
        if is_capped and lock > workers.spare_bond(state, worker.account, worker.role):
            needs = f"the task needs {show_amount(lock, 'up')}"
            return f"{needs}, more than is left of the proxy's cap; see `solvent proxy list`"
        return self._excess_over_terms(tasks.options_of(state, task_id)) or self._lack_of_room(state, task_id)

    def _excess_over_terms(self, options: tasks.Options) -> str:
        longest_window = self.terms.longest_window if self.terms else 0
        if options.challenge_blocks > longest_window:
            return (
                f"the task asks for a challenge window of {options.challenge_blocks:,} blocks, above --max-window of "
                f"{longest_window:,}"
            )
        speed = self.terms.speed if self.terms else 0
        if options.minimum_speed > speed:
            needed = speed_in_operations(options.minimum_speed, self.network.block) / 1e9
            promised = speed_in_operations(speed, self.network.block) / 1e9
            return f"the task needs {needed:g} GFLOP/s, above this worker's --speed of {promised:g}"
        return ""

    def _explain_lost_draw(self, draw_block: int) -> str:
        """Return why a worker that fits a task was not drawn by the offers at the end of ``draw_block``."""
        last_change = max(self.worker.since, self.terms.since if self.terms else 0)
        return LATE if last_change > draw_block else BY_LOT

    def _lack_of_room(self, state: State, task_id: bytes) -> str:
        footprint = tasks.FOOTPRINTS.get(state, task_id)
        allowed = workers.LIMITS.get(state, (self.worker.account, self.worker.role))
        if footprint is None or allowed is None:
            return ""
        needed = footprint.of(self.worker.role)
        sizes = (("disk", needed.disk, allowed.disk), ("memory", needed.memory, allowed.memory))
        lacks = [
            f"{-(-size // MIB):,} MiB of {what}, above the limit of {most // MIB:,} (--max-{what})"
            for what, size, most in sizes
            if size > most
        ]
        return f"the task needs {', and '.join(lacks)}" if lacks else ""

    def _not_drawn_to_train(self, state: State, task_id: bytes, task: tasks.Task) -> str:
        if task.solver:
            if self.worker.price > task.price:
                return (
                    f"this worker asks {self.worker.price} units per gas, and a cheaper solver took the task at "
                    f"{task.price}"
                )
            return self._explain_lost_draw(task.since)
        if task.status in OVER:
            return f"the task ended without a solver: {task.status}"
        if task.status == POOLED and (there := self._count_verifiers(state, task_id, task)) < task.spec.verifiers:
            return (
                f"the task is waiting for verifiers: it needs {task.spec.verifiers}, and {there} could audit it (run "
                "`solvent worker verifier` with another key)"
            )
        return "the task's solver has not been drawn yet"

    def _count_verifiers(self, state: State, task_id: bytes, task: tasks.Task) -> int:
        """Return how many could audit a task that this worker trains."""
        barred = (task.submitter, self.worker.account, *task.excluded)
        limit = task.spec.price_limit
        rules = tasks.required_version_of(state, task_id)
        lock = tasks.reservation_of(state, task, workers.VERIFIER).total
        asks = workers.standing_asks(state, workers.VERIFIER, limit, lock, EVER, barred, rules)
        if self.runtime_version >= ABSENCE_SINCE:
            asks = [ask for ask in asks if not is_absent(state, ask.account, workers.VERIFIER)]
        stake = task.estimate.verifier_lock
        is_private = groups.is_private(state, task_id)
        options = tasks.options_of(state, task_id)
        asked = (options.challenge_blocks, options.minimum_speed)
        asks = [ask for ask in asks if accepts(state, ask.account, workers.VERIFIER, stake, is_private, EVER, asked)]
        if task.spec.mode == tasks.TOLERANT:
            asks = [ask for ask in asks if takes_tolerant(state, ask.account, workers.VERIFIER)]
        return len(tasks.filter_by_footprint(state, task_id, workers.VERIFIER, asks))

    def _not_drawn_to_audit(self, task: tasks.Task, board: proofs.Board | None) -> str:
        if board is not None and board.audits and board.attempt == task.attempt:
            return self._explain_lost_draw(board.since)
        return "" if task.status in OVER else "the task's verifiers are drawn after training"

    def free_after(self, chunk: Chunk) -> float:
        """Return the seconds until a bond can be withdrawn; 0 if it can be now."""
        return max(chunk.release - self.clock, 0) * self.network.block.slot_milliseconds / 1000
