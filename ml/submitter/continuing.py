"""Going on from where a settled task ended: which steps of a file's schedule a submission does, and its first state.

A *schedule* is what a task file says of its steps: the table of step scalars (learning rates, Adam's corrections), and
the order of the samples. A long one can be cut into parts, each a task that is paid when it settles; together they end
in the very state in which the whole would have ended.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import BlobFailed, Client
from solvent.ml.submitter.errors import DoesNotFit, StartMissing, WrongRequest
from solvent.ml.submitter.files import UPLOADED, Hosting, kept_bundle
from solvent.ml.submitter.results import MODEL, fetch_final_state
from solvent.ml.submitter.snapshots import take_snapshot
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
    """Where a training begins, and where it stops: with fresh weights at step 0 and at the schedule's end, unless told
    otherwise. Raises `WrongRequest`."""

    continues: bytes | Path | None = None
    """A settled task whose final state is the first one, optimizer and all. With the same task file it goes on with the
    schedule where that task stopped. Only a run on this machine can continue a state file instead."""
    fine_tunes: bytes | Path | None = None
    """A settled task whose model's weights are taken over, as far as names and shapes agree; the others are drawn anew,
    and the optimizer begins afresh."""
    first_step: int | None = None
    """The step of the schedule to begin with, where another task is continued."""
    until: int | None = None
    """The step of the schedule to stop at."""

    def __post_init__(self) -> None:
        if self.continues is not None and self.fine_tunes is not None:
            raise WrongRequest("`continues` goes on with the whole state, `fine_tunes` with the model alone: give one")
        if self.first_step and self.continues is None:
            raise WrongRequest("`first_step` needs `continues`: fresh weights begin at step 0")

    @property
    def before(self) -> bytes | Path | None:
        """What the training goes on from, if anything."""
        return self.fine_tunes if self.continues is None else self.continues

    @property
    def base(self) -> bytes | None:
        """The task that it goes on from, if any."""
        if isinstance(self.before, Path):
            raise WrongRequest(f"a task starts from another task, not from a file such as {self.before}")
        return self.before


FRESH = Start()


class Part(NamedTuple):
    """The steps that a task does of its file's schedule, and the state that it starts from: that in which its base
    ended, else what the file brings. A task that goes on with a schedule keeps the seeds of the one before, of dropout
    and of the samples' order."""

    base: bytes
    start: bytes
    first_step: int
    steps: int
    seeds: tuple[int, bytes] | None


def choose_start(client: Client, bundle: Bundle, start: Start) -> Bundle:
    """The bundle with the init program that ``start`` asks for: none to continue a task, and one that takes over its
    model to fine-tune that. Raises `DoesNotFit` or `UnknownTask`."""
    before = start.base
    if before is None:
        return bundle
    require_same_map(bundle, before, take_snapshot(client, before).task.spec)
    return _start_from(bundle, start, _layout_of(client, before, bundle), f"the state of task 0x{before.hex()}")


def require_same_map(bundle: Bundle, before: bytes, spec: TaskSpec) -> None:
    """Raises `DoesNotFit` where the first layer has learned to read other numbers than it would be given."""
    from solvent.ml.training.bundle import MAPPED_FIELD

    is_mapped, ours = any(field.name == MAPPED_FIELD for field in spec.data.fields), _maps_of(bundle)
    if spec.data.root == bundle.record.data_root or not (is_mapped or ours):
        return
    if not ours or ours != _maps_of(kept_bundle(before)):
        reads = "samples of another map" if is_mapped else "plain samples"
        raise DoesNotFit(
            f"the first layer of task 0x{before.hex()} reads {reads}, and this task would give it "
            f"{'mapped' if ours else 'plain'} ones: a map goes with its samples, so go on with the same, or begin anew"
        )


def _maps_of(bundle: Bundle | None) -> dict[str, bytes]:
    """The secret maps of a task's samples."""
    from solvent.ml.training.bundle import MAP

    home = bundle.home if bundle else {}
    return {name: matrix.tobytes() for name, matrix in home.items() if name.startswith(MAP)}


