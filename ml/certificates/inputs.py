"""Checking that the reader's training, with its data and its base model, is that of a certified model."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from solvent.certificates import Verified
from solvent.certificates.claims import TRAINING, Standing
from solvent.certificates.evidence import count, show_hash
from solvent.certificates.findings import list_partly_traced
from solvent.certificates.objections import OTHER_TRAINING
from solvent.certificates.records import SettledTask
from solvent.certificates.steps import accumulates, read_ends, show_micro_batches, show_steps
from solvent.ml.backend.objects.seeds import CHOSEN_SEEDS
from solvent.ml.certificates.differences import (
    COMPILED_FOLDER,
    NO_EXCUSES,
    TASK_FILE,
    Comparison,
    Excuses,
    describe_other_libraries,
    settle,
)
from solvent.ml.certificates.formats import (
    confirm_format,
    describe_other_stamps,
    record_same_format,
)
from solvent.ml.certificates.other_compilers import describe_other_compiler
from solvent.ml.certificates.parts import list_first_tasks, list_parts, list_steps
from solvent.ml.certificates.program_comparison import compare_program, depends_on_seed
from solvent.ml.certificates.program_costs import count_backed_steps
from solvent.ml.certificates.sample_comparison import compare_samples
from solvent.ml.certificates.shards import rebuild_bundles
from solvent.ml.certificates.size_comparison import (
    compare_resized,
    compare_shard_sizes,
    count_trained_steps,
    note_fewer_steps,
    show_bundle_sizes,
)
from solvent.ml.certificates.start_comparison import (
    compare_inherited,
    compare_start,
    compare_uploaded,
)
from solvent.ml.certificates.task_compilation import RESIZED
from solvent.ml.training.bundle import MAY_STOP_FILE, Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.weights.weight_cache import read_shared
from solvent.runtime.pallets.tasks import TaskSpec

CHOSEN_SEED = "The submitter did not pick the task's seed for its result. The comparison does not cover that seed."


def confirm_inputs(
    verified: Verified, bundle: Bundle, source: Path, base: Path | None = None, excuses: Excuses = NO_EXCUSES
) -> dict[bytes, Bundle]:
    """Compare the task that `open_source` made of ``source`` with the certified one, and add to the findings. Return
    the bundles of its shards and merges, if it has any and they match.

    ``base`` is the state that the reader accepts as the start, if the training began from another task's.

    :raises InvalidCertificate: The data, the base model, the training, or how the model is saved differs.
    """
    parts = list_parts(verified.certified)
    comparison = Comparison(bundle, COMPILED_FOLDER if source.is_dir() else TASK_FILE)
    shards = {}
    if parts[0].origins:
        shards = _compare_shards(comparison, verified, source)
    else:
        if source.is_file() and bundle.folder.name == RESIZED:
            compare_resized(comparison, parts, source)
        may_stop = source.is_file() and (bundle.folder / MAY_STOP_FILE).exists()
        compare_training(comparison, verified, parts, read_base(comparison, parts[0].spec, base), may_stop)
    if depends_on_seed(bundle):
        _compare_seed(comparison, verified, parts)
    record_training(verified, comparison, parts, excuses, f"the {comparison.source} gives")
    return shards


def read_base(comparison: Comparison, spec: TaskSpec, base: Path | None) -> Tensors | None:
    """Return the state in ``base`` if a task started from another's, and it is that one. Add to the comparison."""
    if not spec.base:
        return None
    with suppress(ArtifactError):
        if base and compute_state_root(state := read_shared(base)) == spec.start:
            sentence = f"The training starts from the given base: the state of {show_hash(spec.base)}."
            comparison.findings.established.append(sentence)
            comparison.remarks.append("from the base that you gave")
            return state
    advice = "--base is not that task's state." if base else "If you trust that task's state, pass it as --base."
    comparison.doubt(
        f"The {comparison.source}'s initial weights were not used: training started from task {show_hash(spec.base)}, "
        f"which it does not describe. {advice}"
    )
    return None


def compare_training(
    comparison: Comparison, verified: Verified, parts: Sequence[SettledTask], base_state: Tensors | None, may_stop: bool
) -> None:
    """Compare a bundle with the ``parts`` of one training, and add to the comparison.

    :param base_state: The final state of the task that they start from. If that is unknown, the caller must doubt it.
    :param may_stop: Whether a trainer has its library's early stopping, or chooses the best checkpoint.
    """
    first = parts[0].spec
    compare_samples(comparison, verified.folder, first)
    if not first.base:
        compare_start(comparison, verified, first)
    elif base_state is not None:
        compare_inherited(comparison, verified.certified, first, base_state)
    compare_program(comparison, verified, parts)
    _compare_schedule(comparison, parts, may_stop)
    if comparison.bundle.folder.name != RESIZED:  # whose steps are not the file's
        note_fewer_steps(comparison, count_trained_steps(comparison.bundle, parts), comparison.bundle)


