"""Reading the user's optimizer before a task, and advancing it and its scheduler afterwards as PyTorch would."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor, nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler

from solvent.ml.capture.optim.initial_state import Carried
from solvent.ml.capture.optim.schedules import Interval
from solvent.ml.capture.trace.eager import KEPT, place_in_schedule
from solvent.ml.capture.trace.operation_digest import bytes_of
from solvent.ml.submitter.outputs.results import MODEL, Trained
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.pallets.tasks.programs import check_bytes


def read_carried(model: nn.Module, optimizer: Optimizer) -> dict[str, Carried]:
    """Return the state of each trainable parameter that the optimizer has updated. SGD counts one update."""
    found = {}
    for name, parameter in model.named_parameters():
        kept = optimizer.state.get(parameter, {}) if parameter.requires_grad else {}
        tensors = {ours: kept[theirs] for theirs, ours in KEPT.items() if kept.get(theirs) is not None}
        if updates := int(kept.get("step", bool(tensors))):
            found[name] = Carried(updates, tensors)
    return found


def digest_carried(carried: Mapping[str, Carried]) -> str:
    """Return a digest of an optimizer's state."""
    digest = hashlib.blake2b(digest_size=32)
    for name, (updates, tensors) in sorted(carried.items()):
        for prefix, tensor in sorted(tensors.items()):
            digest.update(f"{prefix}.{name} {updates} {tensor.dtype}".encode())
            digest.update(bytes_of(tensor))
    return digest.hexdigest()


@contextmanager
def without_state(optimizer: Optimizer) -> Iterator[None]:
    """Make an optimizer start afresh in this block."""
    state, optimizer.state = optimizer.state, defaultdict(dict)
    try:
        yield
    finally:
        optimizer.state = state


def load_optimizer(
    optimizer: Optimizer, model: nn.Module, trained: Trained, carried: Mapping[str, Carried], updates: int
) -> None:
    """Give an optimizer the state of a task that made ``updates`` after the ``carried`` ones.

    As in PyTorch, tensors have their parameter's dtype and device, and a parameter without a gradient has none.
    """
    assert trained.bundle is not None
    untouched = find_untouched(check_bytes(trained.bundle.record.train))
    in_task = ((name, one) for name, one in model.named_parameters() if MODEL + name in trained.state)
    names = {id(one): name for name, one in in_task if MODEL + name not in untouched}
    for group in optimizer.param_groups:
        for parameter in (one for one in group["params"] if id(one) in names):
            name = names[id(parameter)]
            kept = _probe_state(type(optimizer), group, parameter, carried.get(name, Carried()).updates + updates)
            for key in kept.keys() & KEPT.keys():
                kept[key] = torch.tensor(trained.state[f"{KEPT[key]}.{name}"]).to(parameter)
            if "step" in kept and (group.get("fused") or group.get("capturable")):
                kept["step"] = kept["step"].to(parameter.device)
            optimizer.state.update({parameter: kept} if kept else {})


def _probe_state(kind: Any, group: Mapping[str, Any], parameter: Tensor, updates: int) -> dict[str, Tensor]:
    """Return the state of a one-element parameter after so many updates: it has the right keys and counters."""
    probe = nn.Parameter(torch.zeros((1,) * parameter.dim(), dtype=torch.float32, device="cpu"))
    options = {name: value for name, value in group.items() if name != "param_names"}
    optimizer = kind([options | {"params": [probe]}])
    probe.grad = torch.ones_like(probe)
    for _ in range(2):  # the first step creates the counters
        place_in_schedule(optimizer, updates - 1, None, None)
        optimizer.step()
    return {key: value for key, value in optimizer.state[probe].items() if value is not None}


def advance_scheduler(scheduler: LRScheduler, updates: int, interval: Interval) -> None:
    """Step a scheduler as a loop of so many updates does."""
    scheduler.optimizer._opt_called = True  # type: ignore[attr-defined]  # or it warns that it is stepped first
    for number in range(1, updates + 1):
        if number % interval.steps < 1:
            scheduler.step()
