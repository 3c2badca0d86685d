"""The random numbers that an evaluation's loaders draw. In the library's own loop, they decide the next shuffle."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

import torch
from torch.utils.data import DataLoader, IterableDataset

from solvent.ml.capture.frontends.trainers.guards.data_guard import list_data_roots
from solvent.ml.capture.frontends.trainers.variables import keeping_variables
from solvent.ml.samples.global_generators import list_generator_texts


class EvaluationLoader(NamedTuple):
    """A loader as one evaluation reads it."""

    loader: Any
    batches: int | None = None
    """How many of its batches are read; None for all."""
    has_running_workers: bool = False
    """Whether its workers persist from an earlier evaluation, and so need no seed."""


def draw_as_evaluation(loaders: Sequence[EvaluationLoader], shared: Sequence[torch.Generator]) -> None:
    """Advance the global generators and the ``shared`` ones as reading the loaders does, and change nothing else."""
    with keeping_variables(list_data_roots([evaluated.loader for evaluated in loaders])):
        for evaluated in loaders:
            if isinstance(evaluated.loader, DataLoader):
                with suppress(Exception):  # a custom evaluation may not read it; any other raises this itself
                    _draw(evaluated, shared)
        states = [generator.get_state() for generator in shared]
    for generator, state in zip(shared, states, strict=True):
        generator.set_state(state)


def _draw(evaluated: EvaluationLoader, shared: Sequence[torch.Generator]) -> None:
    loader = evaluated.loader
    is_stream = isinstance(loader.dataset, IterableDataset)
    if loader.num_workers or is_stream:  # workers have their own generators, and reading a stream may use it up
        if not evaluated.has_running_workers:
            torch.empty((), dtype=torch.int64).random_(generator=loader.generator)  # the seed of the workers
        if not is_stream:
            next(iter(loader.batch_sampler or loader.sampler), None)
        return

    generators = list_generator_texts(shared)
    batches = islice(loader, evaluated.batches)
    states = None
    for _ in batches:
        before, states = states, [generator.read() for generator in generators]
        if states == before:  # only random transforms and masks draw for each batch
            break
