"""Solver stakes: the stake at which every cheat loses on average, and the audits that keep it small.

=======  ==============================================================================================
P        the solver's fee, ``price`` below
C        the cost of honest training. It is at most P, and the code uses P
G        the ``gain``: what an outsider might pay for a tampered model
S        the solver's stake
v, q, n  each of v ``verifiers`` replays q (``audits``) of n ``segments``
h        the chance that a verifier notices a false segment which it replays (``catch_chance``)
D(k)     the chance that at least one of k false segments is detected
=======  ==============================================================================================

Cheating in k segments saves k C / n and gains G. With chance D(k) it loses the fee and the stake. A caught cheat can
win back half of its stake by challenging itself, so only half counts. No k may pay::

    D(k) (P + S / 2) > k C / n + G        for k = 1 .. n

D is concave in k and the right side is linear, so it is enough to check k = 1 and k = n. That gives S. A task may ask
for fewer audits; its solver then locks more.

The segments of a task with a plan differ, and a cheat skips the most expensive ones. If that costs ``skew`` times the
mean, k segments save at most k skew C / n, and never more than C. So the second k to check is n / skew, rounded up.
"""

from __future__ import annotations

from solvent.runtime.market_parameters import PARTS, MarketParameters, parts_of

UNRECOVERABLE = 10
"""At least 1 / `UNRECOVERABLE` of a slash goes to the jackpot pool or the treasury, and so to no accomplice."""


def covering_stake(amount: int) -> int:
    """Return the least stake whose slash repays ``amount``, after the challengers' half and the unrecoverable part."""
    return -(-amount * 2 * UNRECOVERABLE // (UNRECOVERABLE - 2))


def covered_by(stake: int) -> int:
    """Return the largest amount whose `covering_stake` is at most ``stake``."""
    return stake * (UNRECOVERABLE - 2) // (2 * UNRECOVERABLE)


def detection_of_one(segments: int, audits: int, verifiers: int, catch: int) -> int:
    """Return the chance, in parts, that one bad segment of ``segments`` is noticed: 1 - (1 - h q / n)^v."""
    missed = PARTS
    missed_by_one = PARTS - catch * min(audits, segments) // segments
    for _ in range(verifiers):
        missed = -(-missed * missed_by_one // PARTS)
    return PARTS - missed


def detection_of_all(segments: int, audits: int, verifiers: int, catch: int) -> int:
    """Return the chance, in parts, that at least one of segments that are all bad is noticed: 1 - (1 - h)^(q v)."""
    missed = PARTS
    for _ in range(min(audits, segments) * verifiers):
        missed = -(-missed * (PARTS - catch) // PARTS)
    return PARTS - missed


def detection_of_several(false_segments: int, one_false: int) -> int:
    """Return a lower bound on D(k) in parts, given D(1): 1 - (1 - D(1))^k.

    A verifier that has not drawn one false segment is only more likely to have drawn another.
    """
    missed = PARTS
    for _ in range(false_segments):
        missed = -(-missed * (PARTS - one_false) // PARTS)
    return PARTS - missed


def _list_cheats(
    segments: int, audits: int, verifiers: int, market: MarketParameters, skew: int
) -> list[tuple[int, int]]:
    """Return the two cheats that decide: the mean segments that each saves, and its chance of detection, in parts."""
    one_false = detection_of_one(segments, audits, verifiers, market.catch_chance)
    most = -(-segments * PARTS // skew)
    if skew == PARTS:
        most_false = detection_of_all(segments, audits, verifiers, market.catch_chance)
    else:
        most_false = detection_of_several(most, one_false)
    # At least one part, because `_stake_against` divides by the chance.
    return [(skew, max(one_false, 1)), (most * skew, max(most_false, 1))]


def _compute_saving(skipped: int, price: int, segments: int) -> int:
    """Return what a solver saves by skipping so many mean segments, given in parts."""
    return -(-skipped * price // (segments * PARTS))


def _stake_against(gain: int, price: int, segments: int, cheats: list[tuple[int, int]]) -> int:
    """Solve the module's inequality for S, for the worst of these ``cheats``."""
    half_stake = 0
    for skipped, detection in cheats:
        saved = _compute_saving(skipped, price, segments)
        deterring_loss = -(-(saved + gain) * PARTS // detection)
        half_stake = max(half_stake, deterring_loss - price)
    return 2 * half_stake


def required_stake(
    price: int, segments: int, audits: int, verifiers: int, market: MarketParameters, skew: int = PARTS
) -> int:
    """Return the least stake, in units, with which no cheat pays in a task of ``segments`` training segments at
    ``price``."""
    cheats = _list_cheats(segments, audits, verifiers, market, skew)
    return _stake_against(parts_of(price, market.outside_gain), price, segments, cheats)


def deterring_stake(
    gain: int, price: int, segments: int, audits: int, verifiers: int, market: MarketParameters, skew: int = PARTS
) -> int:
    """Return the least stake with which tampering that is worth ``gain`` does not pay. The auction may lower the
    solver's pay, so this holds for any pay up to ``price``."""
    cheats = _list_cheats(segments, audits, verifiers, market, skew)
    return max(_stake_against(gain, paid, segments, cheats) for paid in (0, price))


def deterred_gain(
    stake: int, price: int, segments: int, audits: int, verifiers: int, market: MarketParameters, skew: int = PARTS
) -> int:
    """Return the largest gain whose `deterring_stake` is at most ``stake``."""
    cheats = _list_cheats(segments, audits, verifiers, market, skew)
    gains = []
    for paid in (0, price):
        for skipped, detection in cheats:
            expected_loss = parts_of(paid + stake // 2, detection)
            saved = _compute_saving(skipped, paid, segments)
            gains.append(expected_loss - saved)
    return max(min(gains), 0)


def solver_stake(
    price: int, fees: int, segments: int, audits: int, verifiers: int, market: MarketParameters, skew: int = PARTS
) -> int:
    """Return a solver's stake: `required_stake`, at least the market's share of all ``fees``, and enough to repay the
    audits."""
    least = max(parts_of(fees, market.solver_lock), covering_stake(fees - price))
    return max(least, required_stake(price, segments, audits, verifiers, market, skew))


def enough_audits(segments: int, verifiers: int, market: MarketParameters) -> int:
    """Return the fewest audits per verifier at which the minimum stake suffices, or else the most that are allowed."""
    most = min(segments, market.maximum_audits)
    price = PARTS
    for audits in range(1, most):
        if required_stake(price, segments, audits, verifiers, market) <= parts_of(price, market.solver_lock):
            return audits
    return most
