"""`verify_folder`: every check of a model's folder that needs neither the data nor a replay."""

from __future__ import annotations

import hashlib
import time
from dataclasses import dataclass
from pathlib import Path

from solvent.certificates.card import render_card
from solvent.certificates.evidence import InvalidCertificate, require, show_hash
from solvent.certificates.findings import Findings, describe_training, show_some
from solvent.certificates.records import Certified, verify_evidence
from solvent.certificates.statement import (
    CARD_FILE,
    CERTIFICATE_FILE,
    MAX_BYTES,
    SCALARS_FILE,
    build_claims,
    parse_statement,
    validate_claims,
)
from solvent.certificates.trust import anchor_offline, renew
from solvent.certificates.weights import Weights, verify_weights
from solvent.client import Client
from solvent.model_format import ADAPTER_FILE, CONFIG_FILES, MODEL_FILE
from solvent.runtime.commitments import tensor_root


@dataclass(frozen=True)
class Verified:
    """A folder that has passed verification.

    :ivar certified: The chain, and the tasks that made the model.
    :ivar weights: The names of the certified and the uncertified tensors.
    :ivar scalars: The table of step scalars, such as learning rates, if the folder has it.
    :ivar findings: What is ``established`` and ``assumed``, and the ``warnings``, as sentences.
    """

    folder: Path
    certified: Certified
    weights: Weights
    scalars: bytes | None
    findings: Findings


def verify_folder(
    folder: Path | str,
    genesis: bytes | None = None,
    checkpoint: bytes | None = None,
    client: Client | None = None,
    now: float | None = None,
) -> Verified:
    """Verify a model's folder against its certificate. Give at least one of ``genesis``, ``checkpoint``, ``client``.

    :param folder: A folder that ``solvent task result --folder`` wrote. It need not be trusted.
    :param genesis: The network's genesis hash, from a trusted source.
    :param checkpoint: The hash of a trusted block. Without ``client``, it must be one that the certificate contains.
    :param client: A node, against whose latest finalized block the proof is renewed. Without it, nothing is sent.
    :param now: The time, in seconds since 1970. Default: the system clock.
    :raises InvalidCertificate: A check failed. The message names the cause.
    :raises ClientError: The node is unreachable, or follows another chain.
    """
    try:
        verified = _verify_files(Path(folder), genesis)
    except OSError as error:
        raise InvalidCertificate(f"cannot read {error.filename}: {error.strerror}") from None
    now = time.time() if now is None else now
    if client is None:
        anchor_offline(verified.certified, checkpoint or genesis, now, verified.findings)
    else:
        renew(verified.certified, client, checkpoint, now, verified.findings)
    return verified


def find_weights_file(folder: Path) -> Path:
    """Return the file with the weights that a folder's certificate covers. Raises `InvalidCertificate`."""
    digests = parse_statement(_read(folder / CERTIFICATE_FILE)).digests
    return folder / (ADAPTER_FILE if ADAPTER_FILE in digests else MODEL_FILE)


def hash_file(path: Path) -> str:
    """Return a file's SHA-256 in hex."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _verify_files(folder: Path, genesis: bytes | None) -> Verified:
    statement = parse_statement(_read(folder / CERTIFICATE_FILE))
    for name, digest in statement.digests.items():
        require(hash_file(_require_file(folder / name)) == digest, f"{name} was changed: its SHA-256 digest differs")
    certified = verify_evidence(statement.evidence)
    found = certified.chain.genesis
    require(genesis in (None, found), f"the certificate is from another chain, with genesis hash {show_hash(found)}")
    validate_claims(statement.claims, build_claims(certified))
    weights = verify_weights(folder / (ADAPTER_FILE if ADAPTER_FILE in statement.digests else MODEL_FILE), certified)
    files = weights.model_format.files
    for name in sorted(files.keys() | (statement.digests.keys() & CONFIG_FILES)):
        is_same = name in files and _read(folder / name) == files[name].encode()
        require(is_same, f"{name} is not the configuration that the task names")
    scalars = _read(folder / SCALARS_FILE) if SCALARS_FILE in statement.digests else None
    is_named = scalars is None or tensor_root(scalars) == certified.last.spec.scalars_root
    require(is_named, f"{SCALARS_FILE} is not the table of step scalars that the task names")
    findings = describe_training(certified, weights)
    card = render_card(certified, findings, weights.model_format.weights_file)
    if CARD_FILE in statement.digests and _read(folder / CARD_FILE) != card:
        findings.warnings.append(f"{CARD_FILE} was edited, or written by another release. Its text is not certified.")
    if others := sorted({path.name for path in folder.iterdir()} - {CERTIFICATE_FILE, *statement.digests}):
        findings.warnings.append(f"The certificate does not cover these files: {show_some(others)}.")
    return Verified(folder, certified, weights, scalars, findings)


def _require_file(path: Path) -> Path:
    require(path.is_file(), f"{path} is missing, or is not a regular file")
    return path


def _read(path: Path) -> bytes:
    require(_require_file(path).stat().st_size <= MAX_BYTES, f"{path.name} is larger than {MAX_BYTES:,} bytes")
    return path.read_bytes()
