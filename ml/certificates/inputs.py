"""Checking that a task file, its data and its base model are those of a certified model."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.evidence import require, show_hash
from solvent.certificates.records import Certified, SettledTask, hash_program
from solvent.half_names import find_halves
from solvent.ml.certificates.shards import rebuild_shards
from solvent.ml.progress import stage
from solvent.ml.submitter.equivalence import Verdict, compare_programs, initialise
from solvent.ml.submitter.files import open_task
from solvent.ml.submitter.results import SCORED
from solvent.ml.training.bundle import Bundle, stays_at_home
from solvent.ml.training.data import data_root_of
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensor_files import map_file, map_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.model_format import with_format
from solvent.runtime.codec import replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.vm.job import DataSource


def list_parts(certified: Certified) -> list[SettledTask]:
    """Return the certified task and those before it that ran the same program and schedule, in training order."""

    def schedule(one: SettledTask) -> tuple[bytes, ...]:
        return one.spec.program, one.spec.data.root, one.spec.scalars_root

    parts = [certified.last]
    while not (spec := parts[0].spec).init_program and schedule(certified.lineage[spec.base]) == schedule(parts[0]):
        parts.insert(0, certified.lineage[spec.base])
    return parts


def open_source(verified: Verified, source: Path, scratch: Path) -> Bundle:
    """Open a compiled folder, or run a task file with the certified task's steps and batch size."""
    last = verified.certified.last
    sizes = (None, None) if source.is_dir() or last.origins else (last.spec.scalar_rows, last.spec.data.batch_size)
    omitted = {name: (leaf.dtype, leaf.shape) for name, leaf in verified.weights.omitted.items()}
    return open_task(source, scratch, *sizes).with_halves(find_halves({**layout_of(_map_model(verified)), **omitted}))


def _map_model(verified: Verified) -> Tensors:
    """Map the certified tensors of a folder, by their names in the state."""
    tensors = map_file(verified.folder / verified.weights.model_format.weights_file)
    return {source: tensors[name] for name, source in verified.weights.certified.items()}


def _restore_omitted(verified: Verified, bundle: Bundle) -> Tensors:
    """Return the tensors that a folder omits, such as an adapter's base, if the task file gives them their roots."""
    omitted = verified.weights.omitted
    first = initialise(bundle, verified.certified.last.spec) if omitted else {}
    roots = hash_tensors({name: first[name] for name in omitted.keys() & first.keys()})
    return {name: first[name] for name, root in roots.items() if root == omitted[name].root}


def load_samples(path: Path, data: DataSource) -> Tensors:
    """Map a data file, and check it against a task's data root. Raises `InvalidCertificate`."""
    try:
        samples = map_tensors(path, {one.name: (one.dtype, (data.sample_count, *one.shape)) for one in data.fields})
    except (ArtifactError, OSError) as error:
        raise InvalidCertificate(f"the data is not what the task was trained on: {error}") from None
    with stage("hashing the samples", data.sample_count, "samples") as advance:
        root = data_root_of(samples, data.fields, advance)
    local = "; the submitter preprocessed it locally, so pass its compiled folder" if stays_at_home(data.fields) else ""
    require(root == data.root, f"the data is not what the task was trained on: its root is {show_hash(root)}{local}")
    return samples


