"""The front end for a recorded training loop, such as a ``Trainer``'s."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from solvent.ml.capture.batches.arrangement import BatchObjective, store
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.samples.recording import Recording


def from_recording(
    recording: Recording,
    model: nn.Module,
    loss: Callable[[nn.Module, dict[str, Any]], Tensor],
    optimizer: torch.optim.Optimizer,
    **settings: Any,
) -> TrainingConfig:
    """Return the `TrainingConfig` that trains on exactly the recorded batches, with the recorded rates.

    :param loss: the loss of (model, batch), before the micro-batch's weight.
    :param settings: further fields of `TrainingConfig`, such as ``clip_norm`` and ``source_file``.
    :raises DataMalformed: if the batches cannot be brought to one shape.
    """
    updates = recording.updates
    arranged = store(recording, [[(one.weight, one.fields.copy) for one in update.batches] for update in updates])
    momenta = [update.momenta for update in updates]
    return TrainingConfig(
        trainer=Supervised(model, BatchObjective.of(loss, arranged), optimizer),
        train=arranged.data,
        test=arranged.data.take(slice(0)),
        steps=len(updates),
        batch_size=arranged.batch_size,
        learning_rates=[update.rates for update in updates] if updates[0].rates else None,
        momenta=momenta if len(set(momenta)) > 1 else None,
        arrangement=arranged,
        **settings,
    )
