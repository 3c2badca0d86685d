"""Objects of a running program, such as those in a notebook, as a task: what is in a task file elsewhere."""

from __future__ import annotations

import hashlib
import json
import math
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.file import capture_names
from solvent.ml.capture.fitting import fit_data, types_of
from solvent.ml.capture.objective import find_logits, find_objective
from solvent.ml.capture.plain import Training, putting_back
from solvent.ml.capture.schedules import learning_rates, read_interval, read_schedule
from solvent.ml.capture.task import keeping_modes
from solvent.ml.capture.wrappers import seeing_through, unwrap
from solvent.ml.samples.sources import call_source, find_batch_size, load_data
from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.submitter.files import ROOT
from solvent.ml.submitter.operations import bytes_of, digest_operations
from solvent.ml.submitter.remembered import Fingerprint, describe_terms, digest_compiled
from solvent.ml.submitter.terms import Request
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.data import Dataset

USUAL_BATCH = 64
SCORED_AT_ONCE = 250
INDIRECT = ("COMPARE", "EPOCHS", "INITIAL", "LEARNING_RATES", "PREPROCESS", "SCHEDULE_INTERVAL", "TARGET")
"""Variables that count in a fingerprint by their effect on steps, weights, rates, operations or samples, if at all."""
COMPILER = ("ml/capture/**/*.py", "ml/samples/*.py", "runtime/vm/*.py")
"""The sources that decide which program some code becomes."""
TRACER = (*(f"ml/capture/{name}.py" for name in ("fitting", "objective", "wrappers")), "ml/submitter/operations.py")
"""The sources that decide what `digest_operations` sees of it."""


