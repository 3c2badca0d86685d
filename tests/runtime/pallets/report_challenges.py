"""The calls that challenge and defend a verifier's report."""

from __future__ import annotations

from solvent.runtime.pallets import disputes, reports
from tests.runtime.market.tolerant import Tolerant
from tests.support.chain import account

SALT = bytes(range(32))


def challenge(market: Tolerant, who: str, verifier: str, segment: int, part: int) -> disputes.Commit:
    hidden = reports.challenge_of(market.task, account(verifier), segment, part, SALT, account(who))
    return disputes.Commit(market.task, hidden)


def reveal_call(market: Tolerant, verifier: str, segment: int, part: int, number: int = 0) -> reports.Reveal:
    return reports.Reveal(number, account(verifier), segment, part, SALT)
