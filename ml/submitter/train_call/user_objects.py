"""The objects given to `solvent.train`: compiling them, fingerprinting them, and evaluating metrics on them."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task, on_cpu
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.frontends.objects import WrongLength, from_objects
from solvent.ml.capture.init.initializers import list_fresh
from solvent.ml.capture.optim.schedules import learning_rates, read_schedule
from solvent.ml.capture.task import keeping_modes
from solvent.ml.capture.trace.eager import Training, putting_back
from solvent.ml.capture.trace.float32_models import as_float32
from solvent.ml.capture.trace.objective import find_logits, find_objective
from solvent.ml.capture.trace.operation_digest import bytes_of, digest_operations
from solvent.ml.capture.trace.wrappers import Seen, seeing_through, unwrap
from solvent.ml.capture.validate.coercion import fit_data, types_of
from solvent.ml.capture.validate.short_batches import list_shorter
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.task_files import ROOT
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.train_call.deduplication import Fingerprint, describe_terms, digest_compiled
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.weights.start_weights import describe_drawn, describe_weights
from solvent.moved import forward
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.terminal import print_line

__getattr__ = forward(__name__)

SCORED_AT_ONCE = 250
DIRECT = ("clip_norm", "features", "mapped", "quick_gelu", "int8")
"""Settings that a fingerprint holds by name. The others count by their effect on steps, weights, rates or samples."""
COMPILER = ("ml/capture/**/*.py", "ml/samples/*.py", "runtime/vm/*.py")
"""The sources that decide which program some code becomes."""
TRACER = (
    "ml/capture/validate/coercion.py",
    "ml/capture/trace/objective.py",
    "ml/capture/trace/wrappers.py",
    "ml/capture/trace/operation_digest.py",
)
"""The sources that decide what `digest_operations` sees of it."""


@dataclass(frozen=True)
class Setup:
    """The training of one call of `solvent.train`."""

    config: TrainingConfig
    is_released: bool = False
    """Whether it only serves to find a task of 0.2.0 (`from_objects`), and so is not compared with PyTorch."""

    @classmethod
    def of(cls, *objects: Any, **settings: Any) -> Setup:
        """Build a setup from the arguments of `from_objects`. Raises `InvalidRequest`, or as `from_objects`."""
        try:
            return cls(from_objects(*objects, **settings), settings.get("is_released", False))
        except WrongLength as error:
            raise InvalidRequest(str(error)) from None

    @property
    def trainer(self) -> Supervised:
        assert isinstance(self.config.trainer, Supervised)
        return self.config.trainer

    def compile(self, folder: Path) -> Bundle:
        """Compile the training, and print how it compares with PyTorch. The objects are not changed."""
        if self.is_released:
            return self.compile_quietly(folder)
        if note := self.config.train.note:
            print_line(f"{note[0].upper()}{note[1:]}.")
        print_line("Comparing a few steps with PyTorch ...")
        bundle = compile_task(self.config, folder)
        drawn = describe_weights(check_bytes(bundle.record.init)).drawn
        if drawn := tuple(name for name in drawn if name not in (self.config.initial or {})):
            print_line(describe_drawn(drawn))
        if bundle.compared_steps:
            print_line(f"The network would train the same as PyTorch: {bundle.compared_steps} steps agree.")
        if bundle.comparison_note:
            print_line(bundle.comparison_note)
        return bundle

    def compile_quietly(self, folder: Path) -> Bundle:
        """Compile the training without comparing it."""
        return compile_task(replace(self.config, compare=False), folder)

    def _begin(self, data: Dataset) -> Training:
        model, trainer = unwrap(self.trainer.model), self.trainer
        objective = find_objective(model, trainer.loss, list(data.fields), self.config.preprocess, types_of(data))
        return Training(model, objective, trainer.optimizer)

    @contextmanager
    def _as_captured(self) -> Iterator[None]:
        """Make the model act as float32 on the CPU in this block."""
        trainer = self.trainer
        with on_cpu(trainer.model, trainer.loss), seeing_through() as seen, as_float32(trainer.model, seen):
            yield

    def take_fingerprint(self, account: bytes, request: Request, given: Bundle, initial: Any) -> Fingerprint:
        """Return the digests of this training, which compiled to ``given``. ``initial`` is the user's keyword."""
        config, model = self.config, self.trainer.model
        with stage("fingerprinting the training"):
            with self._as_captured():
                train, _ = fit_data(self._begin, config.train, config.test, config.batch_size)
                training = self._begin(train)
                program = check_bytes(given.record.train)
                shorter = () if config.features or config.mapped else list_shorter(program, train, config.batch_size)
                rows, samples = next(iter(shorter), (config.batch_size, train))
                operations = digest_operations(training, samples.take(slice(rows)).fields)
                settings, weights = self._describe(training), digest_of(model)
                fresh = [] if all(one.requires_grad for one in model.parameters()) else list_fresh(training.model)
            if "FEATURES" in settings:  # made by weights that stay local
                settings["features"] = given.record.data_root.hex()
            return Fingerprint(
                settings=_digest([account.hex(), describe_terms(request), settings]),
                operations=operations,
                weights=_digest([weights, repr(sorted(dict(initial or {}).items()))]),
                tracer=digest_sources(*TRACER),
                compiler=digest_sources(*COMPILER),
                compiled=digest_compiled(account, request, given),
                fresh=" ".join(fresh),
            )

    def _describe(self, training: Training) -> dict[str, Any]:
        """Describe the user's arguments, except code, weights and default values."""
        config = self.config
        schedule: Any = learning_rates(config.learning_rates, config.steps)
        if self.trainer.schedulers:
            with putting_back(training):
                schedule = read_schedule(self.trainer.schedulers, training.optimizer, config.steps, config.interval)
        steps = config.arrangement and config.arrangement.steps
        return {
            **({"recording": [steps.updates, steps.weights, config.momenta]} if steps else {}),
            "samples": [config.train.root.hex(), list(config.train.fields), dict(config.train.types)],
            "length": [config.steps, config.batch_size],
            "tensors": {name: [one.shape, str(one.dtype)] for name, one in training.tensors.items()},
            "optimizer": _describe_optimizer(training),
            "schedule": schedule,
            **{name.upper(): value for name in DIRECT if (value := getattr(config, name))},
        }

    def measure(self, metrics: Mapping[str, Callable[..., Any]]) -> dict[str, float]:
        """Evaluate functions of (outputs, targets) on the held-out samples."""
        config, model = self.config, self.trainer.model
        if not metrics or not len(config.test):
            return {}
        with self._as_captured():
            train, test = fit_data(self._begin, config.train, config.test, config.batch_size)
        objective = self._begin(train).objective
        targets = [name for name in train.fields if name in objective.fields - objective.evidence]
        device, outputs = next(model.parameters()).device, list[Tensor]()
        with as_float32(model, Seen()), keeping_modes(model), torch.no_grad():
            model.eval()
            for first in range(0, len(config.test), SCORED_AT_ONCE):
                rows = test.take(np.arange(first, min(first + SCORED_AT_ONCE, len(config.test)))).fields
                batch = {name: torch.from_numpy(rows[name]).to(device) for name in objective.evidence}
                output = objective.output(model, batch)
                logits = find_logits(output)
                outputs.append((output if logits is None else logits).cpu())
        wanted = torch.from_numpy(test.fields[targets[0]])
        wanted = wanted.long() if wanted.dtype == torch.int32 else wanted
        return {name: float(metric(torch.cat(outputs), wanted)) for name, metric in metrics.items()}


