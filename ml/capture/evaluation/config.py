"""`EvaluationConfig`: a model, its rows, and the scorer that compares its outputs with their targets.

The fields get fixed names and a fixed order, so that the same rows have the same root in whatever form they came.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.formats.evaluation_format import CLASSIFICATION, COLUMNS, MAX_CELLS, MIN_STEPS, REGRESSION, TOKENS
from solvent.ml.capture.batches.padding import IGNORED
from solvent.ml.capture.companions import find_processor
from solvent.ml.capture.devices import on_cpu
from solvent.ml.capture.evaluation.rows import TOKEN_IDS, Rows, read_rows
from solvent.ml.capture.task import keeping_modes
from solvent.ml.capture.threads import using_idle_cores
from solvent.ml.capture.trace.eager import as_tensors
from solvent.ml.capture.trace.float32_models import as_float32
from solvent.ml.capture.trace.objective import TARGETS, Argument, Objective, Preprocess, find_logits, find_objective
from solvent.ml.capture.trace.wrappers import FoundWrappers, disabling_wrappers, unwrap
from solvent.ml.capture.validate.coercion import types_of
from solvent.ml.capture.validate.model_checks import validate_built
from solvent.ml.progress import stage
from solvent.ml.samples.sample_fields import Array
from solvent.ml.training.datasets.data import Dataset
from solvent.runtime.errors import SolventError

LABELS = "labels"
NEXT_TOKENS = "shift_labels"
"""The targets of a causal language model, already moved one position to the left. The name is that of Transformers."""
MASK = "attention_mask"
DEFAULT_BATCH_SIZE = 32
MAX_BATCH_OUTPUTS = 2**25
"""The most output numbers of a batch of the default size. A language model has a vocabulary of them for each token."""


class CannotEvaluate(SolventError):
    """The model or the data cannot give a score that anybody can reproduce. The message says why."""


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
) -> EvaluationConfig:
    """Load the data, and bind it to the model. The arguments are those of `solvent.evaluate` and `read_rows`.

    :raises SolventError: if the data is unreadable, or does not fit the model or any scorer.
    """
    model = unwrap(model)
    if not isinstance(model, nn.Module) or data is None:
        raise CannotEvaluate(f"an evaluation takes a model and data, or a Trainer; it got a {type(model).__name__}")
    if scorer not in (None, *COLUMNS):
        raise CannotEvaluate(f"`scorer` is {scorer!r}; it must be one of {', '.join(COLUMNS)}")
    if batch_size is not None and (type(batch_size) is not int or batch_size < 1):
        raise CannotEvaluate(f"`batch_size` is {batch_size!r}; it must be a positive integer")
    validate_built(model)
    with stage("loading the data"):
        rows = read_rows(data, model, beside, target, is_split)
    if not len(rows):
        raise CannotEvaluate("the data has no rows")
    if _is_causal(model) and TOKEN_IDS in rows.data.fields:
        rows = _with_next_tokens(rows)
    named_classes = rows.data.named_classes
    rows, objective = _bind(model, rows, preprocess)
    with as_evaluated(model):
        objective, output_shape = _try_model(model, objective, rows.data)

    name, targets = next(reversed(rows.data.fields.items()))
    scorer = scorer or _choose_scorer(model, output_shape, targets)
    targets = _convert_targets(model, scorer, output_shape, targets)
    if scorer == CLASSIFICATION and 0 < named_classes < _count_classes(output_shape):
        raise CannotEvaluate(
            f"the model has {_count_classes(output_shape):,} classes, but the data names only {named_classes:,}, so "
            f"their numbers may not be those of the training ({rows.data.note}): pass the pair (train, test), or use "
            "integer labels"
        )
    rows = replace(rows, data=replace(rows.data, fields=rows.data.fields | {name: targets}))
    default_size = min(DEFAULT_BATCH_SIZE, MAX_BATCH_OUTPUTS // int(np.prod(output_shape)))
    size = max(1, min(batch_size or default_size, len(rows) // MIN_STEPS))
    config = EvaluationConfig(model, rows, objective, scorer, size, processor)
    if len(rows) * config.width > MAX_CELLS:
        raise CannotEvaluate(
            f"{len(rows):,} rows with {config.width:,} outputs are more than the {MAX_CELLS:,} results that one "
            "evaluation can have: evaluate the data in parts"
        )
    return config


@contextmanager
def as_evaluated(model: nn.Module) -> Iterator[FoundWrappers]:
    """Make a model frozen, float32, on the CPU and in evaluation mode in this block, and restore it afterwards."""
    with ExitStack() as stack:
        stack.enter_context(on_cpu(model))
        seen = stack.enter_context(disabling_wrappers())
        stack.enter_context(using_idle_cores())
        for parameter in model.parameters():  # frozen weights stay in half precision on the network
            stack.callback(parameter.requires_grad_, parameter.requires_grad)
            parameter.requires_grad_(False)
        if not stack.enter_context(as_float32(model, seen)):
            raise CannotEvaluate("the model is on the meta device, and an evaluation needs its weights")
        stack.enter_context(keeping_modes(model))
        model.eval()
        yield seen


def predict(model: Any, objective: Objective, batch: Mapping[str, Tensor]) -> Tensor:
    """Return a model's outputs for a batch, with the rows in the first dimension."""
    output = objective.output(model, batch)
    rows = len(next(iter(batch.values())))
    is_squeezed = isinstance(output, Tensor) and output.ndim == 0 and rows == 1
    logits = output[None] if is_squeezed else find_logits(output)
    if logits is None or not logits.is_floating_point():
        raise CannotEvaluate("the model returns no logits or predictions: let forward() return them")
    return logits


