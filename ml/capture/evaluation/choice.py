"""Choosing what an evaluation scores: which of the model's outputs, against which field of the data.

The model's own loss decides, if it is a known loss of exactly one output and one field. Otherwise names and shapes must
leave one pair, or the user names it. Among several, that of `guess_by_convention` is taken with an ``ambiguity``.
A call refuses that, but a reader may still confirm a score by it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from solvent.formats.evaluation_format import CLASSIFICATION, COLUMNS, REGRESSION, TOKENS
from solvent.ml.capture.evaluation.binding import (
    LABELS,
    NEXT_TOKENS,
    NO_OUTPUTS,
    CannotEvaluate,
    bind,
    ignoring_padding,
    is_causal,
    is_encoder_decoder,
    list_outputs,
    list_parameters,
    list_required,
    try_model,
    with_next_tokens,
)
from solvent.ml.capture.evaluation.own_loss import Reading, compute_own_loss, read_ignored_label, read_loss
from solvent.ml.capture.evaluation.rows import TOKEN_IDS, Rows
from solvent.ml.capture.user_step.objective import TARGETS, Loss, Preprocess, find_logits
from solvent.ml.training.datasets.data import Dataset
from solvent.runtime.errors import SolventError

SPANS = ("start_positions", "end_positions")
LABEL_NAME = re.compile(r"(.*_)?(labels?|targets?)(_.*|\d+)?|(start|end)_positions")
LABEL_WEIGHTS = re.compile(r"(.*_)?labels?_weights?")
TARGET_OR_INPUT = re.compile(r"target_(?!ids?$)\D+")
"""Such as ``target_item``, whose rating a recommender predicts."""
INPUT_NAME = re.compile(r"(.*_)?(mask|embeds|embeddings)|(.*input|token_type|position)_ids|(pixel|input)_values")
PROBED_ROWS = 8
MAX_PROBED_OUTPUTS = 2**24
HOW_TO_NAME = "name both with `output=` and `target=` (SOLVENT_OUTPUT and TARGET in a task file)"
QUESTION_ANSWERING = (
    "extractive question answering is not supported: exact match and F1 need both ends of a span, and its text. To "
    'score one end as a classification, pad all rows to one length, and pass output="start_logits" and '
    'target="start_positions"'
)


class Wishes(NamedTuple):
    """What the user has said about an evaluation. ``loss`` is that of the model's training."""

    scorer: str | None = None
    output: str | None = None
    target: str | None = None
    preprocess: Preprocess | None = None
    loss: Loss | None = None


@dataclass(frozen=True)
class Choice:
    """What is scored. The ``target`` is a field of the ``rows``."""

    rows: Rows
    target: str
    output: str | None = None
    """The output's name; None for `find_logits`."""
    scorer: str | None = None
    note: str = ""
    """Names the pair, if there are others."""
    doubt: str = ""
    """A warning: the model's own loss does not confirm the pair."""
    ambiguity: str = ""
    """Says that other pairs fit too, and that only the convention has decided."""
    is_by_width: bool = False
    """Whether other outputs fit too, and only this one is as wide as the classes."""


@dataclass(frozen=True, eq=False)
class _Pair:
    """An output and a target, with their values on the probed rows."""

    output: str
    target: str
    outputs: Tensor
    targets: Tensor
    is_probability: bool

    def __str__(self) -> str:
        return f"the output {self.output} against {self.target}"


def guess_by_convention(model: nn.Module, rows: Rows) -> Choice:
    """Take ``logits`` or the first output, and a field with a target's name or the last."""
    if is_causal(model) and TOKEN_IDS in rows.data.fields:
        rows = with_next_tokens(rows)
    fields = rows.data.fields
    if len(fields) < 2:
        raise CannotEvaluate(f"the data has only {', '.join(fields)}: add the targets, as a field called {LABELS}")
    return Choice(rows, next((name for name in (NEXT_TOKENS, *TARGETS) if name in fields), list(fields)[-1]))


