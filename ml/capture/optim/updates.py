"""Optimizer updates: the formulas of `torch.optim` and of other libraries, with every operation rounded.

Each optimizer has an entry in `DEFINITIONS`. Values that change from step to step (learning rate, bias corrections,
decay) are computed in double precision for the table of step scalars. The rest is one node per parameter, except in
those that have a file of their own.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

import numpy as np
import torch

from solvent.ml.capture.graph.builder import Builder, LineWriter, Ref, Shape, float_bits
from solvent.ml.capture.graph.fusion import Operand
from solvent.ml.capture.optim.adafactor import (
    adafactor_columns,
    apply_adafactor,
    apply_as_transformers,
    kept_by_adafactor,
    kept_by_transformers,
    transformers_columns,
)
from solvent.ml.capture.optim.ademamix import ademamix_columns, apply_ademamix, kept_by_ademamix
from solvent.ml.capture.optim.kinds import Kind, LibraryKind
from solvent.ml.capture.optim.muon import apply_muon
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators_map import MAX_INPUTS

RATE, ROOT, DECAY, AHEAD, CORRECTION = "lr", "root", "decay", "lr_ahead", "correction"
SHARE = "share"
"""The weight of the gradient in SGD's dampened momentum, and of the parameters in ASGD's average."""
MOMENTUM = "scheduled_momentum"
"""The column of a scheduled momentum: SGD's and RMSprop's momentum, or 1 - beta1."""
ADD, SUB, MUL, DIV = Opcode.ADD_F32, Opcode.SUB_F32, Opcode.MUL_F32, Opcode.DIV_F32
MAX, SQRT = Opcode.MAX_F32, Opcode.SQRT_F32
Options = Mapping[str, Any]
"""A parameter group's options, by PyTorch's names. A scheduled momentum or beta1 is an array."""
Columns = dict[str, np.ndarray]


def momentum_of(options: Options) -> Any:
    """Return the option that schedules change besides the learning rate: beta1 or the momentum, if any."""
    return options["betas"][0] if "betas" in options else options.get("momentum")


def with_momentum(options: Options, momentum: Any) -> dict[str, Any]:
    """Return the options with another momentum."""
    changed = {"betas": (momentum, *options["betas"][1:])} if "betas" in options else {"momentum": momentum}
    return {**options, **changed}


@dataclass(frozen=True)
class Group:
    """One parameter group. ``columns`` says where the table of step scalars has each of the definition's columns."""

    definition: Definition
    options: Options
    columns: Mapping[str, str]
    compute_scalars: Callable[[Sequence[int]], Columns] | None = None
    """Returns the definition's columns for a training that runs only these steps of the schedule."""

    def kept(self, shape: Shape) -> dict[str, Shape]:
        """State tensors of a parameter of this shape: the prefix of their names, and their shapes."""
        return self.definition.kept(self.options, shape)


Update = Callable[[Builder, Group, list[Ref], Mapping[str, Ref], Ref | None], list[Ref]]
"""Returns a parameter's next optimizer state and next value.

The tensors are the parameter, its gradient and its state. The numbers are the program's inputs by name. The last
argument clips the gradient.
"""


@dataclass(frozen=True)
class Definition:
    """An optimizer. ``kept`` gives a parameter's state tensors and shapes, ``columns`` the step scalars."""

    kept: Callable[[Options, Shape], dict[str, Shape]]
    columns: Callable[[Options, np.ndarray, np.ndarray], Columns]
    """Takes the learning rates of some updates, and their numbers, which count from 1."""
    update: Update


