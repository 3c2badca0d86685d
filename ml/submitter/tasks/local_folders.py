"""Making a compiled task of a folder that was certified without a chain, so that a network can give the same bits."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from solvent.certificates import Verified
from solvent.certificates.card import read_replay_base
from solvent.certificates.findings import show_some
from solvent.certificates.standings import has_training
from solvent.certificates.verifying import verify_unanchored
from solvent.certificates.weights import Leaf, name_model
from solvent.formats.half_precision import split_name
from solvent.formats.model_format import PLAIN
from solvent.machine.atomic_files import write_atomically
from solvent.machine.sizes import format_size
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.training.bundle import (
    COMPANIONS,
    Bundle,
    BundleRecord,
    ComparisonRecord,
    ModelTensor,
    save_bundle,
    save_comparison,
    save_environment,
    save_format,
    save_repository,
    save_seed,
)
from solvent.ml.training.proof import state_layout
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.saved_models.companions import find_local_companions
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.weights.base_files import TensorIdentity, find_tensors
from solvent.ml.training.weights.hub_cache import list_snapshots
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.vm.plan import is_plan

SPARE_BYTES = 128 * 2**20
"""What must stay free on the disk of the compiled task."""


def unpack_folder(source: Path, folder: Path) -> Bundle:
    """Write the task of the certified folder ``source`` into ``folder``, with its seed.

    :raises InvalidRequest: if that is not one whole local training, lacks an input, or is too large for the disk.
    :raises InvalidCertificate: if its files contradict its certificate.
    """
    verified = verify_unanchored(source)
    _validate_whole(verified)
    task = verified.certified.last
    samples = input_files.read_samples(source, task.spec)
    scalars = verified.scalars or input_files.read_scalars(source, task.spec)
    leaves = input_files.read_start_leaves(source, task.spec)
    if samples is None or scalars is None or leaves is None or verified.certified.withholds_programs:
        raise InvalidRequest(f"{source} lacks the inputs of its training. Certify it with include_data=True")

    repository = read_replay_base(source)
    record = _build_record(verified)
    folder.mkdir(parents=True, exist_ok=True)
    start = _find_start(verified, leaves, repository)
    _validate_room(source, folder, sum(tensor.nbytes for tensor in (*samples.values(), *start.values())))
    save_bundle(folder, record, samples, {}, scalars, start)
    save_seed(folder, task.spec.seed)
    save_repository(folder, repository or None)
    # The folder does not say why it has several programs. A private task must not show the lengths of its rows.
    save_comparison(folder, ComparisonRecord(shows_lengths=is_plan(record.train)))
    if environment := input_files.read_environment(source, task.id):
        save_environment(folder, environment)
    model_format = verified.weights.model_format
    if model_format != PLAIN:
        save_format(folder, record, model_format)
    for path, content in find_local_companions(model_format, [source]).items():
        write_atomically(folder / COMPANIONS / path, content)
    return Bundle.open(folder)


def _validate_whole(verified: Verified) -> None:
    certified = verified.certified
    spec = certified.last.spec
    if not certified.is_local:
        fault = "a chain has certified it already"
    elif not has_training(certified):
        fault = "it certifies only scores"
    elif len(certified.lineage) > 1:
        fault = f"it was trained in {len(certified.lineage):,} tasks"
    elif spec.steps != spec.scalar_rows:
        fault = f"its training stopped after {spec.steps:,} of {spec.scalar_rows:,} steps"
    else:
        return
    raise InvalidRequest(f"cannot submit {verified.folder}: {fault}. It must have one whole local training")


def _validate_room(source: Path, folder: Path, size: int) -> None:
    """A recording stores each row once, but a task has a sample for each time that a step reads it."""
    free = shutil.disk_usage(folder).free
    if size + SPARE_BYTES > free:
        raise InvalidRequest(
            f"cannot submit {source}: with the rows of each epoch stored again, its task takes {format_size(size)}, "
            f"and the disk of {folder} has {format_size(free)} free. Free some space, or record fewer epochs"
        )


def _build_record(verified: Verified) -> BundleRecord:
    certified = verified.certified
    spec = certified.last.spec
    train = certified.pack_steps(spec)
    assert train is not None
    layout = state_layout(check_steps(train).first)
    names = sorted(name_model(layout).items())
    return BundleRecord(
        train=train,
        init=certified.programs[spec.init_program],
        evaluation=b"",
        evaluation_batch=1,
        data_root=spec.data.root,
        samples=spec.data.sample_count,
        test_samples=0,
        fields=spec.data.fields,
        batch_size=spec.data.batch_size,
        steps=spec.steps,
        scalar_names=spec.scalar_names,
        model_tensors=tuple(ModelTensor(state, split_name(name, *layout[state])[0]) for name, state in names),
    )


def _find_start(verified: Verified, leaves: Mapping[str, Leaf], repository: str) -> Tensors:
    """Return the first weights. The folder's inputs leave out those that its weights or a model on the hub have."""
    start = input_files.read_start_tensors(verified.folder, verified.certified.last.spec, leaves)
    for file in _list_weights_files(verified, repository):
        missing = {name: leaf for name, leaf in leaves.items() if name not in start}
        with suppress(ArtifactError, OSError):
            found = dict(find_tensors(file, [TensorIdentity.of(name, *leaf) for name, leaf in missing.items()]))
            start |= {name: found[leaf.root] for name, leaf in missing.items() if leaf.root in found}
    if lacking := sorted(leaves.keys() - start.keys()):
        advice = f"Download its base model {repository!r}" if repository else "Certify it with include_data=True"
        raise InvalidRequest(f"{verified.folder} lacks the first weights of {show_some(lacking)}. {advice}")
    return dict(sorted(start.items()))


def _list_weights_files(verified: Verified, repository: str) -> Iterator[Path]:
    model_format = verified.weights.model_format
    yield from (verified.folder / name for name in (model_format.weights_file, *model_format.module_files))
    for snapshot in list_snapshots(repository) if repository else ():
        yield from snapshot.files
