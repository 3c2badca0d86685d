"""The choice of how a recording's batches get one shape: as they are, packed, or padded and filled."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

import numpy as np
import torch
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm

from solvent.ml.capture.batches.arrangement import Arrangement, Fields, Step, count_elements, count_rows, store
from solvent.ml.capture.batches.packing import (
    MASK,
    TOKENS,
    Packing,
    build_cost,
    choose_packing,
    list_spans,
    plan_packing,
)
from solvent.ml.capture.batches.padding import Padding, choose_padding, find_shapes, observe_padding
from solvent.ml.capture.batches.partial_batches import Filling, borrow_rows, choose_filling
from solvent.ml.capture.batches.probe import BatchLoss, Probe, probing
from solvent.ml.capture.batches.sequence_bounds import drop_bounds, has_bounds, without_bounds
from solvent.ml.capture.builder import Shape
from solvent.ml.progress import stage
from solvent.ml.samples.recording import Recording
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.datasets.errors import DataMalformed

NOTABLE = 0.25
"""The share of padding in samples of a fixed shape above which the price mentions it."""
PLAIN = "{:.0%} of the tokens are padding, which costs as much as text."
MAX_EXCESS = 1.5
"""The cost of the steps, relative to the recorded batches, above which truncation is advised."""
ADVISED_QUANTILE = 0.95
"""The quantile of the batches' lengths that is advised as ``max_length``."""
OUTLIERS = (
    "Every row is as long as the longest sequence, which costs about {ratio:.1f} times as much as your batches: a "
    "max_length of {advised:,} would cut at most {share:.0%} of them."
)
PADDED = (
    "{names} padded to the longest of all batches, which {effect}: make the model ignore padding, as with an attention "
    "mask, or pad all batches to one length."
)
BORROWED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, and are filled with rows of another batch, because "
    "{reason}; drop_last=True leaves them out."
)
REPEATED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, which are repeated: the gradients are the same, but "
    "batch norm's running variance differs slightly; drop_last=True leaves them out."
)


def arrange(
    recording: Recording,
    model: nn.Module,
    loss: BatchLoss,
    optimizer: torch.optim.Optimizer,
    *,
    may_pack: bool = True,
    held_out: Sequence[Fields] = (),
    int8: bool = False,
) -> Arrangement:
    """Return the cheapest steps that train as a recording does. The user's objects are not changed.

    ``held_out`` batches must fit the shape too. ``int8`` matmuls favour longer steps. Raises `DataMalformed` if
    the batches cannot have one shape.
    """
    batches = [batch.fields for batch in recording.batches]
    # Bounds that fit one shape stay: they are part of the samples by which a paid task is recognised.
    if has_bounds(batches[0]) and _find_uneven_field(batches):
        with probing(recording, model, loss, optimizer) as bounds_probe:
            recording = without_bounds(recording, bounds_probe)
        held_out = [drop_bounds(fields) for fields in held_out]
        arranged = arrange(recording, model, loss, optimizer, may_pack=may_pack, held_out=held_out, int8=int8)
        return replace(arranged, as_samples=lambda fields: arranged.as_samples(drop_bounds(fields)))

    _require_rows(batches)
    shapes = find_shapes([*batches, *held_out])
    # An update of several weighted steps cannot be compiled if the optimizer has hooks.
    may_weigh = not optimizer._optimizer_step_pre_hooks and not optimizer._optimizer_step_post_hooks
    may_pack = may_pack and may_weigh and plan_packing(recording.updates, model, is_sum=True, int8=int8) is not None
    has_one_shape = not shapes and len(set(map(count_rows, batches))) == 1
    needs_probe = may_pack or not has_one_shape
    checking = probing(recording, model, loss, optimizer) if needs_probe else nullcontext()
    with stage("arranging the batches"), checking as probe:
        packing = None
        if may_pack and probe:
            packing = choose_packing(recording.updates, probe, int8)
        if packing is not None:
            return _note_outliers(_pack(recording, packing, held_out), model)
        return _note_outliers(pad(recording, shapes, probe, may_weigh), model)