def confirm_inputs(verified: Verified, bundle: Bundle, source: Path) -> dict[bytes, Bundle]:
    """Compare the task that `open_source` made of ``source`` with the certified one, and add to the findings. Return
    the bundles of its shards and merges, if it has any and they match.

    :raises InvalidCertificate: The data, the base model or the training differs.
    """
    certified, findings = verified.certified, verified.findings
    first, shards = list_parts(certified)[0], dict[bytes, Bundle]()
    if not first.origins:
        load_samples(bundle.data_file, first.spec.data)
        findings.established.append("The task file's training data has the certified root.")
    elif source.is_file() and (shards := rebuild_shards(certified, source, bundle.folder / "shards", bundle.halves)):
        findings.established.append("The task file gives the certified program, data and merge of every shard.")
    else:
        findings.warnings.append(
            "Cannot confirm the program or the data: the shards could not be built again from this task. That needs "
            "the same task file, versions of Solvent and PyTorch, and a training that did not stop early."
        )
    if first.spec.base:
        findings.warnings.append(
            f"The task file's initial weights were not used: training started from task {show_hash(first.spec.base)}."
        )
    else:
        ancestors = certified.lineage.values() if first.origins else [first]
        starts = {one.spec.start for one in ancestors if not one.origins and not one.spec.base}
        require(starts <= {bundle.start_root}, "the task file's base model is not the one that training started from")
        if starts - {EMPTY_STATE_ROOT}:
            findings.established.append("The task file's base model has the certified root.")
    if not first.origins:
        _confirm_program(verified, bundle, first)
        ran = [(one.spec.first_step, one.spec.first_step + one.spec.steps) for one in list_parts(certified)]
        if [0, *(last for _, last in ran)] != [*(start for start, _ in ran), first.spec.scalar_rows]:
            shown = ", ".join(f"{start:,} to {last:,}" for start, last in ran)
            findings.warnings.append(f"Of the schedule's {first.spec.scalar_rows:,} steps, the training ran {shown}.")
    return shards


@dataclass(frozen=True)
class _Certified(Bundle):
    """A bundle with the certificate's programs and step scalars, and the task file's data."""

    table: bytes

    @property
    def scalars(self) -> bytes:
        return self.table


def _confirm_program(verified: Verified, bundle: Bundle, first: SettledTask) -> None:
    spec, record, programs = first.spec, bundle.record, verified.certified.programs
    certified_init = programs.get(spec.init_program, b"")  # its format may differ, as with the libraries' versions
    is_init_same = bool(spec.base) or hash_program(record.init) == spec.init_program
    is_init_same |= bool(certified_init) and with_format(certified_init, None) == with_format(record.init, None)
    is_table_same = (tensor_root(bundle.scalars), record.scalar_names) == (spec.scalars_root, spec.scalar_names)
    if hash_program(record.train) == spec.program and is_init_same and is_table_same:
        verified.findings.established.append(
            f"With {record.steps:,} steps in batches of {record.batch_size:,}, the task file compiles to the certified "
            "program and learning rates."
        )
        return
    sizes = (record.steps, record.batch_size) == (spec.scalar_rows, spec.data.batch_size)
    require(sizes, "the compiled task has another number of steps or batch size than the certified one")
    table = bundle.scalars if is_table_same else verified.scalars if spec.scalar_names else b""
    train, init = programs.get(spec.program), record.init if spec.base else programs.get(spec.init_program)
    if train and init and table is not None:
        theirs = replace(record, train=train, init=init, scalar_names=spec.scalar_names)
        require(
            compare_programs(_Certified(bundle.folder, theirs, table), bundle, spec) is not Verdict.DIFFERENT,
            "the task file describes another training: its model, learning rates or first losses differ",
        )
    verified.findings.warnings.append(
        "Cannot confirm the program: the task file compiles to another one. The file has changed, or the version of "
        "Solvent or PyTorch has."
    )


def score_model(verified: Verified, bundle: Bundle, threads: int) -> dict[str, float]:
    """Compute the model's ``accuracy`` on the task file's test set, or else its ``loss``, as a further finding."""
    findings, state = verified.findings, bundle.blank_state()
    model = _map_model(verified) | _restore_omitted(verified, bundle)
    if layout_of(model) != layout_of({one.state: state[one.state] for one in bundle.record.model_tensors}):
        findings.warnings.append("Cannot score the model: the task file's tensors are not exactly the certified ones.")
        return {}
    with stage("scoring the model"):
        if (accuracy := bundle.accuracy(state | model, threads)) is not None:
            findings.established.append(f"The model's accuracy on the task file's test set is {accuracy:.1%}.")
            return {"accuracy": accuracy}
        if (loss := bundle.held_out_loss(state | model, threads, SCORED)) is not None:
            findings.established.append(f"The model's loss on the task file's test set is {loss:.4f}.")
            return {"loss": loss}
    findings.warnings.append("Cannot score the model: the task file has no test set.")
    return {}
