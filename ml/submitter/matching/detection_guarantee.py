"""`Guarantee`: what an estimate says about a false segment, and what the task requires of the chain for that."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from solvent.amounts import show_amount
from solvent.certificates.pools import describe_pool, is_narrow, show_percent
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.ml.submitter.retry import log
from solvent.runtime import codec
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Assurance, Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.assurance import compute_deterred_value
from solvent.runtime.pallets.tasks.pricing import coverage_of
from solvent.runtime.pallets.tasks.stakes import detection_of_one
from solvent.text.times import show_estimate

FROZEN_CONDITION = (
    "The frozen weights are too large to be demanded from the solver. So the audit needs them from their hub, your URL "
    "or your node: keep them available until the task settles."
)
HOURS_OFF = 16
"""The hours a day for which an estimate's example has honest verifiers switched off."""
SEGMENTS = "Verifiers check the work in segments, the stretches between two checkpoints."
WITHOUT_VERIFIER = "The task may then wait for ever."
OVERCOUNTED = (
    "The chain knows only a part of the memory that so large a program needs. It may count and draw verifiers that "
    f"have too little, and these decline. {WITHOUT_VERIFIER}"
)


class Risk(NamedTuple):
    """The least chance that one false segment is caught, in parts, and the value that this deters, in nano-SOLV."""

    detection: int
    deterred: int


