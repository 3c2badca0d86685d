"""The part of `verify_folder` that checks a folder's evaluations, and the scores in its card."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from solvent.certificates.claims import examining
from solvent.certificates.evidence import Evidence, InvalidCertificate, LocalEvidence, NotChecked, quote
from solvent.certificates.findings import Findings, show_some
from solvent.certificates.folder import OR_LINKED, read_file
from solvent.certificates.model_index import KEY, has_other_index
from solvent.certificates.parsing import MAX_JSON_BYTES
from solvent.certificates.records import Certified
from solvent.certificates.score_findings import describe_score, name_score
from solvent.certificates.scores import Score, name_results, read_statement, verify_score
from solvent.certificates.statement import CARD_FILE
from solvent.certificates.trust import Confirmation, confirm_with_node, describe_offline_trust, validate_origin
from solvent.certificates.validation import ProgramBudget
from solvent.certificates.weights import Leaf, Weights
from solvent.client import Client
from solvent.runtime.block import header_hash


@dataclass(frozen=True)
class Anchor:
    """What the reader trusts, as in `verify_folder`. ``now`` is in seconds since 1970."""

    genesis: bytes | None
    checkpoint: bytes | None
    client: Client | None
    now: float

    @property
    def is_named(self) -> bool:
        """Whether the reader has named a chain."""
        return self.genesis is not None or self.checkpoint is not None or self.client is not None


def verify_scores(
    folder: Path,
    paths: Sequence[str],
    model: Mapping[str, Leaf],
    certified: Certified,
    anchor: Anchor,
    findings: Findings,
    budget: ProgramBudget | None = None,
) -> list[Score]:
    """Verify the evaluations at these paths, and add to the findings. Raises `InvalidCertificate`.

    :param certified: What the certificate of the folder's weights proves.
    """
    scores = []
    publisher = certified.last.on_chain.submitter if anchor.is_named else None
    for path in paths:
        try:
            with examining(path), _naming(path):
                score, trust = _verify_statement(folder, path, model, certified.genesis, anchor, budget)
        except NotChecked as error:
            findings.doubt(path, f"The score in {quote(path)} is not shown: {error}.")
            continue
        scores.append(score)
        findings.extend(describe_score(score, publisher, anchor.is_named))
        objections = [replace(objection, subject=path) for objection in trust.objections]
        findings.extend(Findings(assumed=trust.assumed, warnings=trust.warnings, objections=objections))
    return scores


def _verify_statement(
    folder: Path,
    path: str,
    model: Mapping[str, Leaf],
    genesis: bytes | None,
    anchor: Anchor,
    budget: ProgramBudget | None,
) -> tuple[Score, Findings]:
    statement = read_statement(folder, path)
    evidence = statement.evidence
    if genesis is not None and not isinstance(evidence, LocalEvidence):
        validate_origin(evidence, genesis, None, None)
        if anchor.is_named and not _is_anchored(evidence, anchor):
            raise NotChecked("its proof does not contain the checkpoint. Also pass --url or --genesis")
    if not os.path.lexists(folder / name_results(path)):
        raise NotChecked(f"its results, {quote(name_results(path))}, are missing{OR_LINKED}. Download that file too")
    score = verify_score(folder, statement, model, budget)
    trust = _describe_trust(score.certified, anchor)
    return replace(score, certified=trust.certified) if isinstance(trust, Confirmation) else score, trust


@contextmanager
def _naming(path: str) -> Iterator[None]:
    try:
        yield
    except NotChecked:
        raise
    except InvalidCertificate as error:
        raise InvalidCertificate(f"{path} is invalid: {error}") from None


def _is_anchored(evidence: Evidence, anchor: Anchor) -> bool:
    """An evaluation has a proof block of its own. Former validators could forge one that bypasses the checkpoint."""
    if anchor.client is not None or anchor.genesis is not None:
        return True
    headers = [evidence.genesis, *(block.header for block in evidence.blocks)]
    return any(header_hash(header) == anchor.checkpoint for header in headers)


def _describe_trust(certified: Certified, anchor: Anchor) -> Findings:
    if certified.chain is None or not anchor.is_named:
        return Findings()
    if anchor.client is not None:
        return confirm_with_node(certified, anchor.client, anchor.checkpoint, anchor.now)
    checkpoint = anchor.checkpoint if anchor.checkpoint in certified.chain.anchors else None
    return describe_offline_trust(certified, checkpoint, anchor.now)


def doubt_unscored_tensors(scores: Sequence[Score], weights: Weights, findings: Findings) -> None:
    """Doubt the scores of a folder with uncertified tensors: they are of the settled model, which is another."""
    if not weights.uncertified:
        return
    names = show_some(weights.uncertified)
    for score in scores:
        findings.doubt(score.path, f"The folder has tensors that {name_score(score)} did not read: {names}.")


def report_index(folder: Path, scores: Sequence[Score], allowed: Collection[str], findings: Findings) -> None:
    """Doubt a card that may show other scores than the certified ones.

    That holds without any certified score too, or deleting a statement would free the card's forged copy of it.
    """
    is_readable = (folder / CARD_FILE).stat().st_size <= MAX_JSON_BYTES
    card = read_file(folder, CARD_FILE).decode(errors="replace") if is_readable else ""
    if is_readable and not has_other_index(card, scores):
        return
    doubt = f"The {KEY} in {CARD_FILE} differs from the certified scores, or its front matter is not plain YAML."
    if CARD_FILE in allowed:
        findings.allow(CARD_FILE, f"{doubt} You allowed {quote(CARD_FILE)}.")
    else:
        findings.doubt(CARD_FILE, f"{doubt} Rely on this output, and accept the card with --allow {CARD_FILE}.")
