"""`EvaluationConfig`: a model, its rows, and the scorer that compares its outputs with their targets.

The fields get fixed names and a fixed order, so that the same rows have the same root in whatever form they came.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from torch import nn

from solvent.certificates.texts import Text
from solvent.formats.evaluation_format import COLUMNS, MAX_CELLS, MIN_STEPS, REGRESSION, TOKENS
from solvent.ml.capture.evaluation.binding import NEXT_TOKENS, NO_OUTPUTS, bind, list_outputs, try_model
from solvent.ml.capture.evaluation.binding import CannotEvaluate as CannotEvaluate
from solvent.ml.capture.evaluation.choice import Choice, Wishes, choose
from solvent.ml.capture.evaluation.column_order import arrange_like, describe_renamed
from solvent.ml.capture.evaluation.own_evaluation import (
    BoundModel,
    list_differences,
    refuse_unnamed_inputs,
    refuse_unscaled_bytes,
)
from solvent.ml.capture.evaluation.rows import Rows, describe_other_rows, read_rows
from solvent.ml.capture.evaluation.targets import choose_scorer, fit_targets
from solvent.ml.capture.graph.builder import Shape
from solvent.ml.capture.host.saved_objects import restoring_on_error
from solvent.ml.capture.model_folder.companions import find_processor
from solvent.ml.capture.stages.prepare import as_traceable
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.capture.user_step.objective import Loss, Objective, Preprocess, find_logits
from solvent.ml.capture.user_step.wrappers import FoundWrappers, unwrap
from solvent.ml.capture.validate.mode_switches import find_changed_in_eval
from solvent.ml.capture.validate.model_checks import validate_built
from solvent.ml.progress import stage
from solvent.ml.training.datasets.data import ColumnNames
from solvent.ml.training.differences import Difference, Kind
from solvent.runtime.errors import SolventError

DEFAULT_BATCH_SIZE = 32
MAX_BATCH_OUTPUTS = 2**25
"""The most output numbers of a batch of the default size. A language model has a vocabulary of them for each token."""
TRAINER_LIBRARIES = ("transformers", "trl", "sentence_transformers")
DROPPED = "The model does not get {}: to pass a field, name it after its argument of forward()."
CLASSES_LAST = (
    "The outputs have {:,} positions and as many classes. The classes are taken to be the last axis: if the model has "
    "them first, as CrossEntropyLoss does, return logits.transpose(1, 2)."
)
OF_SENTENCES = (
    "a {model} on pairs of texts can be trained but not scored, since a score compares one output with one target: use "
    "an evaluator of Sentence Transformers ({error})"
)
OWN_PREDICTION_STEP = (
    "the trainer's own prediction_step is not called, so the score is of the model's outputs: if it changes them, move "
    "that into forward()"
)


@dataclass(frozen=True)
class EvaluationConfig:
    """One evaluation. It holds the user's live model; the last field of its ``rows`` is the target."""

    model: nn.Module
    rows: Rows
    objective: Objective
    """How the other fields are passed to the model."""
    scorer: str
    batch_size: int
    processor: Any = None
    """The tokenizer or processor that made the rows."""
    output: str | None = None
    """The scored output, as `predict` takes it."""
    note: str = ""
    """Says what is scored, if there was a choice, and which fields are dropped."""
    warnings: tuple[str, ...] = ()
    """How the score's definition differs from what the user may expect."""
    ambiguity: str = ""
    """As in `Choice`."""
    differences: tuple[Difference, ...] = ()
    """Why the user's own evaluation has, or may have, other outputs."""
    field_names: Mapping[str, str] = field(default_factory=dict)
    """What each field of the user's data is called in the ``rows``; empty if they do not have it."""
    drafts: tuple[Text, ...] = ()
    """The ``rows`` as generated texts, if they are such. The score's folder keeps them."""
    is_guessed: bool = False
    """Whether the user may mean another evaluation. It then refutes no score."""

    @property
    def doubt(self) -> str:
        """All that a reader is told about the score."""
        guess = self.ambiguity and f"the score may be wrong: {self.ambiguity}"
        return ". Also, ".join(filter(None, [guess, *(text for _, text in self.differences), *self.warnings]))

    @property
    def target(self) -> str:
        """The name of the target's field."""
        return next(reversed(self.rows.data.fields))

    @property
    def width(self) -> int:
        """The numbers that a row has in each table."""
        return self.rows.data.fields[self.target].shape[1] if self.scorer == REGRESSION else 1


