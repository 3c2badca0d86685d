"""`EvaluationConfig`: a model, its rows, and the scorer that compares its outputs with their targets.

The fields get fixed names and a fixed order, so that the same rows have the same root in whatever form they came.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
from torch import nn

from solvent.certificates.texts import Text
from solvent.formats.evaluation_format import CLASSIFICATION, COLUMNS, MAX_CELLS, MIN_STEPS, REGRESSION, TOKENS
from solvent.ml.capture.batches.padding import IGNORED
from solvent.ml.capture.builder import Shape
from solvent.ml.capture.companions import find_processor
from solvent.ml.capture.evaluation.binding import NO_OUTPUTS, bind, list_outputs, try_model
from solvent.ml.capture.evaluation.binding import CannotEvaluate as CannotEvaluate
from solvent.ml.capture.evaluation.choice import Choice, Wishes, choose, contradicts, guess_by_convention
from solvent.ml.capture.evaluation.column_order import arrange_like
from solvent.ml.capture.evaluation.modes import find_changed_in_eval
from solvent.ml.capture.evaluation.own_evaluation import (
    BoundModel,
    list_doubts,
    refuse_unnamed_inputs,
    refuse_unscaled_bytes,
)
from solvent.ml.capture.evaluation.own_loss import MULTI_LABEL, SOFT_LABELS
from solvent.ml.capture.evaluation.rows import Rows, read_rows
from solvent.ml.capture.release_0_5 import Quirk
from solvent.ml.capture.stages.prepare import as_traceable
from solvent.ml.capture.task import keeping_modes
from solvent.ml.capture.user_step.objective import Loss, Objective, Preprocess, find_logits
from solvent.ml.capture.user_step.wrappers import FoundWrappers, unwrap
from solvent.ml.capture.validate.model_checks import validate_built
from solvent.ml.progress import stage
from solvent.ml.samples.misreadings import noting_misreadings
from solvent.ml.samples.sample_fields import Array
from solvent.ml.training.datasets.data import ColumnNames

DEFAULT_BATCH_SIZE = 32
MAX_BATCH_OUTPUTS = 2**25
"""The most output numbers of a batch of the default size. A language model has a vocabulary of them for each token."""
TRAINER_LIBRARIES = ("transformers", "trl", "sentence_transformers")
DROPPED = "The model does not get {}: to pass a field, name it after its argument of forward()."
RAGGED_REGRESSION = (
    "regression on targets of different lengths is not supported, since their padding would be scored: evaluate the "
    "rows of each length separately"
)
CLASSES_LAST = (
    "The outputs have {:,} positions and as many classes. The classes are taken to be the last axis: if the model has "
    "them first, as CrossEntropyLoss does, return logits.transpose(1, 2)."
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
    doubt: str = ""
    """A warning about the score."""
    correction: str = ""
    """Why release 0.5.0 may have scored something else."""
    ignores_target: bool = False
    """Whether it scores another field than the user's ``target``, as release 0.5.0 could."""
    field_names: Mapping[str, str] = field(default_factory=dict)
    """What each field of the user's data is called in the ``rows``; empty if they do not have it."""
    drafts: tuple[Text, ...] = ()
    """The ``rows`` as generated texts, if they are such. The score's folder keeps them."""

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
    step = getattr(trainer.prediction_step, "__module__", None) or ""
    if step.partition(".")[0] not in TRAINER_LIBRARIES:
        warnings.warn(OWN_PREDICTION_STEP, stacklevel=2)
    return trainer.model, trainer.get_eval_dataloader(dataset), find_processor(trainer)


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
    if not isinstance(model, nn.Module) or data is None:
        raise CannotEvaluate(f"an evaluation takes a model and data, or a Trainer; it got a {type(model).__name__}")
    if scorer not in (None, *COLUMNS):
        raise CannotEvaluate(f"`scorer` is {scorer!r}; it must be one of {', '.join(COLUMNS)}")
    if batch_size is not None and (type(batch_size) is not int or batch_size < 1):
        raise CannotEvaluate(f"`batch_size` is {batch_size!r}; it must be a positive integer")
    validate_built(model)
    if output is not None and type(output) not in (str, int):
        raise CannotEvaluate(f"`output` is {output!r}; it must be the key or the index of one of the model's outputs")
    if output is not None and Quirk.SCORES_BY_CONVENTION.applies:
        raise CannotEvaluate("release 0.5.0 took no `output`")
    if not Quirk.SCORES_BY_CONVENTION.applies and (changed := find_changed_in_eval(model)):
        raise CannotEvaluate(
            f"eval() changes the tensor {changed}, as a layer does that merges its LoRA: load the weights yourself, "
            "then call model.eval(), and evaluate that model without naming a task's weights"
        )
    with stage("loading the data"), noting_misreadings() as misreadings:
        rows = read_rows(data, model, beside, target, is_split, training)
    if not len(rows):
        raise CannotEvaluate("the data has no rows")
    correction = ""
    if not Quirk.SCORES_BY_CONVENTION.applies:
        rows, correction = arrange_like(rows)
        correction = " ".join(dict.fromkeys(misreadings)).removesuffix(".") or correction
    named_classes = rows.data.named_classes
    as_read = rows
    wishes = Wishes(scorer, None if output is None else str(output), target, preprocess, loss)
    with as_evaluated(model):
        choice = guess_by_convention(model, rows) if Quirk.SCORES_BY_CONVENTION.applies else choose(model, rows, wishes)
        rows, objective, output_shape = _bind_choice(model, choice, preprocess)
        doubts = [choice.doubt]
        notes = [choice.note]
        if not Quirk.SCORES_BY_CONVENTION.applies:
            bound = BoundModel(model, choice, rows, objective)
            refuse_unscaled_bytes(bound)
            refuse_unnamed_inputs(bound)
            doubts += list_doubts(bound, as_read)
            if bound.dropped:
                notes.append(DROPPED.format(", ".join(bound.dropped)))

    renamed = {id(array): name for name, array in rows.data.fields.items()}
    field_names = {name: renamed.get(id(array), "") for name, array in choice.rows.data.fields.items()}
    name, targets = next(reversed(rows.data.fields.items()))
    scorer = scorer or choice.scorer or _choose_scorer(model, output_shape, targets)
    targets = _convert_targets(model, scorer, output_shape, targets)
    if scorer == REGRESSION and name in rows.lengths and not Quirk.SCORES_PADDED_TARGETS.applies:
        raise CannotEvaluate(RAGGED_REGRESSION)
    if scorer == CLASSIFICATION and 0 < named_classes < _count_classes(output_shape):
        raise CannotEvaluate(
            f"the model has {_count_classes(output_shape):,} classes, but the data names only {named_classes:,}, so "
            f"their numbers may not be those of the training ({rows.data.note}): pass the pair (train, test), or use "
            "integer labels"
        )
    if scorer == TOKENS and output_shape[0] == output_shape[1] and not choice.scorer:
        notes.append(CLASSES_LAST.format(output_shape[0]))
    rows = replace(rows, data=replace(rows.data, fields=rows.data.fields | {name: targets}))
    default_size = min(DEFAULT_BATCH_SIZE, MAX_BATCH_OUTPUTS // int(np.prod(output_shape)))
    size = max(1, min(batch_size or default_size, len(rows) // MIN_STEPS))
    if choice.scorer == CLASSIFICATION and not wishes.scorer and _has_one_label(model):
        correction = "the model's own loss is that of a classification"
    doubt = ". Also, ".join(filter(None, doubts))
    note = " ".join(filter(None, notes))
    remarks: dict[str, Any] = {"note": note, "doubt": doubt, "correction": choice.correction or correction}
    config = EvaluationConfig(
        model, rows, objective, scorer, size, processor, choice.output, field_names=field_names, **remarks
    )
    if Quirk.SCORES_BY_CONVENTION.applies:
        config = replace(config, ignores_target=contradicts(choice, target))
    if len(rows) * config.width > MAX_CELLS:
        raise CannotEvaluate(
            f"{len(rows):,} rows with {config.width:,} outputs are more than the {MAX_CELLS:,} results that one "
            "evaluation can have: evaluate the data in parts"
        )
    return config


@contextmanager
def as_evaluated(model: nn.Module) -> Iterator[FoundWrappers]:
    """Make a model frozen, float32, on the CPU and in evaluation mode in this block, and restore it afterwards."""
    with as_traceable(model, _frozen(model)) as (wrappers, has_weights):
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


def _bind_choice(model: nn.Module, choice: Choice, preprocess: Preprocess | None) -> tuple[Rows, Objective, Shape]:
    """Return the bound rows, how the model takes them, and the shape of one row's outputs."""
    rows, objective = bind(model, choice.rows, choice.target, preprocess)
    objective, returned = try_model(model, objective, rows.data.take(np.arange(2) % len(rows)))
    outputs = find_logits(returned) if choice.output is None else list_outputs(returned)[choice.output]
    if outputs is None or not outputs.is_floating_point():
        raise CannotEvaluate(NO_OUTPUTS)
    if len(outputs) != 2:
        raise CannotEvaluate(f"the model returns the shape {list(outputs.shape)} for 2 rows: put the rows first")
    return rows, objective, tuple(outputs.shape[1:])


def _choose_scorer(model: nn.Module, output_shape: tuple[int, ...], targets: Array) -> str:
    if np.prod(output_shape) != targets[0].size:
        return TOKENS if len(output_shape) == 2 else CLASSIFICATION
    if np.isin(targets, (0, 1)).all() and not _has_one_label(model):
        if targets[0].size > 1:
            raise _refuse_label_vectors(targets)
        raise CannotEvaluate(
            'the model has an output for each target, and all targets are 0 or 1: pass scorer="classification" if '
            'its one output is a logit, or scorer="regression" (SOLVENT_SCORER in a task file)'
        )
    return REGRESSION


def _has_one_label(model: nn.Module) -> bool:
    """By default, Transformers trains a model with one label by its squared error."""
    return getattr(getattr(model, "config", None), "num_labels", None) == 1


def _refuse_label_vectors(targets: Array) -> CannotEvaluate:
    is_one_hot = np.allclose(targets.sum(-1), 1)
    return CannotEvaluate(f"{SOFT_LABELS}; {MULTI_LABEL}" if is_one_hot else MULTI_LABEL)


def _count_classes(output_shape: tuple[int, ...]) -> int:
    """A single logit decides between two classes."""
    return max(output_shape[-1] if output_shape else 1, 2)


def _convert_targets(model: nn.Module, scorer: str, output_shape: tuple[int, ...], targets: Array) -> Array:
    """Return the targets in the dtype and shape that a scorer reads. Raises `CannotEvaluate` if they do not fit."""
    fits = {
        CLASSIFICATION: len(output_shape) <= 1 and targets[0].size == 1,
        REGRESSION: np.prod(output_shape) == targets[0].size,
        TOKENS: len(output_shape) == 2 and targets.shape[1:] == output_shape[:1],
    }
    if scorer == CLASSIFICATION and fits[REGRESSION] and not fits[scorer]:
        raise _refuse_label_vectors(targets)
    if not fits[scorer]:
        raise CannotEvaluate(
            f"a row has outputs of shape {list(output_shape)} and targets of shape {list(targets.shape[1:])}, but "
            "classification takes [classes] and [], tokens take [positions, classes] and [positions], and regression "
            "takes the same shape twice"
        )
    if scorer == REGRESSION:
        return targets.astype(np.float32).reshape(len(targets), -1)

    if isinstance(model, nn.Sequential) and isinstance(model[-1], nn.Sigmoid | nn.Softmax):
        raise CannotEvaluate(f"the model ends in {type(model[-1]).__name__}, but scores need logits: pass model[:-1]")
    classes = _count_classes(output_shape)
    is_valid = (targets == np.floor(targets)) & (targets >= 0) & (targets < classes)
    if scorer == TOKENS:
        is_valid |= targets == IGNORED
    if not is_valid.all():
        raise CannotEvaluate(
            f"row {np.argwhere(~is_valid)[0, 0]:,} has the label {targets[~is_valid][0]}, but the model's classes are "
            f"0 to {classes - 1}: remove the rows without a valid label"
        )
    if (targets == IGNORED).all():
        raise CannotEvaluate("no row has a token to score")
    return targets.astype(np.int32) if scorer == TOKENS else targets.astype(np.int32).reshape(-1)