def _note_outliers(arranged: Arrangement, model: nn.Module) -> Arrangement:
    """Add a note if a few long sequences make all steps cost much more than the recorded batches would."""
    tokens = arranged.data.fields.get(TOKENS)
    if tokens is None or tokens.ndim != 2 or arranged.is_whole:
        return arranged
    cost = build_cost(model)
    shapes = [batch.fields[TOKENS].shape for batch in arranged.recording.batches]
    arranged_cost = len(arranged.steps) * cost(arranged.batch_size, tokens.shape[1])
    recorded_cost = sum(cost(*shape) for shape in shapes)
    ratio = arranged_cost / recorded_cost
    lengths = [shape[-1] for shape in shapes]
    advised = int(np.quantile(lengths, ADVISED_QUANTILE, method="lower"))
    if ratio <= MAX_EXCESS or advised == max(lengths):
        return arranged
    note = OUTLIERS.format(ratio=ratio, advised=advised, share=1 - ADVISED_QUANTILE)
    return replace(arranged, notes=(*arranged.notes, note))


def arrange_unchecked(recording: Recording, held_out: Sequence[Fields] = ()) -> Arrangement:
    """Return one step for each update, for a custom step: it has no loss of a batch with which to check padding."""
    batches = [batch.fields for batch in recording.batches]
    _require_rows(batches)
    return pad(recording, find_shapes([*batches, *held_out]), None, may_weigh=False)


def _require_rows(batches: Sequence[Fields]) -> None:
    """Raise `DataMalformed` unless the first dimension of every field counts rows."""
    if not count_elements(batches[0]):
        raise DataMalformed("a batch holds no tensor: tokenize texts, and convert images, in the dataset or collate_fn")
    if not all(map(count_rows, batches)):
        raise DataMalformed("a batch is empty: leave it out in the sampler or in collate_fn")
    if name := _find_uneven_field(batches):
        size, rows = max((len(fields[name]), count_rows(fields)) for fields in batches)
        raise DataMalformed(
            f"the first dimension of {name} is {size} in a batch of {rows} rows, and varies: it must be the batch "
            "(for pad_sequence, pass batch_first=True)"
        )


def _find_uneven_field(batches: Sequence[Fields]) -> str | None:
    """Return a field whose first dimension varies, and is not one multiple of the rows in all batches."""
    for name, array in batches[0].items():
        if not array.ndim:
            continue
        sizes = {(len(fields[name]), count_rows(fields)) for fields in batches if count_rows(fields)}
        ratios = {size / rows for size, rows in sizes}
        is_multiple = len(ratios) == 1 and all(size % rows == 0 for size, rows in sizes)
        if len(sizes) > 1 and not is_multiple:
            return name
    return None


def _pack(recording: Recording, packing: Packing, held_out: Sequence[Fields]) -> Arrangement:
    longest_held_out = max((span.length for fields in held_out for span in list_spans(fields)), default=0)
    packing = replace(packing, length=max(packing.length, longest_held_out))
    arranged = store(recording, [packing.apply(update) for update in recording.updates])
    tokens = sum(span.length for batch in recording.batches for span in list_spans(batch.fields))

    def as_samples(fields: Fields) -> Fields:
        rows = [packing.join(fields, [span]) for span in list_spans(fields)]
        # The empty row gives the fields their shapes even if the batch has no labelled sequence.
        samples = {}
        for name, empty in packing.join(fields, []).items():
            arrays = [row[name] for row in rows]
            samples[name] = np.concatenate([empty[:0], *arrays])
        return samples

    padding = 1 - tokens / (len(arranged.steps) * packing.length)
    return replace(arranged, is_packed=True, as_samples=as_samples, padding=padding)


def pad(recording: Recording, shapes: Mapping[str, Shape], probe: Probe | None, may_weigh: bool) -> Arrangement:
    """Pad the fields to ``shapes``, and fill batches that have fewer rows. What changes the training gets a note."""
    batches = [batch.fields for batch in recording.batches]
    size = max(map(count_rows, batches))
    checked_padding = choose_padding(batches, shapes, probe) if shapes and probe else None
    padding = checked_padding or observe_padding(batches, shapes)
    fillings = _choose_fillings(batches, size, probe, may_weigh) if probe else {}
    has_batch_norm = probe is not None and _has_batch_norm(probe.model)

    latest_full = next(fields for fields in batches if count_rows(fields) == size)
    updates: list[list[Step]] = []
    inexact: set[int] = set()
    borrowed = 0
    repeated = 0
    for number, update in enumerate(recording.updates):
        update_steps: list[Step] = []
        for batch in update.batches:
            fields = batch.fields
            rows = count_rows(fields)
            steps: list[Step]
            if rows == size:
                latest_full = fields
                steps = [(1.0, partial(dict, fields))]
            elif filling := fillings.get(_kind(rows, size)):
                steps = filling.apply(fields, size)
                if has_batch_norm:
                    repeated += 1
                    inexact.add(number)
            else:
                steps = [(1.0, partial(_borrow, padding, fields, latest_full))]
                borrowed += 1
                inexact.add(number)
            update_steps += [(batch.weight * weight, partial(_padded, padding, make)) for weight, make in steps]
            is_padded = any(fields[name].shape[1:] != shape for name, shape in shapes.items())
            if is_padded and not checked_padding:
                inexact.add(number)
        updates.append(update_steps)

    notes = []
    if shapes and not checked_padding:
        verb = "are" if len(shapes) > 1 else "is"
        effect = "changes the loss" if probe else "may change the loss"
        notes.append(PADDED.format(names=f"{', '.join(shapes)} {verb}", effect=effect))
    if borrowed:
        reason = "the loss is not a mean or a sum over single rows" if probe and may_weigh else "a step has one shape"
        notes.append(BORROWED.format(count=borrowed, total=len(batches), size=size, reason=reason))
    if repeated:
        notes.append(REPEATED.format(count=repeated, total=len(batches), size=size))

    arranged = store(recording, updates)
    used = sum(measure_tokens(fields, shapes)[0] for fields in batches)
    _, positions_per_step = measure_tokens(padding.apply(latest_full), shapes)
    share = 1 - used / max(1, len(arranged.steps) * positions_per_step)
    return replace(arranged, as_samples=padding.apply, padding=share, notes=tuple(notes), inexact=frozenset(inexact))


