"""Continued and fine-tuned tasks: which steps of the schedule a task trains, and from which state.

A *schedule* is the table of per-step scalars (learning rates, Adam's bias corrections) and the sample order. It can be
split into parts, each a task that is paid when it settles; together they end in the same bits as a single task.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import BlobFailed, Client
from solvent.formats.half_precision import find_halves
from solvent.formats.model_format import read_format, with_format
from solvent.ml import training
from solvent.ml.capture.process import warn
from solvent.ml.submitter.engine.snapshots import take_snapshot
from solvent.ml.submitter.errors import IncompatibleStart, InvalidRequest, StartMissing
from solvent.ml.submitter.inputs.task_files import UPLOADED, Hosting, kept_bundle
from solvent.ml.submitter.outputs.results import MODEL, fetch_final_state
from solvent.runtime import codec
from solvent.runtime.codec import encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.local import Course
    from solvent.ml.training.tensors import Layout, Tensors


@dataclass(frozen=True)
class Start:
    """Where a training starts and stops; by default from scratch, to the end of the schedule.

    Raises `InvalidRequest`.
    """

    continues: bytes | Path | None = None
    """The id of a settled task whose final state, with the optimizer, is the start. With the same task file, the
    schedule resumes where that task stopped. Only a local run can continue a state file instead."""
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
STARTS_AGAIN = (
    "It ended at step {done:,} of {whole:,}, but this training has other samples, another schedule or another program, "
    "so its schedule starts at step 0. --first-step, or first_step, chooses the step."
)


class Part(NamedTuple):
    """A task's steps and start state. A task that resumes a schedule keeps its base's seeds for dropout and order."""

    base: bytes
    start: bytes
    first_step: int
    steps: int
    seeds: tuple[int, bytes] | None


def choose_start(client: Client, bundle: Bundle, start: Start) -> Bundle:
    """Return the bundle with the init program that ``start`` needs. Raises `IncompatibleStart` or `UnknownTask`."""
    before = start.base
    if before is None:
        return bundle
    require_same_map(bundle, before, take_snapshot(client, before).task.spec)
    return _start_from(bundle, start, _layout_of(client, before, bundle), f"the state of task 0x{before.hex()}")


def require_same_map(bundle: Bundle, before: bytes, spec: TaskSpec) -> None:
    """Raise `IncompatibleStart` if the first layer was trained on another secret map of the samples."""
    is_mapped, ours = any(field.name == training.bundle.MAPPED_FIELD for field in spec.data.fields), _maps_of(bundle)
    if spec.data.root == bundle.record.data_root or not (is_mapped or ours):
        return
    if not ours or ours != _maps_of(kept_bundle(before)):
        reads = "samples of another map" if is_mapped else "plain samples"
        raise IncompatibleStart(
            f"the first layer of task 0x{before.hex()} reads {reads}, and this task would give it "
            f"{'mapped' if ours else 'plain'} ones: continue with the same samples, or start from scratch"
        )


def _maps_of(bundle: Bundle | None) -> dict[str, bytes]:
    """Return the secret maps of a task's samples."""
    home = bundle.home if bundle else {}
    return {name: matrix.tobytes() for name, matrix in home.items() if name.startswith(training.bundle.MAP)}


def _start_from(bundle: Bundle, start: Start, theirs: Layout, whose: str) -> Bundle:
    """Return the bundle with an init program that starts from a state with the layout ``theirs``."""
    bundle = bundle.with_halves(find_halves(theirs))
    if start.continues is not None:
        require_fit(bundle, theirs, whose)
        return with_init(bundle, b"")
    from solvent.ml.capture.init.warm_start import find_common, inherit

    init = check_bytes(bundle.record.init)
    taken = find_common(init, theirs, [tensor.state for tensor in bundle.record.model_tensors])
    if not taken:
        raise IncompatibleStart(f"no weight of this file matches the name and shape of one in {whose}")
    own = sorted(name.removeprefix(MODEL) for name in training.weights.start_weights.find_taken(init) - taken)
    if own:
        raise IncompatibleStart(
            f"this file has fixed values for {', '.join(own)}, which {whose} lacks, and a task starts from one "
            'state only: initialize them at random with INITIAL = {"name": (low, high)}'
        )
    return with_init(bundle, with_format(encode(inherit(init, theirs, taken)), read_format(bundle.record.init)))


