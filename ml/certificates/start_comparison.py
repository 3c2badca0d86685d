"""Comparing the weights that the reader's training starts from with the certified ones."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from pathlib import Path

import numpy as np

from solvent.certificates import Verified
from solvent.certificates.evidence import count
from solvent.certificates.findings import show_some
from solvent.certificates.records import Certified
from solvent.certificates.redirects import ADAPTER_CONFIG, read_base_name
from solvent.certificates.weights import MODEL_PREFIX, Leaf
from solvent.formats.half_precision import find_halves, split_name
from solvent.ml.backend.inputs.embedded_tensors import upload_embedded, upload_rows
from solvent.ml.capture.init.warm_start import find_common, inherit
from solvent.ml.certificates.differences import (
    Comparison,
    find_environment,
)
from solvent.ml.certificates.folder_tensors import map_model, read_leaves
from solvent.ml.certificates.formats import is_same_init
from solvent.ml.certificates.program_costs import is_comparable
from solvent.ml.certificates.reader_base import list_cached, list_weights
from solvent.ml.certificates.rounding import Distance, measure_distance
from solvent.ml.certificates.sample_comparison import OTHER_CPU
from solvent.ml.exact.executor import Executor
from solvent.ml.training import compiler_version
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import state_layout
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of, widen_tensor
from solvent.ml.training.weights.base_files import TensorIdentity, find_tensors
from solvent.ml.training.weights.start_weights import describe_weights, find_drawn, find_taken, find_untouched
from solvent.runtime.codec import encode
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import segment_count, segment_job

OTHER_BASE = "your base model is not the one that training started from"
UNCONFIRMED = "Cannot confirm the initial weights"
UNSEEDED = "If they are random, PyTorch needs a seed before they are drawn; a Trainer sets its own only later"


def lacks_halves(bundle: Bundle) -> bool:
    """Return whether a bundle was fitted to weights in half precision that its task file did not give in that form."""
    return not find_halves(bundle.start_layout).items() <= Bundle.open(bundle.folder).halves.items()


def drew_by_default(verified: Verified) -> bool:
    """Return whether `solvent.train` of the publisher's release may have drawn fresh weights unasked."""
    environment = find_environment(verified)
    return environment is None or environment.compiler < compiler_version.KEEPS_WEIGHTS


def has_reinitialized(verified: Verified, spec: TaskSpec, explicit: Collection[str] = ()) -> bool:
    """Return whether a task drew first weights from its seed, apart from those with an ``explicit`` distribution."""
    init = verified.certified.programs.get(spec.init_program)
    if init is None:  # a certificate may have only the program's root
        return drew_by_default(verified)
    return any(name not in explicit for name in describe_weights(check_bytes(init)).drawn)


def as_submitted(certified: Certified, spec: TaskSpec, bundle: Bundle) -> Bundle:
    """Return a bundle that uploads the small tensors which a task kept out of its program. Its folder is changed."""
    init = certified.programs.get(spec.init_program)
    if init is None:
        return bundle
    upload = upload_embedded if any(task.is_private for task in certified.lineage.values()) else upload_rows
    return upload(bundle, only={name for name, _, _ in check_bytes(init).start_state})


def compare_start(comparison: Comparison, verified: Verified, spec: TaskSpec) -> None:
    """Compare a bundle's first weights with those of a task that follows no other, and add to the comparison."""
    compare_uploaded(comparison, verified, spec)
    if comparison.start is not None:
        _compare_init(comparison, verified.certified, spec, comparison.bundle.record.init)


def compare_uploaded(comparison: Comparison, verified: Verified, spec: TaskSpec) -> None:
    """Do as `compare_start` for the weights that the init program reads."""
    bundle = comparison.bundle
    if lacks_halves(bundle):
        comparison.contradict(f"{OTHER_BASE}, which has frozen weights in another precision", attrgetter("halves"))
        return
    if bundle.start_root == spec.start:
        comparison.start = bundle.start
        if spec.start != EMPTY_STATE_ROOT:
            comparison.findings.established.append(f"The {comparison.file}'s base model has the certified root.")
    else:
        _compare_tensors(comparison, verified, spec)


