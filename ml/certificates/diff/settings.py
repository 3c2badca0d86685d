"""The settings that a user chose, read back from the program of a training step.

No folder states them, so each is recognized by the formula that `solvent.ml.capture.optim` writes for it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from solvent.certificates.weights import MODEL_PREFIX
from solvent.ml.certificates.diff.formulas import NUMBER, Formulas, Term, decode_float, walk
from solvent.ml.training.updates import ACCUMULATED
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.runtime.vm.check import CheckedProgram

BETA1, BETA2, WEIGHT_DECAY, CLIPPING = "beta1", "beta2", "weight decay", "gradient clipping"
MOMENTUM = "scheduled_momentum"
"""The step scalar of a momentum, or 1 - beta1, that changes from step to step."""
DEFAULTS = {WEIGHT_DECAY: 0.0, "momentum": 0.0, "nesterov": 0.0, "dropout": 0.0, "label smoothing": 0.0}
"""The values of settings that leave no trace in a program."""
OPTIMIZERS = {
    "": "SGD",
    "momentum": "SGD",
    "mean root square": "Adam",
    "largest mean root square": "Adam with amsgrad",
    "largest mean": "Adamax",
    "correction lr_ahead mean square": "NAdam",
    "sum": "Adagrad",
    "square": "RMSprop",
    "momentum square": "RMSprop",
    "mean square": "centered RMSprop",
    "mean momentum square": "centered RMSprop",
    "moved square": "Adadelta",
    "average share": "ASGD",
    "gradient size": "Rprop",
    "mean": "Lion",
}
"""By the prefixes of the optimizer's state, and its step scalars other than `SHARED_SCALARS`."""
SHARED_SCALARS = ("lr", "decay", MOMENTUM, "update", "recorded")
ARITHMETIC = ("add", "sub", "mul", "div", "sqrt", "maximum", "abs", "less", "select", "sgd")
"""The operations of an optimizer's update."""
CLIPPING_EPSILON = 1e-6


