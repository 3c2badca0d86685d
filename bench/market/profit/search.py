"""The exploit search: can a coalition gain by cheating, harm an honest party, or be drawn more than its stake warrants?

Every cheat is tried in plain games, and every duty that a game shows is omitted once. Other strategies are drawn at
random, or mutated from those that showed something new (`sampling`). Each is played on the market harness (`game`) and
judged (`judge`, `promises`); what may be luck is tested on fresh seeds (`evidence`). A loss is reduced to the tactics
that it needs. The same seed plays the same games.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence
from math import inf
from random import Random
from time import monotonic, process_time
from traceback import format_exc
from typing import Any, NamedTuple

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.coalition import calls_of
from solvent.bench.market.profit.costs import compare
from solvent.bench.market.profit.evidence import confirm, suspect
from solvent.bench.market.profit.findings import BY_CHANCE, CRASH, DRAWN, NARROW, POORER, RICHER, Fault, Outcome
from solvent.bench.market.profit.game import Game, describe_crash
from solvent.bench.market.profit.sampling import (
    TACTIC_WEIGHTS,
    Vocabulary,
    add_strain,
    draw_baseline,
    draw_options,
    draw_strategy,
    list_openings,
    mutate,
    omit_duty,
    pair_cheats,
    simplify,
    vary_conditions,
)
from solvent.bench.market.profit.skipped_replays import play_skipping, skipping_table
from solvent.bench.market.profit.strategies import Strategy, parse_strategy
from solvent.bench.report import Progress, Report, Table, silent
from solvent.runtime.pallets import system, tasks
from solvent.runtime.parameters import PRESETS, TOKEN

QUICK_GAMES = 40
SKIPPING_GAMES = 24
"""Of each way to skip replays. A quick run plays a quarter of them."""
OPENING = "opening"
SWEEP = "sweep"
MUTATION = "mutation"
SHARES = {SWEEP: 3, OPENING: 28, MUTATION: 2, **TACTIC_WEIGHTS}
"""Where strategies come from, and each source's share of the effort. So expensive games do not crowd out cheap ones."""
PROMISING = 12
"""Strategies that are kept for mutation."""
CHEAP = 600
"""Blocks and calls of a game that is worth mutating just because it showed a new event or error."""
CHOICES = 12
"""Random strategies among which the least tried one is played."""
BUSY = 4
"""Calls of one kind by one honest worker, from which on the search tries to cause more of them."""
PROGRESS_SECONDS = 30
"""CPU time between two lines of progress."""


class Finding(NamedTuple):
    """A fault, the simplest strategy that showed it, and after how many games and CPU seconds."""

    fault: Fault
    strategy: Strategy
    games: int
    seconds: float


Key = tuple[str, str, str]


def _key(fault: Fault) -> Key:
    """Return what makes two faults the same: that includes the cause of a loss, and the line of a crash."""
    if fault.kind == CRASH:
        return fault.kind, fault.who, fault.detail.partition(":")[0]
    is_loss = fault.amount > 0 and fault.kind != RICHER
    return fault.kind, fault.who, fault.detail if is_loss else ""


def replay_command(version: int, strategy: Strategy) -> str:
    """Return the command that plays a strategy again."""
    return f"solvent bench profit --rules {version} --replay '{strategy.to_json()}'"


def _theme(strategy: Strategy) -> tuple[object, ...]:
    """Return a strategy's first tactic and where it is played, as far as there are few of either."""
    tactic = strategy.tactics[0]
    setting = strategy.setting
    if tactic.kind in ("burst", "flood"):
        return tactic.kind, tactic.trigger
    if tactic.kind == "repeat":
        return tactic.kind, tactic.how, bool(tactic.trigger), setting.balance, setting.proxies
    if tactic.kind == "cheat":
        return tactic, PRESETS[setting.preset].blobs.receipts, setting.declares is None
    if tactic.kind == "steer":
        return tactic, setting.election or setting.roles
    return tactic, bool(setting.tasks)


