"""Calling a model on an evaluation's rows: which fields are its inputs, and which tensors it returns."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from dataclasses import fields as list_dataclass_fields
from dataclasses import is_dataclass, replace
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.evaluation.rows import TOKEN_IDS, Rows
from solvent.ml.capture.user_step.eager import as_tensors
from solvent.ml.capture.user_step.objective import IGNORED, Argument, Objective, Preprocess, find_logits, find_objective
from solvent.ml.capture.user_step.objective import LABELS as LABEL_PARAMETERS
from solvent.ml.capture.validate.coercion import types_of
from solvent.ml.training.datasets.data import Dataset
from solvent.runtime.errors import SolventError

LABELS = "labels"
NEXT_TOKENS = "shift_labels"
"""The targets of a causal language model, already moved one position to the left. The name is that of Transformers."""
MASK = "attention_mask"
NO_OUTPUTS = "the model returns no logits or predictions: let forward() return them"


class CannotEvaluate(SolventError):
    """The model or the data cannot give a score that anybody can reproduce. The message says why."""


def predict(model: Any, objective: Objective, batch: Mapping[str, Tensor], output: str | None = None) -> Tensor:
    """Return a model's outputs for a batch, with the rows in the first dimension.

    :param output: a name of `list_outputs`; by default ``logits``, or else the first tensor.
    """
    returned = objective.output(model, batch)
    rows = len(next(iter(batch.values())))
    if isinstance(returned, Tensor) and returned.ndim == 0 and rows == 1:  # the model squeezes its output
        logits: Tensor | None = returned[None]
    elif output is None:
        logits = find_logits(returned)
    else:
        logits = list_outputs(returned).get(output)
    if logits is None or not logits.is_floating_point():
        raise CannotEvaluate(NO_OUTPUTS)
    return logits if logits.ndim else logits[None]


def list_outputs(returned: Any) -> dict[str, Tensor]:
    """Return the tensors that a model returns by their index or key. Those of nested ones are joined by dots."""
    if isinstance(returned, Tensor):
        return {"0": returned}
    items: Any = ()
    if isinstance(returned, Mapping):
        items = returned.items()
    elif isinstance(returned, tuple | list):
        items = zip(getattr(returned, "_fields", range(len(returned))), returned, strict=True)
    elif is_dataclass(returned):
        items = [(field.name, getattr(returned, field.name)) for field in list_dataclass_fields(returned)]
    elif hasattr(returned, "logits"):
        items = [("logits", returned.logits)]
    outputs = {}
    for key, output in items:
        if isinstance(output, Tensor):
            outputs[str(key)] = output
        else:
            outputs |= {f"{key}.{name}": tensor for name, tensor in list_outputs(output).items()}
    return outputs


def is_causal(model: nn.Module) -> bool:
    """Return whether a model of Transformers generates text, and so most likely predicts each position's next token."""
    classes = (kind.__name__ for module in model.modules() for kind in type(module).__mro__)
    return "GenerationMixin" in classes and not is_encoder_decoder(model)


def is_encoder_decoder(model: nn.Module) -> bool:
    """Return whether a model of Transformers has a decoder that reads the targets."""
    return bool(getattr(getattr(model, "config", None), "is_encoder_decoder", False))


def with_next_tokens(rows: Rows, target: str = LABELS) -> Rows:
    """Replace a causal model's labels, by default its tokens, by the targets of each position."""
    fields = dict(rows.data.fields)
    lengths = dict(rows.lengths)
    tokens = TOKEN_IDS if TOKEN_IDS in fields else target
    shape = fields[tokens].shape
    labels = fields.pop(target, fields[tokens]).astype(np.int32)
    if labels.shape != shape or labels.ndim != 2:
        raise CannotEvaluate(f"a language model needs {target} of the same shape as {TOKEN_IDS}: (rows, positions)")
    if target not in rows.data.fields and MASK in fields:
        labels[fields[MASK] == 0] = IGNORED
    if tokens in lengths:
        is_padding = np.arange(labels.shape[1]) >= lengths[tokens][:, None]
        labels[is_padding] = IGNORED
        lengths[NEXT_TOKENS] = lengths[tokens]
        if tokens in fields:  # A trainer may change the configuration's padding token, and no earlier position sees it.
            fields[tokens] = np.where(is_padding, 0, fields[tokens])
    lengths.pop(target, None)
    fields.setdefault(NEXT_TOKENS, np.pad(labels[:, 1:], ((0, 0), (0, 1)), constant_values=IGNORED))
    return Rows(replace(rows.data, fields=fields), lengths)


