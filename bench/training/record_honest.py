"""Long honest loops within `solvent.record`: none may be refused, and memory may not grow with the updates.

Rounding matters most where gradients vanish, so half of the loops learn their few rows by heart. With a file of
results, an interrupted run resumes after the last finished loop.
"""

from __future__ import annotations

import itertools
import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn, optim
from torch.nn import functional

from solvent.bench.process_usage import resident_bytes
from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.architectures import Gpt
from solvent.bench.training.record import draw_batches, recording
from solvent.machine.atomic_files import write_atomically
from solvent.ml.loops.comparison import EXACT_TRIALS
from solvent.runtime.errors import SolventError

CLASSES = 5
TOKENS = 8
BATCH = 16
ROWS = {"few": 40, "many": 2048}
"""The few rows end in a short batch."""
QUICK_SHARE = 50
TRIALS = (
    "An update with a gap is repeated in PyTorch, with ever more rounding noise, until a trial has a similar gap. "
    "If no trial has, the update is refused."
)

OPTIMIZERS: dict[str, Callable[..., optim.Optimizer]] = {
    "SGD": partial(optim.SGD, lr=0.1),
    "Nesterov": partial(optim.SGD, lr=0.05, momentum=0.9, nesterov=True, weight_decay=5e-4),
    "Adam": partial(optim.Adam, lr=3e-3),
    "AdamW": partial(optim.AdamW, lr=1e-3, betas=(0.9, 0.95), weight_decay=0.1),
    "RMSprop": partial(optim.RMSprop, lr=1e-3),
    "Adadelta": partial(optim.Adadelta, lr=1.0),
    "Adagrad": partial(optim.Adagrad, lr=0.05),
}


@dataclass(frozen=True)
class Loop:
    """One training."""

    model: str
    optimizer: str
    rows: str
    updates: int
    dropout: float = 0.0
    is_scheduled: bool = False
    """Whether it has clipping and one cycle of the rate, which ends so low that updates round to nothing."""

    @property
    def name(self) -> str:
        extras = ["dropout"] * bool(self.dropout) + ["one cycle"] * self.is_scheduled
        return ", ".join((self.model, self.optimizer, f"{self.rows} rows", *extras))


LOOPS = (
    Loop("MLP", "Adam", "many", 30_000),
    Loop("MLP", "Adam", "few", 15_000),
    Loop("MLP", "SGD", "few", 10_000),
    Loop("MLP", "Nesterov", "many", 10_000, is_scheduled=True),
    Loop("MLP", "AdamW", "few", 10_000, dropout=0.2, is_scheduled=True),
    Loop("MLP", "RMSprop", "few", 5000),
    Loop("MLP", "Adadelta", "many", 5000, dropout=0.2),
    Loop("MLP", "Adagrad", "many", 5000),
    Loop("CNN", "Adam", "few", 2500),
    Loop("CNN", "Nesterov", "many", 2500, dropout=0.2, is_scheduled=True),
    Loop("GPT", "Adam", "few", 2500),
    Loop("GPT", "AdamW", "many", 2500, dropout=0.1, is_scheduled=True),
)


def build_model(loop: Loop) -> nn.Module:
    """Return a tiny model. The CNN has biases before batch norm, whose gradients are only rounding."""
    if loop.model == "GPT":
        gpt = Gpt(CLASSES, TOKENS, width=16, layers=1, head=8)
        gpt.blocks.append(nn.TransformerEncoderLayer(16, 2, 32, loop.dropout, batch_first=True))
        return nn.Sequential(gpt, nn.Flatten(0, 1))
    if loop.model == "MLP":
        return nn.Sequential(nn.Linear(8, 32), nn.ReLU(), nn.Dropout(loop.dropout), nn.Linear(32, CLASSES))
    first = (nn.Conv2d(1, 4, 3), nn.BatchNorm2d(4), nn.ReLU(), nn.MaxPool2d(2), nn.Dropout2d(loop.dropout))
    second = (nn.Conv2d(4, 8, 2), nn.BatchNorm2d(8), nn.ReLU())
    return nn.Sequential(*first, *second, nn.Flatten(), nn.Linear(32, CLASSES))


