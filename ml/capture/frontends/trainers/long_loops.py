"""Refusing a trainer whose loss unrolls too many steps, without waiting for the end of its dry run."""

from __future__ import annotations

from dataclasses import replace

import torch
from torch import Tensor, nn

from solvent.ml.capture.batches.arrangement import BatchObjective, count_elements
from solvent.ml.capture.batches.fixed_shape import arrange_unchecked
from solvent.ml.capture.batches.probe import BatchLoss, probing
from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.trace.functional_call import substituting_tensors
from solvent.ml.capture.trace.standard_step import KEY, batch_input, state_inputs
from solvent.ml.capture.trace.tracer import Lowering
from solvent.ml.samples.recording import Recording, Update


def validate_last_update(
    recording: Recording, model: nn.Module, loss: BatchLoss, optimizer: torch.optim.Optimizer
) -> None:
    """Raise `ProgramTooLarge` if the largest batch of a recording's last update cannot fit into a program."""
    largest = max(recording.updates[-1].batches, key=lambda batch: count_elements(batch.fields))
    arranged = arrange_unchecked(replace(recording, updates=(Update((largest,)),)))
    objective = BatchObjective.of(loss, arranged)
    batch = [batch_input(field, arranged.batch_size) for field in arranged.data.layout]
    optimized = {weight for group in optimizer.param_groups for weight in group["params"] if weight.requires_grad}
    trained = [name for name, weight in model.named_parameters() if weight in optimized]

    def step(state: dict[str, Tensor], *values: Tensor) -> list[Tensor]:
        state = state | {name: state[name].clone() for name, _ in model.named_buffers()}
        with substituting_tensors(model, state):
            value = objective.compute(model, {field.name: tensor for field, tensor in zip(batch, values, strict=True)})
        gradients = torch.autograd.grad(value, [state[name] for name in trained], allow_unused=True)
        return [value, *(gradient for gradient in gradients if gradient is not None)]

    with probing(recording, model, loss, optimizer):
        tensors = dict((*model.named_parameters(), *model.named_buffers()))
        inputs = [*state_inputs(tensors, {}), *batch]
        numbers = {source.name: Ref(value) for value, source in enumerate(inputs)}
        Lowering(model, step, tensors, trained, batch, numbers).validate_loops(Builder([*inputs, KEY]))
