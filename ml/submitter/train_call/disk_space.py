"""Estimating the disk space that a call of `solvent.train` takes on this machine, for a line before it pays."""

from __future__ import annotations

import shutil

from solvent.development import list_own_workers
from solvent.machine.sizes import format_size
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy
from solvent.ml.submitter.engine.node_space import MAX_UNSETTLED_BYTES, RoundSizes, measure_run
from solvent.ml.submitter.plan import CheckpointStops, Stops
from solvent.ml.submitter.run import Run
from solvent.ml.training.proof import checkpoint_steps

MENTIONED_BYTES = 10**9
"""The need above which it is shown."""
EXTRA_STATES = 2
"""Besides what the trainer keeps, `kept_states` has the first state and the one that has just arrived."""
STATES_OF_AUDITOR = 2
"""A task's start, and that of the segment which is replayed."""


def describe_disk(run: Run, policy: KeepPolicy) -> str:
    """Say how much disk a run needs, and how much is free; empty if that is little, and fits."""
    needs = _estimate_needs(run, policy)
    total = sum(needs.values())
    free = shutil.disk_usage(run.folder).free
    if total <= min(MENTIONED_BYTES, free):
        return ""
    shares = ", ".join(f"{format_size(size)} for {purpose}" for purpose, size in needs.items() if size)
    line = (
        f"It needs about {format_size(total)} of disk ({shares}); {format_size(free)} is free in {run.folder.parent}."
    )
    if total > free:
        line += " Free some space first, keep fewer checkpoints, or set XDG_DATA_HOME to a larger disk."
    return line


def _estimate_needs(run: Run, policy: KeepPolicy) -> dict[str, int]:
    """Return the bytes at the peak, by their purpose."""
    sizes = measure_run(run.quote)
    stops = len(run.plan.steps) if isinstance(run.plan, Stops) else 1
    kept = stops if policy.checkpoints is None else policy.checkpoints
    saved = min(kept + 1, stops) if kept else 0  # a trainer deletes a checkpoint after it has written the next
    if isinstance(run.plan, CheckpointStops):  # they all arrive before the trainer sees one
        downloaded = stops - policy.count_unread(stops)
    elif policy.needs_every_state:
        downloaded = stops
    else:
        downloaded = min(max(kept, 1) + EXTRA_STATES, stops)
    cut_batches = run.builder.bundle.data_file.stat().st_size if _has_cut_parts(run) else 0
    return {
        "Solvent's files": downloaded * sizes.result + cut_batches,
        "the trainer's checkpoints": saved * sizes.result,
        "the development chain": _estimate_chain(run, sizes),
    }


def _estimate_chain(run: Run, sizes: RoundSizes) -> int:
    """Return what a development node and its own workers take; 0 for any other node."""
    workers = len(list_own_workers(run.client))
    if not workers:
        return 0
    prices = run.quote.prices
    of_solver = 1 + max(len(checkpoint_steps(price.offer.spec)) for price in prices)
    states = of_solver + (workers - 1) * STATES_OF_AUDITOR + len(prices[0].job.checkpoints)
    at_node = sizes.working_bytes - sizes.frozen
    open_tasks = 1
    if _has_cut_parts(run):
        open_tasks = min(max(MAX_UNSETTLED_BYTES // at_node, 1), len(prices))
    return open_tasks * (at_node + states * sizes.result + workers * sizes.inputs) + (workers + 1) * sizes.frozen


def _has_cut_parts(run: Run) -> bool:
    return run.quote.prices[0].job.is_interim