@dataclass(frozen=True)
class Guarantee:
    """What a task's verifiers and its solver's stake guarantee."""

    spec: TaskSpec
    estimate: Estimate
    level: str
    pool: tasks.Pool
    """The verifiers that could be drawn."""
    undeclared: int
    """The stake in that pool which cannot demand a withheld checkpoint, and so counts as careless."""
    can_demand_states: bool
    """Whether the task's checkpoints are small enough to be demanded."""
    requirements: tasks.Requirements
    bad_share: int
    """The parts of all verifier stake that may be careless or collude."""
    honest_detection: int
    """The chance, in parts, that a false segment is caught if the drawn verifiers are honest."""
    loss: int
    """The stake that a caught solver is sure to lose."""
    risk: Risk
    """The guarantee if the draw is from the whole ``pool``."""
    safe_stake: int
    """The least stake of a pool in which colluding verifiers cannot make the task wait."""
    shrunk_risk: Risk
    """The guarantee if the draw is from any part of ``pool`` that has ``safe_stake``."""
    allowlist_risk: Risk | None
    """For a private task, what holds if only ``bad_share`` of its allowlist's stake is bad."""
    wait_seconds: int
    """How long the task waits after its proof for the pool that it requires."""
    has_leases: bool = False
    """Whether verifiers that go offline lower the stake that the task waits for."""
    omits_frozen: bool = False
    """Whether the task is submitted so that its demands cover only the tensors that training changes."""
    fits_only_without_frozen: bool = False
    """Whether that is what its checkpoints need to be demanded."""
    may_be_overcounted: bool = False
    """Whether the chain's pool may include verifiers that ``pool`` leaves out for their memory."""

    @property
    def assurance(self) -> Assurance:
        """The detection probability and the deterred value for the pool, with a sentence on their condition."""
        text = f"{self._describe_detection()}; {self._describe_loss()}."
        return Assurance(self.level, self.risk.detection, self.loss, self.risk.deterred, text)

    @property
    def sentences(self) -> list[str]:
        """The pool, the assurance, and what happens if the pool shrinks."""
        sentences = [describe_pool(self.pool, self.spec, self.estimate), self.assurance.text]
        if self.allowlist_risk is not None and self.allowlist_risk != self.risk:
            condition = f"If only {show_percent(self.bad_share)} of the allowlist's stake is careless or colludes"
            sentences.append(f"{condition}, {self._describe_risk(self.allowlist_risk)}.")
        if self.requirements.pool_stake:
            sentences.append(self._describe_wait())
        elif self.pool.verifiers:
            sentences.append("The task does not wait if this pool shrinks before the draw; the figures are then lower.")
        if self.omits_frozen:
            sentences.append(FROZEN_CONDITION)
        return sentences

    @property
    def warnings(self) -> list[str]:
        """What is not guaranteed, with the remedies."""
        warnings = []
        if is_narrow(self.pool):
            warnings.append(f"Under half of all verifier stake can audit this task.{self._advise(self.pool)}")
        if not self.can_demand_states:
            remedy = "Train a smaller state, such as an adapter."
            if self.fits_only_without_frozen:
                remedy = (
                    "A public, exact task can leave its frozen weights out of a demand, if a solver and "
                    f"enough verifiers support runtime version {tasks.FROZEN_SINCE}."
                )
            warnings.append(
                "This task's checkpoints are too large to be demanded on this network. A solver can withhold them. "
                f"{WITHOUT_VERIFIER} {remedy}"
            )
        if self.may_be_overcounted:
            warnings.append(OVERCOUNTED)
        if self.undeclared:
            warnings.append(
                f"Verifiers with {show_amount(self.undeclared)} of the pool's stake have not declared runtime version "
                f"{tasks.OPTIONS_SINCE}, and cannot demand a withheld checkpoint. The figures count them as careless."
            )
        if not self.requirements.slashable:
            warnings.append(
                "The solver's stake is not guaranteed. No solver that declares runtime version "
                f"{tasks.OPTIONS_SINCE} or later can take this task, and any other may withhold a checkpoint and keep "
                "its stake."
            )
        return warnings

    def _describe_detection(self) -> str:
        subject = "A single segment beyond the tolerance" if self._is_tolerant else "A single false segment"
        caught = f"{subject} is caught with probability"
        honest = f"{show_percent(self.honest_detection)} if its verifiers are honest"
        if not self.can_demand_states:
            return f"{subject} may go unnoticed"
        if not self.pool.verifiers:
            return f"The task waits until a verifier can audit it. {caught} {honest}, and not at all if they collude"
        condition = f"if {show_percent(self.bad_share)} of all verifier stake is careless or colludes"
        least = show_percent(self.risk.detection)
        if is_narrow(self.pool):
            return f"{caught} as low as {least} {condition}"
        bound = "at least" if self.risk.detection else "as low as"
        return f"{caught} {honest}, and {bound} {least} {condition}"

    def _describe_loss(self) -> str:
        loss = "a caught solver loses its fee"
        if self.loss:
            loss += f" and a stake of {show_amount(self.loss, 'down')}"
        if self._is_tolerant:
            return f"{loss}, but tampering within the tolerance is not detected"
        if not self.risk.deterred:
            return f"{loss}, but tampering may still pay"
        return f"{loss}, so tampering worth up to {show_amount(self.risk.deterred, 'down')} does not pay"

    def _describe_wait(self) -> str:
        floor = show_amount(self.requirements.pool_stake, "up")
        safe_stake = show_amount(self.safe_stake, "up")
        longest_wait = show_estimate(self.wait_seconds)
        sentences = []
        if self.shrunk_risk.detection:
            shrunk = self._describe_risk(self.shrunk_risk)
            sentences.append(f"If this pool shrinks to {safe_stake} of stake before the draw, {shrunk}.")
        sentences += [
            f"With a pool between {floor} and {safe_stake} of stake, the audit goes ahead, but no probability is "
            "guaranteed.",
            f"Below {floor} the task waits for more verifiers, a proof for up to {longest_wait}. Then any verifier may "
            "audit it, and its certificate warns if the pool was still too small.",
        ]
        if self.has_leases:
            sentences += [
                f"If verifiers are absent, the audit may go ahead below {floor} without that wait. No probability is "
                "guaranteed then, and the certificate warns.",
                self._describe_nights(),
            ]
        failures = "decline the audit, are absent from it" if self.has_leases else "decline the audit"
        sentences.append(f"Verifiers that {failures} or miss a deadline count as careless, and cause no wait.")
        return " ".join(sentences)

    def _describe_nights(self) -> str:
        honest_online = (PARTS - self.bad_share) * (24 - HOURS_OFF) // 24
        percent = -(-100 * self.bad_share // (self.bad_share + honest_online))
        return (
            f"Colluders that stay online with {show_percent(self.bad_share)} of the stake get {percent}% of the draws "
            f"if all others are off {HOURS_OFF} hours a day."
        )

    def _describe_risk(self, risk: Risk) -> str:
        value = f", which deters {show_amount(risk.deterred, 'down')}" if risk.deterred else ""
        bound = "at least" if risk.detection else "as low as"
        return f"the probability is {bound} {show_percent(risk.detection)}{value}"

    @property
    def _is_tolerant(self) -> bool:
        return self.spec.mode == tasks.TOLERANT

    def _advise(self, pool: tasks.Pool) -> str:
        largest = max(pool.exclusions, key=lambda exclusion: exclusion.stake, default=None)
        if largest is not None and largest.reason == tasks.Reason.PRICE:
            return " A higher price limit admits more."
        if largest is not None and largest.reason in (tasks.Reason.BOND, tasks.Reason.STAKE_LIMIT):
            smaller_audit = "more `verifiers`" if self.level == tasks.FULL else "shorter segments"
            return f" Fewer steps per task, or {smaller_audit}, admit more."
        if largest is not None and largest.reason == tasks.Reason.TOLERANT:
            return " Exact mode admits more."
        if largest is not None and largest.reason == tasks.Reason.ABSENT:
            return " Absent verifiers count until they unbond, since they could return and collude."
        return ""


def compute_guarantee(
    pools: Pools, spec: TaskSpec, estimate: Estimate, options: Options, is_slashable: bool, slot_milliseconds: int
) -> Guarantee:
    """Return what a priced task guarantees. ``is_slashable`` says whether it excludes undeclared solvers."""
    drawn = pools.estimate(spec, options)
    loss = estimate.solver_lock if is_slashable else 0
    segments, audits, verifiers = coverage_of(spec, options)
    verifiers = min(verifiers, max(drawn.pool.verifiers, 1))
    safe_stake = pools.compute_safe_stake(drawn)
    # A pool that has shrunk may have fewer members than the task asks for.
    fewest_verifiers = min(verifiers, _count_fewest(drawn.bonds, safe_stake))
    has_small_verifiers = drawn.pool.excluded_for(tasks.Reason.FOOTPRINT).verifiers > 0

    def compute_risk(catch_chance: int, verifiers: int) -> Risk:
        detection = detection_of_one(segments, audits, verifiers, catch_chance)
        if not detection or spec.mode == tasks.TOLERANT:
            return Risk(detection, 0)
        market = codec.replace(pools.market, catch_chance=catch_chance)
        coverage, skew = (segments, audits, verifiers), tasks.skew_of(spec, estimate)
        return Risk(detection, compute_deterred_value(loss, estimate.solver_fee, coverage, market, skew))

    allowlist_risk = None
    if pools.allowlist is not None:
        allowlist_risk = compute_risk(pools.catch_chance(spec, options, chosen=True), verifiers)
    return Guarantee(
        spec=spec,
        estimate=estimate,
        level=tasks.FULL if options.full_audit else tasks.SAMPLED,
        pool=drawn.pool,
        undeclared=drawn.undeclared,
        can_demand_states=pools.can_demand_states,
        requirements=tasks.Requirements(pool_stake=drawn.floor, slashable=is_slashable),
        bad_share=PARTS - pools.market.catch_chance,
        honest_detection=detection_of_one(segments, audits, verifiers, PARTS),
        loss=loss,
        risk=compute_risk(pools.catch_chance(spec, options), verifiers),
        safe_stake=safe_stake,
        shrunk_risk=compute_risk(pools.catch_chance(spec, options, safe_stake), fewest_verifiers),
        allowlist_risk=allowlist_risk,
        wait_seconds=drawn.wait_blocks * slot_milliseconds // 1000,
        has_leases=pools.has_leases,
        omits_frozen=pools.omits_frozen,
        fits_only_without_frozen=pools.fits_only_without_frozen,
        may_be_overcounted=has_small_verifiers and options.recompute and pools.has_deep_program,
    )


def _count_fewest(bonds: Sequence[int], stake: int) -> int:
    """Return how few of these bonds, the largest first, make up a stake."""
    for count in range(len(bonds)):
        if sum(bonds[:count]) >= stake:
            return count
    return len(bonds)


def find_weakest(guarantees: Sequence[Guarantee]) -> Guarantee:
    """Return the narrowest pool of several tasks with their lowest guarantees: one false task spoils the model."""
    narrowest = min(guarantees, key=lambda guarantee: guarantee.pool.share)
    allowlist_risks = [guarantee.allowlist_risk for guarantee in guarantees if guarantee.allowlist_risk]
    requirements = tasks.Requirements(
        pool_stake=min(guarantee.requirements.pool_stake for guarantee in guarantees),
        slashable=all(guarantee.requirements.slashable for guarantee in guarantees),
    )
    return replace(
        narrowest,
        can_demand_states=all(guarantee.can_demand_states for guarantee in guarantees),
        omits_frozen=any(guarantee.omits_frozen for guarantee in guarantees),
        fits_only_without_frozen=all(guarantee.fits_only_without_frozen for guarantee in guarantees),
        may_be_overcounted=any(guarantee.may_be_overcounted for guarantee in guarantees),
        requirements=requirements,
        honest_detection=min(guarantee.honest_detection for guarantee in guarantees),
        loss=min(guarantee.loss for guarantee in guarantees),
        risk=_find_lowest([guarantee.risk for guarantee in guarantees]),
        safe_stake=max(guarantee.safe_stake for guarantee in guarantees),
        shrunk_risk=_find_lowest([guarantee.shrunk_risk for guarantee in guarantees]),
        allowlist_risk=_find_lowest(allowlist_risks) if allowlist_risks else None,
    )


def _find_lowest(risks: Sequence[Risk]) -> Risk:
    return Risk(min(risk.detection for risk in risks), min(risk.deterred for risk in risks))


def describe_guarantees(guarantees: Sequence[Guarantee]) -> list[str]:
    """Return the lines in which an estimate states what its tasks guarantee, and warns of what they do not."""
    weakest = find_weakest(guarantees)
    lines = weakest.sentences
    if len({(guarantee.risk, guarantee.loss) for guarantee in guarantees}) > 1:
        lines.append("These are the lowest figures of the run's tasks.")
    return lines + [f"Warning: {warning}" for warning in weakest.warnings]


def summarize_guarantees(guarantees: Sequence[Guarantee], full_option: str, is_own_chain: bool = False) -> list[str]:
    """Return one sentence on how well tasks are checked, for the user who is about to pay.

    If there are warnings, that sentence would promise too much. They then come with the pool and the stake.

    :param full_option: how the user asks for a replay of every segment.
    :param is_own_chain: whether the workers are the user's own. The chance of catching one is then left out.
    """
    weakest = find_weakest(guarantees)
    if is_own_chain and (weakest.warnings or weakest.honest_detection < PARTS):
        return [f"Warning: {warning}" for warning in weakest.warnings]
    conditions = [FROZEN_CONDITION] if weakest.omits_frozen and not is_own_chain else []
    if weakest.warnings:
        return [
            describe_pool(weakest.pool, weakest.spec, weakest.estimate),
            SEGMENTS,
            weakest.assurance.text,
            *conditions,
            *(f"Warning: {warning}" for warning in weakest.warnings),
        ]

    is_tolerant = weakest.spec.mode == tasks.TOLERANT
    fault = "beyond the tolerance" if is_tolerant else "false"
    blind_spot = ", but no tampering within the tolerance" if is_tolerant else ""
    if weakest.honest_detection == PARTS:
        return [
            f"The work is checked in full: honest verifiers catch anything that is {fault}{blind_spot}.",
            *conditions,
        ]
    chance = show_percent(weakest.honest_detection)
    advice = "" if is_tolerant or weakest.level == tasks.FULL else f"; {full_option} checks all of it"
    return [
        f"The work is spot-checked: if any of it is {fault}, honest verifiers catch that with probability "
        f"{chance} or more{blind_spot}{advice}.",
        *conditions,
    ]


def log_warnings(guarantees: Sequence[Guarantee]) -> None:
    """Log what tasks do not guarantee, for a caller that shows no estimate."""
    for warning in find_weakest(guarantees).warnings:
        log(warning)
