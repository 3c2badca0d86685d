"""Shorter segments for a split full audit, so that its further verifiers add nothing to the jackpot fee."""

from __future__ import annotations

from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.submitter.matching.market import measure_footprint
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.ml.submitter.pricing.task_terms import MINIMUM_EXACT_INTERVAL, avoid_single_step
from solvent.runtime.codec import replace
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.tasks import Options, TaskSpec

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


def shorten_segments(
    client: Client, bundle: Bundle, pools: Pools, unsplit: TaskSpec, split: TaskSpec, options: Options
) -> TaskSpec:
    """Return a ``split`` full audit with segments so short that its samples have no more steps than before the split.

    Each verifier is checked on at least one segment, and the jackpot fee follows the sampled steps. The task stays as
    it is if the further checkpoints would leave out a worker.
    """
    samples_before = unsplit.audits * unsplit.verifiers
    samples = split.audits * split.verifiers
    if not options.full_audit or samples <= samples_before:
        return split
    fewest_steps = max(-(-split.steps // pools.market.maximum_segments), MINIMUM_EXACT_INTERVAL)
    interval = max(split.checkpoint_interval * samples_before // samples, fewest_steps)
    interval = avoid_single_step(interval, split.steps)
    if interval >= split.checkpoint_interval:
        return split

    shorter = replace(split, checkpoint_interval=interval)
    needed_before = measure_footprint(client, bundle, split, options).of(workers.SOLVER)
    needed = measure_footprint(client, bundle, shorter, options).of(workers.SOLVER)
    if pools.count_solvers(needed) < pools.count_solvers(needed_before):
        return split
    try:
        keeps_verifiers = pools.catch_chance(shorter, options) >= pools.catch_chance(split, options)
    except tasks.InvalidSpec:  # so many checkpoints take too long to move
        return split
    return shorter if keeps_verifiers else split
