"""An agent-based market in which participants play best responses to observed behaviour, over many tasks.

Solvers may skip any part of a task. Verifiers may pass audits without a replay, and claim their own jackpots through
Sybil accounts. Whistleblowers may stay out, join, or use several accounts. In each round the runtime's
functions draw the workers, the audited segments and the forced errors, and fill and empty the pot. Then one participant
of each role updates its strategy (fictitious play, Brown 1951). If no pure strategy is best, the frequencies converge
to the mixed equilibrium.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

from solvent.bench.market.economics.incentives import (
    Beliefs,
    TaskKind,
    cheating_gain,
    checking_income,
    count_chances,
    verifying_income,
)
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets.proofs.draw import draw_segments
from solvent.runtime.pallets.proofs.rewards import jackpot_share, offered_jackpot
from solvent.runtime.pallets.proofs.witness import is_forced
from solvent.runtime.pallets.workers.draws import Ask, choose_solver, choose_verifiers
from solvent.runtime.trees import hash_tagged

AVERAGING_WEIGHT = 1 / 150
"""The latest round's weight in the moving averages of observed behaviour."""
SYBILS = (0, 1, 2)
IDENTITIES = (0, 1, 2)
PRICE = 1_000_000
"""The price limit per unit of gas; asks are below it."""


@dataclass
class Participant:
    """A participant. ``cost`` is a share of the most that its work pays. Mutable: ``strategy`` changes.

    ``strategy`` is a solver's number of false segments, a verifier's sybils, or a whistleblower's accounts. ``shown``
    is how often others have recently seen it work.
    """

    account: bytes
    cost: float
    strategy: int
    replays: bool = True
    shown: float = 0.0
    income: float = 0.0
    jobs: int = 0


@dataclass
class TaskResult:
    """The result of one task."""

    cheated: bool
    caught: bool
    stamped: int
    checkers: int
    jackpot: int
    pot: int


