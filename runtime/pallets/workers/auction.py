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
    half = -(-stakes.total(limit)[0] // 2)
    cheapest = stakes.price_reaching(half, ELIGIBLE, limit)

    def first_of_all() -> tuple[bytes, ...]:
        return stakes.draw(ctx, b"all" + randomness, 1, qualifies, limit)

    drawn = stakes.draw(ctx, randomness, 1, qualifies, cheapest)
    if not drawn:
        drawn = first_of_all() if cheapest < limit else ()
        return Choice(account=drawn[0], price=limit) if drawn else None
    (winner,) = drawn
    # With an ask above this price it would have been in the second round only.
    price = stakes.price_reaching(half + stake_of(winner), ELIGIBLE + 1, limit)
    if price == limit or stakes.draw(ctx, randomness, 1, lambda who: who != winner and qualifies(who), price):
        return Choice(account=winner, price=price)
    return Choice(account=winner, price=limit if first_of_all() == drawn else price)
