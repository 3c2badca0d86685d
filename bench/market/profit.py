"""The exploit search: can a coalition gain by cheating, harm an honest party, or be drawn more than its stake warrants?

Every duty that a game shows is omitted once; other strategies are drawn at random, or mutated from those that showed
something new (`profit_strategies`). Each is played on the market harness (`profit_game`) and judged (`profit_judge`);
what may be luck is tested on fresh seeds (`profit_evidence`). A loss is reduced to the tactics that it needs. The same
seed plays the same games.
"""

from __future__ import annotations

from collections import Counter, deque
from random import Random
from time import monotonic, process_time
from typing import NamedTuple

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit_coalition import calls_of
from solvent.bench.market.profit_costs import compare
from solvent.bench.market.profit_evidence import confirm, suspect
from solvent.bench.market.profit_game import Game
from solvent.bench.market.profit_judge import RICHER, Fault, Outcome
from solvent.bench.market.profit_skipping import play_skipping, skipping_table
from solvent.bench.market.profit_strategies import (
    TACTICS,
    Strategy,
    Vocabulary,
    draw_baseline,
    draw_options,
    draw_strategy,
    mutate,
    omit_duty,
    parse_strategy,
    simplify,
    vary_conditions,
)
from solvent.bench.report import Progress, Report, Table, silent
from solvent.runtime.pallets import system, tasks
from solvent.runtime.parameters import PRESETS, TOKEN

QUICK_GAMES = 40
SKIPPING_GAMES = 24
"""Of each way to skip replays. A quick run plays a quarter of them."""
SWEEP, MUTATION = "sweep", "mutation"
SHARES = {SWEEP: 5, MUTATION: 2, **TACTICS}
"""Where strategies come from, and each source's share of the effort. So expensive games do not crowd out cheap ones."""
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
    if tactic.kind == "cheat":
        return tactic, PRESETS[setting.preset].blobs.receipts, bool(setting.tasks)
    if tactic.kind == "steer":
        return tactic, setting.election or setting.roles
    return tactic, bool(setting.tasks)


def _complexity(strategy: Strategy) -> int:
    """Count what a strategy has beyond one tactic on exact tasks of one submitter. A flood and its burst are one."""
    setting, kinds = strategy.setting, [one.kind for one in strategy.tactics]
    unusual = sum(kind != "exact" for kind in setting.tasks + setting.own_tasks)
    return unusual + bool(setting.tasks and setting.own_tasks) + abs(len(kinds) - 1 - ("flood" in kinds))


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
        self._sweep = deque([draw_baseline(self.dice)])
        """Strategies that wait for their turn: each duty that has come up, omitted."""
        self._effort = Counter[str]()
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
        source = self._choose_source() if is_new else MUTATION
        strategy = draw_options(self.dice, self._choose(source), self._words) if is_new else self._next.pop()
        game = Game(self.rules, strategy)
        outcome = game.play()
        self.games, self.strategies = self.games + 1, self.strategies + 1
        self._effort[source] += game.effort
        duties = sorted(game.coalition.duties.difference(self._words.duties))
        self._words.duties += duties
        for duty in self.dice.sample(duties, len(duties)):
            self._sweep += omit_duty(self.dice, strategy, duty) if duty.condition != "at random" else ()
        self._words.triggers[strategy.setting.election] += sorted(game.triggers)
        is_suspicious = self.examine(strategy, outcome)
        if is_suspicious and is_new:
            self._next += vary_conditions(strategy, self._words)
        if is_suspicious or (game.seen - self._seen and game.effort < CHEAP):
            self._promising = [*self._promising, strategy][-PROMISING:]
        self._seen |= game.seen
        if self.strategies % PROGRESS_STRATEGIES == 0:
            self.progress(f"{self.games} games in {self.seconds:.0f} CPU seconds, {len(self.findings)} findings")

    def _choose_source(self) -> str:
        """Return the source of strategies that is furthest behind its share."""
        stocks = {SWEEP: self._sweep, MUTATION: self._promising}
        return min((one for one in SHARES if stocks.get(one, True)), key=lambda one: self._effort[one] / SHARES[one])

    def _choose(self, source: str) -> Strategy:
        """Return the sweep's next strategy, a mutation, or the least tried of a few random ones."""
        if source == SWEEP:
            return self._sweep.popleft()
        if source == MUTATION:
            return mutate(self.dice, self.dice.choice(self._promising), self._words)
        drawn = (draw_strategy(self.dice, source, self._words) for _ in range(CHOICES))
        strategy = min(drawn, key=self._rank)
        self._tried[_theme(strategy)] += 1
        return strategy

    def _rank(self, strategy: Strategy) -> tuple[int, int]:
        """Order strategies by how often their theme was tried. A first try is the simplest, which is fast to test."""
        tries = self._tried[_theme(strategy)]
        return tries, 0 if tries else _complexity(strategy)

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
    honest work takes under each version. A search that only the time ends also shows what skipping replays of a full
    audit gains. Raises `BadStrategy`."""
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
    table = Table("Findings", (">", "finding", "who", ">SOLV", "detail", "strategy"), rows)
    summary = (
        f"{found.games:,} games on runtime version {version} in {found.seconds:.0f} CPU seconds: {len(rows)} findings"
    )
    remarks = (*(f"{number}: {command}" for number, command in enumerate(commands, 1)), summary)
    tables, more = [table] * bool(rows), {"cpu_seconds": round(found.seconds), "lines": lines}
    if version >= tasks.OPTIONS_SINCE and not strategy and not games:
        played = play_skipping(found.rules, seed, SKIPPING_GAMES // 4 if quick else SKIPPING_GAMES)
        tables.append(skipping_table(played))
        more["skipping"] = [one._asdict() for one in played]
    return Report("profit", figures | more, tuple(tables), remarks)
