"""An agent-based market in which participants play best responses to observed behaviour, over many tasks.

Solvers may skip any part of a task. Verifiers may pass audits without a replay, and claim their own jackpots through
Sybil accounts (puppets). Whistleblowers may stay out, join, or use several accounts. In each round the runtime's
functions draw the workers, the audited segments and the forced errors, and fill and empty the pot. Then one participant
of each role updates its strategy (fictitious play, Brown 1951). If no pure strategy is best, the frequencies converge
to the mixed equilibrium.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

from solvent.bench.market.economics.incentives import (
    Beliefs,
    Job,
    cheating_gain,
    checking_income,
    count_chances,
    verifying_income,
)
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets.proofs.draw import draw_segments
from solvent.runtime.pallets.proofs.rewards import jackpot_share, offered_jackpot, spoils_share
from solvent.runtime.pallets.proofs.witness import is_forced
from solvent.runtime.pallets.workers.draws import Ask, choose_solver, choose_verifiers
from solvent.runtime.trees import hash_tagged

MEMORY = 1 / 150
"""The latest round's weight in the moving averages of observed behaviour."""
PUPPETS, IDENTITIES = (0, 1, 2), (0, 1, 2)
PRICE = 1_000_000
"""The price limit per unit of gas; asks are below it."""


@dataclass
class Person:
    """A participant. ``cost`` is a share of the most that its work pays. Mutable: ``plan`` changes.

    ``plan`` is a solver's number of false segments, a verifier's puppets, or a whistleblower's accounts. ``shown`` is
    how often others have recently seen it work.
    """

    account: bytes
    cost: float
    plan: int
    replays: bool = True
    shown: float = 0.0
    income: float = 0.0
    jobs: int = 0