def is_trainer(value: Any) -> bool:
    """Return whether a value is a ``Trainer`` of Transformers, without importing that."""
    return isinstance(value, getattr(sys.modules.get("transformers.trainer"), "Trainer", ()))


def split_trainer(trainer: Any, data: Any = None) -> tuple[nn.Module, Any, Any]:
    """Return a trainer's model, its loader of ``data`` or else of its ``eval_dataset``, and its tokenizer."""
    dataset = trainer.eval_dataset if data is None else data
    if dataset is None or isinstance(dataset, dict):
        raise CannotEvaluate("the trainer has no `eval_dataset`, or several: pass one dataset as `data`")
    return trainer.model, trainer.get_eval_dataloader(dataset), find_processor(trainer)


def list_trainer_differences(trainer: Any) -> list[Difference]:
    """Return why a trainer, if there is one, may predict otherwise than its model."""
    if trainer is None:
        return []
    package = str(getattr(trainer.prediction_step, "__module__", None)).partition(".")[0]
    return [] if package in TRAINER_LIBRARIES else [Difference(Kind.STEP, OWN_PREDICTION_STEP)]


def describe_evaluation(  # noqa: PLR0913 - the settings of an evaluation
    model: Any,
    data: Any,
    *,
    scorer: str | None = None,
    batch_size: int | None = None,
    target: str | None = None,
    preprocess: Preprocess | None = None,
    processor: Any = None,
    beside: Path = Path(),
    is_split: bool = False,
    output: str | int | None = None,
    loss: Loss | None = None,
    training: ColumnNames | None = None,
) -> EvaluationConfig:
    """Load the data, and bind it to the model. The arguments are those of `solvent.evaluate` and `read_rows`.

    :param loss: that of the model's training, which shows the output to score.
    :param training: the columns that the model was trained on, if they are known and the data does not have them.
    :raises SolventError: if the data is unreadable, or does not fit the model or any scorer, or in several ways.
    """
    model = unwrap(model)
    _validate_arguments(model, data, scorer, batch_size, output)

    wishes = Wishes(scorer, None if output is None else str(output), target, preprocess, loss)
    try:
        _validate_eval_mode(model)
        with stage("loading the data"):
            rows = read_rows(data, model, beside, target, is_split, training)
        if not len(rows):
            raise CannotEvaluate("the data has no rows")
        config = _build_config(_bind(model, rows, wishes), scorer, batch_size, processor)
    except SolventError as error:
        if type(model).__module__.startswith("sentence_transformers."):
            error.args = (OF_SENTENCES.format(model=type(model).__name__, error=error),)
        raise
    if len(config.rows) * config.width > MAX_CELLS:
        raise CannotEvaluate(
            f"{len(config.rows):,} rows with {config.width:,} outputs are more than the {MAX_CELLS:,} results that one "
            "evaluation can have: evaluate the data in parts"
        )
    return config


def _validate_arguments(model: Any, data: Any, scorer: Any, batch_size: Any, output: Any) -> None:
    if not isinstance(model, nn.Module) or data is None:
        raise CannotEvaluate(f"an evaluation takes a model and data, or a Trainer; it got a {type(model).__name__}")
    if scorer not in (None, *COLUMNS):
        raise CannotEvaluate(f"`scorer` is {scorer!r}; it must be one of {', '.join(COLUMNS)}")
    if batch_size is not None and (type(batch_size) is not int or batch_size < 1):
        raise CannotEvaluate(f"`batch_size` is {batch_size!r}; it must be a positive integer")
    validate_built(model)
    if output is not None and type(output) not in (str, int):
        raise CannotEvaluate(f"`output` is {output!r}; it must be the key or the index of one of the model's outputs")


def _validate_eval_mode(model: nn.Module) -> None:
    if changed := find_changed_in_eval(model):
        raise CannotEvaluate(
            f"eval() changes the tensor {changed}, as a layer does that merges its LoRA: load the weights yourself, "
            "then call model.eval(), and evaluate that model without naming a task's weights"
        )


@dataclass(frozen=True)
class _Binding:
    """A model with its rows, before a scorer is chosen. The remarks go into the `EvaluationConfig`."""

    bound: BoundModel
    output_shape: Shape
    """The shape of one row's outputs."""
    named_classes: int
    differences: tuple[Difference, ...]
    other_rows: str
    note: str
    is_renamed: bool


