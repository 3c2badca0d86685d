"""Dividing a trainer's loop into tasks.

The loop reads the weights at its *stops*, to evaluate or save them. If nothing there can change the training, all of it
is one task, with a checkpoint at each stop. That task must be as good as a task for each part: it deters as much, costs
no more, and finds its workers. Otherwise each part is a task, which starts from the proof of the one before.

The trainer sees nothing of a task until that ends. So a *long* loop has a task for each part, and further stops within
long parts. Length is measured in gas, which is the same on every machine. A run's journal keeps its division, and the
added stops are no part of the training's identity.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from itertools import pairwise

from solvent.amounts import show_amount
from solvent.ml.backend.inputs.intervals import DEFAULT_AUDITS, MINIMUM_EXACT_INTERVAL, cheapest_interval
from solvent.ml.submitter.engine.interim_parts import InterimStops
from solvent.ml.submitter.engine.node_space import measure_run
from solvent.ml.submitter.engine.quote import Quote
from solvent.ml.submitter.errors import InvalidRequest, TaskTooLarge
from solvent.ml.submitter.launch.cost_cap import is_within, quote_maximum
from solvent.ml.submitter.matching.detection_guarantee import find_weakest
from solvent.ml.submitter.plan import CheckpointStops, Plan, Single, Stops
from solvent.ml.submitter.pricing.costs import market_of
from solvent.ml.submitter.pricing.offer import Offer
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.parameters import TOKEN
from solvent.runtime.vm.gas import gas_units
from solvent.runtime.vm.plan import StepPrograms
from solvent.text.terminal import print_line

PART_GAS = 200_000_000_000
"""The gas to aim for between added stops: an hour at 55 GFLOP/s. A loop or a part with twice as much is long."""
MIN_PART_STEPS = 20
"""The fewest steps to aim for between added stops, which give the ten segments of a default task."""
MAX_ADDED_STOPS = 100
"""Each task has fees and a deposit of its own, so a very long loop gets longer parts instead of more."""
MAX_PARTS = 500
"""The most tasks into which length alone divides a loop. Their certificate must stay within its readers' limits."""
MAX_SURPLUS_BYTES = 4 * 1024**3
"""What one task's states may take beyond those that its trainer keeps. They all exist until it settles."""


def has_stops_of(plan: Plan, wanted: Plan) -> bool:
    """Return whether a plan gives its caller the weights wherever the ``wanted`` one of the same training does."""
    if not isinstance(plan, Stops):
        return plan == wanted
    if isinstance(wanted, Stops):
        return set(wanted.steps).issubset(plan.steps)
    return isinstance(wanted, Single)


def divide_loop(run: Run, requested: RequestedTraining, sent: TaskSpec | None, budget: int | None) -> None:
    """Choose the tasks of a run that has not started, and whose plan is `Single` or the loop's own `Stops`.

    :param sent: the first task of an earlier call. It may be paid, so the run keeps its division.
    """
    name = requested.name if requested.is_named else ""  # its publication costs a fee
    request = run.request
    is_divided_by_gas = False
    if sent is None:
        is_divided_by_gas = _try_short_parts(run, requested.stops.optional, budget, name)
    elif sent.steps not in _get_stops(run):  # the earlier call added that stop
        later_stops = [stop for stop in _add_stops(run, requested.stops.optional) if stop > sent.steps]
        run.replan(Stops((sent.steps, *later_stops)), request)
    parts = run.plan
    if not isinstance(parts, Stops):
        return

    if sent is not None and sent.steps == parts.steps[-1]:
        if not _try_one_task(run, parts.steps):
            run.replan(CheckpointStops(parts.steps), replace(request, checkpoint_interval=sent.checkpoint_interval))
        return

    # Only an exact checkpoint can be computed again, if its solver does not serve it.
    is_exact = request.mode == tasks.EXACT
    may_merge = is_exact and sent is None and not requested.stops.may_intervene and not is_divided_by_gas
    if may_merge and not _saves_disk_in_parts(run, requested, budget, name) and _try_one_task(run, parts.steps):
        return
    run.replan(InterimStops(parts.steps), request)
    if not _can_start_unsettled(run, sent, budget, name):
        run.replan(parts, request)


