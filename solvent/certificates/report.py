"""The first screen of `solvent verify`: a row for each claim, then what is not confirmed, and the warnings."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.certificates.claims import TRAINING, Claim, Standing, decide_verdict
from solvent.certificates.findings import Findings
from solvent.certificates.scores import STATEMENT_PATH
from solvent.certificates.standings import RETRIES
from solvent.certificates.statement import CARD_FILE
from solvent.text.terminal import CONTINUATION

UNWITNESSED = (
    "A replay shows only the computation. What was trained or scored stays the publisher's word until --task "
    "confirms it."
)


def format_summary(findings: Findings) -> list[str]:
    """Return the lines that follow the verdict."""
    claims = findings.claims
    return [
        "",
        *format_claims(claims),
        *(line for caveat in list_caveats(findings) for line in ("", caveat)),
        *format_list("Not confirmed", findings.unconfirmed),
        *format_list("Warnings", list_warnings(findings)),
    ]


def list_warnings(findings: Findings) -> list[str]:
    """Return what the reader has accepted, and then the warnings."""
    accepted = dict.fromkeys(f"You accepted {objection.name}: {objection.reason}" for objection in findings.accepted)
    return [*accepted, *findings.warnings]


def list_caveats(findings: Findings) -> list[str]:
    """Return the sentences below the table of claims."""
    caveats = {RETRIES: rests_on_workers(findings.claims), UNWITNESSED: rests_on_replay(findings)}
    return [caveat for caveat, applies in caveats.items() if applies]


def format_claims(claims: Sequence[Claim]) -> list[str]:
    """Return a table of claims, without a header."""
    subject_width = max((len(name_subject(claim)) for claim in claims), default=0)
    standing_width = max((len(claim.standing.value) for claim in claims), default=0)
    return [
        f"  {name_subject(claim):{subject_width}}  {claim.standing.value:{standing_width}}  {claim.how}"
        for claim in claims
    ]


def format_list(title: str, sentences: Sequence[str]) -> list[str]:
    """Return a list under a heading; nothing if it is empty."""
    lines = []
    for sentence in sentences:
        first, *later = sentence.split("\n")  # as in a traceback
        lines += [f"  - {first}", *(f"  {CONTINUATION}{line}" for line in later)]
    return ["", f"{title}:", *lines] if lines else []


def name_subject(claim: Claim) -> str:
    """Return what people read for a claim's subject."""
    if claim.subject == CARD_FILE:
        return "card's scores"
    return "score" if STATEMENT_PATH.fullmatch(claim.subject) else claim.subject


def rests_on_workers(claims: Sequence[Claim]) -> bool:
    """Return whether a reader must be told that the draw of verifiers protects only the submitter."""
    return any(claim.standing is Standing.WORKERS for claim in claims)


def rests_on_replay(findings: Findings) -> bool:
    """Return whether a reader must be told that nothing but a replay has verified a folder."""
    if findings.trusts_chain or decide_verdict(findings.claims) != "verified":
        return False
    return findings.get_claim(TRAINING).standing is not Standing.CHECKED
