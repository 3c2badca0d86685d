"""The schedule of a data-parallel training: each round's steps, samples and start state.

Every shard does all steps of the schedule, each with its part of the batch, so learning rates stay as they are. With
SGD the mean of the shards' steps is about the step of the whole batch. Adam divides each step by the gradients' size,
which a shard's noise makes larger, so the mean lags. Two things make up for that: one trainer does the first steps, as
round 0, and merges have momentum. Over many epochs the mean catches up by itself, and momentum overfits.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final, Literal, TypeVar

import numpy as np

from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.trained_state import MODEL
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.executor import Executor
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.pricing.program_limits import require_within_limit
from solvent.ml.training.bundle import DATA_FILE, RECORD_FILE, SCALARS_FILE, Bundle
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.job import standalone_job
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.ml.training.proof import build_copy_program, state_layout
from solvent.ml.training.tensor_files import write_tensors
from solvent.ml.training.tensors import Layout, Tensors
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.workloads.merging import Mix, merge_program, merge_start, optimized, read_by_merge
from solvent.ml.workloads.storage import InMemoryStartBundle, cut_samples, deal_samples, link_common, next_steps
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets.proofs.lineage import MAXIMUM_ORIGINS
from solvent.runtime.vm.check import MAX_INPUTS, check_program
from solvent.runtime.vm.program import Program

Ends = Mapping[int, Tensors]
"""The states in which shards of a round ended, by shard."""
End = TypeVar("End")


@dataclass(frozen=True)
class Scheme:
    """The division of a training into ``rounds`` of ``shards``, after optional steps that one worker trains ``alone``.
    With ``momentum``, every merge but the last extrapolates beyond the mean. Raises `InvalidRequest`."""

    shards: int
    rounds: int
    alone: int = 0
    momentum: float = 0.0

    def __post_init__(self) -> None:
        if self.shards < 2 or self.rounds < 1:
            raise InvalidRequest(f"{self.shards} shards in {self.rounds} rounds: use at least 2 shards and 1 round")

    @property
    def numbers(self) -> range:
        """The numbers of all rounds, including the single-worker round."""
        if self.alone:
            return range(self.rounds + 1)
        return range(self.rounds)

    def is_start(self, number: int) -> bool:
        """Return whether a round is the initial single-worker round."""
        return self.alone > 0 and number == 0

    def shards_of(self, number: int) -> range:
        """Return the shards that train in a round."""
        return range(1 if self.is_start(number) else self.shards)

    def title(self, number: int) -> str:
        """Return a round's title for display."""
        return "the start" if self.is_start(number) else f"round {self.count(number)}"

    def count(self, number: int) -> int:
        """Return a round's number for display: from 1, with 0 for the single-worker round."""
        return number if self.alone else number + 1

    def steps_of(self, number: int, steps: int) -> tuple[int, int]:
        """Return a round's first and last step, given the schedule's length."""
        if self.is_start(number):
            return 0, self.alone
        sharded_steps = steps - self.alone
        position = number - 1 if self.alone else number
        first = self.alone + sharded_steps * position // self.rounds
        last = self.alone + sharded_steps * (position + 1) // self.rounds
        return first, last

    def read_by(self, number: int) -> range:
        """Return the rounds whose final states the merge before a round reads, the latest first."""
        rounds_read = 2 if self.momentum > 0 else 1
        earliest = max(0, number - rounds_read)
        return range(number - 1, earliest - 1, -1)

    def seed(self, first: int, number: int, shard: int) -> int:
        """Return a shard's seed in a round. All shards share initial weights; later draws, such as dropout, differ."""
        return (first + number * (self.shards * number + shard)) % 2**64


