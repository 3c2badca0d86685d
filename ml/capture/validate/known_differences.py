"""What is known, before any comparison, to differ between a task and the user's training."""

from __future__ import annotations

from torch import nn

from solvent.ml.capture.config import CustomStep, TrainingConfig
from solvent.ml.capture.user_step.eager import REPLACED_STEP, Trainable, has_replaced_step
from solvent.ml.capture.user_step.four_bit_layers import describe_rounding
from solvent.ml.capture.user_step.step_arguments import find_all

INT8 = (
    "This training differs from PyTorch's in all {count:,} updates, because linear layers multiply in int8; "
    'matmul="float32" avoids that.'
)


def describe_difference(config: TrainingConfig, uses_int8: bool) -> str:
    """Say how many updates differ from PyTorch's on the same batches, and why; empty if none is known to."""
    trainer = config.trainer
    models = find_all(trainer.objects if isinstance(trainer, CustomStep) else trainer.model, nn.Module)
    sentences = [
        config.arrangement.difference if config.arrangement else "",
        INT8.format(count=config.steps) if uses_int8 else "",
        describe_rounding(models),
    ]
    return " ".join(filter(None, sentences))


def describe_replaced_step(config: TrainingConfig, training: Trainable) -> str:
    """Say that the task lacks a plain loop's own ``optimizer.step``, if it has one. That may only log."""
    is_plain = not (config.arrangement and config.arrangement.recording.own_loop)
    is_replaced = is_plain and any(map(has_replaced_step, training.optimizers))
    return f"This training may differ from PyTorch's: {REPLACED_STEP}." if is_replaced else ""
