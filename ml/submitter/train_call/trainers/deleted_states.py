"""Getting back the final state of a part that `kept_states` has deleted, for a changed script that needs it."""

from __future__ import annotations

from functools import partial

from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.outputs.checkpoints import FALSE_CHECKPOINT, TaskCheckpoints
from solvent.ml.submitter.plan import Finished
from solvent.ml.submitter.retry import is_transient, patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import keep_end
from solvent.ml.submitter.train_call.model_origin import is_state_deleted, remember_restored
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.tensors import Tensors
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.text.terminal import print_line

GONE = "the weights after part {part:,} of {name!r}, which an earlier call did not keep and no node serves"
REMEDY = "repeat the script as it was"
COMPUTING = f"This call needs {GONE}, so {{steps:,}} steps are computed on this machine. To avoid that, {REMEDY}."
NOT_EXACT = f"this call needs {GONE}, and those of a tolerant task cannot be computed again: {REMEDY}"


def restore_state(run: Run, round_number: int) -> None:
    """Download or compute a finished round's state, if it was deleted. Raises `NoResult` if neither is possible."""
    finished = run.journal.rounds[round_number].ranking[0]
    if is_state_deleted(finished.task):
        state = _fetch(run, finished) or _compute(run, round_number)
        keep_end(finished.task, finished.root, state)
        remember_restored(finished.task)


def _fetch(run: Run, finished: Finished) -> Tensors | None:
    """Return a task's final state; None if it was deleted, and no node serves it."""
    try:
        return patiently(run.client, partial(run.builder.read_end, finished)).end
    except SolventError as error:
        if is_transient(error) or not is_state_deleted(finished.task):
            raise
        return None


def _compute(run: Run, round_number: int) -> Tensors:
    """Train up to the end of a round, from the nearest state that can be had. The first round's is never deleted."""
    if run.request.mode != tasks.EXACT:
        raise NoResult(NOT_EXACT.format(part=round_number + 1, name=run.name))
    parts = [done.ranking[0] for done in run.journal.rounds[: round_number + 1]]
    start = round_number
    state = None
    while state is None:
        start -= 1
        state = _fetch(run, parts[start])

    print_line(COMPUTING.format(part=round_number + 1, name=run.name, steps=parts[-1].step - parts[start].step))
    for part in parts[start + 1 :]:
        state = patiently(run.client, partial(_train, run, part, state))
    return state


def _train(run: Run, part: Finished, start: Tensors) -> Tensors:
    bundle = kept_bundle(part.task) or run.builder.bundle
    # Of the final state only the frozen tensors are read, which the start has too.
    checkpoints = TaskCheckpoints(run.client, part.task, bundle, final=start, start=start)
    state = checkpoints.replay(checkpoints.last_step)
    if compute_state_root(state) != part.root:
        raise NoResult(FALSE_CHECKPOINT.format(task=part.task.hex(), step=part.step))
    return {name: array.copy() for name, array in state.items()}  # these belong to the executor
