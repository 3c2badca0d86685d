"""Comparing the step scalars of two trainings, as the learning rate, weight decay and accumulation that gave them."""

from __future__ import annotations

import math
from collections import defaultdict
from functools import cached_property
from typing import NamedTuple

import numpy as np

from solvent.certificates.evidence import count, quote
from solvent.ml.certificates.diff.arrays import mark_differing
from solvent.ml.certificates.diff.report import Report, name_lacking, show_both, show_names, show_scope
from solvent.ml.certificates.diff.samples import is_packed
from solvent.ml.certificates.diff.settings import BETA1, BETA2, MOMENTUM, WEIGHT_DECAY
from solvent.ml.certificates.diff.trainings import Training
from solvent.ml.training.updates import ENDS, RECORDED, SCALE, WEIGHT

LEARNING_RATES = "learning rates"
WITH_MOMENTUM = ("SGD", "RMSprop", "centered RMSprop")
PLAIN_RATES = (*WITH_MOMENTUM, "Adadelta", "Adagrad", "Lion")
"""The optimizers whose column ``lr`` is the learning rate itself. That of others has a bias correction."""
ROUNDING = 2.0**-22
"""The relative error of a value that is computed back from a few f32 numbers."""
MAX_GROUPS = 256
"""The most parameter groups that are compared one by one."""
OF_THE_BATCHES = ("rows", "order", "batch size", "steps", "gradient accumulation")
"""The causes that also change how the micro-batches' losses are weighted."""


class _Range(NamedTuple):
    """The values of a setting that round to the step scalars."""

    low: float
    high: float

    def __str__(self) -> str:
        middle = (self.low + self.high) / 2
        shortest = [float(f"{middle:.{digits}g}") for digits in range(1, 10)]
        shortest.insert(0, float("1e" + f"{self.high:e}".partition("e")[2]) if math.isfinite(self.high) else middle)
        value = 0 if self.low <= 0 <= self.high else next((one for one in shortest if self.has(one)), middle)
        return f"{'about ' if self.high - self.low > 0.1 * abs(value) > 0 else ''}{value:.9g}"

    def has(self, value: float) -> bool:
        return self.low <= value <= self.high

    def overlaps(self, other: _Range) -> bool:
        return self.low <= other.high and other.low <= self.high


class _Schedule:
    """A training's step scalars, with one row for each update up to its last step."""

    def __init__(self, training: Training, table: np.ndarray) -> None:
        self.settings = training.settings
        self.columns = dict(zip(training.spec.scalar_names, table[: training.steps.stop].T, strict=True))
        ends = self.columns.get(ENDS, np.ones(training.steps.stop))
        self.rows = np.flatnonzero(ends)
        self.first = int(np.searchsorted(self.rows, training.steps.start))

    @property
    def micro_batches(self) -> int:
        """The micro-batches of the first update. An epoch's last may have fewer, or more to fill a short batch."""
        return int(self.rows[0]) + 1 if len(self.rows) else 1


class _Group:
    """The schedule of one parameter."""

    def __init__(self, schedule: _Schedule, parameter: str) -> None:
        assert schedule.settings is not None
        self._settings = schedule.settings
        self._updates = len(schedule.rows)
        self.options = schedule.settings.by_parameter[parameter]
        names = schedule.settings.columns[parameter].items()
        self.columns = {
            prefix: schedule.columns[name][schedule.rows].astype(np.float64)
            for prefix, name in names
            if name in schedule.columns and prefix != "update"
        }

    @property
    def momenta(self) -> np.ndarray | None:
        """The momentum or beta1 at each update."""
        if MOMENTUM in self.columns:
            column: np.ndarray = self.columns[MOMENTUM]
            return column if self._settings.optimizer in WITH_MOMENTUM else 1 - column
        fixed = self.options.get(BETA1, self.options.get("momentum"))
        return None if fixed is None else np.full(self._updates, fixed)

    @cached_property
    def rates(self) -> np.ndarray | None:
        """The learning rate at each update; None if it cannot be computed back."""
        if self._settings.optimizer in PLAIN_RATES:
            return self.columns.get("lr")
        beta2 = self.options.get(BETA2, 0)
        has_columns = {"lr", "root"} <= self.columns.keys() and len(self.columns["root"])
        if not self._settings.is_adam or not has_columns or self.momenta is None or not 0 < beta2 < 1:
            return None
        # The first bias correction, sqrt(1 - beta2^t), shows how many updates the optimizer had made before.
        first = np.round(np.log(np.maximum(1 - self.columns["root"][0] ** 2, ROUNDING)) / math.log(beta2))
        times = first + np.arange(len(self.columns["root"]))
        return np.asarray(self.columns["lr"] * (1 - self.momenta**times))

    @property
    def decay(self) -> _Range | None:
        """The weight decay. A decoupled one is stored as 1 - lr * weight decay."""
        if "decay" not in self.columns:
            coupled = self.options.get(WEIGHT_DECAY, 0.0)
            return _Range(coupled, coupled)
        if self.rates is None or not (is_moving := self.rates > 0).any():
            return None
        shrunk = 1 - self.columns["decay"][is_moving]
        error = 2.0**-25 + np.abs(shrunk) * ROUNDING
        low, high = ((shrunk + sign * error) / self.rates[is_moving] for sign in (-1, 1))
        return _Range(low.max(), high.min()) if low.max() <= high.min() else None


