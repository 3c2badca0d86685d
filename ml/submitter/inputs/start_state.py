"""The state that a continued or fine-tuned task starts from: fitting a bundle to it, and fetching it.

`solvent.ml.submitter.inputs.schedule_parts` chooses the steps that such a task trains.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from solvent.client import BlobFailed, Client
from solvent.formats.model_format import read_format, with_format
from solvent.ml import training
from solvent.ml.backend.inputs.start_state import (
    Start,
    fit_to_state,
    require_same_map,
    with_init,
)
from solvent.ml.submitter.errors import IncompatibleStart, InvalidRequest, StartMissing
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.tasks.task_files import UPLOADED, Hosting
from solvent.reads.step_programs import read_first
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Layout, Tensors


def choose_start(client: Client, bundle: Bundle, start: Start) -> Bundle:
    """Return the bundle with the init program that ``start`` needs. Raises `IncompatibleStart` or `UnknownTask`."""
    base_id = start.base
    if base_id is None:
        return bundle
    base = take_snapshot(client, base_id).task.spec
    require_same_map(bundle, base_id, base)
    if start.continues is not None:  # the parts of a schedule have one program
        bundle = bundle.with_program(base.program)
    layout = _read_final_layout(client, base_id, bundle)
    return fit_to_state(bundle, start, layout, f"the state of task 0x{base_id.hex()}")


def without_configuration(bundle: Bundle) -> Bundle:
    """Return the bundle of a private task. Programs are public, so its init program keeps only the tensors' names."""
    model_format = read_format(bundle.record.init)
    if model_format is None:
        return bundle
    public_format = replace(model_format, files={}, companions={}, companions_blob="", unfixed=[])
    return with_init(bundle, with_format(bundle.record.init, public_format))


def list_random_weights(bundle: Bundle) -> list[str]:
    """Return the PyTorch names of the weights that the init program initializes at random."""
    init = check_bytes(bundle.record.init).program
    # A program's values are numbered: first its inputs, then the nodes that widen them, then the nodes that draw.
    widening_nodes = [node for node in init.nodes if node.op.startswith("widen_")]
    first_drawn_value = len(init.inputs) + len(widening_nodes)
    drawn = {entry.name for entry in init.state if entry.value >= first_drawn_value}
    return [tensor.name for tensor in bundle.record.model_tensors if tensor.state in drawn]


def require_settled(client: Client, base_id: bytes) -> Task:
    """Return the task to continue. Raises `IncompatibleStart` if it has not settled."""
    task = take_snapshot(client, base_id).task
    if task.status != tasks.TaskStatus.SETTLED:
        raise IncompatibleStart(f"task 0x{base_id.hex()} is {task.status}; it can be continued once it is settled")
    return task


def _read_final_layout(client: Client, base_id: bytes, bundle: Bundle) -> Layout:
    """Return the layout of a task's final state: from its program or, once that is pruned, from the state."""
    program_root = require_settled(client, base_id).spec.program
    program = read_first(client.read, program_root)
    if program is not None:
        return training.proof.state_layout(check_bytes(program))
    if bundle.program_root == program_root:
        return training.proof.state_layout(bundle.programs.first)
    return training.tensors.layout_of(fetch_base_state(client, base_id, "continue that with `task run`"))


def fetch_base_state(client: Client, base_id: bytes, advice: str) -> Tensors:
    """Download a settled task's final state. Raises `StartMissing`, with the ``advice`` for a user who has a copy."""
    require_audited(client, base_id)
    try:
        return fetch_final_state(client, base_id)
    except BlobFailed as error:
        raise StartMissing(
            f"no node serves the final state of task 0x{base_id.hex()} ({error}); if you have it in a file, {advice}"
        ) from None


def fetch_start(client: Client, bundle: Bundle, spec: TaskSpec, hosting: Hosting = UPLOADED) -> Tensors:
    """Return a task's start state, and check that each of the ``start_urls`` serves it. Raises `SolventError`."""
    if spec.base:
        if not hosting.start_urls:
            return fetch_base_state(client, spec.base, "host that, and name its URL in `start_urls`")
        layout = _read_final_layout(client, spec.base, bundle)
    else:
        state = bundle.start
        if not hosting.start_urls:
            return state
        if not state:
            raise InvalidRequest(
                "`start_urls` needs `continues` or `fine_tunes`: training from scratch has no start state"
            )
        layout = bundle.start_layout

    from solvent.downloads.remote import fetch_checked  # slow to import

    decode_and_check = partial(training.tensor_files.decode_state, layout=layout, root=spec.start)
    for url in hosting.start_urls:
        state = fetch_checked((url,), training.tensor_files.file_limit(layout), hosting.reach, decode_and_check)
    return state


def trace_lineage(client: Client, task_id: bytes) -> list[tuple[bytes, Task]]:
    """List a task and its ancestors, the nearest first. Raises `UnknownTask`."""
    lineage: dict[bytes, Task] = {}
    queue = [task_id]
    while queue:
        ancestor_id = queue.pop(0)
        if ancestor_id in lineage:
            continue
        task = take_snapshot(client, ancestor_id).task
        lineage[ancestor_id] = task
        merged = client.read(proofs.ORIGINS, ancestor_id) or ()
        base_ids = [task.spec.base, *(origin.base for origin in merged)]
        queue += [base_id for base_id in base_ids if base_id]
    return list(lineage.items())
