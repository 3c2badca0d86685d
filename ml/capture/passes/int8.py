"""``SOLVENT_MATMUL = "int8"``: convert the training program, and measure what that does to its gradients.

The float32 program is compared with PyTorch first. Evaluation stays in float32.

::

    SolventError
    └── Int8Harms    int8 changes the model's gradients or its loss too much
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from statistics import median
from typing import NamedTuple

import numpy as np
import torch

from solvent.ml.capture.graph.fusion import Draft
from solvent.ml.capture.optim.accumulation import without_accumulation
from solvent.ml.capture.trace.half_weights import Halves
from solvent.ml.capture.trace.standard_step import CapturedTask
from solvent.ml.capture.user_step.eager import Batch, Trainable
from solvent.ml.capture.validate.closeness import State
from solvent.ml.capture.validate.comparison import run_program
from solvent.ml.progress import stage
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.precision.int8_programs import choose_matmuls, convert_program, find_linear_layers
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.operators_int8 import MULTIPLY
from solvent.runtime.vm.program import Named, Program

MEDIAN_ERROR, LARGEST_ERROR, LOSS_ERROR = 0.25, 1.0, 0.05
"""The limits of the relative error of the layers' gradients, and of the loss.

At a median error of 25 %, the cosine between the exact gradient and that of int8 is about 0.97.
"""
MEASURED_LAYERS = 48
"""At most so many gradients are compared, evenly spread over the model."""
NO_GAIN = (
    'No matmul is large enough to gain from "int8", so the task trains in float32. That needs linear layers with a few '
    "hundred features, and as many samples or tokens in each step of the program."
)
UNMEASURED = "The gradient error of int8 was not measured."
ADVICE = (
    'Train in float32 (matmul "float32"). If the inputs differ greatly in scale, standardizing them may be enough; '
    "see docs/guides/int8.md"
)


class Int8Harms(SolventError):
    """int8 changes the model's gradients or its loss too much."""


class Errors(NamedTuple):
    """The relative errors of int8 in one step: of each measured layer's ``gradients``, and of the ``loss``."""

    gradients: list[float]
    loss: float


def with_int8(task: CapturedTask) -> CapturedTask:
    """Return the task with int8 matmuls in training."""
    return replace(task, train=convert_program(check_program(task.train)).program)


def describe_saving(task: CapturedTask, converted: CapturedTask) -> str:
    """Describe what `with_int8` changed in a float32 task."""
    count = max(sum(node.op == MULTIPLY for node in program.nodes) for program in converted.programs)
    if not count:
        return NO_GAIN
    steps = len(task.scalars)
    saved = 1 - converted.check_steps().count_operations(0, steps) / task.check_steps().count_operations(0, steps)
    return f"int8 replaces {count:,} matmul{'s' * (count > 1)} and saves {saved:.0%} of the computation."


def check_int8(task: CapturedTask, training: Trainable, data: Dataset, halves: Halves) -> str:
    """Measure the error of int8 on one batch of a float32 task, and describe it. Raises `Int8Harms`."""
    checked = check_program(task.train)
    if not choose_matmuls(checked):
        return ""
    size = next(source.shape[0] for source in task.train.inputs if source.kind == "batch")
    rows = np.random.default_rng(0).choice(len(data), size, replace=size > len(data))
    errors = measure_errors(task, training, {name: array[rows] for name, array in data.fields.items()}, halves)
    if not errors.gradients:
        return UNMEASURED
    middle, largest = median(errors.gradients), max(errors.gradients)
    text = (
        f"On one batch, int8 gradients differ from float32's by {middle:.1%} in the median layer and {largest:.1%} at "
        f"most, and the loss by {errors.loss:.2%}"
    )
    if middle > MEDIAN_ERROR or largest > LARGEST_ERROR or errors.loss > LOSS_ERROR:
        limits = f"{MEDIAN_ERROR:.0%}, {LARGEST_ERROR:.0%} and {LOSS_ERROR:.0%}"
        raise Int8Harms(f"int8 would harm this model. {text}; the limits are {limits}. {ADVICE}")
    return f"{text}."


def measure_errors(task: CapturedTask, training: Trainable, batch: Batch, halves: Halves) -> Errors:
    """Run the first step of a float32 task with and without int8. Gradients that are 0 or NaN in float32 are left
    out."""
    checked = check_program(task.train)
    layers, (program, number) = find_linear_layers(checked), convert_program(checked)
    nodes = layers.gradients or layers.with_weights
    values = [checked.node_starts[node] for node in nodes[:: -(-len(nodes) // MEASURED_LAYERS)]]
    scalars, states = without_accumulation(task.scalar_names, task.scalars), list[State]()
    probes = _probe(checked, values), _probe(check_program(program), [number[value] for value in values])

    def keep(state: State) -> None:
        # Views would keep all of the program's memory alive.
        states.append({name: tensor.clone() for name, tensor in state.items()})

    with stage("measuring the error of int8", len(probes), "steps") as advance:
        for probe in probes:
            names = [entry.name for entry in probe.state]
            probing = replace(task, train=probe, scalars=scalars)
            run_program(probing, training, [(0, batch, True)], halves, names, (), keep)
            advance(len(states))
    errors = _compare(*states)
    # A loss near 0 has no meaningful relative error.
    loss = errors.pop("loss", 0.0) * min(1.0, abs(float(states[0]["loss"])))
    return Errors(list(errors.values()), loss if math.isfinite(float(states[0]["loss"])) else 0.0)


def _compare(wanted: State, actual: State) -> dict[str, float]:
    """Return the relative error of each tensor whose norm is positive and finite. NaN counts as infinite."""
    errors = {}
    for name, tensor in wanted.items():
        norm, apart = (
            float(torch.linalg.vector_norm(it, dtype=torch.float64)) for it in (tensor, tensor - actual[name])
        )
        if 0 < norm < math.inf:
            errors[name] = math.inf if math.isnan(apart) else apart / norm
    return errors


def _probe(checked: CheckedProgram, values: Sequence[int]) -> Program:
    """Return the part of a program that computes its loss and these values, which become its state."""
    program = checked.program
    loss = next(entry.value for entry in program.metrics if entry.name == "loss")
    draft = Draft(len(program.inputs), program.nodes, checked.values, checked.node_starts)
    draft.keep_only({loss, *values})
    nodes, number = draft.renumbered(set())
    state = tuple(Named(f"gradient {place:03}", number[value]) for place, value in enumerate(values))
    return Program(program.version, program.inputs, tuple(nodes), state, (Named("loss", number[loss]),))
