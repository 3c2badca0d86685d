"""The exploit search: can a coalition gain by cheating, harm an honest party, or be drawn more than its stake warrants?

Strategies are drawn at random, or mutated from those that showed something new (`profit_strategies`). Each is played on
the market harness (`profit_game`) and judged (`profit_judge`); what may be luck is tested on fresh seeds
(`profit_evidence`). A loss is cut down to the tactics that it needs. The same seed plays the same games.
"""

from __future__ import annotations

from collections import Counter
from random import Random
from time import monotonic, process_time
from typing import NamedTuple

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit_coalition import calls_of
from solvent.bench.market.profit_costs import compare
from solvent.bench.market.profit_evidence import confirm, suspect
from solvent.bench.market.profit_game import Game
from solvent.bench.market.profit_judge import RICHER, Fault, Outcome
from solvent.bench.market.profit_strategies import (
    Strategy,
    Vocabulary,
    draw_kind,
    draw_strategy,
    mutate,
    parse_strategy,
    simplify,
    vary_conditions,
)
from solvent.bench.report import Progress, Report, Table, silent
from solvent.runtime.pallets import system
from solvent.runtime.parameters import PRESETS, TOKEN

QUICK_GAMES = 40
MUTATED = 0.15
"""The part of the strategies that are mutations."""
PROMISING = 12
"""Strategies that are kept for mutation."""
CHEAP = 600
"""Blocks and calls of a game that is worth mutating just because it showed a new event or error."""
CHOICES = 12
PROGRESS_STRATEGIES = 50


class Finding(NamedTuple):
    """A fault, the simplest strategy that showed it, and after how many games and CPU seconds."""

    fault: Fault
    strategy: Strategy
    games: int
    seconds: float


def _key(fault: Fault) -> tuple[str, str, str]:
    """Return what makes two faults the same. The detail of a loss is its cause."""
    is_loss = fault.amount > 0 and fault.kind != RICHER
    return fault.kind, fault.who, fault.detail if is_loss else ""


def replay_command(version: int, strategy: Strategy) -> str:
    """Return the command that plays a strategy again."""
    return f"solvent bench profit --rules {version} --replay '{strategy.to_json()}'"


def _theme(strategy: Strategy) -> tuple[object, ...]:
    """Return a strategy's first tactic and where it is played, as far as there are few of either."""
    tactic, setting = strategy.tactics[0], strategy.setting
    if tactic.kind in ("burst", "flood"):
        return tactic.kind, tactic.trigger
    if tactic.kind in ("cheat", "steer"):
        return tactic, PRESETS[setting.preset].market, setting.election
    return tactic, bool(setting.tasks)


