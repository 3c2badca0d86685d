"""The choice of how a recording's batches get one shape: as they are, packed, or padded and filled."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar

import numpy as np
import torch
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm

from solvent.ml.capture.batches.arrangement import (
    FILLING,
    PACKING,
    PADDING,
    Arrangement,
    Change,
    Fields,
    Step,
    Trial,
    count_elements,
    count_rows,
    describe_changes,
    show_gap,
    store,
)
from solvent.ml.capture.batches.packing import (
    MASK,
    TOKENS,
    build_cost,
    choose_packing,
    find_cheapest_packing,
    list_spans,
)
from solvent.ml.capture.batches.padding import Padding, choose_padding, find_shapes, observe_padding
from solvent.ml.capture.batches.partial_batches import Filling, borrow_rows, choose_filling, should_ignore_borrowed
from solvent.ml.capture.batches.probe import BatchLoss, Probe, probing
from solvent.ml.capture.batches.sequence_bounds import drop_bounds, has_bounds, without_bounds
from solvent.ml.capture.batches.trials import Finding, build_trials, run_trial
from solvent.ml.capture.builder import Shape
from solvent.ml.capture.release_0_5 import Quirk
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
FILLED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, and the rows that fill them may change the loss "
    "at other weights or in some batches; drop_last=True leaves them out."
)
BUFFERED = (
    "{count:,} of {total:,} batches have fewer than {size:,} rows, and filling them may change the buffer {name}, "
    "which the model writes to; drop_last=True leaves them out."
)
SHARDS_SHUFFLE = "Shards draw their own batches from the samples that the loader gave: its order is not kept."
SHARDS_REPEAT = (
    "{count:,} of the {total:,} rows are copies that fill its short batches, and train at full weight unless the loss "
    "ignores their labels; drop_last=True leaves those batches out."
)
DIFFERS = "This training {verb} from PyTorch's in {count:,} of {total:,} updates, because of {causes}."
GAP = "Where it was measured, that changes an update's gradient by up to {}."
Form = TypeVar("Form")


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
    may_pack = (
        may_pack and may_weigh and find_cheapest_packing(recording.updates, model, is_sum=True, int8=int8) is not None
    )
    has_one_shape = not shapes and len(set(map(count_rows, batches))) == 1
    needs_probe = may_pack or not has_one_shape
    checking = probing(recording, model, loss, optimizer) if needs_probe else nullcontext()
    with stage("arranging the batches"), checking as probe:
        generic = probe.with_generic_weights() if probe and not Quirk.PROBES_PRESENT_WEIGHTS.applies else probe
        packed = _pack(recording, generic, held_out, int8) if may_pack and generic else None
        arranged = packed or pad(recording, shapes, generic, may_weigh)
        return _note_outliers(replace(arranged, loss=loss), model)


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


def _pack(recording: Recording, probe: Probe, held_out: Sequence[Fields], int8: bool) -> Arrangement | None:
    """Pack the sequences of each update; None if that would change the training."""
    probe = replace(probe, passed=[])  # the caller's must not keep the trial of a packing that fails later
    chosen = choose_packing(recording.updates, probe, int8)
    if chosen is None:
        return None
    longest_held_out = max((span.length for fields in held_out for span in list_spans(fields)), default=0)
    packing = replace(chosen, length=max(chosen.length, longest_held_out))
    steps = [packing.apply(update) for update in recording.updates]
    trials = build_trials(probe, steps, dict.fromkeys(range(len(steps)), frozenset({PACKING})))
    if not all(finding.agrees for finding in _run_trials(probe, trials).values()):
        return None
    arranged = store(recording, steps)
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
    return replace(
        arranged, is_packed=True, as_samples=as_samples, padding=padding, trials=(*trials.values(), *probe.passed)
    )


def _run_trials(probe: Probe, trials: Mapping[int, Trial]) -> dict[int, Finding]:
    if Quirk.NO_TRIALS.applies:
        return {}
    return {number: run_trial(probe, trial) for number, trial in trials.items()}


def _choose_form(choose: Callable[[Probe], Form | None], probe: Probe) -> tuple[Form | None, bool]:
    """Return a form that is right at every point, or else at the present weights, and whether it is the latter."""
    form = choose(probe)
    if form is not None or not probe.generic_weights:
        return form, False
    form = choose(probe.at_present_weights())
    return form, form is not None


@dataclass
class _Changes:
    """The updates whose batches `pad` has changed, each as often as it has such a batch. Mutable."""

    padded: list[int] = field(default_factory=list)
    filled: list[int] = field(default_factory=list)
    borrowed: list[int] = field(default_factory=list)

    def list_by_update(self) -> dict[int, frozenset[Change]]:
        """Return the changes of each update that has any."""
        changes: dict[int, frozenset[Change]] = {}
        for change, numbers in ((PADDING, self.padded), (FILLING, self.filled + self.borrowed)):
            for number in numbers:
                changes[number] = changes.get(number, frozenset()) | {change}
        return changes


def pad(recording: Recording, shapes: Mapping[str, Shape], probe: Probe | None, may_weigh: bool) -> Arrangement:
    """Pad the fields to ``shapes``, and fill batches that have fewer rows. What changes the training gets a note."""
    batches = [batch.fields for batch in recording.batches]
    size = max(map(count_rows, batches))
    checked_padding = None
    fillings: dict[tuple[bool, bool], Filling | None] = {}
    doubted = set[Change]()  # right where the form was chosen, but not everywhere
    if probe and shapes:
        checked_padding, is_doubted = _choose_form(partial(choose_padding, batches, shapes), probe)
        if is_doubted:
            doubted.add(PADDING)
    padding = checked_padding or observe_padding(batches, shapes)
    if probe:
        fillings, is_doubted = _choose_fillings(batches, size, probe, may_weigh)
        if is_doubted:
            doubted.add(FILLING)
    updates, changes = _list_steps(recording, padding, fillings, probe)

    wrong = {
        PADDING: set() if checked_padding else set(changes.padded),
        FILLING: set(changes.borrowed),
    }
    trials = build_trials(probe, updates, changes.list_by_update()) if probe else {}
    findings = _run_trials(probe, trials) if probe else {}
    # A single change shows its fault first, and then explains that of an update with two.
    for number in sorted(findings, key=lambda number: len(trials[number].changes)):
        if probe is None or findings[number].agrees:
            continue
        trial = trials[number]
        is_explained = any(change in doubted or number in wrong[change] for change in trial.changes)
        if not is_explained:
            doubted |= trial.changes
        elif number in changes.filled and FILLING not in doubted and not _is_filling_right(probe, trial, padding):
            doubted.add(FILLING)

    notes = []
    padding_note = ""
    if shapes and (not checked_padding or PADDING in doubted):
        verb = "are" if len(shapes) > 1 else "is"
        effect = "changes the loss" if probe else "may change the loss"
        if checked_padding:
            effect = "may change the loss at other weights or in some batches"
        padding_note = PADDED.format(names=f"{', '.join(shapes)} {verb}", effect=effect)
        notes.append(padding_note)
    if changes.borrowed:
        reason = "the loss is not a mean or a sum over single rows" if probe and may_weigh else "a step has one shape"
        if probe and may_weigh and _updates_running_variance(probe.model):
            reason += " (batch norm mixes them)"
        notes.append(BORROWED.format(count=len(changes.borrowed), total=len(batches), size=size, reason=reason))
    if changes.filled and FILLING in doubted:
        notes.append(FILLED.format(count=len(changes.filled), total=len(batches), size=size))
    elif changes.filled and probe and _updates_running_variance(probe.model):
        notes.append(REPEATED.format(count=len(changes.filled), total=len(batches), size=size))
        wrong[FILLING].update(changes.filled)
    elif changes.filled and probe and probe.written_buffers:
        name = min(probe.written_buffers)
        notes.append(BUFFERED.format(count=len(changes.filled), total=len(batches), size=size, name=name))
        doubted.add(FILLING)

    is_certain = bool(wrong[FILLING] or (wrong[PADDING] and probe))
    for change, numbers in ((PADDING, changes.padded), (FILLING, changes.filled)):
        if change in doubted:
            wrong[change].update(numbers)
    gap = max((finding.gap for finding in findings.values()), default=0.0)

    arranged = store(recording, updates)
    used = sum(measure_tokens(fields, shapes)[0] for fields in batches)
    full = next(fields for fields in batches if count_rows(fields) == size)
    _, positions_per_step = measure_tokens(padding.apply(full), shapes)
    return replace(
        arranged,
        as_samples=padding.apply,
        padding=1 - used / max(1, len(arranged.steps) * positions_per_step),
        notes=tuple(notes),
        padding_note=padding_note,
        inexact=frozenset(wrong[PADDING] | wrong[FILLING]),
        difference=_describe_difference(wrong, len(updates), is_certain and not doubted, gap),
        trials=(*trials.values(), *(probe.passed if probe else ())),
    )


def _is_filling_right(probe: Probe, trial: Trial, padding: Padding) -> bool:
    """Repeat a trial with both sides padded: wrong padding would explain any gap, and hide a second cause."""
    padded = [(weight, padding.apply(fields)) for weight, fields in trial.recorded]
    return run_trial(probe, Trial(frozenset({FILLING}), padded, trial.stored)).agrees


def _list_steps(
    recording: Recording, padding: Padding, fillings: Mapping[tuple[bool, bool], Filling | None], probe: Probe | None
) -> tuple[list[list[Step]], _Changes]:
    """Return the steps of each update. A short batch without a filling borrows rows of the latest full one."""
    size = max(count_rows(batch.fields) for batch in recording.batches)
    latest_full = next(batch.fields for batch in recording.batches if count_rows(batch.fields) == size)
    ignores_borrowed = False
    updates: list[list[Step]] = []
    changes = _Changes()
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
                changes.filled.append(number)
            else:
                if probe and not changes.borrowed and not Quirk.KEEPS_BORROWED_LABELS.applies:
                    ignores_borrowed = should_ignore_borrowed(padding.apply(fields), padding.apply(latest_full), probe)
                steps = [(1.0, partial(_borrow, padding, fields, latest_full, ignores_borrowed))]
                changes.borrowed.append(number)
            update_steps += [(batch.weight * weight, partial(_padded, padding, make)) for weight, make in steps]
            if any(fields[name].shape[1:] != shape for name, shape in padding.shapes.items()):
                changes.padded.append(number)
        updates.append(update_steps)
    return updates, changes


def _describe_difference(wrong: Mapping[Change, set[int]], total: int, is_certain: bool, gap: float) -> str:
    """Say how many updates are ``wrong``, why, and by how much. The notes say what would make them equal."""
    count = len(set[int]().union(*wrong.values()))
    if not count:
        return ""
    causes, _ = describe_changes([change for change, numbers in wrong.items() if numbers])
    difference = DIFFERS.format(verb="differs" if is_certain else "may differ", count=count, total=total, causes=causes)
    return f"{difference} {GAP.format(show_gap(gap))}" if gap else difference


def _updates_running_variance(model: nn.Module) -> bool:
    norms = (layer for layer in model.modules() if isinstance(layer, _BatchNorm))
    return any(norm.training and norm.track_running_stats for norm in norms)


def _padded(padding: Padding, make: Callable[[], Fields]) -> Fields:
    return padding.apply(make())


def _borrow(padding: Padding, short: Fields, full: Fields, is_ignored: bool) -> Fields:
    return borrow_rows(padding.apply(short), padding.apply(full), is_ignored)


def _kind(rows: int, size: int) -> tuple[bool, bool]:
    """Return what decides how a batch can be filled: whether repeating it does, and whether it may be pairs."""
    return size % rows == 0, rows % 2 == 0


def _choose_fillings(
    batches: Sequence[Fields], size: int, probe: Probe, may_weigh: bool
) -> tuple[dict[tuple[bool, bool], Filling | None], bool]:
    """Choose a filling for each `_kind` of short batch, and return whether one is right only at the present weights.

    The batch that is probed is the smallest of those with the most rows, since a single row shows little.
    """
    ranked = sorted(batches, key=lambda fields: (-count_rows(fields), count_elements(fields)))
    full = ranked[0]
    short = {_kind(count_rows(fields), size): fields for fields in reversed(ranked) if count_rows(fields) < size}
    fillings = {}
    has_doubted = False
    for kind, fields in short.items():
        fillings[kind], is_doubted = _choose_form(partial(choose_filling, fields, full, may_weigh=may_weigh), probe)
        has_doubted |= is_doubted
    return fillings, has_doubted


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


def describe_shards(arranged: Arrangement) -> str:
    """Return the note for shards, which draw from an unpacked arrangement's rows without its order and weights."""
    rows = [count_rows(batch.fields) for batch in arranged.recording.batches]
    total = len(arranged.steps) * max(rows)
    notes = [SHARDS_SHUFFLE]
    if copies := total - sum(rows):
        notes.append(SHARDS_REPEAT.format(count=copies, total=total))
    if arranged.padding_note:
        notes.append(arranged.padding_note)
    return " ".join(notes)


def measure_tokens(fields: Fields, shapes: Mapping[str, Shape]) -> tuple[int, int]:
    """Return how many positions of a batch are not padding, and how many it has; rows, if it has no sequences."""
    masks = [array for name, array in fields.items() if name.endswith(MASK) and array.ndim == 2]
    if masks:
        return sum(map(np.count_nonzero, masks)), sum(mask.size for mask in masks)
    size = max((fields[name].size for name in shapes), default=count_rows(fields))
    return size, size
