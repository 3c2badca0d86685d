"""Comparing the reader's training step and learning rates with the certified ones."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from dataclasses import replace as replace_fields

from solvent.certificates import Verified
from solvent.certificates.evidence import show_hash
from solvent.certificates.plans import find_other_step
from solvent.certificates.records import Certified, SettledTask
from solvent.formats.step_programs import describe_steps
from solvent.ml.certificates.differences import (
    Comparison,
)
from solvent.ml.certificates.parts import cut_inputs_of, list_steps
from solvent.ml.certificates.program_costs import is_comparable
from solvent.ml.submitter.inputs.equivalence import (
    Verdict,
    compare_programs,
    differ_statically,
    scalars_differ,
    uses_randomness,
)
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Kind
from solvent.ml.training.local import read_inputs
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensors import Tensors
from solvent.ml.training.updates import RECORDED, WEIGHT, choose_order
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes

PADDED = "but with padding that may change the result"


def has_sizes(bundle: Bundle, spec: TaskSpec) -> bool:
    """Return whether a bundle has a task's number of steps and batch size."""
    return (bundle.record.steps, bundle.record.batch_size) == (spec.scalar_rows, spec.data.batch_size)


def has_scalars(bundle: Bundle, spec: TaskSpec) -> bool:
    """Return whether a bundle has a task's step scalars."""
    return (tensor_root(bundle.scalars), bundle.record.scalar_names) == (spec.scalars_root, spec.scalar_names)


def is_same_training(bundle: Bundle, spec: TaskSpec) -> bool:
    """Return whether a bundle has a task's step programs, sizes, order and step scalars."""
    is_same_step = bundle.program_root == spec.program
    # The submitter chooses the seed of a shuffle, but recorded batches have only one order.
    is_same_order = choose_order(bundle.record.scalar_names, spec.data.order_seed) == spec.data.order_seed
    return is_same_step and is_same_order and has_sizes(bundle, spec) and has_scalars(bundle, spec)


def depends_on_seed(bundle: Bundle) -> bool:
    """Return whether a task's seed decides its first weights, its dropout or the order of its samples."""
    record = bundle.record
    programs = [*bundle.programs.programs, *([check_bytes(record.init)] if record.init else [])]
    return RECORDED not in record.scalar_names or any(map(uses_randomness, programs))


@dataclass(frozen=True)
class _Certified(Bundle):
    """A bundle with the certificate's programs and step scalars, and the task file's data."""

    table: bytes

    @property
    def scalars(self) -> bytes:
        return self.table


def compare_program(comparison: Comparison, verified: Verified, parts: Sequence[SettledTask]) -> None:
    """Compare a bundle with the ``parts`` of a training, after its samples and start. Add to the comparison."""
    bundle = comparison.bundle
    spec = parts[0].spec
    source = comparison.source
    if all(is_same_training(bundle, part.spec) for part in parts if not part.origins):
        comparison.has_program = True
        # With several programs, the same file may need no such padding. The publisher chose the task with one.
        if any(refusal.kind is Kind.PADDING for refusal in bundle.refusals):
            comparison.remarks.append(PADDED)
    elif not has_sizes(bundle, spec):
        cause = f"the {source} has another number of steps or batch size than the certified task"
        comparison.contradict(cause, _read_training)
    elif (table := _find_table(verified, bundle, spec)) is None:
        # The roots differ, and only the table could excuse that as rounding. Removing it must not help a publisher.
        comparison.contradict(
            f"the {source} has other learning rates than the certified task, and the folder lacks the whole "
            "training's scalars.bin to tell by how much",
            _read_training,
        )
    elif (step := _find_misplaced_program(comparison, verified.certified, spec)) is not None:
        cause = f"the certified task has the {source}'s step programs in another order, first in run {step + 1:,}"
        comparison.contradict(cause, _read_training)
    elif _trains_differently(comparison, verified.certified, spec, table):
        cause = f"the {source} describes another training: it has another model, other learning rates or other losses"
        comparison.contradict(cause, _read_training)
    else:
        comparison.doubt(
            f"Cannot confirm the program: the {source} compiles to another one. It has changed, or the version of "
            "Solvent or of a library has."
        )
    if comparison.samples is not None and has_scalars(bundle, spec):
        _compare_cut_parts(comparison, comparison.samples, parts)


def _read_training(bundle: Bundle) -> object:
    return bundle.record.train, bundle.scalars, bundle.record.data_root  # the samples decide shapes and weights


def _find_table(verified: Verified, bundle: Bundle, spec: TaskSpec) -> bytes | None:
    """Return a task's step scalars. The ``scalars.bin`` of a cut part's folder has only that part's rows."""
    if has_scalars(bundle, spec):
        return bundle.scalars
    if verified.scalars is not None and tensor_root(verified.scalars) == spec.scalars_root:
        return verified.scalars
    return input_files.read_scalars(verified.folder, spec)


def _find_misplaced_program(comparison: Comparison, certified: Certified, spec: TaskSpec) -> int | None:
    """Return the first step in which a task runs one of a bundle's programs that the bundle has for other batches."""
    theirs = certified.get_plan(spec)
    own = describe_steps(comparison.bundle.record.train)
    if comparison.samples is None or not set(theirs.programs) <= set(own.programs):  # other batches have other shapes
        return None
    return find_other_step(theirs, range(spec.scalar_rows), own, 0)


def _trains_differently(comparison: Comparison, certified: Certified, spec: TaskSpec, table: bytes) -> bool:
    bundle = comparison.bundle
    train = certified.pack_steps(spec) or b""
    init = bundle.record.init if spec.base else certified.programs.get(spec.init_program, b"")
    record = replace(bundle.record, train=train, init=init, scalar_names=spec.scalar_names)
    theirs = _Certified(bundle.folder, record, table)
    if train and init and comparison.samples is not None:
        own = bundle.padded.record
        if is_comparable(train, own.train) and is_comparable(init, own.init):
            return compare_programs(theirs, bundle, spec) is Verdict.DIFFERENT
        return differ_statically(theirs, bundle.with_halves(theirs.halves))
    is_recorded = WEIGHT in spec.scalar_names  # other batches then have other scalars
    return bool(table) and (comparison.samples is not None or not is_recorded) and scalars_differ(theirs, bundle)


def _compare_cut_parts(comparison: Comparison, samples: Tensors, parts: Sequence[SettledTask]) -> None:
    """Check that each part that was cut has the next batches and learning rates."""
    for part, steps in zip(parts, list_steps(parts), strict=True):
        if not part.origins:
            continue
        whole = replace_fields(read_inputs(comparison.bundle), fields=samples)
        if cut_inputs_of(part.spec, parts[0].spec, whole, steps) is None:
            cause = f"trained on other batches or learning rates than the {comparison.source}'s next"
            comparison.contradict(f"task {show_hash(part.id)} {cause}", _read_training, depends_on_libraries=False)
            return
