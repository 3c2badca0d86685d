"""Who can be drawn for a task: the stakes that were committed before the draw, and who of them qualifies now."""

from __future__ import annotations

from collections.abc import Collection

from solvent.runtime.pallet import Context
from solvent.runtime.pallets import groups, workers
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS, has_room
from solvent.runtime.pallets.tasks.needs import needed_rules
from solvent.runtime.pallets.tasks.reserves import Reservation
from solvent.runtime.pallets.tasks.spec import task_id
from solvent.runtime.pallets.tasks.storage import VALUES, Task
from solvent.runtime.pallets.workers import consent
from solvent.runtime.pallets.workers.auction import draw_solver
from solvent.runtime.weights import CALLS


class Candidates:
    """The workers in ``role`` as they stood at the end of block ``since``, for a job that locks ``lock``.

    One qualifies if it is not ``barred``, has not changed its offer since, and has the capacity, the free bond, the
    runtime version, the machine and the consent that the job requires. With ``least``, that much free bond is enough.
    """

    def __init__(
        self,
        ctx: Context,
        task: Task,
        role: str,
        since: int,
        lock: Reservation,
        barred: Collection[bytes],
        least: int | None = None,
    ) -> None:
        state, name = ctx.state, task_id(task.spec)
        self._ctx, self._role, self._since, self._stake = ctx, role, since, lock.stake
        self._limit, self._barred = task.spec.price_limit, frozenset(barred)
        self._least = lock.total if least is None else least
        self._rules, self._footprint = needed_rules(state, name), FOOTPRINTS.get(state, name)
        if role == workers.SOLVER and VALUES.contains(state, name):  # earlier releases cannot limit their stake
            self._rules = max(self._rules, consent.CONSENT_SINCE)
        allowed = groups.allowlist(ctx, name)
        ctx.consume(CALLS["sortition.candidate"] * len(allowed or ()))
        self._is_private = allowed is not None
        self._stakes = workers.STAKES[role].committed(state, since, allowed)

    def count(self) -> int:
        """How many asked at most the task's limit, whether they qualify or not."""
        return self._stakes.total(self._limit)[1]

    def draw(self, randomness: bytes, count: int) -> tuple[bytes, ...]:
        """Up to ``count`` verifiers."""
        return self._stakes.draw(self._ctx, randomness, count, self.qualifies, self._limit)

    def auction(self, randomness: bytes) -> workers.Choice | None:
        """The solver and its price."""
        return draw_solver(self._ctx, self._stakes, self._limit, randomness, self.qualifies, self._committed_stake)

    def qualifies(self, account: bytes) -> bool:
        """Whether an account can take the job now."""
        state, role, since = self._ctx.state, self._role, self._since
        worker = None if account in self._barred else workers.WORKERS.get(state, (account, role))
        if worker is None or not workers.is_available(state, worker, self._least, since, self._rules):
            return False
        stake = min(self._stake, worker.bond - worker.locked)
        has_agreed = consent.accepts(state, account, role, stake, self._is_private, since)
        return has_agreed and has_room(state, self._footprint, account, role)

    def _committed_stake(self, account: bytes) -> int:
        return workers.STAKES[self._role].offer(self._ctx.state, self._since, account).stake
