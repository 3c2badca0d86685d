"""Assurance: what a task's audits and its solver's stake promise about a single false segment."""

from __future__ import annotations

from solvent.runtime.amounts import show_amount
from solvent.runtime.codec import U32, U63, Record
from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.pallets.tasks.pricing import Estimate, coverage_of, skew_of
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, TOLERANT, Options, TaskSpec
from solvent.runtime.pallets.tasks.stakes import detection_of_one, deterred_gain, deterring_stake

SAMPLED = "sampled"
FULL = "full"


class Assurance(Record):
    """What a task's audits and its solver's stake promise about a single false segment."""

    level: str
    """``sampled`` or ``full``: whether some segments are audited, or all."""
    detection: U32
    """The chance, in parts per billion, that honest verifiers catch a single false segment."""
    loss: U63
    """The stake that a caught solver loses, besides its fee."""
    deterred: U63
    """A solver that could gain up to this amount by tampering loses money on average, if no verifier colludes. It is 0
    in tolerant mode."""
    text: str
    """The assurance in one sentence."""


def compute_deterred_value(
    stake: int, price: int, coverage: tuple[int, int, int], market: MarketParameters, skew: int = PARTS
) -> int:
    """Return the largest value of tampering that loses on average, also where verifiers collude.

    `deterred_gain` takes each replay for a chance of its own. But a verifier that colludes passes all its segments, so
    a solver that trains nothing is caught only as often as in a task of one segment.
    """
    _, _, verifiers = coverage
    without_collusion = deterred_gain(stake, price, *coverage, market, skew)
    with_collusion = deterred_gain(stake, price, segments=1, audits=1, verifiers=verifiers, market=market)
    return min(without_collusion, with_collusion)


def compute_deterring_stake(
    value: int, price: int, coverage: tuple[int, int, int], market: MarketParameters, skew: int = PARTS
) -> int:
    """Return the least stake whose `compute_deterred_value` is ``value`` or more."""
    _, _, verifiers = coverage
    without_collusion = deterring_stake(value, price, *coverage, market, skew)
    with_collusion = deterring_stake(value, price, segments=1, audits=1, verifiers=verifiers, market=market)
    return max(without_collusion, with_collusion)


def assurance_of(
    spec: TaskSpec, estimate: Estimate, market: MarketParameters, options: Options = NO_OPTIONS
) -> Assurance:
    """Return the assurance of a task with this price."""
    coverage = coverage_of(spec, options)
    stake = estimate.solver_lock
    skew = skew_of(spec, estimate)
    deterred = 0 if spec.mode == TOLERANT else deterred_gain(stake, estimate.solver_fee, *coverage, market, skew)
    detection = detection_of_one(*coverage, PARTS)
    return Assurance(
        level=FULL if options.full_audit else SAMPLED,
        detection=detection,
        loss=stake,
        deterred=deterred,
        text=describe_assurance(spec.mode, detection, stake, deterred),
    )


def describe_assurance(mode: str, detection: int, loss: int, deterred: int) -> str:
    """Return the sentence of an `Assurance`."""
    caught = (
        f"is caught with probability {_show_chance(detection)}; the solver then loses its fee and a stake of "
        f"{show_amount(loss, 'down')}"
    )
    if mode == TOLERANT:
        return f"A single segment beyond the tolerance {caught}, but tampering within the tolerance is not detected."
    return f"A single false segment {caught}, so tampering worth up to {show_amount(deterred, 'down')} does not pay."


def _show_chance(parts: int) -> str:
    """Return a chance as a percentage with at most two decimals, rounded down."""
    whole, hundredths = divmod(parts * 10_000 // PARTS, 100)
    return f"{whole}.{hundredths:02}".rstrip("0").rstrip(".") + "%"
