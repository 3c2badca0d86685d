"""The state that a continued or fine-tuned task starts from: fitting a bundle to it, and fetching it.

`solvent.ml.submitter.inputs.schedule_parts` chooses the steps that such a task trains.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.client import BlobFailed, Client
from solvent.formats.half_precision import find_halves
from solvent.formats.model_format import read_format, with_format
from solvent.ml import training
from solvent.ml.submitter.errors import IncompatibleStart, InvalidRequest, StartMissing
from solvent.ml.submitter.tasks.results import MODEL, fetch_final_state
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.tasks.task_files import UPLOADED, Hosting, kept_bundle
from solvent.runtime import codec
from solvent.runtime.codec import encode
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Layout, Tensors


@dataclass(frozen=True)
class Start:
    """Where a training starts and stops; by default from scratch, to the end of the schedule.

    Raises `InvalidRequest`.
    """

    continues: bytes | Path | None = None
    """The id of a settled task. The training starts from its final state, including the optimizer's. With the same task
    file, the schedule resumes where that task stopped. Only a local run can take the path of a state file instead."""
    fine_tunes: bytes | Path | None = None
    """The id of a settled task whose weights are used where names and shapes match. The optimizer starts afresh."""
    first_step: int | None = None
    """The step of the schedule to start at, with ``continues``."""
    until: int | None = None
    """The step of the schedule to stop at."""

    def __post_init__(self) -> None:
        if self.continues is not None and self.fine_tunes is not None:
            raise InvalidRequest("`continues` starts from the whole state, `fine_tunes` from the weights: give one")
        if self.first_step and self.continues is None:
            raise InvalidRequest("`first_step` needs `continues`: training from scratch starts at step 0")

    @property
    def before(self) -> bytes | Path | None:
        """The task or state file that the training starts from, if any."""
        return self.fine_tunes if self.continues is None else self.continues

    @property
    def base(self) -> bytes | None:
        """The task that the training starts from, if any. Raises `InvalidRequest` for a file."""
        if isinstance(self.before, Path):
            raise InvalidRequest(f"a task starts from another task, not from a file such as {self.before}")
        return self.before


FRESH = Start()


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


def require_same_map(bundle: Bundle, base_id: bytes, base: TaskSpec) -> None:
    """Raise `IncompatibleStart` if the first layer was trained on another secret map of the samples."""
    is_base_mapped = any(field.name == training.bundle.MAPPED_FIELD for field in base.data.fields)
    maps = _read_maps(bundle)
    if base.data.root == bundle.record.data_root:
        return
    if not is_base_mapped and not maps:
        return
    if maps and maps == _read_maps(kept_bundle(base_id)):
        return
    base_samples = "samples of another map" if is_base_mapped else "plain samples"
    raise IncompatibleStart(
        f"the first layer of task 0x{base_id.hex()} reads {base_samples}, and this task would give it "
        f"{'mapped' if maps else 'plain'} ones: continue with the same samples, or start from scratch"
    )


def _read_maps(bundle: Bundle | None) -> dict[str, bytes]:
    """Return the secret maps of a task's samples."""
    local_tensors = bundle.home if bundle else {}
    return {name: matrix.tobytes() for name, matrix in local_tensors.items() if name.startswith(training.bundle.MAP)}


def fit_to_state(bundle: Bundle, start: Start, layout: Layout, state_label: str) -> Bundle:
    """Return the bundle with an init program that starts from a state with this ``layout``.

    :param state_label: what errors call that state.
    :raises IncompatibleStart: if the bundle cannot start from it.
    """
    bundle = bundle.with_halves(find_halves(layout))
    if start.continues is not None:
        require_fit(bundle, layout, state_label)
        return with_init(bundle, b"")

    from solvent.ml.capture.init.warm_start import find_common, inherit

    init = check_bytes(bundle.record.init)
    inherited = find_common(init, layout, [tensor.state for tensor in bundle.record.model_tensors])
    if not inherited:
        raise IncompatibleStart(f"no weight of this file matches the name and shape of one in {state_label}")
    uploaded = training.weights.start_weights.find_taken(init)
    lacking = sorted(name.removeprefix(MODEL) for name in uploaded - inherited)
    if lacking:
        raise IncompatibleStart(
            f"this file has fixed values for {', '.join(lacking)}, which {state_label} lacks, and a task starts from "
            'one state only: initialize them at random with INITIAL = {"name": (low, high)}, or an archive with '
            "--reinitialize"
        )
    inheriting_init = encode(inherit(init, layout, inherited))
    return with_init(bundle, with_format(inheriting_init, read_format(bundle.record.init)))


def require_fit(bundle: Bundle, layout: Layout, state_label: str) -> None:
    """Raise `IncompatibleStart` if a bundle trains other tensors than a state with this ``layout`` has."""
    own_layout = training.proof.state_layout(check_bytes(bundle.record.train))
    for name in sorted({*own_layout, *layout}):
        if name.startswith("step.") and name not in layout and name.replace("step.", MODEL, 1) in layout:
            raise IncompatibleStart(
                f"{state_label} has no step count for {name.removeprefix('step.')!r}, which this training needs: "
                "its compiler kept none, or model or optimizer have changed. `fine_tunes` starts from its weights"
            )
        if own_layout.get(name) != layout.get(name):
            raise IncompatibleStart(
                f"{state_label} does not fit this file: {name!r} is {_describe_tensor(own_layout, name)} here, and "
                f"{_describe_tensor(layout, name)} there; keep model and optimizer as they were, or use `fine_tunes`"
            )


def _describe_tensor(layout: Layout, name: str) -> str:
    if name not in layout:
        return "missing"
    dtype, shape = layout[name]
    return f"{dtype}{list(shape)}"


def with_init(bundle: Bundle, init: bytes) -> Bundle:
    """Return the bundle with another init program, or with none."""
    return training.bundle.Bundle(bundle.folder, codec.replace(bundle.record, init=init))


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
    program = client.read(tasks.PROGRAMS, program_root)
    own_program = check_bytes(bundle.record.train)
    if program is not None:
        return training.proof.state_layout(check_bytes(program))
    if own_program.root == program_root:
        return training.proof.state_layout(own_program)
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