@dataclass(frozen=True)
class Formula:
    """An update under construction. ``numbers`` are the program's inputs by name."""

    line: LineWriter
    group: Group
    numbers: Mapping[str, Ref]

    def scalar(self, column: str) -> Operand:
        """This step's number of a column."""
        return self.line.read(self.numbers[self.group.columns[column]])

    def option(self, name: str) -> Operand:
        option = self.group.options[name]
        return self.scalar(MOMENTUM) if isinstance(option, np.ndarray) else self.line.number(option)

    def decay(self, p: Operand, g: Operand) -> tuple[Operand, Operand]:
        """Parameter and gradient after weight decay, which is decoupled where it has a column."""
        if DECAY in self.group.columns:
            return self.line.step(MUL, p, self.scalar(DECAY)), g
        if self.group.options["weight_decay"]:
            return p, self.line.step(ADD, g, self.line.step(MUL, self.option("weight_decay"), p))
        return p, g

    def mean(self, m: Operand, g: Operand, beta: float | np.ndarray) -> Operand:
        """Return the running mean m + (1 - beta) (g - m)."""
        weight = self.scalar(MOMENTUM) if isinstance(beta, np.ndarray) else self.line.number(1 - beta)
        return self.line.step(ADD, m, self.line.step(MUL, weight, self.line.step(SUB, g, m)))

    def mean_square(self, v: Operand, g: Operand, beta: float) -> Operand:
        """Return the running mean beta v + (1 - beta) g g."""
        square = self.line.step(MUL, self.line.step(MUL, self.line.number(1 - beta), g), g)
        return self.line.step(ADD, self.line.step(MUL, self.line.number(beta), v), square)


def _in_one_node(formula: Callable[[Formula, Operand, Operand, list[Operand]], list[Operand]]) -> Update:
    """Make an element-wise update. The formula takes the parameter, its gradient and its state."""

    def update(
        builder: Builder, group: Group, tensors: list[Ref], numbers: Mapping[str, Ref], factor: Ref | None
    ) -> list[Ref]:
        if len(tensors) + len(group.columns) >= MAX_INPUTS:
            tensors = _clipped(builder, tensors, factor)
            factor = None
        line = builder.line()
        p, g, *kept = (line.read(ref) for ref in tensors)
        if factor is not None:
            g = line.step(MUL, g, line.read(factor))
        if group.options.get("maximize"):
            g = line.step(MUL, line.number(-1.0), g)
        return line.finish(*formula(Formula(line, group, numbers), p, g, kept))

    return update


def _clipped(builder: Builder, tensors: list[Ref], factor: Ref | None) -> list[Ref]:
    parameter, gradient, *kept = tensors
    return tensors if factor is None else [parameter, builder.emit("mul", [gradient, factor]), *kept]


def _in_many_nodes(apply: Callable[[Builder, Options, list[Ref], Mapping[str, Ref]], list[Ref]]) -> Update:
    """Make an update that is not element-wise. ``apply`` takes its step scalars by column."""

    def update(
        builder: Builder, group: Group, tensors: list[Ref], numbers: Mapping[str, Ref], factor: Ref | None
    ) -> list[Ref]:
        parameter, gradient, *kept = _clipped(builder, tensors, factor)
        if group.options.get("maximize"):
            gradient = builder.emit("neg", [gradient])
        scalars = {column: numbers[name] for column, name in group.columns.items()}
        return apply(builder, group.options, [parameter, gradient, *kept], scalars)

    return update


# -- The definitions --------------------------------------------------------------------------------------------------


def _sgd(
    builder: Builder, group: Group, tensors: list[Ref], numbers: Mapping[str, Ref], factor: Ref | None
) -> list[Ref]:
    """Return the `sgd` operator, whose momentum is fixed, and may be 0; or a formula."""
    if MOMENTUM in group.columns or SHARE in group.columns or group.options["maximize"]:
        return _in_one_node(_sgd_by_formula)(builder, group, tensors, numbers, factor)
    options = group.options
    has_momentum = len(tensors) == 3
    tensors = _clipped(builder, tensors, factor)
    if not has_momentum:
        tensors = [*tensors, builder.constant(0.0, builder.shape(tensors[0]))]
    attributes = float_bits(options["momentum"]), float_bits(options["weight_decay"]), int(options["nesterov"])
    outputs = builder.emit_all("sgd", [*tensors, numbers[group.columns[RATE]]], attributes)
    return list(outputs) if has_momentum else [outputs[-1]]


