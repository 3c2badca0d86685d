"""The choice of the shapes in which a recording's batches train: their own, packed, or padded and filled.

Padding and filling save programs, and are used wherever they are shown to change nothing. Otherwise a batch keeps its
shape, as far as the task's `ProgramLimit` allows.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace

import numpy as np
import torch
from torch import nn

from solvent.ml.capture.batches.arrangement import (
    DROP_LAST,
    PADDING,
    Arrangement,
    Fields,
    Step,
    Trial,
    count_elements,
    count_rows,
    store,
)
from solvent.ml.capture.batches.packed_steps import pack
from solvent.ml.capture.batches.packing import MASK, TOKENS, build_cost, find_cheapest_packing
from solvent.ml.capture.batches.padding import find_shapes
from solvent.ml.capture.batches.padding_effects import PaddingEffects
from solvent.ml.capture.batches.padding_plan import PaddingPlan, list_steps, plan_padding
from solvent.ml.capture.batches.probe import BatchLoss, Probe, probing
from solvent.ml.capture.batches.sequence_bounds import drop_bounds, has_bounds, validate_bounds_unused, without_bounds
from solvent.ml.capture.batches.trials import Finding, build_trials, run_trial
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.progress import stage
from solvent.ml.samples.recording import Recording
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.datasets.errors import DataMalformed
from solvent.ml.training.program_limit import ProgramLimit, TooManyShapes, get_program_limit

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
SHORT_BATCHES = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, and filling them with other rows may change "
    "the training. So the steps have {shapes:,} shapes, but {reason}: leave short batches out with {remedy}"
)
SHARDS_SHUFFLE = "Shards draw their own batches from the samples that the loader gave: its order is not kept."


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
    the batches cannot be stored in one shape, and `TooManyShapes`.
    """
    batches = [batch.fields for batch in recording.batches]
    max_lengths = get_program_limit().max_lengths

    def arrange_without_bounds() -> Arrangement:
        with probing(recording, model, loss, optimizer) as bounds_probe:
            validate_bounds_unused(recording, bounds_probe)
        plain = [drop_bounds(fields) for fields in held_out]
        inner = arrange(without_bounds(recording), model, loss, optimizer, may_pack=may_pack, held_out=plain, int8=int8)
        return replace(inner, as_samples=lambda fields: inner.as_samples(drop_bounds(fields)))

    if has_bounds(batches[0]):
        if _find_uneven_field(batches):
            return arrange_without_bounds()
        # Bounds that fit one shape stay in a task of one program: they are part of the samples that identify it.
        packing = find_cheapest_packing(without_bounds(recording).updates, model, True, int8, max_lengths)
        if may_pack and packing and len(packing.lengths) > 1:
            with suppress(DataMalformed):
                arranged = arrange_without_bounds()
                if arranged.is_packed and arranged.length_count > 1:
                    return arranged

    _require_rows(batches)
    shapes = find_shapes([*batches, *held_out])
    # An update of several weighted steps cannot be compiled if the optimizer has hooks.
    may_weigh = not optimizer._optimizer_step_pre_hooks and not optimizer._optimizer_step_post_hooks
    may_pack = may_pack and may_weigh and bool(find_cheapest_packing(recording.updates, model, True, int8, max_lengths))
    has_one_shape = not shapes and len(set(map(count_rows, batches))) == 1
    needs_probe = may_pack or not has_one_shape
    checking = probing(recording, model, loss, optimizer) if needs_probe else nullcontext()
    with stage("arranging the batches"), checking as probe:
        generic = probe.with_generic_weights() if probe else None
        packed = pack(recording, generic, held_out, int8, max_lengths) if may_pack and generic else None
        arranged = packed or pad(recording, shapes, generic, may_weigh)
        return _note_outliers(replace(arranged, loss=loss), model)


def _note_outliers(arranged: Arrangement, model: nn.Module) -> Arrangement:
    """Add a note if a few long sequences make all steps cost much more than the recorded batches would."""
    tokens = arranged.data.fields.get(TOKENS)
    if tokens is None or tokens.ndim != 2 or arranged.is_whole or arranged.length_count > 1:
        return arranged
    cost = build_cost(model)
    shapes = [batch.fields[TOKENS].shape for batch in arranged.recording.batches]
    arranged_cost = sum(count * cost(*shape) for shape, count in arranged.list_read_shapes(TOKENS))
    recorded_cost = sum(cost(*shape) for shape in shapes)
    ratio = arranged_cost / recorded_cost
    lengths = [shape[-1] for shape in shapes]
    advised = int(np.quantile(lengths, ADVISED_QUANTILE, method="inverted_cdf"))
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
            "(for pad_sequence, pass batch_first=True). Offsets into flat tokens, as in StaticEmbedding, are refused"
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


def _run_trials(probe: Probe, trials: Mapping[int, Trial]) -> dict[int, Finding]:
    return {number: run_trial(probe, trial) for number, trial in trials.items()}


