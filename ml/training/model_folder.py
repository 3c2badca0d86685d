"""Writing a settled model with its certificate and model card into a folder (`solvent.certificates`)."""

from __future__ import annotations

from pathlib import Path

from solvent.certificates.card import render_card
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.findings import describe_training
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, MODEL_FILE, SCALARS_FILE, encode_statement
from solvent.certificates.verifying import hash_file
from solvent.certificates.weights import Leaf, build_metadata, name_model, verify_weights
from solvent.client import Client
from solvent.ml.progress import stage
from solvent.ml.training.atomic_files import write_atomically
from solvent.ml.training.bundle import Bundle, hash_weights
from solvent.ml.training.tensor_files import write_model
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.runtime.commitments import tensor_root


def write_model_folder(client: Client, name: bytes, state: Tensors, bundle: Bundle | None, folder: Path) -> int:
    """Write the model in a settled task's final ``state``, its card, and its certificate; return its tensor count.

    The ``bundle`` supplies tensors that stayed local, pruned programs, and the step scalars. Those of a private task
    are left out, since the chain does not show them. Raises `SolventError`.
    """
    _require_own(folder)
    with stage("collecting the proofs"):
        evidence = collect_evidence(client, name, (bundle.record.train, bundle.record.init) if bundle else ())
        certified = verify_evidence(evidence)
    roots, last = hash_weights(state), certified.last
    leaves = {key: Leaf(*kind, roots[key]) for key, kind in layout_of(state).items()}
    model = {key: state[source] for key, source in name_model(state).items()}
    model = bundle.complete(model) if bundle else model
    try:
        write_model(folder / MODEL_FILE, model, build_metadata(certified, leaves))
        findings = describe_training(certified, verify_weights(folder / MODEL_FILE, certified))
        files = {CARD_FILE: render_card(certified, findings)}
        if bundle and bundle.scalars and not last.is_private and tensor_root(bundle.scalars) == last.spec.scalars_root:
            files[SCALARS_FILE] = bundle.scalars
        else:
            (folder / SCALARS_FILE).unlink(missing_ok=True)
        for file, data in files.items():
            write_atomically(folder / file, data)
        digests = {file: hash_file(folder / file) for file in (MODEL_FILE, *files)}
        write_atomically(folder / CERTIFICATE_FILE, encode_statement(digests, certified, evidence))
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None
    return len(model)


def _require_own(folder: Path) -> None:
    """Refuse to replace a project's README, or a compiled task's scalars."""
    taken = [file for file in (CARD_FILE, SCALARS_FILE) if (folder / file).exists()]
    if taken and not (folder / CERTIFICATE_FILE).exists():
        raise ArtifactError(f"{folder / taken[0]} exists and would be replaced; choose a new or empty folder")