def _sgd_by_formula(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """SGD whose momentum changes from step to step, or has dampening."""
    step = formula.line.step
    momentum = formula.option("momentum")
    p, g = formula.decay(p, g)
    if not kept:
        return [step(SUB, p, step(MUL, formula.scalar(RATE), g))]
    added = step(MUL, formula.scalar(SHARE), g) if SHARE in formula.group.columns else g
    buffer = step(ADD, step(MUL, momentum, kept[0]), added)
    direction = step(ADD, g, step(MUL, momentum, buffer)) if formula.group.options["nesterov"] else buffer
    return [buffer, step(SUB, p, step(MUL, formula.scalar(RATE), direction))]


def _rate(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    return {RATE: rates}


def _sgd_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """Return SGD's step scalars. With dampening, the momentum begins with the whole gradient."""
    if not options["dampening"] or not np.any(options["momentum"]):
        return {RATE: rates}
    return {RATE: rates, SHARE: np.where(times == 1, 1.0, 1 - options["dampening"])}


def _decay(options: Options, rates: np.ndarray) -> Columns:
    """Return the factor 1 - lr * weight decay of an optimizer whose decay is decoupled."""
    decoupled = options["decoupled_weight_decay"] and options["weight_decay"]
    return {DECAY: 1 - rates * options["weight_decay"]} if decoupled else {}


def _adam_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """lr / (1 - beta1^t) and sqrt(1 - beta2^t); t counts from 1."""
    beta1, beta2 = options["betas"]
    return {RATE: rates / (1 - beta1**times), ROOT: np.sqrt(1 - beta2**times)} | _decay(options, rates)


def _adam(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Adam (Kingma and Ba 2015), AdamW (Loshchilov and Hutter 2019) and AMSGrad (Reddi et al. 2018)."""
    step, (m, v, *rest), (beta1, beta2) = formula.line.step, kept, formula.group.options["betas"]
    p, g = formula.decay(p, g)
    m = formula.mean(m, g, beta1)
    v = formula.mean_square(v, g, beta2)
    largest = [step(MAX, before, v) for before in rest]
    root = step(DIV, step(SQRT, largest[0] if largest else v), formula.scalar(ROOT))
    direction = step(DIV, m, step(ADD, root, formula.option("eps")))
    return [m, v, *largest, step(SUB, p, step(MUL, formula.scalar(RATE), direction))]


def _adamax_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """lr / (1 - beta1^t); t counts from 1."""
    return {RATE: rates / (1 - options["betas"][0] ** times)}


def _adamax(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Adamax (Kingma and Ba 2015), which scales by a decaying infinity norm of the gradients."""
    step, (beta1, beta2) = formula.line.step, formula.group.options["betas"]
    p, g = formula.decay(p, g)
    m = formula.mean(kept[0], g, beta1)
    decayed = step(MUL, formula.line.number(beta2), kept[1])
    largest = step(MAX, decayed, step(ADD, step(Opcode.ABS_F32, g), formula.option("eps")))
    return [m, largest, step(SUB, p, step(DIV, step(MUL, formula.scalar(RATE), m), largest))]


def nadam_momenta(options: Options, steps: int) -> np.ndarray:
    """NAdam's momentum at each of the first steps, which nears beta1."""
    decay = float(options["momentum_decay"])
    beta1 = float(options["betas"][0])
    return beta1 * (1 - 0.5 * 0.96 ** (np.arange(1, steps + 1) * decay))


@lru_cache(maxsize=4)
def _tabulate_nadam(beta1: float, decay: float, steps: int) -> tuple[np.ndarray, np.ndarray]:
    """Return NAdam's first momenta, and their running product."""
    momenta = nadam_momenta({"betas": (beta1,), "momentum_decay": decay}, steps)
    return momenta, np.cumprod(momenta)


def _nadam_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """Return the rates of the gradient and of its mean, 1 - beta2^t, and the decay; t counts from 1."""
    steps = 1 << int(times.max(initial=0)).bit_length()  # a live training asks for each update by itself
    momenta, products = _tabulate_nadam(float(options["betas"][0]), float(options["momentum_decay"]), steps)
    columns = {
        RATE: rates * (1 - momenta[times - 1]) / (1 - products[times - 1]),
        AHEAD: rates * momenta[times] / (1 - products[times]),
        CORRECTION: 1 - options["betas"][1] ** times,
    }
    return columns | _decay(options, rates)


def _nadam(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """NAdam, which is Adam with Nesterov momentum (Dozat 2016)."""
    step, (beta1, beta2) = formula.line.step, formula.group.options["betas"]
    p, g = formula.decay(p, g)
    m = formula.mean(kept[0], g, beta1)
    v = formula.mean_square(kept[1], g, beta2)
    root = step(ADD, step(SQRT, step(DIV, v, formula.scalar(CORRECTION))), formula.option("eps"))
    p = step(SUB, p, step(DIV, step(MUL, formula.scalar(RATE), g), root))
    return [m, v, step(SUB, p, step(DIV, step(MUL, formula.scalar(AHEAD), m), root))]


def _radam_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """Return lr / (1 - beta1^t), and sqrt(1 - beta2^t) times the rectification (0 until that applies), from t = 1."""
    beta1, beta2 = options["betas"]
    limit = 2 / (1 - beta2) - 1
    correction = 1 - beta2**times
    length = limit - 2 * times * beta2**times / correction
    root = np.zeros(len(rates))
    is_rectified = length > 5
    rho = length[is_rectified]
    rectified = (rho - 4) * (rho - 2) * limit / ((limit - 4) * (limit - 2) * rho)
    root[is_rectified] = np.sqrt(correction[is_rectified]) * np.sqrt(rectified)
    return {RATE: rates / (1 - beta1**times), ROOT: root} | _decay(options, rates)


def _radam(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """RAdam (Liu et al. 2020), which leaves the variance out until it is known well enough."""
    step, (beta1, beta2) = formula.line.step, formula.group.options["betas"]
    p, g = formula.decay(p, g)
    m = formula.mean(kept[0], g, beta1)
    v = formula.mean_square(kept[1], g, beta2)
    root = formula.scalar(ROOT)
    one = formula.line.number(1.0)
    scale = step(DIV, root, step(ADD, step(SQRT, v), formula.option("eps")))
    scale = step(Opcode.SELECT_F32, step(Opcode.LESS_F32, formula.line.number(0.0), root), scale, one)
    return [m, v, step(SUB, p, step(MUL, step(MUL, formula.scalar(RATE), m), scale))]


def _rmsprop(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """RMSprop (Tieleman and Hinton 2012), maybe centered: by the variance of the gradients (Graves 2013)."""
    step, options, (v, *rest) = formula.line.step, formula.group.options, kept
    p, g = formula.decay(p, g)
    v = formula.mean_square(v, g, options["alpha"])
    next_state = [v]
    variance = v
    if options["centered"]:
        m = formula.mean(rest.pop(0), g, options["alpha"])
        next_state = [v, m]
        variance = step(SUB, v, step(MUL, m, m))
    root = step(ADD, step(SQRT, variance), formula.option("eps"))
    if not np.any(options["momentum"]):
        return [*next_state, step(SUB, p, step(DIV, step(MUL, formula.scalar(RATE), g), root))]
    buffer = step(ADD, step(MUL, formula.option("momentum"), rest[0]), step(DIV, g, root))
    return [*next_state, buffer, step(SUB, p, step(MUL, formula.scalar(RATE), buffer))]


def _adagrad_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """lr / (1 + (t - 1) lr_decay); t counts from 1."""
    return {RATE: rates / (1 + (times - 1) * options["lr_decay"])}


def _adagrad(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Adagrad (Duchi et al. 2011), which keeps the sum of the squares of all gradients."""
    step = formula.line.step
    p, g = formula.decay(p, g)
    total = step(ADD, kept[0], step(MUL, g, g))
    root = step(ADD, step(SQRT, total), formula.option("eps"))
    return [total, step(SUB, p, step(DIV, step(MUL, formula.scalar(RATE), g), root))]


def _adadelta(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Adadelta (Zeiler 2012), which scales a step by the root of the mean of the squares of former ones."""
    step = formula.line.step
    rho = formula.group.options["rho"]
    p, g = formula.decay(p, g)
    v = formula.mean_square(kept[0], g, rho)
    eps = formula.option("eps")
    delta_rms, gradient_rms = (step(SQRT, step(ADD, square, eps)) for square in (kept[1], v))
    delta = step(MUL, step(DIV, delta_rms, gradient_rms), g)
    return [v, formula.mean_square(kept[1], delta, rho), step(SUB, p, step(MUL, formula.scalar(RATE), delta))]


def _asgd_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    """lr / (1 + lambd lr t)^alpha, the decay by it, and 1 / max(1, t - t0); t counts from 0."""
    done = times - 1
    eta = rates / (1 + options["lambd"] * rates * done) ** options["alpha"]
    return {RATE: eta, DECAY: 1 - options["lambd"] * eta, SHARE: 1 / np.maximum(1, done - options["t0"])}


def _asgd(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Averaged SGD (Polyak and Juditsky 1992)."""
    step = formula.line.step
    if formula.group.options["weight_decay"]:
        g = step(ADD, g, step(MUL, formula.option("weight_decay"), p))
    p = step(SUB, step(MUL, p, formula.scalar(DECAY)), step(MUL, formula.scalar(RATE), g))
    return [step(ADD, kept[0], step(MUL, step(SUB, p, kept[0]), formula.scalar(SHARE))), p]


def _rprop(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Rprop (Riedmiller and Braun 1993), with a step size per element. A stored 0 stands for the learning rate."""
    step = formula.line.step
    line = formula.line
    options = formula.group.options
    (eta_minus, eta_plus), (min_size, max_size), zero = options["etas"], options["step_sizes"], line.number(0.0)
    product = step(MUL, g, kept[0])
    has_flipped = step(Opcode.LESS_F32, product, zero)
    has_same_sign = step(Opcode.LESS_F32, zero, product)
    size = step(Opcode.SELECT_F32, step(Opcode.LESS_F32, zero, kept[1]), kept[1], formula.scalar(RATE))
    factor = step(Opcode.SELECT_F32, has_same_sign, line.number(eta_plus), line.number(1.0))
    factor = step(Opcode.SELECT_F32, has_flipped, line.number(eta_minus), factor)
    size = step(Opcode.MIN_F32, step(MAX, step(MUL, size, factor), line.number(min_size)), line.number(max_size))
    g = step(Opcode.SELECT_F32, has_flipped, zero, g)
    down = step(Opcode.SELECT_F32, step(Opcode.LESS_F32, zero, g), size, zero)
    up = step(Opcode.SELECT_F32, step(Opcode.LESS_F32, g, zero), size, zero)
    return [g, size, step(ADD, step(SUB, p, down), up)]


def _decoupled_adam_columns(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    return _adam_columns({**options, "decoupled_weight_decay": True}, rates, times)


def _lion(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """Lion (Chen et al. 2023), which moves every element by the learning rate, against the sign of a mean."""
    step = formula.line.step
    beta1, beta2 = formula.group.options["betas"]
    zero = formula.line.number(0.0)
    p, g = formula.decay(p, g)
    direction = formula.mean(kept[0], g, beta1)
    down = step(Opcode.SELECT_F32, step(Opcode.LESS_F32, zero, direction), formula.scalar(RATE), zero)
    up = step(Opcode.SELECT_F32, step(Opcode.LESS_F32, direction, zero), formula.scalar(RATE), zero)
    return [formula.mean(kept[0], g, beta2), step(ADD, step(SUB, p, down), up)]


def _rmsprop_of_bitsandbytes(formula: Formula, p: Operand, g: Operand, kept: list[Operand]) -> list[Operand]:
    """The library stores alpha and the momentum as ``betas``, and never uses the momentum."""
    options = formula.group.options
    as_in_pytorch = {**options, "alpha": options["betas"][0], "momentum": 0, "centered": False}
    return _rmsprop(replace(formula, group=replace(formula.group, options=as_in_pytorch)), p, g, kept)


def _kept_by_rmsprop(options: Options) -> tuple[str, ...]:
    return "square", *["mean"] * options["centered"], *["momentum"] * bool(np.any(options["momentum"]))


def _rate_and_decay(options: Options, rates: np.ndarray, times: np.ndarray) -> Columns:
    return {RATE: rates} | ({DECAY: 1 - rates * options["weight_decay"]} if options["weight_decay"] else {})


def _alike(names: Callable[[Options], Sequence[str]]) -> Callable[[Options, Shape], dict[str, Shape]]:
    """Tensors that have the parameter's own shape."""
    return lambda options, shape: dict.fromkeys(names(options), shape)


MOMENTS = _alike(lambda options: ("mean", "square"))
ADAM = Definition(
    _alike(lambda options: ("mean", "square", *["largest"] * options["amsgrad"])), _adam_columns, _in_one_node(_adam)
)
DEFINITIONS: dict[Kind, Definition] = {
    torch.optim.SGD: Definition(
        _alike(lambda options: ("momentum",) if np.any(options["momentum"]) else ()), _sgd_columns, _sgd
    ),
    torch.optim.Adam: ADAM,
    torch.optim.AdamW: ADAM,
    torch.optim.Adamax: Definition(_alike(lambda options: ("mean", "largest")), _adamax_columns, _in_one_node(_adamax)),
    torch.optim.NAdam: Definition(MOMENTS, _nadam_columns, _in_one_node(_nadam)),
    torch.optim.RAdam: Definition(MOMENTS, _radam_columns, _in_one_node(_radam)),
    torch.optim.Adagrad: Definition(_alike(lambda options: ("sum",)), _adagrad_columns, _in_one_node(_adagrad)),
    torch.optim.RMSprop: Definition(_alike(_kept_by_rmsprop), _rate, _in_one_node(_rmsprop)),
    torch.optim.Adafactor: Definition(kept_by_adafactor, adafactor_columns, _in_many_nodes(apply_adafactor)),
    torch.optim.Adadelta: Definition(_alike(lambda options: ("square", "moved")), _rate, _in_one_node(_adadelta)),
    torch.optim.ASGD: Definition(_alike(lambda options: ("average",)), _asgd_columns, _in_one_node(_asgd)),
    torch.optim.Rprop: Definition(_alike(lambda options: ("gradient", "size")), _rate, _in_one_node(_rprop)),
    torch.optim.Muon: Definition(_alike(lambda options: ("momentum",)), _rate_and_decay, _in_many_nodes(apply_muon)),
    LibraryKind.ADAFACTOR: Definition(
        kept_by_transformers, transformers_columns, _in_many_nodes(apply_as_transformers)
    ),
    LibraryKind.ADAMW: Definition(MOMENTS, _decoupled_adam_columns, _in_one_node(_adam)),
    LibraryKind.ADEMAMIX: Definition(kept_by_ademamix, ademamix_columns, _in_many_nodes(apply_ademamix)),
    LibraryKind.LION: Definition(_alike(lambda options: ("mean",)), _rate_and_decay, _in_one_node(_lion)),
    LibraryKind.RMSPROP: Definition(_alike(lambda options: ("square",)), _rate, _in_one_node(_rmsprop_of_bitsandbytes)),
}
