"""``certificate.json``: an in-toto Statement (https://in-toto.io/Statement/v1) about the files of a model's folder.

The predicate holds the ``evidence`` (the base64 of its canonical encoding), and what that proves as plain JSON for
other tools. The plain part must be exactly what the evidence gives. So its layout is fixed: a change needs a new
`PREDICATE_TYPE`. Amounts and seeds are decimal strings, because JSON numbers lose integers above 2^53.
"""

from __future__ import annotations

import binascii
import json
import re
from base64 import b64encode
from collections.abc import Mapping
from typing import Any, NamedTuple

from solvent.certificates.evidence import (
    AnyEvidence,
    Evidence,
    EvidenceWithPast,
    InvalidCertificate,
    LocalEvidence,
    NotChecked,
    require,
    show_hash,
)
from solvent.certificates.parsing import MAX_JSON_BYTES, parse_object, validate_packed_size
from solvent.certificates.pools import render_drawn
from solvent.certificates.records import Certified, SettledTask
from solvent.formats.model_format import ADAPTER_FILE, CONFIG_FILES, MODULE_WEIGHTS
from solvent.formats.model_format import MODEL_FILE as MODEL_FILE
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import CodecError

CERTIFICATE_FILE, CARD_FILE, SCALARS_FILE = "certificate.json", "README.md", "scalars.bin"
OTHER_SUBJECTS = (CARD_FILE, SCALARS_FILE, *CONFIG_FILES)
"""The files that a certificate may cover besides the weights."""
STATEMENT_TYPE, PREDICATE_TYPE = "https://in-toto.io/Statement/v1", "urn:solvent:training-certificate:v1"
POOL_PREDICATE_TYPE = "urn:solvent:training-certificate:v2"
"""The same layout, with a ``pool`` for each task that has one."""
SKIP_PREDICATE_TYPE = "urn:solvent:training-certificate:v3"
"""The layout of v2, with evidence that skips validator sets."""
DEEP_PREDICATE_TYPE = "urn:solvent:training-certificate:v4"
"""That of v3, with a deep program. A pool may have ``upper_bound``."""
PLAN_PREDICATE_TYPE = "urn:solvent:training-certificate:v5"
"""That of v4, with a step plan. A task that has one lists its ``step_programs``."""
LOCAL_PREDICATE_TYPE = "urn:solvent:local-training:v1"
"""Tasks that ran without a chain. The evidence is a `LocalEvidence`, and proves nothing without a replay."""
LOCAL_PLAN_PREDICATE_TYPE = "urn:solvent:local-training:v2"
"""The same, with a step plan."""
MAX_BYTES = 48 * 2**20
"""The largest certificate that is read."""
EVIDENCE_ROOM = (MAX_BYTES - MAX_JSON_BYTES) * 3 // 4
"""Evidence of so many bytes fits in base64, whatever the rest of the certificate has."""
MAX_PROOF_BYTES = 18 * 2**20
"""The most evidence besides its programs. Their checks have a time budget, which signatures and proofs have not."""
WIDE_FIELDS = ("seed", "price_limit")
MARKET_FIELDS = ("data_blob", "scalars_blob", "audits", "verifiers", "price_limit", "training_blocks")
"""The fields of a spec that mean nothing without a chain."""
STATEMENT_KEYS = {"_type", "subject", "predicateType", "predicate"}
EVIDENCE_START = re.compile(rb'"evidence"\s*:\s*"')


class Statement(NamedTuple):
    """A parsed certificate, not verified yet. ``digests`` maps a file's name to its SHA-256 in hex."""

    digests: dict[str, str]
    claims: dict[str, Any]
    evidence: AnyEvidence


def encode_statement(digests: Mapping[str, str], certified: Certified, evidence: AnyEvidence) -> bytes:
    """Return the text of a certificate. Raises `InvalidCertificate` if it exceeds the limits of its readers."""
    document = {
        "_type": STATEMENT_TYPE,
        "subject": _build_subjects(digests),
        "predicateType": _choose_type(certified),
        "predicate": {**build_claims(certified), "evidence": b64encode(encode(evidence)).decode()},
    }
    text = json.dumps(document, indent=1).encode() + b"\n"
    parse_statement(text)
    return text


def _choose_type(certified: Certified) -> str:
    """Return the lowest type that can state a certificate. It tells other tools which parts they must understand."""
    if certified.chain is None:
        return LOCAL_PLAN_PREDICATE_TYPE if certified.plans else LOCAL_PREDICATE_TYPE
    if certified.plans:
        return PLAN_PREDICATE_TYPE
    if certified.has_deep_program:
        return DEEP_PREDICATE_TYPE
    if certified.chain.has_skips:
        return SKIP_PREDICATE_TYPE
    has_pool = any(task.drawn for task in certified.lineage.values())
    return POOL_PREDICATE_TYPE if has_pool else PREDICATE_TYPE


