"""`LossInputs`: a snapshot of what a library's own loss reads. Comparing it is much cheaper than a digest of the loss.

Unlike `SavedVariables`, it enters the libraries' objects. It has the attributes of the trainer, the model and all
objects below them, such as layers, hooks, configurations and arguments. Of their classes, the modules that define
those, ``torch`` and ``torch.nn.functional``, it has only which object each name refers to.

It lacks the attributes `OF_THE_LOOP`, what an object keeps outside its ``__dict__``, the libraries' closures and other
global variables, and the values of the model's own tensors, which `weight_guard` watches.
"""

from __future__ import annotations

import functools
import math
import operator
import sys
from argparse import Namespace
from collections import UserDict, deque
from collections.abc import Iterable
from itertools import chain
from types import FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from solvent.ml.capture.frontends.trainers.variables import copy_array, is_equal, is_writable
from solvent.ml.capture.host.python_state import LEAVES
from solvent.ml.capture.host.user_code import is_local

MAX_VALUES = 2**20
"""The most variables and elements of a snapshot. A digest is cheaper than comparing a dataset that a trainer holds."""
VALUES_PER_ARRAY = 1000
"""Comparing a small array takes as long as comparing so many variables."""
OF_THE_LOOP = frozenset(
    {"train_dataset", "eval_dataset", "data_collator", "_eval_dataloaders", "callback_handler", "model_init"}
    | {"compute_metrics", "preprocess_logits_for_metrics", "optimizer", "lr_scheduler", "accelerator"}
    | {"state", "control", "current_flos", "_tr_loss", "_total_loss_scalar", "_globalstep_last_logged"}
    | {"_metrics", "_total_train_tokens", "_train_dataloader", "evaluator", "neftune_hook_handle"}
)
"""A trainer's attributes that belong to its data, its evaluation or its loop's progress."""
NOT_ENTERED = frozenset({"solvent"} | sys.stdlib_module_names)


class LossInputs:
    """The variables of a trainer and its model, as they are now."""

    def __init__(self, model: nn.Module, trainer: Any) -> None:
        self.is_complete = True
        """False if the search has met the script's own code, too many values, or a tensor such as a teacher's."""
        self._values_left = MAX_VALUES
        self._trainer = trainer
        self._objects: list[Any] = [torch, nn.functional]
        self._dicts: list[dict[Any, Any]] = []
        self._collections: list[Any] = []
        self._copies: list[tuple[Any, Any]] = []
        of_loop = map(vars(trainer).get, OF_THE_LOOP)
        seen = {id(known) for known in (trainer, *of_loop, *model.parameters(), *model.buffers())}
        waiting = [model, type(trainer), *self._read_trainer().values()]
        while waiting and self.is_complete:
            value = waiting.pop()
            if type(value) not in LEAVES and id(value) not in seen:
                seen.add(id(value))
                waiting += self._add(value)
        self._sizes, self._members = self._read() if self.is_complete else ([], [])

    def may_have_changed(self) -> bool:
        """Return False only if the snapshot is complete, and every variable in it is as it was."""
        if not self.is_complete:
            return True
        sizes, members = self._read()
        is_same = sizes == self._sizes and all(map(operator.is_, members, self._members))
        return not (is_same and all(is_equal(array, earlier) for array, earlier in self._copies))

    def _add(self, value: Any) -> Iterable[Any]:
        """Watch an object, and return those that it leads to."""
        if isinstance(value, Tensor | np.ndarray):
            if is_writable(value) and self._reserve(VALUES_PER_ARRAY + math.prod(value.shape)):
                self._copies.append((value, copy_array(value)))
            else:
                self.is_complete = False
            return ()
        if isinstance(value, type | FunctionType | ModuleType):
            return self._add_code(value)
        if isinstance(value, MethodType):
            return value.__self__, value.__func__
        if isinstance(value, functools.partial):
            return value.func, value.args, value.keywords
        members = [type(value)]
        if isinstance(value, dict):
            self._dicts.append(value)
            members += dict.values(value)
        elif isinstance(value, list | tuple | set | deque):
            self._collections.append(value)
            members += value
        is_entered = type(value).__module__.partition(".")[0] not in NOT_ENTERED
        if (is_entered or isinstance(value, SimpleNamespace | Namespace | UserDict)) and type(value).__dictoffset__:
            self._objects.append(value)
            members += vars(value).values()
        self._reserve(len(members))
        return members

    def _reserve(self, values: int) -> bool:
        """Count some values, and return whether the snapshot is still complete."""
        self._values_left -= values
        self.is_complete &= self._values_left >= 0
        return self.is_complete

    def _add_code(self, code: type | FunctionType | ModuleType) -> Iterable[Any]:
        module = code.__name__ if isinstance(code, ModuleType) else code.__module__
        if is_local(module):
            self.is_complete = False
        if isinstance(code, FunctionType) or str(module).partition(".")[0] in NOT_ENTERED:
            return ()
        self._objects.append(code)
        return (*code.__bases__, sys.modules.get(module)) if isinstance(code, type) else ()

    def _read_trainer(self) -> dict[str, Any]:
        attributes = vars(self._trainer)
        return {name: attributes[name] for name in sorted(attributes.keys() - OF_THE_LOOP)}

    def _read(self) -> tuple[list[int], list[Any]]:
        """Return the size of each container, and all classes, keys and values."""
        # This runs for every batch, over thousands of layers, so it has no loop in Python.
        tables = [self._read_trainer(), *map(vars, self._objects), *self._dicts]
        values = map(operator.methodcaller("values"), filter(None, tables))
        members = chain.from_iterable(chain(filter(None, tables), values, self._collections))
        sizes = [*map(len, tables), *map(len, self._collections)]
        return sizes, [type(self._trainer), *map(type, self._objects), *members]