def _try_short_parts(run: Run, optional_stops: Sequence[int], budget: int | None, name: str) -> bool:
    """Plan a long loop in short parts, and return whether it was. This refuses nothing that fewer tasks would train."""
    # Each tolerant task has a profile of its own, which could find a later part unfit.
    if run.request.mode != tasks.EXACT or _measure_step_gas(run) * run.builder.bundle.record.steps < 2 * PART_GAS:
        return False
    stops = _add_stops(run, optional_stops)
    if not 1 < len(stops) <= MAX_PARTS:
        return False

    own_plan = run.plan
    run.replan(Stops(stops), run.request)
    with suppress(InvalidRequest, TaskTooLarge, tasks.InvalidSpec):
        maximum = quote_maximum(run, name)
        if is_within(budget, maximum):
            return True
        needed = show_amount(maximum, "up")
        print_line(f"To see logs and checkpoints along the way, in {len(stops):,} tasks, allow a budget of {needed}.")
    run.replan(own_plan, run.request)
    return False


def _saves_disk_in_parts(run: Run, requested: RequestedTraining, budget: int | None, name: str) -> bool:
    """Return whether one task would pile up large states that the trainer does not keep, and parts are affordable."""
    stops = len(_get_stops(run))
    kept = requested.stops.keep_policy.checkpoints
    if kept is None or stops > MAX_PARTS:
        return False
    surplus = (stops - max(kept, 1)) * measure_run(run.quote).result
    return surplus > MAX_SURPLUS_BYTES and is_within(budget, quote_maximum(run, name))


def _get_stops(run: Run) -> tuple[int, ...]:
    return run.plan.steps if isinstance(run.plan, Stops) else (run.builder.bundle.record.steps,)


def _measure_step_gas(run: Run) -> int:
    """The division decides which random numbers a part draws, so the reports for a trainer's logs do not count."""
    return gas_units(run.builder.bundle.without_reports.mean_step_operations)


def _add_stops(run: Run, optional_stops: Sequence[int]) -> tuple[int, ...]:
    """Split a run's long parts at the updates where the trainer would save, and those that stay long at any update."""
    update_ends = run.builder.bundle.update_ends
    step_gas = _measure_step_gas(run)
    own_stops = _get_stops(run)
    saving_ends = sorted({*own_stops, *(update_ends[update - 1] for update in optional_stops)})
    stops = split_long_parts(own_stops, saving_ends, step_gas)
    return split_long_parts(stops, update_ends, step_gas)


def split_long_parts(stops: Sequence[int], update_ends: Sequence[int], step_gas: int) -> tuple[int, ...]:
    """Return the ``stops``, and further ``update_ends`` that split each long part about evenly. Both are in steps."""
    part_steps = max(math.ceil(PART_GAS / step_gas), math.ceil(stops[-1] / MAX_ADDED_STOPS), MIN_PART_STEPS)
    all_stops = set(stops)
    for first_step, last_step in pairwise((0, *stops)):
        steps = last_step - first_step
        pieces = steps // part_steps
        for piece in range(1, pieces):
            even_stop = first_step + piece * steps // pieces
            all_stops.add(update_ends[bisect_left(update_ends, even_stop)])
    return tuple(sorted(all_stops))