def parse_statement(text: bytes) -> Statement:
    """Parse a certificate from any source. Raises `InvalidCertificate`, whose message has none of its text."""
    require(len(text) <= MAX_BYTES, f"{CERTIFICATE_FILE} is larger than {MAX_BYTES:,} bytes")
    plain, encoded = _split_evidence(text)
    document = parse_object(plain, CERTIFICATE_FILE)
    require(document.get("_type") == STATEMENT_TYPE, f"{CERTIFICATE_FILE} is not an in-toto Statement of version 1")
    known_types = (PREDICATE_TYPE, POOL_PREDICATE_TYPE, SKIP_PREDICATE_TYPE, DEEP_PREDICATE_TYPE, PLAN_PREDICATE_TYPE)
    is_local = document.get("predicateType") in (LOCAL_PREDICATE_TYPE, LOCAL_PLAN_PREDICATE_TYPE)
    if not is_local and document.get("predicateType") not in known_types:
        raise NotChecked(
            f"{CERTIFICATE_FILE} is not of type {PREDICATE_TYPE} to v5; a later release of Solvent may read it"
        )
    require(
        document.keys() == STATEMENT_KEYS,
        f"{CERTIFICATE_FILE} has an unknown claim, or lacks one: it must have {', '.join(sorted(STATEMENT_KEYS))}",
    )
    claims = document["predicate"]
    has_evidence = isinstance(claims, dict) and claims.pop("evidence", None) == ""
    require(has_evidence, f"{CERTIFICATE_FILE} has no evidence in its predicate")
    digests, data = _read_subjects(document["subject"]), _decode_base64(encoded)
    del text, encoded  # decoding takes two more copies
    return Statement(digests, claims, _decode_evidence(data, is_local))


def split_statement(text: bytes, is_local: bool = False) -> tuple[dict[str, Any], AnyEvidence]:
    """Parse a statement of any predicate type into its other claims and its evidence. Raises `InvalidCertificate`."""
    require(len(text) <= MAX_BYTES, f"the statement is larger than {MAX_BYTES:,} bytes")
    plain, encoded = _split_evidence(text, "the statement")
    document = parse_object(plain, "the statement")
    claims = document.get("predicate")
    require(isinstance(claims, dict) and claims.pop("evidence", None) == "", "the statement has no evidence")
    data = _decode_base64(encoded, "the statement")
    del text, encoded  # decoding takes two more copies
    return document, _decode_evidence(data, is_local, "the statement")


def _split_evidence(text: bytes, file: str = CERTIFICATE_FILE) -> tuple[bytes, memoryview]:
    """Return a certificate with an empty string for its evidence, and that evidence, which is too large for JSON."""
    match = EVIDENCE_START.search(text)
    start = match.end() if match else 0
    end = max(text.find(b'"', start), start) if match else 0
    require(
        len(text) - (end - start) <= MAX_JSON_BYTES,
        f"{file} has more than {MAX_JSON_BYTES:,} bytes besides its evidence",
    )
    return text[:start] + text[end:], memoryview(text)[start:end]


def _decode_base64(encoded: memoryview, file: str = CERTIFICATE_FILE) -> bytes:
    try:
        return binascii.a2b_base64(encoded, strict_mode=True)
    except binascii.Error:
        raise InvalidCertificate(f"the evidence in {file} is malformed") from None


def _decode_evidence(data: bytes, is_local: bool, file: str = CERTIFICATE_FILE) -> AnyEvidence:
    source = f"the evidence in {file}"
    try:
        validate_packed_size(data, source)
        evidence: AnyEvidence = decode(data, LocalEvidence if is_local else Evidence | EvidenceWithPast, MAX_BYTES)
        proof_bytes = len(data) - sum(map(len, evidence.programs))
        require(proof_bytes <= MAX_PROOF_BYTES, f"{source} has more than {MAX_PROOF_BYTES:,} bytes besides programs")
        if isinstance(evidence, LocalEvidence):
            require(evidence.tasks and evidence.task, f"{source} has no task")  # an oversized spec has no id
    except CodecError:
        raise InvalidCertificate(f"{source} is malformed") from None
    return evidence