def _bind(model: nn.Module, rows: Rows, wishes: Wishes) -> _Binding:
    """Choose the output and the target by the model's own loss, and refuse what would give a wrong score."""
    renamed = describe_renamed(rows)
    rows = arrange_like(rows)
    with as_evaluated(model):
        bound, output_shape = _bind_choice(model, choose(model, rows, wishes), wishes.preprocess)
        refuse_unscaled_bytes(bound)
        refuse_unnamed_inputs(bound)
        differences = (*([Difference(Kind.DATA, renamed)] if renamed else []), *list_differences(bound, rows))
        note = DROPPED.format(", ".join(bound.dropped)) if bound.dropped else ""
    other_rows = describe_other_rows(rows)
    return _Binding(bound, output_shape, rows.data.named_classes, differences, other_rows, note, bool(renamed))


def _bind_choice(model: nn.Module, choice: Choice, preprocess: Preprocess | None) -> tuple[BoundModel, Shape]:
    """Return the model with its bound rows, and the shape of one row's outputs."""
    rows, objective = bind(model, choice.rows, choice.target, preprocess)
    # A language model's rows are expensive, and one shows the shape unless the model squeezes it.
    for count in (1, 2) if choice.target == NEXT_TOKENS else (2,):
        tried, returned = try_model(model, objective, rows.data.take(np.arange(count) % len(rows)))
        outputs = find_logits(returned) if choice.output is None else list_outputs(returned)[choice.output]
        if outputs is None or not outputs.is_floating_point():
            raise CannotEvaluate(NO_OUTPUTS)
        shape = list(outputs.shape)
        if shape[:1] == [count]:
            return BoundModel(model, choice, rows, tried), tuple(shape[1:])
    raise CannotEvaluate(f"the model returns the shape {shape} for 2 rows: put the rows first")


def _build_config(binding: _Binding, scorer: str | None, batch_size: int | None, processor: Any) -> EvaluationConfig:
    """Choose the scorer and the batch size, unless the user has."""
    bound = binding.bound
    choice = bound.choice
    output_shape = binding.output_shape
    targets = next(reversed(bound.rows.data.fields.values()))
    scorer = scorer or choice.scorer or choose_scorer(bound.model, output_shape, targets)
    rows = fit_targets(bound.model, scorer, output_shape, bound.rows, binding.named_classes)

    notes = [choice.note, binding.note]
    if scorer == TOKENS and output_shape[0] == output_shape[1] and not choice.scorer:
        notes.append(CLASSES_LAST.format(output_shape[0]))
    default_size = min(DEFAULT_BATCH_SIZE, MAX_BATCH_OUTPUTS // int(np.prod(output_shape)))
    renamed = {id(array): name for name, array in bound.rows.data.fields.items()}
    return EvaluationConfig(
        model=bound.model,
        rows=rows,
        objective=bound.objective,
        scorer=scorer,
        batch_size=max(1, min(batch_size or default_size, len(rows) // MIN_STEPS)),
        processor=processor,
        output=choice.output,
        note=" ".join(filter(None, notes)),
        warnings=tuple(filter(None, [choice.doubt, binding.other_rows])),
        ambiguity=choice.ambiguity,
        differences=binding.differences,
        is_guessed=bool(choice.ambiguity) or choice.is_by_width or binding.is_renamed,
        field_names={name: renamed.get(id(array), "") for name, array in choice.rows.data.fields.items()},
    )


@contextmanager
def as_evaluated(model: nn.Module) -> Iterator[FoundWrappers]:
    """Make a model frozen, float32, on the CPU and in evaluation mode in this block, and restore it afterwards."""
    with restoring_on_error([model]), as_traceable(model, _frozen(model)) as (wrappers, has_weights):
        if not has_weights:
            raise CannotEvaluate("the model is on the meta device, and an evaluation needs its weights")
        with keeping_modes(model):
            model.eval()
            yield wrappers


@contextmanager
def _frozen(model: nn.Module) -> Iterator[None]:
    """Freeze all parameters in this block: only frozen weights stay in half precision on the network."""
    with ExitStack() as stack:
        for parameter in model.parameters():
            stack.callback(parameter.requires_grad_, parameter.requires_grad)
            parameter.requires_grad_(False)
        yield