def compare_inherited(comparison: Comparison, certified: Certified, spec: TaskSpec, state: Tensors) -> None:
    """Compare how a bundle and a task take over the ``state`` of that task's base, and add to the comparison."""
    comparison.start = state
    if spec.init_program:
        record = comparison.bundle.record
        init = check_bytes(record.init)
        inherited = find_common(init, layout_of(state), [tensor.state for tensor in record.model_tensors])
        if own := sorted(find_taken(init) - inherited):
            comparison.doubt(f"{UNCONFIRMED}: the task did not start with your {show_some(own)}.")
            return
        _compare_init(comparison, certified, spec, encode(inherit(init, layout_of(state), inherited)))


def _compare_tensors(comparison: Comparison, verified: Verified, spec: TaskSpec) -> None:
    bundle = comparison.bundle
    final = read_leaves(verified)
    frozen = find_untouched(bundle.programs.first) & final.keys()
    is_last = _has_last_programs(verified.certified, spec)
    if is_last and (other := _read_layout(bundle) ^ {(name, (leaf.dtype, leaf.shape)) for name, leaf in final.items()}):
        comparison.contradict(f"{OTHER_BASE}: it has other tensors, {show_some(sorted(dict(other)))}", _read_layout)
        return

    leaves = input_files.read_start_leaves(verified.folder, spec)
    published = input_files.read_start_tensors(verified.folder, spec, leaves) if leaves else {}
    if leaves is None:  # what no step changes has its first root in the final state too
        leaves = {name: final[name] for name in frozen if is_last}
    published |= {
        name: tensor for name, tensor in map_model(verified).items() if leaves.get(name) == final.get(name, ())
    }
    own = bundle.start
    differing = {name for name in own.keys() & leaves.keys() if bundle.start_roots[name] != leaves[name].root}
    distances = {name: _measure(name, own[name], published[name]) for name in differing & published.keys()}
    rounded = {name: published[name] for name, distance in distances.items() if distance <= Distance.ROUNDING}
    if rounded and compute_state_root(own | rounded) == spec.start:
        comparison.start = own | rounded
        comparison.remarks.append(f"{count(len(rounded), 'initial tensor')} up to rounding")
        return

    differing -= rounded.keys()
    foreign = {name for name in frozen if distances.get(name) is Distance.FAR}
    matrices = {name for name in own.keys() & leaves.keys() if len(_read_shape(name, leaves[name])) > 1}
    # A script may compute some of a pretrained model's matrices, as in quantizing or merging, but not all of them.
    if bundle.repository is not None and matrices - published.keys() <= differing:
        foreign |= matrices - published.keys()
    foreign = foreign or _find_loaded(bundle, differing)
    if foreign:
        names = sorted(foreign)
        comparison.contradict(f"{OTHER_BASE}: it differs in {show_some(names)}", partial(_read_roots, names))
    elif unknown := sorted((differing & frozen) - published.keys()):
        comparison.doubt(f"{UNCONFIRMED}: {OTHER_BASE}, or it rounds otherwise in {show_some(unknown)}. {OTHER_CPU}.")
    elif draws := _list_uploaded_draws(verified.certified, spec, bundle):
        names = sorted({*draws, *differing})
        comparison.doubt(
            f"{UNCONFIRMED}: the submitter uploaded other values of {show_some(names)}. {UNSEEDED}.", may_lack_seed=True
        )
    elif differing and differing <= distances.keys():
        comparison.doubt(
            f"{UNCONFIRMED}: yours differ in {show_some(sorted(differing))}. {UNSEEDED}.", may_lack_seed=True
        )
    else:
        where = f" in {show_some(sorted(differing))}" if differing else ""
        comparison.doubt(f"{UNCONFIRMED}: {OTHER_BASE}, or it is drawn or rounded otherwise{where}. {OTHER_CPU}.")


def _has_last_programs(certified: Certified, spec: TaskSpec) -> bool:
    """Return whether a task has the programs of the certified one, which has only some of them if it was cut."""
    return set(certified.get_plan(spec).programs) >= set(certified.get_plan(certified.last.spec).programs)