class _Found(NamedTuple):
    subject: str
    text: str
    step: int | None = None
    scalar: str | None = None


def compare_schedules(report: Report, a: Training, b: Training) -> None:
    """Report the settings in which the step scalars differ. Call it after the batches have been compared."""
    names_a, names_b = a.spec.scalar_names, b.spec.scalar_names
    if (names_a, a.spec.scalars_root, a.spec.program) == (names_b, b.spec.scalars_root, b.spec.program):
        return
    is_same_table = (names_a, a.spec.scalars_root) == (names_b, b.spec.scalars_root)
    if a.scalars is None or b.scalars is None:
        lack = f"{name_lacking(a.scalars, b.scalars)} scalars.bin"
        if names_a != names_b:
            report.add_cause("schedule", f"they have other scalars: {_show_scalars(names_a, names_b)}")
        if not is_same_table and (names_a, a.spec.scalar_rows) == (names_b, b.spec.scalar_rows):
            report.add_cause("schedule", f"the learning rates or other scheduled values differ; {lack}")
        elif not is_same_table:
            report.uncompared.append(f"The values of the learning rates: {lack}.")
        return
    schedules = _Schedule(a, a.scalars), _Schedule(b, b.scalars)
    _compare_accumulation(report, a, b, [schedule.micro_batches for schedule in schedules])
    shared = slice(max(one.first for one in schedules), min(len(one.rows) for one in schedules))
    with np.errstate(all="ignore"):
        _compare_groups(report, *schedules, shared)
    _compare_dampening(report, *schedules)
    if a.steps == b.steps and not any(cause.subject in OF_THE_BATCHES for cause in report.causes):
        _compare_weights(report, a, *schedules)
    if not report.causes:
        _compare_columns(report, *schedules, shared)


def _compare_accumulation(report: Report, a: Training, b: Training, micro_batches: list[int]) -> None:
    if not is_packed(a.spec.data) and not is_packed(b.spec.data):
        if micro_batches[0] != micro_batches[1]:
            report.add_cause("gradient accumulation", f"micro-batches in a step: {show_both(*micro_batches)}")
    elif a.samples is not None and b.samples is not None:  # packing keeps only which sequences make a step
        sizes = [
            sum(sample.row < number * one.spec.data.batch_size for sample in one.samples or ())
            for one, number in zip((a, b), micro_batches, strict=True)
        ]
        if sizes[0] != sizes[1]:
            report.add_cause("batch size", f"sequences in the first step, with accumulation: {show_both(*sizes)}")


def _show_scalars(a: tuple[str, ...], b: tuple[str, ...]) -> str:
    return show_names(sorted({*a} ^ {*b}) or a)


def _compare_groups(report: Report, a: _Schedule, b: _Schedule, shared: slice) -> None:
    if a.settings is None or b.settings is None or not a.settings.trained or not b.settings.trained:
        _compare_columns(report, a, b, shared)
        return
    groups = defaultdict(list)
    for name in sorted(set(a.settings.trained) & set(b.settings.trained)):
        key = [(sorted(one.columns[name].items()), one.by_parameter[name]) for one in (a.settings, b.settings)]
        groups[repr(key)].append(name)
    found: dict[_Found, list[str]] = defaultdict(list)
    is_alike = a.settings.optimizer == b.settings.optimizer
    for names in list(groups.values())[:MAX_GROUPS]:
        for difference in _compare_group(_Group(a, names[0]), _Group(b, names[0]), shared, is_alike):
            found[difference] += names
    subjects = set()
    for (subject, text, step, scalar), names in found.items():
        if subject not in subjects:
            subjects.add(subject)
            where = {} if step is None else {"step": step, "scalar": scalar}
            report.add_cause(subject, text + show_scope(sorted(names), sum(map(len, groups.values()))), **where)


def _compare_group(a: _Group, b: _Group, shared: slice, is_same_optimizer: bool) -> list[_Found]:
    found = []
    if a.rates is not None and b.rates is not None:
        # Equal betas give equal rounding, so then the last bit counts.
        is_exact = is_same_optimizer and a.options == b.options and MOMENTUM not in a.columns | b.columns
        found += _compare_series(LEARNING_RATES, "lr", a.rates, b.rates, shared, 0 if is_exact else ROUNDING)
    elif is_same_optimizer and a.options == b.options and "lr" in a.columns and "lr" in b.columns:
        steps = _compare_series(LEARNING_RATES, "lr", a.columns["lr"], b.columns["lr"], shared, 0)
        found += [one._replace(text=f"{one.text}, with the optimizer's corrections") for one in steps]
    if not is_same_optimizer:
        return found
    if (MOMENTUM in a.columns or MOMENTUM in b.columns) and a.momenta is not None and b.momenta is not None:
        found += _compare_series("momentum", MOMENTUM, a.momenta, b.momenta, shared, ROUNDING)
    if "decay" in a.columns or "decay" in b.columns:
        found += _compare_decay(a, b, shared, has_same_rates=not found and a.options == b.options)
    return found