class Search:
    """A search of one runtime. Mutable: it learns from each game."""

    def __init__(self, version: int, seed: int, progress: Progress = silent) -> None:
        self.rules, self.dice, self.progress = Rules.of(version), Random(seed), progress
        self.games, self.strategies = 0, 0
        """Games include those that test and simplify a finding."""
        self.findings: dict[tuple[str, str, str], Finding] = {}
        self._words = Vocabulary({name: kind.__struct_fields__ for name, kind in calls_of(self.rules).items()})
        self._promising: list[Strategy] = []
        self._next: list[Strategy] = []
        self._seen: set[str] = set()
        self._tried = Counter[tuple[object, ...]]()
        self._began = process_time()

    @property
    def seconds(self) -> float:
        """CPU time so far."""
        return process_time() - self._began

    def explore(self) -> None:
        """Try one more strategy."""
        is_new = not self._next
        strategy = self._choose() if is_new else self._next.pop()
        game = Game(self.rules, strategy)
        outcome = game.play()
        self.games, self.strategies = self.games + 1, self.strategies + 1
        self._words.duties = sorted({*self._words.duties, *game.coalition.duties})
        self._words.triggers[strategy.setting.election] += sorted(game.triggers)
        is_suspicious = self.examine(strategy, outcome)
        if is_suspicious and is_new:
            self._next += vary_conditions(strategy, self._words)
        if is_suspicious or (game.seen - self._seen and game.effort < CHEAP):
            self._promising = [*self._promising, strategy][-PROMISING:]
        self._seen |= game.seen
        if self.strategies % PROGRESS_STRATEGIES == 0:
            self.progress(f"{self.games} games in {self.seconds:.0f} CPU seconds, {len(self.findings)} findings")

    def _choose(self) -> Strategy:
        """Return a mutation, or the one of a few random strategies whose tactics were tried least."""
        if self._promising and self.dice.random() < MUTATED:
            return mutate(self.dice, self.dice.choice(self._promising), self._words)
        kind = draw_kind(self.dice)
        drawn = (draw_strategy(self.dice, kind, self._words) for _ in range(CHOICES))
        strategy = min(drawn, key=lambda one: self._tried[_theme(one)])
        self._tried[_theme(strategy)] += 1
        return strategy

    def play(self, strategy: Strategy) -> Outcome:
        """Play a game that the search learns nothing from."""
        self.games += 1
        return Game(self.rules, strategy).play()

    def examine(self, strategy: Strategy, outcome: Outcome, simplifies: bool = True) -> bool:
        """Turn what is suspicious about a game into findings. Return whether a gain showed that did not last."""
        suspicions = {_key(one): one for one in suspect(outcome) if _key(one) not in self.findings}
        for key, suspicion in suspicions.items():
            fault = confirm(self.play, strategy, suspicion)
            if fault is not None:
                when = self.games, self.seconds
                fault, simplest = (
                    self._simplify(strategy, fault) if simplifies and fault in outcome.faults else (fault, strategy)
                )
                self.findings[key] = Finding(fault, simplest, *when)
                self.progress(f"game {self.games}: {fault.kind} ({fault.who}) on {simplest.describe()}")
                self.progress(f"  {replay_command(self.rules.version, simplest)}")
        return any(one.kind == RICHER and key not in self.findings for key, one in suspicions.items())

    def _simplify(self, strategy: Strategy, fault: Fault) -> tuple[Fault, Strategy]:
        """Leave out one thing after the other, as long as the same game shows the same fault."""
        games = ((one, self.play(one)) for one in simplify(strategy))
        same = ((one, new) for one, outcome in games for new in outcome.faults if _key(new) == _key(fault))
        return self._simplify(*found) if (found := next(same, None)) else (fault, strategy)


def search(version: int, seed: int, games: float, seconds: float, progress: Progress = silent) -> Search:
    """Search until so many games are played, or the time is over. A test that has begun is finished."""
    found, end = Search(version, seed, progress), monotonic() + seconds
    while found.games < games and monotonic() < end:
        found.explore()
    return found


def replay(version: int, strategy: Strategy, log: Progress = silent) -> Search:
    """Play one strategy, log its calls and events, and test what is suspicious about it."""
    found = Search(version, strategy.seed, log)
    found.games = found.strategies = 1
    found.examine(strategy, Game(found.rules, strategy, log).play(), simplifies=False)
    return found


def run(  # noqa: PLR0913
    quick: bool,
    progress: Progress,
    seed: int = 1,
    minutes: float = 5,
    rules: int = 0,
    costs: bool = False,
    games: int = 0,
    strategy: str = "",
) -> Report:
    """Search runtime version ``rules`` (0: the draft), or replay one ``strategy``. With ``costs``, only compare what
    honest work takes under each version. Raises `BadStrategy`."""
    if costs:
        return compare(progress)
    version = rules or system.RULES_VERSION
    if strategy:
        found = replay(version, parse_strategy(strategy), progress)
    else:
        found = search(version, seed, games or (QUICK_GAMES if quick else float("inf")), 60 * minutes, progress)
    findings = list(found.findings.values())
    commands = [replay_command(version, one.strategy) for one in findings]
    lines = [
        one.fault._asdict()
        | {
            "strategy": one.strategy.describe(),
            "replay": command,
            "games": one.games,
            "cpu_seconds": round(one.seconds),
        }
        for one, command in zip(findings, commands, strict=True)
    ]
    figures = {"rules": version, "seed": seed, "games": found.games, "strategies": found.strategies}
    rows = tuple(
        (
            str(number),
            fault.kind,
            fault.who,
            f"{fault.amount / TOKEN:,.2f}" * bool(fault.amount),
            fault.detail,
            how.describe(),
        )
        for number, (fault, how, _, _) in enumerate(findings, 1)
    )
    table = Table("Findings", (">", "what is wrong", "who", ">tokens", "detail", "strategy"), rows)
    summary = (
        f"{found.games:,} games on runtime version {version} in {found.seconds:.0f} CPU seconds: {len(rows)} findings"
    )
    remarks = (*(f"{number}: {command}" for number, command in enumerate(commands, 1)), summary)
    return Report(
        "profit", figures | {"cpu_seconds": round(found.seconds), "lines": lines}, (table,) * bool(rows), remarks
    )
