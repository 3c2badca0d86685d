"""A longer challenge window (`Options.challenge_blocks`), and what its submitter pays for it.

Solver and verifiers keep their stakes locked until the window ends, and must stay online. So a draw takes only workers
whose terms allow that window (`workers.consent`), and at settlement each is paid for the wait, in proportion to its
stake. Without a settlement, that part of the escrow is refunded.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.market_parameters import MarketParameters, parts_of
from solvent.runtime.pallets.tasks.spec import Options, SpecError

WAIT_RATE = 500
"""Parts of a stake that one block of the window pays: 2.2 % a day with two-second blocks."""
LEAST_STAKE = 16
"""The wait is paid for a stake of at least this many listing fees. On a live network, filling all 64 jobs of a worker
then costs as much as locking the minimum bond."""


def compute_window_pay(options: Options, stake: int, listing_fee: int) -> int:
    """Return what a worker with this stake is paid for the challenge window that a task asks for."""
    return parts_of(max(stake, LEAST_STAKE * listing_fee), WAIT_RATE * options.challenge_blocks)


def price_window(options: Options, market: MarketParameters, solver_stake: int, verifier_stakes: Sequence[int]) -> int:
    """Return what a task's challenge window adds to its escrow. Raises `SpecError` if the window is too long."""
    if options.challenge_blocks > market.maximum_training_blocks:
        raise SpecError(
            f"a challenge window of {options.challenge_blocks:,} blocks is too long; "
            f"ask for at most {market.maximum_training_blocks:,}"
        )
    return sum(compute_window_pay(options, stake, market.listing_fee) for stake in (solver_stake, *verifier_stakes))
