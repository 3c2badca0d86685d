"""The tactic ``accident``: honest workers restart in the middle of their jobs, with less room or without their files.

An accident happens only where the manual promises that a worker survives it, so the judge excuses no loss:

- Every running deadline leaves the time to compute again what was lost.
- Files are lost only with exact tasks, whose keys the chain still has for that worker.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import NEVER
from solvent.bench.market.profit.strategies import LOST_FOLDER, LOST_MACHINE, TIGHT_RESTART, Strategy
from solvent.bench.market.profit.world import WHISTLEBLOWER, World
from solvent.bench.report import Progress
from solvent.ml.workers.resources.limits import Limits
from solvent.runtime.pallets import blobs, disputes, profiles, proofs, system, tasks, workers
from solvent.runtime.pallets.blobs.storage import DRAWING
from solvent.runtime.pallets.proofs.storage import CALLED, OPENED
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS
from solvent.runtime.pallets.tasks.storage import TRAINING

OCCASIONS = {
    **dict.fromkeys(("Assigned", "Accepted", "ProofRegistered", "AuditAccepted", "AuditOpened", "VerdictGiven"), 1),
    **dict.fromkeys(("WindowOpened", "RevealingBegan", "StateDemanded"), 1),
    **dict.fromkeys(("KeysChanged", "DisputeOpened"), 3),
}
"""The events after which a worker of their task may have an accident, and how many chances each gives."""
SPARE_BLOCKS = 40
"""What a deadline must leave beyond the computing: the blocks for all moves of a dispute."""
UPLOAD_BLOCKS = 5
"""The blocks from a solver's restart to a receipt, if computing takes no time."""


class Accident(NamedTuple):
    """What happens to one of a task's honest workers, and after which block."""

    block: int
    how: str
    task: bytes