def digest_of(model: nn.Module) -> str:
    """Return a digest of a model's weights and buffers."""
    digest = hashlib.blake2b(digest_size=32)
    for name, tensor in sorted((*model.named_parameters(), *model.named_buffers())):
        digest.update(f"{name} {tuple(tensor.shape)} {tensor.dtype}".encode())
        digest.update(bytes_of(tensor))
    return digest.hexdigest()


def _describe_optimizer(training: Training) -> list[Any]:
    """Describe an optimizer: its class, and each group's parameters and non-default options."""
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
    """Hash JSON values, arrays and tensors. Any other object is hashed by its ``repr``."""

    def plain(one: Any) -> Any:
        return one.tolist() if hasattr(one, "tolist") else repr(one)

    return hashlib.blake2b(json.dumps(value, sort_keys=True, default=plain).encode(), digest_size=32).hexdigest()


@cache
def digest_sources(*patterns: str) -> str:
    """Return a digest of PyTorch's version and of some of Solvent's source files."""
    digest = hashlib.blake2b(torch.__version__.encode(), digest_size=32)
    for pattern in patterns:
        for path in sorted((ROOT / "solvent").glob(pattern)):
            digest.update(path.read_bytes())
    return digest.hexdigest()


def stand_ins(model: nn.Module) -> dict[str, tuple[float, float]]:
    """Return placeholder distributions for the weights of a model that inherits them from a task."""
    tensors = (*model.named_parameters(), *model.named_buffers())
    return {name: (-1.0, 1.0) for name, tensor in tensors if tensor.is_floating_point()}
