"""`CachedPass`: a model's forward pass over a few tokens of each row, as a program whose state has the KV cache."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor, nn

from solvent.formats.half_precision import find_halves
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.trace.functional_call import with_tensors
from solvent.ml.capture.trace.standard_step import state_inputs
from solvent.ml.capture.trace.tracer import lower_function
from solvent.ml.exact.backend import Array, Backend
from solvent.ml.exact.executor import Arrays, Executor
from solvent.ml.rollouts.caches import Entries, WritingCache, get_position_axis
from solvent.ml.rollouts.drawing import LEVELS, draw_tokens
from solvent.ml.rollouts.settings import Sampling
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.half_programs import narrow_program
from solvent.ml.training.tensors import layout_of
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Input

MODEL = "model."
CACHE = "rollouts_cache."
"""The tracer takes the cache's entries for further tensors of the model, under this prefix."""
DRAWN = "drawn"


@dataclass(frozen=True)
class PassShape:
    """A pass reads ``count`` tokens of each of its ``rows``, and its cache has ``width`` positions."""

    rows: int
    count: int
    width: int

    def list_inputs(self, draws: bool) -> list[Input]:
        """Return the batch's fields, in the order of the traced function's arguments."""
        fields = [
            Input(kind="batch", name="start", dtype="i32", shape=(self.rows,)),
            Input(kind="batch", name="tokens", dtype="i32", shape=(self.rows, self.count)),
            Input(kind="batch", name="positions", dtype="i32", shape=(self.rows, self.count)),
            Input(kind="batch", name="is_token", dtype="i32", shape=(self.rows, self.width)),
        ]
        numbers = Input(kind="batch", name="numbers", dtype="f32", shape=(self.rows, LEVELS))
        return [*fields, numbers] if draws else fields

    def resize(self, name: str, entry: Tensor) -> Tensor:
        """Return a tensor without memory, of the shape that an entry of another cache has in this one."""
        sizes = [self.rows, *entry.shape[1:]]
        sizes[get_position_axis(name)] = self.width
        return torch.empty(sizes, device="meta")


def trace_pass(
    model: nn.Module, state: Arrays, example: Entries, shape: PassShape, sampling: Sampling | None = None
) -> CheckedProgram:
    """Trace a model that is `as_evaluated`. Raises `UnsupportedOperator`.

    :param state: a training's state, which shows the format of each weight.
    :param example: the entries of any cache of this model.
    :param sampling: how to draw a token from the last logits. Without it, the program computes no logits.
    """

    def forward(tensors: dict[str, Tensor], *batch: Tensor) -> list[Tensor]:
        start, tokens, positions, is_token, *numbers = batch
        stored = {name: tensors.pop(CACHE + name) for name in example}
        cache = WritingCache(start[0], is_token, stored, shape.count)
        logits = cache.run(with_tensors(model, tensors), tokens, positions)[:, -1]
        drawn = [draw_tokens(sampling, logits / sampling.temperature, *numbers)] if sampling else []
        return [*(cache.entries[name] for name in example), *drawn]

    tensors = list_tensors(model) | {CACHE + name: shape.resize(name, entry) for name, entry in example.items()}
    kept = state_inputs(tensors, {})
    fields = shape.list_inputs(draws=sampling is not None)
    builder = Builder([*kept, *fields])
    refs = {spec.name: Ref(value) for value, spec in enumerate(builder.inputs)}
    results = lower_function(model, builder, forward, tensors, [], fields, refs)
    values = [builder.materialise(ref).value for ref in results]

    halves = find_halves(layout_of(state))
    weights = {spec.name: refs[spec.name].value for spec in kept if spec.name in state or spec.name in halves}
    written = {MODEL + CACHE + name: value for name, value in zip(example, values, strict=False)}
    metrics = {DRAWN: values[-1]} if sampling else {}
    after = weights | written
    program = check_program(builder.program(after, metrics, optional=refs.keys() - after.keys()))
    return check_program(narrow_program(program, halves)) if halves else program


class CachedPass:
    """Runs a program of `trace_pass`. Mutable: it holds the cache, and reads the weights that it was lent."""

    def __init__(self, program: CheckedProgram, backend: Backend) -> None:
        self._executor = Executor(program, backend=backend, recompute=True)
        self._job = standalone_job(program)
        self._shapes = {
            name.removeprefix(MODEL + CACHE): kind.shape
            for name, _, kind in program.start_state
            if name.startswith(MODEL + CACHE)
        }

    def build_entries(self) -> dict[str, Array]:
        """Return an empty cache of this program's size."""
        return {name: np.zeros(shape, np.float32) for name, shape in self._shapes.items()}

    def begin(self, weights: Arrays, entries: Arrays) -> None:
        """Copy a cache in. Of the weights, the read-only arrays are used where they lie."""
        self._executor.load({**weights, **{MODEL + CACHE + name: entry for name, entry in entries.items()}})

    def advance(self, start: int, **batch: Array) -> dict[str, Array]:
        """Read tokens into the cache from ``start`` on, and return the program's metrics."""
        starts = np.full(len(batch["tokens"]), start, np.int32)  # all fields of a batch have equally many rows
        return self._executor.advance(self._job, 0, {"start": starts, **batch}, [])

    def view_entries(self) -> dict[str, Array]:
        """Return the cache without a copy. It is valid until the next call."""
        state = self._executor.view_state()
        return {name: state[MODEL + CACHE + name] for name in self._shapes}
