"""`Quote`: the most that a run can cost, task by task."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from solvent.ml.submitter.matching.detection_guarantee import Guarantee
from solvent.ml.submitter.plan import Job
from solvent.ml.submitter.pricing.costs import maximum_cost
from solvent.ml.submitter.pricing.offer import Offer


class Price(NamedTuple):
    """What a job's task may cost: its offer, and the most that submitting it takes in ``fees``."""

    job: Job
    offer: Offer
    fees: int

    @property
    def escrow_and_fees(self) -> int:
        """All that leaves the account when the task is submitted."""
        return self.offer.estimate.escrow + self.fees


@dataclass(frozen=True)
class Quote:
    """The prices of a run's tasks, round by round, if it does not stop early. Amounts are in nano-SOLV."""

    rounds: list[list[Price]]

    @property
    def prices(self) -> list[Price]:
        """The prices of all rounds in one list."""
        return [price for prices in self.rounds for price in prices]

    @property
    def tasks(self) -> int:
        """The most that the tasks cost if they settle."""
        return sum(maximum_cost(price.offer.estimate) for price in self.prices)

    @property
    def model_fees(self) -> int:
        """The part of `tasks` that is for storing their models."""
        return sum(price.offer.needs.model_fee for price in self.prices)

    @property
    def deposits(self) -> int:
        """The most that is held in listing fees at one time. They come back when a task settles."""
        # Interim rounds may all be unsettled at once. Any other round settles before the next one starts.
        all_interim_rounds = 0
        largest_other_round = 0
        for prices in self.rounds:
            listing_fees = sum(price.offer.estimate.listing_fee for price in prices)
            if prices[0].job.is_interim:
                all_interim_rounds += listing_fees
            else:
                largest_other_round = max(largest_other_round, listing_fees)
        return all_interim_rounds + largest_other_round

    @property
    def program_deposits(self) -> int:
        """The most that is held for step programs at one time. It comes back as soon as their task is submitted."""
        return max((price.offer.needs.program_deposits for price in self.prices), default=0)

    @property
    def fees(self) -> int:
        """The most for transaction fees and holders."""
        return sum(price.fees for price in self.prices)

    @property
    def total(self) -> int:
        """The budget that the run needs."""
        return self.tasks + self.deposits + self.program_deposits + self.fees

    @property
    def guarantees(self) -> list[Guarantee]:
        """What each task guarantees."""
        return [price.offer.guarantee for price in self.prices]

    def sum_escrows_and_fees(self, first_round: int) -> int:
        """Return all that leaves the account for the rounds from ``first_round`` on."""
        return sum(price.escrow_and_fees for prices in self.rounds[first_round:] for price in prices)