def choose(model: nn.Module, rows: Rows, wishes: Wishes) -> Choice:
    """Choose the output and the target. Call it within `as_evaluated`. Raises `CannotEvaluate`."""
    guess = guess_by_convention(model, rows)
    if guess.target == NEXT_TOKENS and LABELS not in rows.data.fields and wishes.target in (None, NEXT_TOKENS):
        rows = guess.rows
    if set(SPANS) <= rows.data.fields.keys() and (wishes.output is None or wishes.target is None):
        raise CannotEvaluate(QUESTION_ANSWERING)
    likely, others = _list_targets(model, rows.data, wishes.target)
    for name in _prefer_labels(likely):
        rows = ignoring_padding(rows, name)
    probe = _Probe(model, rows, likely, others, wishes)
    own_loss = probe.compute_loss()
    try:
        pairs = probe.list_pairs(likely)
    except SolventError:
        if own_loss is None or not others:
            raise
        # It runs with all fields, so it takes several labels only together.
        probe = _Probe(model, rows, [*likely, *others], [], wishes)
        pairs = probe.list_pairs([*likely, *others])

    readings = _read_pairs(own_loss, pairs, wishes.scorer)
    if own_loss is not None and not readings:
        with suppress(SolventError):
            readings = _read_pairs(own_loss, probe.list_pairs(others), wishes.scorer)
    candidates = list(readings) or _list_fitting(pairs, wishes, own_loss is not None, rows.data)
    usual_targets = (NEXT_TOKENS, LABELS) if guess.target == NEXT_TOKENS else (guess.target,)
    usual = [pair for pair in candidates if pair.target in usual_targets and probe.is_default(pair)]
    candidates = candidates if readings else probe.without_inputs(candidates)
    of_classes = [] if readings or wishes.scorer == REGRESSION else _select_by_width(candidates, rows.data)
    pair, ambiguity = _pick(of_classes or candidates, usual if wishes.output is None else [], own_loss, readings)
    reading = readings.get(pair)
    if reading is not None and reading.obstacle:
        raise CannotEvaluate(reading.obstacle)
    _refuse_probabilities(pair, wishes.scorer, reading)
    obstacle = read_ignored_label(wishes.loss, ignoring_padding(rows, pair.target).data.fields[pair.target])
    if obstacle and reading is None:
        raise CannotEvaluate(obstacle)

    rows = probe.without_other_labels(ignoring_padding(rows, pair.target), pair.target)
    choice = Choice(
        rows, pair.target, pair.output, reading and reading.scorer, ambiguity=ambiguity, is_by_width=bool(of_classes)
    )
    is_shifted = reading.is_shifted if reading else guess.target == NEXT_TOKENS and pair.target == LABELS
    if is_shifted and pair.target != NEXT_TOKENS:
        choice = replace(choice, rows=with_next_tokens(rows, pair.target), target=NEXT_TOKENS)
    if choice.target == guess.target and (is_shifted or pair.target == guess.target) and probe.is_default(pair):
        # The conventional pair has one program, however it was chosen.
        choice = replace(choice, rows=ignoring_padding(guess.rows, guess.target), output=None)

    if own_loss is not None and reading is None:
        owner = "model" if wishes.loss is None else "training"
        doubt = (
            f"the {owner}'s own loss ({own_loss:.6g} on {len(pair.targets)} rows) is not the plain cross-entropy or "
            f"error of {pair}, which is what is scored. It may weight classes, smooth labels, skip or shift positions, "
            "or add terms"
        )
        choice = replace(choice, doubt=doubt)
    return replace(choice, note=f"Scoring {pair}." if len(pairs) > 1 else "")