def _compare_schedule(comparison: Comparison, parts: Sequence[SettledTask], may_stop: bool) -> None:
    first = parts[0].spec
    ran = [(steps.start, steps.stop) for steps in list_steps(parts)]
    is_from_start = [start for start, _ in ran] == [0, *(last for _, last in ran[:-1])]
    if is_from_start and ran[-1][1] == first.scalar_rows:
        return
    comparison.remarks.append("but its schedule did not run once from start to end")
    shown = ", ".join(f"{start:,} to {last:,}" for start, last in ran)
    length = show_micro_batches(first.scalar_rows) if accumulates(first) else count(first.scalar_rows, "step")
    reason = f"Of the schedule's {length}, the training ran {shown}."
    if is_from_start and may_stop:
        comparison.findings.warnings.append(reason)
    else:
        summary = f"its training did not run the {comparison.source}'s steps once from start to end"
        comparison.findings.object_to(TRAINING, OTHER_TRAINING, summary, reason)


def _compare_seed(comparison: Comparison, verified: Verified, parts: Sequence[SettledTask]) -> None:
    comparison.findings.assumed.append(CHOSEN_SEED)
    own, seed = comparison.bundle.seed, parts[0].spec.seed
    if own is None or own == seed:
        return
    # A larger seed may be one that `solvent.train` derived from the file's, and earlier releases ignored the file's.
    is_given = seed < CHOSEN_SEEDS and not parts[0].origins and not describe_other_compiler(verified.folder, parts)
    if is_given:
        comparison.remarks.append("but not with its own seed")
        object_to_seed(comparison)
    else:
        comparison.findings.caveats.append(f"its seed may not follow from the {comparison.source}'s")


def object_to_seed(comparison: Comparison) -> None:
    """Record that the reader's file sets a seed, and that the training had another."""
    summary = f"it was trained with another seed than the {comparison.source} sets"
    reason = (
        f"The task's seed does not follow from the {comparison.source}'s. It decides the order of the rows, dropout "
        "and any drawn weights, so the folder may be the best of several runs."
    )
    comparison.findings.object_to(TRAINING, OTHER_TRAINING, summary, reason)


def record_training(
    verified: Verified, comparison: Comparison, parts: Sequence[SettledTask], excuses: Excuses, giver: str
) -> None:
    """Add the comparison of these ``parts`` to a folder's findings, and compare how the model is saved.

    :param giver: How the training's row begins, such as "the task file gives".
    :raises InvalidCertificate: Nothing excuses a contradiction.
    """
    findings = verified.findings
    bundle = comparison.bundle
    libraries = describe_other_libraries(verified) or describe_other_stamps(verified, bundle)
    compiler = describe_other_compiler(verified.folder, parts)
    findings.extend(comparison.findings)
    settle(findings, comparison.contradictions, excuses._replace(compiler=compiler, libraries=libraries))
    if libraries and comparison.findings.doubts and not comparison.contradictions:
        findings.warnings.append(f"{libraries}.")
    has_format = confirm_format(verified, bundle, excuses)
    if comparison.has_program and comparison.samples is not None:
        if not findings.has_doubts:
            outcome = "compiles to the certified program and learning rates."
        else:
            outcome = "has the certified training step and learning rates. That leaves open what is not confirmed."
        findings.established.append(f"With {show_bundle_sizes(bundle)}, the {comparison.file} {outcome}")
    if has_format:
        record_same_format(verified, comparison.source, comparison.has_program and not comparison.contradictions)
    if findings.get_claim(TRAINING).unconfirmed:
        return
    how = ", ".join([f"{giver} its program and data", *dict.fromkeys(comparison.remarks)])
    if comparison.source == COMPILED_FOLDER:  # its author may have put anything into its programs and weights
        findings.record(TRAINING, Standing.PUBLISHER, f"{how}; only a script shows what they do")
    elif parts[0].spec.base:  # the base may have been trained on anything, such as the test rows
        steps = show_steps((part.spec for part in parts), read_ends(verified.folder, verified.certified))
        findings.record(TRAINING, Standing.PUBLISHER, f"you checked only the last {steps}: {how}")
    else:
        findings.record(TRAINING, Standing.CHECKED, how)


def _compare_shards(comparison: Comparison, verified: Verified, source: Path) -> dict[bytes, Bundle]:
    certified = verified.certified
    bundle = comparison.bundle
    firsts = (task.spec for task in list_first_tasks(certified))
    for spec in {spec.start: spec for spec in firsts}.values():
        compare_uploaded(comparison, verified, spec)
    most_steps = count_backed_steps(verified.folder)
    shards = rebuild_bundles(certified, source, bundle, most_steps) if source.is_file() else {}
    if not shards:
        comparison.doubt(
            "Cannot confirm the program or the data: the shards could not be built again from this task. That needs "
            "the same task file, versions of Solvent and PyTorch, and a training that did not stop early."
        )
        return {}
    comparison.has_program = True
    comparison.findings.established.append("The task file gives the certified program, data and merge of every shard.")
    if list_partly_traced(certified):
        comparison.doubt("Cannot confirm that every merge starts from the shards before it.")
    compare_shard_sizes(comparison, certified, source)
    return shards
