"""Writing a model with its certificate and model card into a folder (`solvent.certificates`)."""

from __future__ import annotations

import math
import os
import struct
from collections.abc import Callable
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from solvent.certificates.card import CardDetails, describe_missing, describe_unfixed, find_base_model, render_card
from solvent.certificates.claims import CONFIGURATION
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.evidence import AnyEvidence, Evidence
from solvent.certificates.findings import OUTDATED_FORMAT, describe_training
from solvent.certificates.records import Certified, verify_evidence
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, SCALARS_FILE, encode_statement
from solvent.certificates.steps import find_ends
from solvent.certificates.verifying import hash_file
from solvent.certificates.weights import (
    Leaf,
    Weights,
    build_metadata,
    find_certified_format,
    is_format_outdated,
    name_model,
    verify_weights,
)
from solvent.client import Client
from solvent.formats.model_format import CONFIG_FILES, MODEL_CONFIG, PLAIN, ModelFormat, read_format
from solvent.machine.atomic_files import write_atomically
from solvent.ml.progress import stage
from solvent.ml.training.bundle import COMPANIONS, Bundle, hash_weights
from solvent.ml.training.proof import build_copy_program
from solvent.ml.training.saved_models.companions import (
    download_companions,
    find_local_companions,
    read_companions,
    sha256_of,
)
from solvent.ml.training.saved_models.evaluations import restore_index
from solvent.ml.training.saved_models.folder_update import (
    WEIGHTS_FILES,
    EarlierResult,
    move_into_place,
    staging_in,
    validate_destination,
)
from solvent.ml.training.saved_models.git_attributes import ATTRIBUTES, ATTRIBUTES_FILE, extend_attributes
from solvent.ml.training.tensor_files import write_model
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.runtime.codec import encode
from solvent.runtime.commitments import EMPTY_STATE_ROOT, tensor_root
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import decode_program
from solvent.text.user_warnings import warn_user

OWN_FILES = (*WEIGHTS_FILES, *CONFIG_FILES, CARD_FILE, CERTIFICATE_FILE, SCALARS_FILE)
"""The paths that no file from a bundle's companions may take."""
PREPROCESSING_FILES = ("tokenizer_config.json", "preprocessor_config.json", "processor_config.json")
NO_TOKENIZER = (
    "The task fixed no tokenizer or processor, so the folder has none. Load the one that prepared the training data: "
    "from this folder, Transformers may build an empty one."
)
ONLY_AT_SUBMITTER = (
    "If the model has a configuration or a tokenizer, they are only on the submitter's machine, and it is unusable "
    "without them."
)


class FinishedTask(NamedTuple):
    """A task whose model is to be written: its evidence, what that shows, and its final state."""

    evidence: AnyEvidence
    certified: Certified
    state: Tensors
    bundle: Bundle | None
    """As in `write_model_folder`."""
    final_loss: float | None


def write_model_folder(  # noqa: PLR0913 - a task, and where it goes
    client: Client,
    name: bytes,
    state: Tensors,
    bundle: Bundle | None,
    folder: Path,
    discards_earlier: bool = False,
    warn: Callable[[str], None] = warn_user,
    has_rows: bool = False,
) -> int:
    """Write the model in a settled task's final ``state``, its card, and its certificate; return its tensor count.

    :param bundle: supplies tensors that stayed local, pruned programs, the step scalars and the hyperparameters. Of a
        private task, it also supplies the configuration and the tokenizer, which are written but not certified.
    :param discards_earlier: delete another task's model in the folder. By default it is moved to a backup.
    :param warn: called with a sentence if files are missing or outdated, or were moved to a backup.
    :param has_rows: whether the caller will add the task's rows. The card then recommends a replay.
    :raises SolventError: if the task has not settled, or the folder cannot be written.
    """
    validate_destination(folder)
    earlier = EarlierResult.read(folder)
    kept = earlier.evidence if earlier is not None and earlier.task_id == name else None
    with stage("collecting the proofs"):
        evidence, certified = _collect(client, name, state, bundle, kept if isinstance(kept, Evidence) else None)
    finished = FinishedTask(evidence, certified, state, bundle, _read_final_loss(client, certified))
    return write_finished(finished, folder, client, has_rows, discards_earlier, warn)


