"""Trials of whole updates: PyTorch runs an update's batches as they were recorded, and as the task stores them.

The probes that choose a form see a few rows. Trials check the choice on updates of each kind, and measure what differs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from solvent.ml.capture.batches.arrangement import PACKING, Change, Fields, Step, Trial, count_elements, count_rows
from solvent.ml.capture.batches.packing import MASK, TOKENS, without_cache
from solvent.ml.capture.batches.probe import MIRRORED, Probe, StepSample, add_outcomes, agree, measure_gap
from solvent.ml.capture.batches.short_batches import LARGE_MODEL
from solvent.ml.samples.recording import Recording

CHEAP = 1e9
"""The `estimate_cost` of a trial up to which more updates are tried, and at generic weights too."""
MAX_COST = 1e11
"""The `estimate_cost` of a trial above which it would take longer than a few seconds, and is left out."""
MAX_TOKENS = 8192
"""The tokens of a step above which its logits may not fit in memory."""
SPREAD = 6
"""How many cheap trials are spread over the training, in addition to those of each kind."""
POINTS = 3
"""About how many times a cheap trial runs its batches."""
SHARE = 0.02
"""The share of a training's own cost that its trials may have."""
LEAST_ALLOWANCE = 3e8
"""The `estimate_cost` that the trials of any training may have: a fraction of a second."""
ELEMENT_COST = 500
"""The least cost of one number of a batch. A convolution uses each of its few parameters for every pixel."""


class Finding(NamedTuple):
    """The result of a trial. ``gap`` is the distance of the gradients, relative to the recorded batches' gradient."""

    agrees: bool
    gap: float


def choose_updates(recording: Recording, numbers: Collection[int], with_widest: bool = True) -> list[int]:
    """Return, in order, those of the ``numbers`` with the fewest rows, the most padding, the widest rows, and last."""
    if not numbers:
        return []
    rows = {}
    widths = {}
    for number in sorted(numbers):
        batches = [batch.fields for batch in recording.updates[number].batches]
        rows[number] = min(map(count_rows, batches))
        widths[number] = [_measure_width(fields) for fields in batches]
    most_padded = min(widths, key=lambda number: min(widths[number]))
    chosen = {most_padded, max(numbers)}
    if len(set(rows.values())) > 1:
        chosen.add(min(rows, key=rows.__getitem__))
    if with_widest:
        chosen.add(max(widths, key=lambda number: max(widths[number])))
    return sorted(chosen)


def _measure_width(fields: Fields) -> float:
    """Return the mean size of a batch's rows, without their padding if a mask shows it."""
    masks = [array for name, array in fields.items() if name.endswith(MASK)]
    size = sum(map(np.count_nonzero, masks)) if masks else count_elements(fields)
    return size / count_rows(fields)


