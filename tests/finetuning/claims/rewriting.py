"""What a publisher can do to a chain's certificate without the chain: strip it, or turn it into a local one."""

from __future__ import annotations

import json
from base64 import b64encode
from pathlib import Path
from typing import Any

from solvent.certificates import scores, statement
from solvent.certificates.evidence import LocalEvidence, LocalTask
from solvent.certificates.plans import split_programs
from solvent.certificates.records import verify_evidence
from solvent.certificates.weights import LENGTH_BYTES, METADATA
from solvent.runtime.codec import encode, replace
from tests.finetuning.claims import scripts
from tests.solvent.certificates.chains import rewrite_digests


def strip_certificate(folder: Path, stripped: str) -> None:
    """Take one of `STRIPPED` out of a folder's certificate."""
    path = folder / statement.CERTIFICATE_FILE
    evidence = statement.split_statement(path.read_bytes())[1]
    document = json.loads(path.read_bytes())
    predicate = document["predicate"]
    match stripped:
        case "evidence":
            del predicate["evidence"]
        case "bytes":
            predicate["evidence"] = ""
        case "blocks" | "entries":
            predicate["evidence"] = b64encode(encode(replace(evidence, **{stripped: ()}))).decode()
        case "type":
            document["predicateType"] = statement.LOCAL_PREDICATE_TYPE
            del predicate["chain"]
        case _:
            raise ValueError(stripped)
    path.write_text(json.dumps(document))


def rewrite_certificate(folder: Path) -> None:
    """State a folder's tasks as local ones, with the specs and checkpoints that its chain has settled."""
    path = folder / statement.CERTIFICATE_FILE
    has_plan = json.loads(path.read_bytes())["predicateType"] == statement.PLAN_PREDICATE_TYPE
    local_type = statement.LOCAL_PLAN_PREDICATE_TYPE if has_plan else statement.LOCAL_PREDICATE_TYPE
    path.write_text(json.dumps(_make_local(path, local_type)))
    weights = scripts.find_weights(folder)
    content = weights.read_bytes()
    end = LENGTH_BYTES + int.from_bytes(content[:LENGTH_BYTES], "little")
    header = json.loads(content[LENGTH_BYTES:end])
    del header[METADATA]["solvent.genesis"]
    text = json.dumps(header).encode().ljust(end - LENGTH_BYTES)
    weights.write_bytes(content[:LENGTH_BYTES] + text + content[end:])
    rewrite_digests(folder)


def rewrite_score(folder: Path, task: bytes) -> None:
    """State a chain's evaluation as a local one, under the names that such a score has."""
    old, new = scores.name_statement(task), scores.name_statement(task, is_local=True)
    document = _make_local(folder / old, scores.LOCAL_PREDICATE_TYPE)
    document["subject"][0]["name"] = scores.name_results(new)
    (folder / new).write_text(json.dumps(document))
    (folder / old).unlink()
    (folder / scores.name_results(old)).rename(folder / scores.name_results(new))
    card = folder / statement.CARD_FILE
    card.write_text(card.read_text().replace(old, new))
    rewrite_digests(folder)


def _make_local(path: Path, predicate_type: str) -> dict[str, Any]:
    certified = verify_evidence(statement.split_statement(path.read_bytes())[1])
    lineage = [certified.last]
    while lineage[-1].spec.base:
        lineage.append(certified.lineage[lineage[-1].spec.base])
    programs = [(certified.pack_steps(task.spec), certified.programs.get(task.spec.init_program)) for task in lineage]
    evidence = LocalEvidence(
        tuple(LocalTask(task.spec, task.checkpoints, task.is_private) for task in lineage),
        split_programs(program for both in programs for program in both),
    )
    document: dict[str, Any] = json.loads(path.read_bytes())
    del document["predicate"]["chain"]
    document["predicate"] |= statement.build_claims(verify_evidence(evidence))
    document["predicate"]["evidence"] = b64encode(encode(evidence)).decode()
    return document | {"predicateType": predicate_type}