def _find_loaded(bundle: Bundle, names: set[str]) -> set[str]:
    """Return those of a bundle's start tensors that its base model's files have. No CPU rounds these."""
    place = read_base_name(bundle.model_format.files.get(ADAPTER_CONFIG, ""))
    files = list_weights(Path(place)) if place else []
    files += list_cached(bundle.repository) if bundle.repository else []
    layout = bundle.start_layout
    wanted = [TensorIdentity.of(name, *layout[name], bundle.start_roots[name]) for name in names]
    roots: set[bytes] = set()
    for file in files:
        with suppress(ArtifactError, OSError):
            roots.update(root for root, _ in find_tensors(file, wanted))
    return {name for name in names if bundle.start_roots[name] in roots}


def _read_shape(name: str, leaf: Leaf) -> tuple[int, ...]:
    is_half = bool(split_name(name, leaf.dtype, leaf.shape)[1])
    return leaf.shape[:-1] if is_half else leaf.shape


def _read_layout(bundle: Bundle) -> set[tuple[str, tuple[str, tuple[int, ...]]]]:
    layout = state_layout(bundle.programs.first)
    return {(name, kind) for name, kind in layout.items() if name.startswith(MODEL_PREFIX)}


def _read_roots(names: Sequence[str], bundle: Bundle) -> object:
    return [bundle.start_roots.get(name) for name in names]


def _measure(name: str, own: np.ndarray, published: np.ndarray) -> Distance:
    _, own_values = widen_tensor(name, own)
    _, published_values = widen_tensor(name, published)
    distance = measure_distance(name, own_values, published_values)
    # A weight on the border between two 4-bit codes gets the other one on another device.
    return min(distance, Distance.NEAR) if own_values.dtype == np.uint8 else distance


def _list_uploaded_draws(certified: Certified, spec: TaskSpec, bundle: Bundle) -> list[str]:
    """Return the tensors that a bundle draws at random, and that a task's submitter uploaded instead.

    `solvent.train` does that unless it is told to reinitialize them.
    """
    init = certified.programs.get(spec.init_program)
    if spec.base or init is None or not bundle.record.init or spec.start == bundle.start_root:
        return []
    uploaded = {name for name, _, _ in check_bytes(init).start_state}
    return sorted(uploaded.intersection(find_drawn(check_bytes(bundle.record.init))))


def _compare_init(comparison: Comparison, certified: Certified, spec: TaskSpec, own_init: bytes) -> None:
    """Compare what two init programs make of the same start. They embed a small model's values, with their rounding."""
    if is_same_init(certified, spec, own_init):
        return
    init = certified.programs.get(spec.init_program)
    if not init or not own_init or not is_comparable(init, own_init):
        comparison.doubt(f"{UNCONFIRMED}: the {comparison.source} compiles to another init program.")
        return
    assert comparison.start is not None
    own = _run_init(own_init, spec, comparison.start)
    theirs = _run_init(init, spec, comparison.start)
    distances = dict.fromkeys(own.keys() ^ theirs.keys(), Distance.FAR)
    distances |= {name: _measure(name, own[name], theirs[name]) for name in own.keys() & theirs.keys()}
    if differing := sorted(name for name in distances if distances[name] > Distance.ROUNDING):
        comparison.doubt(f"{UNCONFIRMED}: yours differ in {show_some(differing)}. {UNSEEDED}.", may_lack_seed=True)
    elif rounded := list(distances.values()).count(Distance.ROUNDING):
        comparison.remarks.append(f"{count(rounded, 'initial tensor')} up to rounding")


def _run_init(init: bytes, spec: TaskSpec, start: Tensors) -> Tensors:
    """Return a task's first state; none if its init program reads samples or scalars, as no compiled one does."""
    program = check_bytes(init)
    if any(source.kind not in ("state", "key") for source in program.program.inputs):
        return {}
    job = segment_job(spec, [b""] * segment_count(spec), 0)
    return Executor(program).run_step(start, job, job.first_step, {}, [0.0] * len(job.scalar_names)).state
