"""Scripts that run in several processes, as under ``torchrun``: how one process gets the same batch."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import nn

from solvent.ml.capture.config import DEFAULT_BATCH_SIZE
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.differences import Difference, Kind

ONE_WORKER = "one worker trains a task"
START_ONE = "start it with `python`, without torchrun or accelerate launch"


def count_processes() -> int:
    """Return the number of processes that the script's launcher has started."""
    if torch.distributed.is_available() and torch.distributed.is_initialized():
        return torch.distributed.get_world_size()
    launched = os.environ.get("WORLD_SIZE", "")
    return int(launched) if launched.isdecimal() else 1


def advise_accumulation(processes: int, setting: str, batches: int, rows: int | None) -> str:
    """Say how one process makes the updates of several. Each accumulates ``batches`` of ``rows``, by a ``setting``."""
    total = processes * batches
    size = f"{total} batches" if rows is None else f"{total * rows:,} rows"
    return f"set {setting}={total} instead of {batches}, which keeps {size} in each update"


def advise_batch_size(factor: int, data: Any, batch_size: int | None) -> str:
    """Say how a plain call gets the rows of ``factor`` batches in each update."""
    loader = data[0] if isinstance(data, tuple) and data else data
    sampler = getattr(loader, "batch_sampler", None)
    sampler = getattr(sampler, "batch_sampler", sampler)  # within Accelerate's shard
    rows = batch_size or getattr(sampler, "batch_size", None)
    if rows is None and isinstance(loader, torch.utils.data.DataLoader):
        return f"make the loader's batches {factor} times as large"
    rows = rows or DEFAULT_BATCH_SIZE
    return f"set batch_size={factor * rows} instead of {rows}"


def list_process_differences(data: Any, batch_size: int | None) -> Iterator[Difference]:
    """Yield a difference if a plain call runs in one of several processes, since it trains alone."""
    if (processes := count_processes()) > 1:
        yield Difference(
            Kind.LOOP,
            f"This script runs in {processes} processes, but each call of solvent.train is a training of its own, on "
            f"the batches of its process only. {_advise_one_process(processes, data, batch_size)}.",
        )


def _advise_one_process(processes: int, data: Any, batch_size: int | None) -> str:
    return (
        f"For the batch of all {processes}, {START_ONE}; pass the model without DistributedDataParallel and the data "
        f"without DistributedSampler; and {advise_batch_size(processes, data, batch_size)}"
    )


@contextmanager
def explaining_processes(model: Any, data: Any, batch_size: int | None, is_plain: bool) -> Iterator[None]:
    """In one of several processes, explain a plain call's refusal of DDP's wrapper.

    A library's trainer knows whether it uses the other processes, and is refused with its own settings.
    """
    processes = count_processes()
    if processes == 1 or not is_plain:
        yield
        return
    try:
        yield
    except (UnsupportedOperator, DifferentTraining):
        if not isinstance(model, nn.Module) or not any(map(_is_distributed, model.modules())):
            raise
        advice = _advise_one_process(processes, data, batch_size)
        raise TaskFileError(f"the model is spread over {processes} processes, but {ONE_WORKER}. {advice}") from None


def _is_distributed(layer: nn.Module) -> bool:
    wrappers = ("torch.nn.parallel.distributed", "torch.distributed.")
    return any(kind.__module__.startswith(wrappers) for kind in type(layer).__mro__)