def pad(recording: Recording, shapes: Mapping[str, Shape], probe: Probe | None, may_weigh: bool) -> Arrangement:
    """Pad the fields to ``shapes``, and fill short batches, unless that changes the training and can be avoided.

    A change that remains gets a note. Raises `TooManyShapes`.
    """
    batches = [batch.fields for batch in recording.batches]
    limit = get_program_limit()
    plan = plan_padding(batches, shapes, probe, may_weigh)
    _require_programs(batches, plan, limit)
    # No program takes an empty tensor, so a batch with one stays padded.
    unavoidable = {PADDING} if any(not array.size for fields in batches for array in fields.values()) else set()
    while True:
        updates, effects, trials = _try_plan(recording, plan, probe, limit)
        plans = (plan.without(change) for change in effects.list_inexact_changes() if change not in unavoidable)
        better = next((other for other in plans if limit.allows(*other.count_shapes(batches))), None)
        if better is None:
            break
        plan = better

    arranged = store(recording, updates)
    return replace(
        arranged,
        as_samples=plan.padding.apply,
        padding=_measure_padding(batches, plan, updates, arranged.shape_of_step),
        notes=effects.list_notes(),
        padding_note=effects.describe_padding(),
        refusals=effects.list_refusals(),
        inexact=effects.inexact,
        difference=effects.describe_difference(),
        trials=trials,
    )


def _require_programs(batches: Sequence[Fields], plan: PaddingPlan, limit: ProgramLimit) -> None:
    """Raise `TooManyShapes` unless each short batch that a plan cannot fill may have its program."""
    counts = plan.count_shapes(batches)
    if limit.allows(*counts):
        return
    short = [fields for fields in batches if count_rows(fields) < plan.batch_size and not plan.find_filling(fields)]
    sizes = {"count": len(short), "total": len(batches), "size": plan.batch_size, "shapes": counts[0]}
    remedy = DROP_LAST if counts[0] == 2 else f"{DROP_LAST}, or let the sampler make batches of one size"
    raise TooManyShapes(SHORT_BATCHES.format(reason=limit.reason, remedy=remedy, **sizes))


def _try_plan(
    recording: Recording, plan: PaddingPlan, probe: Probe | None, limit: ProgramLimit
) -> tuple[list[list[Step]], PaddingEffects, tuple[Trial, ...]]:
    """Return the steps of a plan, what they do to the training, and the trials that show it."""
    updates, changes = list_steps(recording, plan)
    effects = PaddingEffects(recording, plan, changes, probe, limit)
    if probe is None:
        return updates, effects, ()
    trials = build_trials(probe, updates, changes.list_by_update())
    effects.add_findings(probe, trials, _run_trials(probe, trials))
    return updates, effects, (*trials.values(), *filter(plan.makes_changes_of, probe.passed))


def _measure_padding(
    batches: Sequence[Fields], plan: PaddingPlan, updates: Sequence[Sequence[Step]], shape_of_step: np.ndarray
) -> float:
    """Return the share of the steps' positions that the recorded batches do not use."""
    used = sum(measure_tokens(fields, plan.shapes)[0] for fields in batches)
    makers = [make for update in updates for _, make in update]
    _, first_steps, counts = np.unique(shape_of_step, return_index=True, return_counts=True)
    positions = [measure_tokens(makers[step](), plan.shapes)[1] for step in first_steps]
    return 1 - used / max(1, int(np.dot(positions, counts)))


def describe_batches(arranged: Arrangement | None, data: Dataset, skips_padding: bool = False) -> tuple[float, str]:
    """Return the share of padding in a training's samples, and the note about them that goes with its price.

    :param skips_padding: whether only attention computes the padding.
    """
    if arranged is None:
        used, stored = measure_tokens(data.fields, {})
        share = 1 - used / stored
        is_notable = used < (1 - NOTABLE) * stored
        return share, PLAIN.format(share) if is_notable else ""
    size = sum(array.nbytes for array in data.fields.values())
    shown_size = f"{size / 1e6:,.1f} MB" if size >= 1e5 else f"{size / 1e3:,.1f} kB"
    note = "Trains on the recorded batches, in order"
    if arranged.is_packed:
        lengths = sorted(shape[1] for shape, _ in arranged.list_read_shapes(TOKENS))
        note += f", packed into rows of {_list_alternatives(lengths)} tokens"
    elif len(arranged.shapes) > 1:
        note += f", with a step program for each of their {len(arranged.shapes)} shapes"
    note += f": {shown_size} of data, {arranged.padding:.0%} padding."
    notes = list(arranged.notes)
    if skips_padding:  # long outliers then cost little
        about_outliers = OUTLIERS.partition("{")[0]
        notes = [line for line in notes if not line.startswith(about_outliers)]
    return arranged.padding, " ".join([note, *notes])


def _list_alternatives(numbers: Sequence[int]) -> str:
    *others, last = (f"{number:,}" for number in numbers)
    return f"{', '.join(others)} or {last}" if others else last


def describe_shards(arranged: Arrangement) -> str:
    """Return the note for shards, which draw from an unpacked arrangement's rows without its order and weights."""
    return f"{SHARDS_SHUFFLE} {arranged.padding_note}".rstrip()


def measure_tokens(fields: Fields, shapes: Mapping[str, Shape]) -> tuple[int, int]:
    """Return how many positions of a batch are not padding, and how many it has; rows, if it has no sequences."""
    masks = [array for name, array in fields.items() if name.endswith(MASK) and array.ndim == 2]
    if masks:
        return sum(map(np.count_nonzero, masks)), sum(mask.size for mask in masks)
    size = max((fields[name].size for name in shapes), default=count_rows(fields))
    return size, size
