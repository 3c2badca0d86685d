"""``FEATURES``: run a model's first layers locally, so that the network trains on their outputs, not on the data.

``FEATURES = 2`` selects the first two layers of an ``nn.Sequential``, and ``FEATURES = "backbone"`` a module by name.
That part is frozen and runs locally over all samples. An identity replaces it in the model that the network trains. Its
weights stay with the compiled task, so the result is one ordinary model.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.passes.local_layers import (
    Batch,
    FirstLayersDone,
    RemoteTraining,
    leaving_out,
    reproduces_output,
    run_until,
    send_through,
    take_rows,
)
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.capture.user_step.objective import Loss, Objective, find_objective
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import FEATURES_FIELD
from solvent.ml.training.datasets.data import Dataset


def extract_features_locally(
    model: nn.Module, loss: Loss | None, objective: Objective, data: tuple[Dataset, Dataset], first: Any
) -> RemoteTraining:
    """Run the ``first`` part of a model over all samples. Raises `TaskFileError` if it cannot be split off."""
    names = _find(model, first)
    last, modules = model.get_submodule(names[-1]), {name: model.get_submodule(name) for name in names}
    with keeping_modes(model):
        model.eval()
        make = partial(_output_of, last, partial(objective.output, model))
        train, test = (send_through(split, objective, FEATURES_FIELD, make) for split in data)
        with torch.no_grad():
            whole = objective.output(model, take_rows(data[0]))
        with leaving_out(model, modules):
            rest = find_objective(model, loss, list(train.fields), None, objective.types)
            if not reproduces_output(rest, model, take_rows(train), whole):
                raise TaskFileError(
                    f"cannot run {names[-1]!r} locally, because forward() also uses its input elsewhere; pass the "
                    "input only to the module that FEATURES names"
                )
    numbers = int(np.prod(train.fields[FEATURES_FIELD].shape[1:]))
    note = (
        f"The network sees the targets and {numbers:,} features per sample, which {names[-1]!r} computes locally. "
        "This is not encryption: much of a sample can often be reconstructed from its features."
    )
    weights = {f"{name}.{key}": value for name, module in modules.items() for key, value in module.state_dict().items()}
    home = {name: value.detach().cpu().contiguous().numpy() for name, value in weights.items()}
    return RemoteTraining(model, rest, train, test, home, note, modules)


def find_first_layers(model: nn.Module, first: Any) -> list[str]:
    """Return the modules that ``first`` counts or names, in order; none if it does neither."""
    modules = dict(model.named_modules())
    if isinstance(first, str) and first in modules and first:
        return [first]
    if isinstance(first, int) and isinstance(model, nn.Sequential) and 0 < first < len(model):
        return [name for name, _ in list(model.named_children())[:first]]
    return []


def _find(model: nn.Module, first: Any) -> list[str]:
    if names := find_first_layers(model, first):
        return names
    known = ", ".join(name for name, _ in model.named_children())
    length = f"a number from 1 to {len(model) - 1}, or " if isinstance(model, nn.Sequential) else ""
    raise TaskFileError(f"FEATURES is {first!r}; it must be {length}the name of a module: {known}")


def _output_of(last: nn.Module, run: Callable[[Batch], Any], batch: Batch) -> Tensor:
    """Return a module's output, and stop the forward pass there."""
    seen: list[Any] = []

    def note(_: nn.Module, __: Any, output: Any) -> None:
        seen.append(output)
        raise FirstLayersDone

    run_until(last.register_forward_hook(note), partial(run, batch))
    if not seen or not isinstance(seen[0], Tensor) or not seen[0].is_floating_point():
        raise TaskFileError("the module that FEATURES names must return one float tensor in every forward pass")
    return seen[0].to(torch.float32)
