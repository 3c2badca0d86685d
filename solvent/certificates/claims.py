"""The claims that a folder makes, and how well each one stands. Every report of a verification comes from this list.

A check records what it examined as a `Check`, and what it could not confirm as a `Doubt`. `list_claims` alone turns
those into standings, so no check can make a claim stand better by the order in which it runs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from solvent.certificates.evidence import InvalidCertificate

WEIGHTS = "weights"
CONFIGURATION = "configuration"
"""The configuration, the tokenizer, and all else that decides which model a loader builds."""
TRAINING = "training"
"""The training script, its data and its first weights."""
COMPUTATION = "computation"
"""That the training's programs, run on its data, end in these weights."""
TOKENS = "tokens"
"""That the model sampled the completions on which it was trained, as in GRPO."""
TEST_ROWS = "test rows"
"""A measurement on the reader's rows, of which the folder has no score."""
FIRST_SUBJECTS = (WEIGHTS, CONFIGURATION, TRAINING, COMPUTATION, TOKENS)
"""The subject of a score is the path of its statement, and that of uncertified scores is the card's."""


class Standing(Enum):
    """What a claim rests on, from the worst to the best."""

    FALSE = "false"
    PUBLISHER = "the publisher says so"
    WORKERS = "workers vouch for it"
    CHAIN = "the chain proves it"
    CHECKED = "you checked it"


@dataclass(frozen=True)
class Check:
    """What one check found. The first check of a subject is of the certificate alone, and has the ``statement``."""

    subject: str
    standing: Standing
    how: str
    statement: str = ""
    is_remark: bool = False
    """Whether it only adds to the row of a claim that stays the publisher's word."""


@dataclass(frozen=True)
class Doubt:
    """Why a claim is not confirmed. One that the reader ``is_allowed`` to pass does not change the verdict.

    :ivar summary: A clause for the verdict's first line. Without one, that line names the subject.
    """

    subject: str
    reason: str
    is_allowed: bool = False
    summary: str = ""


@dataclass(frozen=True)
class Claim:
    """One thing that a folder says.

    :ivar subject: What the claim is about. One of ``weights``, ``configuration``, ``training``, ``computation``,
        ``tokens`` (that the model sampled its completions), the path of a certified score, ``README.md`` (scores that
        only the model card states), or ``test rows`` (a measurement on your own data).
    :ivar standing: What it rests on.
    :ivar how: What is claimed and what was examined, in a few words.
    :ivar unconfirmed: The reasons why the claim is in doubt, such as a file that the task did not record, or a replay
        that you asked for and that could not run.
    """

    subject: str
    standing: Standing
    how: str
    unconfirmed: tuple[str, ...] = ()


def list_claims(checks: Sequence[Check], doubts: Sequence[Doubt]) -> list[Claim]:
    """Return one claim for each subject that was checked or doubted."""
    found = dict.fromkeys([*(check.subject for check in checks), *(doubt.subject for doubt in doubts)])
    subjects = dict.fromkeys([*(subject for subject in FIRST_SUBJECTS if subject in found), *found])
    claims = []
    for subject in subjects:
        own_checks = [check for check in checks if check.subject == subject]
        own_doubts = [doubt for doubt in doubts if doubt.subject == subject]
        claims.append(_weigh(own_checks or [Check(subject, Standing.PUBLISHER, "not certified")], own_doubts))
    return claims


def _weigh(checks: Sequence[Check], doubts: Sequence[Doubt]) -> Claim:
    """A refutation decides. Otherwise the best check does, unless a doubt leaves the claim at the first one's."""
    first = checks[0]
    ranks = list(Standing)
    counted = [check for check in checks if not check.is_remark and (not doubts or check.standing is first.standing)]
    best = max(reversed(counted), key=lambda check: ranks.index(check.standing))
    deciding = next((check for check in checks if check.standing is Standing.FALSE), best)
    unconfirmed = tuple(doubt.reason for doubt in doubts if not doubt.is_allowed)
    is_outdated = unconfirmed and deciding is first and first.standing is Standing.PUBLISHER
    how = "not confirmed" if is_outdated else deciding.how  # the first check says that nothing was compared
    remarks = [check.how for check in checks if check.is_remark and deciding.standing is Standing.PUBLISHER]
    return Claim(
        first.subject, deciding.standing, "; ".join(filter(None, (first.statement, how, *remarks))), unconfirmed
    )


def distrust_chain(check: Check) -> Check:
    """Return what a check is worth if the publisher may have made up the chain, and with it the workers."""
    if check.standing not in (Standing.CHAIN, Standing.WORKERS):
        return check
    return replace(check, standing=Standing.PUBLISHER, how=f"by the folder's own account, {check.how}")


def decide_verdict(claims: Iterable[Claim]) -> str:
    """Return ``verified``, ``unconfirmed`` or ``failed``, or ``unchecked`` if there is no claim."""
    listed = list(claims)
    if not listed:
        return "unchecked"
    if any(claim.standing is Standing.FALSE for claim in listed):
        return "failed"
    return "unconfirmed" if any(claim.unconfirmed for claim in listed) else "verified"


def are_files_confirmed(claims: Iterable[Claim]) -> bool:
    """Return whether nothing about the files that a loader reads is unconfirmed."""
    return not any(claim.unconfirmed for claim in claims if claim.subject == CONFIGURATION)


@contextmanager
def examining(subject: str) -> Iterator[None]:
    """Make an `InvalidCertificate` from this block refute this claim, unless an inner block has named another."""
    try:
        yield
    except InvalidCertificate as error:
        error.subject = error.subject or subject
        raise


def render_claim(claim: Claim) -> dict[str, Any]:
    """Return a claim as JSON."""
    return {
        "subject": claim.subject,
        "standing": claim.standing.name.lower(),
        "how": claim.how,
        "unconfirmed": list(claim.unconfirmed),
    }