def with_init(bundle: Bundle, init: bytes) -> Bundle:
    """Return the bundle with another init program, or with none."""
    return training.bundle.Bundle(bundle.folder, codec.replace(bundle.record, init=init))


def without_configuration(bundle: Bundle) -> Bundle:
    """Return the bundle of a private task. Programs are public, so its init program keeps only the tensors' names."""
    model_format = read_format(bundle.record.init)
    if model_format is None:
        return bundle
    public = replace(model_format, files={}, companions={}, companions_blob="", unfixed=[])
    return with_init(bundle, with_format(bundle.record.init, public))


def choose_part(client: Client, bundle: Bundle, start: Start) -> Part:
    """Return the part of the schedule to train. Raises `InvalidRequest`, `IncompatibleStart` or `UnknownTask`."""
    base, first, whole = start.base, start.first_step, bundle.record.steps
    if base is None:
        first, last = choose_steps(whole, start)
        return Part(b"", bundle.start_root, first, last - first, None)
    task = _settled(client, base)
    done = task.spec.first_step + task.spec.steps
    if start.continues is not None and first is None:
        if done < whole and resumes(bundle, base, task.spec):
            first = done
        elif done < task.spec.scalar_rows:
            warn(f"task 0x{base.hex()}", STARTS_AGAIN.format(done=done, whole=task.spec.scalar_rows))
    first, last = choose_steps(whole, replace(start, first_step=first))
    seeds = (task.spec.seed, task.spec.data.order_seed) if first else None
    return Part(base, task.final_root, first, last - first, seeds)


def choose_steps(whole: int, start: Start) -> tuple[int, int]:
    """Return the first step to train and the end step (exclusive), in a schedule of ``whole`` steps."""
    first, last = start.first_step or 0, start.until or whole
    if not 0 <= first < last <= whole:
        raise InvalidRequest(f"steps {first} to {last} of a schedule of {whole}: `first_step` < `until` <= {whole}")
    return first, last


def choose_course(url: str, bundle: Bundle, start: Start) -> tuple[Bundle, Course]:
    """Return what a local run trains, from scratch, a state file, or a task at ``url``. Raises `SolventError`."""
    before = start.before
    if isinstance(before, bytes):
        with Client(url) as client:
            bundle, part = choose_start(client, bundle, start), choose_part(client, bundle, start)
            state = _fetch_end(client, before, "continue that instead of the task")
        return bundle, training.local.Course(part.first_step, part.first_step + part.steps, state)
    steps = choose_steps(bundle.record.steps, start)
    if before is None:
        return bundle, training.local.Course(*steps, bundle.start)
    try:
        state = training.weights.weight_cache.read_shared(before)
    except training.tensors.ArtifactError as error:
        raise training.tensors.ArtifactError(f"{before} holds no state: {error}") from None
    return _start_from(
        bundle, start, training.tensors.layout_of(state), f"the state in {before}"
    ), training.local.Course(*steps, state)


def is_same_course(bundle: Bundle, before: TaskSpec) -> bool:
    """Return whether a bundle defines every step as the previous task did."""
    record = bundle.record
    if check_bytes(record.train).root != before.program:
        record = bundle.with_halves({}).record
    ours = (check_bytes(record.train).root, record.data_root, record.batch_size)
    theirs = (before.program, before.data.root, before.data.batch_size)
    return ours == theirs and tensor_root(bundle.scalars) == before.scalars_root


def resumes(bundle: Bundle, task: bytes, before: TaskSpec) -> bool:
    """Return whether a bundle continues a task's schedule, which another release may have compiled. Raises
    `InvalidRequest` if that is undecidable, since starting again would pay twice for the same steps."""
    from solvent.ml.submitter.inputs.equivalence import Verdict, compare_programs

    record, data = bundle.record, before.data
    if is_same_course(bundle, before):
        return True
    if (record.data_root, record.batch_size, record.steps) != (data.root, data.batch_size, before.scalar_rows):
        return False
    if (kept := kept_bundle(task)) is not None:
        verdict = compare_programs(kept, bundle, before)
    else:
        verdict = Verdict.UNKNOWN if tensor_root(bundle.scalars) == before.scalars_root else Verdict.DIFFERENT
    if verdict is Verdict.UNKNOWN:
        raise InvalidRequest(
            f"task 0x{task.hex()} has the data and the schedule of this file, but another program: the file has "
            f"changed, or Solvent or PyTorch has. It ended at step {before.first_step + before.steps} of "
            f"{record.steps}: give that as `first_step` to resume the schedule, or 0 to repeat it"
        )
    return verdict is Verdict.SAME


