"""The record of a task that ran without a chain, and writing its certified folder."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from solvent.certificates.evidence import LocalEvidence, LocalTask
from solvent.certificates.plans import encodes_plan, require_room, split_programs
from solvent.certificates.validation import verify_tasks
from solvent.ml.backend.folders.folder_inputs import Warn, add_training_inputs
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models.evaluations import remove_scores
from solvent.ml.training.saved_models.folder_update import EarlierResult, validate_destination
from solvent.ml.training.saved_models.model_folder import FinishedTask, write_finished
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import choose_order
from solvent.runtime.codec import encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.pallets.tasks import EXACT, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.job import DataSource
from solvent.text.user_warnings import warn_user


class LocalResult(NamedTuple):
    """A task that has run without a chain, and the bundle with its programs and inputs."""

    task: LocalTask
    bundle: Bundle


def build_local_spec(
    bundle: Bundle, seed: int, order_seed: bytes, checkpoint_interval: int, base: LocalTask | None = None
) -> TaskSpec:
    """Return the spec of a bundle's whole schedule, run without a chain. Equal arguments give an equal id.

    :param base: the task whose final state is the start. The bundle must be fitted to that state.
    """
    record = bundle.record
    scalars_root = tensor_root(bundle.scalars)
    order = choose_order(record.scalar_names, order_seed)
    return TaskSpec(
        salt=bytes(HASH_BYTES),
        program=bundle.program_root,
        init_program=check_bytes(record.init).root if record.init else b"",
        base=base.id if base else b"",
        start=base.final_root if base else bundle.start_root,
        first_step=0,
        seed=seed,
        data=DataSource(record.data_root, record.samples, record.fields, order, record.batch_size),
        # Nothing is uploaded, so this only names the folder's file of samples.
        data_blob=hash_tagged(b"solvent:samples", encode((record.data_root, record.samples, record.fields))),
        scalar_names=record.scalar_names,
        scalars_root=scalars_root,
        scalars_blob=scalars_root,
        scalar_rows=record.steps,
        steps=record.steps,
        checkpoint_interval=min(checkpoint_interval, record.steps),
        mode=EXACT,
        precision="",
        tau_max=0,
        audits=1,
        verifiers=1,
        price_limit=1,
        training_blocks=1,
    )


def write_local_folder(
    lineage: Sequence[LocalResult],
    state: Tensors,
    folder: Path,
    include_data: bool = False,
    discards_earlier: bool = False,
    warn: Warn = warn_user,
    final_loss: float | None = None,
) -> int:
    """Write the certified folder of tasks that ran without a chain, and count its tensors. Raises `SolventError`.

    :param lineage: the tasks, the oldest first. Each continues the one before it, and the last ended in ``state``.
    """
    tensor_count = write_local_model(lineage, state, folder, include_data, discards_earlier, warn, final_loss)
    add_training_inputs(folder, state, {task.id: bundle for task, bundle in lineage}, include_data, warn)
    return tensor_count


def write_local_model(
    lineage: Sequence[LocalResult],
    state: Tensors,
    folder: Path,
    include_data: bool,
    discards_earlier: bool = False,
    warn: Warn = warn_user,
    final_loss: float | None = None,
) -> int:
    """Do as `write_local_folder`, without the tasks' inputs."""
    validate_destination(folder)
    finished = _describe_finished(build_evidence(lineage), state, lineage[-1].bundle, final_loss)
    return write_finished(finished, folder, None, include_data, discards_earlier, warn)


def write_without_steps(
    result: LocalResult, state: Tensors, folder: Path, discards_earlier: bool, warn: Warn, final_loss: float
) -> None:
    """Do as `write_local_folder` without the rows, for a task whose step programs and scalars may show them.

    The folder gets only the roots of those, and the programs' order.
    """
    validate_destination(folder)
    task, bundle = result
    finished = _describe_finished(build_evidence_without_steps(result), state, bundle, final_loss)
    earlier = EarlierResult.read(folder)
    if earlier is not None and earlier.task_id == task.id and earlier.evidence != finished.evidence:
        remove_scores(folder, warn)  # their programs have the same numbers of the model
    write_finished(finished, folder, None, False, discards_earlier, warn)
    add_training_inputs(folder, state, {task.id: bundle}, False, warn)


def _describe_finished(evidence: LocalEvidence, state: Tensors, bundle: Bundle, loss: float | None) -> FinishedTask:
    shown_loss = loss if loss is not None and math.isfinite(loss) else None
    # No chain has refused an invalid task, so a reader would be the first to.
    return FinishedTask(evidence, verify_tasks(evidence), state, bundle, shown_loss)


def build_evidence(lineage: Sequence[LocalResult]) -> LocalEvidence:
    """Return what a folder stores of some tasks, which are given with the oldest first."""
    tasks, bundles = zip(*reversed(lineage), strict=True)
    return LocalEvidence(tasks, split_programs(_list_programs(bundles)))


def build_evidence_without_steps(result: LocalResult) -> LocalEvidence:
    """Do as `build_evidence` for one task, with only the roots of its step programs, and their order."""
    record = result.bundle.record
    plans = filter(encodes_plan, split_programs([record.train]))
    return LocalEvidence((result.task,), (*plans, record.init))


def require_room_after(ancestors: Sequence[LocalResult], bundle: Bundle) -> None:
    """Raise `LineageTooLarge` unless a task that continues these could be certified."""
    remedy = "Leave out `certify`, or load the weights into a new model: its certificate then begins with them"
    require_room(_list_programs([*(result.bundle for result in ancestors), bundle]), remedy)


def _list_programs(bundles: Sequence[Bundle]) -> list[bytes]:
    return [program for bundle in bundles for program in (bundle.record.train, bundle.record.init)]
