"""Worker selection and pricing, by the stakes and asks that were committed before a job's beacon.

Verifiers and profilers are the first in the sortition's order who ask at most the limit, and are paid the limit. A draw
among the cheapest would be cheap to capture.

Solvers come in two rounds: first the cheapest asks, at least `ELIGIBLE` that hold half of the stake under the limit,
then all asks under the limit. The first that qualifies wins. It is paid the highest ask with which it would still have
won, so its own ask never moves its price, and asking the true cost is best.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.pallet import Context
from solvent.runtime.pallets.workers.draws import ELIGIBLE, Choice
from solvent.runtime.sortition import Stakes


def draw_solver(
    ctx: Context,
    stakes: Stakes,
    limit: int,
    randomness: bytes,
    qualifies: Callable[[bytes], bool],
    stake_of: Callable[[bytes], int],
) -> Choice | None:
    """Draw the solver and its price, or None if nobody who was looked at qualifies. ``stake_of`` gives an account's
    committed stake."""
    total_stake, _ = stakes.total(limit)
    # The first round must hold half of the stake, or a few Sybil accounts with low asks could fill it.
    half_stake = -(-total_stake // 2)
    first_round_limit = stakes.price_reaching(half_stake, ELIGIBLE, limit)

    def draw_second_round() -> tuple[bytes, ...]:
        return stakes.draw(ctx, b"all" + randomness, 1, qualifies, limit)

    drawn = stakes.draw(ctx, randomness, 1, qualifies, first_round_limit)
    if not drawn:
        if first_round_limit < limit:
            drawn = draw_second_round()
        return Choice(account=drawn[0], price=limit) if drawn else None
    (winner,) = drawn

    def is_rival(account: bytes) -> bool:
        return account != winner and qualifies(account)

    # With an ask above this price, the winner would have been in the second round only.
    price = stakes.price_reaching(half_stake + stake_of(winner), ELIGIBLE + 1, limit)
    if price == limit or stakes.draw(ctx, randomness, 1, is_rival, price):
        return Choice(account=winner, price=price)
    # No rival would have won the first round. If the winner takes the second too, any ask up to the limit wins.
    wins_second_round = draw_second_round() == drawn
    return Choice(account=winner, price=limit if wins_second_round else price)
