"""Checking that a task file, its data and its base model are those of a certified model."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from dataclasses import replace as replace_fields
from functools import partial
from pathlib import Path

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import TRAINING, Standing
from solvent.certificates.evidence import quote, require, show_hash
from solvent.certificates.findings import Findings, is_fully_traced, show_some
from solvent.certificates.records import Certified, SettledTask, hash_program
from solvent.formats.half_precision import find_halves
from solvent.ml.capture.init.warm_start import find_common, inherit
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.certificates.formats import confirm_format, is_same_init, name_source, record_same_format
from solvent.ml.certificates.parts import cut_inputs_of, is_cut, list_parts, list_steps
from solvent.ml.certificates.scalar_draws import read_scalars, read_value, with_scalars
from solvent.ml.certificates.shards import measure_shards, rebuild_bundles
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.submitter.inputs.cut_parts import read_inputs
from solvent.ml.submitter.inputs.equivalence import Verdict, compare_programs, initialise, scalars_differ
from solvent.ml.submitter.inputs.start_state import with_init
from solvent.ml.submitter.tasks.results import SCORED
from solvent.ml.submitter.tasks.task_files import capture, open_task
from solvent.ml.training.bundle import Bundle, describe_local_layers
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.hashing import compute_state_root, hash_tensors
from solvent.ml.training.precision.half_programs import Formats
from solvent.ml.training.tensor_files import map_file, map_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.ml.training.updates import choose_order
from solvent.ml.training.weights.start_weights import find_drawn, find_untouched
from solvent.ml.training.weights.weight_cache import read_shared
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.job import DataSource

OTHER_BASE = "the task file's base model is not the one that training started from"
OTHER_CPU = (
    "Even with a seed, numbers that a task file draws or computes, as with torch.randn, can differ between CPUs. If "
    "this file makes its inputs that way, the folder may be honest: ask its publisher for them as files"
)
"""A certificate has only the roots of the inputs, so a difference in rounding looks like any other difference."""
RESIZED = "resized"
"""The scratch folder of a task file that was compiled with the certified steps and batch size."""
AS_RELEASED = "The task file was compiled as in release 0.5.0, since it gives another task today, or is refused."


def _list_uncut_parts(certified: Certified) -> list[SettledTask]:
    """Return the parts that name the whole training's samples and scalars."""
    return [part for part in list_parts(certified) if not is_cut(certified, part)]


def open_source(verified: Verified, source: Path, scratch: Path) -> Bundle:
    """Open a compiled folder, or compile a task file: as it is, or else with the certified steps and batch size.

    If that is not the certified task, the file is also compiled as release 0.5.0 did, and the closer result is taken.

    :raises CaptureFailed: The file does not compile.
    """
    if source.is_dir():
        return _open_as_certified(verified, source, scratch)
    last = _list_uncut_parts(verified.certified)[-1]
    today: Bundle | None = None
    today_verified = replace_fields(verified, findings=Findings())
    try:
        today = _open_as_certified(today_verified, source, scratch)
    except CaptureFailed as error:
        refusal = error
    # A merge has no training step to compare with. `_confirm_shards` tries both compilers.
    if today is None or not (last.origins or all(_list_matches(today, last.spec))):
        earlier_verified = replace_fields(verified, findings=Findings())
        with suppress(CaptureFailed), compiling_as_0_5() as faults:
            earlier = _open_as_certified(earlier_verified, source, scratch / "0.5.0")
            if today is None or _list_matches(earlier, last.spec) > _list_matches(today, last.spec):
                verified.findings.extend(earlier_verified.findings)
                _warn_of_release(verified.findings, faults)
                return earlier
    if today is None:
        raise refusal
    verified.findings.extend(today_verified.findings)
    return today


def _list_matches(bundle: Bundle, spec: TaskSpec) -> tuple[bool, bool, bool]:
    """Return whether a bundle has a task's samples, its whole training, and its step scalars."""
    return bundle.record.data_root == spec.data.root, _is_same_training(bundle, spec), _has_scalars(bundle, spec)


