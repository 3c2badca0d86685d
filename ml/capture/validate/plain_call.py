"""The user's model and loss on the user's batches, called as a plain PyTorch loop calls them.

This is a second reading of the set-up, for the comparison. It shares no code with the capture's
(`solvent.ml.capture.user_step.objective`, `solvent.ml.samples`), so a mistake there shows as a difference. Keep it so.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader, RandomSampler, SequentialSampler, default_collate
from torch.utils.data import Dataset as TorchDataset

Fields = dict[str, np.ndarray]
LABELS = ("labels", "label", "targets", "target", "y", "class")


class NoPlainCall(Exception):
    """The set-up works only with one of Solvent's conversions, so there is no plain loop to compare with."""


@dataclass(frozen=True)
class PlainCall:
    """``loss(model(x), y)``, or ``model(**batch).loss`` without a ``loss``. ``prepare`` changes the first input."""

    model: nn.Module
    loss: Callable[..., Tensor] | None
    prepare: Callable[[Tensor], Tensor] | None = None

    def __call__(self, fields: Mapping[str, np.ndarray]) -> Tensor:
        """Return the loss of a batch. Raises `NoPlainCall`, or whatever the user's code raises."""
        batch = {name: _as_tensor(array) for name, array in fields.items()}
        named = [parameter.name for parameter in _list_parameters(self.model.forward)]
        if self.loss is None:
            labels = [name for name in batch if name in LABELS and name not in named]
            if "labels" in named and "labels" not in batch and len(labels) == 1:
                batch = {"labels" if name in labels else name: value for name, value in batch.items()}
            return _pick_loss(self._run(batch, by_name=any(name in named for name in batch)))
        function = self.loss.forward if isinstance(self.loss, nn.Module) else self.loss
        is_torchs = (getattr(function, "__module__", None) or "torch").startswith("torch")
        wanted = [
            parameter
            for parameter in _list_parameters(function)[1:]
            if not is_torchs or parameter.default is parameter.empty
        ]
        if len(batch) == 2:
            if next(iter(batch)) in LABELS:
                raise NoPlainCall
            places = [batch.popitem()[1]]
            keywords = {}
            by_name = False
        else:
            keywords, places = (
                {parameter.name: batch.pop(parameter.name) for parameter in wanted if parameter.name in batch},
                [],
            )
            by_name = any(name in named for name in batch)
            if missing := [
                parameter.name
                for parameter in wanted
                if parameter.default is parameter.empty and parameter.name not in keywords
            ]:
                targets = self._list_targets(batch, len(missing)) if by_name else list(batch)[-len(missing) :]
                keywords |= {place: batch.pop(name) for place, name in zip(missing, targets, strict=True)}
        output = self._run(batch, by_name)
        return self.loss(getattr(output, "logits", output) if is_torchs else output, *places, **keywords)

    def _list_targets(self, batch: Mapping[str, Tensor], count: int) -> list[str]:
        """Return the fields that the model leaves to the loss; if they are too many, those named like labels."""
        optional = {
            parameter.name: parameter.default is not parameter.empty
            for parameter in _list_parameters(self.model.forward)
        }
        left = [name for name in batch if name not in optional or (optional[name] and name in LABELS)]
        return left if len(left) == count else [name for name in left if name in LABELS]

    def _run(self, batch: dict[str, Tensor], by_name: bool) -> Any:
        """Call the model with every field that it does not reject."""
        parameters = inspect.signature(self.model.forward).parameters
        if list(parameters) == ["batch"] and len(batch) > 1:
            return self.model(self._prepared(batch))
        if not by_name and all(parameter.kind == parameter.VAR_KEYWORD for parameter in parameters.values()):
            by_name = True
        if not by_name and (
            self.loss is not None
            or not any(parameter.kind == parameter.VAR_KEYWORD for parameter in parameters.values())
        ):
            return self.model(*self._prepared(batch).values())
        try:
            return self.model(**self._prepared(batch, by_name=True))
        except TypeError as error:
            kept = {name: value for name, value in batch.items() if f"keyword argument '{name}'" not in str(error)}
            if len(kept) in (0, len(batch)):
                raise
        return self._run(kept, by_name=True)

    def _prepared(self, batch: dict[str, Tensor], by_name: bool = False) -> dict[str, Tensor]:
        if self.prepare is None:
            return batch
        named = inspect.signature(self.model.forward).parameters
        first = next((name for name in batch if by_name and name in named), next(iter(batch)))
        if first in LABELS:
            raise NoPlainCall
        return batch | {first: self.prepare(batch[first])}


def _as_tensor(array: np.ndarray) -> Tensor:
    tensor = torch.from_numpy(np.array(array))
    if tensor.is_floating_point():
        return tensor.float()
    return tensor.long() if tensor.dtype == torch.int32 else tensor


def _list_parameters(function: Callable[..., Any]) -> list[inspect.Parameter]:
    parameters = inspect.signature(function).parameters.values()
    return [
        parameter for parameter in parameters if parameter.kind not in (parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL)
    ]


def _pick_loss(output: Any) -> Tensor:
    """Return what a loop would call ``backward`` on: ``loss``, or the first scalar with a gradient."""
    loss = output.get("loss") if isinstance(output, Mapping) else getattr(output, "loss", None)
    if isinstance(output, Mapping):
        outputs = list(output.values())
    else:
        outputs = list(output) if isinstance(output, Sequence) else [output]
    for candidate in outputs if loss is None else [loss]:
        if isinstance(candidate, Tensor) and candidate.requires_grad and not candidate.ndim:
            return candidate
    raise NoPlainCall


def read_rows(source: Any, rows: Sequence[int], like: Mapping[str, np.ndarray]) -> Fields | None:
    """Read a batch from the user's own tensors or dataset; None unless it has the fields of ``like``, all samples."""
    count = len(next(iter(like.values())))
    if isinstance(source, DataLoader):
        if source.collate_fn is not default_collate or type(source.sampler) not in (RandomSampler, SequentialSampler):
            return None
        source = source.dataset
    if isinstance(source, dict | tuple):
        columns = list(source.values() if isinstance(source, dict) else source)
        if not all(isinstance(column, Tensor | np.ndarray) and len(column) == count for column in columns):
            return None
        arrays: Any = [column[list(rows)] for column in columns]
        batch = dict(zip(source, arrays, strict=True)) if isinstance(source, dict) else arrays
    elif isinstance(source, TorchDataset | list) and len(source) == count:  # type: ignore[arg-type]
        try:
            batch = default_collate([source[row] for row in rows])
        except (TypeError, RuntimeError):  # such as images, which Solvent converts
            return None
    else:
        return None
    fields = name_fields(batch, list(like))
    is_alike = fields and all(fields[name].shape == (len(rows), *array.shape[1:]) for name, array in like.items())
    return fields if is_alike else None


def name_fields(batch: Any, names: Sequence[str]) -> Fields | None:
    """Return the tensors of a flat batch, under ``names`` if it is a tuple; None for a batch of any other form."""
    if isinstance(batch, tuple | list) and len(batch) == len(names):
        batch = dict(zip(names, batch, strict=True))
    if not isinstance(batch, Mapping):
        return None
    fields = {name: _as_array(value) for name, value in batch.items() if isinstance(value, Tensor | np.ndarray)}
    return fields if fields.keys() >= {*names} else None


def _as_array(value: Tensor | np.ndarray) -> np.ndarray:
    if isinstance(value, np.ndarray):
        return value
    value = value.detach().cpu().to_dense()
    return (value.float() if value.is_floating_point() else value).numpy()
