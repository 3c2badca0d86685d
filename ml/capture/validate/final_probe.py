"""The last probe of a training's batches, at its final weights.

A term of the loss may be 0 wherever it is probed before the training, as a penalty beyond a threshold is.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import torch

from solvent.ml.capture.batches.arrangement import Change, Trial, describe_changes, show_gap
from solvent.ml.capture.batches.probe import MARGIN, ROUNDINGS, Probe, measure_gap, probing
from solvent.ml.capture.batches.trials import CHEAP, compute_allowance, estimate_cost, measure_side, measure_stored
from solvent.ml.capture.config import Supervised, TrainingConfig
from solvent.ml.capture.user_step.eager import nudge
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.progress import stage

DIFFERS = (
    "The trained model differs from what PyTorch would have trained, because of {causes}: at the final weights, that "
    "changes an update's gradient by up to {gap}. To avoid that, {remedies}."
)


def describe_final_difference(config: TrainingConfig) -> str:
    """Describe how the stored batches change the gradient at the model's weights; empty if no trial shows that."""
    arranged = config.arrangement
    trainer = config.trainer
    if arranged is None or arranged.loss is None or not arranged.trials or not isinstance(trainer, Supervised):
        return ""
    gaps: dict[frozenset[Change], float] = {}
    model = unwrap(trainer.model)
    with (
        stage("checking the trained model"),
        probing(arranged.recording, model, arranged.loss, trainer.optimizer) as probe,
    ):
        for trial in _choose_trials(probe, arranged.trials):
            if gap := _measure_beyond_rounding(probe, trial):
                gaps[trial.changes] = max(gap, gaps.get(trial.changes, 0.0))
    if not gaps:
        return ""
    # An update with several changes blames them all, unless one of them differs alone.
    alone = {trial.changes for trial in arranged.trials if len(trial.changes) == 1}
    culprits = [changes for changes in gaps if not any(other < changes for other in gaps)]
    blamed = frozenset[Change]().union(*culprits)
    if arranged.inexact:  # a cause is known, so a change that is harmless alone need not share the blame
        harmless = [changes for changes in alone if changes not in gaps]
        blamed = blamed.difference(*harmless) or blamed
    causes, remedies = describe_changes(blamed)
    return DIFFERS.format(causes=causes, gap=show_gap(max(gaps.values())), remedies=remedies)


def _choose_trials(probe: Probe, trials: Sequence[Trial]) -> list[Trial]:
    """Return the trials that the allowance pays for, and at least the cheapest for each set of changes."""
    allowance = compute_allowance(probe)
    chosen: list[Trial] = []
    for trial in trials:
        cost = estimate_cost(probe, trial)
        is_new = all(trial.changes != other.changes for other in chosen)
        if cost <= allowance and (is_new or cost <= CHEAP):
            chosen.append(trial)
            allowance -= cost
    for trial in sorted(trials, key=partial(estimate_cost, probe)):
        if all(trial.changes != other.changes for other in chosen):
            chosen.append(trial)
    return chosen


def _measure_beyond_rounding(probe: Probe, trial: Trial) -> float:
    """Return the gap of a trial, or 0 if rounding explains it: near a minimum, a gradient is mostly rounding."""
    wanted = measure_side(probe, trial.recorded)
    stored = measure_stored(probe, trial)
    gap = measure_gap(wanted, stored)
    if not gap:
        return 0.0
    weights = nudge(probe.model, ROUNDINGS, seed=0)
    noise = measure_gap(wanted, measure_side(probe, trial.recorded), tolerance=0.0)
    with torch.no_grad():
        for parameter, values in weights:
            parameter.copy_(values)
    nudge(probe.model, 0, seed=0)  # ends the perturbation of lazy weights
    return gap if gap > MARGIN * noise else 0.0
