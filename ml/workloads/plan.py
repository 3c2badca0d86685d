"""How a task file becomes the course of a training in shards: the plain mean after each round, or momentum.

A shard's batch is a part of the whole one, so its gradients are noisier. With SGD the mean of the shards' steps is
about the step of the whole batch. Adam and its kin divide each step by the gradients' size, which noise makes larger:
the mean of what several have learned lags behind one trainer, most of all while the loss falls quickly. Two things make
up for that: one trainer does the first steps, and merges have momentum.

That is for a training which goes over its samples a few times, and ends before it has learned all that it can. One that
sees them again and again has the time to catch up, and momentum makes it fit these samples at the cost of others.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final, Literal

from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.training.bundle import Bundle
from solvent.ml.workloads.course import Course, Scheme, find_frozen, layout_of_state
from solvent.ml.workloads.merging import Mix, read_by_merge
from solvent.runtime.pallets.proofs.lineage import MOST_ORIGINS
from solvent.runtime.vm.check import MAX_INPUTS

MEAN: Final = "mean"
MOMENTUM: Final = "momentum"
Merging = Literal["mean", "momentum"]
"""What a round starts from."""
WHOLE, UNDIVIDED = "whole", "undivided"
"""The folders of the compiled task in a workload's: with the batch of a shard, and with the whole one."""
ALONE = 0.06
"""The part of the steps that one trainer does first, where merges have momentum."""
SCALING = ("square.", "rows.", "largest.", "sum.")
"""What optimizers keep of the gradients' size, by its name in the training state."""
ROUNDS: Final = {MEAN: 5, MOMENTUM: 40}
"""How often shards are merged unless somebody says it. Momentum goes on from one merge to the next."""
FEW_PASSES = 8
"""How often a training may see each sample for that."""
LEAST_STEPS = 10
"""Of such a round."""
Compile = Callable[[Path, int], Bundle]
"""Compiles the task into a folder, with the batch of one of so many shards."""


def plan_course(
    compile_for: Compile, folder: Path, shards: int, rounds: int | None = None, merging: Merging | None = None
) -> Course:
    """The course of a training whose files lie in ``folder``. Without ``merging``, what
    suits the training, and without ``rounds`` as many as suit that. Raises `WrongRequest`."""
    whole = compile_for(folder / WHOLE, shards)
    scheme = make_scheme(whole.record.steps, shards, rounds, merging or suited_merging(whole, shards))
    return Course(whole, scheme, folder, compile_for(folder / UNDIVIDED, 1) if scheme.alone else None)


def make_scheme(steps: int, shards: int, rounds: int | None, merging: Merging) -> Scheme:
    """Divide so many steps into rounds. Raises `WrongRequest`."""
    if merging not in ROUNDS:
        raise WrongRequest(f"`merging` is {merging!r}; it is {MEAN} or {MOMENTUM}")
    rounds = rounds or min(ROUNDS[merging], max(1, steps // LEAST_STEPS))
    if merging == MEAN:
        return Scheme(shards, rounds)
    if 2 * shards > MOST_ORIGINS:
        raise WrongRequest(f"merges of {shards} shards have no momentum: at most {MOST_ORIGINS // 2} can")
    return Scheme(shards, rounds, max(1, round(ALONE * steps)), _momentum(shards))


def suited_merging(whole: Bundle, shards: int) -> Merging:
    """Momentum for optimizers that divide by the gradients' size, in a training that goes over the samples a few times,
    if a merge has room for twice as many models."""
    layout, record = layout_of_state(whole), whole.record
    read = read_by_merge(layout, Mix(shards, before=shards, momentum=_momentum(shards), frozen=find_frozen(whole)))
    has_room = 2 * shards <= MOST_ORIGINS and len(read) <= MAX_INPUTS
    is_scaling = any(name.startswith(SCALING) for name in layout)
    passes = record.steps * record.batch_size * shards / record.samples
    return MOMENTUM if has_room and is_scaling and passes <= FEW_PASSES else MEAN


def _momentum(shards: int) -> float:
    """Of a merge: the more shards there are, the smaller are their batches, and the further their mean lags behind."""
    return 1 - 1 / shards
