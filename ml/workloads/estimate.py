"""The expected cost and duration of a data-parallel training, from the solvers' current asks."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, NamedTuple

from solvent.ml.submitter.matching.market import find_solvers
from solvent.ml.submitter.pricing.costs import maximum_cost
from solvent.ml.training.local import programs, time_step
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import Estimate
from solvent.runtime.pallets.workers.draws import Ask, choose_solver
from solvent.runtime.parameters import Parameters
from solvent.runtime.trees import hash_tagged

if TYPE_CHECKING:
    from solvent.client import Client
    from solvent.ml.submitter.pricing.offer import Offer
    from solvent.ml.workloads.round_schedule import RoundSchedule, Scheme

LATENCY_BLOCKS = 5
"""The blocks, besides the beacon's, in which a solver is drawn, accepts and registers, and the submitter sees that."""
DRAWS = 32
"""The number of simulated draws from which a solver's mean price is estimated."""


class Forecast(NamedTuple):
    """A forecast: how many ``solvers`` would take a shard now, the expected cost in nano-SOLV, and the duration in
    seconds, in shards and with one worker ``alone``; None without solvers."""

    solvers: int
    fee: int | None = None
    seconds: float | None = None
    alone: float | None = None


def seconds_of_round(network: Parameters, shards: int = 1) -> float:
    """Return a round's chain latency in seconds. Shards are submitted in sequence. Each takes a block for its task, one
    for its lineage, and one to place its data; a development chain makes those blocks at once."""
    blocks = LATENCY_BLOCKS
    if not network.block.instant_finality:
        blocks += network.consensus.beacon_outputs + (shards - 1) * 3
    return blocks * network.block.slot_milliseconds / 1000


def seconds_waited(network: Parameters, scheme: Scheme) -> float:
    """Return the chain latency of all rounds and the last merge, in seconds."""
    task_counts = [len(scheme.shards_of(number)) for number in scheme.numbers]
    task_counts.append(1)  # the last merge
    return sum(seconds_of_round(network, count) for count in task_counts)


def standing_asks(client: Client, offers: Sequence[Offer]) -> list[Ask]:
    """Return the asks of the solvers that could now take every one of these tasks."""
    distinct_offers = {offer.spec: offer for offer in offers}.values()
    first, *others = (
        find_solvers(
            client,
            offer.bundle,
            offer.spec,
            offer.estimate,
            offer.guarantee.requirements.slashable,
            offer.guarantee.omits_frozen,
        )
        for offer in distinct_offers
    )
    return [ask for ask in first if all(ask in asks for asks in others)]


def expected_fee(estimate: Estimate, asks: list[Ask], limit: int) -> int:
    """Return a task's expected cost under the chain's draw among these solvers."""
    drawn = (choose_solver(asks, limit, hash_tagged(b"solvent:outlook", bytes([number]))) for number in range(DRAWS))
    prices = [choice.price for choice in drawn if choice is not None]
    return maximum_cost(estimate) - estimate.solver_fee * (limit - sum(prices) // len(prices)) // limit


def forecast_training(
    client: Client, course: RoundSchedule, offers: Sequence[Offer], among: Collection[bytes] | None = None
) -> Forecast:
    """Forecast a training from its tasks, round by round and then the last merge, for all solvers or those ``among``
    some accounts. Shards without a solver of their own queue. A step is timed locally, standing in for a solver's core.
    """
    network: Parameters = client.read(system.PARAMETERS)
    *rounds, last_merge = (offer.estimate for offer in offers)
    price_limit = rounds[0].solver_fee // rounds[0].gas
    asks = [ask for ask in standing_asks(client, offers[:-1]) if among is None or ask.account in among]
    if not asks:
        return Forecast(0)
    scheme = course.scheme
    fee = expected_fee(last_merge, asks, price_limit)
    for number, estimate in enumerate(rounds):
        fee += expected_fee(estimate, asks, price_limit) * len(scheme.shards_of(number))

    shard = course.whole
    steps = shard.record.steps
    step_seconds = time_step(shard, *programs(shard))
    shards_per_solver = -(-scheme.shards // len(asks))
    # A step with the full batch counts as one step of every shard.
    critical_steps = (steps - scheme.alone) * shards_per_solver + scheme.alone * scheme.shards
    window_seconds = last_merge.challenge_blocks * network.block.slot_milliseconds / 1000
    return Forecast(
        solvers=len(asks),
        fee=fee,
        seconds=step_seconds * critical_steps + seconds_waited(network, scheme) + window_seconds,
        alone=step_seconds * steps * scheme.shards + seconds_of_round(network) + window_seconds,
    )
