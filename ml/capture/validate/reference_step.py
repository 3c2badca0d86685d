"""The PyTorch side of a comparison on shuffled samples: a plain call of the user's model on all fields of the data."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from torch import Tensor

from solvent.ml.capture.batches.short_batches import find_length
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.user_step.eager import Batch, Draws, SuppliedRandomNumbers, Trainable, Training
from solvent.ml.capture.user_step.objective import Objective
from solvent.ml.capture.validate.plain_call import PlainCall, read_rows
from solvent.ml.training.datasets.data import Dataset


@dataclass(frozen=True)
class _PlainTraining(Training):
    """A training whose loss comes from ``call``, and not from its objective."""

    call: PlainCall | None = None

    def compute_loss(self, batch: Batch, draws: Draws) -> Tensor:
        assert self.call is not None
        with SuppliedRandomNumbers(draws):
            return self.call(batch)


@dataclass(frozen=True)
class ReferenceStep:
    """A plain ``training`` on the user's ``source``. ``loaded`` has all its fields, as Solvent read them."""

    training: Training
    source: Any
    loaded: Dataset

    @classmethod
    def of(cls, config: TrainingConfig, training: Trainable) -> ReferenceStep | None:
        """Return the reference; None for a custom step, a recording, or samples that Solvent scales or transforms."""
        trainer = config.trainer
        loaded = config.train
        if not isinstance(trainer, Supervised) or not isinstance(training, Training) or config.arrangement:
            return None
        is_scaled = any(array.dtype == np.uint8 and name not in loaded.types for name, array in loaded.fields.items())
        if is_scaled or config.features is not None or config.mapped or isinstance(trainer.loss, Objective):
            return None
        call = PlainCall(training.model, trainer.loss, config.preprocess)
        source = config.given.data if config.given else None
        return cls(_PlainTraining(**vars(training), call=call), source, loaded)

    def cut_to(self, short: Dataset) -> ReferenceStep:
        """Return the reference for shorter rows. Fields that the task drops are cut to the same length."""
        length = find_length(short)
        fields = self.loaded.fields
        if all(fields[name].shape == array.shape for name, array in short.fields.items()):
            return self
        cut = {}
        for name, array in fields.items():
            if name in short.fields:
                cut[name] = short.fields[name]
            else:
                cut[name] = array[:, :length] if array.ndim > 1 else array
        return replace(self, source=None, loaded=replace(self.loaded, fields=cut))

    def read(self, rows: np.ndarray) -> Batch:
        """Return the batch of these samples, from the user's own source if that can be read by index."""
        fields = self.loaded.fields
        types = self.loaded.types
        batch = read_rows(self.source, rows.tolist(), fields)
        if batch:
            return batch
        return {name: array[rows].astype(types.get(name, array.dtype)) for name, array in fields.items()}

    def describe(self, used: Collection[str]) -> str:
        """Explain a difference that only the plain call shows."""
        dropped = ", ".join(name for name in self.read(np.zeros(1, int)) if name not in used)
        how = f"it does not pass {dropped} to the model" if dropped else "it reads or passes the fields differently"
        return (
            f"Solvent's reading of the set-up differs from a plain loop over your data: {how}; name each field after "
            "the argument of forward() or of the loss that takes it, and remove unused fields"
        )