class RoundSchedule:
    """The bundles of every round, built in a folder on demand. ``whole`` is the task compiled with a shard's batch
    size, and ``undivided`` with the full one, for the single-worker round."""

    def __init__(self, whole: Bundle, scheme: Scheme, folder: Path, undivided: Bundle | None = None) -> None:
        steps = whole.record.steps - scheme.alone
        if steps < scheme.rounds:
            raise InvalidRequest(f"{steps} steps in {scheme.rounds} rounds: use fewer rounds")
        self.whole = whole
        self.scheme = scheme
        self.folder = folder
        self.undivided = undivided
        if scheme.momentum and not optimized(self.layout):
            raise InvalidRequest("merging with momentum needs an optimizer with per-weight state, such as Adam")

    @cached_property
    def shards(self) -> list[Bundle]:
        return cut_samples(self.whole, self.folder, self.scheme.shards)

    @cached_property
    def layout(self) -> Layout:
        """The layout of the training state."""
        return layout_of_state(self.whole)

    @cached_property
    def frozen(self) -> frozenset[str]:
        return find_frozen(self.whole)

    @cached_property
    def brought(self) -> Tensors:
        """The task file's uploaded weights, hashed once."""
        return note_roots(self.whole.start)

    @cached_property
    def is_dealt(self) -> bool:
        """Whether each task gets exactly the samples that it trains on, because a round is shorter than an epoch. Each
        task draws its own order, so with all of a shard's samples it would repeat some before seeing others."""
        sharded_rounds = [number for number in self.scheme.numbers if not self.scheme.is_start(number)]
        longest = max(map(self.length_of, sharded_rounds))
        return longest * self.whole.record.batch_size * self.scheme.shards < self.whole.record.samples

    @cached_property
    def start(self) -> Bundle:
        """The single-worker task: the same samples and initial weights, in full batches."""
        if self.undivided is None:
            raise InvalidRequest(f"one trainer is to do {self.scheme.alone} steps, and no task is compiled for it")
        if layout_of_state(self.undivided) != self.layout:
            raise InvalidRequest(
                "the model depends on the batch size, so it cannot warm up on one solver: merge by mean"
            )
        full_batch = self.undivided.record
        record = replace(self.whole.record, train=full_batch.train, batch_size=full_batch.batch_size)
        return Bundle(self.whole.folder, record)

    def steps_of(self, number: int) -> tuple[int, int]:
        """Return the first and last step of a round. Rounds count from 0."""
        return self.scheme.steps_of(number, self.whole.record.steps)

    def length_of(self, number: int) -> int:
        """Return a round's number of steps. Rounds may differ by one."""
        first, last = self.steps_of(number)
        return last - first

    def bundle(self, number: int, shard: int, *ends: Ends) -> Bundle:
        """Return a shard's bundle for a round, given the ``ends`` of the rounds that `Scheme.read_by` names."""
        first, last = self.steps_of(number)
        folder = self.folder / f"shard-{shard}" / f"round-{number}"
        merge: Program | None = None
        if any(ends):
            merge, start = self._merge(self.layout, ends, shard)
        else:
            start = self.brought
        return next_steps(self._samples_of(number, shard), folder, first, last - first, merge, start)

    def _samples_of(self, number: int, shard: int) -> Bundle:
        """Return the task with a shard's samples for a round."""
        is_start = self.scheme.is_start(number)
        shards = self.scheme.shards
        if not self.is_dealt:
            return self.start if is_start else self.shards[shard]
        first, last = self.steps_of(number)
        batch = self.whole.record.batch_size * shards
        if is_start:
            return deal_samples(self.start, self.folder, range(min(last * batch, self.whole.record.samples)))
        return deal_samples(self.whole, self.folder, range(first * batch + shard, last * batch, shards))

    def merged(self, ends: Ends) -> Tensors:
        """Return a round's mean state, with the optimizer of shard 0, for scoring."""
        program, start = self._merge(self.layout, [ends], 0)
        checked = check_program(program)
        return Executor(checked).run_step(start, standalone_job(checked), 0, {}, ()).state

    def final_bundle(self, ends: Ends) -> Bundle:
        """Return the last merge as a separate task, with one empty step. It keeps only the model."""
        layout = {name: kind for name, kind in self.layout.items() if name.startswith(MODEL)}
        program, start = self._merge(layout, [ends], 0)
        record = self.whole.record
        folder = self.folder / "merge"
        fields = {field.name: np.zeros((1, *field.shape), DTYPES[field.dtype]) for field in record.fields}
        folder.mkdir(parents=True, exist_ok=True)
        write_tensors(folder / DATA_FILE, fields)
        write_atomically(folder / SCALARS_FILE, b"")
        link_common(self.whole, folder)
        record = replace(
            record,
            train=encode(build_copy_program(layout)),
            init=encode(program),
            batch_size=1,
            steps=1,
            samples=1,
            data_root=data_root_of(fields, record.fields),
            scalar_names=(),
        )
        write_atomically(folder / RECORD_FILE, encode(record))
        return InMemoryStartBundle(folder, record, start)

    def _merge(self, layout: Layout, ends: Sequence[Ends], shard: int) -> tuple[Program, Tensors]:
        states, mix = self.order(ends, shard)
        return merge_program(layout, mix), merge_start(layout, states, mix)

    def order(self, ends: Sequence[Mapping[int, End]], shard: int) -> tuple[list[End], Mix]:
        """Return the final states that a merge reads, in order, and their weights, which are equal within a round. A
        shard continues with its own optimizer state, or with the first shard's if it was late."""
        latest = sorted(ends[0])
        states = [round_ends[number] for round_ends in ends for number in sorted(round_ends)]
        own = latest.index(shard) if shard in latest else 0
        earlier_count = len(states) - len(latest)
        return states, Mix(len(latest), own, earlier_count, self.scheme.momentum, self.frozen)