def _is_causal(model: nn.Module) -> bool:
    """Return whether a model of Transformers predicts each position's next token."""
    classes = (kind.__name__ for module in model.modules() for kind in type(module).__mro__)
    return "GenerationMixin" in classes and not _is_encoder_decoder(model)


def _is_encoder_decoder(model: nn.Module) -> bool:
    return bool(getattr(getattr(model, "config", None), "is_encoder_decoder", False))


def _with_next_tokens(rows: Rows) -> Rows:
    """Replace a causal model's labels, by default its tokens, by the targets of each position."""
    fields = dict(rows.data.fields)
    lengths = dict(rows.lengths)
    labels = fields.pop(LABELS, fields[TOKEN_IDS]).astype(np.int32)
    if labels.shape != fields[TOKEN_IDS].shape or labels.ndim != 2:
        raise CannotEvaluate(f"a language model needs {LABELS} of the same shape as {TOKEN_IDS}: (rows, positions)")
    if LABELS not in rows.data.fields and MASK in fields:
        labels[fields[MASK] == 0] = IGNORED
    lengths.pop(LABELS, None)
    if TOKEN_IDS in lengths:
        is_padding = np.arange(labels.shape[1]) >= lengths[TOKEN_IDS][:, None]
        labels[is_padding] = IGNORED
        # A trainer may change the configuration's padding token, and no earlier position sees it.
        fields[TOKEN_IDS] = np.where(is_padding, 0, fields[TOKEN_IDS])
        lengths[NEXT_TOKENS] = lengths[TOKEN_IDS]
    fields.setdefault(NEXT_TOKENS, np.pad(labels[:, 1:], ((0, 0), (0, 1)), constant_values=IGNORED))
    return Rows(replace(rows.data, fields=fields), lengths)


def _bind(model: nn.Module, rows: Rows, preprocess: Preprocess | None) -> tuple[Rows, Objective]:
    """Find the model's inputs and the target among the fields. Rename them, and drop the others."""
    fields = rows.data.fields
    if len(fields) < 2:
        raise CannotEvaluate(f"the data has only {', '.join(fields)}: add the targets, as a field called {LABELS}")
    target = next((name for name in (NEXT_TOKENS, *TARGETS) if name in fields), list(fields)[-1])
    offered = [name for name in fields if name != target]
    named = _list_parameters(model).intersection(offered)
    if TOKEN_IDS in named:
        objective = Objective(None, tuple(Argument(name, name) for name in sorted(named)), ())
    else:
        objective = find_objective(model, nn.CrossEntropyLoss(), [*offered, "target"])

    names = {}
    for place, argument in enumerate(objective.inputs):
        names[argument.field] = argument.parameter or f"input{place or ''}"
    inputs = [Argument(names[argument.field], argument.parameter) for argument in objective.inputs]
    names = dict(sorted(names.items(), key=lambda pair: pair[1]))
    names[target] = NEXT_TOKENS if target == NEXT_TOKENS else LABELS
    if _is_encoder_decoder(model):  # its decoder reads the targets
        inputs.append(Argument(LABELS, LABELS))

    types = {names[name]: kind for name, kind in rows.data.types.items() if name in names and name != target}
    data = Dataset({names[name]: fields[name] for name in names}, types, rows.data.note)
    lengths = {names[name]: length for name, length in rows.lengths.items() if name in names}
    bound = Objective(None, tuple(inputs), (), preprocess, types_of(data), is_batch=objective.is_batch)
    if TOKEN_IDS in named:  # whichever integers the data had, so that the program is the same
        integers = {name: torch.int64 for name in named if data.fields[name].dtype == np.int32}
        bound = replace(bound, types=integers)
    return Rows(data, lengths), bound


def _list_parameters(model: nn.Module) -> set[str]:
    """Return what ``forward`` names, also that of the models of Transformers inside a wrapper, such as an adapter's."""
    modules = [model, *(module for module in model.modules() if hasattr(module, "main_input_name"))]
    return {name for module in modules for name in inspect.signature(module.forward).parameters}


def _try_model(model: nn.Module, objective: Objective, data: Dataset) -> tuple[Objective, tuple[int, ...]]:
    """Return how the model takes a batch, and the shape of one row's outputs. A table's integers may be quantities."""
    batch = as_tensors(data.take(np.arange(2) % len(data)).fields)
    as_floats = replace(objective, types={**objective.types, objective.inputs[0].field: torch.float32})
    failures = []
    for candidate in (objective, as_floats):
        try:
            with torch.no_grad():
                outputs = predict(model, candidate, batch)
        except SolventError:
            raise
        except Exception as error:  # whatever the user's code raises
            failures.append(error)
            continue
        if len(outputs) != 2:
            raise CannotEvaluate(f"the model returns the shape {list(outputs.shape)} for 2 rows: put the rows first")
        return candidate, tuple(outputs.shape[1:])
    raise CannotEvaluate(f"the model does not take the data: {type(failures[0]).__name__}: {failures[0]}")


def _choose_scorer(model: nn.Module, output_shape: tuple[int, ...], targets: Array) -> str:
    if np.prod(output_shape) != targets[0].size:
        return TOKENS if len(output_shape) == 2 else CLASSIFICATION
    # Transformers trains a model with one label by its squared error.
    has_one_label = getattr(getattr(model, "config", None), "num_labels", None) == 1
    if np.isin(targets, (0, 1)).all() and not has_one_label:
        raise CannotEvaluate(
            'the model has an output for each target, and all targets are 0 or 1: pass scorer="classification" if '
            'its one output is a logit, or scorer="regression" (SOLVENT_SCORER in a task file)'
        )
    return REGRESSION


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
