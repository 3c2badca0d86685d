"""A worker's dispute players. Only one of each task holds memory; the others wait in the task's scratch file."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable
from dataclasses import dataclass, field

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.dispute.scratch import Scratch
from solvent.ml.workers.service.session import Session


def suspend(player: Challenger | Defender) -> None:
    """Free a player's memory until its next move."""
    if isinstance(player.tracer, ExecutorTracer):
        player.tracer.suspend()


@dataclass
class _TaskPlayers:
    """The players of one task. Mutable."""

    scratch: Scratch
    players: dict[Hashable, Challenger | Defender] = field(default_factory=dict)
    active: Challenger | Defender | None = None


class Players:
    """The players of all tasks. Mutable; each task's are used by one thread at a time."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._by_task: dict[bytes, _TaskPlayers] = {}

    def activate(
        self, task_id: bytes, key: Hashable, build: Callable[[], Challenger | Defender]
    ) -> Challenger | Defender:
        """Return the player with this key, which is built if it is new, and suspend the one before it."""
        self._session.compute.allocation(task_id).is_disputed = True
        of_task = self._by_task.setdefault(task_id, _TaskPlayers(Scratch(self._session.folder / task_id.hex())))
        if of_task.active is not None and of_task.active is not of_task.players.get(key):
            self._session.compute.run(task_id, suspend, of_task.active)
            suspend(of_task.active)  # on a cluster, that was another machine's copy
            of_task.active = None
        if key not in of_task.players:
            player = build()
            player.tracer.scratch = of_task.scratch
            of_task.players[key] = player
        of_task.active = of_task.players[key]
        return of_task.active

    def is_playing(self, task_id: bytes) -> bool:
        """Return whether a dispute about the task has begun here."""
        return task_id in self._by_task

    def forget(self, task_ids: Collection[bytes]) -> None:
        """Drop the players of all tasks except these."""
        for task_id in list(self._by_task):
            if task_id not in task_ids:
                del self._by_task[task_id]