@dataclass(frozen=True)
class Setup:
    """What a plain training loop would be written with."""

    model: nn.Module
    loss: Callable[..., Tensor] | None
    optimizer: torch.optim.Optimizer
    scheduler: torch.optim.lr_scheduler.LRScheduler | None
    train: Dataset
    test: Dataset
    batch_size: int
    steps: int | None
    variables: Mapping[str, Any]
    """Others of a task file, by their names there."""

    def compile(self, folder: Path) -> Bundle:
        """The programs and the data of this training. The objects stay as they are. Raises `SolventError`."""
        parts = (self.model, self.loss, self.optimizer, *([self.scheduler] if self.scheduler is not None else []))
        program = getattr(sys.modules["__main__"], "__file__", None)  # a notebook has none
        names = {**self.variables, "build": lambda: parts, "DATA": (self.train, self.test), "__file__": program}
        with on_processor(self.model, self.loss):
            capture_names(names, Path(), folder, self.steps, self.batch_size)
        return Bundle.open(folder)

    def _begin(self, data: Dataset) -> Training:
        model, prepare = unwrap(self.model), self.variables.get("PREPROCESS")
        objective = find_objective(model, self.loss, list(data.fields), prepare, types_of(data))
        return Training(model, objective, self.optimizer)

    def take_fingerprint(self, account: bytes, request: Request, given: Bundle, initial: Any) -> Fingerprint:
        """The digests of this training, which was compiled to ``given``. ``initial`` is the user's keyword."""
        with on_processor(self.model, self.loss), seeing_through():
            train, _ = fit_data(self._begin, self.train, self.test, self.batch_size)
            training = self._begin(train)
            operations = digest_operations(training, train.take(slice(self.batch_size)).fields)
            settings = self._describe(training, given.record.steps)
        if "FEATURES" in settings:  # made by weights that stay local
            settings["features"] = given.record.data_root.hex()
        return Fingerprint(
            settings=_digest([account.hex(), describe_terms(request), settings]),
            operations=operations,
            weights=_digest([digest_of(self.model), repr(sorted(dict(initial or {}).items()))]),
            tracer=digest_sources(*TRACER),
            compiler=digest_sources(*COMPILER),
            compiled=digest_compiled(account, request, given),
        )

    def _describe(self, training: Training, steps: int) -> dict[str, Any]:
        """All that the user gave, except code and weights. What is at its default is left out."""
        schedule: Any = learning_rates(self.variables.get("LEARNING_RATES"), steps)
        if self.scheduler is not None:
            interval = read_interval(self.variables, steps, max(1, len(self.train) // self.batch_size))
            with putting_back(training):
                schedule = read_schedule(self.scheduler, self.optimizer, steps, interval)
        return {
            "samples": [self.train.root.hex(), list(self.train.fields), dict(self.train.types)],
            "length": [steps, self.batch_size],
            "tensors": {name: [one.shape, str(one.dtype)] for name, one in training.tensors.items()},
            "optimizer": _describe_optimizer(training),
            "schedule": schedule,
            **{name: value for name, value in self.variables.items() if name not in INDIRECT and value},
        }

    def measure(self, metrics: Mapping[str, Callable[..., Any]]) -> dict[str, float]:
        """What functions of (outputs, targets) give on the samples that were held out."""
        if not metrics or not len(self.test):
            return {}
        with on_processor(self.model, self.loss):
            train, test = fit_data(self._begin, self.train, self.test, self.batch_size)
        objective = self._begin(train).objective
        targets = [name for name in train.fields if name in objective.fields - objective.evidence]
        device, outputs = next(self.model.parameters()).device, list[Tensor]()
        with keeping_modes(self.model), torch.no_grad():
            self.model.eval()
            for first in range(0, len(self.test), SCORED_AT_ONCE):
                rows = test.take(np.arange(first, min(first + SCORED_AT_ONCE, len(self.test)))).fields
                batch = {name: torch.from_numpy(rows[name]).to(device) for name in objective.evidence}
                output = objective.output(self.model, batch)
                logits = find_logits(output)
                outputs.append((output if logits is None else logits).cpu())
        wanted = torch.from_numpy(test.fields[targets[0]])
        wanted = wanted.long() if wanted.dtype == torch.int32 else wanted
        return {name: float(metric(torch.cat(outputs), wanted)) for name, metric in metrics.items()}


def read_samples(data: Any, validation: Any, target: str | None) -> tuple[Dataset, Dataset]:
    """(training, held out); a file or folder without a ``validation`` holds out a part of its own."""
    if validation is None:
        return load_data(data, Path(), target)
    return load_data((call_source(data), call_source(validation)), Path(), target)


def count_steps(epochs: float, samples: int, batch_size: int) -> int:
    """The steps in which so many epochs are over."""
    if epochs <= 0:
        raise WrongRequest(f"`epochs` is {epochs}; it is above 0")
    return math.ceil(epochs * samples / batch_size)


def choose_batch_size(given: int | None, data: Any, samples: int) -> int:
    """What is asked for, else the loader's, else the usual one, or all samples where there are fewer."""
    return given or find_batch_size(data) or min(USUAL_BATCH, samples)


def digest_of(model: nn.Module) -> str:
    """What tells a model's weights and buffers from others."""
    digest = hashlib.blake2b(digest_size=32)
    for name, tensor in sorted((*model.named_parameters(), *model.named_buffers())):
        digest.update(f"{name} {tuple(tensor.shape)} {tensor.dtype}".encode())
        digest.update(bytes_of(tensor))
    return digest.hexdigest()


def _describe_optimizer(training: Training) -> list[Any]:
    """Its class, and of each group the parameters that it trains and the options that differ from their defaults."""
    kind: Any = type(training.optimizer)
    usual = kind([torch.zeros(1, 1)]).defaults
    names = {id(tensor): name for name, tensor in training.tensors.items() if tensor.requires_grad}
    groups = [
        {name: value for name, value in group.items() if name not in usual or _digest(value) != _digest(usual[name])}
        | {"params": sorted(names[id(one)] for one in group["params"] if id(one) in names)}
        for group in training.optimizer.param_groups
    ]
    return [kind.__name__, groups]


def _digest(value: Any) -> str:
    """Of what JSON holds, and of arrays and tensors; any other object counts by its ``repr``."""

    def plain(one: Any) -> Any:
        return one.tolist() if hasattr(one, "tolist") else repr(one)

    return hashlib.blake2b(json.dumps(value, sort_keys=True, default=plain).encode(), digest_size=32).hexdigest()


@cache
def digest_sources(*patterns: str) -> str:
    """The digest of PyTorch's version and of some of Solvent's files."""
    digest = hashlib.blake2b(torch.__version__.encode(), digest_size=32)
    for pattern in patterns:
        for path in sorted((ROOT / "solvent").glob(pattern)):
            digest.update(path.read_bytes())
    return digest.hexdigest()


def stand_ins(model: nn.Module) -> dict[str, tuple[float, float]]:
    """Draws for all weights of a model that starts from a task: they are taken over from there."""
    tensors = (*model.named_parameters(), *model.named_buffers())
    return {name: (-1.0, 1.0) for name, tensor in tensors if tensor.is_floating_point()}


@contextmanager
def on_processor(*modules: Any) -> Iterator[None]:
    """Bring what lies on a graphics card to the processor, which captures, and back."""
    layers = [module for module in modules if isinstance(module, nn.Module)]
    tensors = [tensor for layer in layers for tensor in (*layer.parameters(), *layer.buffers())]
    before = [(tensor, tensor.device) for tensor in tensors if tensor.device.type != "cpu"]
    try:
        for tensor, _ in before:
            tensor.data = tensor.data.cpu()
        yield
    finally:
        for tensor, device in before:
            tensor.data = tensor.data.to(device)
