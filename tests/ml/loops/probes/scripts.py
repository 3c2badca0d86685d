"""Writing a recipe's loop as a script, and running it. A refusal can then be checked against the script's lines."""

from __future__ import annotations

import runpy
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from tests.ml.loops.probes.idioms import IDIOMS
from tests.ml.loops.probes.models import Masks
from tests.ml.loops.probes.recipes import CYCLE_MOMENTUM, OPTIMIZERS, UPDATES, Recipe

State = dict[str, Tensor]
Context = Callable[[nn.Module, torch.optim.Optimizer], AbstractContextManager[Any]]

NAME = "loop.py"
TEMPLATE = """\
import copy, io, itertools, math
from collections import defaultdict

import numpy as np, torch, torch.nn.functional as F
from torch import nn, optim
from torch.nn.utils import prune
from torch.optim import lr_scheduler

from tests.ml.loops.probes.models import Net, Reversal, draw_batches

torch.manual_seed({seed})
rng, noise = np.random.default_rng(0), torch.Generator().manual_seed(0)
model, criterion = Net({model!r}, {dropout}), nn.CrossEntropyLoss()
batches = draw_batches({model!r}, {shapes!r}, {seed})
target, size, passes, late = {target!r}, {size}, {accumulation}, False
p = model.get_parameter(target)
@setup
@optimizer
@prepare
with recording(model, optimizer):
    @enter
    for update in range({updates}):
        late = update {comparison} {at}
        @rates
        @before
        @zero
        for x, y in itertools.islice(batches, passes):
            @batch
            @forward
            @loss
            @average
            @backward
        @gradients
        @clip
        @step
        watch()
        @scheduler
        @after
    @end
"""
PLAIN_LINES = {
    "zero": "optimizer.zero_grad()",
    "forward": "with masks:\n    logits = model(x)",
    "loss": "loss = criterion(logits, y)",
    "backward": "loss.backward()",
    "step": "optimizer.step()",
}
SCHEDULERS = {
    "cosine": f"CosineAnnealingLR(optimizer, {UPDATES})",
    "warm_up": "LambdaLR(optimizer, lambda count: min(1, count / 3))",
    "one_cycle": f"OneCycleLR(optimizer, 2 * rate, {UPDATES + 1}, cycle_momentum={{cycles}})",
    "plateau": "ReduceLROnPlateau(optimizer, factor=0.7, patience=0)",
}
MANUAL_RATES = {
    "manual": "for group in optimizer.param_groups:\n    group['lr'] = rate / (1 + update / 4)",
    "groups part": "optimizer.param_groups[1]['lr'] = rate if update < 6 else rate / 3",
}
GROUPS = "[{'params': [q for q in model.parameters() if (q.dim() > 1) == wide]} for wide in (True, False)]"


def _choose_lines(recipe: Recipe) -> dict[str, str]:
    """Return the lines of a recipe without its idiom, by their place."""
    kind, rate, arguments = OPTIMIZERS[recipe.optimizer]
    weights = GROUPS if recipe.schedule == "groups part" else "model.parameters()"
    lines = PLAIN_LINES | {
        "optimizer": f"rate = {rate}\noptimizer = optim.{kind}({weights}, rate, {arguments})",
        "rates": MANUAL_RATES.get(recipe.schedule, ""),
    }
    if recipe.schedule in SCHEDULERS:
        scheduler = SCHEDULERS[recipe.schedule].format(cycles=recipe.optimizer in CYCLE_MOMENTUM)
        lines["optimizer"] += f"\nscheduler = lr_scheduler.{scheduler}"
        lines["scheduler"] = "scheduler.step(loss.item())" if recipe.schedule == "plateau" else "scheduler.step()"
    if recipe.accumulation > 1:
        lines["average"] = "loss = loss / passes"
    if recipe.clip_norm:
        lines["clip"] = f"nn.utils.clip_grad_norm_(model.parameters(), {recipe.clip_norm})"
    return lines


@dataclass
class Run:
    """What a script did. Mutable."""

    masks: Masks
    states: list[State] = field(default_factory=list)
    """The state on entry, and after each ``optimizer.step()`` that returned."""
    last: State = field(default_factory=dict)
    error: Exception | None = None

    @property
    def updates(self) -> int:
        return len(self.states) - 1


class Script:
    """A recipe's script in a folder. ``places`` has the place of each line by its number, for those that have one."""

    def __init__(self, recipe: Recipe, folder: Path) -> None:
        chosen = _choose_lines(recipe) | (IDIOMS[recipe.idiom].lines if recipe.idiom else {})
        comparison = ">=" if recipe.lasts else "=="
        lines: list[str] = []
        self.places: dict[int, str] = {}
        for line in TEMPLATE.format(**vars(recipe), updates=UPDATES, comparison=comparison).splitlines():
            indent, marker, place = line.partition("@")
            if not marker:
                lines.append(line)
            for inserted in chosen.get(place, "").splitlines():
                lines.append(indent + inserted)
                self.places[len(lines)] = place
        self.text = "\n".join(lines) + "\n"
        self.path = folder / NAME
        self.path.write_text(self.text, encoding="utf-8")

    def run(self, context: Context, masks: list[Tensor] | None = None, is_mixed: bool = False) -> Run:
        """Run the script with its loop in a ``context``. ``is_mixed`` switches its autocast on, if it has one."""
        run = Run(Masks(masks))
        given: list[Any] = []

        def watch() -> None:
            run.states.append(read_state(*given))

        def recording(model: nn.Module, optimizer: torch.optim.Optimizer) -> AbstractContextManager[Any]:
            given.extend((model, optimizer))
            manager = context(model, optimizer)
            watch()
            return manager

        try:
            runpy.run_path(
                str(self.path), {"recording": recording, "watch": watch, "masks": run.masks, "mixed": is_mixed}
            )
        except Exception as error:
            run.error = error
        run.last = read_state(*given) if given else {}
        return run


def read_state(model: nn.Module, optimizer: torch.optim.Optimizer) -> State:
    """Copy the weights, buffers and optimizer's state. Not by ``state_dict()``, at which Solvent would save."""
    state = dict(model.named_parameters()) | dict(model.named_buffers())
    for name, weight in model.named_parameters():
        kept = optimizer.state.get(weight, {})
        state |= {f"{key} of {name}": value for key, value in kept.items() if isinstance(value, Tensor)}
    return {name: tensor.detach().clone() for name, tensor in state.items()}
