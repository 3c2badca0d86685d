"""Updates of parameters that count their own steps.

PyTorch skips a parameter without a gradient, such as a head under ``if mask.any()``, and counts steps for each
parameter. So the table of step scalars cannot hold that parameter's bias corrections. The program keeps the count in
its state, and computes from it what the columns of `solvent.ml.capture.optim.updates` hold for other parameters.

Every counter starts at 0. The formulas are arranged to lose no precision in float32.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import numpy as np
import torch

from solvent.ml.capture.graph.builder import Builder, Ref, Shape
from solvent.ml.capture.optim.adafactor import WEIGHT
from solvent.ml.capture.optim.ademamix import SLOW_RATE, SLOW_WEIGHT
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.optim.kinds import Kind, LibraryKind
from solvent.ml.capture.optim.updates import (
    AHEAD,
    CORRECTION,
    DECAY,
    DEFINITIONS,
    RATE,
    ROOT,
    SHARE,
    Columns,
    Definition,
    Group,
    Options,
    nadam_momenta,
)
from solvent.runtime.vm.opcodes import Opcode

STEP, MU_PRODUCT, ETA = "step", "mu_product", "eta"
"""The counters, by PyTorch's names: a parameter's updates, NAdam's product of momenta, and ASGD's next rate."""
BASE_RATE, LOG_BETA = "base_lr", "log_beta1"
"""The columns of the learning rate without any correction, and of the logarithm of a scheduled beta1."""
SMALLEST_BETA = 1e-30
"""Stands in for a beta of 0, which has no logarithm."""


@dataclass(frozen=True)
class _Scalar:
    """A number of the program, with Python's arithmetic."""

    builder: Builder
    ref: Ref

    def lift(self, number: _Scalar | float) -> _Scalar:
        """Return a Python number as a constant of the same program."""
        if isinstance(number, _Scalar):
            return number
        return _Scalar(self.builder, self.builder.constant(float(number)))

    def apply(self, opcode: Opcode, *others: _Scalar | float) -> _Scalar:
        operands = [self.lift(other).ref for other in others]
        return _Scalar(self.builder, self.builder.step(opcode, self.ref, *operands))

    def if_below(self, limit: float, below: _Scalar | float, otherwise: _Scalar | float) -> _Scalar:
        return self.apply(Opcode.LESS_F32, limit).apply(Opcode.SELECT_F32, below, otherwise)

    def sqrt(self) -> _Scalar:
        return self.apply(Opcode.SQRT_F32)

    def __add__(self, other: _Scalar | float) -> _Scalar:
        return self.apply(Opcode.ADD_F32, other)

    def __sub__(self, other: _Scalar | float) -> _Scalar:
        return self.apply(Opcode.SUB_F32, other)

    def __rsub__(self, other: float) -> _Scalar:
        return self.lift(other) - self

    def __mul__(self, other: _Scalar | float) -> _Scalar:
        return self.apply(Opcode.MUL_F32, other)

    def __truediv__(self, other: _Scalar | float) -> _Scalar:
        return self.apply(Opcode.DIV_F32, other)

    def __pow__(self, exponent: float) -> _Scalar:
        return (self.apply(Opcode.LOG_F32) * exponent).apply(Opcode.EXP_F32)


Scalars = dict[str, _Scalar]


@dataclass(frozen=True)
class _Update:
    """What one update's scalars follow from. ``given`` has the table's columns, and the counters before the update."""

    options: Options
    given: Scalars

    @property
    def time(self) -> _Scalar:
        """The number of this update among the parameter's own, from 1."""
        return self.given[STEP] + 1

    @property
    def rate(self) -> _Scalar:
        return self.given[BASE_RATE]

    def if_first(self, first: _Scalar | float, later: _Scalar | float) -> _Scalar:
        return self.given[STEP].if_below(0.5, first, later)

    def correction(self, index: int) -> _Scalar:
        """Return 1 - beta^t for beta1 or beta2."""
        beta = self.options["betas"][index]
        log_beta = self.given[LOG_BETA] if isinstance(beta, np.ndarray) else float(_log(beta))
        return _one_minus_exp(self.time * log_beta)


def _one_minus_exp(x: _Scalar) -> _Scalar:
    """Return 1 - e^x, as 2h / (1 + h) with h = tanh(-x / 2)."""
    tanh = (x * -0.5).apply(Opcode.TANH_F32)
    return tanh * 2 / (tanh + 1)


def _log(beta: float | np.ndarray) -> np.ndarray:
    return np.asarray(np.log(np.maximum(beta, SMALLEST_BETA)))


# -- The formulas: each returns the optimizer's step scalars, and its next counters other than STEP --------------------