def write_finished(
    finished: FinishedTask,
    folder: Path,
    client: Client | None,
    has_rows: bool,
    discards_earlier: bool,
    warn: Callable[[str], None],
) -> int:
    """Do as `write_model_folder` for a task of a chain, or a local one. ``client`` may have a missing tokenizer."""
    evidence, certified, state, bundle, final_loss = finished
    earlier = EarlierResult.read(folder)
    same_task = earlier if earlier is not None and earlier.task_id == certified.last.id else None
    model_format = find_certified_format(certified, state)
    is_outdated = is_format_outdated(certified, model_format)
    try:
        covered = _gather_covered(client, certified, model_format, bundle, folder)
        uncovered = _gather_uncovered(certified, model_format, bundle) if bundle else {}
        files = uncovered | covered
        details = CardDetails(
            files=files.keys(),
            missing=model_format.companions.keys() - covered.keys(),
            unfixed={*model_format.unfixed} - files.keys(),
            base_model=_name_base_model(certified, model_format, bundle),
            is_base_on_hub=bool((bundle and bundle.repository) or find_base_model(certified, {})),
            hyperparameters=bundle.hyperparameters if bundle and _is_bundle_of(certified, bundle, state) else {},
            final_loss=final_loss,
            has_rows=has_rows,
        )
        with staging_in(folder) as staging:
            weights_path = staging / model_format.weights_file
            count, weights = _write_weights(weights_path, certified, model_format, state, bundle)
            findings = describe_training(certified, weights, find_ends(certified.last.spec, files.get(SCALARS_FILE)))
            if is_outdated:
                findings.doubt(CONFIGURATION, OUTDATED_FORMAT)
            card = render_card(certified, findings, weights_path.name, details)
            digests = {path: hash_file(staging / path) for path in (weights_path.name, *model_format.module_files)}
            # The init program has the companions' digests, and `parse_statement` accepts none of them as a subject.
            subjects = {path: data for path, data in covered.items() if path not in model_format.companions}
            digests |= {path: sha256_of(data) for path, data in (subjects | {CARD_FILE: card}).items()}
            written = files | {CERTIFICATE_FILE: encode_statement(digests, certified, evidence)}
            if not (same_task and (folder / CARD_FILE).is_file() and not same_task.is_as_written(folder, CARD_FILE)):
                written[CARD_FILE] = card  # an edited card of this task stays
            if not os.path.lexists(folder / ATTRIBUTES_FILE):
                written.setdefault(ATTRIBUTES_FILE, ATTRIBUTES)
            for path, data in written.items():
                write_atomically(staging / path, data)
            backup = move_into_place(staging, folder, earlier, same_task is not None, discards_earlier)
        if ATTRIBUTES_FILE not in files:
            extend_attributes(folder, written)
        restore_index(folder, warn)
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None
    if backup is not None:
        warn(f"Files in {folder} were replaced. The earlier ones are in {backup}")
    if details.missing:
        warn(describe_missing(details.missing))
    if is_outdated:
        warn(OUTDATED_FORMAT)
    return count


def explain_unfixed_files(folder: Path) -> str:
    """Say why a certified folder may lack a configuration or tokenizer that its task does not name; empty if not."""
    result = EarlierResult.read(folder)
    if result is None or result.evidence is None:
        return ""
    certified = verify_evidence(result.evidence)
    roots = (task.spec.init_program for task in certified.lineage.values())
    inits = [certified.programs.get(root, b"") for root in roots if root]
    nearest_format = next(filter(None, map(read_format, takewhile(bool, inits))), PLAIN)  # a merge has none
    if lacking := [path for path in nearest_format.unfixed if not os.path.lexists(folder / path)]:
        return describe_unfixed(lacking)
    if any(path in result.digests or (folder / path).exists() for path in PREPROCESSING_FILES):
        return ""
    if any((folder / path).exists() for path in CONFIG_FILES):
        return NO_TOKENIZER
    if not inits[0]:
        return f"The chain has pruned the task's programs. {ONLY_AT_SUBMITTER}"
    if certified.last.is_private and not certified.is_local and read_format(inits[0]) is not None:
        return f"The task is private. {ONLY_AT_SUBMITTER}"
    return ""


def _collect(
    client: Client, task_id: bytes, state: Tensors, bundle: Bundle | None, earlier: Evidence | None
) -> tuple[Evidence, Certified]:
    """Collect a task's evidence, or keep the ``earlier`` one if the chain has since pruned some of it."""
    programs = [*(form.record.train for form in bundle.forms), bundle.record.init] if bundle else []
    programs.append(encode(build_copy_program(layout_of(state))))  # no bundle keeps the init program of a cut part
    evidence = collect_evidence(client, task_id, [*programs, *(earlier.programs if earlier else ())])
    certified = verify_evidence(evidence)
    if earlier is not None and any(_count_lacking(certified)):
        with suppress(SolventError):  # the folder's certificate may be damaged
            before = verify_evidence(earlier)
            is_same_root = before.last.task.final_root == certified.last.task.final_root
            is_same_chain = before.genesis == certified.genesis
            if is_same_root and is_same_chain and _count_lacking(before) < _count_lacking(certified):
                return earlier, before
    return evidence, certified


def _count_lacking(certified: Certified) -> tuple[int, int]:
    """Return how many records a certificate lacks, and how many pools, which saved evidence cannot restore."""
    lineage = certified.lineage.values()
    records = sum(len(certified.list_lacking(task)) for task in lineage)
    pools = sum(task.drawn is None for task in lineage)
    return records, pools


