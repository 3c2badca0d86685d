"""The front end for a loader whose batches are recorded, in `solvent.train` and in task files."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any

from torch import Tensor, nn
from torch.utils.data import DataLoader

from solvent.ml.capture.batches.arrangement import Arrangement, BatchObjective, Fields, count_rows
from solvent.ml.capture.batches.fixed_shape import arrange, arrange_unchecked
from solvent.ml.capture.batches.packing import without_cache
from solvent.ml.capture.batches.plain_numbers import Numbers, choose_constants
from solvent.ml.capture.batches.step_shapes import StepShape
from solvent.ml.capture.config import (
    DEFAULT_BATCH_SIZE,
    CustomStep,
    OriginalData,
    Supervised,
    TrainingConfig,
    validate_sizes,
)
from solvent.ml.capture.user_step.eager import Training, as_tensors
from solvent.ml.capture.user_step.objective import Preprocess, find_objective
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.coercion import fit_data, types_of
from solvent.ml.capture.validate.model_checks import validate_built
from solvent.ml.samples.loaders import find_loader, record_loader
from solvent.ml.samples.recording import Recording, seeded
from solvent.ml.samples.sample_fields import build_fields
from solvent.ml.samples.sources import TaskFileError, as_dataset, require_same_fields, split_source
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.large_arrays import GrowingArray
from solvent.ml.training.program_limit import ProgramLimit, get_program_limit, limiting_programs
from solvent.runtime.errors import SolventError

NOT_SCORED = (
    "The held-out samples are not scored: they would have to be padded to the shape of the largest batch, which may "
    "change the model's outputs. Score the trained model in PyTorch."
)


@dataclass(frozen=True)
class Recorded:
    """The recorded batches of a loader, and the held-out data. ``epoch`` is the number of batches in one pass."""

    recording: Recording
    epoch: int
    held_out: Recording | Dataset | None
    given: OriginalData

    @property
    def steps(self) -> int:
        return len(self.recording.updates)

    @property
    def fields(self) -> list[str]:
        """Return the names of the batches' fields."""
        return list(self.recording.updates[0].batches[0].fields)

    def configure(self, trainer: Supervised | CustomStep, **settings: Any) -> TrainingConfig:
        """Return the training on these batches. ``settings`` are further fields of `TrainingConfig`."""
        return TrainingConfig(
            steps=self.steps,
            given=replace(self.given, loss=getattr(trainer, "loss", None)),
            rearrange=lambda config: replace(config, **self._arrange(trainer, settings)),
            **self._arrange(trainer, settings),
            **settings,
        )

    def _arrange(self, trainer: Supervised | CustomStep, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields of `TrainingConfig` that depend on how the batches are arranged."""
        fix_numbers = None
        held_out = self._list_held_out()
        if isinstance(trainer, CustomStep):
            arranged = arrange_unchecked(self.recording, held_out)
        else:
            validate_built((trainer.model, trainer.loss, trainer.optimizer))
            model = unwrap(trainer.model)
            loss = _LossOfBatch(trainer, settings.get("preprocess"))
            has_local_layers = any(settings.get(name) for name in ("features", "mapped"))
            limit = get_program_limit()
            if has_local_layers and limit is ProgramLimit.NONE:
                limit = ProgramLimit.LOCAL_LAYERS
            with limiting_programs(limit):
                arranged = arrange(
                    self.recording,
                    model,
                    loss.fitted,
                    trainer.optimizer,
                    may_pack=trainer.loss is None and not has_local_layers and not settings.get("preprocess"),
                    held_out=held_out,
                    int8=settings.get("matmul") == "int8",
                )
            if arranged.is_packed or arranged.scalars or arranged.is_whole:
                trainer = loss.bind(arranged)
                fix_numbers = loss.fix_numbers
        if not _can_score(arranged, held_out):
            arranged = replace(arranged, notes=(*arranged.notes, NOT_SCORED))
            held_out = []
        train, test = require_same_fields(arranged.data, _as_test(arranged, held_out))
        return {
            "trainer": trainer,
            "train": train,
            "test": test,
            "batch_size": arranged.batch_size,
            "arrangement": arranged,
            "fix_numbers": fix_numbers,
        }

    def _list_held_out(self) -> list[Fields]:
        if isinstance(self.held_out, Recording):
            return [batch.fields for batch in self.held_out.batches]
        return [self.held_out.fields] if self.held_out else []


def record_source(
    source: Any, batch_size: int | None, steps: int | None, epochs: float | None, seed: int
) -> Recorded | None:
    """Record the training data of ``source``; None if they are fixed samples that the task shuffles.

    Raises `DataMalformed` or `TaskFileError`.
    """
    train, test = split_source(source)
    loader = find_loader(train, batch_size, DEFAULT_BATCH_SIZE)
    if loader is None:
        return None
    validate_sizes(steps or 1, 1, 1)
    recording, epoch = record_loader(loader, seed, steps, epochs)
    rows = max(count_rows(batch.fields) for batch in recording.batches)
    if batch_size and loader.batch_size is None and rows > batch_size:
        raise TaskFileError(
            f"the batch size is set to {batch_size}, but the loader's sampler makes batches of {rows}: set it there"
        )
    return Recorded(recording, epoch, _load_held_out(test, seed), OriginalData(loader, seed))


def _load_held_out(source: Any, seed: int) -> Recording | Dataset | None:
    if isinstance(source, DataLoader):
        recording, _ = record_loader(source, seed, None, 1, is_held_out=True)
        return recording
    if source is None or (isinstance(source, dict) and not source):
        return None
    with seeded(seed):
        return as_dataset(source)


@dataclass(frozen=True)
class _LossOfBatch:
    """The loss of a recorded batch, whose fields go to the model and the loss as those of samples do."""

    trainer: Supervised
    preprocess: Preprocess | None
    numbers: Numbers = field(default_factory=dict)
    """The fields that model and loss get as Python numbers, and not as tensors."""

    def __call__(self, model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
        types = {name: tensor.dtype for name, tensor in batch.items()}
        objective = find_objective(model, self.trainer.loss, list(batch), self.preprocess, types)
        return replace(objective, numbers=self.numbers).compute(model, batch)

    def fix_numbers(self, config: TrainingConfig, refusal: SolventError) -> TrainingConfig:
        """Return a training whose loss gets the numbers that all batches share. Raises as `choose_constants`."""
        arranged = config.arrangement
        assert arranged is not None
        batches = [
            {name: batch.fields[name].item() for name in arranged.scalars} for batch in arranged.recording.batches
        ]
        loss = replace(self, numbers=choose_constants(batches, self.numbers, refusal))
        return replace(config, trainer=loss.bind(arranged), fix_numbers=loss.fix_numbers)

    def bind(self, arranged: Arrangement) -> Supervised:
        """Return the trainer whose objective is this loss, on the batches of an arrangement."""
        objective = BatchObjective.of(without_cache(self) if arranged.is_packed else self, arranged)
        return replace(self.trainer, loss=objective)

    def fitted(self, model: nn.Module, batch: dict[str, Tensor]) -> Tensor:
        """Return the loss after the conversions that the compiler makes, such as of labels like 2.0 to classes."""
        if len({tensor.shape[:1] for tensor in batch.values()}) > 1:
            return self(model, batch)

        def begin(data: Dataset) -> Training:
            objective = find_objective(model, self.trainer.loss, list(data.fields), self.preprocess, types_of(data))
            return Training(model, objective, self.trainer.optimizer)

        data = build_fields(batch, of_torch=True)
        data, _ = fit_data(begin, data, data, len(data))
        return begin(data).objective.compute(model, as_tensors(data.fields))


def _can_score(arranged: Arrangement, batches: list[Fields]) -> bool:
    """Return whether held-out batches get the stored shape, and the first program reads all of that."""
    if not batches or arranged.scalars or arranged.is_whole:  # which `_as_test` leaves out anyway
        return True
    stored = {name: array.shape[1:] for name, array in arranged.data.fields.items()}
    fits = arranged.is_packed or all(
        array.shape[1:] == stored.get(name, array.shape[1:])
        for fields in batches
        for name, array in arranged.as_samples(fields).items()
    )
    return fits and arranged.shapes[0] == StepShape(arranged.batch_size)


def _as_test(arranged: Arrangement, batches: list[Fields]) -> Dataset | None:
    """Give held-out batches the shape of the training samples. Those that are not plain rows cannot be scored."""
    if not batches or arranged.scalars or arranged.is_whole:
        return None
    batch_fields = (build_fields(arranged.as_samples(batch), of_torch=True).fields for batch in batches)
    with ExitStack() as stack:
        first = next(batch_fields)
        grown = {name: stack.enter_context(GrowingArray(array.dtype)) for name, array in first.items()}
        for fields_of_batch in chain([first], batch_fields):
            for name, array in fields_of_batch.items():
                grown[name].append(array)
        return Dataset({name: rows.whole().reshape(-1, *first[name].shape[1:]) for name, rows in grown.items()})