def draw_rows(loop: Loop) -> tuple[Tensor, Tensor]:
    """Return inputs, and labels that partly follow from them."""
    count = ROWS[loop.rows]
    if loop.model == "GPT":
        tokens = torch.randint(CLASSES, (count, TOKENS))
        return tokens, (tokens + tokens.roll(1, 1)) % CLASSES
    x = torch.randn((count, 8) if loop.model == "MLP" else (count, 1, 8, 8))
    return x, (x.flatten(1)[:, :CLASSES] + 0.5 * torch.randn(count, CLASSES)).argmax(1)


def train(loop: Loop, updates: int) -> dict[str, Any]:
    """Record a loop. Memory is compared between the middle and the end, since the first updates compile."""
    torch.manual_seed(LOOPS.index(loop))
    model = build_model(loop)
    optimizer = OPTIMIZERS[loop.optimizer](model.parameters())
    rate = optimizer.defaults["lr"]
    scheduler = optim.lr_scheduler.OneCycleLR(optimizer, rate, updates) if loop.is_scheduled else None
    batches = itertools.islice(draw_batches(*draw_rows(loop), BATCH), updates)
    done = 0
    try:
        with recording(model, optimizer) as recorded:
            for inputs, targets in batches:
                if done == updates // 2:
                    halfway = resident_bytes("VmRSS")
                optimizer.zero_grad()
                loss = functional.cross_entropy(model(inputs), targets.flatten())
                loss.backward()  # type: ignore[no-untyped-call]
                if scheduler:
                    nn.utils.clip_grad_norm_(model.parameters(), 1.0)
                optimizer.step()
                if scheduler:
                    scheduler.step()
                done += 1
            growth = resident_bytes("VmRSS") - halfway
    except SolventError as error:
        return {"updates": done, "refusal": str(error)}
    return {
        "updates": done,
        "refusal": None,
        "last_loss": loss.item(),
        "repeated": recorded.updates.comparison.repeats,
        "most_trials": recorded.updates.comparison.most_trials,
        "growth_bytes": growth,
    }


def _show(result: dict[str, Any]) -> tuple[str, ...]:
    if result["refusal"]:
        return f"{result['updates']:,}", "", "refused", "", ""
    gap = f"{result['repeated']:,}", f"{result['most_trials']} of {EXACT_TRIALS}"
    return f"{result['updates']:,}", f"{result['last_loss']:.1e}", *gap, f"{result['growth_bytes'] // 1024:,}"


def run(quick: bool, progress: Progress, results: Path | None = None) -> Report:
    """Record all loops that the file of ``results`` lacks, and those that it has as refused."""
    torch.set_num_threads(1)
    known = json.loads(results.read_bytes()) if results and results.is_file() else {}
    loops = {}
    for loop in LOOPS:
        updates = loop.updates // QUICK_SHARE if quick else loop.updates
        if known.get(loop.name, {}).get("updates") != updates or known[loop.name]["refusal"]:
            progress(f"{loop.name}: {updates:,} updates")
            known[loop.name] = train(loop, updates)
            if results:
                write_atomically(results, json.dumps(known, indent=1).encode())
        loops[loop.name] = known[loop.name]

    refusals = [f"{name}: {result['refusal']}" for name, result in loops.items() if result["refusal"]]
    total = sum(result["updates"] for result in loops.values())
    columns = ("loop", ">updates", ">last loss", ">repeated", ">trials for the largest gap", ">memory growth, KiB")
    table = Table("Honest loops", columns, tuple((name, *_show(result)) for name, result in loops.items()))
    summary = f"{total:,} updates, {len(refusals)} refused. Memory growth is that of a loop's second half."
    return Report(
        "record", {"loops": loops, "updates": total, "refused": len(refusals)}, (table,), (*refusals, TRIALS, summary)
    )
