"""``certificate.json``: an in-toto Statement (https://in-toto.io/Statement/v1) about the files of a model's folder.

The predicate holds the ``evidence`` (the base64 of its canonical encoding), and what that proves as plain JSON for
other tools. The plain part must be exactly what the evidence gives. So its layout is fixed: a change needs a new
`PREDICATE_TYPE`. Amounts and seeds are decimal strings, because JSON numbers lose integers above 2^53.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any, NamedTuple

from solvent.certificates.evidence import Evidence, InvalidCertificate, require, show_hash
from solvent.certificates.records import Certified, SettledTask
from solvent.model_format import ADAPTER_FILE, CONFIG_FILES
from solvent.model_format import MODEL_FILE as MODEL_FILE
from solvent.runtime.codec import Record, decode, encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import CodecError

CERTIFICATE_FILE, CARD_FILE, SCALARS_FILE = "certificate.json", "README.md", "scalars.bin"
OTHER_SUBJECTS = (CARD_FILE, SCALARS_FILE, *CONFIG_FILES)
"""The files that a certificate may cover besides the weights."""
STATEMENT_TYPE, PREDICATE_TYPE = "https://in-toto.io/Statement/v1", "urn:solvent:training-certificate:v1"
MAX_BYTES = 256 * 1024 * 1024
"""The largest certificate that is read."""
WIDE_FIELDS = ("seed", "price_limit")


class Statement(NamedTuple):
    """A parsed certificate, not verified yet. ``digests`` maps a file's name to its SHA-256 in hex."""

    digests: dict[str, str]
    claims: dict[str, Any]
    evidence: Evidence


def encode_statement(digests: Mapping[str, str], certified: Certified, evidence: Evidence) -> bytes:
    """Return the text of a certificate."""
    document = {
        "_type": STATEMENT_TYPE,
        "subject": [{"name": name, "digest": {"sha256": digest}} for name, digest in digests.items()],
        "predicateType": PREDICATE_TYPE,
        "predicate": {**build_claims(certified), "evidence": b64encode(encode(evidence)).decode()},
    }
    return json.dumps(document, indent=1).encode() + b"\n"


def parse_statement(text: bytes) -> Statement:
    """Parse a certificate from any source. Raises `InvalidCertificate`."""
    document = parse_object(text, CERTIFICATE_FILE)
    require(document.get("_type") == STATEMENT_TYPE, f"{CERTIFICATE_FILE} is not an in-toto Statement of version 1")
    require(
        document.get("predicateType") == PREDICATE_TYPE,
        f"{CERTIFICATE_FILE} is not of type {PREDICATE_TYPE}; a later release of Solvent may read it",
    )
    try:
        digests = {subject["name"]: subject["digest"]["sha256"] for subject in document["subject"]}
        claims = {**document["predicate"]}
        evidence: Evidence = decode(b64decode(claims.pop("evidence"), validate=True), Evidence, MAX_BYTES)
    except (KeyError, TypeError, ValueError, CodecError) as error:
        raise InvalidCertificate(f"{CERTIFICATE_FILE} has malformed subjects or evidence: {error!r:.200}") from None
    require(
        digests.keys() - OTHER_SUBJECTS in ({MODEL_FILE}, {ADAPTER_FILE}),
        f"the subjects must be {MODEL_FILE} or {ADAPTER_FILE}, and may include {', '.join(OTHER_SUBJECTS)}",
    )
    require(len(digests) == len(document["subject"]), "a subject is listed twice")
    return Statement(digests, claims, evidence)


def parse_object(text: bytes | str, source: str) -> dict[str, Any]:
    """Parse a JSON object. Duplicate keys are refused, since other parsers might pick the other value."""
    try:
        document = json.loads(text, object_pairs_hook=_build_object)
    except (ValueError, RecursionError) as error:
        raise InvalidCertificate(f"{source} is not valid JSON: {error}") from None
    require(isinstance(document, dict), f"{source} is not a JSON object")
    return dict(document)


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) != len(pairs):
        raise ValueError("a key appears twice")
    return found


def build_claims(certified: Certified) -> dict[str, Any]:
    """Return what the evidence proves, as JSON. ``tasks`` starts with the certified task; its ancestors follow."""
    chain = certified.chain
    block = {"number": chain.number, "hash": show_hash(chain.block), "time": chain.time}
    return {
        "chain": {"id": chain.id, "genesis": show_hash(chain.genesis), "block": block},
        "tasks": [{**_describe_task(one), "lacks": certified.list_lacking(one)} for one in certified.lineage.values()],
    }


def _describe_task(one: SettledTask) -> dict[str, Any]:
    replays = [
        {"verifier": to_ss58(verifier), "segments": list(segments), "stake": _show_amount(stake)}
        for verifier, segments, stake in one.replays or ()
    ]
    return {
        "id": show_hash(one.id),
        "root": show_hash(one.task.final_root),
        "submitter": to_ss58(one.task.submitter),
        "solver": to_ss58(one.task.solver),
        "stake": _show_amount(one.stake),
        "private": one.is_private,
        "audited": one.is_audited,
        "record": _render(one.record),
        "spec": _render(one.spec),
        "base_model": one.base_url or None,
        "origins": _render(one.origins),
        "checkpoints": _render(one.checkpoints),
        "replays": None if one.replays is None else replays,
    }


def _show_amount(units: int | None) -> str | None:
    return None if units is None else str(units)


def _render(value: Any) -> Any:
    if isinstance(value, Record):
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        return {name: str(field) if name in WIDE_FIELDS else _render(field) for name, field in fields.items()}
    if isinstance(value, tuple):
        return [_render(item) for item in value]
    return (show_hash(value) if value else None) if isinstance(value, bytes) else value


def validate_claims(stated: Any, proven: Any, path: str = "predicate") -> None:
    """Raise `InvalidCertificate` with the path of the first claim that differs from what the evidence proves."""
    if isinstance(stated, dict) and isinstance(proven, dict) and stated.keys() == proven.keys():
        for key in proven:
            validate_claims(stated[key], proven[key], f"{path}.{key}")
    elif isinstance(stated, list) and isinstance(proven, list) and len(stated) == len(proven):
        for index, (ours, theirs) in enumerate(zip(stated, proven, strict=True)):
            validate_claims(ours, theirs, f"{path}[{index}]")
    elif type(stated) is not type(proven) or stated != proven:
        shown = "" if isinstance(proven, dict | list) else f", which is {json.dumps(proven)}"
        raise InvalidCertificate(f"{path} differs from what the chain recorded{shown}")