def _only_rate(update: _Update) -> Scalars:
    return {RATE: update.rate}


def _dampened_sgd(update: _Update) -> Scalars:
    return {RATE: update.rate, SHARE: update.if_first(1.0, 1 - update.options["dampening"])}


def _adamax(update: _Update) -> Scalars:
    return {RATE: update.rate / update.correction(0)}


def _adam(update: _Update) -> Scalars:
    return {RATE: update.rate / update.correction(0), ROOT: update.correction(1).sqrt()}


def _nadam(update: _Update) -> Scalars:
    def momentum_at(time: _Scalar) -> _Scalar:
        decay = (time * float(update.options["momentum_decay"] * math.log(0.96))).apply(Opcode.EXP_F32)
        return (1 - decay * 0.5) * float(update.options["betas"][0])

    now = momentum_at(update.time)
    following = momentum_at(update.time + 1)
    product = update.if_first(1.0, update.given[MU_PRODUCT]) * now
    return {
        RATE: update.rate * (1 - now) / (1 - product),
        AHEAD: update.rate * following / (1 - product * following),
        CORRECTION: update.correction(1),
        MU_PRODUCT: product,
    }


def _radam(update: _Update) -> Scalars:
    time = update.time
    beta2 = update.options["betas"][1]
    limit = 2 / (1 - beta2) - 1
    rate = update.rate / update.correction(0)
    # The variance is first used at step 6 if beta2 is near 1, later if it is smaller, and never up to 2/3.
    options = {**update.options, "betas": (0.0, beta2)}  # a scheduled beta1 has the length of the training
    times = np.arange(1, 201)
    rectified_steps = times[DEFINITIONS[torch.optim.RAdam].columns(options, np.ones(len(times)), times)[ROOT] != 0]
    if not len(rectified_steps):
        return {RATE: rate, ROOT: time.lift(0.0)}

    # The length is limit - t (coth(x) - 1). For a small x these terms nearly cancel, so a series gives coth(x) - 1/x.
    half_log = -math.log(beta2) / 2
    x = time * half_log
    square = x * x
    series = x * (1 / 3 - square * (1 / 45 - square * (2 / 945 - square / 4725)))
    early_length = time * (1 - series) + (limit - 1 / half_log)
    tanh = x.apply(Opcode.TANH_F32)
    late_length = limit - time * (1 - tanh) / tanh
    length = x.if_below(0.5, early_length, late_length).apply(Opcode.MAX_F32, 5.0)

    rectification = (length - 4) * (length - 2) / length * (limit / ((limit - 4) * (limit - 2)))
    root = (update.correction(1) * rectification).sqrt()
    return {RATE: rate, ROOT: time.if_below(rectified_steps[0] - 0.5, 0.0, root)}


def _adagrad(update: _Update) -> Scalars:
    return {RATE: update.rate / (update.given[STEP] * update.options["lr_decay"] + 1)}


def _adafactor(update: _Update) -> Scalars:
    rate = update.rate.apply(Opcode.MIN_F32, update.time.apply(Opcode.RSQRT_F32))
    return {RATE: rate, WEIGHT: update.time ** update.options["beta2_decay"]}


def _adafactor_of_transformers(update: _Update) -> Scalars:
    return {RATE: update.rate, WEIGHT: update.time ** update.options["decay_rate"]}


def _ademamix(update: _Update) -> Scalars:
    options = update.options
    beta1, _, beta3 = options["betas"]
    alpha = (update.time / (options["t_alpha"] or 1)).apply(Opcode.MIN_F32, 1.0) * options["alpha"]
    slow_weight = alpha.lift(1 - beta3)
    if options["t_beta3"]:
        progress = (update.time / options["t_beta3"]).apply(Opcode.MIN_F32, 1.0)
        log_beta = progress.lift(1.0) / ((1 - progress) / math.log(beta1) + progress / math.log(beta3))
        slow_weight = _one_minus_exp(log_beta).apply(Opcode.MAX_F32, slow_weight)
    return _adam(update) | {SLOW_RATE: update.rate * alpha, SLOW_WEIGHT: slow_weight}


def _asgd(update: _Update) -> Scalars:
    """PyTorch computes each update's rate at the end of the one before, from the learning rate of that time."""
    options = update.options
    eta = update.if_first(update.rate, update.given[ETA])
    averaged_steps = (update.given[STEP] - options["t0"]).apply(Opcode.MAX_F32, 1.0)
    return {
        RATE: eta,
        DECAY: 1 - eta * options["lambd"],
        SHARE: update.if_first(1.0, eta.lift(1.0) / averaged_steps),
        ETA: update.rate / (update.rate * options["lambd"] * update.time + 1) ** options["alpha"],
    }


