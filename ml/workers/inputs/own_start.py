"""A solver that continues its own task already has the start state: the last checkpoint of that task."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, split_listing
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.tensor_files import map_file
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.inputs.private_tasks import find_readers
from solvent.ml.workers.resources.task_folders import KEY_FILE
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets.tasks import TaskSpec


def find_own_start(session: Session, task_id: bytes, spec: TaskSpec) -> Path | None:
    """Return this solver's file of the state that a task continues, if it has one and both tasks are public.

    Otherwise anybody could have a private state published, by submitting a task that continues it.
    """
    if not spec.base or spec.init_program:
        return None
    store = CheckpointStore(session.folder / spec.base.hex(), layout={})
    steps = [step for step, root in store.roots().items() if root == spec.start]
    if not steps or (store.folder / KEY_FILE).exists():  # the keys outlast a task that the chain has pruned
        return None
    is_public = find_readers(session, spec.base) is None and find_readers(session, task_id) is None
    return store.path(steps[-1], spec.start) if is_public else None


def link_start(own_start: Path, target: Path, left_out: Sequence[Elsewhere]) -> bool:
    """Link a file to ``target``, a task's first checkpoint, if it omits just ``left_out``. Return whether it did.

    Like every checkpoint, it is checked against its root when it is loaded.
    """
    try:
        _, listed = split_listing(map_file(own_start))
        if set(listed) != set(left_out):
            return False
        target.parent.mkdir(parents=True, exist_ok=True)
        if not target.exists():
            os.link(own_start, target)
    except (OSError, ArtifactError):  # it was evicted or is damaged, or the file system has no links
        return False
    return True