class Accidents:
    """Causes the accidents of one game, and adds them to ``counts``. Mutable."""

    def __init__(self, world: World, strategy: Strategy, counts: Counter[str], log: Progress) -> None:
        self.world = world
        self.market = world.market
        self.counts = counts
        self.log = log
        self._tactics = [tactic for tactic in strategy.tactics if tactic.kind == "accident"]
        self._rng = Random(f"accidents {strategy.seed}")
        self._planned: list[Accident] = []

    @property
    def next_block(self) -> int:
        """The block after which the next accident happens."""
        return min((accident.block for accident in self._planned), default=NEVER)

    def observe(self, events: Sequence[Any]) -> None:
        """Plan accidents after a block's events, and cause those that are due."""
        for event in events:
            kind = type(event).__name__
            for _ in range(OCCASIONS.get(kind, 0)):
                self._plan(event.task)
            if kind == "StateDemanded" and self._is_computing(self.market.names[self.market.task(event.task).solver]):
                self.counts["demands while their solver computes"] += 1
        for accident in list(self._planned):
            if accident.block <= self.market.number:
                self._planned.remove(accident)
                self._cause(accident)

    def _plan(self, task_id: bytes) -> None:
        for tactic in self._tactics:
            if self._rng.randrange(100) < tactic.size:
                replay_blocks = self.market.task(task_id).spec.checkpoint_interval * self.world.step_blocks
                delay = self._rng.choice((0, self._rng.randrange(2 * replay_blocks + SPARE_BLOCKS)))
                self._planned.append(Accident(self.market.number + delay, tactic.how, task_id))

    def _cause(self, accident: Accident) -> None:
        honest = (*self.world.honest[workers.SOLVER], *self.world.honest[workers.VERIFIER], WHISTLEBLOWER)
        involved = [name for name in honest if accident.task in self._list_jobs(name)]
        if not involved:
            return
        name = self._rng.choice(involved)
        how = accident.how
        if not all(self._is_survivable(name, task_id, how) for task_id in self._list_jobs(name)):
            self.counts["accidents left out as beyond the assumptions"] += 1
            return
        self.log(f"{self.market.number:>7} {name}: {how}")
        self.counts[f"{how} of a {self.world.roles[name]}"] += 1
        self.counts[f"{how} in a computation"] += self._is_computing(name)
        self.counts[f"{how} in a dispute"] += bool(self._list_disputes(name, accident.task))
        limits = self._fit_limits(name, accident.task) if how == TIGHT_RESTART else None
        loses_folder = how in (LOST_FOLDER, LOST_MACHINE)
        self.market.restart(name, limits, loses_folder=loses_folder, loses_blobs=how == LOST_MACHINE)

    def _fit_limits(self, name: str, task_id: bytes) -> Limits:
        """Return limits with room for one such task, and not for two."""
        footprints = FOOTPRINTS.get(self.market.state, task_id)
        assert footprints is not None
        role = workers.VERIFIER if name == WHISTLEBLOWER else self.world.roles[name]
        memory = footprints.of(role).memory
        disk = footprints.of(workers.SOLVER).disk  # a verifier's footprint lacks the states that it keeps
        return Limits(memory * 3 // 2, disk * 3 // 2)

    def _is_survivable(self, name: str, task_id: bytes, how: str) -> bool:
        """Return whether an accident is within the assumptions, as far as one of the worker's tasks is concerned."""
        task = self.market.task(task_id)
        blocks_left = list(self._list_blocks_left(name, task_id))
        if how in (LOST_FOLDER, LOST_MACHINE):
            if task.spec.mode != tasks.EXACT or task_id in self.world.damaged_keys:
                return False
            if how == LOST_MACHINE and task.solver == account(name):
                # A committee may still have to fetch an answer from its node. That takes no moves.
                blocks_left += [blocks + SPARE_BLOCKS - UPLOAD_BLOCKS for blocks in self._list_fetch_times(task_id)]
            can_fetch_all = how == LOST_FOLDER and task.solver == account(name)
            if proofs.PROOFS.contains(self.market.state, task_id) and not can_fetch_all:
                # The shortest deadline that may begin at any moment.
                blocks_left.append(workers.parameters(self.market.state).dispute_opening_blocks)
        # At worst it trains everything again, and replays a segment for its roots and for one step's values.
        steps = task.spec.steps + 2 * task.spec.checkpoint_interval
        return steps * self.world.step_blocks + SPARE_BLOCKS <= min(blocks_left, default=NEVER)

    def _list_blocks_left(self, name: str, task_id: bytes) -> Iterator[int]:
        """Yield the blocks until each deadline for which a worker may have to compute."""
        state = self.market.state
        clock = self.market.clock
        who = account(name)
        task = self.market.task(task_id)
        if task.solver == who:
            if task.status == TRAINING:
                yield task.deadline - clock
            for key, demand in disputes.DEMANDS.items(state):
                if key.task == task_id and demand.open and not demand.answered:
                    yield demand.deadline - clock
        profile = profiles.PROFILES.get(state, profiles.ProfileKey(task_id, who))
        if profile is not None and profile.status == profiles.OPENED:
            yield profile.deadline - clock
        board = proofs.AUDITS.get(state, task_id)
        if board:
            for audit in board.audits:
                if audit.verifier == who and audit.status in (OPENED, CALLED):
                    yield audit.deadline - clock
        for dispute in self._list_disputes(name, task_id):
            if disputes.is_turn_of(dispute, who):
                yield dispute.deadline - clock
            else:
                yield dispute.defender_blocks if dispute.defender == who else dispute.challenger_blocks

    def _list_fetch_times(self, task_id: bytes) -> Iterator[int]:
        """Yield the blocks that are left for fetching each answered demand."""
        state = self.market.state
        for key, demand in disputes.DEMANDS.items(state):
            placement = blobs.PLACEMENTS.get(state, demand.placement)
            if key.task != task_id or not demand.open or placement is None:
                continue
            if placement.status == DRAWING:
                yield system.parameters(state).blobs.placement_blocks
            else:
                yield placement.deadline - self.market.clock

    def _list_jobs(self, name: str) -> Sequence[bytes]:
        if name == WHISTLEBLOWER:  # it checks every proof that its verifiers have passed
            boards = proofs.AUDITS.items(self.market.state)
            passed = [task_id for task_id, board in boards if board.window]
            return [task_id for task_id in passed if self.market.task(task_id).status not in tasks.OVER]
        record = workers.WORKERS.get(self.market.state, (account(name), self.world.roles[name]))
        return record.jobs if record else ()

    def _list_disputes(self, name: str, task_id: bytes) -> list[disputes.Dispute]:
        state = self.market.state
        of_task = [
            dispute for dispute in map(self.market.dispute, disputes.GAMES.keys(state)) if dispute.task == task_id
        ]
        return [dispute for dispute in of_task if account(name) in (dispute.defender, dispute.challenger)]

    def _is_computing(self, name: str) -> bool:
        return name in self.market.players and self.market.players[name].due < NEVER
