"""Whether a solver's node would take a task's result. A solver that trains and then cannot upload is fined."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator

from solvent.client import Client
from solvent.connection.blob_quota import BlobQuota, read_quota
from solvent.machine.sizes import format_size
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.upload_sizes import measure_file, measure_summaries
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.resources.limits import TaskRefused
from solvent.ml.workers.service.session import Session
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.storage import ASSIGNED, TRAINING


class CannotUpload(TaskRefused):
    """The node has no room for a task's result. That ``is_lasting`` if the end of other tasks would not help."""

    def __init__(self, needed: int, promised: int, quota: BlobQuota) -> None:
        available = max(quota.available - promised, 0)
        super().__init__(
            f"its result needs {format_size(needed)} on this worker's node, where {format_size(available)} are left "
            f"of a quota of {format_size(quota.quota)}: {quota.remedy}"
        )
        self.is_lasting = needed > min(quota.quota, quota.capacity)


def read_own_quota(session: Session, roots: Collection[bytes] = ()) -> BlobQuota | None:
    """Return this worker's quota; None if the chain is in this process."""
    if not isinstance(session.chain, Client):
        return None
    return read_quota(session.chain.call, public_key(session.secret_key), roots)


def require_upload_room(
    session: Session, new: TaskInputs, own_tasks: Iterable[TaskInputs], keeps: Callable[[bytes, TaskInputs], bool]
) -> None:
    """Raise `CannotUpload` unless the node has room for a ``new`` task's result, beside those promised before.

    :param own_tasks: the solver's tasks, in the order in which it has got them.
    :param keeps: returns whether a task's inner checkpoints are uploaded only on request.
    """
    earlier = list(_list_promised(session, new, own_tasks))
    frozen = {tensor.blob: tensor.size for tensor in new.left_out}
    quota = read_own_quota(session, frozen)
    if quota is None:
        return
    needed = _measure_proof(new, keeps(new.task, new)) + sum(frozen.values()) - quota.covered
    promised = 0
    for other in earlier:
        promised += _measure_proof(other, keeps(other.task, other))
        other_frozen = {tensor.blob: tensor.size for tensor in other.left_out if tensor.blob not in frozen}
        other_quota = read_own_quota(session, other_frozen) if other_frozen else None
        if other_quota is not None:
            promised += sum(other_frozen.values()) - other_quota.covered
            frozen |= other_frozen
    if needed + promised > quota.available:
        raise CannotUpload(needed, promised, quota)


def _list_promised(session: Session, new: TaskInputs, own_tasks: Iterable[TaskInputs]) -> Iterator[TaskInputs]:
    """Yield the tasks without a proof that are accepted, or came first and may be accepted at any moment."""
    statuses = {ASSIGNED, TRAINING}
    for other in own_tasks:
        if other.task == new.task:
            statuses = {TRAINING}
            continue
        task: tasks.Task | None = session.chain.read(tasks.TASKS, other.task)
        if task is not None and task.solver == session.account and task.status in statuses:
            yield other


def _measure_proof(task_inputs: TaskInputs, is_lazy: bool) -> int:
    """Return the bytes that are uploaded before a proof is registered, without frozen tensors."""
    omitted = {tensor.name for tensor in task_inputs.left_out}
    files = 1 if is_lazy else len(checkpoint_steps(task_inputs.spec))
    return files * measure_file(task_inputs.layout, omitted) + measure_summaries(task_inputs.spec)