def _can_start_unsettled(run: Run, sent: TaskSpec | None, budget: int | None, name: str) -> bool:
    """Return whether a run's parts can start from unsettled proofs. If not, each waits for the one before."""
    bundle = run.builder.bundle
    if run.request.hosting.data_urls or run.request.hosting.folder:  # these serve the whole recording, and no part
        return False
    if sent is not None and sent.program != bundle.program_root:  # another release compiled it
        return False
    # A seed promises the same bits, however the market and the budget divide the loop. A cut part draws other numbers.
    if run.request.seed is not None and _draws_random_numbers(bundle.programs):
        print_line("With a `seed` in the request and dropout, each part waits for the one before to settle.")
        return False
    try:
        maximum = quote_maximum(run, name)
    except (InvalidRequest, TaskTooLarge, tasks.InvalidSpec):
        return False
    # A cut part uploads its whole start state, which adds to the disk space that it requires of workers.
    first, *later = run.quote.prices
    if _has_workers(first.offer) and not all(_has_workers(price.offer) for price in later):
        return False
    # All parts may hold their deposits at once, so a budget that suffices for settled parts may not do for these.
    if not is_within(budget, maximum):
        print_line(f"With a budget below {show_amount(maximum, 'up')}, each part waits for the one before to settle.")
        return False
    return True


def _has_workers(offer: Offer) -> bool:
    needs = offer.needs
    return not needs.obstacle and needs.solvers > 0 and needs.verifiers >= offer.spec.verifiers


def _draws_random_numbers(steps: StepPrograms) -> bool:
    return any(node.op == "uniform" for checked in steps.programs for node in checked.program.nodes)


def _try_one_task(run: Run, stops: tuple[int, ...]) -> bool:
    """Make a run in parts one task, and return whether that is as good. If not, the run must be planned again."""
    parts_quote = run.quote
    for request in _list_requests(run, stops, parts_quote):
        run.replan(CheckpointStops(stops), request)
        with suppress(InvalidRequest, tasks.InvalidSpec):  # no solver can stake so much, or the task is too long
            if _is_as_good(run.quote, parts_quote):
                return True
    return False


def _list_requests(run: Run, stops: Sequence[int], parts: Quote) -> Iterator[Request]:
    """Yield the terms on which one task might replace the ``parts``, the simplest first."""
    specs = [price.offer.spec for price in parts.prices]
    parts_segments = sum(tasks.segment_count(spec) - 1 for spec in specs)
    most_segments = min(parts_segments, market_of(run.client).maximum_segments)
    intervals = list_intervals(stops, most_segments)
    if run.request.checkpoint_interval is not None:
        intervals = [interval for interval in intervals if interval == run.request.checkpoint_interval]
    if not intervals:
        return
    cheapest = cheapest_interval(run.builder.bundle, stops[-1])
    interval = min(intervals, key=lambda interval: abs(math.log(interval / cheapest)))
    request = replace(run.request, checkpoint_interval=interval)

    # Segments may be as long as the parts. A sampled audit would then replay much more than those of the parts.
    replayed_steps = sum(spec.audits * spec.checkpoint_interval for spec in specs)
    if request.audits is None and request.assurance != tasks.FULL and DEFAULT_AUDITS * interval > replayed_steps:
        request = replace(request, audits=max(replayed_steps // interval, 1))
    yield request

    deterred = find_weakest(parts.guarantees).risk.deterred
    if deterred > request.deterred:
        yield replace(request, value=f"{Decimal(deterred) / TOKEN:f}")


def list_intervals(stops: Sequence[int], most_segments: int) -> list[int]:
    """Return the checkpoint intervals that put a checkpoint at each stop, and leave no segment of one step."""
    *inner_stops, steps = stops
    longest = math.gcd(*inner_stops)
    shortest = max(math.ceil(steps / most_segments), MINIMUM_EXACT_INTERVAL)
    return [interval for interval in range(shortest, longest + 1) if longest % interval == 0 and steps % interval != 1]


def _is_as_good(one_task: Quote, parts: Quote) -> bool:
    """Return whether one task deters as much as the parts, for no more, and with no new obstacle or warning."""
    (price,) = one_task.prices
    guarantee = price.offer.guarantee
    weakest = find_weakest(parts.guarantees)
    would_parts_wait = any(part.offer.needs.obstacle for part in parts.prices)
    if price.offer.needs.obstacle and not would_parts_wait:
        return False
    if len(guarantee.warnings) > len(weakest.warnings):
        return False
    return guarantee.risk.deterred >= weakest.risk.deterred and one_task.total <= parts.total