def _read_subjects(subjects: Any) -> dict[str, str]:
    try:
        digests = {subject["name"]: subject["digest"]["sha256"] for subject in subjects}
    except (KeyError, TypeError):
        raise InvalidCertificate(f"{CERTIFICATE_FILE} has malformed subjects") from None
    modules = {name for name in digests if isinstance(name, str) and MODULE_WEIGHTS.fullmatch(name)}
    require(
        digests.keys() - {*OTHER_SUBJECTS, *modules} in ({MODEL_FILE}, {ADAPTER_FILE}),
        f"the subjects must be {MODEL_FILE} or {ADAPTER_FILE}, and may include {', '.join(OTHER_SUBJECTS)} and the "
        "weights of modules",
    )
    require(len(digests) == len(subjects), "a subject is listed twice")
    is_known = subjects == _build_subjects(digests) and all(isinstance(digest, str) for digest in digests.values())
    require(is_known, "a subject has an unknown claim: it may have only a name and a SHA-256 digest")
    return digests


def _build_subjects(digests: Mapping[str, str]) -> list[dict[str, Any]]:
    return [{"name": name, "digest": {"sha256": digest}} for name, digest in digests.items()]


def build_claims(certified: Certified) -> dict[str, Any]:
    """Return what the evidence proves, as JSON. ``tasks`` starts with the certified task; its ancestors follow."""
    chain = certified.chain
    lineage = certified.lineage.values()
    if chain is None:
        return {"tasks": [_describe_local_task(task) | _describe_plan(certified, task) for task in lineage]}
    block = {"number": chain.number, "hash": show_hash(chain.block), "time": chain.time}
    return {
        "chain": {"id": chain.id, "genesis": show_hash(chain.genesis), "block": block},
        "tasks": [
            {**_describe_task(settled), **_describe_plan(certified, settled), "lacks": certified.list_lacking(settled)}
            for settled in lineage
        ],
    }


def _describe_plan(certified: Certified, task: SettledTask) -> dict[str, Any]:
    plan = certified.plans.get(task.spec.program)
    return {} if plan is None else {"step_programs": _render(plan.programs)}


def _describe_local_task(task: SettledTask) -> dict[str, Any]:
    return {
        "id": show_hash(task.id),
        "root": show_hash(task.task.final_root),
        "private": task.is_private,
        "spec": {name: value for name, value in _render(task.spec).items() if name not in MARKET_FIELDS},
        "checkpoints": _render(task.checkpoints),
    }


def _describe_task(settled: SettledTask) -> dict[str, Any]:
    replays = [
        {"verifier": to_ss58(verifier), "segments": list(segments), "stake": _show_amount(stake)}
        for verifier, segments, stake in settled.replays or ()
    ]
    claims = {
        "id": show_hash(settled.id),
        "root": show_hash(settled.task.final_root),
        "submitter": to_ss58(settled.on_chain.submitter),
        "solver": to_ss58(settled.on_chain.solver),
        "stake": _show_amount(settled.stake),
        "private": settled.is_private,
        "audited": settled.is_audited,
        "record": _render(settled.record),
        "spec": _render(settled.spec),
        "base_model": settled.base_url or None,
        "origins": _render(settled.origins),
        "checkpoints": _render(settled.checkpoints),
        "replays": None if settled.replays is None else replays,
    }
    if settled.drawn is not None:
        claims["pool"] = render_drawn(settled.drawn, settled.is_pool_upper_bound)
    return claims


def _show_amount(units: int | None) -> str | None:
    return None if units is None else str(units)


def _render(value: Any) -> Any:
    if isinstance(value, Record):
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        return {name: str(field) if name in WIDE_FIELDS else _render(field) for name, field in fields.items()}
    if isinstance(value, tuple):
        return [_render(item) for item in value]
    return (show_hash(value) if value else None) if isinstance(value, bytes) else value


def validate_claims(stated: Any, proven: Any, path: str = "predicate", is_local: bool = False) -> None:
    """Raise `InvalidCertificate` with the path of the first claim that differs from what the evidence proves."""
    if isinstance(stated, dict) and isinstance(proven, dict) and stated.keys() == proven.keys():
        for key in proven:
            validate_claims(stated[key], proven[key], f"{path}.{key}", is_local)
    elif isinstance(stated, list) and isinstance(proven, list) and len(stated) == len(proven):
        for index, (ours, theirs) in enumerate(zip(stated, proven, strict=True)):
            validate_claims(ours, theirs, f"{path}[{index}]", is_local)
    elif type(stated) is not type(proven) or stated != proven:
        shown = "" if isinstance(proven, dict | list) else f", which is {json.dumps(proven)}"
        source = "the evidence has" if is_local else "the chain recorded"
        raise InvalidCertificate(f"{path} differs from what {source}{shown}")
