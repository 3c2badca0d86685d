"""The exploit search's evidence: decides whether a suspicious game is a finding.

A loss of an honest party is a finding as it stands. A gain or a won draw may be luck, so the strategy is played again
on fresh seeds, and only those games count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from math import sqrt
from random import Random
from statistics import fmean, stdev

from solvent.bench.market.profit_draws import DRAWS, Draw, evidence
from solvent.bench.market.profit_judge import DRAWN, RICHER, SLACK, Fault, Outcome
from solvent.bench.market.profit_strategies import Strategy

Play = Callable[[Strategy], Outcome]

SUSPICIOUS, CLEARED, PROVEN = 5.0, 0.3, 1e6
"""Evidence of unfair draws at which a test begins, and at which it ends either way."""
FEWEST, MOST = 6, 60
"""Games with a gain or loss that a finding takes, and all games of one test."""
ERRORS = 4.0
"""Standard errors by which the mean gain must exceed the slack: one-sided, 0.5 % for the fewest games."""


def suspect(outcome: Outcome) -> Iterator[Fault]:
    """Yield the faults of a game, and what may be one. Until it is measured, members collect all of a jackpot."""
    yield from outcome.faults
    if outcome.gain + outcome.jackpots > SLACK:
        yield Fault(RICHER, outcome.source, outcome.gain + outcome.jackpots)
    for role in sorted(set(DRAWS.values())):
        if evidence([draw for draw in outcome.draws if draw.role == role]) > SUSPICIOUS:
            yield Fault(DRAWN, role)


def confirm(play: Play, strategy: Strategy, suspicion: Fault) -> Fault | None:
    """Return the fault as measured, or None if it may be luck."""
    if suspicion.kind not in (RICHER, DRAWN):
        return suspicion
    dice = Random(f"confirm {strategy.seed}")
    games = (play(strategy._replace(seed=dice.getrandbits(32))) for _ in range(MOST))
    return (_confirm_gain if suspicion.kind == RICHER else _confirm_draws)(games, suspicion)


def _confirm_draws(games: Iterator[Outcome], suspicion: Fault) -> Fault | None:
    draws: list[Draw] = []
    for outcome in games:
        draws += [draw for draw in outcome.draws if draw.role == suspicion.who]
        if evidence(draws) < CLEARED:
            break
        if evidence(draws) > PROVEN:
            won, due = sum(draw.is_won for draw in draws), sum(draw.chance for draw in draws)
            return suspicion._replace(detail=f"{won} of {len(draws)} draws; its stake warrants {due:.1f}")
    return None


def _confirm_gain(games: Iterator[Outcome], suspicion: Fault) -> Fault | None:
    outcomes: list[Outcome] = []
    for played, outcome in enumerate(games, 1):
        outcomes.append(outcome)
        offered = sum(one.offered for one in outcomes)
        taken = min(sum(one.collected for one in outcomes) / offered, 1) if offered else None
        if sum(_gains(outcomes, 1 if taken is None else taken)) <= SLACK * played and played >= (
            FEWEST // 2 if any(abs(one.gain) > SLACK for one in outcomes) else 2 * FEWEST
        ):
            break
        gains = [gain for gain in _gains(outcomes, taken or 0) if abs(gain) > SLACK]
        if len(gains) >= FEWEST and fmean(gains) - ERRORS * stdev(gains) / sqrt(len(gains)) > SLACK:
            return suspicion._replace(amount=int(sum(gains) / played), detail=f"the mean of {played} games")
    return None


def _gains(outcomes: Sequence[Outcome], taken: float) -> list[float]:
    """Return each game's gain, with the part of the expected jackpots that members take."""
    return [one.gain + taken * one.jackpots for one in outcomes]