@dataclass
class Round:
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

    job: Job
    seed: int
    solvers: list[Person] = field(default_factory=list)
    verifiers: list[Person] = field(default_factory=list)
    checkers: list[Person] = field(default_factory=list)
    pot: int = 0
    stamped: float = 0.5
    puppets: list[float] = field(default_factory=lambda: [1.0, 0.0, 0.0])

    @classmethod
    def open(cls, job: Job, seed: int, people: int = 12) -> Market:
        """Open a new chain with an empty pot, half of whose verifiers and solvers begin by cheating."""
        dice = random.Random(seed)

        def crowd(kind: str, low: float, high: float) -> list[Person]:
            names = (hash_tagged(b"solvent:bench", f"{kind} {number}".encode()) for number in range(people))
            return [Person(name, dice.uniform(low, high), 0) for name in names]

        market = cls(job, seed, crowd("solver", 0.4, 0.95), crowd("verifier", 0.4, 0.95), crowd("checker", 0.5, 1.0))
        for number in range(0, people, 2):
            market.solvers[number].plan = job.segments // 2
            market.verifiers[number].replays = False
        return market

    def beliefs(self, without: Person | None = None) -> Beliefs:
        """Return what a participant expects of all others."""
        others = [one.shown for one in self.checkers if one is not without and one.shown > 0.001]
        return Beliefs(self.stamped, count_chances(others), self.puppets)

    def play(self, number: int) -> Round:
        """Simulate one task, from the solver's draw to the last payment, then update strategies."""
        job, market = self.job, self.job.market
        dice = hash_tagged(b"solvent:bench", f"{self.seed} {number}".encode())
        asks = [Ask(int(one.cost * PRICE), one.account, job.stake) for one in self.solvers]
        choice = choose_solver(asks, PRICE, dice)
        assert choice is not None
        solver = next(one for one in self.solvers if one.account == choice.account)
        bad = frozenset(random.Random(dice).sample(range(1, job.segments + 1), solver.plan))
        jackpot = offered_jackpot(job.audit_fee, self.pot, market)
        offers = [Ask(PRICE, one.account, job.stake) for one in self.verifiers]
        drawn = choose_verifiers(offers, PRICE, job.verifiers, dice)
        active = [one for one in self.checkers if one.plan]
        caught, stamped = False, 0
        for account in drawn:
            verifier = next(one for one in self.verifiers if one.account == account)
            segments = draw_segments(hash_tagged(b"solvent:draw", dice + account), job.segments + 1, job.audits)
            caught |= not bad.isdisjoint(segments) and (verifier.replays or bool(active))
            stamped += not verifier.replays
            self._settle_audit(verifier, active, jackpot, is_forced(account, dice, market.forced_rarity))
        paid = job.fee * choice.price // PRICE
        saved = job.fee * solver.cost * len(bad) / job.segments
        lost = job.stake - spoils_share(job.stake, 2)
        solver.income += -lost if caught else paid - job.fee * solver.cost + saved
        solver.jobs += 1
        self._remember(dice)
        return Round(bool(bad), caught, stamped, len(active), jackpot, self.pot)

    def _settle_audit(self, verifier: Person, active: list[Person], jackpot: int, forced: bool) -> None:
        """Pay or slash a verifier, and the whistleblowers that replayed its audit."""
        job, market = self.job, self.job.market
        stake, commits = job.verifier_stake, sum(one.plan for one in active)
        share = 0
        verifier.jobs += 1
        if not verifier.replays and active:
            verifier.income -= stake
            share = job.refuting_reward(commits)
        else:
            verifier.income += job.audit_fee * (1 - verifier.cost * verifier.replays)
            self.pot += parts_of(job.audit_fee, market.jackpot_share)
            if forced and commits + verifier.plan:
                share = jackpot_share(jackpot, commits + verifier.plan)
                self.pot -= share * (commits + verifier.plan)
                verifier.income += verifier.plan * (share - market.witness_fee)
        for one in active:
            found = forced or not verifier.replays
            one.income += one.plan * (share - market.witness_fee * found) - one.cost * job.audit_fee
            one.jobs += 1

    def _remember(self, dice: bytes) -> None:
        """Update the observed behaviour, and let one participant of each role choose its strategy again."""
        stamping = sum(not one.replays for one in self.verifiers) / len(self.verifiers)
        self.stamped += MEMORY * (stamping - self.stamped)
        for count in PUPPETS:
            having = sum(one.plan == count for one in self.verifiers) / len(self.verifiers)
            self.puppets[count] += MEMORY * (having - self.puppets[count])
        for one in self.checkers:
            one.shown += MEMORY * (bool(one.plan) - one.shown)
        thinker = random.Random(dice + b"second thoughts")
        self._choose_cheat(thinker.choice(self.solvers))
        self._choose_audit(thinker.choice(self.verifiers))
        self._choose_checks(thinker.choice(self.checkers))

    def _choose_cheat(self, solver: Person) -> None:
        job, beliefs = self.job, self.beliefs()
        gain = parts_of(job.fee, job.market.outside_gain)
        options = (0, 1, max(1, job.segments // 10), job.segments // 2, job.segments)
        solver.plan = max(options, key=lambda bad: cheating_gain(job, bad, beliefs, gain) if bad else 0.0)

    def _choose_audit(self, verifier: Person) -> None:
        job, beliefs = self.job, self.beliefs()
        jackpot, cost = offered_jackpot(job.audit_fee, self.pot, job.market), verifier.cost * job.audit_fee
        options = [(replays, puppets) for replays in (True, False) for puppets in PUPPETS]
        best = max(options, key=lambda plan: verifying_income(job, cost, plan[0], plan[1], jackpot, beliefs))
        verifier.replays, verifier.plan = best

    def _choose_checks(self, checker: Person) -> None:
        job, beliefs = self.job, self.beliefs(without=checker)
        jackpot, cost = offered_jackpot(job.audit_fee, self.pot, job.market), checker.cost * job.audit_fee
        checker.plan = max(IDENTITIES, key=lambda count: checking_income(job, cost, count, jackpot, beliefs))


def drawn_share(identities: int, draws: int = 2000, others: int = 11) -> tuple[float, float]:
    """Return how often a twelfth of all stake with the lowest ask is drawn as solver and as verifier, if it is split
    among ``identities`` accounts."""
    parts = 2520  # divisible by every number of identities up to ten
    mine = [Ask(1, bytes([number]) * 32, parts // identities) for number in range(identities)]
    asks = [*mine, *(Ask(10 + number, bytes([100 + number]) * 32, parts) for number in range(others))]
    own = {ask.account for ask in mine}
    solved = verified = 0
    for number in range(draws):
        dice = hash_tagged(b"solvent:bench", f"split {number}".encode())
        choice = choose_solver(asks, PRICE, dice)
        solved += choice is not None and choice.account in own
        verified += choose_verifiers(asks, PRICE, 1, dice)[0] in own
    return solved / draws, verified / draws


@dataclass(frozen=True)
class Outcome:
    """A simulation's averages over its second half. Shares are fractions of 1, and amounts are in audit fees."""

    job: Job
    beliefs: Beliefs
    rounds: list[Round]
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