def _warn_of_release(findings: Findings, faults: list[str]) -> None:
    warning = " ".join([AS_RELEASED, *faults])
    if warning not in findings.warnings:
        findings.warnings.append(warning)


def _open_as_certified(verified: Verified, source: Path, scratch: Path) -> Bundle:
    last = _list_uncut_parts(verified.certified)[-1]
    omitted = {name: (leaf.dtype, leaf.shape) for name, leaf in verified.weights.omitted.items()}
    halves = find_halves({**layout_of(_map_model(verified)), **omitted})
    if source.is_dir():
        return open_task(source, scratch).with_halves(halves).with_program(last.spec.program)
    if last.origins:
        return _take_drawn_scalars(verified, open_task(source, scratch).with_halves(halves), source, scratch)
    bundle = _compile_closest(source, scratch, last.spec, halves)
    first = list_parts(verified.certified)[0].spec
    # A script's weights can differ from a task file's: it keeps what it drew, and its casts to half precision round.
    if _lacks_halves(bundle) or (not first.base and not all(_compare_start(bundle, first))):
        with suppress(CaptureFailed):
            as_script = _compile_closest(source, scratch / "script", last.spec, halves, as_script=True)
            if _has_closer_start(as_script, bundle, first):
                bundle = as_script
    if not first.base:
        require(not _lacks_halves(bundle), f"{OTHER_BASE}, which has frozen weights in another precision")
    return _take_drawn_scalars(verified, bundle, source, scratch)


def _has_closer_start(candidate: Bundle, bundle: Bundle, first: TaskSpec) -> bool:
    """Return whether ``candidate`` has more of a task's start than ``bundle``."""
    if _lacks_halves(candidate):  # then it has no start root
        return False
    if _lacks_halves(bundle):
        return True
    # The same init program with other weights is no closer: it would hide that they were drawn.
    return candidate.start_root == first.start and _compare_start(candidate, first) > _compare_start(bundle, first)


def _compare_start(bundle: Bundle, first: TaskSpec) -> tuple[bool, bool]:
    """Return whether a bundle has a task's uploaded weights, and its init program, which embeds a small model's."""
    return bundle.start_root == first.start, check_bytes(bundle.record.init).root == first.init_program


def _lacks_halves(bundle: Bundle) -> bool:
    """Return whether a bundle was fitted to weights in half precision that its task file did not give in that form."""
    return not find_halves(bundle.start_layout).items() <= Bundle.open(bundle.folder).halves.items()


def _take_drawn_scalars(verified: Verified, bundle: Bundle, file: Path, scratch: Path) -> Bundle:
    """Give a bundle the certified values of the one-element weights that its file draws anew in each compilation."""
    certified = verified.certified
    first = next(task for task in certified.lineage.values() if not task.spec.base and not task.origins)
    init = certified.programs.get(first.spec.init_program)
    if init is None or list_parts(certified)[0].spec.base:  # a start from another training draws nothing
        return bundle
    certified_scalars = read_scalars(init)
    own = read_scalars(bundle.record.init)
    differing = sorted(name for name in own.keys() & certified_scalars.keys() if own[name] != certified_scalars[name])
    if not differing:
        return bundle
    try:
        again = read_scalars(capture(file, scratch / "again", for_verification=True).record.init)
    except CaptureFailed:
        return bundle
    drawn = {name: certified_scalars[name] for name in differing if again.get(name, own[name]) != own[name]}
    for name, scalar in drawn.items():
        _confirm_scalar(verified.findings, name, read_value(scalar), bundle.scalar_bounds.get(name))
    return with_init(bundle, with_scalars(bundle.record.init, drawn))


def _confirm_scalar(findings: Findings, name: str, value: float, bounds: tuple[float, float] | None) -> None:
    """Accept an initial value that the task file can draw. The submitter chose it, as it chose the other weights' seed.

    :raises InvalidCertificate: The value is outside the ``bounds`` of the file's distribution.
    """
    subject = f"initial value {value:.4g} of {quote(name)}"
    if bounds is None:
        findings.doubt(
            TRAINING,
            f"Cannot confirm the {subject}. The task file gives another each time, and it is not a plain random draw "
            "of a trained weight. Set it, or seed PyTorch, in the file that is trained.",
        )
        return
    low, high = bounds
    require(low <= value <= high, f"the task file cannot draw the {subject}: it draws from {low:.4g} to {high:.4g}")
    findings.assumed.append(
        f"The submitter drew the {subject} at random. The task file draws another each time, from {low:.4g} to "
        f"{high:.4g}."
    )


