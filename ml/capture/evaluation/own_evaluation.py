"""Where the user's own evaluation gives the model something else than the task does, or gets something else from it.

The comparison with PyTorch (`reference`) reads the task's rows, so it cannot see that. These checks call the model as
the user would: with the loader's batches, with all fields, and as on PyTorch's fast path. Run them in `as_evaluated`.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.evaluation.binding import LABELS, MASK, CannotEvaluate, bind, predict
from solvent.ml.capture.evaluation.choice import Choice
from solvent.ml.capture.evaluation.rows import Rows, load_batch
from solvent.ml.capture.user_step.eager import as_tensors
from solvent.ml.capture.user_step.objective import Argument, Objective
from solvent.ml.capture.validate.coercion import types_of
from solvent.ml.capture.validate.diagnosis import MistakeDetector
from solvent.ml.samples.sample_fields import Array, build_fields
from solvent.ml.training.differences import Difference, Kind

COMPARED_ROWS = 8
TOLERANCE = 1e-3
"""Relative to an output and to the largest one. Padding and other batch sizes change only the rounding."""
TARGET_TOLERANCE = 1e-6
"""The task has a loader's float64 targets as float32."""
PIECE = 2**16
"""The numbers that are compared at once. Another row's logits then differ long before their end."""
OTHER_BATCHES = (
    "the loader's own batches give other outputs or targets than their rows do alone, and the score is of the rows "
    "alone. Its collator or its iterator may pad on the left, pad without a mask, draw random numbers, or change the "
    "rows. To score what it yields, pass those rows, at one length"
)
FAST_PATH = (
    "the model reads its TransformerEncoder's outputs at padded positions. The score has their values as in training, "
    "but under no_grad() PyTorch returns zeros there, and so scores otherwise. Mask those positions, or pass "
    "enable_nested_tensor=False"
)


@dataclass(frozen=True)
class BoundModel:
    """A model, the ``choice`` of what to score, and the ``rows`` and ``objective`` that `bind` made of that."""

    model: nn.Module
    choice: Choice
    rows: Rows
    objective: Objective

    def predict(self, fields: Mapping[str, Array], objective: Objective | None = None) -> Tensor:
        """Return the scored output for a batch."""
        with torch.no_grad():
            return predict(self.model, objective or self.objective, as_tensors(fields), self.choice.output)

    @property
    def dropped(self) -> list[str]:
        """The fields of the data that the model does not get, apart from labels."""
        kept = {id(array) for array in self.rows.data.fields.values()}
        return sorted(name for name, array in self.choice.rows.data.fields.items() if id(array) not in kept)

    def measure_rows(self) -> Array:
        """Return each row's length before padding, or else how many numbers of its first input are not zero."""
        fields = self.choice.rows.data.fields
        for lengths in self.rows.lengths.values():
            return lengths
        return _count_nonzero(fields.get(MASK, next(iter(fields.values()))))


def refuse_unnamed_inputs(bound: BoundModel) -> None:
    """Raise `CannotEvaluate` if ``**kwargs`` takes a field that the task drops, and the outputs depend on it."""
    kinds = [parameter.kind for parameter in inspect.signature(bound.model.forward).parameters.values()]
    is_by_name = all(argument.parameter for argument in bound.objective.inputs)
    offered = bound.choice.rows.data.fields
    dropped = bound.dropped
    if inspect.Parameter.VAR_KEYWORD not in kinds or not is_by_name or not dropped:
        return
    types = types_of(bound.choice.rows.data.select(dropped))
    for name in dropped:
        counts = _count_nonzero(offered[name])  # a mask may mark the tokens or the padding
        rows = np.unique([bound.measure_rows().argmin(), counts.argmin(), counts.argmax()])
        fields = bound.rows.data.take(rows).fields
        expected = bound.predict(fields)
        inputs = (*bound.objective.inputs, Argument(name, name))
        objective = replace(bound.objective, inputs=inputs, types={**types, **bound.objective.types})
        try:
            outputs = bound.predict(fields | {name: offered[name][rows]}, objective)
        except Exception:  # the user's own evaluation cannot pass it either
            continue
        if not _is_close(outputs, expected):
            raise CannotEvaluate(f"the model reads the field {name} from **kwargs: name it as a parameter of forward()")


def refuse_unscaled_bytes(bound: BoundModel) -> None:
    """Raise `ObjectiveError` if the model takes bytes for integers, which the task scales to [0, 1]."""
    fields = bound.rows.take_unpadded(0)
    if any(array.dtype == np.uint8 for array in fields.values()):
        with MistakeDetector(fields):
            bound.predict(fields)


def list_differences(bound: BoundModel, as_read: Rows) -> Iterator[Difference]:
    """Yield each way in which the user's own evaluation has other outputs."""
    if not _has_same_batch(bound, as_read):
        yield Difference(Kind.DATA, OTHER_BATCHES)
    if _reads_padded_outputs(bound):
        yield Difference(Kind.PADDING, FAST_PATH)