FORMULAS: dict[Kind, Callable[[_Update], Scalars]] = {
    torch.optim.SGD: _dampened_sgd,
    torch.optim.Adam: _adam,
    torch.optim.AdamW: _adam,
    torch.optim.Adamax: _adamax,
    torch.optim.NAdam: _nadam,
    torch.optim.RAdam: _radam,
    torch.optim.Adagrad: _adagrad,
    torch.optim.Adafactor: _adafactor,
    torch.optim.ASGD: _asgd,
    torch.optim.RMSprop: _only_rate,
    torch.optim.Adadelta: _only_rate,
    torch.optim.Rprop: _only_rate,
    LibraryKind.ADAFACTOR: _adafactor_of_transformers,
    LibraryKind.ADAMW: _adam,
    LibraryKind.ADEMAMIX: _ademamix,
    LibraryKind.LION: _only_rate,
    LibraryKind.RMSPROP: _only_rate,
}
COUNTERS: dict[Kind, tuple[str, ...]] = {torch.optim.NAdam: (STEP, MU_PRODUCT), torch.optim.ASGD: (STEP, ETA)}
"""The optimizers that have more counters than `STEP`."""


def has_step_count(kind: Kind, options: Options) -> bool:
    """Return whether an optimizer's state shows how many updates a parameter has had, or whether it has had any."""
    if kind is torch.optim.SGD:
        return bool(options["dampening"] and np.any(options["momentum"]))
    return kind in FORMULAS


def is_rate_delayed(kind: Kind, options: Options, rates: np.ndarray, start: ParameterState) -> bool:
    """Return whether ASGD uses another learning rate than the current one at some update, so that it needs `ETA`."""
    if kind is not torch.optim.ASGD:
        return False
    if (rates != rates[0]).any():
        return True
    steady_eta = rates[0] / (1 + options["lambd"] * rates[0] * start.updates) ** options["alpha"]
    return start.eta is not None and not math.isclose(start.eta, steady_eta, rel_tol=1e-6)


def compute_counters(group: Group, start: ParameterState) -> dict[str, float]:
    """Return a parameter's counters at the start of a task, by their prefix in the state."""
    kept = group.kept(())
    counters = {STEP: float(start.updates), ETA: start.eta or 0.0}
    if MU_PRODUCT in kept:
        counters[MU_PRODUCT] = float(np.prod(nadam_momenta(group.options, start.updates)))
    return {prefix: value for prefix, value in counters.items() if prefix in kept}


def build_counting_definition(kind: Kind) -> Definition:
    """Return an optimizer's definition for a parameter that has counters, which come first in its state."""
    return Definition(partial(_list_kept, kind), partial(_compute_columns, kind), partial(_emit_update, kind))


def _list_kept(kind: Kind, options: Options, shape: Shape) -> dict[str, Shape]:
    counters: dict[str, Shape] = dict.fromkeys(COUNTERS.get(kind, (STEP,)), ())
    return counters | DEFINITIONS[kind].kept(options, shape)


def _compute_columns(kind: Kind, options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """Return the step scalars that do not depend on a count."""
    columns = {BASE_RATE: rates}
    decay = DEFINITIONS[kind].columns(options, rates, times).get(DECAY)
    if decay is not None and kind is not torch.optim.ASGD:
        columns[DECAY] = decay
    if "betas" in options and isinstance(options["betas"][0], np.ndarray):
        columns[LOG_BETA] = _log(options["betas"][0])
    return columns


def _emit_update(
    kind: Kind, builder: Builder, group: Group, tensors: list[Ref], numbers: Mapping[str, Ref], factor: Ref | None
) -> list[Ref]:
    """Emit the optimizer's ordinary update with computed step scalars. It is an `Update`."""
    prefixes = COUNTERS.get(kind, (STEP,))
    parameter, gradient, *kept = tensors
    columns = {column: numbers[name] for column, name in group.columns.items()}
    given = columns | dict(zip(prefixes, kept, strict=False))
    update = _Update(group.options, {name: _Scalar(builder, ref) for name, ref in given.items()})
    computed = {name: scalar.ref for name, scalar in FORMULAS[kind](update).items()} | {STEP: update.time.ref}

    counters = [computed.pop(prefix) for prefix in prefixes]
    scalars = {column: ref for column, ref in columns.items() if column not in (BASE_RATE, LOG_BETA)} | computed
    ordinary = Group(DEFINITIONS[kind], group.options, {column: column for column in scalars})
    moments = kept[len(prefixes) :]
    return [*counters, *ordinary.definition.update(builder, ordinary, [parameter, gradient, *moments], scalars, factor)]
