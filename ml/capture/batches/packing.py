"""Packing for causal language models: the sequences of an update, without padding, in a few rows.

Each row is a step. ``position_ids`` start again with each sequence, from which models of Hugging Face mask attention
between them. The longest row is as long as the longest sequence or little more, so attention does not grow with the
batch size. `row_lengths` adds shorter rows where that pays.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import cache
from itertools import chain
from typing import Any

import numpy as np
from torch import Tensor, nn

from solvent.ml.capture.batches.arrangement import PACKING, Fields, Trial, count_elements, take_rows
from solvent.ml.capture.batches.probe import BatchLoss, Probe, add_outcomes, agree
from solvent.ml.capture.batches.row_lengths import RowGas, choose_lengths, fit_rows
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.patching import assigning_by_setattr
from solvent.ml.samples.recording import MicroBatch, Update
from solvent.ml.samples.sample_fields import Array
from solvent.runtime.vm.gas import GAS_UNIT
from solvent.runtime.vm.operators_int8 import PRODUCT_GAS, QUANTIZE_GAS

TOKENS = "input_ids"
LABELS = "labels"
MASK = "attention_mask"
POSITIONS = "position_ids"
STRETCHES = (1, 1.125, 1.25, 1.5, 2, 3, 4)
"""The lengths of the longest row that are tried, as multiples of the longest sequence."""
ESTIMATED = 200
"""About how many updates are packed to choose that length."""
STEP_TOKENS = 8
"""What a step costs in addition to its tokens, in tokens: mostly the optimizer."""
INT8_STEP_TOKENS = STEP_TOKENS + QUANTIZE_GAS * PRODUCT_GAS[1] // PRODUCT_GAS[0]
"""`STEP_TOKENS` with int8 matmuls, where each step also pays for quantizing the weights."""
WORTHWHILE = 0.9
"""The largest cost of packed rows, relative to padded batches, at which they are used."""
LAYER_GAS = 10**7
"""What a further program costs for each layer, as the gas of equal work. That is mostly compiling: fees are less."""
COMMON_LAYERS = 2
"""What it costs besides its layers, in layers."""
CHECKED_STEPS = 4
"""How many of its steps the checks against PyTorch cost."""
PROBED_COLUMNS = 8
"""About how many tokens of a row are kept to choose a packing."""


@dataclass(frozen=True, slots=True)
class Span:
    """A sequence: ``length`` tokens of a batch's row, from ``start`` to its last label. It has ``labels`` labels."""

    fields: Fields
    row: int
    start: int
    length: int
    labels: int

    def read(self, name: str) -> Array:
        """Return the sequence's part of a field."""
        return self.fields[name][self.row, self.start : self.start + self.length]


@dataclass(frozen=True)
class Packing:
    """Rows of some ascending ``lengths``. The loss is a sum over tokens (``is_sum``), or each micro-batch's mean."""

    lengths: tuple[int, ...]
    is_sum: bool
    gas: RowGas

    def list_rows(self, update: Update) -> list[PackedRow]:
        """Return the rows of an update, which are its steps."""
        rows = []
        for first, spans in _group(update, self.is_sum):
            labels = _count_labels(spans)
            for length, indices in fit_rows([span.length for span in spans], self.lengths, self.gas):
                own = [spans[index] for index in indices]
                weight = first.weight
                if labels and not self.is_sum:
                    weight *= _count_labels(own) / labels
                rows.append(PackedRow(first.fields, own, length, weight))
        return rows


@dataclass(frozen=True, slots=True)
class PackedRow:
    """Sequences in a row of ``length`` tokens, with the fields of the batch ``like``, and the weight of its loss."""

    like: Fields
    spans: Sequence[Span]
    length: int
    weight: float = 1.0

    def join(self) -> Fields:
        """Return the row as a batch. What remains of it is another sequence, without labels."""
        row = dict(self.like)
        for name, array in self.like.items():
            if array.ndim:  # a scalar field belongs to the whole batch
                row[name] = np.zeros((1, self.length), array.dtype)
        row.pop(MASK, None)
        row[LABELS][:] = IGNORED
        end = 0
        for span in self.spans:
            for name, array in row.items():
                if array.ndim:
                    array[0, end : end + span.length] = span.read(name)
            row[LABELS][0, end] = IGNORED  # or the sequence before it would predict it
            end += span.length
        lengths = [*(span.length for span in self.spans), self.length - end]
        positions = np.concatenate([np.arange(length) for length in lengths])
        return row | {POSITIONS: positions[None]}


def _group(update: Update, is_sum: bool) -> list[tuple[MicroBatch, list[Span]]]:
    """Group the sequences whose tokens have the same weight, each group with its first micro-batch."""
    groups: dict[Any, tuple[MicroBatch, list[Span]]] = {}
    for index, batch in enumerate(update.batches):
        scalars = (array.item() for array in batch.fields.values() if not array.ndim)
        key = (batch.weight, *scalars) if is_sum else index
        _, spans = groups.setdefault(key, (batch, []))
        spans.extend(list_spans(batch.fields))
    return list(groups.values())


