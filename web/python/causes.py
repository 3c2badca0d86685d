"""What heads the page's report: the first cause of the verdict, and what the reader can do about it in the form."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from solvent.certificates import Verified
from solvent.certificates.evidence import quote
from solvent.certificates.folder import OR_LINKED
from solvent.certificates.objections import AGAINST_WITNESSES
from solvent.certificates.records import WITHOUT_CHAIN
from solvent.certificates.trust import OWN_HASH
from solvent.cli.verification import Verification, describe_missing_base, has_rows
from solvent.ml.certificates.reader_inputs import Options

UNSEEN = "This check needs files that are absent, or are symbolic links, which the page cannot read."
COPY_LINKS = "If the folder has links, run the command below, or choose a copy that `cp -RL` has made."
DROP_BASE = "Drop it here, or choose it under Base model. Then press Replay and verify."


class Cause(NamedTuple):
    """The ``field`` is the id of the input that the ``advice`` is about."""

    reason: str
    advice: str = ""
    field: str = ""


def find_cause(outcome: Verification, options: Options) -> Cause:
    """Return the headline of an outcome. A doubt comes before what a complete replay would have settled."""
    if outcome.verified is None:
        return _explain_error(outcome.error)
    findings = outcome.findings
    if findings.lacks_base:
        given = " The one that you gave lacks some of the weights." if options.base else ""
        return Cause(_as_sentence(describe_missing_base(outcome.verified)) + given, DROP_BASE, "base")
    if doubts := list_doubts(outcome):
        return Cause(UNSEEN, COPY_LINKS) if OR_LINKED in doubts[0] else Cause(doubts[0])
    return Cause(_as_sentence(outcome.reservation), " ".join(_advise_on_objections(outcome.verified)))


def list_doubts(outcome: Verification) -> list[str]:
    """Return the reasons against a folder that neither a replay nor an acceptance would remove."""
    return [doubt.reason for doubt in outcome.findings.doubts if not doubt.is_allowed]


def _advise_on_objections(verified: Verified) -> Iterator[str]:
    names = dict.fromkeys(objection.name for objection in verified.findings.unaccepted)
    if has_rows(verified) and names.keys() & AGAINST_WITNESSES:
        yield "Replay all of it: then you need not trust the chain."
    if names:
        yield f"To accept the doubt, enter {' and '.join(map(quote, names))} under More options."


def _explain_error(error: str) -> Cause:
    if error == WITHOUT_CHAIN:
        advice = "Clear the genesis hash, and press Replay and verify."
        return Cause("This folder was made without a chain, so no genesis hash applies to it.", advice, "genesis")
    if OWN_HASH in error:
        return Cause(error, "Check the hash that you entered, or clear it to rely on a replay alone.", "genesis")
    return Cause(error, COPY_LINKS if OR_LINKED in error else "")


def _as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."