def ignoring_padding(rows: Rows, target: str) -> Rows:
    """Return rows in which the padding of a target's classes is `IGNORED`, whatever the field is called."""
    labels = rows.data.fields[target]
    if target not in rows.lengths or labels.dtype != np.int32 or labels.ndim != 2:
        return rows
    is_padding = np.arange(labels.shape[1]) >= rows.lengths[target][:, None]
    fields = rows.data.fields | {target: np.where(is_padding, np.int32(IGNORED), labels)}
    return replace(rows, data=replace(rows.data, fields=fields))


def bind(model: nn.Module, rows: Rows, target: str, preprocess: Preprocess | None) -> tuple[Rows, Objective]:
    """Find the model's inputs among the fields. Rename them and the ``target``, and drop the others."""
    fields = rows.data.fields
    offered = [name for name in fields if name != target]
    named = list_parameters(model).intersection(offered)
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
    if is_encoder_decoder(model):
        inputs.append(Argument(LABELS, LABELS))

    types = {names[name]: kind for name, kind in rows.data.types.items() if name in names and name != target}
    data = Dataset({names[name]: fields[name] for name in names}, types, rows.data.note)
    lengths = {names[name]: length for name, length in rows.lengths.items() if name in names}
    bound = Objective(None, tuple(inputs), (), preprocess, types_of(data), is_batch=objective.is_batch)
    if TOKEN_IDS in named:  # whichever integers the data had, so that the program is the same
        integers = {name: torch.int64 for name in named if data.fields[name].dtype == np.int32}
        bound = replace(bound, types=integers)
    choices = frozenset(names[name] for name in rows.choices if name in names)
    return Rows(data, lengths, choices=choices), bound


def list_parameters(model: nn.Module) -> set[str]:
    """Return what ``forward`` names, also that of the models of Transformers inside a wrapper, such as an adapter's."""
    modules = [model, *(module for module in model.modules() if hasattr(module, "main_input_name"))]
    return {name for module in modules for name in inspect.signature(module.forward).parameters}


def list_required(model: nn.Module) -> list[str]:
    """Return the parameters of ``forward`` that have no default."""
    parameters = inspect.signature(model.forward).parameters.values()
    plain = [one for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)]
    return [parameter.name for parameter in plain if parameter.default is parameter.empty]


def try_model(model: nn.Module, objective: Objective, data: Dataset) -> tuple[Objective, Any]:
    """Return how the model takes a batch, and what it returns for these rows. Raises `CannotEvaluate`."""
    candidates = [objective]
    # A table's integers may be quantities.
    candidates.append(replace(objective, types={**objective.types, objective.inputs[0].field: torch.float32}))
    target = next(reversed(data.fields))
    needed = next((name for name in list_required(model)[1:] if name in LABEL_PARAMETERS), None)
    if needed is not None and target not in objective.fields:  # it always computes its loss
        candidates.append(replace(objective, inputs=(*objective.inputs, Argument(target, needed))))

    failures = []
    for candidate in candidates:
        try:
            with torch.no_grad():
                return candidate, candidate.output(model, as_tensors(data.fields))
        except SolventError:
            raise
        except Exception as error:  # whatever the user's code raises
            failures.append(error)
    raise CannotEvaluate(
        f"the model does not take the data: {type(failures[0]).__name__}: {failures[0]}"
    ) from failures[0]