def _list_targets(model: nn.Module, data: Dataset, wanted: str | None) -> tuple[list[str], list[str]]:
    """Return the fields that may be the target by their names, and others that the model's loss may read."""
    fields = list(data.fields)
    if wanted in fields:
        likely = [wanted]
    elif data.columns.target:  # the reader of a table has chosen
        likely = fields[-1:]
    elif _is_misnamed(data, wanted):
        raise CannotEvaluate(f"`target` is {wanted!r}, but the fields are {', '.join(fields)}")
    elif NEXT_TOKENS in fields:
        likely = [NEXT_TOKENS]
    else:
        likely = []
    parameters = list_parameters(model)
    required = list_required(model)
    possible = [name for name in fields if name not in required and not INPUT_NAME.fullmatch(name)]
    if likely:
        return likely, []

    likely = [name for name in possible if name in TARGETS] or [name for name in fields if name in TARGETS]
    if not likely:
        likely = [name for name in possible if LABEL_NAME.fullmatch(name) and not LABEL_WEIGHTS.fullmatch(name)]
        if likely and fields[-1] in possible and fields[-1] not in likely:  # such a name is only a hint
            likely.append(fields[-1])
    if not likely and not parameters.isdisjoint(fields):
        likely = [name for name in possible if name not in parameters and not LABEL_WEIGHTS.fullmatch(name)] or possible
    likely = likely or fields[-1:]
    return likely, [name for name in possible if name in parameters and name not in likely]


def _prefer_labels(fields: list[str]) -> list[str]:
    """Return the fields that are named like labels, or else all. Beside those, another one may be an input."""
    return [name for name in fields if name in TARGETS or LABEL_NAME.fullmatch(name)] or fields


def _is_misnamed(data: Dataset, wanted: str | None) -> bool:
    """Two fields need no names, and collators rename ``label``."""
    return len(data.fields) > 2 and wanted not in (None, "label", *data.fields)