def _compare_decay(a: _Group, b: _Group, shared: slice, has_same_rates: bool) -> list[_Found]:
    decay_a, decay_b = a.decay, b.decay
    if decay_a is not None and decay_b is not None:
        if any(group.options.get(WEIGHT_DECAY) for group in (a, b)):
            kinds = ("decoupled, as in AdamW" if "decay" in one.columns else "added to the gradient" for one in (a, b))
            shown = (f"{decay} ({kind})" for decay, kind in zip((decay_a, decay_b), kinds, strict=True))
            return [_Found(WEIGHT_DECAY, show_both(*shown))]
        if not decay_a.overlaps(decay_b) or ("decay" in a.columns) != ("decay" in b.columns):
            return [_Found(WEIGHT_DECAY, show_both(decay_a, decay_b))]
    if ("decay" in a.columns) != ("decay" in b.columns):
        return [_Found(WEIGHT_DECAY, f"only {'A' if 'decay' in a.columns else 'B'} has a decoupled one")]
    if has_same_rates and (a.columns["decay"][shared] != b.columns["decay"][shared]).any():
        is_larger = a.columns["decay"][shared].sum() < b.columns["decay"][shared].sum()
        return [_Found(WEIGHT_DECAY, f"it is larger in {'A' if is_larger else 'B'}")]
    return []


def _compare_series(
    subject: str, scalar: str, a: np.ndarray, b: np.ndarray, shared: slice, tolerance: float
) -> list[_Found]:
    a, b = a[shared], b[shared]
    differs = np.abs(a - b) > tolerance * np.abs(a)
    if not differs.any():
        return []
    first = int(differs.argmax())
    step = shared.start + first + 1
    shown = show_both(*_show_apart(a[first], b[first]))
    is_constant = all(np.allclose(one, one[0], rtol=2 * ROUNDING, atol=0) for one in (a, b))
    text = shown if is_constant else f"the schedules first differ at step {step:,}: {shown}"
    if not is_constant and not math.isclose(a.max(), b.max(), rel_tol=1e-5):
        text += f"; the largest is {show_both(f'{a.max():.5g}', f'{b.max():.5g}')}"
    return [_Found(subject, text, step, scalar)]


def _show_apart(a: float, b: float) -> tuple[str, str]:
    """Format two numbers without the digits of rounding, unless only those differ."""
    short = f"{a:.6g}", f"{b:.6g}"
    return short if short[0] != short[1] else (f"{a:.9g}", f"{b:.9g}")


def _compare_dampening(report: Report, *schedules: _Schedule) -> None:
    """After SGD's first update, its scalar ``share`` is 1 - dampening."""
    if not all(one.settings and one.settings.optimizer == "SGD" and len(one.rows) > 1 for one in schedules):
        return
    shown = []
    for one in schedules:
        shares = {column[one.rows[-1]] for name, column in one.columns.items() if name.partition(".")[0] == "share"}
        shown.append(" and ".join(f"{round(1 - float(share), 6):g}" for share in sorted(shares)[:3]) or "0")
    if shown[0] != shown[1]:
        report.add_cause("dampening", show_both(*shown))


def _compare_weights(report: Report, training: Training, a: _Schedule, b: _Schedule) -> None:
    weights_a, weights_b = (one.columns.get(WEIGHT, np.ones(training.steps.stop, np.float32)) for one in (a, b))
    differs = mark_differing(weights_a, weights_b)
    if differs.any():
        row = int(differs.argmax())
        values = show_both(str(weights_a[row]), str(weights_b[row]))
        report.add_cause("loss weights", f"the loss of {training.step_name} {row + 1:,} counts {values}", step=row + 1)


def _compare_columns(report: Report, a: _Schedule, b: _Schedule, shared: slice) -> None:
    """Report step scalars by their own names, where no setting is known to give them."""
    names_a, names_b = ({*one.columns} - {RECORDED, WEIGHT, SCALE, ENDS} for one in (a, b))
    if alone := sorted(names_a ^ names_b):
        report.add_cause("schedule", f"only one has {count(len(alone), 'scalar')}: {show_names(alone)}")
    for name in sorted(names_a & names_b):
        series_a, series_b = (one.columns[name][one.rows].astype(np.float64) for one in (a, b))
        for _, text, step, _ in _compare_series("schedule", name, series_a, series_b, shared, 0):
            report.add_cause("schedule", f"{quote(name)}: {text}", step=step, scalar=name)
            return