def layout_of_state(bundle: Bundle) -> Layout:
    """Return the layout of a task's training state."""
    return state_layout(bundle.programs.first)


def find_frozen(bundle: Bundle) -> frozenset[str]:
    """Return the tensors of the training state that no step changes."""
    return find_untouched(bundle.programs.first)


MEAN: Final = "mean"
MOMENTUM: Final = "momentum"
Merging = Literal["mean", "momentum"]
"""How the final states of a round are merged into the start of the next."""
WHOLE = "whole"
"""The subfolder of the task that is compiled with a shard's batch size."""
UNDIVIDED = "undivided"
"""The subfolder of the task that is compiled with the full batch size."""
ALONE = 0.06
"""The fraction of the steps that a single worker trains first, if merges have momentum."""
SCALING = ("square.", "rows.", "largest.", "sum.")
"""The prefixes of the tensors in which adaptive optimizers track the size of the gradients."""
ROUNDS: Final = {MEAN: 5, MOMENTUM: 40}
"""The default number of rounds, by kind of merge. Momentum carries over from one merge to the next."""
FEW_PASSES = 8
"""The most epochs for which merges have momentum by default."""
MIN_ROUND_STEPS = 10
"""The fewest steps of a default round."""
Compile = Callable[[Path, int], Bundle]
"""Compiles the task into a folder, with the batch size divided by a number of shards."""


def schedule_rounds(
    compile_for: Compile, folder: Path, shards: int, rounds: int | None = None, merging: Merging | None = None
) -> RoundSchedule:
    """Plan a training in ``folder``, choosing ``merging`` and ``rounds`` if omitted. Raises `InvalidRequest`."""
    with limiting_programs(ProgramLimit.SHARDS):
        whole = compile_for(folder / WHOLE, shards)
        require_within_limit(whole, ProgramLimit.SHARDS)
        scheme = make_scheme(whole.record.steps, shards, rounds, merging or suited_merging(whole, shards))
        undivided = compile_for(folder / UNDIVIDED, 1) if scheme.alone else None
    return RoundSchedule(whole, scheme, folder, undivided)


def make_scheme(steps: int, shards: int, rounds: int | None, merging: Merging) -> Scheme:
    """Divide a schedule's steps into rounds. Raises `InvalidRequest`."""
    if merging not in ROUNDS:
        raise InvalidRequest(f"`merging` is {merging!r}; it must be {MEAN} or {MOMENTUM}")
    rounds = rounds or min(ROUNDS[merging], max(1, steps // MIN_ROUND_STEPS))
    if merging == MEAN:
        return Scheme(shards, rounds)
    if 2 * shards > MAXIMUM_ORIGINS:
        raise InvalidRequest(f"merging with momentum supports at most {MAXIMUM_ORIGINS // 2} shards, not {shards}")
    return Scheme(shards, rounds, max(1, round(ALONE * steps)), _momentum(shards))


def suited_merging(whole: Bundle, shards: int) -> Merging:
    """Choose momentum for adaptive optimizers in a training of a few epochs, if a merge can read twice the models."""
    layout = layout_of_state(whole)
    record = whole.record
    merge_inputs = read_by_merge(
        layout, Mix(shards, before=shards, momentum=_momentum(shards), frozen=find_frozen(whole))
    )
    # Not the limit of a deep program: this one has chosen the merge of paid trainings.
    merge_fits = 2 * shards <= MAXIMUM_ORIGINS and len(merge_inputs) <= MAX_INPUTS
    is_adaptive = any(name.startswith(SCALING) for name in layout)
    epochs = record.steps * record.batch_size * shards / record.samples
    return MOMENTUM if merge_fits and is_adaptive and epochs <= FEW_PASSES else MEAN


def _momentum(shards: int) -> float:
    """Return a merge's momentum. More shards have smaller batches, so their mean lags further behind."""
    return 1 - 1 / shards