def build_trials(
    probe: Probe,
    steps: Sequence[Sequence[Step]],
    changes: Mapping[int, frozenset[Change]],
    needs_each_kind: bool = True,
) -> dict[int, Trial]:
    """Return affordable trials by update, for as many of the updates with ``changes`` as `compute_allowance` pays for.

    :param steps: the stored steps of each update.
    :param needs_each_kind: whether the most padded, the smallest and the last update, and one for each set of changes,
        are tried even beyond the allowance.
    """
    if not changes or not probe.has_weights or probe.parameter_count >= LARGE_MODEL:
        return {}

    def build(numbers: Iterable[int]) -> dict[int, Trial]:
        trials = {}
        for number in numbers:
            recorded = [(batch.weight, batch.fields) for batch in probe.recording.updates[number].batches]
            trials[number] = Trial(changes[number], recorded, [(weight, make()) for weight, make in steps[number]])
        return _sort_by_growth(trials)

    # The widest update is padded least, so it is tried only if that is cheap.
    candidates = build(choose_updates(probe.recording, changes, with_widest=False))
    of_kinds = set(candidates)
    if all(estimate_cost(probe, trial) <= CHEAP for trial in candidates.values()):
        spread = sorted(changes)[:: len(changes) // SPREAD + 1]
        candidates |= build(sorted({*choose_updates(probe.recording, changes), *spread} - candidates.keys()))

    allowance = compute_allowance(probe)
    chosen: dict[int, Trial] = {}
    for number, trial in candidates.items():
        cost = estimate_cost(probe, trial)
        cost *= POINTS if cost <= CHEAP else 1
        is_new_kind = number in of_kinds or all(trial.changes != other.changes for other in chosen.values())
        if (cost <= allowance or (needs_each_kind and is_new_kind)) and is_affordable(probe, trial):
            chosen[number] = trial
            allowance -= cost
    return _sort_by_growth(chosen)


def compute_allowance(probe: Probe) -> float:
    """Return the `estimate_cost` that all trials of a training may have together, before it and again after it."""
    training = _estimate_passes(probe, (batch.fields for batch in probe.recording.batches))
    return max(LEAST_ALLOWANCE, SHARE * training)


def _sort_by_growth(trials: Mapping[int, Trial]) -> dict[int, Trial]:
    """Put the updates first that are changed most."""
    return dict(sorted(trials.items(), key=lambda item: -_measure_growth(item[1])))


def _measure_growth(trial: Trial) -> float:
    stored = sum(count_elements(fields) for _, fields in trial.stored)
    return stored / sum(count_elements(fields) for _, fields in trial.recorded)


def is_affordable(probe: Probe, trial: Trial) -> bool:
    """Return whether a trial takes at most a few seconds, and fits in memory."""
    batches = [fields for _, fields in (*trial.recorded, *trial.stored)]
    return estimate_cost(probe, trial) <= MAX_COST and max(map(_count_positions, batches)) <= MAX_TOKENS


def estimate_cost(probe: Probe, trial: Trial) -> float:
    """Return about how many multiplications the forward passes of a trial's batches have."""
    return _estimate_passes(probe, (fields for _, fields in (*trial.recorded, *trial.stored)))


def _estimate_passes(probe: Probe, batches: Iterable[Fields]) -> float:
    parameters = probe.parameter_count
    return sum(max(parameters * _count_positions(batch), ELEMENT_COST * count_elements(batch)) for batch in batches)


def _count_positions(fields: Fields) -> int:
    """Return the tokens of a batch, or else its rows."""
    tokens = [
        array.size
        for name, array in fields.items()
        if name.endswith(TOKENS) or (array.ndim == 2 and array.dtype.kind == "i")
    ]
    return max(tokens, default=count_rows(fields))


def run_trial(probe: Probe, trial: Trial) -> Finding:
    """Compare both sides of a trial. They count as equal if PyTorch has no finite result for the recorded one."""
    if estimate_cost(probe, trial) > CHEAP:
        probe = probe.at_present_weights()
    wanted = measure_side(probe, trial.recorded)
    if wanted is None:
        return Finding(True, 0.0)
    stored = measure_stored(probe, trial)
    wanted = probe.without_noisy_points(trial.recorded, wanted, stored)
    return Finding(agree(wanted, [(1.0, stored)]), measure_gap(_drop_mirrored(wanted), _drop_mirrored(stored)))


def _drop_mirrored(outcome: StepSample) -> StepSample:
    return None if outcome is None else np.atleast_2d(outcome)[:MIRRORED]


def measure_side(probe: Probe, batches: Iterable[tuple[float, Fields]]) -> StepSample:
    """Return the outcome of an update with these weighted batches."""
    return add_outcomes((weight, probe.measure(fields)) for weight, fields in batches)


def measure_stored(probe: Probe, trial: Trial) -> StepSample:
    """Return the outcome of a trial's stored side, with the loss that the task computes."""
    if PACKING in trial.changes:
        probe = replace(probe, loss=without_cache(probe.loss))
    return measure_side(probe, trial.stored)