def _has_batch_norm(model: nn.Module) -> bool:
    return any(isinstance(layer, _BatchNorm) and layer.training for layer in model.modules())


def _padded(padding: Padding, make: Callable[[], Fields]) -> Fields:
    return padding.apply(make())


def _borrow(padding: Padding, short: Fields, full: Fields) -> Fields:
    return borrow_rows(padding.apply(short), padding.apply(full))


def _kind(rows: int, size: int) -> tuple[bool, bool]:
    """Return what decides how a batch can be filled: whether repeating it does, and whether it may be pairs."""
    return size % rows == 0, rows % 2 == 0


def _choose_fillings(
    batches: Sequence[Fields], size: int, probe: Probe, may_weigh: bool
) -> dict[tuple[bool, bool], Filling | None]:
    """Choose a filling for each `_kind` of short batch.

    The batch that is probed is the smallest of those with the most rows, since a single row shows little.
    """
    ranked = sorted(batches, key=lambda fields: (-count_rows(fields), count_elements(fields)))
    full = ranked[0]
    short = {_kind(count_rows(fields), size): fields for fields in reversed(ranked) if count_rows(fields) < size}
    return {kind: choose_filling(fields, full, probe, may_weigh) for kind, fields in short.items()}


def describe_batches(arranged: Arrangement | None, data: Dataset, skips_padding: bool = False) -> tuple[float, str]:
    """Return the share of padding in a training's samples, and the note about them that goes with its price.

    :param skips_padding: whether only attention computes the padding.
    """
    if arranged is None:
        used, stored = measure_tokens(data.fields, {})
        share = 1 - used / stored
        is_notable = used < (1 - NOTABLE) * stored
        return share, PLAIN.format(share) if is_notable else ""
    updates = len(arranged.recording.updates)
    steps = len(arranged.steps)
    size = sum(array.nbytes for array in data.fields.values())
    upload = f"{size / 1e6:,.1f} MB" if size >= 1e5 else f"{size / 1e3:,.1f} kB"
    note = "Trains on the recorded batches, in order"
    if arranged.is_packed:
        note += f", packed into rows of {data.fields[TOKENS].shape[1]:,} tokens"
    note += f": {upload} to upload, {arranged.padding:.0%} padding."
    if steps > updates:
        note += f" Its {updates:,} updates take {steps:,} steps of the program."
    notes = list(arranged.notes)
    if skips_padding:  # long outliers then cost little
        about_outliers = OUTLIERS.partition("{")[0]
        notes = [line for line in notes if not line.startswith(about_outliers)]
    return arranged.padding, " ".join([note, *notes])


def measure_tokens(fields: Fields, shapes: Mapping[str, Shape]) -> tuple[int, int]:
    """Return how many positions of a batch are not padding, and how many it has; rows, if it has no sequences."""
    masks = [array for name, array in fields.items() if name.endswith(MASK) and array.ndim == 2]
    if masks:
        return sum(map(np.count_nonzero, masks)), sum(mask.size for mask in masks)
    size = max((fields[name].size for name in shapes), default=count_rows(fields))
    return size, size


USUAL = ADVISED_QUANTILE
"""The name in releases up to 0.4.0."""


MOST_EXCESS = MAX_EXCESS
"""The name in releases up to 0.4.0."""
