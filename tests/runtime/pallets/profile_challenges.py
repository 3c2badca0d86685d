"""The calls that challenge and defend a tolerant task's profile."""

from __future__ import annotations

from solvent.runtime.pallets import profiles
from tests.runtime.market.market import WHISTLEBLOWERS
from tests.runtime.market.tolerant import Tolerant
from tests.support.chain import account

ANNA, BERT = WHISTLEBLOWERS
SALT = bytes(range(32))


def challenge(market: Tolerant, who: str, part: int) -> profiles.Commit:
    hidden = profiles.challenge_of(market.task, account(market.profiler), part, SALT, account(who))
    return profiles.Commit(market.task, hidden)


def reveal_call(market: Tolerant, number: int, part: int) -> profiles.Reveal:
    return profiles.Reveal(number, account(market.profiler), part, SALT)


def to_hearing(market: Tolerant, *challenges: tuple[str, int], noise: tuple[float, ...] = ()) -> str:
    """A verifier has reported, people have committed to challenges of its claims, and may open them now."""
    market.to_profiling()
    market.submit(market.profiler, market.profile(*noise))
    for who, part in challenges:
        market.submit(who, challenge(market, who, part))
    while not 0 < market.found_profile(market.profiler).heard <= market.number:
        market.skip(1)
    return market.profiler
