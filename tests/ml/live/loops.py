"""A small loop that trains live beside a copy in plain PyTorch."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.live.interface import LiveBatch, LiveSetup
from solvent.ml.live.mirrors import list_mirrors
from solvent.ml.live.training import LiveRun
from solvent.ml.local.run import Finished, LocalRun

ROWS = np.random.default_rng(0).normal(size=(22, 40)).astype(np.float32)
LABELS = np.arange(22) % 3


def build_model(*middle: nn.Module) -> nn.Module:
    torch.manual_seed(1)
    return nn.Sequential(nn.Linear(40, 30, bias=False), *middle, nn.Tanh(), nn.Linear(30, 3))


def classify(model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
    return nn.functional.cross_entropy(model(batch["x"]), batch["y"])


def take(rows: Sequence[int] | np.ndarray, **options: Any) -> LiveBatch:
    return LiveBatch("classify", classify, {"x": ROWS[rows], "y": LABELS[rows]}, **options)


def batch_at(step: int, size: int = 8) -> LiveBatch:
    """Return a batch of shuffled epochs, whose last batch is short unless ``size`` divides the rows."""
    epoch, place = divmod(step, -(-len(ROWS) // size))
    return take(np.random.default_rng(epoch).permutation(len(ROWS))[place * size :][:size])


class Loop:
    """Runs each update live and in PyTorch, and gives the user's objects the exact state, as `solvent.record` does."""

    def __init__(self, model: nn.Module, optimizer: torch.optim.Optimizer, **options: Any) -> None:
        self.model = model
        self.optimizer = optimizer
        self.live = LiveRun(LiveSetup(model, optimizer, **({"seed": 5} | options)))
        self.largest_gap = 0.0

    @classmethod
    def of(cls, make: Callable[..., torch.optim.Optimizer] = torch.optim.Adam, **options: Any) -> Loop:
        model = build_model()
        return cls(model, make(model.parameters(), lr=0.01), **options)

    @property
    def journal(self) -> Path:
        return self.live._journal.folder

    def update(self, *batches: LiveBatch) -> None:
        """Make an update, and note how far PyTorch's is from it, as a share of the weights' movement."""
        before = nn.utils.parameters_to_vector(self.model.parameters()).detach()
        self.optimizer.zero_grad()
        for batch in batches:
            fields = {name: torch.from_numpy(np.array(array)) for name, array in batch.fields.items()}
            (batch.loss(self.model, fields | dict(self.live.setup.kept)) * batch.weight).backward()
        for batch in batches:
            self.live.prepare(batch, len(batches))
        for position, batch in enumerate(batches):
            self.live.step(batch, position, len(batches))
        if batches[-1].clip_norm:
            nn.utils.clip_grad_norm_(self.model.parameters(), batches[-1].clip_norm)
        self.optimizer.step()
        own = nn.utils.parameters_to_vector(self.model.parameters()).detach()
        self.load()
        exact = nn.utils.parameters_to_vector(self.model.parameters()).detach()
        self.largest_gap = max(self.largest_gap, float((own - exact).norm() / (own - before).norm()))

    def load(self) -> None:
        state = self.live.state()
        for name, tensor in list_mirrors(self.model, self.optimizer).items():
            tensor.detach().copy_(torch.from_numpy(state[name].copy()))

    def run(self, steps: range, size: int = 8) -> None:
        for step in steps:
            self.update(batch_at(step, size))

    def checkpoint(self) -> tuple[Any, Any]:
        self.live.save()
        return copy.deepcopy((self.model.state_dict(), self.optimizer.state_dict()))

    def restore(self, checkpoint: tuple[Any, Any]) -> None:
        self.model.load_state_dict(checkpoint[0])
        self.optimizer.load_state_dict(copy.deepcopy(checkpoint[1]))

    def finish(self, update: int | None = None, folder: Path | None = None) -> Finished:
        """Finish, and check that the bundle, trained as any other, gives every checkpoint's root."""
        finished = self.live.finish(update, folder)
        assert finished is not None
        task, bundle = finished.result
        again = LocalRun(bundle, task.spec.seed, task.spec.checkpoint_interval, threads=1, resumes=False)
        assert again.finish().result.task == task
        return finished