def _start_from(bundle: Bundle, start: Start, theirs: Layout, whose: str) -> Bundle:
    """The bundle with the init program that makes its first state of another one, which has the layout ``theirs``."""
    if start.continues is not None:
        require_fit(bundle, theirs, whose)
        return with_init(bundle, b"")
    from solvent.ml.capture.init.warm_start import find_common, inherit
    from solvent.ml.training.start_weights import find_taken

    init = check_bytes(bundle.record.init)
    taken = find_common(init, theirs, [tensor.state for tensor in bundle.record.model_tensors])
    if not taken:
        raise DoesNotFit(f"no weight of this file has name and shape of one in {whose}")
    own = sorted(name.removeprefix(MODEL) for name in find_taken(init) - taken)
    if own:
        raise DoesNotFit(
            f"this file brings numbers for {', '.join(own)}, which {whose} does not have, and a task starts from one "
            'state only: have them drawn anew, with INITIAL = {"name": (low, high)}'
        )
    return with_init(bundle, encode(inherit(init, theirs, taken)))


def with_init(bundle: Bundle, init: bytes) -> Bundle:
    """The bundle with another init program, or with none."""
    from solvent.ml.training.bundle import Bundle

    return Bundle(bundle.folder, codec.replace(bundle.record, init=init))


def choose_part(client: Client, bundle: Bundle, start: Start) -> Part:
    """What a submission does of its file's schedule. Raises `WrongRequest`, `DoesNotFit` or `UnknownTask`."""
    base, first, whole = start.base, start.first_step, bundle.record.steps
    if base is None:
        first, last = choose_steps(whole, start)
        return Part(b"", bundle.start_root, first, last - first, None)
    task = _settled(client, base)
    done = task.spec.first_step + task.spec.steps
    if start.continues is not None and first is None and done < whole and resumes(bundle, base, task.spec):
        first = done
    first, last = choose_steps(whole, replace(start, first_step=first))
    seeds = (task.spec.seed, task.spec.data.order_seed) if first else None
    return Part(base, task.final_root, first, last - first, seeds)


def choose_steps(whole: int, start: Start) -> tuple[int, int]:
    """The first step of a schedule of ``whole`` steps that is to be done, and the first that is not."""
    first, last = start.first_step or 0, start.until or whole
    if not 0 <= first < last <= whole:
        raise WrongRequest(f"steps {first} to {last} of a schedule of {whole}: `first_step` < `until` <= {whole}")
    return first, last


def choose_course(url: str, bundle: Bundle, start: Start) -> tuple[Bundle, Course]:
    """What a run on this machine does of its file's schedule, and from where: fresh weights, a state file, or a task of
    the network behind the node at ``url``. Raises `SolventError`."""
    from solvent.ml.training.local import Course
    from solvent.ml.training.tensor_files import parse_tensors
    from solvent.ml.training.tensors import ArtifactError, layout_of

    before = start.before
    if isinstance(before, bytes):
        with Client(url) as client:
            bundle, part = choose_start(client, bundle, start), choose_part(client, bundle, start)
            state = _fetch_end(client, before, "continue that instead of the task")
        return bundle, Course(part.first_step, part.first_step + part.steps, state)
    steps = choose_steps(bundle.record.steps, start)
    if before is None:
        return bundle, Course(*steps, bundle.start)
    try:
        state = parse_tensors(before.read_bytes())
    except ArtifactError as error:
        raise ArtifactError(f"{before} holds no state: {error}") from None
    return _start_from(bundle, start, layout_of(state), f"the state in {before}"), Course(*steps, state)


def is_same_course(bundle: Bundle, before: TaskSpec) -> bool:
    """Whether a bundle says the same of every step as the task before did."""
    record = bundle.record
    ours = (check_bytes(record.train).root, record.data_root, record.batch_size)
    theirs = (before.program, before.data.root, before.data.batch_size)
    return ours == theirs and tensor_root(bundle.scalars) == before.scalars_root


def resumes(bundle: Bundle, task: bytes, before: TaskSpec) -> bool:
    """Whether a bundle continues the schedule of a task, which another release may have compiled. Raises `WrongRequest`
    where that cannot be told: to begin again would pay for the same steps twice."""
    from solvent.ml.submitter.equivalence import Verdict, compare_programs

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
        raise WrongRequest(
            f"task 0x{task.hex()} has the data and the schedule of this file, but another program: the file has "
            f"changed, or Solvent or PyTorch has. It ended at step {before.first_step + before.steps} of "
            f"{record.steps}: give that as `first_step` to resume the schedule, or 0 to repeat it"
        )
    return verdict is Verdict.SAME