def _complexity(strategy: Strategy) -> int:
    """Count what a strategy has beyond one tactic on exact tasks of one submitter. A flood and its burst are one."""
    setting = strategy.setting
    kinds = [tactic.kind for tactic in strategy.tactics]
    unusual_tasks = sum(kind != "exact" for kind in setting.tasks + setting.own_tasks)
    further_submitters = 1 if setting.tasks and setting.own_tasks else 0
    usual_tactics = 2 if "flood" in kinds else 1
    return unusual_tasks + further_submitters + abs(len(kinds) - usual_tactics)


class Search:
    """A search of one runtime. Mutable: it learns from each game."""

    def __init__(self, version: int, seed: int, progress: Progress = silent) -> None:
        self.rules = Rules.of(version)
        self.dice = Random(seed)
        self.progress = progress
        self.strategies = 0
        self.games = 0
        """Games include those that test and simplify a finding."""
        self.findings: dict[Key, Finding] = {}
        self.is_interrupted = False
        self._words = Vocabulary({name: kind.__struct_fields__ for name, kind in calls_of(self.rules).items()})
        self._promising: list[Strategy] = []
        self._follow_ups: list[Strategy] = []
        self._sweep = deque([draw_baseline(self.dice)])
        """Strategies that wait for their turn: each duty that has come up, omitted."""
        self._openings = list_openings(Random(f"openings {seed}"))
        if version < tasks.OPTIONS_SINCE:
            self._openings = [strategy for strategy in self._openings if not strategy.setting.full_audit]
        self._effort = Counter[str]()
        self._seen: set[str] = set()
        self._most_sent = Counter[str]()
        """A kind of call -> how often one honest worker sent it in the last game that was followed up for that."""
        self._tried = Counter[tuple[object, ...]]()
        self._began = process_time()
        self._reported = 0.0

    @property
    def seconds(self) -> float:
        """CPU time so far."""
        return process_time() - self._began

    def explore(self) -> None:
        """Try one more strategy."""
        is_new = not self._follow_ups
        source = self._choose_source() if is_new else MUTATION
        strategy = self._choose(source) if is_new else self._follow_ups.pop()
        self.strategies += 1
        game, outcome = self.run_game(strategy)
        known = set(self.findings)
        is_suspicious = self.examine(strategy, outcome)
        if any(key[0] in (DRAWN, NARROW) for key in self.findings.keys() - known):
            self._follow_ups += pair_cheats(self.dice, strategy)
        if is_suspicious and is_new:
            self._follow_ups += vary_conditions(strategy, self._words)
        self._effort[source] += game.effort if game else CHEAP
        if game is not None:
            self._learn(strategy, game, is_suspicious)

    def _learn(self, strategy: Strategy, game: Game, is_suspicious: bool) -> None:
        """Note the duties and events that a game has shown, and whether its strategy is worth mutating."""
        duties = sorted(game.coalition.duties.difference(self._words.duties))
        self._words.duties += duties
        for duty in self.dice.sample(duties, len(duties)):
            if duty.condition != "at random":
                self._sweep += omit_duty(self.dice, strategy, duty)
        self._words.triggers[strategy.setting.election] += sorted(game.triggers)
        if is_suspicious or (game.seen - self._seen and game.effort < CHEAP):
            self._promising = [*self._promising, strategy][-PROMISING:]
        self._seen |= game.seen
        if self._is_busiest(game) and strategy.tactics:
            self._follow_ups += add_strain(strategy)

    def _is_busiest(self, game: Game) -> bool:
        """Return whether an honest worker has sent some call twice as often as in the last game of which that held."""
        is_busiest = False
        for (_, call), count in game.workload.most_common():
            if count >= max(BUSY, 2 * self._most_sent[call]):
                self._most_sent[call] = count
                is_busiest = True
        return is_busiest

    def _choose_source(self) -> str:
        """Return the source of strategies that is furthest behind its share."""
        stocks = {SWEEP: self._sweep, OPENING: self._openings, MUTATION: self._promising}
        sources = (source for source in SHARES if stocks.get(source, True))
        return min(sources, key=lambda source: self._effort[source] / SHARES[source])

    def _choose(self, source: str) -> Strategy:
        """Return the next opening, the sweep's next strategy, a mutation, or the least tried of a few random ones."""
        if source == OPENING:
            return self._openings.pop()
        if source == SWEEP:
            strategy = self._sweep.popleft()
        elif source == MUTATION:
            strategy = mutate(self.dice, self.dice.choice(self._promising), self._words)
        else:
            strategy = min((draw_strategy(self.dice, source, self._words) for _ in range(CHOICES)), key=self._rank)
            self._tried[_theme(strategy)] += 1
        return draw_options(self.dice, strategy, self._words)

    def _rank(self, strategy: Strategy) -> tuple[int, int]:
        """Order strategies by how often their theme was tried. A first try is the simplest, which is fast to test."""
        tries = self._tried[_theme(strategy)]
        return tries, 0 if tries else _complexity(strategy)

    def run_game(self, strategy: Strategy, log: Progress = silent) -> tuple[Game | None, Outcome]:
        """Play a game. An error is its outcome, also if it comes before there is a game."""
        if self.seconds >= self._reported + PROGRESS_SECONDS:
            self._reported = self.seconds
            self.progress(f"{self.games} games in {self.seconds:.0f} CPU seconds, {len(self.findings)} findings")
        self.games += 1
        try:
            game = Game(self.rules, strategy, log)
        except Exception as error:
            log(format_exc())
            return None, describe_crash(error)
        return game, game.play()

    def play(self, strategy: Strategy) -> Outcome:
        """Play a game that the search learns nothing from."""
        return self.run_game(strategy)[1]

    def examine(self, strategy: Strategy, outcome: Outcome, simplifies: bool = True) -> bool:
        """Turn what is suspicious about a game into findings. Return whether a gain showed that did not last."""
        suspicions = {_key(fault): fault for fault in suspect(outcome)}
        if any(fault.kind == POORER for fault in outcome.faults):  # the loss is a finding without the games of a test
            suspicions.pop((RICHER, "workers", ""), None)
        for key, suspicion in suspicions.items():
            if key not in self.findings and (fault := confirm(self._play_again, strategy, suspicion)):
                self._report(strategy, fault, simplifies)
        return any(key[0] == RICHER and key not in self.findings for key in suspicions)

    def _play_again(self, strategy: Strategy) -> Outcome:
        """Play a game of a statistical test. A fault that needs no statistics is a finding there, too."""
        outcome = self.play(strategy)
        for fault in outcome.faults:
            if _key(fault) not in self.findings:
                self._report(strategy, fault, simplifies=False)
        return outcome

    def _report(self, strategy: Strategy, fault: Fault, simplifies: bool) -> None:
        """Keep a finding, and print it at once, so that it outlasts a search that is interrupted."""
        finding = Finding(fault, strategy, self.games, self.seconds)
        self.findings[_key(fault)] = finding
        if simplifies and fault.kind not in BY_CHANCE:
            finding = self._simplify(finding)
            self.findings[_key(fault)] = finding
        amount = f"{finding.fault.amount / TOKEN:,.2f} SOLV" if finding.fault.amount else ""
        facts = "; ".join(filter(None, (fault.who, amount, finding.fault.detail)))
        self.progress(f"game {finding.games}, {finding.seconds:.0f} CPU seconds: {fault.kind} ({facts})")
        self.progress(f"  {replay_command(self.rules.version, finding.strategy)}")

    def _simplify(self, finding: Finding) -> Finding:
        """Leave out one thing after the other, as long as the same game shows the same fault."""
        for simpler in simplify(finding.strategy):
            for fault in self.play(simpler).faults:
                if _key(fault) == _key(finding.fault):
                    return self._simplify(finding._replace(fault=fault, strategy=simpler))
        return finding