def _write_weights(
    path: Path, certified: Certified, model_format: ModelFormat, state: Tensors, bundle: Bundle | None
) -> tuple[int, Weights]:
    """Write the weights files and verify them. Return their number of tensors, and which of them are certified."""
    roots = hash_weights(state)
    leaves = {key: Leaf(*kind, roots[key]) for key, kind in layout_of(state).items()}
    model = {key: state[source] for key, source in name_model(state).items()}
    saved = model_format.select_saved(bundle.complete(model) if bundle else model)
    files: dict[str, Tensors] = {path.name: {}}
    for key, tensor in saved.items():
        file, name = model_format.locate(key)
        files.setdefault(file, {})[name] = tensor
    write_model(path, files.pop(path.name), build_metadata(certified, leaves))
    for file, tensors in files.items():
        (path.parent / file).parent.mkdir(exist_ok=True)
        write_model(path.parent / file, tensors)
    return len(saved), verify_weights(path, certified)


def _gather_covered(
    client: Client | None, certified: Certified, model_format: ModelFormat, bundle: Bundle | None, folder: Path
) -> dict[str, bytes]:
    """Return the files besides the weights that the task fixed, as far as they can be found."""
    files = {path: text.encode() for path, text in model_format.files.items()}
    companions = find_local_companions(model_format, [bundle.folder / COMPANIONS, folder] if bundle else [folder])
    if client is not None and companions.keys() != model_format.companions.keys():
        with stage("downloading the tokenizer"):
            companions |= download_companions(client, model_format)
    files |= companions
    if not certified.last.is_private and not certified.withholds_programs:
        tables = [bundle.folder / SCALARS_FILE, folder / SCALARS_FILE] if bundle else [folder / SCALARS_FILE]
        spec = certified.last.spec
        size = struct.calcsize("f") * spec.scalar_rows * len(spec.scalar_names)
        for table in tables:
            if size and table.is_file() and table.stat().st_size == size:
                scalars = table.read_bytes()
                if tensor_root(scalars) == spec.scalars_root:
                    files[SCALARS_FILE] = scalars
    return files


def _gather_uncovered(certified: Certified, model_format: ModelFormat, bundle: Bundle) -> dict[str, bytes]:
    """Return the files that only the submitter's machine knows to be the model's."""
    local = bundle.model_format
    if local.weights_file != model_format.weights_file or local.module_files != model_format.module_files:
        return {}
    fixed = {*model_format.files, *model_format.companions}
    files = {path: text.encode() for path, text in local.files.items() if path not in fixed}
    # A tokenizer that an earlier task did not fix would keep an otherwise complete folder from being verified.
    is_hidden = certified.last.is_private and not certified.is_local
    if files or is_hidden or local.companions == model_format.companions:
        # A configuration that was too large for the init program is kept with the companions.
        reserved = {*OWN_FILES} - ({MODEL_CONFIG} & {*local.companions, *local.unfixed})
        taken = reserved | fixed
        files |= {path: data for path, data in read_companions(bundle.folder / COMPANIONS).items() if path not in taken}
    return files


def _is_bundle_of(certified: Certified, bundle: Bundle, state: Tensors) -> bool:
    """Return whether a bundle has the program, the data and the schedule that the certified task ran."""
    spec = certified.last.spec
    form = bundle.matching(state).with_program(spec.program)
    own = (form.program_root, form.record.data_root, tensor_root(bundle.scalars))
    return own == (spec.program, spec.data.root, spec.scalars_root)


def _name_base_model(certified: Certified, model_format: ModelFormat, bundle: Bundle | None) -> str:
    # A model that is built from a published configuration has that repository's name too, but not its weights.
    is_pretrained = any(
        task.spec.start != EMPTY_STATE_ROOT and not task.spec.base and not task.origins
        for task in certified.lineage.values()
    )
    if bundle is not None and bundle.repository and is_pretrained:
        return bundle.repository
    return find_base_model(certified, model_format.files or (bundle.model_format.files if bundle else {}))


def _read_final_loss(client: Client, certified: Certified) -> float | None:
    """Return the loss that the solver reported for the task's last step; None if there is none, or it is pruned."""
    spec = certified.last.spec
    progress: tasks.Progress | None = client.read(tasks.PROGRESS, certified.last.id)
    program = certified.programs.get(certified.get_plan(spec).programs[0])
    if progress is None or progress.step != spec.steps or program is None:
        return None
    if all(metric.name != "loss" for metric in decode_program(program).metrics):  # the solver reports another metric
        return None
    loss: float = struct.unpack("<f", progress.loss_bits.to_bytes(4, "little"))[0]
    return loss if math.isfinite(loss) else None