def _settled(client: Client, base: bytes) -> Task:
    """The task to go on from. Raises `DoesNotFit` where it has not settled."""
    task = take_snapshot(client, base).task
    if task.status != "settled":
        raise DoesNotFit(f"task 0x{base.hex()} is {task.status}; it can be continued once it is settled")
    return task


def _layout_of(client: Client, base: bytes, bundle: Bundle) -> Layout:
    """The tensors of the state in which a task ended: those of its program, which the chain forgets after a while. Then
    the bundle may have the same one, and else the state itself tells."""
    from solvent.ml.training.proof import state_layout
    from solvent.ml.training.tensors import layout_of

    program = _settled(client, base).spec.program
    data, own = client.read(tasks.PROGRAMS, program), check_bytes(bundle.record.train)
    if data is None and own.root != program:
        return layout_of(_fetch_end(client, base, "continue that with `task run`"))
    return state_layout(own if data is None else check_bytes(data))


def require_fit(bundle: Bundle, theirs: Layout, whose: str) -> None:
    """Raises `DoesNotFit` where a bundle trains other tensors than those that were left before."""
    from solvent.ml.training.proof import state_layout

    ours = state_layout(check_bytes(bundle.record.train))
    for name in sorted({*ours, *theirs}):
        if ours.get(name) != theirs.get(name):
            raise DoesNotFit(
                f"{whose} does not fit this file: {name!r} is {_describe(ours, name)} here, and "
                f"{_describe(theirs, name)} there; keep model and optimizer as they were, or use `fine_tunes`"
            )


def _describe(layout: Layout, name: str) -> str:
    if name not in layout:
        return "missing"
    dtype, shape = layout[name]
    return f"{dtype}[{', '.join(map(str, shape))}]"


def _fetch_end(client: Client, base: bytes, instead: str) -> Tensors:
    """The state in which a settled task ended, from nodes. Raises `StartMissing` where they have it no more, which says
    what who has it in a file can do ``instead``."""
    try:
        return fetch_final_state(client, base)
    except BlobFailed as error:
        raise StartMissing(
            f"nodes do not give the state in which task 0x{base.hex()} ended ({error}); "
            f"who has it in a file can {instead}"
        ) from None


def fetch_start(client: Client, bundle: Bundle, spec: TaskSpec, hosting: Hosting = UPLOADED) -> Tensors:
    """The state that a task starts from: what its file brings, or that in which its base ended, from nodes or from the
    ``start_urls``, each of which must give it. Raises `StartMissing`, or `FetchFailed`, which says what is wrong."""
    from solvent.ml.training.tensor_files import decode_state, file_limit
    from solvent.remote import fetch_checked

    state = {} if spec.base else bundle.start
    if not spec.base and not state and hosting.start_urls:
        raise WrongRequest("`start_urls` needs `continues` or `fine_tunes`: fresh weights start from no state")
    if spec.base and not hosting.start_urls:
        return _fetch_end(client, spec.base, "host that, and name its URL in `start_urls`")
    layout = _layout_of(client, spec.base, bundle) if spec.base else bundle.start_layout
    check = partial(decode_state, layout=layout, root=spec.start)
    for url in hosting.start_urls:
        state = fetch_checked((url,), file_limit(layout), hosting.reach, check)
    return state


def trace_lineage(client: Client, name: bytes) -> list[tuple[bytes, Task]]:
    """The tasks that a task descends from, itself first, then the nearest. Raises `UnknownTask`."""
    found, ahead = dict[bytes, Task](), [name]
    while ahead:
        one = ahead.pop(0)
        if one not in found:
            found[one] = take_snapshot(client, one).task
            merged = client.read(proofs.ORIGINS, one) or ()
            ahead += [base for base in (found[one].spec.base, *(origin.base for origin in merged)) if base]
    return list(found.items())


def drawn_anew(bundle: Bundle) -> list[str]:
    """The weights that an init program takes over from nowhere, by their names in PyTorch."""
    init = check_bytes(bundle.record.init).program
    drawn = {entry.name for entry in init.state if entry.value >= len(init.inputs)}
    return [tensor.name for tensor in bundle.record.model_tensors if tensor.state in drawn]