def search(
    version: int, seed: int, games: float, seconds: float, progress: Progress = silent, cpu_time: bool = False
) -> Search:
    """Search until so many games are played, or the time is over. A test that has begun is finished.

    Ctrl-C ends the search at once, and keeps its findings.
    """
    searched = Search(version, seed, progress)
    clock = process_time if cpu_time else monotonic
    end = clock() + seconds
    try:
        while searched.games < games and clock() < end:
            searched.explore()
    except KeyboardInterrupt:
        searched.is_interrupted = True
    return searched


def replay(version: int, strategy: Strategy, log: Progress = silent) -> Search:
    """Play one strategy, log its calls and events, and test what is suspicious about it."""
    searched = Search(version, strategy.seed, log)
    searched.strategies = 1
    _, outcome = searched.run_game(strategy, log)
    searched.examine(strategy, outcome, simplifies=False)
    return searched


def run(  # noqa: PLR0913
    quick: bool,
    progress: Progress,
    seed: int = 1,
    minutes: float = 5,
    rules: int = 0,
    costs: bool = False,
    games: int = 0,
    strategy: str = "",
    cpu_time: bool = False,
) -> Report:
    """Search runtime version ``rules`` (0: the draft), or replay one ``strategy``. With ``costs``, only compare what
    honest work takes under each version. A search that only the time ends also shows what skipping replays of a full
    audit gains. Raises `BadStrategy`."""
    if costs:
        return compare(progress)
    version = rules or system.RULES_VERSION
    if strategy:
        searched = replay(version, parse_strategy(strategy), progress)
    else:
        searched = search(version, seed, games or (QUICK_GAMES if quick else inf), 60 * minutes, progress, cpu_time)

    findings = list(searched.findings.values())
    lines = [_describe(version, finding) for finding in findings]
    figures: dict[str, Any] = {
        "rules": version,
        "seed": seed,
        "games": searched.games,
        "strategies": searched.strategies,
        "cpu_seconds": round(searched.seconds),
        "interrupted": searched.is_interrupted,
        "lines": lines,
    }
    tables = [_tabulate(findings)] if findings else []
    remarks = [f"{number}: {line['replay']}" for number, line in enumerate(lines, 1)]
    effort = f"{searched.games:,} games on runtime version {version} in {searched.seconds:.0f} CPU seconds"
    remarks.append(f"{effort}: {len(findings)} findings")
    if searched.is_interrupted:
        remarks.append("The search was interrupted before its time was up.")
    if version < system.RULES_VERSION:
        remarks.append(f"This is not the newest runtime: --rules {system.RULES_VERSION} searches that one.")
    if version >= tasks.OPTIONS_SINCE and not (strategy or games or searched.is_interrupted):
        played = play_skipping(searched.rules, seed, SKIPPING_GAMES // 4 if quick else SKIPPING_GAMES)
        tables.append(skipping_table(played))
        figures["skipping"] = [skipping._asdict() for skipping in played]
    return Report("profit", figures, tuple(tables), tuple(remarks))


def _describe(version: int, finding: Finding) -> dict[str, Any]:
    """Return a finding as ``--json`` prints it."""
    return finding.fault._asdict() | {
        "strategy": finding.strategy.describe(),
        "replay": replay_command(version, finding.strategy),
        "games": finding.games,
        "cpu_seconds": round(finding.seconds),
    }


def _tabulate(findings: Sequence[Finding]) -> Table:
    rows = []
    for number, finding in enumerate(findings, 1):
        fault = finding.fault
        amount = f"{fault.amount / TOKEN:,.2f}" if fault.amount else ""
        rows.append((str(number), fault.kind, fault.who, amount, fault.detail, finding.strategy.describe()))
    return Table("Findings", (">", "finding", "who", ">SOLV", "detail", "strategy"), tuple(rows))