def _list_uploaded_draws(certified: Certified, spec: TaskSpec, bundle: Bundle) -> list[str]:
    """Return the tensors that a bundle draws at random, and that a task's submitter uploaded instead.

    `solvent.train` does that with an adapter or a new head: it did not see how the script drew them.
    """
    init = certified.programs.get(spec.init_program)
    if spec.base or init is None or not bundle.record.init or spec.start == bundle.start_root:
        return []
    uploaded = {name for name, _, _ in check_bytes(init).start_state}
    return sorted(uploaded.intersection(find_drawn(check_bytes(bundle.record.init))))


def _compile_closest(file: Path, scratch: Path, spec: TaskSpec, halves: Formats, as_script: bool = False) -> Bundle:
    bundles = []
    for compiled in _compile_variants(
        partial(capture, file, as_script=as_script, for_verification=True), scratch, spec
    ):
        bundle = compiled.with_halves(halves).with_program(spec.program)
        if _is_same_training(bundle, spec) and bundle.record.data_root == spec.data.root:
            return bundle
        bundles.append(bundle)
    # None is the certified task. The one with its sizes shows best what differs.
    return next((bundle for bundle in bundles if _has_sizes(bundle, spec)), bundles[0])


def _compile_variants(compile_file: Callable[..., Bundle], scratch: Path, spec: TaskSpec) -> Iterator[Bundle]:
    """Compile a file in the ways in which it may have been submitted. Raises `CaptureFailed` if none works."""
    certified_sizes = (spec.scalar_rows, spec.data.batch_size)
    try:
        bundle = compile_file(scratch / "as-written")
    except CaptureFailed:
        yield compile_file(scratch / RESIZED, *certified_sizes)
        return
    yield bundle
    # A trainer refuses a batch size, and counts optimizer updates, each of which may take several steps.
    updates = max(1, spec.scalar_rows * len(bundle.update_ends) // bundle.record.steps)
    needs_batch_size = bundle.record.batch_size != spec.data.batch_size
    sizes = certified_sizes if needs_batch_size else (updates, None)
    try:
        yield compile_file(scratch / RESIZED, *sizes)
    except CaptureFailed:
        return


def _has_sizes(bundle: Bundle, spec: TaskSpec) -> bool:
    return (bundle.record.steps, bundle.record.batch_size) == (spec.scalar_rows, spec.data.batch_size)


def _has_scalars(bundle: Bundle, spec: TaskSpec) -> bool:
    return (tensor_root(bundle.scalars), bundle.record.scalar_names) == (spec.scalars_root, spec.scalar_names)


def _is_same_training(bundle: Bundle, spec: TaskSpec) -> bool:
    is_same_step = hash_program(bundle.record.train) == spec.program
    # The submitter chooses the seed of a shuffle, but recorded batches have only one order.
    is_same_order = choose_order(bundle.record.scalar_names, spec.data.order_seed) == spec.data.order_seed
    return is_same_step and is_same_order and _has_sizes(bundle, spec) and _has_scalars(bundle, spec)


def _map_model(verified: Verified) -> Tensors:
    """Map the certified tensors of a folder, by their names in the state."""
    model_format = verified.weights.model_format
    tensors = map_file(verified.folder / model_format.weights_file)
    for path, prefix in model_format.module_files.items():
        tensors |= {prefix + name: tensor for name, tensor in map_file(verified.folder / path).items()}
    return {source: tensors[name] for name, source in verified.weights.certified.items()}


def _restore_omitted(verified: Verified, bundle: Bundle) -> Tensors:
    """Return the tensors that a folder omits, such as an adapter's base, if the task file gives them their roots."""
    omitted = verified.weights.omitted
    first = initialise(bundle, verified.certified.last.spec) if omitted else {}
    roots = hash_tensors({name: first[name] for name in omitted.keys() & first.keys()})
    return {name: first[name] for name, root in roots.items() if root == omitted[name].root}


def load_samples(path: Path, data: DataSource, advice: str = "") -> Tensors:
    """Map a data file, and check its root. Raises `InvalidCertificate`, with ``advice`` if only the values differ."""
    try:
        samples = map_tensors(
            path, {field.name: (field.dtype, (data.sample_count, *field.shape)) for field in data.fields}
        )
    except (ArtifactError, OSError) as error:
        raise InvalidCertificate(f"the data is not what the task was trained on: {error}") from None
    with stage("hashing the samples", data.sample_count, "samples") as advance:
        root = data_root_of(samples, data.fields, advance)
    if describe_local_layers(data.fields):
        advice = "; the submitter preprocessed it locally, so pass its compiled folder"
    require(
        root == data.root, f"the data is not what the task was trained on: yours has the root {show_hash(root)}{advice}"
    )
    return samples


def confirm_inputs(verified: Verified, bundle: Bundle, source: Path, base: Path | None = None) -> dict[bytes, Bundle]:
    """Compare the task that `open_source` made of ``source`` with the certified one, and add to the findings. Return
    the bundles of its shards and merges, if it has any and they match.

    ``base`` is the state that the reader accepts as the start, if the training began from another task's.

    :raises InvalidCertificate: The data, the base model, the training, or how the model is saved differs.
    """
    certified = verified.certified
    findings = verified.findings
    first = list_parts(certified)[0]
    advice = f". {OTHER_CPU}" if source.is_file() else ""
    shards: dict[bytes, Bundle] = {}
    if first.origins:
        shards = _confirm_shards(verified, bundle, source)
    else:
        load_samples(bundle.data_file, first.spec.data, advice)
        _confirm_cut_parts(certified, bundle)
        findings.established.append("The task file's training data has the certified root.")
    init = _confirm_start(verified, bundle, first, base, advice)
    has_format = confirm_format(verified, bundle)
    has_program = bool(shards)
    remarks = ["from the base that you gave"] if first.spec.base else []
    if not first.origins:
        has_program = _confirm_program(verified, bundle, first, init)
        remarks += _warn_of_other_length(verified, bundle, first, source)
    elif shards:
        remarks += _describe_shards(verified, bundle)
    if has_format:
        record_same_format(verified, source, has_program)
    if findings.get_claim(TRAINING).unconfirmed:
        return shards
    how = ", ".join([f"the {name_source(source)} gives its program and data", *remarks])
    if first.spec.base:  # the base may have been trained on anything, such as the test rows
        steps = sum(part.spec.steps for part in list_parts(certified))
        findings.record(TRAINING, Standing.PUBLISHER, f"you checked only the last {steps:,}: {how}")
    else:
        findings.record(TRAINING, Standing.CHECKED, how)
    return shards


def _warn_of_other_length(verified: Verified, bundle: Bundle, first: SettledTask, source: Path) -> list[str]:
    """Warn if the training was longer or shorter than the file says. Return that as remarks on the claim."""
    remarks = []
    warnings = verified.findings.warnings
    if source.is_file() and bundle.folder.name == RESIZED:
        remarks.append("but not with its own steps or batch size")
        warnings.append(
            f"The task file was compiled with the certified {bundle.record.steps:,} steps in batches of "
            f"{bundle.record.batch_size:,}, in place of its own."
        )
    ran = [(steps.start, steps.stop) for steps in list_steps(list_parts(verified.certified))]
    if [0, *(last for _, last in ran)] != [*(start for start, _ in ran), first.spec.scalar_rows]:
        remarks.append("but its schedule did not run once from start to end")
        shown = ", ".join(f"{start:,} to {last:,}" for start, last in ran)
        warnings.append(f"Of the schedule's {first.spec.scalar_rows:,} steps, the training ran {shown}.")
    return remarks


def _describe_shards(verified: Verified, bundle: Bundle) -> list[str]:
    """Do for a training in shards what `_warn_of_other_length` does."""
    shard_count, steps, shard_batch = measure_shards(verified.certified)
    remarks = [f"divided into {shard_count:,} shards"]
    record = bundle.record
    if (steps, shard_batch) != (record.steps, -(-record.batch_size // shard_count)):
        remarks.append("but not with its own steps or batch size")
        verified.findings.warnings.append(
            f"The task file has {record.steps:,} steps in batches of {record.batch_size:,}. Each shard ran {steps:,} "
            f"in batches of {shard_batch:,}."
        )
    return remarks


def _confirm_cut_parts(certified: Certified, bundle: Bundle) -> None:
    """Raise `InvalidCertificate` unless each part that was cut has the next batches and learning rates of a bundle."""
    parts = list_parts(certified)
    first = parts[0].spec
    if not _has_scalars(bundle, first):  # then the program is not confirmed
        return
    for part, steps in zip(parts, list_steps(parts), strict=True):
        if part.origins:
            require(
                cut_inputs_of(part.spec, first, read_inputs(bundle), steps) is not None,
                f"task {show_hash(part.id)} trained on other batches or learning rates than the task file's next",
            )


def _confirm_shards(verified: Verified, bundle: Bundle, source: Path) -> dict[bytes, Bundle]:
    certified = verified.certified
    shards = rebuild_bundles(certified, source, bundle) if source.is_file() else {}
    if not shards and source.is_file():
        with compiling_as_0_5() as faults:
            shards = rebuild_bundles(certified, source, bundle)
        if shards:
            _warn_of_release(verified.findings, faults)
    if not shards:
        verified.findings.doubt(
            TRAINING,
            "Cannot confirm the program or the data: the shards could not be built again from this task. That needs "
            "the same task file, versions of Solvent and PyTorch, and a training that did not stop early.",
        )
        return {}
    verified.findings.established.append("The task file gives the certified program, data and merge of every shard.")
    if not all(is_fully_traced(certified, task) for task in certified.lineage.values() if task.origins):
        verified.findings.doubt(TRAINING, "Cannot confirm that every merge starts from the shards before it.")
    return shards


def _confirm_start(
    verified: Verified, bundle: Bundle, first: SettledTask, base: Path | None, advice: str
) -> bytes | None:
    """Compare the weights that training started from. Return the init program that the task file gives for that
    start: empty if it needs none, and None if the start is unknown. ``advice`` ends the message of a difference."""
    findings = verified.findings
    if draws := _list_uploaded_draws(verified.certified, first.spec, bundle):
        require(_has_frozen_weights(verified, bundle), OTHER_BASE + advice)
        findings.doubt(
            TRAINING,
            "Cannot confirm the initial weights, not even the base model's that were trained. The submitter uploaded "
            f"them together with values that the task file draws at random: {show_some(draws)}. If a script trained "
            f"this model, seed PyTorch in the file as that script did{advice}.",
        )
        return None
    if not first.spec.base:
        ancestors = verified.certified.lineage.values() if first.origins else [first]
        starts = {task.spec.start for task in ancestors if not task.origins and not task.spec.base}
        require(starts <= {bundle.start_root}, OTHER_BASE + advice)
        if starts - {EMPTY_STATE_ROOT}:
            findings.established.append("The task file's base model has the certified root.")
        return bundle.record.init
    state = read_shared(base) if base else None
    if state is None or compute_state_root(state) != first.spec.start:
        advice = "--base is not that task's state." if base else "If you trust that task's state, pass it as --base."
        findings.doubt(
            TRAINING,
            f"The task file's initial weights were not used: training started from task {show_hash(first.spec.base)}, "
            f"which it does not describe. {advice}",
        )
        return None
    findings.established.append(f"The training starts from the given base: the state of {show_hash(first.spec.base)}.")
    if not first.spec.init_program:
        return b""
    init = check_bytes(bundle.record.init)
    inherited = find_common(init, layout_of(state), [tensor.state for tensor in bundle.record.model_tensors])
    return encode(inherit(init, layout_of(state), inherited))


def _has_frozen_weights(verified: Verified, bundle: Bundle) -> bool:
    """Return whether the base's tensors that no step changes are those of the certified state."""
    frozen = find_untouched(check_bytes(bundle.record.train)) & bundle.start_roots.keys()
    roots = {name: leaf.root for name, leaf in verified.weights.omitted.items()}
    roots |= hash_tensors({name: tensor for name, tensor in _map_model(verified).items() if name in frozen})
    return all(roots.get(name) == bundle.start_roots[name] for name in frozen)


@dataclass(frozen=True)
class _Certified(Bundle):
    """A bundle with the certificate's programs and step scalars, and the task file's data."""

    table: bytes

    @property
    def scalars(self) -> bytes:
        return self.table


def _confirm_program(verified: Verified, bundle: Bundle, first: SettledTask, expected_init: bytes | None) -> bool:
    """Return whether a bundle has the certified programs. Raises `InvalidCertificate` if it trains differently."""
    spec = first.spec
    record = bundle.record
    programs = verified.certified.programs
    is_init_same = expected_init is None or is_same_init(verified.certified, spec, expected_init)
    if is_init_same and all(_is_same_training(bundle, part.spec) for part in _list_uncut_parts(verified.certified)):
        if verified.ok:
            outcome = "compiles to the certified program and learning rates."
        else:
            outcome = "has the certified training step and learning rates. That leaves open what is not confirmed."
        verified.findings.established.append(
            f"With {record.steps:,} steps in batches of {record.batch_size:,}, the task file {outcome}"
        )
        return True
    require(_has_sizes(bundle, spec), "the task file has another number of steps or batch size than the certified task")
    # The folder of a cut part has only that part's rows.
    certified_table = verified.scalars if verified.certified.last.spec.scalars_root == spec.scalars_root else None
    table = bundle.scalars if _has_scalars(bundle, spec) else certified_table if spec.scalar_names else b""
    # The roots differ, and only the table could excuse that as rounding. Removing it must not help a publisher.
    if table is None:
        raise InvalidCertificate(
            "the task file has other learning rates than the certified task, and the folder lacks the whole "
            "training's scalars.bin to tell by how much"
        )
    train = programs.get(spec.program, b"")
    init = record.init if spec.base else programs.get(spec.init_program, b"")
    theirs = _Certified(bundle.folder, replace(record, train=train, init=init, scalar_names=spec.scalar_names), table)
    if train and init:
        is_other = compare_programs(theirs, bundle, spec) is Verdict.DIFFERENT
    else:
        is_other = bool(table) and scalars_differ(theirs, bundle)
    require(not is_other, "the task file describes another training: its model, learning rates or first losses differ")
    verified.findings.doubt(
        TRAINING,
        "Cannot confirm the program: the task file compiles to another one. The file has changed, or the version of "
        "Solvent or PyTorch has.",
    )
    return False


def score_model(verified: Verified, bundle: Bundle, threads: int) -> dict[str, float]:
    """Compute the model's ``accuracy`` on the task file's test set, or else its ``loss``, as a further finding.

    Without a test set there is no score, and no warning about that.
    """
    findings, state = verified.findings, bundle.blank_state()
    model = _map_model(verified) | _restore_omitted(verified, bundle)
    if layout_of(model) != layout_of({tensor.state: state[tensor.state] for tensor in bundle.record.model_tensors}):
        findings.warnings.append("Cannot score the model: the task file's tensors are not exactly the certified ones.")
        return {}
    # These are rough figures of programs that nothing confirms, so they raise no claim.
    with stage("scoring the model"):
        if (accuracy := bundle.accuracy(state | model, threads)) is not None:
            findings.established.append(
                f"In the compiled task's own forward program, the best logit matches {accuracy:.1%} of its test "
                "targets, taken without any shift."
            )
            return {"accuracy": accuracy}
        if (loss := bundle.held_out_loss(state | model, threads, SCORED)) is not None:
            findings.established.append(
                f"On up to {SCORED} full batches of the test set, in training mode, the training's loss is {loss:.4f}."
            )
            return {"loss": loss}
    return {}
