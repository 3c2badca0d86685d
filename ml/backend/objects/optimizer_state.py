"""Reading the user's optimizer before a task, and advancing it and its scheduler afterwards as PyTorch would."""

from __future__ import annotations

import copy
import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache, partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.optim import Adagrad, Optimizer
from torch.optim.lr_scheduler import LRScheduler

from solvent.ml.backend.objects.digests import find_root
from solvent.ml.backend.trained_state import MODEL, TrainedState
from solvent.ml.capture.host.tensor_copies import copy_to_tensor
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.optim.kinds import STATE_PREFIXES, LibraryKind, find_kind
from solvent.ml.capture.optim.schedules import Interval
from solvent.ml.capture.optim.step_counts import ETA, STEP
from solvent.ml.capture.user_step.eager import KEPT, set_step_counts
from solvent.ml.capture.user_step.operation_digest import bytes_of
from solvent.ml.training.hashing import get_root
from solvent.ml.training.weights.start_weights import find_untouched


def read_optimizer_state(model: nn.Module, optimizer: Optimizer) -> dict[str, ParameterState]:
    """Return the state of each trainable parameter that the optimizer has updated. SGD counts one update."""
    optimizer_state = {}
    prefixes = STATE_PREFIXES.get(find_kind(optimizer), KEPT)
    for name, parameter in model.named_parameters():
        if not parameter.requires_grad:
            continue
        state = optimizer.state.get(parameter, {})
        tensors = {prefix: state[key] for key, prefix in prefixes.items() if state.get(key) is not None}
        updates = int(state.get("step", 1 if tensors else 0))
        if updates:
            eta = float(state[ETA]) if ETA in state else None
            optimizer_state[name] = ParameterState(updates, tensors, eta)
    return optimizer_state


def digest_optimizer_state(optimizer_state: Mapping[str, ParameterState]) -> str:
    """Return a digest of the bytes of an optimizer's state. Fingerprints store it, so it must never change."""
    return _digest(optimizer_state, bytes_of)


def digest_optimizer_roots(
    optimizer_state: Mapping[str, ParameterState], known: Mapping[int, bytes] | None = None
) -> str:
    """Return a digest of the roots of an optimizer's tensors. It is stored, so it must never change.

    :param known: the roots that need not be computed, by the identity of their tensors.
    """
    return _digest(optimizer_state, partial(find_root, known or {}))


def _digest(optimizer_state: Mapping[str, ParameterState], read: Callable[[Tensor], bytes | memoryview]) -> str:
    digest = hashlib.blake2b(digest_size=32)
    for name, (updates, tensors, _) in sorted(optimizer_state.items()):
        for prefix, tensor in sorted(tensors.items()):
            digest.update(f"{prefix}.{name} {updates} {tensor.dtype}".encode())
            digest.update(read(tensor))
    return digest.hexdigest()


@contextmanager
def without_state(optimizer: Optimizer) -> Iterator[None]:
    """Make an optimizer start afresh in this block."""
    state = optimizer.state
    optimizer.state = defaultdict(dict)
    if type(optimizer) is Adagrad and optimizer.defaults["initial_accumulator_value"]:  # its sums do not start at 0
        groups = [dict(group) for group in optimizer.param_groups]
        optimizer.state = Adagrad(groups, **optimizer.defaults).state
    try:
        yield
    finally:
        optimizer.state = state


def load_optimizer(
    optimizer: Optimizer,
    model: nn.Module,
    trained: TrainedState,
    optimizer_state: Mapping[str, ParameterState],
    updates: int,
) -> dict[int, bytes]:
    """Give an optimizer the state of a task that made ``updates`` after the ``optimizer_state`` ones.

    As in PyTorch, tensors have their parameter's dtype and device, and a parameter without a gradient has none.
    The other libraries keep float32, and bitsandbytes would skip the updates of any other dtype.

    :returns: the cached roots of what was copied without rounding, by the identity of the optimizer's tensors.
    """
    assert trained.bundle is not None
    untouched = find_untouched(trained.bundle.programs.first)
    names = {
        id(parameter): name
        for name, parameter in model.named_parameters()
        if MODEL + name in trained.state and MODEL + name not in untouched
    }
    roots = {}
    prefixes = STATE_PREFIXES.get(find_kind(optimizer), KEPT)
    keeps_float32 = isinstance(find_kind(optimizer), LibraryKind)
    for group in optimizer.param_groups:
        probe = cache(partial(_probe_state, type(optimizer), group))
        for parameter in group["params"]:
            name = names.get(id(parameter))
            if name is None:
                continue
            total_updates = optimizer_state.get(name, ParameterState()).updates + updates
            if f"{STEP}.{name}" in trained.state:  # updates may have skipped it
                total_updates = round(float(trained.state[f"{STEP}.{name}"]))
            if not total_updates:
                continue
            state = dict(probe(parameter.dim(), total_updates))
            for key in state.keys() - prefixes.keys():  # each parameter needs counters of its own
                state[key] = copy.deepcopy(state[key])
            if f"{ETA}.{name}" in trained.state:
                state[ETA].fill_(float(trained.state[f"{ETA}.{name}"]))
            for key in state.keys() & prefixes.keys():
                array = trained.state[f"{prefixes[key]}.{name}"]
                moment = copy_to_tensor(array)
                state[key] = moment.to(parameter.device) if keeps_float32 else moment.to(parameter)
                root = get_root(array)
                if root is not None and moment.dtype == state[key].dtype:
                    roots[id(state[key])] = root
            if "step" in state and (group.get("fused") or group.get("capturable")):
                state["step"] = state["step"].to(parameter.device)
            if state:  # plain SGD has none
                optimizer.state[parameter] = state
    return roots


def _probe_state(optimizer_class: Any, group: Mapping[str, Any], dimensions: int, updates: int) -> dict[str, Tensor]:
    """Return the state of a one-element parameter after ``updates`` steps: it has PyTorch's keys and counters."""
    probe = nn.Parameter(torch.zeros((1,) * dimensions, dtype=torch.float32, device="cpu"))
    options = {name: value for name, value in group.items() if name != "param_names"}
    if "capturable" in options:
        options["capturable"] = False  # it is for GPUs only
    optimizer = optimizer_class([options | {"params": [probe]}])
    probe.grad = torch.ones_like(probe)
    optimizer.step()  # this creates the counters
    if isinstance(find_kind(optimizer), LibraryKind):  # these count in Python's integers
        optimizer.state[probe]["step"] = updates - 1
    else:
        set_step_counts(optimizer, updates - 1)
    optimizer.step()
    return {key: value for key, value in optimizer.state[probe].items() if value is not None}


def advance_scheduler(scheduler: LRScheduler, updates: int, interval: Interval) -> None:
    """Step a scheduler as a loop of ``updates`` optimizer steps does."""
    scheduler.optimizer._opt_called = True  # type: ignore[attr-defined]  # or it warns that it is stepped first
    for number in range(1, updates + 1):
        if number % interval.steps < 1:
            scheduler.step()
