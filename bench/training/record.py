"""What `solvent.record` costs: the CPU time of one loop with and without it, on one thread."""

from __future__ import annotations

import io
import itertools
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, redirect_stderr, redirect_stdout
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from typing import Any

import torch
from torch import Tensor, nn

import solvent
from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.architectures import Architecture, find_architecture

UPDATES = {"MLP 784-128-64-10": 5000, "ResNet-8, 32x32": 150, "GPT 4x128, 128 tokens": 100}
"""The architectures, and the updates of a loop that takes PyTorch a few seconds."""
ROUNDS = 5
"""How many parts a loop has. The first compiles. All others count, since a few updates cost far more than the rest."""


@contextmanager
def recording(model: nn.Module, optimizer: torch.optim.Optimizer) -> Iterator[Any]:
    """Record a loop in silence, and delete its folder."""
    with (
        TemporaryDirectory() as folder,
        redirect_stdout(io.StringIO()),
        redirect_stderr(io.StringIO()),
        solvent.record(model, optimizer, certify=Path(folder) / "model", include_data=True) as recorded,
    ):
        yield recorded


def draw_batches(x: Tensor, y: Tensor, size: int) -> Iterator[tuple[Tensor, Tensor]]:
    """Yield shuffled batches for ever. A ``DataLoader`` would add its own time to both sides of a comparison."""
    while True:
        for rows in torch.split(torch.randperm(len(x)), size):
            yield x[rows], y[rows]


def time_loop(architecture: Architecture, updates: int, is_recorded: bool) -> dict[str, float]:
    """Return the CPU seconds of an update, and of the whole block with its compilation and its folder."""
    torch.manual_seed(0)
    model = architecture.build()
    optimizer = architecture.optimizer(model)
    x, y = (torch.from_numpy(field) for field in architecture.data().fields.values())
    batches = draw_batches(x / 255 if x.dtype == torch.uint8 else x, y.long(), architecture.batch)
    context: AbstractContextManager[Any] = recording(model, optimizer) if is_recorded else nullcontext()
    rounds = []
    began = time.process_time()
    with context:
        for _ in range(ROUNDS):
            round_began = time.process_time()
            for inputs, targets in itertools.islice(batches, updates // ROUNDS):
                optimizer.zero_grad()
                architecture.loss(model(inputs), targets).backward()  # type: ignore[no-untyped-call]
                optimizer.step()
            rounds.append(time.process_time() - round_began)
    return {"update_seconds": mean(rounds[1:]) / (updates // ROUNDS), "block_seconds": time.process_time() - began}


def run(quick: bool, progress: Progress) -> Report:
    """Time each loop in plain PyTorch, and then recorded."""
    torch.set_num_threads(1)
    time_loop(find_architecture(next(iter(UPDATES))), ROUNDS, is_recorded=True)  # imports the compiler
    figures = {}
    rows = []
    for name, full_length in UPDATES.items():
        updates = full_length // 5 if quick else full_length
        progress(f"{name}: {updates:,} updates, twice")
        plain, recorded = (time_loop(find_architecture(name), updates, is_recorded) for is_recorded in (False, True))
        ratios = {
            f"{part}_ratio": recorded[f"{part}_seconds"] / plain[f"{part}_seconds"] for part in ("update", "block")
        }
        figures[name] = {"updates": updates, "plain": plain, "recorded": recorded, **ratios}
        milliseconds = (f"{1000 * side['update_seconds']:.2f}" for side in (plain, recorded))
        rows.append((name, *milliseconds, *(f"{ratio:.2f}" for ratio in ratios.values()), f"{updates:,}"))
    columns = ("model", ">plain, ms", ">recorded, ms", ">ratio", ">ratio of the whole block", ">updates")
    remark = "The whole block includes compiling, and writing the certified folder with its data."
    return Report("record", figures, (Table("CPU time of an update", columns, tuple(rows)),), (remark,))