def _count_labels(spans: Sequence[Span]) -> int:
    return sum(span.labels for span in spans)


def list_spans(fields: Fields) -> Iterator[Span]:
    """Yield the sequences of a batch that have labels."""
    for row, labels in enumerate(fields[LABELS]):
        if MASK in fields:
            starts = [int(fields[MASK][row].argmax())]
        elif POSITIONS in fields:
            starts = np.flatnonzero(fields[POSITIONS][row] == 0).tolist()
        else:
            starts = [0]
        for start, end in zip(starts, [*starts[1:], len(labels)], strict=True):
            # Nothing predicts a sequence's first token, so its label does not count.
            labelled = np.flatnonzero(labels[start + 1 : end] != IGNORED)
            if len(labelled):
                length = int(labelled[-1]) + 2  # the first token, and all up to the last label
                yield Span(fields, row, start, length, len(labelled))


def _is_packable(fields: Fields) -> bool:
    """Return whether a batch is nothing but its spans: they hold all labels, no padding, and positions from 0."""
    shapes = {array.shape for array in fields.values() if array.ndim}
    if not {TOKENS, LABELS} <= fields.keys() or len(shapes) != 1 or fields[LABELS].ndim != 2:
        return False
    if POSITIONS in fields and MASK not in fields and fields[POSITIONS][:, 0].any():
        return False
    spans = list(list_spans(fields))
    for span in spans:
        for name, expected in ((MASK, 1), (POSITIONS, np.arange(span.length))):
            if name in fields and (span.read(name) != expected).any():
                return False
    return _count_labels(spans) == int((fields[LABELS][:, 1:] != IGNORED).sum())


def _find_config(model: nn.Module) -> Any:
    return next((layer.config for layer in model.modules() if hasattr(layer, "config")), None)


def build_cost(model: nn.Module, int8: bool = False) -> Callable[[int, int], float]:
    """Return an estimate of a step's cost, in tokens, from its rows and their length."""
    config = _find_config(model)
    widths = getattr(config, "hidden_size", 1) * getattr(config, "num_hidden_layers", 1)
    parameters = sum(parameter.numel() for parameter in model.parameters())
    break_even = parameters / (3 * max(widths, 1))  # the length at which attention is half of the cost
    overhead = INT8_STEP_TOKENS if int8 else STEP_TOKENS
    return lambda rows, length: overhead + rows * length * (1 + length / break_even)


def build_gas(model: nn.Module, int8: bool = False) -> tuple[RowGas, RowGas]:
    """Return estimates of the gas of a packed row's step, and of what a further program of its length costs once."""
    cost = build_cost(model, int8)
    # Each weight takes part in two matmuls, and a trained one in a third.
    token_operations = sum(parameter.numel() * (2 + parameter.requires_grad) for parameter in model.parameters())
    layers = getattr(_find_config(model), "num_hidden_layers", 1) + COMMON_LAYERS

    @cache
    def gas(length: int) -> int:
        return int(cost(1, length) * token_operations) // GAS_UNIT

    return gas, lambda length: layers * LAYER_GAS + CHECKED_STEPS * gas(length)