def _settled(client: Client, base: bytes) -> Task:
    """Return the task to continue. Raises `IncompatibleStart` if it has not settled."""
    task = take_snapshot(client, base).task
    if task.status != "settled":
        raise IncompatibleStart(f"task 0x{base.hex()} is {task.status}; it can be continued once it is settled")
    return task


def _layout_of(client: Client, base: bytes, bundle: Bundle) -> Layout:
    """Return the layout of a task's final state: from its program or, once that is pruned, from the state."""
    program = _settled(client, base).spec.program
    data, own = client.read(tasks.PROGRAMS, program), check_bytes(bundle.record.train)
    if data is None and own.root != program:
        return training.tensors.layout_of(_fetch_end(client, base, "continue that with `task run`"))
    return training.proof.state_layout(own if data is None else check_bytes(data))


def require_fit(bundle: Bundle, theirs: Layout, whose: str) -> None:
    """Raise `IncompatibleStart` if a bundle trains other tensors than the previous state has."""
    ours = training.proof.state_layout(check_bytes(bundle.record.train))
    for name in sorted({*ours, *theirs}):
        if ours.get(name) != theirs.get(name):
            raise IncompatibleStart(
                f"{whose} does not fit this file: {name!r} is {_describe(ours, name)} here, and "
                f"{_describe(theirs, name)} there; keep model and optimizer as they were, or use `fine_tunes`"
            )


def _describe(layout: Layout, name: str) -> str:
    return f"{layout[name][0]}{list(layout[name][1])}" if name in layout else "missing"


def _fetch_end(client: Client, base: bytes, instead: str) -> Tensors:
    """Download a settled task's final state. Raises `StartMissing`, which advises what to do ``instead``."""
    try:
        return fetch_final_state(client, base)
    except BlobFailed as error:
        raise StartMissing(
            f"no node serves the final state of task 0x{base.hex()} ({error}); if you have it in a file, {instead}"
        ) from None


def fetch_start(client: Client, bundle: Bundle, spec: TaskSpec, hosting: Hosting = UPLOADED) -> Tensors:
    """Return a task's start state, and check that each of the ``start_urls`` serves it. Raises `SolventError`."""
    from solvent.downloads.remote import fetch_checked

    state = {} if spec.base else bundle.start
    if not spec.base and not state and hosting.start_urls:
        raise InvalidRequest("`start_urls` needs `continues` or `fine_tunes`: training from scratch has no start state")
    if spec.base and not hosting.start_urls:
        return _fetch_end(client, spec.base, "host that, and name its URL in `start_urls`")
    layout = _layout_of(client, spec.base, bundle) if spec.base else bundle.start_layout
    check = partial(training.tensor_files.decode_state, layout=layout, root=spec.start)
    for url in hosting.start_urls:
        state = fetch_checked((url,), training.tensor_files.file_limit(layout), hosting.reach, check)
    return state


def trace_lineage(client: Client, name: bytes) -> list[tuple[bytes, Task]]:
    """List a task and its ancestors, the nearest first. Raises `UnknownTask`."""
    found, ahead = dict[bytes, Task](), [name]
    while ahead:
        one = ahead.pop(0)
        if one not in found:
            found[one] = take_snapshot(client, one).task
            merged = client.read(proofs.ORIGINS, one) or ()
            ahead += [base for base in (found[one].spec.base, *(origin.base for origin in merged)) if base]
    return list(found.items())


def drawn_anew(bundle: Bundle) -> list[str]:
    """Return the PyTorch names of the weights that the init program initializes at random."""
    init = check_bytes(bundle.record.init).program
    inherited = len(init.inputs) + sum(node.op.startswith("widen_") for node in init.nodes)  # these nodes come first
    drawn = {entry.name for entry in init.state if entry.value >= inherited}
    return [tensor.name for tensor in bundle.record.model_tensors if tensor.state in drawn]
