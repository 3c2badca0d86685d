"""Writing a settled model with its certificate and model card into a folder (`solvent.certificates`)."""

from __future__ import annotations

import shutil
from pathlib import Path

from solvent.certificates.card import render_card
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.findings import describe_training
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, OTHER_SUBJECTS, SCALARS_FILE, encode_statement
from solvent.certificates.verifying import hash_file
from solvent.certificates.weights import Leaf, build_metadata, find_certified_format, name_model, verify_weights
from solvent.client import Client
from solvent.ml.progress import stage
from solvent.ml.training.atomic_files import write_atomically
from solvent.ml.training.bundle import COMPANIONS, Bundle, hash_weights
from solvent.ml.training.tensor_files import write_model
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.model_format import ADAPTER_FILE, MODEL_FILE
from solvent.runtime.commitments import tensor_root


def write_model_folder(client: Client, name: bytes, state: Tensors, bundle: Bundle | None, folder: Path) -> int:
    """Write the model in a settled task's final ``state``, its card, and its certificate; return its tensor count.

    The ``bundle`` supplies tensors that stayed local, pruned programs, and the step scalars. Those of a private task
    are left out, since the chain does not show them; its configuration is written, but not certified. Nor are the
    other files of a Sentence Transformer, which only the bundle has.
    Raises `SolventError`.
    """
    _require_own(folder)
    with stage("collecting the proofs"):
        evidence = collect_evidence(client, name, (bundle.record.train, bundle.record.init) if bundle else ())
        certified = verify_evidence(evidence)
    roots, last = hash_weights(state), certified.last
    leaves = {key: Leaf(*kind, roots[key]) for key, kind in layout_of(state).items()}
    model = {key: state[source] for key, source in name_model(state).items()}
    model = bundle.complete(model) if bundle else model
    model_format = find_certified_format(certified, state)
    model, path = model_format.select_saved(model), folder / model_format.weights_file
    local = bundle.model_format.files if bundle and bundle.model_format.weights_file == path.name else {}
    try:
        for file in (MODEL_FILE, ADAPTER_FILE, *OTHER_SUBJECTS) if (folder / CERTIFICATE_FILE).exists() else ():
            (folder / file).unlink(missing_ok=True)  # an earlier result's adapter would be loaded instead of a model
        write_model(path, model, build_metadata(certified, leaves))
        findings = describe_training(certified, verify_weights(path, certified))
        files = {name: text.encode() for name, text in model_format.files.items()}
        files[CARD_FILE] = render_card(certified, findings, path.name)
        if bundle and bundle.scalars and not last.is_private and tensor_root(bundle.scalars) == last.spec.scalars_root:
            files[SCALARS_FILE] = bundle.scalars
        for file, data in ({name: text.encode() for name, text in local.items()} | files).items():
            write_atomically(folder / file, data)
        if bundle and local and (bundle.folder / COMPANIONS).is_dir():
            shutil.copytree(bundle.folder / COMPANIONS, folder, dirs_exist_ok=True)
        digests = {file: hash_file(folder / file) for file in (path.name, *files)}
        write_atomically(folder / CERTIFICATE_FILE, encode_statement(digests, certified, evidence))
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None
    return len(model)


def _require_own(folder: Path) -> None:
    """Refuse to replace a project's README, or a compiled task's scalars."""
    taken = [file for file in (CARD_FILE, SCALARS_FILE) if (folder / file).exists()]
    if taken and not (folder / CERTIFICATE_FILE).exists():
        raise ArtifactError(f"{folder / taken[0]} exists and would be replaced; choose a new or empty folder")
