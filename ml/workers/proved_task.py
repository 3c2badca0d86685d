"""The records in which workers pass a task around."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import Task, TaskSpec


@dataclass(frozen=True)
class TaskEntry:
    """A task as it was read from the chain, with its id."""

    id: bytes
    task: Task

    @property
    def spec(self) -> TaskSpec:
        return self.task.spec


@dataclass(frozen=True)
class ProvedTask(TaskEntry):
    """A task with the proof that its solver has registered."""

    proof: Proof
