"""The objects given to `solvent.train`: compiling them, and evaluating metrics on them."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.frontends.objects import WrongLength, from_objects
from solvent.ml.capture.user_step.devices import on_cpu
from solvent.ml.capture.user_step.eager import Training, restoring_state
from solvent.ml.capture.user_step.float32_models import as_float32
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.capture.user_step.objective import TARGETS, Objective, find_logits, find_objective
from solvent.ml.capture.user_step.wrappers import FoundWrappers, disabling_wrappers, unwrap
from solvent.ml.capture.validate.coercion import fit_data, types_of
from solvent.ml.errors import InvalidRequest, TrainingDiffers
from solvent.ml.progress import stage
from solvent.ml.training.agreement import describe_training
from solvent.ml.training.bundle import Bundle, BundleRecord
from solvent.ml.training.datasets.data import Dataset
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

METRICS_BATCH_SIZE = 250
"""The batch size with which metrics are evaluated."""
NO_TARGET = "`metrics` were not evaluated, because the held-out samples have no target: name that field `labels`"


@dataclass(frozen=True)
class UserObjects:
    """The model, loss, optimizer, data and settings of one call of `solvent.train`."""

    config: TrainingConfig
    may_compare: Callable[[BundleRecord], bool] | None = None
    """Is asked once the programs are known. If it says no, `compile` gives a bundle that may only be priced."""

    @classmethod
    def of(cls, *arguments: Any, **settings: Any) -> Self:
        """Read the arguments of `from_objects`. Raises `InvalidRequest`, or as `from_objects`."""
        try:
            return cls(from_objects(*arguments, **settings))
        except WrongLength as error:
            raise InvalidRequest(str(error)) from None

    @property
    def trainer(self) -> Supervised:
        assert isinstance(self.config.trainer, Supervised)
        return self.config.trainer

    def with_initial(self, initial: Mapping[str, Any] | None) -> Self:
        """Return the same training with other distributions of initial weights."""
        return replace(self, config=replace(self.config, initial=initial))

    def compile(self, folder: Path) -> Bundle:
        """Compile the training, and print what it runs and how that compares with PyTorch. The objects are not changed.

        Large weights go into this machine's cache of weights, and the folder only lists them.
        """
        data_note = self.config.train.note
        if data_note:
            print_line(f"{data_note[0].upper()}{data_note[1:]}.")
        is_only_priced = False

        def begin_comparison(record: BundleRecord) -> bool:
            nonlocal is_only_priced
            is_only_priced = self.may_compare is not None and not self.may_compare(record)
            return not is_only_priced

        with stage("compiling"):
            bundle = compile_task(self.config, folder, caches_weights=True, may_compare=begin_comparison)
        if is_only_priced:
            return bundle

        for line in describe_training(bundle):
            print_line(line)
        return bundle

    def compile_quietly(self, folder: Path) -> Bundle:
        """Do as `compile`, without comparing the training with PyTorch."""
        with stage("compiling"):
            return compile_task(replace(self.config, compare=False), folder, caches_weights=True)

    def build_training(self, data: Dataset) -> Training:
        """Return the model, the optimizer, and the objective that hands them a batch of ``data``."""
        model = unwrap(self.trainer.model)
        objective = find_objective(model, self.trainer.loss, list(data.fields), self.config.preprocess, types_of(data))
        return Training(model, objective, self.trainer.optimizer)

    def fit_data(self) -> tuple[Dataset, Dataset]:
        """Return the training and test samples with the dtypes and shapes that the model takes."""
        return fit_data(self.build_training, self.config.train, self.config.test, self.config.batch_size)

    @contextmanager
    def as_captured(self) -> Iterator[None]:
        """Make the model act as float32 on the CPU in this block, as the compiler sees it."""
        model = self.trainer.model
        with (
            on_cpu(model, self.trainer.loss, self.trainer.optimizer),
            disabling_wrappers() as seen,
            as_float32(model, seen),
        ):
            yield

    def measure(self, metrics: Mapping[str, Callable[..., Any]]) -> dict[str, float]:
        """Evaluate functions of (outputs, targets) on the held-out samples."""
        if not metrics or not len(self.config.test):
            return {}
        outputs: list[Tensor] = []
        with self._evaluating() as (objective, test):
            target = _find_target(objective, test)
            if target is None:
                warn_user(NO_TARGET)
                return {}
            for batch in self._split(test.select(objective.evidence), METRICS_BATCH_SIZE):
                output = objective.output(self.trainer.model, batch)
                logits = find_logits(output)
                outputs.append((output if logits is None else logits).cpu())

        targets = torch.from_numpy(test.fields[target].copy())  # recorded samples are read-only
        if targets.dtype == torch.int32:  # PyTorch's losses take class indices as int64
            targets = targets.long()
        with on_cpu(metrics):
            return {name: float(metric(torch.cat(outputs), targets)) for name, metric in metrics.items()}

    def measure_loss(self) -> float | None:
        """Return the loss of all held-out samples in ``eval()``; None if the model gives none there.

        It is the mean over batches of the training's size, weighted by their rows. One without labels has NaN.
        """
        losses = []
        sizes = []
        with self._evaluating() as (objective, test):
            for batch in self._split(test, self.config.batch_size):
                try:
                    losses.append(float(objective.compute(unwrap(self.trainer.model), batch)))
                except Exception:  # whatever the user's code raises: the training is paid, so the call must not fail
                    return None
                sizes.append(len(next(iter(batch.values()))))
        weights = np.where(np.isnan(losses), 0, sizes)
        return float(np.nansum(weights * losses) / weights.sum()) if weights.any() else math.nan

    @contextmanager
    def _evaluating(self) -> Iterator[tuple[Objective, Dataset]]:
        """Yield the objective and the held-out samples, with the model in ``eval()``. All state is restored."""
        with self.as_captured():
            train, test = self.fit_data()
        model = self.trainer.model
        with as_float32(model, FoundWrappers()):
            training = self.build_training(train)
            with restoring_state(training), keeping_modes(model), torch.no_grad():
                model.eval()
                yield training.objective, test

    def _split(self, data: Dataset, size: int) -> Iterator[dict[str, Tensor]]:
        """Yield all samples in batches, on the model's device."""
        device = next(self.trainer.model.parameters()).device
        for first in range(0, len(data), size):
            samples = data.take(np.arange(first, min(first + size, len(data)))).fields
            yield {name: torch.from_numpy(array).to(device) for name, array in samples.items()}


def _find_target(objective: Objective, data: Dataset) -> str | None:
    """Return the field that predictions are compared with. A model with its own loss may take it as an input."""
    non_inputs = [name for name in data.fields if name in objective.fields - objective.evidence]
    named_as_target = [name for name in data.fields if name in TARGETS]
    return next(iter(non_inputs + named_as_target), None)


def warn_of_difference(message: str) -> None:
    """Issue `TrainingDiffers` at the user's line."""
    warn_user(message, TrainingDiffers)


def build_placeholder_init(model: nn.Module) -> dict[str, tuple[float, float]]:
    """Return placeholder distributions for the weights of a model that inherits them from a task."""
    tensors = (*model.named_parameters(), *model.named_buffers())
    return {name: (-1.0, 1.0) for name, tensor in tensors if tensor.is_floating_point()}
