"""The programs of an evaluation: a step that scores one batch into the tables, and an init program that clears them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.formats.evaluation_format import (
    CLASSIFICATION,
    COLUMNS,
    DONE,
    KEEP,
    ORDER_SEED,
    TABLE_PREFIX,
    TOKENS,
    TRACE,
    count_steps,
)
from solvent.ml.capture.evaluation.binding import predict
from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.evaluation.images import scoring_images
from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.passes.unpadding import unpad_program
from solvent.ml.capture.trace.functional_call import with_tensors
from solvent.ml.capture.trace.standard_step import batch_input, state_inputs
from solvent.ml.capture.trace.tracer import lower_function
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.training.job import epoch_order
from solvent.runtime.vm.job import DataSource
from solvent.runtime.vm.program import Input, Program

CONTRACTIONS = ("matmul", "batch_matmul", "conv2d")
TOP_LOGITS = "top_logits"
"""The metric that has the best logit of each position."""
COUNTERS = (Input("state", DONE, "i32", ()), Input("state", TRACE, "f32", ()))


class Scored(NamedTuple):
    """A batch's ``columns`` by name, its mean ``loss`` for the solver's heartbeats, and outputs for the trace."""

    columns: dict[str, Tensor]
    loss: Tensor
    traced: Tensor


def list_tensors(model: nn.Module) -> dict[str, Tensor]:
    """Return a model's parameters and buffers by name."""
    with exposing_scales(model):
        return {**dict(model.named_parameters()), **dict(model.named_buffers())}


def as_logits(outputs: Tensor) -> Tensor:
    """Return a classifier's outputs as [rows, classes]. A single output is the logit of class 1."""
    logits = outputs.reshape(len(outputs), -1)
    return torch.cat([torch.zeros_like(logits), logits], 1) if logits.shape[1] == 1 else logits


def score_batch(scorer: str, outputs: Tensor, targets: Tensor) -> Scored:
    """Compare a batch's outputs with its targets."""
    if scorer == CLASSIFICATION:
        logits = as_logits(outputs)
        losses = functional.cross_entropy(logits, targets.long(), reduction="none")
        return Scored({"label": targets, "loss": losses, "predicted": logits.argmax(1)}, losses.mean(), outputs)
    if scorer == TOKENS:
        losses = functional.cross_entropy(outputs.flatten(0, 1), targets.long().flatten(), reduction="none")
        log_likelihood = -losses.reshape(targets.shape).sum(1)
        top_logits, predicted = outputs.max(-1)
        tokens = (targets != IGNORED).float().sum(1)
        correct = (predicted == targets).float().sum(1)
        columns = {"correct": correct, "log_likelihood": log_likelihood, "tokens": tokens}
        return Scored(columns, -log_likelihood.sum() / tokens.sum().clamp(min=1), top_logits)
    predicted = outputs.reshape(targets.shape)
    return Scored({"predicted": predicted, "target": targets}, functional.mse_loss(predicted, targets), outputs)


def list_tables(config: EvaluationConfig, rows: int) -> dict[str, Shape]:
    """Return the shapes of the tables for so many rows, by their names in the state."""
    return {TABLE_PREFIX + column: (rows, config.width) for column in COLUMNS[config.scorer]}