@dataclass
class Market:
    """The participants, the pot and the random seed. Mutable."""

    job: TaskKind
    seed: int
    solvers: list[Participant] = field(default_factory=list)
    verifiers: list[Participant] = field(default_factory=list)
    checkers: list[Participant] = field(default_factory=list)
    pot: int = 0
    stamped: float = 0.5
    sybils: list[float] = field(default_factory=lambda: [1.0, 0.0, 0.0])

    @classmethod
    def open(cls, job: TaskKind, seed: int, population: int = 12) -> Market:
        """Open a new chain with an empty pot, half of whose verifiers and solvers begin by cheating."""
        rng = random.Random(seed)

        def crowd(kind: str, low: float, high: float) -> list[Participant]:
            names = (hash_tagged(b"solvent:bench", f"{kind} {number}".encode()) for number in range(population))
            return [Participant(name, rng.uniform(low, high), 0) for name in names]

        market = cls(job, seed, crowd("solver", 0.4, 0.95), crowd("verifier", 0.4, 0.95), crowd("checker", 0.5, 1.0))
        for number in range(0, population, 2):
            market.solvers[number].strategy = job.segments // 2
            market.verifiers[number].replays = False
        return market

    def beliefs(self, without: Participant | None = None) -> Beliefs:
        """Return what a participant expects of all others."""
        others = [checker.shown for checker in self.checkers if checker is not without and checker.shown > 0.001]
        return Beliefs(self.stamped, count_chances(others), self.sybils)

    def play(self, number: int) -> TaskResult:
        """Simulate one task, from the solver's draw to the last payment, then update strategies."""
        job = self.job
        market = job.market
        beacon = hash_tagged(b"solvent:bench", f"{self.seed} {number}".encode())
        asks = [Ask(int(solver.cost * PRICE), solver.account, job.stake) for solver in self.solvers]
        choice = choose_solver(asks, PRICE, beacon)
        assert choice is not None
        solver = _find(self.solvers, choice.account)
        false_segments = frozenset(random.Random(beacon).sample(range(1, job.segments + 1), solver.strategy))

        jackpot = offered_jackpot(job.audit_fee, self.pot, market)
        offers = [Ask(PRICE, verifier.account, job.stake) for verifier in self.verifiers]
        active = [checker for checker in self.checkers if checker.strategy]
        caught = False
        stamped = 0
        for account in choose_verifiers(offers, PRICE, job.verifiers, beacon):
            verifier = _find(self.verifiers, account)
            segments = draw_segments(hash_tagged(b"solvent:draw", beacon + account), job.segments + 1, job.audits)
            if (verifier.replays or active) and not false_segments.isdisjoint(segments):
                caught = True
            if not verifier.replays:
                stamped += 1
            self._settle_audit(verifier, active, jackpot, is_forced(account, beacon, market.forced_rarity))

        if caught:
            solver.income -= job.stake_lost
        else:
            paid = job.fee * choice.price // PRICE
            saved = job.fee * solver.cost * len(false_segments) / job.segments
            solver.income += paid - job.fee * solver.cost + saved
        solver.jobs += 1
        self._update_strategies(beacon)
        return TaskResult(bool(false_segments), caught, stamped, len(active), jackpot, self.pot)

    def _settle_audit(self, verifier: Participant, active: list[Participant], jackpot: int, forced: bool) -> None:
        """Pay or slash a verifier, and the whistleblowers that replayed its audit."""
        job = self.job
        market = job.market
        commits = sum(checker.strategy for checker in active)
        share = 0
        verifier.jobs += 1
        if not verifier.replays and active:
            verifier.income -= job.verifier_stake
            share = job.refuting_reward(commits)
        else:
            replay_cost = verifier.cost if verifier.replays else 0.0
            verifier.income += job.audit_fee * (1 - replay_cost)
            self.pot += parts_of(job.audit_fee, market.jackpot_share)
            winners = commits + verifier.strategy
            if forced and winners:
                share = jackpot_share(jackpot, winners)
                self.pot -= share * winners
                verifier.income += verifier.strategy * (share - market.witness_fee)
        # Whistleblowers bet only if the witness differs from their own.
        bet_fee = market.witness_fee if forced or not verifier.replays else 0
        for checker in active:
            checker.income += checker.strategy * (share - bet_fee) - checker.cost * job.audit_fee
            checker.jobs += 1

    def _update_strategies(self, beacon: bytes) -> None:
        """Update the observed behaviour, and let one participant of each role choose its strategy again."""
        stamping = [verifier for verifier in self.verifiers if not verifier.replays]
        self.stamped += AVERAGING_WEIGHT * (len(stamping) / len(self.verifiers) - self.stamped)
        counts = [verifier.strategy for verifier in self.verifiers]
        for count in SYBILS:
            self.sybils[count] += AVERAGING_WEIGHT * (counts.count(count) / len(counts) - self.sybils[count])
        for checker in self.checkers:
            activity = 1.0 if checker.strategy else 0.0
            checker.shown += AVERAGING_WEIGHT * (activity - checker.shown)
        rng = random.Random(beacon + b"second thoughts")
        self._choose_cheat(rng.choice(self.solvers))
        self._choose_audit(rng.choice(self.verifiers))
        self._choose_checks(rng.choice(self.checkers))

    def _choose_cheat(self, solver: Participant) -> None:
        job = self.job
        beliefs = self.beliefs()
        gain = parts_of(job.fee, job.market.outside_gain)
        options = (0, 1, max(1, job.segments // 10), job.segments // 2, job.segments)
        solver.strategy = max(options, key=lambda bad: cheating_gain(job, bad, beliefs, gain) if bad else 0.0)

    def _choose_audit(self, verifier: Participant) -> None:
        job = self.job
        beliefs = self.beliefs()
        jackpot = offered_jackpot(job.audit_fee, self.pot, job.market)
        cost = verifier.cost * job.audit_fee
        options = [(replays, sybils) for replays in (True, False) for sybils in SYBILS]
        best = max(options, key=lambda option: verifying_income(job, cost, option[0], option[1], jackpot, beliefs))
        verifier.replays, verifier.strategy = best

    def _choose_checks(self, checker: Participant) -> None:
        job = self.job
        beliefs = self.beliefs(without=checker)
        jackpot = offered_jackpot(job.audit_fee, self.pot, job.market)
        cost = checker.cost * job.audit_fee
        checker.strategy = max(IDENTITIES, key=lambda count: checking_income(job, cost, count, jackpot, beliefs))


def _find(participants: list[Participant], account: bytes) -> Participant:
    return next(participant for participant in participants if participant.account == account)


def drawn_share(identities: int, draws: int = 2000, others: int = 11) -> tuple[float, float]:
    """Return how often a twelfth of all stake with the lowest ask is drawn as solver and as verifier, if it is split
    among ``identities`` accounts."""
    stake = 2520  # divisible by every number of identities up to ten
    own_asks = [Ask(1, bytes([number]) * 32, stake // identities) for number in range(identities)]
    asks = [*own_asks, *(Ask(10 + number, bytes([100 + number]) * 32, stake) for number in range(others))]
    own = {ask.account for ask in own_asks}
    solved = 0
    verified = 0
    for number in range(draws):
        beacon = hash_tagged(b"solvent:bench", f"split {number}".encode())
        choice = choose_solver(asks, PRICE, beacon)
        if choice is not None and choice.account in own:
            solved += 1
        if choose_verifiers(asks, PRICE, 1, beacon)[0] in own:
            verified += 1
    return solved / draws, verified / draws


@dataclass(frozen=True)
class MarketAverages:
    """A simulation's averages over its second half. Shares are fractions of 1, and amounts are in audit fees."""

    job: TaskKind
    beliefs: Beliefs
    rounds: list[TaskResult]
    cheated: float
    stamped: float
    checkers: float
    income_to_cost: float
    """Whistleblowers' income per unit of replay cost; 0 if none replayed."""
    verifier_income: float
    pot: float
    """The pot's mean balance, as a share of the balance that full jackpots need."""
    pot_change: float
    """The pot's balance at the end, divided by that in the middle."""
