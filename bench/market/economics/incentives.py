"""Expected payoff of each behaviour in one task, given the runtime's rules and what the other participants do.

Rewards, stakes and shares come from the runtime; only probabilities are computed here. Assumptions favour the cheater:
an accomplice of a caught worker is one of two challengers and gets that share of the stake, and verifiers have Sybil
accounts that know both witnesses and share every jackpot. Whistleblowers and honest verifiers are credited
with none of a solver's stake, although they get the other share.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from math import comb

from solvent.runtime.market_parameters import MarketParameters, parts_of
from solvent.runtime.pallets.proofs.rewards import compute_winner_share, jackpot_share
from solvent.runtime.pallets.tasks.stakes import enough_audits, solver_stake
from solvent.runtime.parameters import TOKEN


@dataclass(frozen=True)
class TaskKind:
    """A kind of task. ``fee`` is the solver's pay, in units. No worker's cost exceeds its pay."""

    market: MarketParameters
    segments: int = 100
    verifiers: int = 1
    fee: int = 100 * TOKEN
    max_audits: int = 0
    """Audited segments per verifier. 0 means three, or as many as the default stake requires."""
    tolerant: bool = False
    """Whether verifiers report distances instead of comparing bits (docs/design/tolerance.md)."""
    silent: bool = False
    """Whether caught workers fall silent. Their stakes then reward nobody, not even an accomplice."""

    @cached_property
    def audits(self) -> int:
        return self.max_audits or max(3, enough_audits(self.segments, self.verifiers, self.market))

    @cached_property
    def audit_fee(self) -> int:
        """One verifier's pay, without the cheap initialisation and state comparisons."""
        return self.fee * self.replays // self.segments

    @property
    def replays(self) -> int:
        """Segment replays per verifier. Tolerant tasks add mandatory segments and noisy replays."""
        if not self.tolerant:
            return self.audits
        required = self.market.largest_audits + 1
        return min(self.audits + required, self.segments) * (1 + self.market.noise_replays)

    @cached_property
    def stake(self) -> int:
        """The part of the solver's bond that the task locks."""
        fees = self.fee + self.verifiers * self.audit_fee
        return solver_stake(self.fee, fees, self.segments, self.audits, self.verifiers, self.market)

    @property
    def verifier_stake(self) -> int:
        return parts_of(self.audit_fee, self.market.verifier_lock)

    def refuting_reward(self, count: int) -> int:
        """Return the reward of each of ``count`` whistleblowers that refute an audit passed without a replay."""
        return 0 if self.silent else compute_winner_share(self.verifier_stake, count)

    @property
    def stake_lost(self) -> int:
        """What a caught solver and its accomplice lose of the stake."""
        return self.stake if self.silent else self.stake - compute_winner_share(self.stake, 2)


@dataclass(frozen=True)
class Beliefs:
    """The observed behaviour of the other participants.

    ``rivals[k]`` is the probability that k whistleblowers replay an audit, and ``sybils[k]`` that k Sybil accounts of
    its verifier share a jackpot. ``stamped`` is the share of audits passed without a replay.
    """

    stamped: float
    rivals: Sequence[float]
    sybils: Sequence[float]

    @property
    def checked(self) -> float:
        """The chance that somebody replays an audit."""
        return 1 - self.rivals[0]


def sampling_chance(job: TaskKind, bad: int) -> float:
    """Return the probability that one verifier draws at least one of ``bad`` false segments."""
    return 1 - comb(job.segments - bad, job.audits) / comb(job.segments, job.audits)


def detection_chance(job: TaskKind, bad: int, beliefs: Beliefs, colluding: float = 0.0) -> float:
    """Return the probability that a verifier or a whistleblower detects one of ``bad`` false segments."""
    meets, looks = sampling_chance(job, bad), (1 - beliefs.stamped) * (1 - colluding)
    by_verifiers = 1 - (1 - looks * meets) ** job.verifiers
    by_anybody = 1 - (1 - meets) ** job.verifiers
    return beliefs.checked * by_anybody + (1 - beliefs.checked) * by_verifiers


def cheating_gain(job: TaskKind, bad: int, beliefs: Beliefs, gain: float = 0.0, colluding: float = 0.0) -> float:
    """Return the expected gain over honest work from skipping ``bad`` segments, in units.

    ``gain`` is an off-chain benefit. ``colluding`` is the share of verifier stake that passes everything for this
    solver.
    """
    caught = detection_chance(job, bad, beliefs, colluding)
    lost = job.fee + job.stake_lost
    return job.fee * bad / job.segments + gain - caught * lost


def verifying_income(job: TaskKind, cost: float, replays: bool, sybils: int, jackpot: int, beliefs: Beliefs) -> float:
    """Return a verifier's expected income from an audit, with a replay that costs ``cost`` or without one."""
    forced = 1 / job.market.forced_rarity
    bets = forced * sybils * job.market.witness_fee
    rivals = range(len(beliefs.rivals))
    alone = [sybils * jackpot_share(jackpot, sybils + others) if sybils else 0 for others in rivals]
    if replays:
        shared = sum(chance * share for chance, share in zip(beliefs.rivals, alone, strict=True))
        return job.audit_fee - cost + forced * shared - bets
    passes = 1 - beliefs.checked
    return passes * (job.audit_fee + forced * alone[0]) - bets - beliefs.checked * job.verifier_stake


def checking_income(job: TaskKind, cost: float, identities: int, jackpot: int, beliefs: Beliefs) -> float:
    """Return a whistleblower's expected income from replaying one audit, if it commits with ``identities`` accounts."""
    if identities == 0:
        return 0.0
    forced = (1 - beliefs.stamped) / job.market.forced_rarity
    won = 0.0
    for others, chance in enumerate(beliefs.rivals):
        for sybils, likely in enumerate(beliefs.sybils):
            won += chance * likely * forced * identities * jackpot_share(jackpot, identities + others + sybils)
        won += chance * beliefs.stamped * identities * job.refuting_reward(identities + others)
    return won - cost - (forced + beliefs.stamped) * identities * job.market.witness_fee


def collusion_needed(job: TaskKind, beliefs: Beliefs) -> float:
    """Return the share of verifier stake from which a solver that owns it gains by cheating, or 1 if there is none."""
    for per_mille in range(1001):
        if any(cheating_gain(job, bad, beliefs, colluding=per_mille / 1000) > 0 for bad in (1, job.segments)):
            return per_mille / 1000
    return 1.0


def count_chances(chances: Sequence[float]) -> list[float]:
    """Return, for each k, the probability that exactly k of the independent events happen."""
    distribution = [1.0]
    for chance in chances:
        distribution = [
            (distribution[count] if count < len(distribution) else 0.0) * (1 - chance)
            + (distribution[count - 1] if count else 0.0) * chance
            for count in range(len(distribution) + 1)
        ]
    return distribution


def pot_needed(job: TaskKind) -> int:
    """Return the pot balance from which jackpots are paid in full."""
    return 10 * parts_of(job.audit_fee, job.market.jackpot)