def list_batches(config: EvaluationConfig) -> np.ndarray:
    """Return the rows that each step of the task reads, with the shape (steps, batch size)."""
    rows = len(config.rows)
    places = count_steps(rows, config.batch_size) * config.batch_size
    source = DataSource(bytes(32), rows, (), ORDER_SEED, config.batch_size)
    epochs = [epoch_order(source, epoch) for epoch in range(-(-places // rows))]
    return np.concatenate(epochs)[:places].reshape(-1, config.batch_size)


def build_task_step(config: EvaluationConfig) -> Program:
    """Trace the step of the task, as `build_step` does. An encoder's skips padding, so it fits only `list_batches`."""
    data = config.rows.data
    step = build_step(config, len(data), config.batch_size)
    return unpad_program(step, lambda: (data.take(rows).fields for rows in list_batches(config))) or step


def build_step(config: EvaluationConfig, rows: int, batch_size: int, reports_logits: bool = False) -> Program:
    """Trace the step of an evaluation of so many rows. Call it within `as_evaluated`. Raises `UnsupportedOperator`.

    It has no random key, so a model that draws numbers in evaluation mode is refused.

    :param reports_logits: whether a step that scores tokens has the metric `TOP_LOGITS`.
    """
    model = config.model
    tensors = list_tensors(model)
    tables = list_tables(config, rows)
    batch = [batch_input(field, batch_size) for field in config.rows.data.layout]
    state_specs = sorted([*state_inputs(tensors, tables), *COUNTERS], key=lambda spec: spec.name)
    builder = Builder([*state_specs, *batch, Input("scalar", KEEP, "f32", ())])
    refs = {spec.name: Ref(value) for value, spec in enumerate(builder.inputs)}

    def forward(state: dict[str, Tensor], done: Tensor, *values: Tensor) -> list[Tensor]:
        fields = {spec.name: value for spec, value in zip(batch, values, strict=True)}
        outputs = predict(with_tensors(model, state), config.objective, fields, config.output)
        scored = score_batch(config.scorer, outputs, fields[config.target])
        places = done + torch.arange(batch_size, dtype=torch.int32)
        columns = [scored.columns[name].float().reshape(batch_size, -1) for name in COLUMNS[config.scorer]]
        return [places, (done + batch_size).clamp(max=rows), scored.loss, scored.traced, *columns]

    with scoring_images(model, config.rows.data):
        places, done, loss, traced, *columns = lower_function(
            model, builder, forward, tensors, [], [COUNTERS[0], *batch], refs
        )
    traced = builder.materialise(traced)
    is_published = config.scorer != TOKENS and builder.types[traced.value].elements == batch_size * config.width
    if is_published:  # the tables have these outputs, or a loss from which they follow
        traced = _repeat_last_layer(builder, traced, [refs[spec.name] for spec in batch])

    state = {f"model.{name}": refs[f"model.{name}"] for name in tensors}
    state |= {DONE: done, TRACE: _add_to_trace(builder, refs, traced)}
    for name, column in zip(tables, columns, strict=True):  # the scatter drops the places beyond the table
        state[name] = builder.emit("add", [refs[name], builder.emit("scatter_rows", [column, places], (rows,))])
    values = {name: builder.materialise(ref).value for name, ref in state.items()}
    metrics = {"loss": builder.materialise(loss).value}
    if reports_logits:
        metrics[TOP_LOGITS] = traced.value
    return builder.program(values, metrics)


def _repeat_last_layer(builder: Builder, outputs: Ref, batch: Sequence[Ref]) -> Ref:
    """Return what the model outputs if the input of its last matmul or convolution is squared.

    No table has that, not even for a single linear layer, and it takes as long to compute as the real outputs. A model
    without such an operator is repeated from its first float.
    """
    nodes = [(node, builder.emit_all(node.op, [*map(Ref, node.inputs)], node.attributes)) for node in [*builder.nodes]]
    from_batch = {ref.value for ref in batch}
    for node, results in nodes:
        if not from_batch.isdisjoint(node.inputs):
            from_batch.update(ref.value for ref in results)
    needed = {outputs.value}
    for node, results in reversed(nodes):
        if any(ref.value in needed for ref in results):
            needed.update(node.inputs)

    floats = {value for value in from_batch & needed if builder.types[value].dtype == "f32"}
    contracted = [
        value
        for node, results in nodes
        for value in node.inputs
        if node.op in CONTRACTIONS and results[-1].value in needed and value in floats
    ]
    start = contracted[-1] if contracted else min(floats, default=outputs.value)
    changed = {start: builder.emit("mul", [Ref(start), Ref(start)])}
    for node, results in nodes:
        if not changed.keys().isdisjoint(node.inputs):
            operands = [changed.get(value, Ref(value)) for value in node.inputs]
            repeated = builder.emit_all(node.op, operands, node.attributes)
            changed.update(zip((ref.value for ref in results), repeated, strict=True))
    return changed[outputs.value]


def _add_to_trace(builder: Builder, refs: Mapping[str, Ref], traced: Ref) -> Ref:
    def add(_: dict[str, Tensor], trace: Tensor, keep: Tensor, values: Tensor) -> list[Tensor]:
        # In a plain sum, one huge or infinite value would hide all others.
        checksum = torch.nan_to_num(torch.sin(values)).sum()
        return [torch.where(keep > 0, trace + checksum, 0.0)]

    operands = {TRACE: refs[TRACE], KEEP: refs[KEEP], "values": traced}
    specs = [Input("batch", name, "f32", builder.shape(ref)) for name, ref in operands.items()]
    return lower_function(nn.Module(), builder, add, {}, [], specs, operands)[0]


def build_init(config: EvaluationConfig) -> Program:
    """Build the init program. It passes every tensor of the model through, so none is drawn again."""
    builder = Builder(state_inputs(list_tensors(config.model), {}))
    state = {spec.name: value for value, spec in enumerate(builder.inputs)}
    zeros = list_tables(config, len(config.rows)) | {TRACE: ()}
    state |= {name: builder.constant(0.0, shape).value for name, shape in zeros.items()}
    state[DONE] = builder.reshape(builder.emit("iota", (), (0, 0, 1)), ()).value
    return builder.program(state, {})
