"""The exploit search's evidence: decides whether a suspicious game is a finding.

A loss of an honest party is a finding as it stands. A gain or a won draw may be luck, so the strategy is played again
on fresh seeds, and only those games count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from math import sqrt
from random import Random
from statistics import fmean, stdev

from solvent.bench.market.profit.draws import Draw, evidence
from solvent.bench.market.profit.findings import BY_CHANCE, RICHER, SLACK, Fault, GameResult
from solvent.bench.market.profit.strategies import Strategy

Play = Callable[[Strategy], GameResult]

SUSPICIOUS = 3.0
"""The evidence of unfair draws at which a test begins."""
CLEARED = 0.3
"""The evidence at which a test is abandoned."""
PROVEN = 1e6
"""The evidence that makes a finding. Fair draws reach it at most once in this many tests."""
MAX_GAMES = 120
"""Games of one test."""
IDLE_GAMES = 12
"""Games without a draw, a gain or a loss, after which a test is given up."""
MIN_LOSING_GAMES = 3
"""Games after which a strategy that has lost money on the whole is cleared."""
MIN_GAINING_GAMES = 20
"""Games with a gain or a loss that a finding takes. A run of luck has no variance, so no t-test sees through it: a
cheat that is caught every other time wins this many games in a row once in a million."""
MIN_GAINING_GAMES_AT_END = 6
"""The lower minimum after the last game of a test, so that a gain that comes in few games is a finding too."""
STANDARD_ERRORS = 4.0
"""Standard errors by which the mean gain must exceed the slack."""


def suspect(outcome: GameResult) -> Iterator[Fault]:
    """Yield the faults of a game, and what may be one. Until it is measured, members collect all of a jackpot."""
    yield from outcome.faults
    if outcome.gain + outcome.jackpots > SLACK:
        yield Fault(RICHER, outcome.source, outcome.gain + outcome.jackpots)
    for kind, who in sorted({(draw.kind, draw.who) for draw in outcome.draws}):
        suspicion = Fault(kind, who)
        if evidence(_list_draws(outcome, suspicion)) > SUSPICIOUS:
            yield suspicion


def confirm(play: Play, strategy: Strategy, suspicion: Fault) -> Fault | None:
    """Return the fault as measured, or None if it may be luck."""
    if suspicion.kind not in BY_CHANCE:
        return suspicion
    rng = Random(f"confirm {strategy.seed}")
    games = (play(strategy._replace(seed=rng.getrandbits(32))) for _ in range(MAX_GAMES))
    if suspicion.kind == RICHER:
        return _confirm_gain(games, suspicion)
    return _confirm_draws(games, suspicion)


def _list_draws(outcome: GameResult, suspicion: Fault) -> list[Draw]:
    return [draw for draw in outcome.draws if (draw.kind, draw.who) == (suspicion.kind, suspicion.who)]


def _confirm_draws(games: Iterator[GameResult], suspicion: Fault) -> Fault | None:
    draws: list[Draw] = []
    for played, outcome in enumerate(games, 1):
        draws += _list_draws(outcome, suspicion)
        if evidence(draws) < CLEARED or (played >= IDLE_GAMES and not draws):
            break
        if evidence(draws) > PROVEN:
            won = sum(draw.is_won for draw in draws)
            expected = sum(min(draw.chance, 1) for draw in draws)
            return suspicion._replace(detail=f"{won} of {len(draws)} times; at most {expected:.1f} are expected")
    return None


def _confirm_gain(games: Iterator[GameResult], suspicion: Fault) -> Fault | None:
    outcomes: list[GameResult] = []
    for played, outcome in enumerate(games, 1):
        outcomes.append(outcome)
        offered = sum(game.offered for game in outcomes)
        collected = sum(game.collected for game in outcomes)
        taken = min(collected / offered, 1) if offered else None

        # Until a jackpot has been offered, members might collect all of them, or none.
        at_best = _list_gains(outcomes, 1 if taken is None else taken)
        is_idle = all(abs(game.gain) <= SLACK for game in outcomes)
        if fmean(at_best) <= SLACK and played >= (IDLE_GAMES if is_idle else MIN_LOSING_GAMES):
            break
        gains = [gain for gain in _list_gains(outcomes, taken or 0) if abs(gain) > SLACK]
        min_games = MIN_GAINING_GAMES if played < MAX_GAMES else MIN_GAINING_GAMES_AT_END
        if len(gains) >= min_games and fmean(gains) - STANDARD_ERRORS * stdev(gains) / sqrt(len(gains)) > SLACK:
            return suspicion._replace(amount=int(sum(gains) / played), detail=f"the mean of {played} games")
    return None


def _list_gains(outcomes: Sequence[GameResult], taken: float) -> list[float]:
    """Return each game's gain, with the part of the expected jackpots that members take."""
    return [game.gain + taken * game.jackpots for game in outcomes]