def find_cheapest_packing(
    updates: Sequence[Update], model: nn.Module, is_sum: bool, int8: bool = False, max_lengths: int = 1
) -> Packing | None:
    """Return the cheapest packing, if the batches are a causal language model's and it costs less than padding."""
    batches = [batch.fields for update in updates for batch in update.batches]
    is_causal = any(getattr(layer, "is_causal", None) is True for layer in model.modules())
    if not is_causal or not all(map(_is_packable, batches)):
        return None
    sizes_by_update = [[[span.length for span in spans] for _, spans in _group(update, is_sum)] for update in updates]
    groups = list(chain.from_iterable(sizes_by_update))
    longest = max(chain.from_iterable(groups), default=0)
    if not longest:
        return None
    cost = build_cost(model, int8)
    gas, program_gas = build_gas(model, int8)
    sample = slice(None, None, len(updates) // ESTIMATED + 1)
    sampled = list(chain.from_iterable(sizes_by_update[sample]))

    def estimate(lengths: Sequence[int]) -> float:
        counts = Counter(row.length for sizes in sampled for row in fit_rows(sizes, lengths, gas))
        return math.fsum(steps * cost(1, length) for length, steps in counts.items())

    max_positions = getattr(_find_config(model), "max_position_embeddings", None) or longest
    max_length = max(longest, max_positions)
    stretched = (min(max_length, int(longest * stretch)) for stretch in STRETCHES)
    best = min(stretched, key=lambda length: estimate([length]))
    lengths = choose_lengths(groups, best, gas, program_gas, max_lengths)

    rows, length = np.max([fields[TOKENS].shape for fields in batches], axis=0)
    padded_cost = sum(len(update.batches) for update in updates[sample]) * cost(rows, length)
    return Packing(lengths, is_sum, gas) if estimate(lengths) < WORTHWHILE * padded_cost else None


def choose_packing(updates: Sequence[Update], probe: Probe, int8: bool = False, max_lengths: int = 1) -> Packing | None:
    """Return the packing that leaves loss and gradients unchanged, if any. Call `find_cheapest_packing` first.

    A few tokens of each sequence show whether sequences see each other, and how the loss weighs tokens and padding.
    The caller must try real lengths too.
    """
    pair = choose_pair(updates)
    if len(pair) < 2:
        return None
    packed_probe = replace(probe, loss=without_cache(probe.loss))
    for probed in ([shorten(fields) for fields in pair], pair):  # a model may refuse short rows
        row = _join(probed)
        packed = packed_probe.measure(row)
        unpacked = [] if packed is None else [probe.measure(fields) for fields in probed]
        if unpacked and all(outcome is not None for outcome in unpacked):
            break
    else:
        return None

    is_likely_sum = any(not array.ndim for array in row.values())  # a sum is usually divided by num_items_in_batch
    for is_sum in (is_likely_sum, not is_likely_sum):
        trial = build_pair_trial(probed, is_sum)
        total = add_outcomes(zip((weight for weight, _ in trial.recorded), unpacked, strict=True))
        if agree(packed_probe.without_noisy_points(trial.stored, packed, total), [(1, total)]):
            probe.passed.append(trial)
            return find_cheapest_packing(updates, probe.model, is_sum, int8, max_lengths)
    return None


def choose_pair(updates: Sequence[Update]) -> list[Fields]:
    """Return two rows of each of two small batches that have labels, all with the same scalars; fewer if none has."""
    batches = [batch.fields for update in updates for batch in update.batches]
    labelled = (fields for fields in batches if (fields[LABELS][:, 1:] != IGNORED).any())
    pair = sorted(labelled, key=_rank)[:2]
    scalars = {name: array for name, array in pair[0].items() if not array.ndim}
    return [_take_extremes(fields) | scalars for fields in pair]


def build_pair_trial(pair: Sequence[Fields], is_sum: bool) -> Trial:
    """Return the trial that compares some batches, run one by one, with all their sequences in one row."""
    labels = [_count_labels(list(list_spans(fields))) for fields in pair]
    weights = [1.0 if is_sum else count / sum(labels) for count in labels]
    return Trial(frozenset({PACKING}), list(zip(weights, pair, strict=True)), [(1.0, _join(pair))])


def _join(batches: Sequence[Fields]) -> Fields:
    spans = [span for fields in batches for span in list_spans(fields)]
    return PackedRow(batches[0], spans, sum(span.length for span in spans) + 1).join()


def shorten(fields: Fields) -> Fields:
    """Keep about `PROBED_COLUMNS` of a batch, and those at which a sequence, its labels or its padding begin or end."""
    kinds = [fields[LABELS] != IGNORED]
    if MASK in fields:
        kinds.append(fields[MASK] != 0)
    if POSITIONS in fields:
        kinds.append(fields[POSITIONS] == 0)
    is_border = np.diff(np.concatenate(kinds)).any(axis=0)
    width = fields[LABELS].shape[1]
    is_kept = np.arange(width) % math.ceil(width / PROBED_COLUMNS) == 0
    is_kept |= np.append(is_border, True) | np.append(True, is_border)
    short = {name: array.compress(is_kept, axis=1) if array.ndim else array for name, array in fields.items()}
    if POSITIONS in short:
        for span in list_spans(short):
            span.read(POSITIONS)[:] = np.arange(span.length)

    def count_sizes(batch: Fields) -> int:
        return len({span.labels for span in list_spans(batch)})

    # If all sequences have as many labels, a mean over sequences looks like one over tokens.
    return fields if count_sizes(short) == 1 < count_sizes(fields) else short


def _rank(fields: Fields) -> tuple[bool, int]:
    """Prefer a small batch that has padding."""
    is_unpadded = MASK in fields and bool(fields[MASK].all())
    return is_unpadded, count_elements(fields)


def _take_extremes(fields: Fields) -> dict[str, np.ndarray]:
    """Keep the rows of a batch's shortest and longest sequence."""
    spans = sorted(list_spans(fields), key=lambda span: span.length)
    return take_rows(fields, sorted({spans[0].row, spans[-1].row}))


def without_cache(loss: BatchLoss) -> BatchLoss:
    """Return a loss during which models keep no cache of keys and values: with one, they ignore where sequences end."""

    def compute(model: nn.Module, batch: dict[str, Any]) -> Tensor:
        configs = {id(layer.config): layer.config for layer in model.modules() if hasattr(layer, "config")}
        with ExitStack() as stack:
            for config in configs.values():
                if getattr(config, "use_cache", False):
                    stack.enter_context(assigning_by_setattr(config, "use_cache", False))
            return loss(model, batch)

    return compute