def _has_same_batch(bound: BoundModel, as_read: Rows) -> bool:
    """Compare the loader's most padded batch, if there is one, with its rows in the task. A collator may sort them."""
    if as_read.loader is None:
        return True
    lengths = bound.measure_rows()
    indices = np.unique(np.concatenate(as_read.batches))
    batches = [indices.searchsorted(batch) for batch in as_read.batches]
    number = int(np.argmax([np.ptp(lengths[rows]) for rows in batches]))
    rows = batches[number]
    batch = load_batch(as_read.loader, as_read.batches, number)
    if batch is None:
        return True
    if any(len(values) != len(rows) for values in batch.values()):
        return False

    target = bound.choice.target
    fields = {name: batch[name] for name in bound.choice.rows.data.fields if name in batch}
    # A causal model's next tokens are no field of the loader, but its labels may be.
    fields.setdefault(target, bound.choice.rows.data.fields[target][rows])
    labels = {target if target in batch else LABELS} & batch.keys() & as_read.data.fields.keys()
    for name in labels - as_read.lengths.keys():
        if not _has_targets(np.sort(batch[name], None), np.sort(as_read.data.fields[name][rows], None)):
            return False

    data = build_fields(fields, of_torch=True)
    outputs = bound.predict(bind(bound.model, Rows(data), target, bound.objective.prepare)[0].data.fields)
    for row in sorted(rows, key=lengths.__getitem__)[:COMPARED_ROWS]:
        alone = bound.predict(bound.rows.take_unpadded(row))[0]
        unpadded = as_read.take_unpadded(row)
        places = (place for place, together in enumerate(outputs) if _has_row(together, alone))
        if not any(all(_has_targets(batch[name][place], unpadded[name]) for name in labels) for place in places):
            return False
    return True


def _has_targets(padded: Array, targets: Array) -> bool:
    return _has_row(torch.tensor(np.ravel(padded)).double(), torch.tensor(targets.ravel()).double(), TARGET_TOLERANCE)


def _has_row(padded: Tensor, row: Tensor, tolerance: float = TOLERANCE) -> bool:
    """Return whether a row of a batch is this ``row``, apart from padding on one side."""
    sides = [padded[: len(row)], padded[len(padded) - len(row) :]] if row.ndim else [padded]
    return any(_is_close(side, row, tolerance) for side in sides)


def _reads_padded_outputs(bound: BoundModel) -> bool:
    encoders = [module for module in bound.model.modules() if getattr(module, "use_nested_tensor", False)]
    if not encoders or not torch.backends.mha.get_fastpath_enabled():
        return False

    def zero_padding(encoder: nn.Module, args: Any, kwargs: Any, outputs: Tensor) -> Tensor:
        given = inspect.signature(nn.TransformerEncoder.forward).bind(encoder, *args, **kwargs).arguments
        padding = given.get("src_key_padding_mask")
        if padding is None or given.get("mask") is not None or outputs.ndim != 3:
            return outputs
        is_padding = padding != 0
        if getattr(encoder, "mask_check", True) and (is_padding[:, :-1] & ~is_padding[:, 1:]).any():
            return outputs  # the fast path takes only padding on the right
        # The encoder normalizes after it has filled in the zeros.
        zeros = torch.zeros_like(outputs) if encoder.norm is None else encoder.norm(torch.zeros_like(outputs))  # type: ignore[operator]
        return torch.where(is_padding[..., None], zeros, outputs)

    spread = np.linspace(0, len(bound.rows) - 1, COMPARED_ROWS - 1).astype(int)
    fields = bound.rows.data.take(np.array([bound.measure_rows().argmin(), *spread])).fields
    expected = bound.predict(fields)
    with ExitStack() as hooks:
        for encoder in encoders:
            if type(encoder).forward is nn.TransformerEncoder.forward:
                hooks.enter_context(encoder.register_forward_hook(zero_padding, with_kwargs=True))
        outputs = bound.predict(fields)
    targets = torch.from_numpy(next(reversed(fields.values())).copy())
    if outputs.ndim == 3 and outputs.shape[:2] == targets.shape:  # padded positions have no target
        outputs, expected = outputs[targets >= 0], expected[targets >= 0]
    return not _is_close(outputs, expected)


def _count_nonzero(values: Array) -> Array:
    return np.asarray(np.count_nonzero(values.reshape(len(values), -1), axis=1))


def _is_close(outputs: Tensor, expected: Tensor, tolerance: float = TOLERANCE) -> bool:
    if outputs.shape != expected.shape:
        return False
    if not expected.numel():
        return True
    extremes = torch.stack([expected.min(), expected.max()])
    finite = extremes if extremes.isfinite().all() else expected.nan_to_num(0, 0, 0)
    # A masked logit is far below zero, and must not widen the tolerance of the others.
    allowance = tolerance * float(finite.clamp(min=-1).abs().max()) + 1e-6
    pieces = zip(torch.split(outputs.flatten(), PIECE), torch.split(expected.flatten(), PIECE), strict=True)
    return all(torch.allclose(own, wanted, tolerance, allowance, equal_nan=True) for own, wanted in pieces)