class _Probe:
    """Runs a model on a few rows, for each possible target."""

    def __init__(self, model: nn.Module, rows: Rows, likely: list[str], others: list[str], wishes: Wishes) -> None:
        self._model = model
        self._wishes = wishes
        self._likely = likely
        parameters = list_parameters(model)
        named_labels = [name for name in rows.data.fields if name in parameters and LABEL_NAME.fullmatch(name)]
        optional = {*likely, *named_labels}.difference(list_required(model))
        self._labels = {name for name in optional if not INPUT_NAME.fullmatch(name)}
        named = _prefer_labels(likely)
        takes_labels = wishes.loss is None and not parameters.isdisjoint(named)
        self._read = {*parameters, *(named if takes_labels else likely), *others}
        chosen = self._choose_rows(rows)
        self._data = rows.take_trimmed(chosen) if is_causal(model) else rows.data.take(chosen)
        self._defaults: dict[str, Tensor | None] = {}
        self._kept_labels: set[str] = set()

    def _choose_rows(self, rows: Rows) -> np.ndarray:
        """Take the rows with the extreme labels, which a loss may ignore or weight, and others from all parts."""
        labels = rows.data.fields[self._likely[0]].reshape(len(rows), -1)
        extremes = [labels.max(1).argmax(), labels.min(1).argmin()]
        spread = np.linspace(0, len(rows) - 1, PROBED_ROWS - len(extremes)).astype(int)
        classes = getattr(getattr(self._model, "config", None), "vocab_size", None) or 1
        count = max(2, MAX_PROBED_OUTPUTS // (classes * labels.shape[1]))
        return np.array([*extremes, *spread][:count])

    def without_other_labels(self, rows: Rows, target: str) -> Rows:
        """Drop the label fields that are neither the target nor change the model's outputs."""
        dropped = set() if target in self._kept_labels else self._labels - {target}
        return replace(rows, data=rows.data.select(rows.data.fields.keys() - dropped))

    def without_inputs(self, pairs: list[_Pair]) -> list[_Pair]:
        """Keep the pairs of the last field, if the model needs the other targets to predict it."""
        last = next(reversed(self._data.fields))
        others = self._labels - {last}
        if last in self._kept_labels and all(map(TARGET_OR_INPUT.fullmatch, others)):
            return [pair for pair in pairs if pair.target == last] or pairs
        return pairs

    def _run(self, rows: Rows, target: str) -> Any:
        bound, objective = bind(self._model, rows, target, self._wishes.preprocess)
        objective, returned = try_model(self._model, objective, bound.data)
        name, labels = next(reversed(bound.data.fields.items()))
        if name in objective.fields and not is_encoder_decoder(self._model):
            changed = replace(bound.data, fields=bound.data.fields | {name: np.roll(labels, 1, 0)})
            if not _has_outputs(try_model(self._model, objective, changed)[1], returned):
                raise CannotEvaluate("the model's outputs depend on the labels: let forward() predict without them")
        return returned

    def _call(self, target: str) -> Any:
        """Return what the model gives without the target, and without other labels unless they are inputs."""
        rows = Rows(self._data)
        if self._labels <= {target}:
            returned = self._run(rows, target)
            self._defaults[target] = find_logits(returned)
            return returned
        with_labels = None
        with suppress(SolventError):
            with_labels = self._run(rows, target)
        self._defaults[target] = find_logits(with_labels)
        try:
            returned = self._run(self.without_other_labels(rows, target), target)
            if with_labels is None or _has_outputs(with_labels, returned):
                return returned
        except SolventError:
            if with_labels is None:
                raise
        self._kept_labels.add(target)
        return with_labels

    def list_pairs(self, targets: Sequence[str]) -> list[_Pair]:
        """Return each output with each of these targets. Raises `SolventError` if there is none."""
        pairs: list[_Pair] = []
        failure: SolventError = CannotEvaluate(NO_OUTPUTS)
        for target in reversed(targets):
            try:
                with _Probabilities() as probabilities:
                    outputs = _list_predictions(self._call(target), len(self._data), self._wishes.output)
            except SolventError as error:
                failure = error
                continue
            values = torch.from_numpy(self._data.fields[target].copy())
            pairs[:0] = [
                _Pair(name, target, tensor, values, probabilities.has(tensor))
                for name, tensor in outputs.items()
                if self._wishes.output in (None, name)
            ]
        if not pairs:
            raise failure
        return pairs

    def compute_loss(self) -> float | None:
        """Return the model's own loss, given all label fields."""
        fields = self._data.fields
        if self._likely == [NEXT_TOKENS]:
            return None
        is_by_name = not list_parameters(self._model).isdisjoint(fields.keys() - self._labels)
        names = [name for name in fields if name in self._read or not is_by_name]
        names.sort(key=lambda name: name in self._likely)
        data = replace(self._data, fields={name: fields[name] for name in names})
        return compute_own_loss(self._model, self._wishes.loss, data, self._wishes.preprocess)

    def is_default(self, pair: _Pair) -> bool:
        """Return whether `find_logits` gives this output if the model gets all other fields."""
        default = self._defaults[pair.target]
        return default is not None and _is_same(default, pair.outputs)


class _Probabilities(TorchFunctionMode):
    """Records the results of softmax and sigmoid, and of exp and tanh, with which they may be written out. Mutable."""

    def __init__(self) -> None:
        super().__init__()
        self._results: list[Tensor] = []
        self._exponentials: list[Tensor] = []
        self._tangents: list[Tensor] = []

    def __torch_function__(self, func: Callable[..., Any], types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        name = getattr(func, "__name__", "")
        if name in ("exp", "exp_"):
            self._exponentials = [*self._exponentials[-3:], result]
        if name in ("tanh", "tanh_"):
            self._tangents = [*self._tangents[-3:], result]
        if name in ("softmax", "sigmoid", "sigmoid_", "special_expit", "hardsigmoid"):
            self._results = [*self._results[-3:], result]  # those of a large model's layers would fill the memory
        return result

    def has(self, tensor: Tensor) -> bool:
        """Return whether a tensor lies in [0, 1], and is such a result, a view of one, or may be an average of some."""
        has_recorded = self._results or self._exponentials or self._tangents
        if not has_recorded or not bool(((tensor >= 0) & (tensor <= 1)).all()):
            return False
        address = tensor.untyped_storage().data_ptr()
        if any(result.untyped_storage().data_ptr() == address for result in self._results):
            return True
        if tensor[0].numel() > 1:
            return torch.allclose(tensor.sum(-1), torch.ones(()), atol=1e-4)
        if any(_is_same(tensor.flatten(), sigmoid.flatten()) for sigmoid in self._list_written_out()):
            return True
        rows = tensor.shape[:1]
        candidates = [result for result in self._results if result.shape[:1] == rows and result[0].numel() == 1]
        # The logits of a few rows may lie between 0 and 1 too.
        is_logit = any(_is_same(result.flatten(), tensor.sigmoid().flatten()) for result in candidates)
        return bool(candidates) and not is_logit

    def _list_written_out(self) -> Iterator[Tensor]:
        """Yield the sigmoids that the recorded results of exp and tanh could be part of."""
        for exponential in self._exponentials:
            yield exponential  # of a log-probability
            yield 1 / (1 + exponential)
            yield exponential / (1 + exponential)
        for tangent in self._tangents:
            yield (1 + tangent) / 2


def _list_predictions(returned: Any, rows: int, wanted: str | None) -> dict[str, Tensor]:
    """Return the outputs that have floats for each row. Raises `CannotEvaluate` without any, or the ``wanted`` one."""
    floats = {name: tensor for name, tensor in list_outputs(returned).items() if tensor.is_floating_point()}
    outputs = {name: tensor for name, tensor in floats.items() if tensor.shape[:1] == (rows,)}
    if not outputs:
        shape = next((list(tensor.shape) for tensor in floats.values() if tensor.ndim), None)
        raise CannotEvaluate(
            f"the model returns the shape {shape} for {rows} rows: put the rows first" if shape else NO_OUTPUTS
        )
    if wanted is not None and wanted not in outputs:
        raise CannotEvaluate(f"`output` is {wanted}, but the model's outputs are {', '.join(outputs)}")
    return outputs


def _is_same(first: Tensor, second: Tensor) -> bool:
    if first.shape != second.shape:
        return False
    if first is second:  # comparing a language model's logits takes longer than computing them
        return True
    return torch.allclose(first.float(), second.float(), rtol=1e-5, atol=1e-7, equal_nan=True)


def _has_outputs(returned: Any, expected: Any) -> bool:
    """Return whether all that a model returned, except for losses, is also in what another call returned."""
    tensors = list_outputs(returned).values()
    wanted = [tensor for tensor in list_outputs(expected).values() if tensor.ndim and tensor.is_floating_point()]
    return all(any(_is_same(tensor, other) for other in tensors) for tensor in wanted)


def _read_pairs(own_loss: float | None, pairs: Sequence[_Pair], scorer: str | None) -> dict[_Pair, Reading]:
    if own_loss is None:
        return {}
    readings = {pair: read_loss(own_loss, pair.outputs, pair.targets, scorer) for pair in pairs}
    return {pair: reading for pair, reading in readings.items() if reading is not None}


def _list_scorers(pair: _Pair) -> set[str]:
    """Return the scorers that take a pair's shapes. An invalid label must not select a wider output."""
    outputs = pair.outputs
    targets = pair.targets
    scorers = {REGRESSION} if outputs.numel() == targets.numel() else set()
    if targets.is_floating_point() and not torch.equal(targets, targets.floor()):
        return scorers
    if outputs.ndim <= 2 and targets[0].numel() == 1:
        scorers.add(CLASSIFICATION)
    if outputs.ndim == 3 and targets.shape == outputs.shape[:2]:
        scorers.add(TOKENS)
    return scorers


def _list_fitting(pairs: list[_Pair], wishes: Wishes, has_loss: bool, data: Dataset) -> list[_Pair]:
    """Return the pairs that names and shapes leave. If none fits, the first remains, to be refused for its shapes."""
    allowed = {wishes.scorer} if wishes.scorer else COLUMNS.keys()
    fitting = [pair for pair in pairs if not allowed.isdisjoint(_list_scorers(pair))]
    # Among several labels, only those with the usual name go with the usual output.
    labels = {pair.target for pair in pairs}.union(filter(LABEL_NAME.fullmatch, data.fields))
    usual = labels if len(labels) == 1 else (*TARGETS, NEXT_TOKENS)
    named = [pair for pair in pairs if pair.output == "logits" and pair.target in usual]
    fitting_named = [pair for pair in named if pair in fitting]
    # A loss that fits no pair may be that of another head.
    has_other_head = has_loss and any("logits" in pair.output and pair not in named for pair in fitting)
    if named and not (has_other_head and fitting_named):
        return fitting_named or named[:1]
    return fitting or pairs[:1]


def _select_by_width(pairs: list[_Pair], data: Dataset) -> list[_Pair]:
    """Return the pairs whose outputs have a number for each class, if all have one target and some do not."""
    if len({pair.target for pair in pairs}) > 1 or any(_list_scorers(pair) <= {REGRESSION} for pair in pairs):
        return []
    classes = max(int(data.fields[pairs[0].target].max()) + 1, data.named_classes, 2)
    widths = [pair.outputs.shape[-1] if pair.outputs.ndim > 1 else 1 for pair in pairs]
    selected = [pair for pair, width in zip(pairs, widths, strict=True) if max(width, 2) == classes]
    return selected if len(selected) < len(pairs) else []


def _follows_from(pair: _Pair, other: _Pair) -> bool:
    """Return whether a pair's output is the probabilities of another's."""
    if pair.target != other.target or not pair.is_probability or other.is_probability:
        return False
    return _is_same(pair.outputs, other.outputs.softmax(-1)) or _is_same(pair.outputs, other.outputs.sigmoid())


def _pick(
    pairs: list[_Pair], usual: list[_Pair], own_loss: float | None, readings: Mapping[_Pair, Reading]
) -> tuple[_Pair, str]:
    """Return the only pair, or else a ``usual`` one and why.  Raises `CannotEvaluate` if there is neither."""
    pairs = [pair for pair in pairs if not any(_follows_from(pair, other) for other in pairs)]
    first = pairs[0]

    def is_equivalent(pair: _Pair) -> bool:
        if pair.target != first.target:
            return False
        if _is_same(pair.outputs, first.outputs):
            return True
        return _is_same(pair.outputs, first.outputs.log_softmax(-1)) or _is_same(
            pair.outputs.log_softmax(-1), first.outputs
        )

    if all(map(is_equivalent, pairs)):
        return first, ""
    if own_loss is None:
        cause = "the model returns no loss that would tell"
    else:
        cause = f"its own loss is the plain loss of {'each' if readings else 'none'} of them"
    shown = "; ".join(f"{pair} (shape {list(pair.outputs.shape[1:])})" for pair in pairs[:6])
    ambiguity = f"it is ambiguous what to score, and {cause}: {shown}. To choose, {HOW_TO_NAME}"
    guessed = next((pair for pair in pairs if pair in usual), None)
    if guessed is None:
        raise CannotEvaluate(ambiguity)
    return guessed, ambiguity


def _refuse_probabilities(pair: _Pair, scorer: str | None, reading: Reading | None) -> None:
    """Refuse a classifier's probabilities, unless its own loss takes them for logits too."""
    is_single = pair.outputs[0].numel() == 1
    scorers = {reading.scorer if reading else scorer} - {None} or _list_scorers(pair)
    if not pair.is_probability or not scorers or REGRESSION in scorers or (reading is not None and not is_single):
        return
    raise CannotEvaluate(
        f"the output {pair.output} looks like probabilities: the model computes a softmax or a sigmoid, and the output "
        "is between 0 and 1 on the rows that were tried. But scores need logits: return those, or pass model[:-1] for "
        "a Sequential"
    )