class Settings:
    """What a program shows of its user's choices.

    :ivar optimizer: Its name; empty if it is not recognized. Adam stands for AdamW too.
    :ivar trained: The parameters that it updates.
    :ivar frozen: The model's tensors that it leaves as they are.
    :ivar values: The values of each setting that is not the optimizer's. Layers may have several.
    :ivar columns: For each parameter, the step scalars that its update reads, by their prefix.
    :ivar by_parameter: For each parameter, the optimizer's settings.
    """

    def __init__(self, program: CheckedProgram) -> None:
        self._formulas = Formulas(program)
        self._plain: dict[Term, Term] = {}
        """For each result of dropout or label smoothing, what it would be without."""
        self._loss = [term for name, term in self._formulas.metrics.items() if name == "loss"]
        self._forward = set(walk(self._loss))
        self._updates = self._list_updates()
        self.trained = sorted(self._updates)
        self.frozen = {name.removeprefix(MODEL_PREFIX) for name in find_untouched(program)}
        self.columns = {
            name: {term.name.partition(".")[0]: term.name for term in terms if term.op == "scalar"}
            for name, terms in self._updates.items()
        }
        self.optimizer = self._name_optimizer()
        self.by_parameter = {name: dict(self._read_update(name)) for name in self.trained}
        self.values: dict[str, set[float]] = defaultdict(set)
        for setting, value in self._read_others():
            self.values[setting].add(value)

    @property
    def is_adam(self) -> bool:
        """Whether the optimizer is Adam or AdamW."""
        return self.optimizer in ("Adam", "Adam with amsgrad")

    def digest_loss(self, has_numbers: bool) -> set[bytes]:
        """Hash the model and the loss, without dropout and label smoothing, and perhaps without numbers and shapes."""

        def describe(term: Term) -> object:
            if term.op == "scalar" or term.name.startswith(ACCUMULATED):
                return None
            return term.op, term.name, term.attributes if has_numbers else ()

        return self._formulas.digest(self._loss, describe, self._plain)

    def _list_updates(self) -> dict[str, list[Term]]:
        """Return the terms of each parameter's update, back to where its gradient comes from a larger operation."""
        updates = {}
        budget = 64 * len(self._formulas.terms)  # a stranger's program may share one long formula among all tensors
        for name, result in self._formulas.state.items():
            if name.startswith(MODEL_PREFIX) and budget > 0:
                terms = list(walk([result], lambda term: term.op in ARITHMETIC and term not in self._forward))
                budget -= len(terms)
                if any(term.op == "scalar" and term.name.startswith(("lr", "base_lr")) for term in terms):
                    updates[name.removeprefix(MODEL_PREFIX)] = terms
        return updates

    def _name_optimizer(self) -> str:
        names = set()
        for parameter, terms in self._updates.items():
            state = {term.name.partition(".")[0] for term in terms if term.op == "state" and _is_of(term, parameter)}
            marks = (state | self.columns[parameter].keys()) - {"model", ACCUMULATED, *SHARED_SCALARS}
            if marks == {"momentum", "share"}:  # with dampening
                marks = {"momentum"}
            name = OPTIMIZERS.get(" ".join(sorted(marks)), "")
            if name == "SGD" and "decay" in self.columns[parameter]:
                name = ""
            if name == "SGD" and not marks and not any(term.op == "sgd" for term in terms):
                name = ""
            is_rectified = any(term.has("div", "scalar", "add") for term in terms)
            names.add("RAdam" if name == "Adam" and is_rectified else name)
        return names.pop() if len(names) == 1 else ""

    def _read_update(self, parameter: str) -> Iterator[tuple[str, float]]:
        optimizer = self.optimizer
        smoothing = "alpha" if "RMSprop" in optimizer else "rho" if optimizer == "Adadelta" else BETA2
        factors = {"model": WEIGHT_DECAY, "momentum": "momentum", "square": smoothing, "largest": BETA2}
        for term in self._updates[parameter] if optimizer else ():
            if term.op == "sgd":
                momentum, decay, nesterov = term.attributes
                yield from {"momentum": decode_float(momentum), WEIGHT_DECAY: decode_float(decay)}.items()
                yield "nesterov", nesterov
            elif term.has("mul", NUMBER, "state") and _is_of(term.operands[1], parameter):
                if setting := factors.get(term.operands[1].name.partition(".")[0]):
                    yield setting, term.operands[0].number
            elif term.has("mul", NUMBER, "sub") and term.operands[1].operands[1].name == f"mean.{parameter}":
                if smoothing == BETA2:
                    yield BETA1, round(1 - term.operands[0].number, 12)
            elif term.has("add", "", NUMBER) and _is_scale(term.operands[0], parameter):
                yield "eps", term.operands[1].number

    def _read_others(self) -> Iterator[tuple[str, float]]:
        for term in self._formulas.terms:
            if term.has("minimum", "div", NUMBER) and (ratio := term.operands[0]).has("div", NUMBER, "add"):
                limit, norm = ratio.operands
                is_norm = norm.has("add", "sqrt", NUMBER) and norm.operands[1].number == CLIPPING_EPSILON
                if is_norm and term not in self._forward:
                    yield CLIPPING, limit.number
            elif term.has("mul", "", "div") and (kept := _read_kept(term.operands[1])) is not None:
                self._plain[term] = term.operands[0]
                yield "dropout", round(1 - kept, 12)
            elif term.has("add", "mul", "mul") and all(part.has("mul", "", NUMBER) for part in term.operands):
                hard, soft = (part.operands[0] for part in term.operands)
                is_smoothed = _reads(hard, "nll") and _reads(soft, "row_sum") and not _reads(soft, "nll")
                if is_smoothed and _reads(soft, "log_softmax") and term in self._forward:
                    self._plain[term] = hard
                    yield "label smoothing", round(1 - term.operands[0].operands[1].number, 12)


def _read_kept(factor: Term) -> float | None:
    """Return the probability p of a dropout's factor, (uniform < p) / p; None if it is no such factor."""
    mask, divisor = factor.operands
    if not mask.has("cast", "less") or not mask.operands[0].has("less", "uniform", NUMBER):
        return None
    kept = mask.operands[0].operands[1].number
    return kept if divisor.op == NUMBER and divisor.number == kept else None


def _is_of(term: Term, parameter: str) -> bool:
    return term.name.partition(".")[2] == parameter


def _list_near(term: Term, depth: int) -> list[Term]:
    """Return a term, and those that it reads through at most so many operations."""
    level = [term]
    near = [term]
    for _ in range(depth):
        level = list(dict.fromkeys(operand for one in level for operand in one.operands[:3]))
        near += level
    return near


def _reads(term: Term, op: str) -> bool:
    return any(near.op == op for near in _list_near(term, 7))


def _is_scale(term: Term, parameter: str) -> bool:
    """Return whether a term is the size of a parameter's gradients, to which an optimizer adds its ``eps``."""
    return any(near.name in (f"square.{parameter}", f"sum.{parameter}") for near in _list_near(term, 5))
