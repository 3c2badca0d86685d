"""The front end for a recorded training loop, such as a ``Trainer``'s."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import torch
from torch import nn

from solvent.ml.capture.batches.arrangement import BatchObjective
from solvent.ml.capture.batches.fixed_shape import arrange
from solvent.ml.capture.batches.packing import without_cache
from solvent.ml.capture.batches.probe import BatchLoss
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.samples.recording import Recording


def from_recording(
    recording: Recording,
    model: nn.Module,
    loss: BatchLoss,
    optimizer: torch.optim.Optimizer,
    **settings: Any,
) -> TrainingConfig:
    """Return the `TrainingConfig` that trains on exactly the recorded batches, with the recorded rates.

    :param loss: the loss of (model, batch), before the micro-batch's weight.
    :param settings: further fields of `TrainingConfig`, such as ``clip_norm``.
    :raises DataMalformed: if the batches cannot be stored in one shape, or need more programs than the task may have.
    """
    updates = recording.updates

    def arrange_batches() -> dict[str, Any]:
        arranged = arrange(recording, model, loss, optimizer, int8=settings.get("matmul") == "int8")
        objective = BatchObjective.of(without_cache(loss) if arranged.is_packed else loss, arranged)
        return {
            "trainer": Supervised(model, objective, optimizer),
            "train": arranged.data,
            "test": arranged.data.take(slice(0)),
            "batch_size": arranged.batch_size,
            "arrangement": arranged,
        }

    momenta = [update.momenta for update in updates]
    return TrainingConfig(
        steps=len(updates),
        learning_rates=[update.rates for update in updates] if updates[0].rates else None,
        momenta=momenta if len(set(momenta)) > 1 else None,
        rearrange=lambda config: replace(config, **arrange_batches()),
        **arrange_batches(),
        **settings,
    )
