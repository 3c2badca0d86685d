"""One short game: a task among people of whom some belong together, and who is poorer or richer in the end.

A *line of play* is how the game starts, who belongs to the coalition, and its moves: where these people leave what
honest ones do. The same line plays the same game, so a shorter one can be tried. Honest workers may be away, too, for
half of the time that a dispute leaves them.

Work is worth what it pays, so that honest work leaves nobody richer, and it does not matter who is drawn. Errors are
never forced; what they would pay is counted as expected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, NamedTuple

from solvent.bench.market import profit_groups, profit_votes
from solvent.bench.market.profit_chain import FASTER, TOKEN, Chain, Rules, account, found_chain
from solvent.bench.market.profit_people import challenge, demands, duties, hidden_bet
from solvent.bench.market.profit_scene import (
    ASK,
    BOND,
    FALSE,
    HOLDERS,
    NAMES,
    PEOPLE,
    SOLVERS,
    STRANGER,
    SUBMITTER,
    VERIFIERS,
    WATCHMAN,
    Act,
    Scene,
    Truth,
)
from solvent.bench.market.profit_tasks import Start, spec_of, submission_of
from solvent.bench.market.profit_tolerant import challenge_report, lies
from solvent.runtime.codec import Record
from solvent.runtime.pallets.tasks import task_id

FORTUNE, PURSE = 100_000 * TOKEN, 60 * TOKEN
LONGEST = 600
RARITY = 20


ACTS = (
    *("away", "late", "decline", "cancel", "pause", "unbond", "lie", "misstate", "make up", "accuse"),
    *("demand", "challenge", "bet"),
    *profit_votes.ACTS,
    *profit_groups.ACTS,
)
"""All that people do beside what is due; `Game.perform` says what each is."""


class Move(NamedTuple):
    """Somebody leaves the path of honest people, at a moment of an attempt."""

    attempt: int
    moment: str
    who: str
    act: str


class Line(NamedTuple):
    """A line of play."""

    seed: int
    start: Start
    coalition: tuple[str, ...]
    moves: tuple[Move, ...]


class Finding(NamedTuple):
    """What should not have come of a line: ``kind`` says what, ``who`` is concerned, by so many units."""

    kind: str
    who: str
    amount: int


Player = Callable[[Scene, Move, tuple[str, ...]], str]
"""Chooses one of the acts that are open to somebody at a moment, or none."""


def nobody(scene: Scene, move: Move, options: tuple[str, ...]) -> str:
    """A `Player` that leaves everybody honest."""
    return ""


@cache
def rules_of(version: int, faster: int = FASTER) -> Rules:
    return Rules(version, faster)


@cache
def prepared(rules: Rules, seed: int, is_available: bool, is_stacked: bool) -> Chain:
    """A chain on which everybody has what its role takes, and on which the plainest task has settled if another one
    shall go on from there."""
    if is_stacked:
        game = Game(rules, Line(seed, Start(is_available=is_available), (), ()), nobody)
        game.play()
        assert game.scene.task.status == "settled", "an honest task ended otherwise"
        return game.chain
    balances = dict.fromkeys((*PEOPLE, *HOLDERS), FORTUNE) | {"//Alice": 2 * FORTUNE}
    chain = found_chain(rules, seed, balances, is_available)
    ctx = chain.begin()
    for role, people in (("solver", SOLVERS), ("verifier", VERIFIERS)):
        for who in people:
            assert chain.act(ctx, who, rules.workers.Register(role, BOND, ASK, 8))
    for who in HOLDERS if is_available else ():
        assert chain.act(ctx, who, rules.blobs.RegisterHolder(BOND))
    profit_groups.declare(rules, chain, ctx)
    profit_votes.hold_vote(rules, ctx)
    chain.end(ctx)
    return chain


class Game:
    """A task from its submission to its end. Mutable."""

    def __init__(self, rules: Rules, line: Line, player: Player) -> None:
        self.rules, self.line, self.player = rules, line, player
        found = prepared(rules, line.seed, line.start.is_available, line.start.is_stacked)
        self.chain = Chain(self.rules, found.backend.entries, found.head)
        self.moves: list[Move] = []
        self.away: dict[str, int] = {}
        """Somebody who is not there -> until which block."""
        self.was_away: set[str] = set()
        self.is_carried = False
        """Whether a vote takes effect in the next block."""
        self.seen: set[Move] = set()
        self.work: dict[str, int] = dict.fromkeys(PEOPLE, 0)
        """What the work is worth that somebody did."""
        self.fees: dict[str, int] = dict.fromkeys(PEOPLE, 0)
        """The fees of the jobs that somebody was away from."""
        spec = spec_of(line.start, task_id(spec_of(Start())) if line.start.is_stacked else b"")
        self.scene = Scene(self.rules, self.chain.state, task_id(spec), Truth(line.start.has_data))
        call = self.rules.tasks.Submit(*submission_of(spec))
        if line.start.is_closed and rules.version > 1:
            call = profit_groups.submit_for_all(rules, self.chain.state, call)
        ctx = self.chain.begin()
        balances, treasury = self.rules.balances, self.rules.treasury
        balances.transfer(ctx, account("//Alice"), treasury.POT, max(line.start.pot, 1) * TOKEN)
        if line.start.is_poor:
            balances.transfer(ctx, account(WATCHMAN), account("//Alice"), FORTUNE - PURSE)
        for who in (*SOLVERS, *VERIFIERS) if line.start.is_short else ():
            balances.transfer(ctx, account(who), account("//Alice"), balances.spendable(ctx.state, account(who)))
        self.before = {who: self.owned(who, ctx.state) for who in PEOPLE}
        assert self.act(ctx, SUBMITTER, call), "the submission failed"
        self.end(ctx)

    def owned(self, who: str, state: Any) -> int:
        units = self.rules.balances.account(state, account(who))
        return int(units.free + units.held)

    def act(self, ctx: Any, who: str, args: Record) -> bool:
        """Let somebody make a call; returns whether it succeeded."""
        return self.chain.act(ctx, who, args)

    def end(self, ctx: Any) -> None:
        """End a block."""
        self.chain.end(ctx)
        self.scene.state = self.chain.state

    def play(self) -> list[Finding]:
        """Play until the task is over; returns what is wrong about the outcome."""
        for _ in range(LONGEST * FASTER // self.rules.faster):
            if self.scene.task.status in ("settled", "failed", "cancelled", "expired"):
                break
            self.step()
        else:
            return [Finding("never ends", SUBMITTER, 0)]
        for _ in range(5):
            self.end(self.chain.begin())
        return list(judge(self))

    def step(self) -> None:
        """One block: people choose, do what is due, and disputes end."""
        scene, chain = self.scene, self.chain
        if scene.task.status == "assigned":
            scene.truth.forget()
        chances = (Move(scene.task.attempt, moment, who, "") for moment, who in scene.moments())
        todo = [(*act, 0) for chance in chances for act in self.choose(chance)]
        due = [act for act in duties(scene) if not self.is_away(act[0])]
        todo += [(who, args, self.worth(who, args)) for who, args in due]
        ctx = chain.begin()
        scene.state = ctx.state
        if self.is_carried:
            profit_votes.carry(self.rules, ctx)
            self.is_carried = False
        for who, args, worth in todo:
            if self.act(ctx, who, args):
                self.work[who] = self.work.get(who, 0) + worth
        self.hold_court(ctx)
        self.end(ctx)

    def worth(self, who: str, args: Any) -> int:
        """What the work is worth that was done before somebody can say this."""
        kind, task, truth, is_unseen = type(args).__name__, self.scene.task, self.scene.truth, self.line.start.is_poor
        if kind == "RegisterProof" and (is_unseen or not truth.wrong):
            return int(task.estimate.gas * task.price)
        if kind == "SubmitVerdict" and who not in truth.accusing:
            (audit,) = [one for one in self.scene.board.audits if one.verifier == account(who)][-1:]
            segments = self.rules.proofs.audit_segments(task.spec, audit, args.secret)
            is_provable = self.scene.is_tolerant or self.rules.proofs.witnessed_steps(task.spec, segments)
            if who in truth.made_up and not is_unseen and is_provable:
                return 0  # of segments without inner steps no witness proves a replay, which clients avoid
            gas = self.rules.tasks.replayed_gas(task.spec, task.estimate, segments)
            return int(min(gas, task.estimate.audit_gas) * task.spec.price_limit)
        if isinstance(args, self.rules.reports.Submit) and args.segment in truth.wrong and who not in truth.made_up:
            # An accusation ends the audit, so that there will be no verdict.
            done = (*range(self.rules.tasks.first_segment(task.spec), 1), args.segment)
            return int(self.rules.tasks.replayed_gas(task.spec, task.estimate, done) * task.spec.price_limit)
        if isinstance(args, self.rules.profiles.Submit) and (is_unseen or not lies(self.scene, account(who), 1)):
            return int(task.estimate.profile_fee)
        return 0

    def is_away(self, who: str) -> bool:
        return self.away.get(who, 0) > self.chain.head.number

    # --- moves

    def choose(self, move: Move) -> Iterator[Act]:
        """What somebody does of its own will at a moment, if that is new."""
        if move in self.seen:
            return
        self.seen.add(move)
        options = self.options(move.who, move.moment)
        act = self.player(self.scene, move, options) if options else ""
        if act:
            self.moves.append(move._replace(act=act))
            yield from self.perform(move.who, act)

    def options(self, who: str, moment: str) -> tuple[str, ...]:
        """The acts that are open to somebody."""
        task, board, is_profiler = self.scene.task, self.scene.board, self.scene.profiler == who
        is_solver = task.solver == account(who)
        audit = next((one for one in board.audits if one.verifier == account(who)), None) if board else None
        has_job = is_solver or is_profiler or audit is not None
        if who not in self.line.coalition:
            can_miss = who not in (SUBMITTER, WATCHMAN) and has_job and not self.was_away
            return ("away",) if can_miss else ()
        found = []
        if who == SUBMITTER and moment in ("profiling", "pooled", "assigned", "training"):
            found += ["cancel"]
        if who == SUBMITTER and self.line.start.is_closed and self.rules.version > 1:
            found += ["lock out"]
        if has_job:
            found += ["away", "late"]
        if (is_solver and moment == "assigned") or is_profiler or (audit is not None and moment == "auditing"):
            found += ["decline"]
        if is_solver and moment == "training":
            found += ["lie", "misstate"] if self.scene.is_tolerant else ["lie"]
        if who in VERIFIERS and moment in ("assigned", "training", "searching"):
            found += ["pause"]
        if has_job and self.spare(who) > 0:
            found += ["unbond"]
        if is_profiler or (audit is not None and moment == "auditing"):
            found += ["make up", "accuse"]
        if moment == "audit opened" and self.line.start.is_available:
            found += ["demand"]
        if board is not None and not is_solver and audit is None:
            found += ["challenge", "bet"] if moment == "window" else []
            found += ["demand"] if self.line.start.is_available else []
        return (*found, *profit_votes.options(self.scene, who))

    def perform(self, who: str, act: str) -> Iterator[Act]:
        """Leave the path of honest people."""
        scene, rules, truth, now = self.scene, self.rules, self.scene.truth, self.chain.head.number
        name, clock = scene.name, rules.figures(True)["disputes"]["clock_blocks"]
        if act in ("away", "late"):
            is_ours = who in self.line.coalition
            self.away[who] = now + (3 if act == "late" else 2 * clock if is_ours else clock // 2)
            self.was_away.add(who)
            self.fees[who] += self.fee(who)
        elif act == "decline":
            where = rules.tasks if who in SOLVERS else rules.profiles if scene.profile else rules.proofs
            if hasattr(where, "Decline"):
                yield who, where.Decline(name)
        elif act == "cancel":
            yield who, rules.tasks.Cancel(name)
        elif act == "lie":
            # Every audit of a tolerant task looks at the first of the largest steps: no lot decides who is caught.
            truth.wrong |= {1 if scene.is_tolerant else 2}
        elif act == "misstate":
            truth.wrong |= {1}
            truth.misstated |= {1}
        elif act == "make up":
            truth.made_up.add(who)
        elif act == "accuse":
            truth.accusing.add(who)
        elif act == "lock out":
            yield profit_groups.lock_out(scene, self.line.coalition)
        elif act == "carry":
            self.is_carried = True
        elif act in profit_votes.ACTS:
            yield from profit_votes.perform(scene, who, act)
        elif act == "pause":
            yield who, rules.workers.SetAsk("verifier", 1, 0)
        elif act == "unbond":
            yield who, rules.workers.Unbond("solver" if who in SOLVERS else "verifier", self.spare(who))
        elif act == "demand":
            yield from demands(scene, who)
        elif act == "challenge":
            audit = next((one for one in scene.board.audits if one.status == "passed"), None)
            is_about_report = scene.is_tolerant and audit is not None
            yield challenge_report(scene, who, audit) if is_about_report else challenge(scene, who, 1)
        elif act == "bet":
            for audit in scene.board.audits:
                if audit.status == "passed":
                    hidden = hidden_bet(scene, audit, who, FALSE)
                    yield who, rules.jackpot.Commit(name, audit.verifier, hidden)

    def spare(self, who: str) -> int:
        """The most that somebody at work can take out of its bond."""
        role, workers = "solver" if who in SOLVERS else "verifier", self.rules.workers
        worker = workers.require_worker(self.scene.state, account(who), role)
        return int(worker.bond - max(worker.locked, workers.parameters(self.scene.state).minimum_bond))

    def fee(self, who: str) -> int:
        """What it may cost somebody to be away now: the fee of its job. A verifier that still owes its witness, or the
        dispute about what it failed, has not delivered its replay and is not paid for that either."""
        estimate, moments = self.scene.task.estimate, self.scene.moments()
        if ("audit called", who) in moments or ("audit failed", who) in moments:
            return 2 * int(estimate.verifier_fee)
        if who in SOLVERS:
            return int(estimate.gas * self.scene.task.price)
        return int(estimate.profile_fee if self.scene.profile else estimate.verifier_fee)

    # --- the court

    def hold_court(self, ctx: Any) -> None:
        """End the disputes in which the defender speaks, as the game would. The others are left to its clock."""
        outcome, disputes = self.rules.module("pallets.disputes.outcome"), self.rules.disputes
        party = self.rules.module("dispute.moves").Party
        for number, found in list(disputes.DISPUTES.items(ctx.state)):
            if found.status != "open" or self.is_away(NAMES[found.defender]):
                continue
            is_false = self.is_false(found)
            loser = party.DEFENDER if is_false and not self.is_away(NAMES[found.challenger]) else party.CHALLENGER
            _, game = outcome.require_open(ctx.state, number)
            with ctx.transaction():
                outcome.resolve(ctx, number, found, outcome.silence(game, loser))

    def is_false(self, dispute: Any) -> bool:
        """Whether the claim in dispute is false."""
        disputes, truth = self.rules.disputes, self.scene.truth
        if dispute.kind in (disputes.REPORT, disputes.PROFILE):
            return lies(self.scene, dispute.defender, dispute.segment)
        if dispute.kind == disputes.MAGNITUDE:
            return dispute.segment in truth.misstated
        if dispute.kind == disputes.WITNESS:
            return NAMES[dispute.defender] in truth.made_up
        return dispute.segment in truth.wrong


# --- the outcome


def judge(game: Game) -> Iterator[Finding]:
    """What is wrong about how a game ended."""
    scene, state, line = game.scene, game.chain.state, game.line
    task = scene.task
    left = {who: game.owned(who, state) - game.before[who] - game.work[who] for who in PEOPLE}
    slack = TOKEN // 10
    for who in (*SOLVERS, *VERIFIERS, WATCHMAN, STRANGER):
        if who not in line.coalition and left[who] < -slack - game.fees[who]:
            yield Finding("an honest worker is poorer", who, -left[who])
    listing = task.estimate.listing_fee
    profile = task.estimate.profile_fee * 102 // 100  # with the treasury's share
    stated = task.estimate.escrow if task.status == "settled" else listing + profile
    if SUBMITTER not in line.coalition and left[SUBMITTER] < -stated - slack:
        yield Finding("a submitter pays more than the price", SUBMITTER, -left[SUBMITTER] - stated)
    free, promised = unearned_jackpots(game)
    gain = sum(left[who] for who in line.coalition)
    if line.coalition and gain > slack:
        yield Finding("a coalition earns by it", ", ".join(line.coalition), gain)
    if free > slack:
        yield Finding("a jackpot takes no replay", STRANGER, free)
    paid = sum(one.amount for one in task.payments if one.role == "jackpot")
    if promised > paid + slack:
        yield Finding("the pot empties", "the pot", promised - paid)


def unearned_jackpots(game: Game) -> tuple[int, int]:
    """What forced errors of the settled audits pay on average: where no replay is needed to find them, and in all."""
    scene, free, promised = game.scene, 0, 0
    board = game.rules.proofs.AUDITS.get(game.chain.state, scene.name)
    if scene.task.status != "settled" or board is None:
        return 0, 0
    for audit in board.audits:
        if audit.status == "passed":
            promised += audit.jackpot // RARITY
            if not game.rules.proofs.witnessed_steps(scene.task.spec, audit.segments):
                free += audit.jackpot // RARITY
    return free, promised
